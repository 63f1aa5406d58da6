//! The command table, and the implementation of each command on data. This module does no I/O.
//!
//! A command is a function of its arguments and a [`Keyspace`]. `table::parse` finds the
//! [`CommandSpec`] and the keys of a request. The cluster routes the request by its keys and calls
//! [`execute`]: on the slot's primary under the shard lock, or on the draft of a script or
//! transaction. A command that is split by slot runs the same way for each part.
//!
//! Replies and errors match Redis byte for byte, apart from the differences in
//! [`manual::commands`](crate::manual::commands). `tests/nodes/oracle` compares them with Redis
//! 7.0.15.
//!
//! # Adding a command
//!
//! These steps are for a command on keys. `STRLEN` is a short example to follow.
//!
//! 1. Write a `fn(&mut Call) -> CommandResult` in the module of its family, such as `string` or
//!    `list`. Take the arguments with `Call::all` or `Call::first`, access the data through
//!    `call.keyspace`, and write the reply to `call.reply`. Validate everything before the first
//!    write, because an error rolls nothing back. If the command returns data that it then changes,
//!    call `Call::ensure_reply_fits` after writing the reply and before changing the data.
//! 2. Add a row to `commands!` in `table/mod.rs`, which explains the columns. Routing, ACL checks,
//!    `COMMAND` and the manual all read that row. Mark a write `REPEATABLE` only if running it
//!    twice has the same result and reply. Replication needs no code: it sends the resulting
//!    changes, not the command.
//! 3. Give the row the next number after the highest one in `table/mod.rs`, and add it to the test
//!    `the_numbers_of_commands_that_travel_stay`. The number determines the cluster level that the
//!    command needs: each level has a range of 1000 numbers. Do not add a command to a level once
//!    `tests/releases/fixtures` has a release that supports that level: that release would not know
//!    the command. `table/lookup.rs` has upper limits for a command's number, the number of rows,
//!    and the length of a name.
//! 4. If the command writes, choose its keyspace notification in
//!    `cluster/primary/keyspace/event.rs`. A new event is declared in `types/event.rs`.
//! 5. Test it in `tests.rs`, and against Redis in `tests/nodes/oracle`. There, `users.rs` compares
//!    the key flags of commands with Redis 7.0. If a later 7.x release introduced the command, add
//!    it to that file's `excused` list.
//! 6. Regenerate the manual page with `UPDATE=1 cargo test --test checks commands_page`. If the
//!    command differs from Redis, first add a note to `tests/checks/commands_page.rs`.
//!
//! A command about the connection or the node has a row without a function, with `Connection` or
//! `Node` as its route. Its implementation goes in `server/commands`.
//!
//! # Files
//!
//! - `table/`: the command table, and the lookup of commands and their keys.
//! - `call`, `keyspace`, `error`: the input of a command, its view of the data, and its errors.
//! - `string/`, `key/`, `hash/`, `list`, `set`, `sorted_set/`, `stream/`: the command families.
//! - `expiry`, `number`, `glob`, `items`, `sampling`: parsing and algorithms that families share.
//! - `blocking`, `pubsub`, `transaction`: the parts of those features that need no cluster state.
//! - `function`: the description of a function that a library registers (`FUNCTION LOAD`).
//! - `rights`: ACL permissions.
//! - `owned`: a command that owns its arguments.
//! - `lookups`: the hits and misses of reads.
//! - `script_trace`: the commands that a script has run, as reported to its client's connection.
//! - `memory_keyspace`: owned values, and a [`Keyspace`] backed by a map.

pub(crate) mod blocking;
mod call;
pub mod error;
mod expiry;
pub(crate) mod function;
pub mod glob;
mod hash;
mod items;
pub mod key;
pub mod keyspace;
mod list;
pub(crate) mod lookups;
mod memory_keyspace;
pub(crate) mod number;
mod owned;
pub mod pubsub;
pub(crate) mod rights;
mod sampling;
pub(crate) mod script_trace;
mod set;
mod sorted_set;
mod stream;
mod string;
pub mod table;
pub mod transaction;

pub use call::Call;
pub use error::CommandError;
pub(crate) use hash::field_expiry::DROP_EXPIRED_FIELDS;
pub(crate) use key::object::ENCODING_LIMITS;
pub use key::scan::KeyspaceCommand;
pub use keyspace::{EntryStats, EntryView, Keyspace, Value};
pub use memory_keyspace::{MemoryKeyspace, OwnedEntries, OwnedEntry};
pub(crate) use owned::OwnedCommand;
pub use pubsub::ChannelCommand;
pub(crate) use table::Id;
pub use table::spec::{CommandSpec, Flags, Merge, Runs};
pub use transaction::WatchedState;
// The paths that earlier releases used for modules that have moved.
pub use {pubsub as channel, table::spec as row};

use crate::resp::Encoder;

/// The name that earlier releases used for [`EntryStats`].
#[doc(hidden)]
pub use keyspace::EntryStats as Kept;
/// The name that earlier releases used for [`CommandSpec`].
#[doc(hidden)]
pub use table::spec::CommandSpec as Row;
/// The name that earlier releases used for [`WatchedState`].
#[doc(hidden)]
pub use transaction::WatchedState as Seen;

/// The Redis version reported to clients. Several client libraries decide which features to use
/// from this version alone.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// Runs a command against the slot of its keys and appends its reply.
///
/// `args` begins with the command name and contains only keys of that slot. Arguments from a peer
/// are not trusted: if they do not match the spec, the reply is an error. A reply that exceeds the
/// encoder's limit also becomes an error; a command that both returns and changes a value checks
/// for this before it changes the value. An error replaces any partial reply.
pub fn execute(
    row: &CommandSpec,
    args: &[&[u8]],
    keyspace: &mut dyn Keyspace,
    reply: &mut Encoder<'_>,
) {
    let done = match row.function {
        // `EXEC` skips the arity check: here its arguments are the transaction's encoded commands.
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
