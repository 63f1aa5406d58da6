//! The public paths of the library.
//!
//! An item of an internal crate is `pub` if another crate needs it. These modules therefore export
//! items by name, never a whole module. For the same reason, a method or field of an exported type
//! that only other crates need is `#[doc(hidden)]`. `tests/releases/interface` checks both.

pub(crate) mod documented;
pub(crate) mod hidden;
#[doc(hidden)]
pub mod internals;
pub(crate) mod released_paths;
