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
