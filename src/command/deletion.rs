//! Classifies what a command deletes.
//!
//! Applications release a lock by deleting a key or an item, and pipeline that behind the writes
//! that the lock protects. So a command takes effect after the earlier writes of its pipeline that
//! delete less.

use chickadee_base::types::WallMillis;

use crate::number::parse_integer;
use crate::table::parse::{keys, only_key};
use crate::{CommandSpec, Flags, Id};

/// The extent of a deletion, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deletes {
    /// Nothing that the command names.
    Nothing,
    /// The named items of a collection.
    Items,
    /// Whole keys.
    Keys,
}

impl Deletes {
    /// Returns the most that a command deletes, whatever its arguments.
    #[inline]
    pub const fn at_most(row: &CommandSpec) -> Self {
        match row.id {
            Id::Del
            | Id::Unlink
            | Id::GetDel
            | Id::DelEx
            | Id::DelIfEq
            | Id::Expire
            | Id::PExpire
            | Id::ExpireAt
            | Id::PExpireAt => Self::Keys,
            Id::HDel | Id::HGetDel | Id::SRem | Id::ZRem | Id::LRem => Self::Items,
            _ => Self::Nothing,
        }
    }

    /// Classifies a request. An expiry deletes its key unless it is in the future.
    pub fn of(row: &CommandSpec, args: &[&[u8]], now: WallMillis) -> Self {
        let present = match row.id {
            Id::Expire | Id::PExpire => 0,
            Id::ExpireAt => now.0 / 1_000,
            Id::PExpireAt => now.0,
            _ => return Self::at_most(row),
        };
        match args.get(2).map(|time| parse_integer(time)) {
            Some(Ok(time)) if time <= present.cast_signed() => Self::Keys,
            _ => Self::Nothing,
        }
    }
}

/// Returns whether a deletion only prepares the `next` command, which writes its key again.
pub fn is_rewritten(
    row: &CommandSpec,
    args: &[&[u8]],
    next: &CommandSpec,
    next_args: &[&[u8]],
) -> bool {
    let written = only_key(next, next_args).filter(|_| next.flags.has(Flags::DENYOOM));
    written.is_some_and(|written| keys(row, args).all(|key| key == written))
}
