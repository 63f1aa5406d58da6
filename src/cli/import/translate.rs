//! Decides what a command in the replication stream of the source (the Redis being imported) means
//! for the cluster. It does no I/O.
//!
//! A Redis replica never expires a key by itself, but the Chickadee cluster, which takes a
//! replica's place here, does. So a command that the source ran just before a key's expiry can
//! reach the cluster after the key has expired there. At the source, the key outlives its old
//! expiry only if the command changes the expiry. Commands that change an expiry are therefore sent
//! in a form whose reply shows whether the key still had an expiry in the cluster. The same holds
//! for the fields of a hash. Any other late command may create the key again, without an expiry, so
//! the module `follow` afterwards checks whether a key without an expiry in the cluster has none at
//! the source either.

use crate::cli::import::batch::SourceKey;
use crate::cli::import::link::Command;
use crate::command::table::parse;
use crate::resp::Reply;

/// The effect of a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// It changes no data.
    Ignore,
    /// The source asks for the replication offset that the import has reached.
    Acknowledge,
    Select(u64),
    /// It is sent to the cluster. If the reply fails `check`, the current values of the keys are
    /// fetched from the source.
    Apply {
        keys: Vec<SourceKey>,
        check: Check,
        reads_other_keys: bool,
    },
    /// It cannot be replayed in the cluster, for example because Chickadee does not know it. Its
    /// keys are fetched from the source instead.
    Unknown,
    /// It empties one database, or all.
    Flush(Option<u64>),
    Swap([u64; 2]),
    /// It changes the function libraries.
    Functions,
    /// A slot of a Redis Cluster is moving to the source.
    SlotMigration,
}

/// The reply that a command must get if its key had the same state in the cluster as at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Any,
    /// The reply shows that the command took effect, as it did at the source: its condition, such
    /// as `XX`, held.
    TookEffect,
    /// The reply shows that the command took effect on each hash field that it names.
    FieldsChanged,
    /// No reply can confirm that the states were the same, so the check always fails.
    Never,
}

impl Check {
    pub(super) fn accepts(self, reply: &Reply) -> bool {
        match (self, reply) {
            (Self::Any, _) | (Self::TookEffect, Reply::Integer(1) | Reply::Simple(_)) => true,
            (Self::FieldsChanged, Reply::Array(fields)) => {
                fields.iter().all(|field| matches!(field, Reply::Integer(1..)))
            }
            (Self::TookEffect | Self::FieldsChanged | Self::Never, _) => false,
        }
    }
}

fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Returns the effect of a command in database `db`, and rewrites it into the form to send.
pub(super) fn translate(command: &mut Command, db: u64) -> Action {
    let Some((name, rest)) = command.split_first_mut() else { return Action::Ignore };
    name.make_ascii_uppercase();
    let is = |word: &[u8], expected: &str| word.eq_ignore_ascii_case(expected.as_bytes());
    let mut check = Check::Any;
    let mut reads_other_keys = true;
    // The key that `MOVE` or `COPY` writes in another database.
    let mut foreign = None;
    match (name.as_slice(), &*rest) {
        (b"REPLCONF", [option, ..]) if is(option, "GETACK") => return Action::Acknowledge,
        (b"PING" | b"REPLCONF" | b"MULTI" | b"EXEC" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT", _) => {
            return Action::Ignore;
        }
        (b"SELECT", [db]) => return number(db).map_or(Action::Unknown, Action::Select),
        (b"FLUSHALL", _) => return Action::Flush(None),
        (b"FLUSHDB", _) => return Action::Flush(Some(db)),
        (b"SWAPDB", [first, second]) => {
            let dbs = number(first).zip(number(second));
            return dbs.map_or(Action::Unknown, |dbs| Action::Swap(dbs.into()));
        }
        (b"RESTORE-ASKING", _) => return Action::SlotMigration,
        (b"FUNCTION", _) => {
            make_repeatable(command);
            return Action::Functions;
        }
        (b"EXPIRE" | b"PEXPIRE" | b"EXPIREAT" | b"PEXPIREAT", [_, _, ..]) => {
            // The source sends only commands that took effect, so the command's original condition
            // is no longer needed. `XX` replaces it, so that the reply shows whether the key still
            // has an expiry in the cluster.
            command.truncate(3);
            command.push(b"XX".to_vec());
            check = Check::TookEffect;
        }
        (b"PERSIST" | b"SET" | b"SETNX" | b"HSETEX", _) => check = Check::TookEffect,
        (b"MSETEX", _) => {
            check = Check::TookEffect;
            reads_other_keys = false;
        }
        (b"HPEXPIREAT", [_, _, word, ..]) if is(word, "FIELDS") => {
            command.insert(3, b"XX".to_vec());
            check = Check::FieldsChanged;
        }
        // The replicated command may also list fields for which its condition failed at the source,
        // so the condition must be kept.
        (b"HPEXPIREAT", [_, _, word, ..]) if is(word, "XX") || is(word, "GT") => {
            check = Check::FieldsChanged;
        }
        (b"HPEXPIREAT", _) => check = Check::Never,
        (b"HPERSIST", _) => check = Check::FieldsChanged,
        (b"DEL" | b"UNLINK" | b"MSET", _) => reads_other_keys = false,
        (b"MOVE", [key, to]) => foreign = number(to).map(|db| SourceKey { db, name: key.clone() }),
        (b"COPY", [_, key, options @ ..]) => {
            let to = options.windows(2).rfind(|pair| is(&pair[0], "DB"));
            foreign =
                to.and_then(|pair| number(&pair[1])).map(|db| SourceKey { db, name: key.clone() });
        }
        _ => {}
    }
    let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    let Ok(row) = parse::resolve(&args) else { return Action::Unknown };
    let own = parse::keys(row, &args).map(|name| SourceKey { db, name: name.to_vec() });
    let keys: Vec<SourceKey> = own.chain(foreign).collect();
    // `SORT` with a pattern depends on keys that it does not name. Those keys may be out of date in
    // the cluster.
    if keys.is_empty() || parse::reads_other_keys(row, &args) {
        return Action::Unknown;
    }
    Action::Apply { reads_other_keys: reads_other_keys && keys.len() > 1, keys, check }
}

