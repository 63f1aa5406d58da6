//! The part of a transaction that runs at one slot, encoded as the arguments of one operation.
//!
//! The first argument is `exec`. Each command follows as a header and its own arguments. The header
//! holds the command number, the database and the argument count. Watched keys come before the
//! commands, each as a `WATCH` with the key and its [`WatchedState`].

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeSet;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::types::Db;
pub use chickadee_base::types::watch::WatchedState;

use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::execute;
use crate::pubsub::is_message;
use crate::table::spec::{CommandSpec, Runs};
use crate::table::{self, Id, parse};

/// The size of a header in bytes: command number, database and argument count.
pub const HEADER_LEN: usize = 7;

/// One command of an operation.
#[derive(Clone, Copy, Debug)]
pub struct Step<'s, 'a> {
    /// The command's spec.
    pub spec: &'s CommandSpec,
    /// The database of its keys.
    pub db: Db,
    /// Its name and arguments.
    pub args: &'s [&'a [u8]],
}

impl<'a> Step<'_, 'a> {
    /// Returns the key and its expected state, if this step is a `WATCH` comparison. A `WATCH`
    /// without an expected state replies with the current one instead.
    pub fn compared(&self) -> Option<(&'a [u8], &'a [u8])> {
        match self.args {
            [_, name, seen] if self.spec.id == Id::Watch => Some((name, seen)),
            _ => None,
        }
    }
}

/// Returns the arguments of an operation that has no commands yet.
pub fn begin() -> Vec<Bytes> {
    vec![Bytes::from_static(b"exec")]
}

/// Appends a step that compares a key with `seen`.
pub fn put_watch(out: &mut Vec<Bytes>, db: Db, key: Bytes, seen: WatchedState) {
    let step = [Bytes::from_static(b"watch"), key, Bytes::copy_from_slice(&seen.to_bytes())];
    put(out, Id::Watch.spec(), db, step.into_iter());
}

/// Appends a command to the arguments of an operation.
pub fn put(
    out: &mut Vec<Bytes>,
    spec: &CommandSpec,
    db: Db,
    args: impl ExactSizeIterator<Item = Bytes>,
) {
    out.push(Bytes::copy_from_slice(&header(spec, db, args.len())));
    out.extend(args);
}

/// Returns the argument that precedes a command with `count` arguments.
#[inline]
pub fn header(spec: &CommandSpec, db: Db, count: usize) -> [u8; HEADER_LEN] {
    let [number_low, number_high] = spec.id.wire().to_le_bytes();
    let count = u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes();
    [number_low, number_high, db.get(), count[0], count[1], count[2], count[3]]
}

/// Returns the commands of an operation: the operation itself, or the commands of its transaction.
/// Stops at the first malformed one.
pub fn steps<'s, 'a>(
    spec: &'s CommandSpec,
    db: Db,
    args: &'s [&'a [u8]],
) -> impl Iterator<Item = Step<'s, 'a>> + use<'s, 'a> {
    let mut whole = (spec.id != Id::Exec).then_some(Step { spec, db, args });
    let mut rest = if whole.is_some() { None } else { args.get(1..) };
    std::iter::from_fn(move || {
        whole.take().or_else(|| {
            let (header, tail) = rest?.split_first()?;
            let (step, tail) = step(header, tail)?;
            rest = Some(tail);
            Some(step)
        })
    })
}

/// Decodes the command with this header. Returns it and the remaining arguments.
#[inline]
fn step<'s, 'a>(header: &[u8], args: &'s [&'a [u8]]) -> Option<(Step<'s, 'a>, &'s [&'a [u8]])> {
    let [number_low, number_high, db, count @ ..] = *<&[u8; HEADER_LEN]>::try_from(header).ok()?;
    let spec = table::by_number(u16::from_le_bytes([number_low, number_high]))?;
    let runs_here =
        matches!(spec.runs, Runs::Slot | Runs::FanOut(_) | Runs::Script | Runs::Keyspace)
            || spec.id == Id::Watch
            || is_message(spec);
    let count = usize::try_from(u32::from_le_bytes(count)).ok()?;
    let (args, rest) = args.split_at_checked(count)?;
    Some((Step { spec, db: Db::from_number(db).filter(|_| runs_here)?, args }, rest))
}

/// Runs `WATCH` at the slot of its key: replies with the state that `EXEC` will compare.
pub(super) fn watch(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], _) = call.first()?;
    call.reply.bulk(call.keyspace.begin_watch(key).to_bytes());
    Ok(())
}

fn is_unchanged(call: &Call<'_, '_>, name: &[u8], watched: &[u8]) -> bool {
    WatchedState::from_bytes(watched).is_some_and(|it| call.keyspace.is_unchanged_since(name, it))
}

