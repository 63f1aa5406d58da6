//! What a primary does with a command, a script or a transaction.
//!
//! The table in the crate's root has the purposes and the order of these layers.

pub(crate) mod executor;
pub(crate) mod locks;
pub(crate) mod maintenance;
pub(crate) mod primary;
pub(crate) mod program;
pub(crate) mod script;
pub(crate) mod transaction;
