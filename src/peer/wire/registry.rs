//! The entries of the registry: small state of which every node has a full copy.

use bytes::Bytes;
use chickadee_base::types::{Generation, NodeId};
use serde::{Deserialize, Serialize};

/// The thing that an entry describes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// A parameter of `CONFIG SET`, by its Redis name. The value is its text.
    Setting(String),
    /// A function library, by its name.
    Library(String),
    /// The master of a bucket of Sentinel clients. The value is a [`MasterAssignment`]. With
    /// bit 9 set, the value is empty, and says that the bucket has a client that reorders commands.
    Master(u16),
    /// The slot maps that cluster clients have read. If all showed the preferred primaries of one
    /// placement, the value is its id in little-endian order. Otherwise it is empty.
    SlotMaps,
}

/// The node that a bucket of Sentinel clients is sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterAssignment {
    /// The master.
    pub node: NodeId,
    /// The previous master with its generation, if a node in a minority replaced it. It may have
    /// served its clients all along, so it has precedence unless it has restarted since.
    pub displaced: Option<(NodeId, Generation)>,
}

impl MasterAssignment {
    /// Encodes the assignment as a value of the registry.
    pub fn encode(&self) -> Option<Bytes> {
        postcard::to_stdvec(self).ok().map(Bytes::from)
    }

    /// Decodes a value of the registry. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// The version of an entry. The higher one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EntryVersion {
    /// The wall time of the change in milliseconds, raised if necessary to exceed the clock of
    /// every entry that `origin` had.
    pub clock: u64,
    /// The node that made the change.
    pub origin: NodeId,
}

/// The state of one subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryEntry {
    /// The subject.
    pub subject: Subject,
    /// The version of the last change.
    pub version: EntryVersion,
    /// The value; `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// The answer to an exchange of entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryAnswer {
    /// All entries of the responder, or `None` if the hash of its registry equals the requester's.
    pub entries: Option<Vec<RegistryEntry>>,
    /// Whether the responder has written its current function libraries to its disk. `false` if
    /// that write failed or has not finished yet.
    pub is_saved: bool,
}

/// The state that only one command in the cluster may change at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TurnTopic {
    /// The stored users.
    Users,
    /// The function libraries.
    Libraries,
}

/// A command's request about its turn. The answer says whether it has, or had, the turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TurnStep {
    /// Asks for the turn.
    Ask,
    /// Ends the turn, or the wait for it.
    End,
}
