//! The catalog of metrics. Every metric's name is declared here and nowhere else.
//!
//! A *handle* is the `Counter` or `Gauge` through which code updates one series. Each part of a
//! node holds a struct of handles, so recording a value takes one line. Each node has its own
//! values, so that several nodes can run in one process.
//!
//! | file | metrics |
//! |---|---|
//! | `families` | those with a handle |
//! | `striped` | those handles that each thread counts for itself |
//! | `commands` | those of commands, which the server counts in its own arrays, without handles |
//! | `rendered` | those that `admin` renders at each scrape, such as the series of each peer |
//! | `process` | those of the whole process |
//! | `series` | the values of a scrape, and their text |

pub mod commands;
mod families;
mod process;
pub mod rendered;
mod series;
pub mod striped;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use families::{
    ClusterMetrics, GossipMetrics, LibraryMetrics, ServerMetrics, StoreMetrics, TransactionMetrics,
    TransportMetrics, ViewMetrics,
};
use metrics::Gauge;
pub use process::{LogMessages, render_process};
pub use series::{Series, render};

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

/// The values behind the handles of one node.
#[derive(Debug, Default)]
pub struct Readings(Vec<(Row, Arc<AtomicU64>)>);

impl Readings {
    /// Returns the cell of a new series. That of a gauge has the bits of an `f64`.
    fn register(&mut self, row: &Row) -> Arc<AtomicU64> {
        let cell = Arc::default();
        self.0.push((*row, Arc::clone(&cell)));
        cell
    }

    /// Returns the current values.
    pub fn series(&self) -> impl Iterator<Item = Series> {
        self.0.iter().map(|(row, cell)| {
            let labels: Vec<&str> = row.labels.iter().map(|(_, value)| *value).collect();
            let bits = cell.load(Ordering::Relaxed);
            if row.kind == Kind::Counter {
                row.count(&labels, bits)
            } else {
                row.series(&labels, f64::from_bits(bits))
            }
        })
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
    pub library: LibraryMetrics,
    /// Cluster operations.
    pub cluster: ClusterMetrics,
    /// Transactions and key locks.
    pub transactions: TransactionMetrics,
    /// QUIC.
    pub transport: TransportMetrics,
}

impl Metrics {
    /// Creates every handle, and the values behind them.
    pub fn new() -> (Self, Readings) {
        let mut readings = Readings::default();
        let metrics = Self {
            gossip: GossipMetrics::register(&mut readings),
            view: ViewMetrics::register(&mut readings),
            store: StoreMetrics::register(&mut readings),
            server: ServerMetrics::register(&mut readings),
            library: LibraryMetrics::register(&mut readings),
            cluster: ClusterMetrics::register(&mut readings),
            transactions: TransactionMetrics::register(&mut readings),
            transport: TransportMetrics::register(&mut readings),
        };
        (metrics, readings)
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
