//! The commands that accompany a request for missing blocks.
//!
//! The primary *traces* them: it runs them on the one value, without its other keys, and returns
//! every block that they read. A search thus takes one fetch, however many steps it has. The trace
//! is only a guess. If it reads the wrong blocks, the transaction needs more fetches.

use bytes::Bytes;

use crate::command::table::parse;
use crate::command::{CommandSpec, Id};

/// The limit on the traced commands of one key, in bytes.
pub(super) const TRACED_MAX: usize = 64 * 1024;

/// Returns the size of a traced command, roughly.
pub(super) fn traced_len(args: &[&[u8]]) -> usize {
    args.iter().map(|arg| arg.len() + 8).sum()
}

/// Returns whether a trace reads the same blocks as the command. It does not if they depend on
/// chance, or on the items of another key.
pub(super) fn is_traceable(row: &CommandSpec, args: &[&[u8]]) -> bool {
    let is_random = matches!(row.id, Id::SPop | Id::SRandMember | Id::HRandField | Id::ZRandMember);
    let compares = matches!(
        row.id,
        Id::SInter
            | Id::SInterCard
            | Id::SInterStore
            | Id::SDiff
            | Id::SDiffStore
            | Id::ZInter
            | Id::ZInterCard
            | Id::ZInterStore
            | Id::ZDiff
            | Id::ZDiffStore
    );
    !is_random && !compares && traced_len(args) <= TRACED_MAX
}

/// Returns the arguments with which a command is traced on the key `name`. If the command would end
/// early without its other keys, `name` takes their place.
pub(super) fn traced_args(row: &CommandSpec, args: &[&[u8]], name: &[u8]) -> Vec<Bytes> {
    let needs_other_keys = match row.id {
        Id::LMove | Id::BLMove | Id::RPopLPush | Id::BRPopLPush | Id::SMove => {
            args.get(1) != Some(&name)
        }
        id => id == Id::XReadGroup,
    };
    let mut replaced = parse::keys(row, args).filter(|_| needs_other_keys).peekable();
    let traced = args.iter().map(|arg| match replaced.next_if(|key| std::ptr::eq(*key, *arg)) {
        Some(_) => Bytes::copy_from_slice(name),
        None => Bytes::copy_from_slice(arg),
    });
    traced.collect()
}
