//! An interpreter for Lua 5.1, as used by Redis scripts.
//!
//! Any client may send a script, so no script may crash the node, hang it or exhaust its memory.
//! The interpreter counts the work that a script does and the memory that its values use, and the
//! *host* (the caller's implementation of `Host`) decides when to stop the script. There is no
//! unsafe code, and scripts have no access to the system.
//!
//! 1. `lexer`, `parser`, `syntax`: from source code to a syntax tree.
//! 2. `compiler`, `code`: from the tree to register instructions.
//! 3. `vm`, `run`, `operators`, `error`: the virtual machine. `coroutine` has the call stacks of
//!    the main script and of coroutines.
//! 4. `value`, `text`, `table`, `number`: Lua values. `heap` accounts for them and frees them.
//! 5. `library`: the standard library, made of `base`, `maths`, `strings` (with `pattern` and
//!    `format`), `tables` and `coroutines`. `arguments` checks their arguments.

#![warn(clippy::indexing_slicing)]
#![expect(clippy::unnecessary_wraps, reason = "all native functions share one signature")]

mod arguments;
mod base;
mod code;
mod compiler;
mod coroutine;
mod coroutines;
mod error;
mod format;
mod heap;
mod lexer;
mod library;
mod maths;
mod number;
mod operators;
mod parser;
mod pattern;
mod run;
mod strings;
mod syntax;
mod table;
mod tables;
mod text;
mod value;
mod vm;

pub(crate) use error::Error;
pub use error::Stop;
pub(crate) use heap::used as memory_used;
pub(crate) use library::Library;
pub(crate) use number::write_with;
pub(crate) use table::Table;
pub(crate) use text::Text;
pub(crate) use value::{Native, NativeFn, Value};
pub(crate) use vm::{Arguments, Host, KeptObjects, Outcome, Vm, load};

#[cfg(test)]
mod tests;
