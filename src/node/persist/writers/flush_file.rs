//! The file that stores the flush log: the flushes that the snapshot lacks. It exists only from a
//! flush until a later snapshot.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{ClusterName, SlotSet};
use chickadee_peer::wire::message::SlotFloor;
use chickadee_system::runtime::clock::within;

use super::checked_file::CheckedFile;
use crate::NodeState;
use crate::persist::{Storage, StorageError};

pub(crate) const FILE: CheckedFile = CheckedFile { name: "flushes", marker: b"CHKFLSH1" };
/// The pause before a failed write is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Returns the stored floors. A file that cannot be used is set aside.
pub(crate) fn read(
    storage: &dyn Storage,
    cluster: &ClusterName,
) -> Result<Vec<SlotFloor>, StorageError> {
    FILE.read(storage, cluster)
}

impl NodeState {
    /// Writes the file whenever the log changes.
    pub(crate) async fn maintain_flush_file(self: Arc<Self>) {
        let flush_log = self.cluster_state.flush_log();
        let maintaining = async {
            self.check_after_hold(read).await;
            let mut revision = flush_log.next_write().await;
            loop {
                let written = self.write_flush_file().await.map_err(|error| error.to_string());
                flush_log.finish_write(revision, written.clone());
                revision = match written {
                    Ok(()) => flush_log.next_write().await,
                    Err(error) => {
                        log::error!(error, "a flush could not be stored beside the snapshot");
                        within(RETRY_PAUSE, flush_log.next_write()).await.unwrap_or(revision)
                    }
                };
            }
        };
        self.tasks.stop_signal().until(maintaining).await;
    }

    async fn write_flush_file(&self) -> Result<(), StorageError> {
        let cluster_state = Arc::clone(&self.cluster_state);
        let cluster = self.config.cluster.name.clone();
        let write = move |storage: &dyn Storage| {
            let floors = cluster_state.flush_log().floors_of(&SlotSet::full());
            if floors.is_empty() {
                storage.remove(FILE.name)
            } else {
                storage.write(FILE.name, &FILE.encode(&floors, &cluster))
            }
        };
        self.files.run(write).await
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{Db, Slot, Version};
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn the_file_keeps_its_bytes() {
        let version = Version { term: 3, clock: 4, origin: 5 };
        let floors = vec![SlotFloor { slot: Slot::new(7).unwrap(), db: Db::new(2), version }];
        let body = b"CHKFLSH1\x01c\x01\x07\x01\x02\x03\x04\x05";
        let pinned = [&body[..], &xxh3_64(body).to_le_bytes()].concat();
        let cluster = "c".parse().unwrap();
        assert_eq!(FILE.encode(&floors, &cluster), pinned);
        assert_eq!(FILE.decode(&pinned, &cluster), Some(floors));
    }
}
