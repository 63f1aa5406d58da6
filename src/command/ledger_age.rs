//! Internal variants of `MGET` and `EXISTS`, for a request over several slots. Such a request is
//! split into *parts*, each with the keys of one slot.
//!
//! The reply of a part is an integer followed by the usual reply. The integer is the age of the
//! slot's ledger: the milliseconds since a transaction over several slots last changed the slot, or
//! -1 if none ever did, or the last one did so long ago that the ledger's tombstone is gone. The
//! coordinator uses the age to detect that the parts may have seen half of a transaction. Clients
//! cannot invoke these variants by name.

use bytes::Bytes;

use crate::command::call::{Call, CommandResult};
use crate::command::restricted_script::like;
use crate::command::table::Id;
use crate::command::table::spec::CommandSpec;
use crate::command::{key, string};

static ROWS: [CommandSpec; 2] = [
    CommandSpec { function: Some(run), ..like(Id::MGet, Id::MGetAged) },
    CommandSpec { function: Some(run), ..like(Id::Exists, Id::ExistsAged) },
];

fn run(call: &mut Call<'_, '_>) -> CommandResult {
    let age = call.keyspace.ledger_age().and_then(|age| i64::try_from(age).ok());
    call.reply.integer(age.unwrap_or(-1));
    if call.row.id == Id::MGetAged { string::mget(call) } else { key::exists(call) }
}

/// Returns the spec for the parts of a command, or `None` if they use the command's own spec.
pub(crate) fn row_for(whole: &CommandSpec) -> Option<&'static CommandSpec> {
    match whole.id {
        Id::MGet => Some(&ROWS[0]),
        Id::Exists => Some(&ROWS[1]),
        _ => None,
    }
}

/// Returns the spec with this command number.
pub(crate) fn by_number(number: u16) -> Option<&'static CommandSpec> {
    ROWS.iter().find(|row| row.id.wire() == number)
}

/// Splits the reply of a part into the age and the usual reply. An error has no age.
pub(crate) fn split_reply(reply: Bytes) -> (Option<u64>, Bytes) {
    let end = reply.iter().position(|byte| *byte == b'\n').filter(|_| reply.starts_with(b":"));
    let Some(end) = end else { return (None, reply) };
    let age = str::from_utf8(&reply[1..end]).ok().and_then(|age| age.trim_end().parse().ok());
    (age, reply.slice(end + 1..))
}
