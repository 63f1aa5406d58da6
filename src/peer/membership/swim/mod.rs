//! The members and their states: SWIM as a pure state machine.
//!
//! [`Membership`] wraps the `foca` crate and adds the features that it lacks. It has no socket, no
//! clock and no thread. Datagrams, timeouts and commands go in, each with `now`; datagrams, events
//! and the next timeout come out. The task in `membership::service` drives it in production, and
//! `net_sim` drives up to a thousand instances in virtual time.
//!
//! ```text
//!   handle_packet ──► seal: open ──► foca ──► outbox ──► seal ──► poll_transmit
//!   handle_timeout ─► timers ─guard─┘   │
//!   commands ───────► merge ────────┘   └─► scan ──► member table ──► poll_event
//! ```
//!
//! In the diagram, *commands* are calls such as `set_phase` and `apply_records`, *seal* encrypts a
//! packet, and *open* decrypts one. The *guard* withholds outdated suspicion timers from foca, and
//! *scan* updates the member table from foca's list.
//!
//! Invariants:
//! - A packet that no key of the key ring decrypts is counted and dropped, never answered.
//! - A member's state changes only through foca. The member table is a copy of foca's list. It adds
//!   whether a member has left or was removed, and the time of its last change of state.
//! - A push-pull (an exchange of the full state between two members) never marks a node as dead
//!   merely because the other member considers the same identity dead. The node is asked to take a
//!   higher generation instead. Only the node itself chooses its next generation.
//!
//! The files, in reading order:
//!
//! - `engine`, `commands`: the inputs and outputs of [`Membership`], and its commands.
//! - `member`, `identity`, `merge`: the member table, and the rules for conflicting records.
//! - `suspicion`, `flapping`, `health`, `timers`, `profile`: failure detection and its timing.
//! - `codec`, `notice`, `backchannel`: the hooks into foca.
//! - `seal`, `rejected_packets`: packet encryption, and the accounting of rejected packets.
//!
//! # Decision: membership wraps foca, and TLS uses ring
//!
//! foca is SWIM without I/O, as the simulation needs. The price: we add the state exchange and a
//! fallback probe around it. ring is the only TLS provider, and builds with just a C compiler.
//!
//! *Rejected:* membership crates that own their sockets and clocks. A second provider, which would
//! compete for the process's default.

mod backchannel;
mod codec;
mod commands;
mod engine;
mod flapping;
#[cfg(test)]
mod golden;
mod health;
pub(crate) mod heartbeat;
mod identity;
mod member;
mod merge;
#[cfg(test)]
mod net_sim;
mod notice;
mod profile;
pub(crate) mod quarantine;
mod rejected_packets;
mod seal;
mod suspicion;
#[cfg(test)]
mod tests;
mod timers;

pub use engine::{Event, Membership, MembershipOptions, Pong, Transmit};
pub use member::Member;
pub use seal::{GossipKey, KeyRing, KeyRingError};
