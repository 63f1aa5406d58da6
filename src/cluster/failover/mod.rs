//! Which node is the primary of each slot, and how that role moves.
//!
//! The table in the crate's root has the purposes and the order of these layers.

pub(crate) mod ownership;
pub(crate) mod roles;
pub(crate) mod roster;
