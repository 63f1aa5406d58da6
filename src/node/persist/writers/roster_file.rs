//! The files with the roster and this node's votes.
//!
//! ```text
//! length u32 │ a `checked_file` with the node's id and the contents │ unused space
//! ```
//!
//! `roster` and `roster-copy` are overwritten in place, one after the other. So a full disk does not
//! keep the node from voting, and one of them is whole after a power cut. They have their own
//! thread, where no snapshot delays a vote.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{ClusterName, NodeId};
use chickadee_cluster::StoredRoster;

use super::checked_file::CheckedFile;
use crate::NodeState;
use crate::persist::{Files, Storage, StorageError};

const FILE: CheckedFile = CheckedFile { name: "roster", marker: b"CHKROST1" };

/// The names in the order of writing.
pub(crate) const NAMES: [&str; 2] = [FILE.name, "roster-copy"];

/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns what the node `me` has stored, or the default if it has stored nothing.
///
/// Fails if both files are damaged, because the node must not forget a vote.
pub(crate) fn read(
    storage: &dyn Storage,
    cluster: &ClusterName,
    me: NodeId,
) -> Result<StoredRoster, StorageError> {
    let mut damaged = 0;
    for name in NAMES {
        let Some(bytes) = storage.read(name)? else { continue };
        let checked = bytes.split_first_chunk().and_then(|(length, rest)| {
            rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)
        });
        match checked.and_then(|it| FILE.decode_any::<(NodeId, StoredRoster)>(it)) {
            Some((name, (node, stored))) if name == cluster.as_str() && node == me => {
                return Ok(stored);
            }
            Some(_) => return Ok(StoredRoster::default()),
            None => damaged += 1,
        }
    }
    if damaged < NAMES.len() {
        return Ok(StoredRoster::default());
    }
    let source = io::Error::other(
        "it and its copy are damaged, or of a later release; empty the data folder to start as a new \
         node",
    );
    Err(StorageError::Io { what: "cannot use", path: storage.describe(FILE.name), source })
}

fn write(storage: &dyn Storage, checked: &[u8]) -> Result<(), StorageError> {
    let length = u32::try_from(checked.len()).expect("a roster is far smaller than 4 GiB");
    let bytes = [&length.to_le_bytes(), checked].concat();
    NAMES.iter().try_for_each(|name| storage.overwrite(name, &bytes))
}

impl NodeState {
    /// Keeps the files current, through the handle `files`.
    pub(crate) async fn maintain_roster_file(self: Arc<Self>, files: Files) {
        let store = self.cluster_state.roster_store();
        let maintaining = async {
            self.node_file.hold_ended().await;
            let mut is_failing = false;
            loop {
                let (revision, stored) = store.next_write().await;
                let (me, cluster) = (self.me, self.config.cluster.name.clone());
                let written =
                    files.run(move |it| write(it, &FILE.encode(&(me, stored), &cluster))).await;
                store.finish_write(revision, written.is_ok());
                let was_failing = std::mem::replace(&mut is_failing, written.is_err());
                if let Err(error) = written {
                    if !was_failing {
                        log::error!(%error, "the roster could not be written: this node casts no vote");
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        };
        self.tasks.stop_signal().until(maintaining).await;
    }
}
