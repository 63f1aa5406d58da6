//! The node file: a node's identity, and the state that must survive a restart.
//!
//! Layout: eight bytes with the marker `CHKNODE` and the version `1`; the fields in postcard; eight
//! bytes of xxh3 over all preceding bytes, little-endian. Never add a field to an existing version.
//! A changed layout is a new version with its own struct, and the old one stays readable.
//!
//! Version `2` has the cluster level after the fields of version `1`. A file of version `1` is at
//! level 1, or has no level if its node has never been in a cluster.
//!
//! Either version may end in a trailer with the node's name and the cluster id, a second one with
//! the cluster's history, and a third with its ring. A release skips a trailer that it does not
//! know, and drops it when it writes the file.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::net::SocketAddr;
use std::path::Path;

use chickadee_base::types::level::FIRST_LEVEL;
use chickadee_base::types::{
    ClusterFacts, ClusterId, Generation, NodeId, NodeName, Trailer, WallMillis,
};
use chickadee_peer::wire::hello::Protocols;
use chickadee_peer::wire::member::Ancestry;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::persist::storage::{Storage, StorageError, read_in};
use crate::persist::stored_ring::StoredRing;

/// The file's name in the node's storage.
pub const NAME: &str = "node";

const MARKER: &[u8; 7] = b"CHKNODE";
const VERSION_1: u8 = b'1';
const VERSION_2: u8 = b'2';
const CHECKSUM_BYTES: usize = 8;

/// A member to contact at the next start, in addition to the configured seeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The member's id.
    pub node: NodeId,
    /// Its peer address.
    pub peer: SocketAddr,
}

/// The persistent state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    /// The node's permanent id.
    pub node: NodeId,
    /// Its generation, which grows with each start.
    pub generation: Generation,
    /// An upper bound of the hybrid clock values that this node has issued. It is updated
    /// periodically, so the latest values can exceed it, for example after an idle period.
    pub clock_high: u64,
    /// The last known cluster facts; `None` before the first join.
    pub facts: Option<ClusterFacts>,
    /// The other members that the next start looks for.
    pub members: Vec<Seed>,
    /// The cluster's level; 0 before the first join.
    #[serde(skip)]
    pub level: u16,
}

/// The node and the cluster that a node file belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The name under which the members in the file know the node.
    pub name: NodeName,
    /// The cluster's id; `None` until the first peer, and in a file below level 4.
    pub cluster: Option<ClusterId>,
    /// The second trailer. Releases without level 5 omit it.
    pub history: Trailer<History>,
}

/// A node's knowledge of its cluster's past.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// A place in the layout that has no meaning.
    pub(crate) reserved: u64,
    /// The abandoned clusters.
    pub ancestry: Ancestry,
    /// The third trailer.
    pub ring: Trailer<StoredRing>,
}

/// The reason why the node file cannot be used. The file is unchanged.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NodeFileError {
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The file is truncated or corrupt. The node can be started without the file, and then joins
    /// as a new node.
    #[error("{path} is damaged ({why}); move it away to start as a new node")]
    Damaged {
        /// The file.
        path: String,
        /// The check that failed.
        why: &'static str,
    },
    /// A later release wrote the file. Run that release instead.
    #[error("{path} was written by a later release (version {version:?})")]
    Later {
        /// The file.
        path: String,
        /// Its version byte.
        version: char,
    },
    /// The cluster is at a higher level than this release supports; run a later one.
    #[error(
        "{path} belongs to a cluster at level {level}, and this release supports levels {oldest} \
         to {newest}"
    )]
    Level {
        /// The file.
        path: String,
        /// The cluster's level.
        level: u16,
        /// The oldest level of this release.
        oldest: u16,
        /// The newest level of this release.
        newest: u16,
    },
    /// The file belongs to a member of another name, and this node has no seeds. The folder may be
    /// a copy, which must not enter the cluster of its original.
    #[error(
        "{path} belongs to the member `{name}`, and this node has another name and no seeds. On a \
         copy of that member's disk, empty the data folder. To rename the member, set cluster.join"
    )]
    OtherName {
        /// The file.
        path: String,
        /// The member's name.
        name: NodeName,
    },
}

