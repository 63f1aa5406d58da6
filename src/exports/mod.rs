//! The public paths of the library.
//!
//! An item of an internal crate is `pub` if another crate needs it. These modules therefore export
//! items by name, never a whole module. For the same reason, a method or field of an exported type
//! that only other crates need is `#[doc(hidden)]`. `tests/releases/interface` checks both.
//!
//! # Decision: released library paths stay public but hidden
//!
//! Existing programs then keep compiling. `exports` also keeps the paths of modules that moved.
//! Tests reach further items through `internals`. The price: the compiler cannot report dead code
//! among the public items.
//!
//! *Rejected:* making them private, which would break released paths.

pub(crate) mod documented;
pub(crate) mod hidden;
#[doc(hidden)]
pub mod internals;
pub(crate) mod released_paths;
