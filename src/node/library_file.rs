//! The file that stores the function libraries, with the tombstones of deleted ones.
//!
//! ```text
//! marker (8) │ the cluster's name and the registry's entries, in postcard │ XXH3 of all that (8)
//! ```
//!
//! It is written after each change to the libraries. It does not exist until the first library is
//! installed.

use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use crate::peer::wire::registry::RegistryEntry;
use crate::persist::{Storage, StorageError, aside};
use crate::runtime::clock::within;
use crate::types::ClusterName;

use super::NodeState;

/// The file's name in the node's storage.
pub(super) const NAME: &str = "functions";
/// The first bytes of the file. The last of them is the version of the format.
const MARKER: &[u8] = b"CHKFUNC1";
/// The pause before a failed write is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Returns the stored entries. A file that cannot be used is set aside, and the node then gets the
/// libraries from its peers.
pub(super) fn read(
    storage: &dyn Storage,
    cluster: &ClusterName,
) -> Result<Vec<RegistryEntry>, StorageError> {
    let Some(contents) = storage.read(NAME)? else { return Ok(Vec::new()) };
    if let Some(entries) = decode(&contents, cluster) {
        return Ok(entries);
    }
    let file = aside::set_aside(storage, NAME)?;
    tracing::warn!(file, "function libraries are damaged or of another cluster, and set aside");
    Ok(Vec::new())
}

fn encode(entries: &[RegistryEntry], cluster: &ClusterName) -> Vec<u8> {
    let contents = postcard::to_extend(&(cluster.as_str(), entries), MARKER.to_vec());
    let mut contents = contents.expect("plain fields can be encoded");
    contents.extend(xxh3_64(&contents).to_le_bytes());
    contents
}

fn decode(contents: &[u8], cluster: &ClusterName) -> Option<Vec<RegistryEntry>> {
    let (checked, hash) = contents.split_last_chunk()?;
    let body = checked.strip_prefix(MARKER).filter(|_| xxh3_64(checked).to_le_bytes() == *hash)?;
    let (name, entries): (&str, _) = postcard::from_bytes(body).ok()?;
    (name == cluster.as_str()).then_some(entries)
}

impl NodeState {
    /// Writes the file whenever the libraries change.
    pub(super) async fn maintain_library_file(self: Arc<Self>) {
        let registry = self.shared.registry();
        let mut saved = registry.saved_revision();
        let mut revisions = registry.revisions();
        let maintaining = async {
            loop {
                let changed = revisions.wait_for(|it| it.libraries > saved);
                let Ok(revision) = changed.await.map(|it| it.libraries) else { return };
                let entries = registry.library_entries();
                let cluster = self.config.cluster.name.clone();
                let write =
                    move |storage: &dyn Storage| storage.write(NAME, &encode(&entries, &cluster));
                let written = self.disk.files.run(write).await;
                registry.note_saved(revision, written.is_ok());
                match written {
                    Ok(()) => saved = revision,
                    Err(error) => {
                        tracing::error!(%error, "function libraries could not be written");
                        let next = revisions.wait_for(|it| it.libraries > revision);
                        within(RETRY_PAUSE, async { next.await.is_ok() }).await;
                    }
                }
            }
        };
        self.tasks.stop_signal().until(maintaining).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::wire::registry::{EntryVersion, Subject};
    use crate::persist::MemoryStorage;
    use crate::types::NodeId;

    fn entries() -> Vec<RegistryEntry> {
        let version = EntryVersion { clock: 7, origin: NodeId(9) };
        let subject = Subject::Library("l".to_owned());
        vec![RegistryEntry { subject, version, value: Some("v".into()) }]
    }

    #[test]
    fn the_file_keeps_its_bytes() {
        let body = b"CHKFUNC1\x01c\x01\x01\x01l\x07\x09\x01\x01v";
        let pinned = [&body[..], &xxh3_64(body).to_le_bytes()].concat();
        let cluster = "c".parse().unwrap();
        assert_eq!(encode(&entries(), &cluster), pinned);
        assert_eq!(decode(&pinned, &cluster), Some(entries()));
    }

    #[test]
    fn a_damaged_or_foreign_file_is_set_aside() {
        let cluster = "c".parse().unwrap();
        let mut damaged = encode(&entries(), &cluster);
        damaged[18] ^= 1;
        for contents in [damaged, Vec::new(), encode(&entries(), &"other".parse().unwrap())] {
            let storage = MemoryStorage::default();
            storage.write(NAME, &contents).unwrap();
            assert_eq!(read(&storage, &cluster).unwrap(), []);
            assert_eq!(storage.read("functions-unused-1").unwrap(), Some(contents));
        }
    }
}
