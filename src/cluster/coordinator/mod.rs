//! Commands: where a client's command runs, and how its primary runs it.
//!
//! ```text
//!  start ─┬─► walk · flush · publish                     all nodes are asked
//!         ├─► fanout · script · blocked · exec           more than one operation
//!         ▼            │
//!       are the keys of one slot? ── no ──► cluster::transaction
//!         ▼            ▼
//!       send: one operation on one slot
//!         ├── route: this node ─────────► here ─► execute ─► keyspace    under the slot's lock
//!         └── route: another ─► bundle or pursuit ─► its primary
//! ```
//!
//! A command ends in one of three ways: executed; certainly not executed (`TRYAGAIN`, which client
//! libraries repeat by themselves); or not known (`outcome unknown`), for a write that was sent,
//! not answered, and is not safe to repeat.

// What a command is, and what becomes of it.
pub(super) mod call;
pub(super) mod dispatch;
pub(super) mod outcome;
pub(super) mod owned_call;

// One operation on one slot, from its coordinator.
pub(super) mod bundle;
mod key_slots;
pub(super) mod ordering;
pub(super) mod peer_call;
pub(super) mod retry;
pub(super) mod route;
pub(super) mod send;
mod standalone;

// The same at its primary.

// Commands over many slots, or all nodes.
pub(super) mod fanout;
pub(super) mod flush;
pub(super) mod merge;
pub(super) mod publish;
pub(super) mod scan;
pub(super) mod split;

// More than one command, and more than one moment.

// Keys of several slots in a cluster that has not been upgraded.
