//! Node logs with simulated timestamps, for debugging the simulation of one random seed.

use std::fmt;

use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt as log};

/// Milliseconds since the simulation began.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let elapsed = turmoil::in_simulation().then(turmoil::sim_elapsed).flatten();
        write!(writer, "{:>7}", elapsed.unwrap_or_default().as_millis())
    }
}

/// Installs a logger with the filter in `CHICKADEE_LOG`, if that is set.
pub(crate) fn start() {
    let Ok(filter) = std::env::var("CHICKADEE_LOG") else { return };
    let filter: Targets = filter.parse().expect("CHICKADEE_LOG is a filter of log levels");
    let layer =
        log::layer().with_timer(SimulatedTime).with_writer(std::io::stderr).with_filter(filter);
    // An existing logger is just as good.
    let _already_set = tracing_subscriber::registry().with(layer).try_init();
}
