//! Encoding and decoding of RESP, the protocol of Redis clients. This module does no I/O.
//!
//! - `decode`: [`RequestParser`] finds requests in a buffer, without copying their arguments.
//! - `inline`: splits inline requests into words.
//! - `encode`: [`Encoder`] appends replies to a buffer, in RESP2 or RESP3.
//! - `reply`: [`Reply`] is a decoded reply, for this project's own clients. [`elements`] splits an
//!   encoded array so that replies can be merged.
//! - `errors`: the error texts that client libraries match on.
//!
//! Input is untrusted: no input causes a panic, and an announced length alone never causes a large
//! allocation.

pub mod decode;
pub mod encode;
pub mod errors;
pub(crate) mod inline;
pub mod reply;

pub use decode::{Args, ParseOutcome, ProtocolError, Request, RequestLimits, RequestParser};
pub use encode::{Encoder, GrowthCheck, Proto, double_text};
pub use inline::split_words;
pub use reply::{DecodeError, Reply, elements, is_null};
