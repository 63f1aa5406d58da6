//! The files with the roster and this node's votes.
//!
//! ```text
//! length u32 │ a `checked_file` with the node's id and the contents │ unused space
//! ```
//!
//! `roster` and `roster-copy` are overwritten in place, one after the other. So a full disk does
//! not keep the node from voting, and one of them is whole after a power cut. They have their own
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
        match checked_part(&bytes).and_then(|it| FILE.decode_any::<(NodeId, StoredRoster)>(it)) {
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

/// Makes the copy equal to the first file if that is whole, as a crash or a failed write may not
/// have left it. The next write can then tear the first file.
fn repair_copy(storage: &dyn Storage) -> Result<(), StorageError> {
    let first = storage.read(NAMES[0])?.unwrap_or_default();
    let is_whole = checked_part(&first).and_then(|it| FILE.decode_any::<()>(it)).is_some();
    if is_whole && storage.read(NAMES[1])?.as_deref().and_then(checked_part) != checked_part(&first)
    {
        storage.overwrite(NAMES[1], &first)?;
    }
    Ok(())
}

fn checked_part(file: &[u8]) -> Option<&[u8]> {
    let (length, rest) = file.split_first_chunk()?;
    rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)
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
            let (mut is_failing, mut may_differ) = (false, true);
            loop {
                let (revision, stored) = store.next_write().await;
                let (me, cluster) = (self.me, self.config.cluster.name.clone());
                let write = move |storage: &dyn Storage| {
                    if may_differ {
                        repair_copy(storage)?;
                    }
                    write(storage, &FILE.encode(&(me, stored), &cluster))
                };
                let written = files.run(write).await;
                may_differ = written.is_err();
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

#[cfg(test)]
mod tests {
    use chickadee_base::golden::Golden;

    use super::*;
    use crate::persist::{DirectoryStorage, MemoryStorage};

    const ME: NodeId = NodeId(316);

    fn cluster() -> ClusterName {
        "flock".parse().unwrap()
    }

    fn sample() -> StoredRoster {
        postcard::from_bytes(&Golden::open("stored_roster").stored("full")).unwrap()
    }

    fn store(storage: &dyn Storage, stored: &StoredRoster) {
        write(storage, &FILE.encode(&(ME, stored), &cluster())).unwrap();
    }

    fn stored_in(storage: &dyn Storage) -> StoredRoster {
        read(storage, &cluster(), ME).unwrap()
    }

    fn file(storage: &dyn Storage, name: &str) -> Vec<u8> {
        storage.read(name).unwrap().unwrap()
    }

    #[test]
    fn the_roster_file_keeps_its_bytes() {
        let mut golden = Golden::open("roster_file");
        let written = MemoryStorage::default();
        store(&written, &sample());
        assert_eq!(file(&written, "roster"), file(&written, "roster-copy"));
        let pinned = MemoryStorage::default();
        pinned.write("roster", &golden.check("file", &file(&written, "roster"))).unwrap();
        assert_eq!(stored_in(&pinned), sample());
        golden.finish();
    }

    #[test]
    fn the_remains_of_longer_contents_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let storage = DirectoryStorage::open(folder.path()).unwrap();
        assert_eq!(stored_in(&storage), StoredRoster::default());
        for stored in [sample(), StoredRoster::default(), sample()] {
            store(&storage, &stored);
            assert_eq!(stored_in(&storage), stored);
        }
    }

    #[test]
    fn a_power_cut_at_any_byte_leaves_the_old_or_the_new_contents() {
        let [old, new] = [sample(), StoredRoster::default()].map(|stored| {
            let storage = MemoryStorage::default();
            store(&storage, &stored);
            file(&storage, NAMES[0])
        });
        for length in 0..new.len() {
            let torn = [&new[..length], &old[length..]].concat();
            for (files, expected) in
                [([&torn, &old], sample()), ([&new, &torn], StoredRoster::default())]
            {
                let storage = MemoryStorage::default();
                for (name, bytes) in NAMES.into_iter().zip(files) {
                    storage.write(name, bytes).unwrap();
                }
                assert_eq!(stored_in(&storage), expected, "{length}");
            }
        }
    }

    /// The node has acted on the first file since its start, so it must not fall back behind that.
    #[test]
    fn the_copy_is_made_current_before_the_first_file_is_written_again() {
        for copy_is_torn in [false, true] {
            let storage = MemoryStorage::default();
            store(&storage, &StoredRoster::default());
            let older = file(&storage, NAMES[1]);
            store(&storage, &sample());
            storage.write(NAMES[1], if copy_is_torn { b"torn" } else { &older }).unwrap();
            for _power_cut in 0..2 {
                repair_copy(&storage).unwrap();
                storage.write(NAMES[0], b"torn").unwrap();
                assert_eq!(stored_in(&storage), sample());
            }
        }
    }

    /// A node that started without its votes could let a second roster be decided.
    #[test]
    fn a_node_does_not_start_if_both_files_are_damaged() {
        for bytes in [&b""[..], b"\xff\xff\xff\xff", b"\x04\0\0\0torn"] {
            let storage = MemoryStorage::default();
            for name in NAMES {
                storage.write(name, bytes).unwrap();
            }
            let error = read(&storage, &cluster(), ME).unwrap_err().to_string();
            assert!(error.contains("roster") && error.contains("empty the data folder"), "{error}");
        }
    }

    #[test]
    fn the_files_of_another_node_or_cluster_are_not_used() {
        let storage = MemoryStorage::default();
        store(&storage, &sample());
        for (cluster, node) in [(cluster(), NodeId(7)), ("other".parse().unwrap(), ME)] {
            assert_eq!(read(&storage, &cluster, node).unwrap(), StoredRoster::default());
        }
    }
}
