//! The file that keeps provisional writes over a restart. It exists only while there are any.
//!
//! A running node stores their number, so that a crash does not hide their loss. A stopping node
//! stores the writes themselves.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::ClusterName;
use chickadee_cluster::SavedJournal;

use super::checked_file::CheckedFile;
use crate::NodeState;
use crate::persist::{Storage, StorageError};

pub(crate) const FILE: CheckedFile =
    CheckedFile { name: "provisional-writes", marker: b"CHKPROV1" };
/// The shortest time between two updates of the number.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the provisional writes of the run before the restart.
pub(crate) fn read(
    storage: &dyn Storage,
    cluster: &ClusterName,
) -> Result<SavedJournal, StorageError> {
    FILE.read(storage, cluster)
}

impl NodeState {
    /// Keeps the number in the file current, until the node begins to stop.
    pub(crate) async fn maintain_provisional_file(self: Arc<Self>) {
        let maintaining = async {
            self.check_after_hold(read).await;
            let mut saved = 0;
            while !self.shutdown.has_begun() {
                let revision = self.cluster_state.provisional_revision();
                if revision != saved
                    && self.store_journal(self.cluster_state.provisional_summary()).await
                {
                    saved = revision;
                }
                tokio::time::sleep(UPDATE_INTERVAL).await;
            }
        };
        self.tasks.stop_signal().until(maintaining).await;
    }

    /// Stores the provisional writes of a node that no longer serves.
    pub(crate) async fn save_provisional_writes(&self) {
        // Without a change, the file is still that of the earlier run.
        if self.cluster_state.provisional_revision() > 0 && !self.node_file.is_on_hold() {
            self.store_journal(self.cluster_state.take_provisional_writes()).await;
        }
    }

    /// Replaces the file. Returns `false` after an error, which it logs.
    async fn store_journal(&self, journal: SavedJournal) -> bool {
        let cluster = self.config.cluster.name.clone();
        let written = self.files.run(move |storage: &dyn Storage| {
            if journal.is_empty() {
                storage.remove(FILE.name)
            } else {
                storage.write(FILE.name, &FILE.encode(&journal, &cluster))
            }
        });
        let log = |error| log::error!(%error, "provisional writes could not be stored");
        written.await.map_err(log).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    /// A `SET k v` and a flush in slot 7, and three other writes in slot 9.
    #[test]
    fn the_file_keeps_its_bytes() {
        let body = b"CHKPROV1\x01c\x02\
            \x07\x00\x00\x01k\x05\x01\x01v\x00\x00\
            \x07\x01\x07\x00\x05\x01\
            \x01\x09\x03";
        let pinned = [&body[..], &xxh3_64(body).to_le_bytes()].concat();
        let cluster = "c".parse().unwrap();
        let journal: SavedJournal = FILE.decode(&pinned, &cluster).unwrap();
        let shown = format!("{journal:?}");
        assert!(shown.contains(r#"name: b"k", split_clock: 5, value: Some(b"v")"#), "{shown}");
        assert_eq!(FILE.encode(&journal, &cluster), pinned);
    }
}
