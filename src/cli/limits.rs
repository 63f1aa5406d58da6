//! The fixed limits of the command line, each with its reason.

use std::time::Duration;

/// The bytes of log lines that may wait for the log collector. Further lines are dropped.
pub(crate) const LOG_QUEUE_BYTES: usize = 1024 * 1024;

/// How long an exiting process waits for the log collector to take the queued lines.
pub(crate) const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
