//! Expiry of hash fields: an `index` of their deadlines, and the `sweep` that removes the expired
//! fields.

pub(super) mod index;
pub(super) mod sweep;
