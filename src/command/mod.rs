//! What commands mean. No I/O: a command is a function of its arguments and one slot.
//!
//! `table` says what there is, `parse` finds the row and the keys of a request, and [`execute`]
//! runs it against a [`Keyspace`]. The cluster implements that under the shard lock of the slot's
//! primary. Commands that are split by slot run the same way at each part.
//!
//! Replies and errors are those of Redis 7.0.15 to the byte; `tests/nodes/oracle` asks both.

pub(crate) mod blocking;
mod call;
pub mod error;
mod expiry;
pub mod glob;
mod hash;
mod items;
pub mod key;
pub mod keyspace;
pub(crate) mod ledger_age;
mod list;
mod memory_keyspace;
pub(crate) mod number;
pub mod pubsub;
pub(crate) mod restricted_script;
pub(crate) mod rights;
mod sampling;
mod set;
mod sorted_set;
mod stream;
mod string;
pub mod table;
pub mod transaction;

pub use call::Call;
pub(crate) use call::{Args, Done, Function};
pub use error::CommandError;
// Released paths of modules that have moved.
pub(crate) use hash::field_expiry::DROP_ENDED;
pub use key::scan::KeyspaceCommand;
pub use keyspace::{EntryView, Kept, Keyspace, Value};
pub use memory_keyspace::{Held, HeldByKey, HeldKeyspace};
pub use pubsub::ChannelCommand;
pub(crate) use table::Id;
pub use table::spec::{Flags, Merge, Row, Runs};
pub use transaction::Seen;
pub use {pubsub as channel, table::spec as row};

use crate::resp::Encoder;

/// The version of Redis whose behaviour clients may expect; several read nothing but this.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// Runs a command against the slot of its keys and appends its reply.
///
/// `args` begins with the command's name and holds only keys of the slot. Arguments that a peer
/// sent are not trusted: what does not fit the row is answered with an error. So is a reply that is
/// longer than the encoder takes; a command that answers a value and changes it looks at that
/// first. An error takes the place of what was answered before.
pub fn execute(row: &Row, args: &[&[u8]], keyspace: &mut dyn Keyspace, reply: &mut Encoder<'_>) {
    let done = match row.function {
        // The arguments of a transaction are its commands.
        Some(function) if table::parse::takes(row, args.len()) || row.id == Id::Exec => {
            keyspace.begins(row.id);
            function(&mut Call { row, args, keyspace, reply })
        }
        Some(_) => Err(CommandError::WrongArity(row.name)),
        None => Err(CommandError::NotAtASlot),
    };
    let done = if reply.take_back() { Err(CommandError::ReplyTooLong) } else { done };
    if let Err(error) = done {
        reply.clear();
        error.encode(reply);
    }
}

#[cfg(test)]
mod tests;
