//! Placement: the assignment of slots to members, computed identically by every node from the same
//! inputs.
//!
//! ```text
//!   key ──hash──► slot ──its own number──► position on the ring
//!   members ──tokens──► points on the ring   walk clockwise ──► R members, preferred primary first
//! ```
//!
//! Everything here is a pure function without history or clock: two nodes with equal
//! [`PlacementId`] have the same table of replica sets, byte for byte. In the diagram, a slot's
//! number alone determines its position, and R is the number of copies. Any change to the computed
//! placement is a change of the protocol, so tests compare the placement with fixed expected
//! values.
//!
//! `hash` maps keys to slots, `tokens` puts members on the ring, and `placement` walks the ring.

pub mod hash;
pub mod placement;
mod tokens;

pub use hash::slot_of;
pub use placement::{Placement, PlacementId, RingMember};

#[cfg(test)]
mod tests;
