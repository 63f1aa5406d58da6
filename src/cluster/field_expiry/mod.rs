//! Expiry of hash fields: an `index` of their deadlines, and the `sweep` that removes them.

pub(super) mod index;
pub(super) mod sweep;
