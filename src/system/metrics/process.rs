//! Metrics of the whole process, which may run several nodes.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_base::types::WallMillis;
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::metrics::{Kind, Row, Series, render};

const MESSAGES: Row = Row {
    name: "chickadee_log_messages_total",
    kind: Kind::Counter,
    labels: &[("level", "")],
    help: "Log messages of the process that passed the log filter, by level.",
};

const DROPPED: Row = Row {
    name: "chickadee_log_lines_dropped_total",
    kind: Kind::Counter,
    labels: &[],
    help: "Log lines that were lost because the log collector was too slow or was gone.",
};

const QUEUED: Row = Row {
    name: "chickadee_log_queue_bytes",
    kind: Kind::Gauge,
    labels: &[],
    help: "Size of the log lines that wait for the log collector.",
};

/// The log counts as blocked once the write of one line has taken this long.
const WRITE_STALL_MILLIS: u64 = 5_000;
/// The log counts as blocked for this long after a line was dropped.
const DROP_WARNING_MILLIS: u64 = 60_000;

/// This module's rows of the metric catalog.
pub(super) const ROWS: &[Row] = &[MESSAGES, DROPPED, QUEUED];

/// Counters of log messages. They are global, because logging starts before any node.
#[derive(Debug, Default)]
pub struct LogMessages {
    errors: AtomicU64,
    warnings: AtomicU64,
    infos: AtomicU64,
    dropped: AtomicU64,
    queued_bytes: AtomicU64,
    /// The wall time of the last dropped line; 0 if there was none.
    dropped_at: AtomicU64,
    /// The wall time of the first write since the last successful one; 0 if there was none.
    writing_since: AtomicU64,
}

static LOG_MESSAGES: OnceLock<LogMessages> = OnceLock::new();

impl LogMessages {
    /// Returns the global counters. The first call adds them to the process metrics.
    pub fn of_process() -> &'static Self {
        LOG_MESSAGES.get_or_init(Self::default)
    }

    /// Returns the counter of a level. Levels below `info` are not counted.
    pub const fn counter(&self, level: tracing::Level) -> Option<&AtomicU64> {
        match level {
            tracing::Level::ERROR => Some(&self.errors),
            tracing::Level::WARN => Some(&self.warnings),
            tracing::Level::INFO => Some(&self.infos),
            tracing::Level::DEBUG | tracing::Level::TRACE => None,
        }
    }

    /// Returns the global counters; `None` in a program that has a log of its own.
    pub fn if_started() -> Option<&'static Self> {
        LOG_MESSAGES.get()
    }

    /// Records the size of the log's queue.
    pub fn set_queued(&self, bytes: usize) {
        self.queued_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a dropped message.
    pub fn note_dropped(&self, now: WallMillis) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
        self.dropped_at.store(now.0, Ordering::Relaxed);
    }

    /// Returns the number of dropped messages.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Records that the writer, of which there is only one, begins to write a line.
    pub fn note_writing(&self, now: WallMillis) {
        if self.writing_since.load(Ordering::Relaxed) == 0 {
            self.writing_since.store(now.0, Ordering::Relaxed);
        }
    }

    /// Records that a write of the log has finished.
    pub fn note_written(&self) {
        self.writing_since.store(0, Ordering::Relaxed);
    }

    /// Returns whether the collector takes no lines, or lines were dropped recently.
    pub fn is_blocked(&self, now: WallMillis) -> bool {
        let age = |time: &AtomicU64| {
            let time = time.load(Ordering::Relaxed);
            (time > 0).then(|| now.0.abs_diff(time))
        };
        age(&self.writing_since).is_some_and(|age| age >= WRITE_STALL_MILLIS)
            || age(&self.dropped_at).is_some_and(|age| age < DROP_WARNING_MILLIS)
    }

    fn series(&self) -> [Series; 5] {
        let read = |value: &AtomicU64| value.load(Ordering::Relaxed);
        [
            MESSAGES.count(&["error"], read(&self.errors)),
            MESSAGES.count(&["warn"], read(&self.warnings)),
            MESSAGES.count(&["info"], read(&self.infos)),
            DROPPED.count(&[], read(&self.dropped)),
            QUEUED.count(&[], read(&self.queued_bytes)),
        ]
    }
}

/// Returns the Prometheus text of the `process_*` metrics, and of those of the log.
pub fn render_process() -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    let collector = metrics_process::Collector::default();
    metrics::with_local_recorder(&recorder, || {
        collector.describe();
        collector.collect();
    });
    // Only a gauge of the exporter can have fractions.
    let text = recorder.handle().render().replace("_total gauge\n", "_total counter\n");
    text + &render(LogMessages::if_started().into_iter().flat_map(LogMessages::series))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_is_a_counter_with_fractions() {
        const NAME: &str = "process_cpu_seconds_total";
        let has_fraction = |text: String| {
            assert!(text.contains(&format!("# TYPE {NAME} counter\n")), "{text}");
            text.lines().any(|line| line.starts_with(NAME) && line.contains('.'))
        };
        // The scrapes themselves take CPU time.
        assert!((0..100_000).any(|_| has_fraction(render_process())));
    }

    #[test]
    fn the_log_is_blocked_during_a_stalled_write_and_for_a_while_after_a_drop() {
        let log = LogMessages::default();
        let blocked_at = |times: [u64; 2]| times.map(|time| log.is_blocked(WallMillis(time)));
        log.note_writing(WallMillis(1_000));
        assert_eq!(blocked_at([5_999, 6_000]), [false, true]);
        log.note_written();
        assert_eq!(blocked_at([5_999, 6_000]), [false, false]);
        log.note_dropped(WallMillis(10_000));
        assert_eq!(blocked_at([69_999, 70_000]), [true, false]);
    }
}
