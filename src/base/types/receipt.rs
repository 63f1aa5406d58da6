//! The identity of a write that a coordinator sends, and the record of its execution.

use serde::{Deserialize, Serialize};

/// The identity of one call that carries writes. It is never sent twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallId {
    /// A random number that stands for the calls of one thread to one node.
    pub series: u64,
    /// The call's position in its series.
    pub number: u64,
    /// The distance to the oldest call of the series that was open when this one was made.
    pub lag: u32,
}

impl CallId {
    /// Returns the number below which the coordinator needs no receipts of this series.
    pub fn watermark(self) -> u64 {
        self.number.saturating_sub(self.lag.into())
    }
}

/// The identity of one transmission of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteId {
    /// The call that carries the operation.
    pub call: CallId,
    /// The operation's position in that call.
    pub index: u16,
}

/// The record that an operation has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    /// The operation.
    pub id: WriteId,
    /// Its encoded reply; empty if that is not kept.
    pub reply: &'a [u8],
}
