//! `CLIENT SETINFO EXPORTED single|backup`, by which `chickadee export` reports a complete file.
//! An export may run on another host, where the client port is the only one that accepts changes.

use chickadee_base::types::WallMillis;
use serde::{Deserialize, Serialize};

use super::Server;

/// The ends of the last complete exports; 0 if there was none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportTimes {
    /// The last export of either kind.
    pub any: WallMillis,
    /// The last export that is one of a series of backups.
    pub backup: WallMillis,
}

impl Server {
    pub(super) fn note_export(&self, kind: &[u8]) {
        let now = self.clock.wall();
        self.export_times.send_modify(|times| {
            times.any = now;
            if kind.eq_ignore_ascii_case(b"backup") {
                times.backup = now;
            }
        });
    }
}
