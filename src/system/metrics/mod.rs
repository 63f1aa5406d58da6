//! The catalog of metrics. Every metric's name is declared here and nowhere else.
//!
//! A *handle* is the `Counter` or `Gauge` through which code updates one series. Each part of a
//! node holds a struct of handles, so recording a value takes one line. Each node has its own
//! recorder, so that several nodes can run in one process.
//!
//! | file | metrics |
//! |---|---|
//! | `families` | those with a handle |
//! | `striped` | those handles that each thread counts for itself |
//! | `commands` | those of commands, which the server counts in its own arrays, without handles |
//! | `rendered` | those that `admin` renders at each scrape, such as the series of each peer |
//! | `process` | those of the whole process |

pub mod commands;
mod families;
mod process;
pub mod rendered;
pub mod striped;

pub use families::{
    ClusterMetrics, GossipMetrics, LibraryMetrics, ServerMetrics, StoreMetrics, TransactionMetrics,
    TransportMetrics, ViewMetrics,
};
use metrics::{Counter, Gauge, Key, KeyName, Level, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
pub use process::{LogMessages, ProcessMetrics};

/// Converts a count to the floating-point value of a gauge. Exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
pub const fn level(count: usize) -> f64 {
    count as f64
}

/// A guard that keeps a gauge raised by one until it is dropped.
#[derive(Debug)]
pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    /// Increments the gauge.
    pub fn new(gauge: &Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts observations in buckets, by their value.
    Histogram,
}

/// A row of the catalog: one series of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's type.
    pub kind: Kind,
    /// The series' labels, whose values come from fixed sets.
    pub labels: &'static [(&'static str, &'static str)],
    /// The `HELP` text. It covers the whole metric, and is the same in all rows of one name.
    pub help: &'static str,
}

impl Row {
    /// Returns the meaning of this row's label values, or `None` if the catalog does not describe
    /// them.
    pub fn description(&self) -> Option<&'static str> {
        let families = [
            (GossipMetrics::ROWS, GossipMetrics::DESCRIPTIONS),
            (ViewMetrics::ROWS, ViewMetrics::DESCRIPTIONS),
            (StoreMetrics::ROWS, StoreMetrics::DESCRIPTIONS),
            (ServerMetrics::ROWS, ServerMetrics::DESCRIPTIONS),
            (LibraryMetrics::ROWS, LibraryMetrics::DESCRIPTIONS),
            (ClusterMetrics::ROWS, ClusterMetrics::DESCRIPTIONS),
            (TransactionMetrics::ROWS, TransactionMetrics::DESCRIPTIONS),
            (TransportMetrics::ROWS, TransportMetrics::DESCRIPTIONS),
        ];
        families
            .into_iter()
            .flat_map(|(rows, descriptions)| rows.iter().zip(descriptions))
            .find(|(row, _)| row.name == self.name && row.labels == self.labels)
            .map(|(_, description)| *description)
            .filter(|description| !description.is_empty())
    }
}

/// A handle that can be registered from a row.
trait Handle: Sized {
    fn registered(recorder: &PrometheusRecorder, row: &Row) -> Self;
}

const METADATA: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, None);

fn key(row: &Row) -> Key {
    let labels: Vec<metrics::Label> = row.labels.iter().map(metrics::Label::from).collect();
    Key::from_parts(row.name, labels)
}

impl Handle for Counter {
    fn registered(recorder: &PrometheusRecorder, row: &Row) -> Self {
        let name = KeyName::from_const_str(row.name);
        let help = SharedString::const_str(row.help);
        recorder.describe_counter(name, None::<Unit>, help);
        recorder.register_counter(&key(row), &METADATA)
    }
}

impl Handle for Gauge {
    fn registered(recorder: &PrometheusRecorder, row: &Row) -> Self {
        let name = KeyName::from_const_str(row.name);
        let help = SharedString::const_str(row.help);
        recorder.describe_gauge(name, None::<Unit>, help);
        recorder.register_gauge(&key(row), &METADATA)
    }
}

/// Every handle of one node.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// SWIM and gossip.
    pub gossip: GossipMetrics,
    /// Members and placement.
    pub view: ViewMetrics,
    /// The store.
    pub store: StoreMetrics,
    /// Clients.
    pub server: ServerMetrics,
    /// An embedding program.
    #[doc(hidden)]
    pub library: LibraryMetrics,
    /// Cluster operations.
    pub cluster: ClusterMetrics,
    /// Transactions and key locks.
    pub transactions: TransactionMetrics,
    /// QUIC.
    pub transport: TransportMetrics,
}

impl Metrics {
    /// Registers every metric on a new recorder. The returned `PrometheusHandle` renders them.
    pub fn new() -> (Self, PrometheusHandle) {
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        let metrics = Self {
            gossip: GossipMetrics::register(&recorder),
            view: ViewMetrics::register(&recorder),
            store: StoreMetrics::register(&recorder),
            server: ServerMetrics::register(&recorder),
            library: LibraryMetrics::register(&recorder),
            cluster: ClusterMetrics::register(&recorder),
            transactions: TransactionMetrics::register(&recorder),
            transport: TransportMetrics::register(&recorder),
        };
        (metrics, handle)
    }

    /// Returns handles that discard all values.
    pub fn unregistered() -> Self {
        Self {
            gossip: GossipMetrics::unregistered(),
            view: ViewMetrics::unregistered(),
            store: StoreMetrics::unregistered(),
            server: ServerMetrics::unregistered(),
            library: LibraryMetrics::unregistered(),
            cluster: ClusterMetrics::unregistered(),
            transactions: TransactionMetrics::unregistered(),
            transport: TransportMetrics::unregistered(),
        }
    }

    /// Returns every row of the catalog, except those in [`rendered`].
    pub fn rows() -> impl Iterator<Item = &'static Row> {
        [
            GossipMetrics::ROWS,
            ViewMetrics::ROWS,
            StoreMetrics::ROWS,
            ServerMetrics::ROWS,
            LibraryMetrics::ROWS,
            ClusterMetrics::ROWS,
            TransactionMetrics::ROWS,
            TransportMetrics::ROWS,
            commands::ROWS,
            process::ROWS,
        ]
        .into_iter()
        .flatten()
    }
}
