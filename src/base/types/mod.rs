//! Plain value types that all layers share.
//!
//! Everything that crosses a boundary between modules, the network or a file has a type here, so
//! that a slot is never mistaken for a count, or a generation for a clock.
//!
//! - Data: `slot`, `key`, `version`, `record`, `blocks`, `key_access`.
//! - Cluster: `node`, `member`, `host_names`, `cluster_id`, `level`, `stats`, `trailer`,
//!   `peer_gate`.
//! - Pub/sub: `channel`, `event`, `notices`.
//! - Time and text: `time`, `units`, `text`, `text_file`.
//! - Sampling: `draws`.

pub mod blocks;
pub mod channel;
mod cluster_id;
mod draws;
pub mod event;
pub mod eviction;
mod host_names;
pub mod intent_index;
pub mod key;
pub mod key_access;
pub mod level;
pub mod member;
pub mod node;
pub mod notices;
mod peer_gate;
pub mod queue_share;
pub mod receipt;
pub mod record;
mod secret_ids;
pub mod slot;
pub mod stats;
pub mod text;
pub mod text_file;
pub mod time;
pub mod trailer;
pub mod units;
pub mod version;
pub mod watch;

pub use blocks::{
    BLOCK, Blocks, BlocksMut, BlocksRef, CACHE_LINE, Damaged, Kind, Layer, LayerMut, OwnBlocks,
    Splice, Splices, put_block,
};
pub use cluster_id::ClusterId;
pub use draws::Draws;
pub use event::{Event, WriterTag};
pub use host_names::{HostNameTable, HostNames, HostPort};
pub use key::{Db, Key, intent_table_key, intent_table_slot};
pub use level::LevelReport;
pub use member::{
    ClusterFacts, Identity, MemberRecord, MemberState, NodeMeta, OptionalPorts, Phase,
};
pub use node::{ClusterName, Generation, NodeId, NodeName, Weight, Zone};
pub use notices::Notices;
pub use peer_gate::PeerGate;
pub use receipt::{CallId, Receipt, WriteId};
pub use record::{Body, BodyRef, ChangeRef, PartRef, Record, RecordRef, RenameRef};
pub use secret_ids::SecretIds;
pub use slot::{SLOTS, Slot, SlotSet};
pub use stats::{NodeStats, SPAN_SECONDS, Span, StatId};
pub use time::{Instant, WallMillis};
pub use trailer::Trailer;
pub use units::ByteSize;
pub use version::{Term, Version};
