//! Estimates the work of a `MULTI` on one slot before it runs.
//!
//! In place, a `MULTI` cannot be stopped, because its writes cannot be undone. One that may be long
//! therefore runs on a draft. The estimate assumes that each command visits all of its values.

use std::collections::BTreeMap;

use crate::cluster::call::args_len;
use crate::cluster::call::hazard::may_be_slow;
use crate::command::Id;
use crate::command::number::parse_integer;
use crate::command::table::parse;
use crate::command::table::spec::Group;
use crate::command::transaction::{Step, steps};
use crate::types::Db;

/// The most work in place, in bytes of visited items. The slowest commands take seconds for it.
const IN_PLACE_WORK_MAX: usize = 32 * 1024 * 1024;
/// How much faster bytes are copied than items are visited.
const COPY_SPEEDUP: usize = 64;

/// Returns whether an `EXEC` may take much longer than its slowest command. `stored` returns the
/// size of a key's value.
pub(super) fn may_be_long(args: &[&[u8]], stored: impl Fn(Db, &[u8]) -> usize) -> bool {
    let commands = || steps(Id::Exec.row(), Db::default(), args);
    if commands().filter(|step| may_be_slow(step.row)).nth(1).is_none() {
        return false;
    }
    let mut sizes = BTreeMap::new();
    let mut all_bytes = 0_usize;
    let mut total = 0_usize;
    let mut largest = 0;
    for step in commands() {
        let keys = || parse::keys(step.row, step.args);
        let mut bytes = growth_of(step);
        all_bytes = all_bytes.saturating_add(bytes);
        for name in keys() {
            bytes = bytes.saturating_add(*sizes.entry((step.db, name)).or_insert_with(|| {
                let size = stored(step.db, name);
                all_bytes = all_bytes.saturating_add(size);
                size
            }));
        }
        if step.row.is_write() {
            // Any of its keys may receive the items of the others.
            sizes.extend(keys().map(|name| ((step.db, name), bytes.min(all_bytes))));
        }
        let work = work_of(step, bytes);
        total = total.saturating_add(work);
        largest = largest.max(work);
        if total - largest > IN_PLACE_WORK_MAX || total == usize::MAX {
            return true;
        }
    }
    false
}

/// Returns the magnitude of the number that follows the key.
fn number_of(args: &[&[u8]]) -> usize {
    let number = args.get(2).and_then(|text| parse_integer(text).ok()).unwrap_or(0);
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

/// Returns the bytes that a command may add to its values.
fn growth_of(Step { row, args, .. }: Step<'_, '_>) -> usize {
    let padding = match row.id {
        Id::SetRange => number_of(args),
        Id::SetBit => number_of(args) / 8,
        _ => 0,
    };
    args_len(args).saturating_add(padding)
}

/// Returns the work of a command whose values have `bytes` bytes.
fn work_of(Step { row, args, .. }: Step<'_, '_>, bytes: usize) -> usize {
    match (row.id, row.group) {
        _ if !may_be_slow(row) => 0,
        (Id::SetBit | Id::SetRange | Id::LMove | Id::RPopLPush, _) => 0,
        (Id::Lcs, _) => bytes.saturating_mul(bytes) / COPY_SPEEDUP,
        (Id::SRandMember | Id::HRandField | Id::ZRandMember, _) => bytes.max(number_of(args)),
        (Id::Rename | Id::RenameNx | Id::Copy | Id::Move, _)
        | (_, Group::String | Group::Bitmap) => bytes / COPY_SPEEDUP,
        _ => bytes,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::{table, transaction};

    #[test]
    fn only_repeated_work_on_large_values_may_be_long() {
        let cases: [(&[(usize, &str)], bool); 9] = [
            (&[(9, "lrem large 0 x")], true),
            (&[(1, "rename large new"), (9, "lpos new x")], true),
            (&[(9_000, "rpush new element"), (9_000, "lpos new x")], true),
            (&[(1, "setbit new 400000000 1"), (99, "bitcount new")], true),
            (&[(99, "srandmember new -9000000")], true),
            (&[(1, "lrem large 0 x"), (99, "lrem new 0 x")], false),
            (&[(1, "rename large old"), (1, "rename new large")], false),
            (&[(9_000, "lpush large x"), (9_000, "setex new 5 x")], false),
            (&[(99, "sunionstore new new other")], false),
        ];
        for (commands, expected) in cases {
            let mut args = transaction::begin();
            for text in commands.iter().flat_map(|it| std::iter::repeat_n(it.1, it.0)) {
                let words: Vec<Bytes> = text.split(' ').map(Bytes::from).collect();
                let row = table::lookup(&words[0]).unwrap();
                transaction::put(&mut args, row, Db::default(), words.into_iter());
            }
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            let is_long = may_be_long(&args, |_, name| usize::from(name == b"large") * 100_000_000);
            assert_eq!(is_long, expected, "{commands:?}");
        }
    }
}