/// Returns whether the result of a translated command is independent of the previous values of its
/// keys.
pub(super) fn overwrites(command: &Command) -> bool {
    match command.first().map(Vec::as_slice) {
        Some(b"SET") => !command.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"KEEPTTL")),
        Some(b"DEL" | b"UNLINK" | b"MSET" | b"RESTORE") => true,
        _ => false,
    }
}

/// Rewrites `FUNCTION LOAD` or `FUNCTION RESTORE` so that it succeeds even if another master of the
/// source Redis Cluster has already sent the same command.
fn make_repeatable(command: &mut Command) {
    let Some(subcommand) = command.get(1).map(|name| name.to_ascii_uppercase()) else { return };
    match (subcommand.as_slice(), command.len()) {
        (b"LOAD", 3) => command.insert(2, b"REPLACE".to_vec()),
        (b"RESTORE", 3 | 4)
            if command.get(3).is_none_or(|it| it.eq_ignore_ascii_case(b"APPEND")) =>
        {
            command.truncate(3);
            command.push(b"REPLACE".to_vec());
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the action for a line in database 2, and the line to send.
    fn translated(line: &str) -> (Action, String) {
        let mut command: Command = line.split(' ').map(Vec::from).collect();
        let action = translate(&mut command, 2);
        (action, String::from_utf8(command.join(&b' ')).unwrap())
    }

    fn keys_of(line: &str) -> String {
        let (Action::Apply { keys, .. }, _) = translated(line) else { panic!("{line}") };
        let names = keys.iter().map(|key| format!("{}/{}", key.db, key.name.escape_ascii()));
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_command_names_every_key_that_it_touches() {
        assert_eq!(keys_of("zunionstore d 2 a b"), "2/d 2/a 2/b");
        assert_eq!(keys_of("move a 5"), "2/a 5/a");
        assert_eq!(keys_of("copy a b replace db 7"), "2/a 2/b 7/b");
        assert_eq!(translated("sort a by w* store d").0, Action::Unknown);
        assert_eq!(translated("json.set a $ 1").0, Action::Unknown);
    }

    #[test]
    fn a_new_expiry_shows_whether_the_old_one_was_still_there() {
        let (action, line) = translated("pexpireat k 5 GT");
        assert_eq!(line, "PEXPIREAT k 5 XX");
        assert!(matches!(action, Action::Apply { check: Check::TookEffect, .. }));
        assert!(!Check::TookEffect.accepts(&Reply::Integer(0)));
        assert!(!Check::TookEffect.accepts(&Reply::Null));
        let fields = |codes: [i64; 2]| Reply::Array(codes.map(Reply::Integer).into());
        assert!(Check::FieldsChanged.accepts(&fields([1, 2])));
        assert!(!Check::FieldsChanged.accepts(&fields([1, 0])));
        assert_eq!(translated("hpexpireat k 5 FIELDS 1 a").1, "HPEXPIREAT k 5 XX FIELDS 1 a");
        let (action, _) = translated("hpexpireat k 5 NX FIELDS 1 a");
        assert!(matches!(action, Action::Apply { check: Check::Never, .. }));
        assert!(!Check::FieldsChanged.accepts(&fields([1, -2])));
    }

    #[test]
    fn libraries_can_arrive_from_several_masters() {
        assert_eq!(translated("function load code").1, "FUNCTION load REPLACE code");
        assert_eq!(translated("function restore dump append").1, "FUNCTION restore dump REPLACE");
        assert_eq!(translated("function restore dump flush").1, "FUNCTION restore dump flush");
    }
}
