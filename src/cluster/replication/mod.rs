//! Copies: how what happened at a slot's primary reaches the other copies, and what is done where
//! it did not.
//!
//! ```text
//!  primary                                                        replica
//!  group ─► queue (under the slot's lock) ─► link ─► deliver ═══► apply
//!                        │                                   │
//!                        └─ not delivered ─► missed ─► repair: compare, fetch, send
//!
//!  a new copy: sync           a copy from before a restart: kept, then sync
//! ```

// What happened, on its way.
pub(super) mod apply;
pub(super) mod deliver;
pub(super) mod followers;
pub(super) mod group;
pub(super) mod link;
pub(super) mod peer_health;
pub(super) mod queue;
pub(super) mod quorum;

// What is missing, and how it comes.
pub(super) mod dirty_slots;
pub(super) mod lag;

// What goes to make room.