/// Runs `EXEC` at a slot: executes the commands in order, or none of them if a watched key has
/// changed.
pub(super) fn exec(call: &mut Call<'_, '_>) -> CommandResult {
    let commands = || steps(call.row, Db::default(), call.args);
    let mut count = 0_usize;
    let mut taken = 1_usize;
    for step in commands() {
        taken = taken.saturating_add(step.args.len()).saturating_add(1);
        let Some((name, seen)) = step.compared() else {
            count = count.saturating_add(1);
            continue;
        };
        call.keyspace.select(step.db);
        if !is_unchanged(call, name, seen) {
            call.reply.null_array();
            return Ok(());
        }
    }
    if taken != call.args.len() {
        return Err(CommandError::NotAtASlot);
    }
    call.reply.array(count);
    for step in commands().filter(|step| step.compared().is_none()) {
        call.keyspace.select(step.db);
        if step.spec.is_write() && call.keyspace.is_full() {
            call.reply.error(errors::TRANSACTION_TOO_LARGE);
        } else {
            call.keyspace.count_lookups(step.spec, step.args);
            call.reply.part(|reply| execute(step.spec, step.args, call.keyspace, reply));
        }
    }
    Ok(())
}

/// Returns whether any command of an operation may change data.
pub fn writes(spec: &CommandSpec, args: &[&[u8]]) -> bool {
    steps(spec, Db::default(), args).any(|step| step.spec.is_write())
}

/// Returns whether an operation runs as a script does: it is one, or it is a transaction that
/// contains a script or a message.
#[inline]
pub fn has_script(spec: &CommandSpec, args: &[&[u8]]) -> bool {
    let is_script = |spec: &CommandSpec| spec.runs == Runs::Script;
    is_script(spec)
        || spec.id == Id::Exec
            && steps(spec, Db::default(), args).any(|it| is_script(it.spec) || is_message(it.spec))
}

/// Returns whether an unanswered transaction may be sent again. This is safe if the transaction has
/// only repeatable reads, or if it uses only the keys that it names and its first use of each key
/// overwrites that key. A second run then has the same result as the first.
pub(super) fn is_repeatable(spec: &CommandSpec, args: &[&[u8]]) -> bool {
    let steps = || steps(spec, Db::default(), args);
    if !steps().any(|step| parse::may_write(step.spec, step.args)) {
        // Any write command among these steps only reads.
        return steps()
            .all(|step| step.spec.is_write() || parse::is_repeatable(step.spec, step.args));
    }
    if has_script(spec, args) {
        return false;
    }
    let mut set = BTreeSet::new();
    steps().all(|step| {
        // `MOVE` and `COPY` may use a key of another database, which `parse::keys` does not report.
        if matches!(step.spec.id, Id::Move | Id::Copy)
            || parse::reads_other_keys(step.spec, step.args)
        {
            return false;
        }
        let mut keys = parse::keys(step.spec, step.args).map(|key| (step.db, key));
        if parse::overwrites(step.spec, step.args) {
            set.extend(keys);
            return true;
        }
        keys.all(|key| set.contains(&key))
    })
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<Bytes> {
        text.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    fn operation(commands: &[&str]) -> Vec<Bytes> {
        let mut args = words("exec");
        for text in commands {
            let command = words(text);
            let spec = table::lookup(&command[0]).unwrap();
            put(&mut args, spec, Db::from_number(3).unwrap(), command.into_iter());
        }
        args
    }

    fn with<T>(args: &[Bytes], look: impl FnOnce(&CommandSpec, &[&[u8]]) -> T) -> T {
        let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
        look(table::lookup(b"exec").unwrap(), &args)
    }

    #[test]
    fn steps_decode_up_to_the_first_invalid_command() {
        let names = |args: &[Bytes]| {
            with(args, |spec, args| {
                let steps = steps(spec, Db::default(), args);
                steps
                    .map(|step| (step.spec.name, step.db.get(), step.args.len()))
                    .collect::<Vec<_>>()
            })
        };
        let mut args = operation(&["set a 1", "get a"]);
        assert_eq!(names(&args), [("set", 3, 3), ("get", 3, 2)]);
        args.pop();
        assert_eq!(names(&args), [("set", 3, 3)]);
        assert!(names(&operation(&["ping"])).is_empty(), "it runs at no slot");
        assert!(names(&operation(&["exec"])).is_empty(), "transactions are not nested");
    }

    #[test]
    fn a_transaction_that_depends_on_old_values_is_not_repeatable() {
        let repeatable = |commands: &[&str]| with(&operation(commands), is_repeatable);
        assert!(repeatable(&["get a", "strlen a"]) && repeatable(&["set a 1", "set b 2 ex 5"]));
        assert!(repeatable(&["mset a 1 b 2", "expire a 5", "incr b", "mget a b"]));
        assert!(!repeatable(&["get a", "set a 1"]) && !repeatable(&["incr a", "set a 1"]));
        assert!(repeatable(&["setex a 5 1", "incr a"]) && repeatable(&["set a 1 px 5", "incr a"]));
        assert!(!repeatable(&["set a 1", "eval text 1 a"]), "a script may touch undeclared keys");
        for fails in ["setex a 0 1", "set a 1 ex x", "set a 1 keepttl"] {
            assert!(!repeatable(&[fails, "incr a"]), "{fails}");
        }
        assert!(repeatable(&["sort a", "getex b"]) && !repeatable(&["sort a store b", "get b"]));
        assert!(!repeatable(&["set a 1", "get b"]) && !repeatable(&["set a 1 nx", "get a"]));
    }

    #[test]
    fn a_transaction_that_uses_keys_it_does_not_name_is_not_repeatable() {
        for command in ["move a 1", "copy a b db 1", "sort a by w* store b", "sort_ro a get w*"] {
            assert!(!with(&operation(&["mset a 1 b 2", command]), is_repeatable), "{command}");
        }
    }
}
