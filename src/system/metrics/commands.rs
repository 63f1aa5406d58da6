//! The command metrics. The server counts them in its own arrays, because updating a registered
//! counter or histogram for each series would be too slow on the command path. The exporter
//! takes no finished buckets, so this module writes the histogram's text.

use std::fmt::Write;
use std::time::Duration;

use crate::metrics::{Kind, Row, Series};

const CALLS: Row = Row {
    name: "chickadee_commands_total",
    kind: Kind::Counter,
    labels: &[("command", "")],
    help: "Commands by name.",
};
const ERRORS: Row = Row {
    name: "chickadee_command_errors_total",
    kind: Kind::Counter,
    labels: &[("reason", "")],
    help: "Error replies by their first word.",
};
const DURATION: Row = Row {
    name: "chickadee_command_duration_seconds",
    kind: Kind::Histogram,
    labels: &[("class", ""), ("route", "")],
    help: "Time from reading a command to its reply, by class (read, write, other) and route (local, proxied).",
};

/// The rows that this module contributes to the metric catalog.
pub(crate) const ROWS: &[Row] = &[CALLS, ERRORS, DURATION];

/// The latency histogram of one class and route of commands.
#[derive(Clone, Debug)]
pub struct Durations {
    /// `read`, `write` or `other`.
    pub class: &'static str,
    /// `local` or `proxied`.
    pub route: &'static str,
    /// The upper bound of each bucket in microseconds, and its own count, which is not cumulative.
    /// The last bucket has no bound.
    pub buckets: Vec<(Option<u64>, u64)>,
    /// The sum of all durations.
    pub total: Duration,
}

/// Returns the series of the commands that have run, and of the errors.
pub fn series(
    calls: impl Iterator<Item = (&'static str, u64)>,
    errors: impl Iterator<Item = (&'static str, u64)>,
) -> impl Iterator<Item = Series> {
    let calls = calls.filter(|(_, count)| *count > 0);
    let calls = calls.map(|(command, count)| CALLS.count(&[command], count));
    calls.chain(errors.map(|(reason, count)| ERRORS.count(&[reason], count)))
}

/// Renders the histogram as Prometheus text.
pub fn render_durations(durations: impl Iterator<Item = Durations>) -> String {
    let Row { name, help, .. } = DURATION;
    let mut out = format!("# HELP {name} {help}\n# TYPE {name} histogram\n");
    for kind in durations {
        histogram(&mut out, &kind);
    }
    out
}

fn histogram(out: &mut String, kind: &Durations) {
    let labels = format!("class=\"{}\",route=\"{}\"", kind.class, kind.route);
    let mut below = 0;
    for (bound, count) in &kind.buckets {
        below += count;
        let bound = match bound {
            Some(micros) => Duration::from_micros(*micros).as_secs_f64().to_string(),
            None => "+Inf".to_owned(),
        };
        let name = DURATION.name;
        line(out, format_args!("{name}_bucket{{{labels},le=\"{bound}\"}} {below}"));
    }
    let total = kind.total.as_secs_f64();
    line(out, format_args!("{}_sum{{{labels}}} {total}", DURATION.name));
    line(out, format_args!("{}_count{{{labels}}} {below}", DURATION.name));
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    writeln!(out, "{text}").expect("writing to a string succeeds");
}
