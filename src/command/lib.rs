//! The command table, and the implementation of each command on data. This crate does no I/O.
//!
//! This crate is internal to `chickadee`, and promises no interface. It may use `base`, and sees
//! the store only through [`Keyspace`]. Start reading at [`table`], then `string`. The commands
//! build on [`collections`], the data structures, and on [`rdb`], Redis's format for files and
//! `DUMP`.
//!
//! A command is a function of its arguments and a [`Keyspace`]. `table::parse` finds the
//! [`CommandSpec`] and the keys of a request. The cluster routes the request by its keys and calls
//! [`execute`]: on the slot's primary under the shard lock, or on the write buffer of a script or
//! transaction. A command that is split by slot runs the same way for each part.
//!
//! Replies and errors match Redis byte for byte, apart from the differences in
//! `docs/using/commands.md`. `tests/nodes/oracle` compares them with Redis
//! 7.0.15.
//!
//! # Adding a command
//!
//! These steps are for a command on keys. `STRLEN` and `APPEND` are short examples to follow. No
//! step changes the product code of `cluster`.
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
//! 3. Give the row the first free number of the level that no release supports yet: level 9 begins
//!    at 8000. The command is refused until the cluster has reached that level. Add it, in table
//!    order, to the test `the_numbers_of_commands_that_travel_stay`.
//! 4. If the command writes, name its keyspace event in the row, or the table does not compile.
//!    Choose an existing [`Event`](chickadee_base::types::Event): a new variant would break the
//!    library's interface. Then read `Property` in `table/behavior.rs`, and list those that apply.
//! 5. Most commands skip this step. If options decide which keys the command uses, or whether it
//!    writes, add that to `table/parse.rs`. A command that blocks needs `blocking.rs`. One that
//!    pads a value needs `work.rs` and `parse::offset`, and one that extends a string in place
//!    needs `CommandSpec::lengthens`. A `COUNTED` write names its destination in `lookups.rs`.
//! 6. Test it in `tests.rs`. Add an example to `cost_tests/table.rs` of `cluster`, or list the
//!    command there as `LINEAR`. Add one to `cost_tests/uses.rs` too.
//! 7. If Redis has the command, compare the two in `tests/nodes/oracle`. A write of Redis 7.0 also
//!    goes into `notifications.rs`, and a command of Redis 8 or Valkey into `newer.rs`. One that
//!    Redis 7.0 lacks needs a later version in its row. If that is a 7.x, add the command to
//!    `excused` in `users.rs`.
//! 8. Regenerate the manual page with `UPDATE=1 cargo test --test checks commands_page`. If the
//!    command differs from Redis, first add a note to `tests/checks/commands_page.rs`. Add a line
//!    to `CHANGELOG.md`.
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
//! - `deletion`: what a command deletes, for the order of a pipeline.
//! - `poll_times`: when consumers last found their stream empty.
//! - `work`: the estimated work of a command.
//! - `rights`: ACL permissions.
//! - `owned`: a command that owns its arguments.
//! - `lookups`: the hits and misses of reads.
//! - `script_trace`: the commands that a script has run, as reported to its client's connection.
//! - `memory_keyspace`: owned values, and a [`Keyspace`] backed by a map.

pub mod blocking;
mod call;
pub mod collections;

pub mod error;
mod expiry;
pub mod function;
pub mod glob;
mod hash;
mod items;
pub mod key;
pub mod keyspace;
pub mod limits;
mod list;
pub mod lookups;
mod memory_keyspace;
pub mod number;
mod owned;
pub mod poll_times;
pub mod pubsub;
pub mod rdb;
pub mod rights;
mod sampling;
pub mod script_trace;
mod set;
mod sorted_set;
mod stream;
mod string;
pub mod table;
pub mod transaction;
pub mod visibility;
pub mod work;

pub use call::Call;
use chickadee_base::resp::Encoder;
pub use error::CommandError;
pub use hash::field_expiry::DROP_EXPIRED_FIELDS;
pub use key::object::ENCODING_LIMITS;
pub use key::scan::KeyspaceCommand;
pub use keyspace::{EntryStats, EntryView, Keyspace, Value};
pub use memory_keyspace::{MemoryKeyspace, OwnedEntries, OwnedEntry};
pub use owned::OwnedCommand;
pub use pubsub::ChannelCommand;
pub use table::spec::{CommandSpec, Flags, Merge, Runs};
pub use table::{Id, Property};
pub use transaction::WatchedState;

/// The Redis version reported to clients. Several client libraries decide which features to use
/// from this version alone.
pub const REDIS_VERSION: &str = "7.4.0";

/// Runs a command against the slot of its keys and appends its reply.
///
/// `args` begins with the command name and contains only keys of that slot. Arguments from a peer
/// are not trusted: if they do not match the spec, the reply is an error. A reply that exceeds the
/// encoder's limit also becomes an error; a command that both returns and changes a value checks
/// for this before it changes the value. An error replaces any partial reply.
pub fn execute(
    spec: &CommandSpec,
    args: &[&[u8]],
    keyspace: &mut dyn Keyspace,
    reply: &mut Encoder<'_>,
) {
    let done = match spec.function {
        // `EXEC` skips the arity check: here its arguments are the transaction's encoded commands.
        Some(function) if table::parse::takes(spec, args.len()) || spec.id == Id::Exec => {
            keyspace.begins(spec.id);
            function(&mut Call { row: spec, args, keyspace, reply })
        }
        Some(_) => Err(CommandError::WrongArity(spec.name)),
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
