//! The snapshot file: a node's data, saved so that peers need not resend it after a restart.
//!
//! ```text
//!  ├─ len u32 ─┼─ xxh3 u64 ─┼─ body ─┤ …   ├─ 0 ─┤
//! ```
//! All numbers are little-endian. The first body is the head: magic, node id, wall clock, hybrid
//! clock. The cluster layer defines the contents of the other bodies. A length of 0 ends the file.
//! Checksums reveal the damage that a power cut does to a file that was not synced to disk. All of
//! its data is compared with the other copies before use.

use std::io::Read;

use chickadee_base::types::{NodeId, WallMillis};
use thiserror::Error;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::metered::{MeteredFile, MeteredReader};
use super::storage::{NewFile, Storage, StorageError};

/// The file's name in the node's storage.
pub const NAME: &str = "snapshot";
/// The name to which a snapshot is renamed if it is not used because the cluster has newer data.
/// Only the latest such file is kept.
pub const SUPERSEDED_NAME: &str = "snapshot-superseded";
/// The name of an empty file that records that a client has asked for a snapshot.
pub(crate) const KEEP_NAME: &str = "keep-snapshots";

const MAGIC: [u8; 8] = *b"CHKSNAP1";
const HEAD_LEN: usize = MAGIC.len() + 16 + 8 + 8;

/// The last bytes of a file.
pub const END_MARKER: [u8; 4] = [0; 4];

/// The origin and time of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotHead {
    /// The node that wrote it.
    pub node: NodeId,
    /// The wall-clock time at which the snapshot began.
    pub taken_at: WallMillis,
    /// The hybrid clock at that time.
    pub clock: u64,
}

/// The reason why a snapshot file cannot be read. Unless stated otherwise, the rest of the file is
/// unusable.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The file cannot be read.
    #[error("cannot read the snapshot file: {0}")]
    Read(#[from] std::io::Error),
    /// The file is not a snapshot, or has another version.
    #[error("not a snapshot file of this version")]
    Strange,
    /// The file is truncated or corrupt.
    #[error("the snapshot file is damaged")]
    Damaged,
    /// One body has a wrong checksum. The caller may continue with the next one.
    #[error("a piece of the snapshot file is damaged")]
    DamagedPiece,
}

/// A snapshot file that is being written.
pub struct SnapshotWriter {
    file: Box<dyn NewFile>,
    bytes: u64,
}

impl SnapshotWriter {
    /// Starts a new file. The old one stays until [`commit`](Self::commit).
    pub fn begin(storage: &dyn Storage, head: SnapshotHead) -> Result<Self, StorageError> {
        Self::begin_named(storage, NAME, head)
    }

    pub(crate) fn begin_named(
        storage: &dyn Storage,
        name: &str,
        head: SnapshotHead,
    ) -> Result<Self, StorageError> {
        let mut writer = Self { file: storage.create(name)?, bytes: 0 };
        let mut body = MAGIC.to_vec();
        body.extend_from_slice(&head.node.0.to_le_bytes());
        body.extend_from_slice(&head.taken_at.0.to_le_bytes());
        body.extend_from_slice(&head.clock.to_le_bytes());
        writer.put(&body)?;
        Ok(writer)
    }

    /// Reports the bytes of each further write. If `is_durable`, also syncs the file as it grows.
    pub(crate) fn metered(self, is_durable: bool, report: impl Fn(u64) + Send + 'static) -> Self {
        Self { file: Box::new(MeteredFile::new(self.file, is_durable, report)), ..self }
    }

    /// Appends a body, which must not be empty.
    pub fn put(&mut self, body: &[u8]) -> Result<(), StorageError> {
        let length = u32::try_from(body.len()).expect("values are bounded far below 4 GiB");
        self.file.append(&length.to_le_bytes())?;
        self.file.append(&xxh3_64(body).to_le_bytes())?;
        self.file.append(body)?;
        self.bytes += 12 + u64::from(length);
        Ok(())
    }

    /// Replaces the old file with this one, and returns the new file's length in bytes.
    pub fn commit(mut self) -> Result<u64, StorageError> {
        self.file.append(&0u32.to_le_bytes())?;
        self.file.commit()?;
        Ok(self.bytes + 4)
    }

    /// Like [`commit`](Self::commit), but waits until the file would survive a power cut.
    pub(crate) fn commit_durably(mut self) -> Result<u64, StorageError> {
        self.file.append(&0u32.to_le_bytes())?;
        self.file.commit_durably()?;
        Ok(self.bytes + 4)
    }
}

