//! Makes slow commands yield, and identifies a command for the quarantine.
//!
//! A command's *fingerprint* is a hash of the command and its arguments. For a command that takes
//! constant time only the key counts, and for `GET` and `SET` only the slot. The source of a script
//! counts only if it is short and sent by `EVAL`.
//!
//! A shard thread that has not yielded for ten seconds answers `MemoryBusy` to slow commands until
//! it has. So a pipeline of them does not get its node stuck. Those that time out or are overtaken
//! get `TRYAGAIN`.

use chickadee_command::work::may_be_slow;
use chickadee_command::{CommandSpec, Id, Property};
use chickadee_peer::quarantine::thread::{self, CommandGuard};
use chickadee_peer::wire::message::SlotOperation;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::limits::INLINE_SOURCE_MAX;

/// The bytes at each end of an argument that count for a fingerprint.
const HASHED_BYTES: usize = 128;

/// Returns whether a command has to wait until this thread has yielded. A pipeline of slow commands
/// would otherwise get its node stuck, although none of them hangs.
#[inline]
pub(crate) fn must_wait(spec: &CommandSpec) -> bool {
    may_be_slow(spec) && thread::is_overdue()
}

/// Hashes a command with its key, or with all arguments if it may be slow. All nodes must agree.
pub(crate) fn hash_of(spec: &CommandSpec, args: &[&[u8]]) -> u64 {
    let count = if may_be_slow(spec) { args.len() } else { 1 };
    // A script must have one fingerprint, whether it travels with its source or with its hash.
    let (seed, first) = match (spec.id, args) {
        (Id::FCall | Id::FCallRo, [_, callee, ..]) => {
            let name = callee.split(|byte| *byte == b'\n').next().unwrap_or_default();
            (xxh3_64_with_seed(name, Id::FCall.wire().into()), 2)
        }
        (Id::EvalSha | Id::EvalShaRo, _) => (Id::EvalSha.wire().into(), 2),
        (Id::Eval | Id::EvalRo, [_, text, ..]) if text.len() > INLINE_SOURCE_MAX => {
            (Id::EvalSha.wire().into(), 2)
        }
        (id, _) => (id.wire().into(), 1),
    };
    args.iter().skip(first).take(count).fold(seed, |seed, arg| {
        let (head, rest) = arg.split_at(arg.len().min(HASHED_BYTES));
        let hash = xxh3_64_with_seed(head, seed);
        let tail = rest.rchunks(HASHED_BYTES).next();
        tail.map_or(hash, |tail| xxh3_64_with_seed(tail, hash ^ arg.len() as u64))
    })
}

/// Marks a command or a program as running. Returns `None` if it is in quarantine.
pub(crate) fn enter(spec: &CommandSpec, args: &[&[u8]]) -> Option<CommandGuard> {
    thread::enter(|| hash_of(spec, args))
}

/// Like [`enter`]. The slot stands for the key of a plain command.
#[inline(always)]
#[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
pub(crate) fn enter_operation(
    spec: &CommandSpec,
    slot_op: &SlotOperation<'_>,
) -> Option<CommandGuard> {
    if spec.id.has(Property::Plain) {
        thread::enter(|| (u64::from(spec.id.wire()) << 32) | (u64::from(slot_op.slot.get()) << 16))
    } else {
        enter(spec, &slot_op.args)
    }
}
