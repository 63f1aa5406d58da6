//! Translates contexts and reply details to and from the messages of cluster levels 1 and 2, which
//! have no fields for them.
//!
//! | field | encoding |
//! |---|---|
//! | `writer` | a suffix of the name of each write: a space, `w` and 16 hexadecimal digits |
//! | `trace`, requested | the same suffix with `t`, unless the script has `rights` |
//! | `rights` | the script's second command number, and the rights in place of its name |
//! | `wants_ledger_age` | the second command number of `MGET` or `EXISTS` |
//! | `trace`, `lookups` | before the reply: a vertical bar, then postcard data |
//! | `ledger_age` | before a reply that is no error: a RESP integer, -1 for none |
//! | `outcome` | the text of the error |
//!
//! Level 1 has only the last row. Its nodes do not know the second numbers, so they refuse a
//! restricted script instead of running it without its rights.

use bytes::Bytes;

use crate::command::script_trace::ScriptTrace;
use crate::command::table::ALIASES;
use crate::command::transaction::steps;
use crate::command::{CommandSpec, Id, Runs};
use crate::resp::{Encoder, Proto};
use crate::types::WriterTag;

use super::message::SlotOperation;
use super::operation::{OperationContext, OperationOutcome, OperationReply, ReplyDetails};
use super::raw::Args;

/// The error for a script that needs more than one slot. Only clients of the cluster port see it.
const NEEDS_MANY_SLOTS: &[u8] = b"-ERR Script attempted to access keys that do not hash to the \
same slot, or all keys: that is for the client port\r\n";
/// The size of a name's suffix.
pub(super) const SUFFIX_LEN: usize = 18;
const WRITER: u8 = b'w';
const TRACE: u8 = b't';
/// The byte before a trace. No reply begins with it.
const TRACE_MARKER: u8 = b'|';

/// Returns the reply of a script that needs more than one slot.
pub(crate) fn needs_many_slots() -> OperationReply {
    OperationReply::new(OperationOutcome::NeedsManySlots, Bytes::from_static(NEEDS_MANY_SLOTS))
}

/// Returns the outcome of a reply that comes without details.
#[inline]
pub(crate) fn outcome_of(reply: &[u8]) -> OperationOutcome {
    if reply.starts_with(b"-TRYAGAIN") {
        OperationOutcome::NotExecuted
    } else if reply.starts_with(b"-ERR outcome unknown") {
        OperationOutcome::Unknown
    } else if reply == NEEDS_MANY_SLOTS {
        OperationOutcome::NeedsManySlots
    } else {
        OperationOutcome::Answered
    }
}

impl From<Bytes> for OperationReply {
    #[inline]
    fn from(bytes: Bytes) -> Self {
        Self::new(outcome_of(&bytes), bytes)
    }
}

/// The position of a command among the arguments of its operation.
struct CommandPosition<'r> {
    row: &'r CommandSpec,
    /// The index of its header, which begins with its number; `None` outside a transaction.
    header: Option<usize>,
    /// The index of its name; `None` if it is malformed and has no arguments.
    name: Option<usize>,
}

fn positions<'r>(
    row: &'r CommandSpec,
    run: &'r SlotOperation<'_>,
) -> impl Iterator<Item = CommandPosition<'r>> {
    let mut next = 1_usize;
    steps(row, run.db, &run.args).map(move |step| {
        let header = (row.id == Id::Exec).then_some(next);
        let name = header.map_or(0, |header| header.saturating_add(1));
        next = name.saturating_add(step.args.len());
        CommandPosition { row: step.row, header, name: step.args.first().map(|_| name) }
    })
}

/// Returns the second number of a command. For a command without one, returns a number that every
/// node refuses.
fn alias_of(row: &CommandSpec) -> u16 {
    ALIASES.iter().find(|(id, _)| *id == row.id).map_or(u16::MAX, |(_, alias)| alias.wire())
}

