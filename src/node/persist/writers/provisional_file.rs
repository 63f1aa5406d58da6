//! The file `provisional-writes`, in which releases up to 0.7.0 kept the writes that a node had
//! acknowledged without a majority. A node only sets it aside, and `chickadee import` applies it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::types::{Db, Slot, WallMillis};
use serde::Deserialize;

use super::checked_file::CheckedFile;
use crate::NodeState;
use crate::persist::{Storage, StorageError, aside};

/// The name of the file.
pub const NAME: &str = "provisional-writes";
/// The first bytes of the file.
pub const MARKER: &[u8; 8] = b"CHKPROV1";

/// How often a node checks whether an operator has removed the file.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The contents of the file.
#[derive(Debug, Deserialize)]
pub struct ProvisionalWrites {
    /// The writes with their slots, the oldest first.
    pub writes: Vec<(Slot, ProvisionalWrite, WritePurpose)>,
    /// The number of further writes in each slot, whose keys were not stored.
    pub unlisted: BTreeMap<Slot, u64>,
}

/// An unconditional write.
#[derive(Debug, Deserialize)]
pub enum ProvisionalWrite {
    /// The last state of a key.
    Key {
        /// The key's database.
        db: Db,
        /// The key's name.
        name: Bytes,
        /// The hybrid clock at which the majority was lost.
        since: u64,
        /// The string; `None` for a deletion.
        value: Option<Bytes>,
        /// The string's expiry.
        expires_at: Option<WallMillis>,
    },
    /// A flush of one slot.
    Flush {
        /// The slot.
        slot: Slot,
        /// The database; `None` for all.
        db: Option<Db>,
        /// The hybrid clock at which the majority was lost.
        since: u64,
    },
}

/// The reason why a write was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum WritePurpose {
    /// It was to be repeated on the copy of the majority.
    Repeat,
    /// It stands for a write whose value was not stored, and deletes the older value.
    Invalidate,
    /// The node's own copy may have lacked it.
    Protect,
}

impl ProvisionalWrites {
    /// Decodes a file of any cluster; `None` if it is damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let file = CheckedFile { name: NAME, marker: MARKER };
        file.decode_any(bytes).map(|(_cluster, contents)| contents)
    }
}

/// Sets the file aside, unless it has no write. Returns whether any file that was set aside exists.
fn set_aside(storage: &dyn Storage) -> Result<bool, StorageError> {
    if let Some(bytes) = storage.read(NAME)? {
        let contents = ProvisionalWrites::decode(&bytes);
        if contents.is_some_and(|it| it.writes.is_empty() && it.unlisted.is_empty()) {
            storage.remove(NAME)?;
        } else {
            let file = aside::set_aside(storage, NAME)?;
            log::warn!(file, "provisional writes are set aside: `chickadee import` applies them");
        }
    }
    Ok(aside::count_unused(storage, NAME)? > 0)
}

impl NodeState {
    /// Sets the file aside once the data folder may be changed, and reports it until it is removed.
    pub(crate) async fn report_provisional_file(self: Arc<Self>) {
        let reporting = async {
            self.node_file.hold_ended().await;
            loop {
                let exists = match self.files.run(set_aside).await {
                    Ok(exists) => exists,
                    Err(error) => {
                        return log::error!(%error, "provisional writes could not be set aside");
                    }
                };
                self.snapshots.disk.health.set_has_unused_writes(exists);
                if !exists {
                    return;
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        self.tasks.stop_signal().until(reporting).await;
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::persist::MemoryStorage;

    /// A `SET k v` and a flush in slot 7, and three other writes in slot 9.
    const WRITES: &[u8] = b"CHKPROV1\x01c\x02\
        \x07\x00\x00\x01k\x05\x01\x01v\x00\x00\
        \x07\x01\x07\x00\x05\x01\
        \x01\x09\x03";

    fn checked(body: &[u8]) -> Vec<u8> {
        [body, &xxh3_64(body).to_le_bytes()].concat()
    }

    #[test]
    fn the_bytes_of_earlier_releases_are_decoded() {
        let file = ProvisionalWrites::decode(&checked(WRITES)).unwrap();
        let shown = format!("{:?}", file.writes[0]);
        assert!(shown.contains(r#"name: b"k", since: 5, value: Some(b"v")"#), "{shown}");
        let (_, flush, purpose) = &file.writes[1];
        assert!(matches!(flush, ProvisionalWrite::Flush { db: None, since: 5, .. }));
        assert_eq!(*purpose, WritePurpose::Invalidate);
        assert_eq!(file.unlisted, [(Slot::new(9).unwrap(), 3)].into());
        assert!(ProvisionalWrites::decode(WRITES).is_none());
    }

    #[test]
    fn a_file_is_reported_until_it_is_removed_unless_it_has_no_write() {
        let storage = MemoryStorage::default();
        storage.write(NAME, &checked(b"CHKPROV1\x01c\x00\x00")).unwrap();
        assert!(!set_aside(&storage).unwrap() && !storage.contains(NAME).unwrap());
        storage.write(NAME, &checked(WRITES)).unwrap();
        assert!(set_aside(&storage).unwrap() && set_aside(&storage).unwrap());
        let unused = "provisional-writes-unused-1";
        assert_eq!(storage.read(unused).unwrap(), Some(checked(WRITES)));
        storage.remove(unused).unwrap();
        assert!(!set_aside(&storage).unwrap());
    }
}
