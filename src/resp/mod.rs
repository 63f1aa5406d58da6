//! The protocol of Redis clients, both directions, without a socket.
//!
//! [`RequestParser`] finds the requests in a buffer of bytes and points at their arguments in
//! place; [`Encoder`] appends replies to a buffer in RESP2 or RESP3; [`Reply`] is a reply as a
//! tree, which is decoded by this project's own clients; [`elements`] finds the pieces of one that
//! is merged with others. `errors` holds the error texts by which client libraries decide what to
//! do.
//!
//! Everything here may meet arbitrary bytes: no input panics, and nothing is reserved for a length
//! that was only announced.

pub mod decode;
pub mod encode;
pub(crate) mod errors;
pub(crate) mod inline;
pub mod reply;

pub(crate) use decode::Args;
pub use decode::{Parsed, ProtocolError, Request, RequestLimits, RequestParser};
pub use encode::{Encoder, Proto};
pub(crate) use encode::{Grows, double_text};
pub use reply::{DecodeError, Reply};
pub(crate) use reply::{elements, is_null};