/// A snapshot file that is being read.
pub struct SnapshotReader {
    file: Box<dyn Read + Send>,
    /// The head of the file.
    pub head: SnapshotHead,
}

impl SnapshotReader {
    /// Opens the file; `None` if there is none.
    pub fn open(storage: &dyn Storage) -> Result<Option<Self>, SnapshotError> {
        let Some(mut file) = storage.open(NAME)? else { return Ok(None) };
        let body = read_body(&mut *file)?.ok_or(SnapshotError::Strange)?;
        let head = read_head(&body).ok_or(SnapshotError::Strange)?;
        Ok(Some(Self { file, head }))
    }

    /// Removes the file, if there is one.
    pub(crate) fn discard(storage: &dyn Storage) -> Result<(), StorageError> {
        storage.remove(NAME)
    }

    /// Reports the bytes of each further read.
    pub(crate) fn metered(self, report: impl Fn(u64) + Send + 'static) -> Self {
        Self { file: Box::new(MeteredReader { file: self.file, report }), ..self }
    }

    /// Reads the next body; `None` at the end of the file.
    pub fn next_body(&mut self) -> Result<Option<Vec<u8>>, SnapshotError> {
        read_body(&mut *self.file)
    }
}

/// The length and the checksum that precede a body, for a reader that searches a damaged file.
#[derive(Clone, Copy, Debug)]
pub struct Frame {
    /// The length of the body.
    pub length: usize,
    checksum: u64,
}

impl Frame {
    /// The size of a frame.
    pub const BYTES: usize = 12;

    /// Reads the frame at the start of `bytes`; `None` if they are too few, or the length is 0.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk()?;
        let length = u32::from_le_bytes(*length) as usize;
        (length > 0).then_some(Self { length, checksum: u64::from_le_bytes(*rest.first_chunk()?) })
    }

    /// Returns whether `body` is the intact body of this frame.
    pub fn matches(self, body: &[u8]) -> bool {
        body.len() == self.length && xxh3_64(body) == self.checksum
    }

    /// Like [`Self::matches`], for the next bytes of a file, which it does not keep in memory.
    pub fn matches_next(self, file: &mut dyn Read) -> std::io::Result<bool> {
        let mut body = file.take(self.length as u64);
        let mut hasher = Xxh3::new();
        let mut buffer = vec![0; 64 * 1024];
        loop {
            match body.read(&mut buffer)? {
                0 => return Ok(body.limit() == 0 && hasher.digest() == self.checksum),
                count => hasher.update(&buffer[..count]),
            }
        }
    }
}

/// Returns whether a file that begins with these bytes is a snapshot. Either the head's length or
/// its magic may be damaged. Fails for an intact head of another version.
pub fn is_snapshot(start: &[u8]) -> Result<bool, SnapshotError> {
    let rest = start.get(Frame::BYTES..).unwrap_or_default();
    let has_magic = rest.starts_with(&MAGIC[..MAGIC.len() - 1]);
    let Some(frame) = Frame::read(start) else { return Ok(has_magic) };
    match rest.get(..frame.length) {
        Some(head) if frame.matches(head) && read_head(head).is_none() => {
            Err(SnapshotError::Strange)
        }
        _ => Ok(has_magic || frame.length == HEAD_LEN),
    }
}

/// Decodes the first body of a file.
pub fn read_head(body: &[u8]) -> Option<SnapshotHead> {
    let body: &[u8; HEAD_LEN] = body.try_into().ok()?;
    let (magic, rest) = body.split_first_chunk::<8>()?;
    let (node, rest) = rest.split_first_chunk::<16>()?;
    let (taken_at, rest) = rest.split_first_chunk::<8>()?;
    let clock = rest.first_chunk::<8>()?;
    (*magic == MAGIC).then(|| SnapshotHead {
        node: NodeId(u128::from_le_bytes(*node)),
        taken_at: WallMillis(u64::from_le_bytes(*taken_at)),
        clock: u64::from_le_bytes(*clock),
    })
}