/// Calls `send` with an operation that has `context` in its command numbers and names.
pub(super) fn with_context<T>(
    row: &CommandSpec,
    run: &SlotOperation<'_>,
    context: &OperationContext,
    send: impl FnOnce(SlotOperation<'_>) -> T,
) -> T {
    let mut command = if context.wants_ledger_age { alias_of(row) } else { run.command };
    let mut replacements = Vec::new();
    let mut scripts = 0..;
    let arg = |at: usize| run.args.get(at).copied().unwrap_or_default();
    for CommandPosition { row, header, name } in positions(row, run) {
        let suffixed = |letter, number| Some((name?, with_suffix(arg(name?), letter, number)));
        if row.runs != Runs::Script {
            let writer = context.writer.filter(|_| row.is_write() && row.id != Id::Watch);
            replacements.extend(writer.and_then(|tag| suffixed(WRITER, tag.0)));
        } else if let Some(rights) = scripts.next().and_then(|script| context.rights_of(script)) {
            replacements.extend(name.map(|name| (name, rights.to_vec())));
            if let Some(header) = header {
                let rest = arg(header).get(size_of::<u16>()..).unwrap_or_default();
                replacements.push((header, [&alias_of(row).to_le_bytes(), rest].concat()));
            } else {
                command = alias_of(row);
            }
        } else {
            replacements.extend(context.trace.and_then(|limit| suffixed(TRACE, limit.into())));
        }
    }
    let args = replaced(&run.args, replacements.iter().map(|(at, arg)| (*at, arg.as_slice())));
    send(SlotOperation { command, args, ..*run })
}

/// Returns `false` if an operation certainly has no context. This check is cheap.
#[inline]
pub(super) fn may_have_context(row: &CommandSpec, run: &SlotOperation<'_>) -> bool {
    run.command != row.id.wire()
        || row.id == Id::Exec
        || run.args.first().is_some_and(|name| name.len() >= SUFFIX_LEN)
}

/// Reverses [`with_context`]. The headers inside a transaction keep their second numbers, which the
/// command table resolves.
pub(super) fn take_context(row: &CommandSpec, run: &mut SlotOperation<'_>) -> OperationContext {
    let mut context = OperationContext::default();
    let mut names = Vec::new();
    let arg = |at: usize| run.args.get(at).copied().unwrap_or_default();
    for CommandPosition { row, header, name: at } in positions(row, run) {
        let number = header.and_then(|header| arg(header).first_chunk().copied());
        let is_alias = number.map_or(run.command, u16::from_le_bytes) != row.id.wire();
        let name = at.map(arg).unwrap_or_default();
        if row.runs == Runs::Script {
            context.rights.push(is_alias.then(|| Bytes::copy_from_slice(name)));
            if is_alias {
                names.extend(at.map(|at| (at, row.name.as_bytes())));
                continue;
            }
        }
        context.wants_ledger_age |= is_alias && header.is_none();
        let Some((plain, letter, number)) = split_suffix(name) else { continue };
        match letter {
            WRITER => context.writer = context.writer.or(Some(WriterTag(number))),
            TRACE if header.is_none() => {
                context.trace = Some(number.try_into().unwrap_or(u32::MAX));
            }
            _ => continue,
        }
        names.extend(at.map(|at| (at, plain)));
    }
    if !context.is_restricted() {
        context.rights.clear();
    }
    if !names.is_empty() {
        run.args = replaced(&run.args, names.into_iter());
    }
    run.command = row.id.wire();
    context
}

fn replaced<'a>(
    args: &[&'a [u8]],
    replacements: impl Iterator<Item = (usize, &'a [u8])>,
) -> Args<'a> {
    let mut args = smallvec::SmallVec::from_slice(args);
    for (at, replacement) in replacements {
        if let Some(arg) = args.get_mut(at) {
            *arg = replacement;
        }
    }
    Args::Own(args)
}

fn with_suffix(name: &[u8], letter: u8, number: u64) -> Vec<u8> {
    [name, &[b' ', letter], format!("{number:016x}").as_bytes()].concat()
}

fn split_suffix(name: &[u8]) -> Option<(&[u8], u8, u64)> {
    let (name, [b' ', letter, digits @ ..]) = name.split_last_chunk::<SUFFIX_LEN>()? else {
        return None;
    };
    Some((name, *letter, u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?))
}

/// Returns the bytes that precede `reply` and carry its details.
pub(super) fn reply_prefix(
    context: &OperationContext,
    details: &ReplyDetails,
    reply: &[u8],
) -> Vec<u8> {
    if let Some(trace) = &details.trace {
        let fields = (TRACE_MARKER, &trace.calls, details.lookups, &trace.commands, trace.is_cut);
        return postcard::to_extend(&fields, Vec::new()).unwrap_or_default();
    }
    let mut prefix = Vec::new();
    if context.wants_ledger_age && !reply.starts_with(b"-") {
        let age = details.ledger_age.and_then(|age| i64::try_from(age).ok());
        Encoder::new(&mut prefix, Proto::Resp2).integer(age.unwrap_or(-1));
    }
    prefix
}

/// Separates a reply from its [`reply_prefix`]. `has_age` says whether the operation asked for the
/// age of the ledger.
pub(super) fn split_reply(reply: Bytes, has_age: bool) -> OperationReply {
    let split = match reply.split_first() {
        Some((&TRACE_MARKER, rest)) => split_trace(rest),
        Some((b':', rest)) if has_age => split_age(rest),
        _ => None,
    };
    match split {
        Some((details, rest)) => OperationReply { bytes: reply.slice_ref(rest), details },
        None => reply.into(),
    }
}

fn split_trace(bytes: &[u8]) -> Option<(ReplyDetails, &[u8])> {
    let ((calls, lookups, commands, is_cut), rest) = postcard::take_from_bytes(bytes).ok()?;
    let trace = Some(Box::new(ScriptTrace { calls, commands, is_cut, room: 0 }));
    Some((ReplyDetails { lookups, trace, ..ReplyDetails::default() }, rest))
}

fn split_age(bytes: &[u8]) -> Option<(ReplyDetails, &[u8])> {
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let ledger_age = str::from_utf8(lines.next()?).ok()?.trim_end().parse().ok();
    Some((ReplyDetails { ledger_age, ..ReplyDetails::default() }, lines.next()?))
}