impl NodeFile {
    /// Prepares the file for a start. Reads it, or creates one with the id `new_node`, and raises
    /// its generation above every earlier one. The new generation is on disk when this returns.
    ///
    /// The generation is at least the wall-clock time in milliseconds. So it still grows if the
    /// file is replaced by an older copy, such as a backup.
    pub fn begin(
        storage: &dyn Storage,
        wall: WallMillis,
        new_node: impl FnOnce() -> NodeId,
    ) -> Result<Self, NodeFileError> {
        let (file, owner) = Self::read_with_owner(storage)?.unzip();
        let file = Self::for_next_start(file, wall, new_node);
        file.write_with_owner(storage, owner.flatten().as_ref())?;
        Ok(file)
    }

    /// Returns the content that [`Self::begin`] would write in place of `stored`.
    pub(crate) fn for_next_start(
        stored: Option<Self>,
        wall: WallMillis,
        new_node: impl FnOnce() -> NodeId,
    ) -> Self {
        let mut file = stored.unwrap_or_else(|| Self {
            node: new_node(),
            generation: Generation(0),
            clock_high: 0,
            facts: None,
            members: Vec::new(),
            level: 0,
        });
        file.generation = Generation(file.generation.0.saturating_add(1).max(wall.0));
        file
    }

    /// Checks that a release with these levels may start from the file, if there is one. It may
    /// start from any lower level.
    pub(crate) fn check_level(
        storage: &dyn Storage,
        levels: Protocols,
    ) -> Result<(), NodeFileError> {
        let file = Self::read(storage)?;
        file.map_or(Ok(()), |file| file.check_levels(levels, storage.describe(NAME)))
    }

    /// Checks the file in `folder` as a start does, but without locking or changing the folder.
    pub(crate) fn check_in(folder: &Path, levels: Protocols) -> Result<(), NodeFileError> {
        let Some(bytes) = read_in(folder, NAME)? else { return Ok(()) };
        let path = folder.join(NAME).display().to_string();
        Self::parse(&bytes, path.clone())?.0.check_levels(levels, path)
    }

    fn check_levels(&self, levels: Protocols, path: String) -> Result<(), NodeFileError> {
        let level = self.level;
        if level <= levels.newest {
            return Ok(());
        }
        let Protocols { oldest, newest } = levels;
        Err(NodeFileError::Level { path, level, oldest, newest })
    }

    /// Reads the file; `None` if it does not exist.
    pub fn read(storage: &dyn Storage) -> Result<Option<Self>, NodeFileError> {
        Ok(Self::read_with_owner(storage)?.map(|(file, _)| file))
    }

    /// Reads the file and its trailer; `None` if the file does not exist.
    pub(crate) fn read_with_owner(
        storage: &dyn Storage,
    ) -> Result<Option<(Self, Option<Owner>)>, NodeFileError> {
        storage.read(NAME)?.map(|bytes| Self::parse(&bytes, storage.describe(NAME))).transpose()
    }

    fn parse(bytes: &[u8], path: String) -> Result<(Self, Option<Owner>), NodeFileError> {
        decode(bytes).map_err(|fault| match fault {
            DecodeFault::Later(version) => {
                NodeFileError::Later { path, version: char::from(version) }
            }
            DecodeFault::Damaged(why) => NodeFileError::Damaged { path, why },
        })
    }

    /// Replaces the file.
    pub fn write(&self, storage: &dyn Storage) -> Result<(), NodeFileError> {
        self.write_with_owner(storage, None)
    }

    /// Replaces the file and its trailer.
    pub(crate) fn write_with_owner(
        &self,
        storage: &dyn Storage,
        owner: Option<&Owner>,
    ) -> Result<(), NodeFileError> {
        storage.write(NAME, &self.encode(owner)).map_err(NodeFileError::from)
    }

