//! The fixed limits of the command line, each with its reason.

use std::time::Duration;

/// The bytes of log lines that may wait for the log collector. Further lines are dropped.
pub(crate) const LOG_QUEUE_BYTES: usize = 1024 * 1024;

/// How long an exiting process waits for the log collector to take the queued lines.
pub(crate) const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long one candidate for a node's client port may delay the next.
pub(crate) const CLIENT_PORT_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node may take to accept a connection and a login: as long as for a command.
pub(crate) const CLIENT_PORT_OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// How often an import reads the history of evictions: as often as a node updates it.
pub(crate) const HISTORY_INTERVAL: Duration = Duration::from_secs(1);

/// A node has all reports of a span this many spans after that span began.
pub(crate) const HISTORY_LAG_SPANS: u64 = 3;

/// How long an import waits for those reports: twice their lag.
pub(crate) const HISTORY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long after a span's end a node may still count in it. It samples about once a second.
pub(crate) const SPAN_OVERRUN_MILLIS: u64 = 2_000;
