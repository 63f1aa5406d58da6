//! Estimates the work of a `MULTI` on one slot before it runs.
//!
//! A `MULTI` is usually one operation, which the primary runs in place, under the lock of the store
//! shard. In place, a `MULTI` cannot be stopped, because its writes cannot be undone. One that may
//! be long therefore runs on a write buffer. The estimate assumes that each command visits all of
//! its values.
//!
//! If the commands of a `MULTI`, apart from the largest, may visit more than 32 MiB of items, it
//! runs as a script does, and has a script's limits.

use std::collections::BTreeMap;

use chickadee_base::types::Db;
use chickadee_command::Id;
use chickadee_command::table::parse;
use chickadee_command::transaction::steps;
use chickadee_command::work::{may_be_slow, padding_of, work_of};

use crate::routing::call::args_len;

/// The most work in place, in bytes of visited items. The slowest commands take seconds for it.
const IN_PLACE_WORK_MAX: usize = 32 * 1024 * 1024;

/// Returns whether an `EXEC` may take much longer than its slowest command. `stored` returns the
/// size of a key's value.
pub(super) fn may_be_long(args: &[&[u8]], stored: impl Fn(Db, &[u8]) -> usize) -> bool {
    let commands = || steps(Id::Exec.spec(), Db::default(), args);
    if commands().filter(|step| may_be_slow(step.spec)).nth(1).is_none() {
        return false;
    }
    let mut sizes = BTreeMap::new();
    let mut all_bytes = 0_usize;
    let mut total = 0_usize;
    let mut largest = 0;
    for step in commands() {
        let keys = || parse::keys(step.spec, step.args);
        let mut bytes = args_len(step.args).saturating_add(padding_of(step.spec, step.args));
        all_bytes = all_bytes.saturating_add(bytes);
        for name in keys() {
            bytes = bytes.saturating_add(*sizes.entry((step.db, name)).or_insert_with(|| {
                let size = stored(step.db, name);
                all_bytes = all_bytes.saturating_add(size);
                size
            }));
        }
        if step.spec.is_write() {
            // Any of its keys may receive the items of the others.
            sizes.extend(keys().map(|name| ((step.db, name), bytes.min(all_bytes))));
        }
        let work = work_of(step.spec, step.args, bytes);
        total = total.saturating_add(work);
        largest = largest.max(work);
        if total - largest > IN_PLACE_WORK_MAX || total == usize::MAX {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chickadee_command::{table, transaction};

    use super::*;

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
                let spec = table::lookup(&words[0]).unwrap();
                transaction::put(&mut args, spec, Db::default(), words.into_iter());
            }
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            let is_long = may_be_long(&args, |_, name| usize::from(name == b"large") * 100_000_000);
            assert_eq!(is_long, expected, "{commands:?}");
        }
    }
}
