//! RDB, the format of Redis's snapshot files and of the payloads of `DUMP`.
//!
//! ```text
//! file     header (9) │ records, each after an opcode or a type (1) │ 255 │ CRC-64 (8)
//! payload  type (1) │ value │ version (2) │ CRC-64 (8)
//! ```
//!
//! The readers take the formats of Redis and of Valkey, and turn every encoding of a value into the
//! same sequence of [`Item`]s. They work in steps. A step reads one item or one packed group of
//! items, and has no effect if the input ends within it. So a caller needs memory for the largest
//! string, not for a whole collection or file. The readers never allocate memory for a length that
//! the input announces before those bytes have arrived.
//!
//! | file | purpose |
//! |---|---|
//! | `item`, `error` | what the readers return |
//! | `file`, `payload` | the two containers |
//! | `value`, `stream` | the steps of one value |
//! | `packed` | the encodings that hold many items in one string |
//! | `input`, `format`, `lzf`, `crc64` | lengths, strings, numbers, compression and the checksum |
//! | `write/` | the encodings that `DUMP` and `export` write |

#![warn(clippy::indexing_slicing)]

mod crc64;
mod error;
mod file;
pub mod format;
mod input;
mod item;
mod lzf;
mod packed;
mod payload;
mod stream;
#[cfg(test)]
mod tests;
mod value;
pub mod write;

pub use crc64::crc64;
pub use error::{Error, Fault};
pub use file::{FileReader, KeyHead, Record, Step, read_file};
pub use format::STRING_MAX;
pub use item::{Item, ModuleName, StreamId, ValueKind};
pub use payload::{Payload, libraries_payload, seal_payload};