    fn encode(&self, owner: Option<&Owner>) -> Vec<u8> {
        let bytes = if self.level > FIRST_LEVEL {
            postcard::to_extend(&(VERSION_2, self, self.level, Trailer(owner)), MARKER.to_vec())
        } else {
            postcard::to_extend(&(VERSION_1, self, Trailer(owner)), MARKER.to_vec())
        };
        let mut bytes = bytes.expect("plain fields can be encoded");
        let checksum = xxh3_64(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }
}

enum DecodeFault {
    Damaged(&'static str),
    Later(u8),
}

fn decode(bytes: &[u8]) -> Result<(NodeFile, Option<Owner>), DecodeFault> {
    let (body, checksum) =
        bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(DecodeFault::Damaged("too short"))?;
    if xxh3_64(body) != u64::from_le_bytes(*checksum) {
        return Err(DecodeFault::Damaged("wrong checksum"));
    }
    let rest = body.strip_prefix(MARKER).ok_or(DecodeFault::Damaged("not a node file"))?;
    let (version, fields) = rest.split_first().ok_or(DecodeFault::Damaged("too short"))?;
    let read = match *version {
        VERSION_1 => postcard::from_bytes(fields).map(|(file, owner): (NodeFile, _)| {
            let level = if file.facts.is_some() { FIRST_LEVEL } else { 0 };
            (file, level, owner)
        }),
        VERSION_2 => postcard::from_bytes(fields),
        later => return Err(DecodeFault::Later(later)),
    };
    let (file, level, Trailer(owner)) =
        read.map_err(|_| DecodeFault::Damaged("unreadable fields"))?;
    Ok((NodeFile { level, ..file }, owner))
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "a test that spoils bytes knows where they are")]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::persist::storage::MemoryStorage;

    fn sample() -> NodeFile {
        NodeFile {
            node: NodeId(0x0123_4567_89ab_cdef),
            generation: Generation(1_795_000_000_000),
            clock_high: 77,
            facts: Some(ClusterFacts {
                name: "prod".parse().unwrap(),
                replicas: 2,
                virtual_nodes: 256,
                ring_grace: Duration::from_secs(30),
                tombstone_grace: Duration::from_hours(1),
                revision: 4,
                origin: 9,
            }),
            members: vec![Seed { node: NodeId(5), peer: "10.0.0.1:7401".parse().unwrap() }],
            level: 1,
        }
    }

    #[test]
    fn the_bytes_of_version_1_stay_as_they_are() {
        assert_eq!(hex::encode(sample().encode(None)), GOLDEN);
    }

    const GOLDEN: &str = "43484b4e4f444531ef9bafcdf8acd1910180bcd9f29e344d010470726f64\
                          0280021e00901c0004090105000a000001e9399e286770ab2f31d3";

    #[test]
    fn a_higher_level_is_kept_in_version_2() {
        let storage = MemoryStorage::default();
        let file = NodeFile { level: 2, ..sample() };
        let fields = &GOLDEN[16..GOLDEN.len() - 2 * CHECKSUM_BYTES];
        let bytes = file.encode(None);
        assert_eq!(
            hex::encode(&bytes[..bytes.len() - CHECKSUM_BYTES]),
            format!("43484b4e4f444532{fields}02")
        );
        file.write(&storage).unwrap();
        assert_eq!(NodeFile::read(&storage).unwrap(), Some(file));
        let check = |oldest, newest| NodeFile::check_level(&storage, Protocols { oldest, newest });
        assert!(check(1, 2).is_ok() && check(3, 4).is_ok());
        let error = check(1, 1).unwrap_err().to_string();
        assert!(error.ends_with("at level 2, and this release supports levels 1 to 1"), "{error}");
    }

