//! Lua 5.1, as scripts of Redis speak it.
//!
//! A script comes from anyone who may send commands, so nothing that it does may end, stall or fill
//! the node. Each step counts as work, each value as memory, and the program around the script says
//! when it has had enough. There is no unsafe code and nothing that reaches out of a script.
//!
//! 1. `lexer`, `parser` and `syntax`: from the text to its tree.
//! 2. `compiler` and `code`: from the tree to instructions on registers.
//! 3. `vm`, `run` and `operators`: the machine. `coroutine` has what it works on.
//! 4. `value`, `text` and `table`: what scripts work with; `heap` counts and frees it.
//! 5. `library`: what every script finds, by `base`, `maths`, `strings`, `tables`, `coroutines`.

#![warn(clippy::indexing_slicing)]
#![expect(clippy::unnecessary_wraps, reason = "all functions that scripts call have one shape")]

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

pub(crate) use coroutine::Coroutine;
pub(crate) use error::Error;
pub use error::Stop;
pub(crate) use library::{Event, Library};
pub(crate) use number::write_with;
pub(crate) use table::{Refused, Table};
pub(crate) use text::Text;
pub(crate) use value::{Captured, Function, Native, Run, Value};
pub(crate) use vm::{Arguments, Host, Outcome, Vm, load};

#[cfg(test)]
mod tests;