fn read_body(file: &mut (dyn Read + Send)) -> Result<Option<Vec<u8>>, SnapshotError> {
    let mut length = [0; 4];
    exactly(file, &mut length)?;
    let length = u32::from_le_bytes(length);
    if length == 0 {
        // No data may follow the end marker. If data does follow, the zero was a corrupted length
        // and not the end marker.
        let behind = file.take(1).read_to_end(&mut Vec::new())?;
        return if behind == 0 { Ok(None) } else { Err(SnapshotError::Damaged) };
    }
    let mut sum = [0; 8];
    exactly(file, &mut sum)?;
    // Do not preallocate: a corrupted length may have any value.
    let mut body = Vec::new();
    file.take(length.into()).read_to_end(&mut body)?;
    if body.len() as u64 != u64::from(length) {
        return Err(SnapshotError::Damaged);
    }
    if xxh3_64(&body) != u64::from_le_bytes(sum) {
        return Err(SnapshotError::DamagedPiece);
    }
    Ok(Some(body))
}

fn exactly(file: &mut (dyn Read + Send), buffer: &mut [u8]) -> Result<(), SnapshotError> {
    file.read_exact(buffer).map_err(|error| match error.kind() {
        std::io::ErrorKind::UnexpectedEof => SnapshotError::Damaged,
        _ => SnapshotError::Read(error),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::persist::MemoryStorage;

    const HEAD: SnapshotHead =
        SnapshotHead { node: NodeId(7), taken_at: WallMillis(1_000), clock: 99 };

    fn written(bodies: &[&[u8]]) -> MemoryStorage {
        let storage = MemoryStorage::default();
        let mut writer = SnapshotWriter::begin(&storage, HEAD).unwrap();
        for body in bodies {
            writer.put(body).unwrap();
        }
        let bytes = writer.commit().unwrap();
        assert_eq!(bytes, storage.read(NAME).unwrap().unwrap().len() as u64);
        storage
    }

    fn bodies(storage: &MemoryStorage) -> (Vec<Vec<u8>>, Option<SnapshotError>) {
        let mut found = Vec::new();
        let mut reader = match SnapshotReader::open(storage) {
            Ok(reader) => reader.unwrap(),
            Err(error) => return (found, Some(error)),
        };
        assert_eq!(reader.head, HEAD);
        loop {
            match reader.next_body() {
                Ok(Some(body)) => found.push(body),
                Ok(None) => return (found, None),
                Err(error) => return (found, Some(error)),
            }
        }
    }

    #[test]
    fn bodies_round_trip() {
        assert!(SnapshotReader::open(&MemoryStorage::default()).unwrap().is_none());
        let (found, error) = bodies(&written(&[b"one", b"two"]));
        assert_eq!(found, [b"one", b"two"]);
        assert!(error.is_none());
    }

    #[test]
    fn a_file_that_was_not_committed_replaces_nothing() {
        let storage = written(&[b"one"]);
        let mut writer = SnapshotWriter::begin(&storage, HEAD).unwrap();
        writer.put(b"other").unwrap();
        drop(writer);
        assert_eq!(bodies(&storage).0, [b"one"]);
    }

    /// If the zero were accepted as the end marker, the remaining bodies would be dropped without
    /// an error.
    #[test]
    fn a_length_corrupted_to_zero_is_an_error() {
        let mut bytes = written(&[b"one", b"two"]).read(NAME).unwrap().unwrap();
        let last = bytes.len() - 4 - 3 - 12;
        assert_eq!(bytes[last], 3);
        bytes[last] = 0;
        let storage = MemoryStorage::default();
        storage.write(NAME, &bytes).unwrap();
        let (found, error) = bodies(&storage);
        assert_eq!(found, [b"one"]);
        assert!(matches!(error, Some(SnapshotError::Damaged)), "{error:?}");
    }

    proptest! {
        #[test]
        fn damage_gives_an_error_and_no_wrong_body(at in 0usize..100, flip in 1u8.., cut in 0usize..100) {
            let whole = written(&[b"one body", b"another one"]).read(NAME).unwrap().unwrap();
            for damaged in [
                { let mut bytes = whole.clone(); let at = at % bytes.len(); bytes[at] ^= flip; bytes },
                whole[..cut % whole.len()].to_vec(),
            ] {
                let storage = MemoryStorage::default();
                storage.write(NAME, &damaged).unwrap();
                let (found, error) = bodies(&storage);
                prop_assert!(error.is_some());
                let right: [&[u8]; 2] = [b"one body", b"another one"];
                prop_assert!(found.iter().zip(right).all(|(body, right)| body == right));
            }
        }
    }
}