    #[test]
    fn the_owner_follows_the_released_fields_and_survives_a_start() {
        let owner = Owner {
            name: "n".parse().unwrap(),
            cluster: Some(ClusterId(7)),
            history: Trailer(None),
        };
        for level in [1, 4] {
            let file = NodeFile { level, ..sample() };
            let body = |bytes: Vec<u8>| hex::encode(&bytes[..bytes.len() - CHECKSUM_BYTES]);
            assert_eq!(body(file.encode(Some(&owner))), body(file.encode(None)) + "e1016e0107");
            let storage = MemoryStorage::default();
            file.write_with_owner(&storage, Some(&owner)).unwrap();
            let begun = NodeFile::begin(&storage, WallMillis(0), || NodeId(8)).unwrap();
            let stored = NodeFile::read_with_owner(&storage).unwrap();
            assert_eq!(stored, Some((begun, Some(owner.clone()))));
        }
    }

    #[test]
    fn the_history_follows_the_owner() {
        let abandoned = [(ClusterId(5), WallMillis(6))].into();
        let ancestry = Ancestry { abandoned, ..Ancestry::default() };
        let history = Trailer(Some(History { reserved: 9, ancestry, ring: Trailer(None) }));
        let owner = Owner { name: "n".parse().unwrap(), cluster: Some(ClusterId(7)), history };
        let file = NodeFile { level: 4, ..sample() };
        let bytes = file.encode(Some(&owner));
        let body = hex::encode(&bytes[..bytes.len() - CHECKSUM_BYTES]);
        assert!(body.ends_with("04e1016e0107e1090000010506"), "{body}");
        assert_eq!(decode(&bytes).ok(), Some((file, Some(owner))));
    }

    #[test]
    fn a_file_round_trips() {
        let storage = MemoryStorage::default();
        sample().write(&storage).unwrap();
        assert_eq!(NodeFile::read(&storage).unwrap(), Some(sample()));
    }

    #[test]
    fn a_truncated_or_corrupt_file_is_refused_by_name() {
        let whole = sample().encode(None);
        let storage = MemoryStorage::default();
        let refused = |bytes: &[u8]| {
            storage.write(NAME, bytes).unwrap();
            let error = NodeFile::read(&storage).unwrap_err();
            assert!(matches!(error, NodeFileError::Damaged { .. }), "{error}");
            assert!(error.to_string().contains("node (in memory) is damaged"), "{error}");
        };
        for length in 0..whole.len() {
            refused(&whole[..length]);
        }
        for position in 0..whole.len() {
            for bit in 0..8 {
                let mut bytes = whole.clone();
                bytes[position] ^= 1 << bit;
                refused(&bytes);
            }
        }
    }

    #[test]
    fn a_later_version_is_named() {
        let storage = MemoryStorage::default();
        let mut bytes = sample().encode(None);
        bytes.truncate(bytes.len() - CHECKSUM_BYTES);
        bytes[MARKER.len()] = b'3';
        let checksum = xxh3_64(&bytes).to_le_bytes();
        bytes.extend_from_slice(&checksum);
        storage.write(NAME, &bytes).unwrap();
        let error = NodeFile::read(&storage).unwrap_err().to_string();
        assert!(error.contains("later release (version '3')"), "{error}");
    }

    #[test]
    fn a_generation_is_on_disk_before_it_is_used_and_only_grows() {
        let storage = MemoryStorage::default();
        let begin = |wall| NodeFile::begin(&storage, WallMillis(wall), || NodeId(7)).unwrap();
        let first = begin(1000);
        assert_eq!((first.node, first.generation), (NodeId(7), Generation(1000)));
        assert_eq!(NodeFile::read(&storage).unwrap(), Some(first));
        assert_eq!(begin(10).generation, Generation(1001));
        assert_eq!(begin(5000).generation, Generation(5000));
        let kept = NodeFile::begin(&storage, WallMillis(0), || NodeId(8)).unwrap();
        assert_eq!(kept.node, NodeId(7));
    }
}
