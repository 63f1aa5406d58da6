//! A user's permissions for commands, keys, channels and databases.
//!
//! A user has one or more [`Selector`]s. A request is allowed if a single selector allows all of
//! it; the permissions of different selectors are never combined.
//!
//! The server checks each request of a client. The selectors are also sent with a script, to the
//! node that runs it, as [`Rights`] in the context of the script's operation, so their
//! encoding is part of the protocol between nodes.
//!
//! # Decision: a script carries its user's permissions
//!
//! Each node reads its own ACL file, and the files differ during a rollout. The price is about 100
//! bytes and the user's patterns for each script of a restricted user.
//!
//! *Rejected:* sending the user's name.

use chickadee_base::types::Db;
use serde::{Deserialize, Serialize, Serializer};

use crate::table::{self, parse};
use crate::visibility::Visibility;
use crate::{CommandSpec, Flags, Id, Runs, glob, pubsub};

/// A set of commands and subcommands, with one bit for each command id (`Id::wire`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
struct CommandSet(Vec<u64>);

/// The words of a [`CommandSet`] that travel with a script. It can call no command beyond them.
const SCRIPT_WORDS: usize = 22;

impl Serialize for CommandSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().take(SCRIPT_WORDS))
    }
}

impl CommandSet {
    /// Returns the set of all commands.
    fn all() -> Self {
        let mut set = Self::default();
        for spec in table::ROWS {
            set.put(spec, true);
        }
        set
    }

    /// Adds or removes a command with its subcommands, or a single subcommand.
    fn put(&mut self, spec: &CommandSpec, allowed: bool) {
        for spec in std::iter::once(spec).chain(spec.subcommands) {
            let number = usize::from(spec.id.wire());
            if allowed && self.0.len() <= number / 64 {
                self.0.resize(number / 64 + 1, 0);
            }
            if let Some(word) = self.0.get_mut(number / 64) {
                let bit = 1 << (number % 64);
                *word = if allowed { *word | bit } else { *word & !bit };
            }
        }
    }

    fn has(&self, spec: &CommandSpec) -> bool {
        let number = usize::from(spec.id.wire());
        self.0.get(number / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

/// Keys that may be read, written, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPattern {
    /// Whether matching keys may be read.
    pub read: bool,
    /// Whether they may be written.
    pub write: bool,
    /// The glob pattern.
    pub pattern: String,
}

impl KeyPattern {
    /// Formats the pattern as a rule of an ACL file.
    pub fn rule(&self) -> String {
        let access = match (self.read, self.write) {
            (true, false) => "%R~",
            (false, true) => "%W~",
            _ => "~",
        };
        format!("{access}{}", self.pattern)
    }

    /// Returns whether this pattern certainly matches every key that `other` matches: both are
    /// equal, or this one has the form `prefix*`, where `prefix` has no wildcards and `other`
    /// begins with it.
    pub(crate) fn covers(&self, other: &[u8]) -> bool {
        let prefix = self.pattern.strip_suffix('*');
        let prefix = prefix.filter(|prefix| !prefix.contains(['*', '?', '[', '\\']));
        self.pattern.as_bytes() == other
            || prefix.is_some_and(|it| other.starts_with(it.as_bytes()))
    }
}

/// A command that is allowed only with this first argument, as in `+select|0`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FirstArgument {
    command: u16,
    argument: String,
}

/// The reason that a user may not run a request, in the order of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AclDenial {
    /// The user may not access a database.
    Database,
    /// The user may not run the command.
    Command,
    /// The user may not access one of the keys.
    Key,
    /// The user may not access one of the channels.
    Channel,
}

/// The part of a request that a user lacks the right for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation<'a> {
    /// The kind of right that is missing.
    pub reason: AclDenial,
    /// The number of keys or channels that precede the denied one in the request.
    position: usize,
    /// The key, the channel, the number of a database, or else the command's name.
    pub object: &'a [u8],
}

impl<'a> Violation<'a> {
    const fn first(reason: AclDenial, object: &'a [u8]) -> Self {
        Self { reason, position: 0, object }
    }
}

/// Checks a request in the database `db`. As in Redis, a denial reports the error of the selector
/// that came closest to allowing the request: the one that failed latest in the order of the
/// checks.
pub fn check<'s, 'a>(
    selectors: impl IntoIterator<Item = &'s Selector>,
    spec: &CommandSpec,
    args: &[&'a [u8]],
    db: Db,
) -> Result<(), Violation<'a>> {
    let mut closest = None;
    for selector in selectors {
        match selector.check(spec, args, db) {
            Ok(()) => return Ok(()),
            Err(violation) => closest = closest.max(Some(violation)),
        }
    }
    Err(closest.unwrap_or_else(|| Violation::first(AclDenial::Command, spec.name.as_bytes())))
}

/// The permissions of a running script, or of a command that lists keys.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Rights {
    selectors: Visibility,
    /// The database that the script has selected.
    db: Db,
}

impl Rights {
    /// Returns the bytes that travel with a script that starts in `db`.
    pub fn encode(selectors: &[&Selector], db: Db) -> Vec<u8> {
        postcard::to_stdvec(&(selectors, db)).expect("plain values can be written to a vector")
    }

    /// Decodes the output of [`Self::encode`]. Trailing bytes are refused: they could hold a
    /// restriction that this release does not know.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (rights, rest) = postcard::take_from_bytes(bytes).ok()?;
        rest.is_empty().then_some(rights)
    }

    /// Checks a command of the script.
    pub fn check(&self, spec: &CommandSpec, args: &[&[u8]]) -> Result<(), AclDenial> {
        check(&self.selectors.0, spec, args, self.db).map_err(|violation| violation.reason)
    }

    /// Returns the encoded reply of a command without the names of keys that may not be read.
    /// Returns `None` if the reply can stay as it is.
    pub fn hide_names(&self, spec: &CommandSpec, reply: &[u8]) -> Option<Vec<u8>> {
        self.selectors.hide_names(spec, self.db, reply)
    }

    /// Updates the selected database if the script's command was a successful `SELECT`, given that
    /// command and its reply.
    pub fn follow_select(&mut self, args: &[&[u8]], reply: &[u8]) {
        if let [name, number] = args
            && name.eq_ignore_ascii_case(b"select")
            && reply.ends_with(b"+OK\r\n")
        {
            self.db = named_db(number).unwrap_or(self.db);
        }
    }
}

/// Returns the database that an argument names. Accepts every form of the number that any command
/// accepts.
pub(crate) fn named_db(number: &[u8]) -> Option<Db> {
    let number: i64 = str::from_utf8(number).ok()?.parse().ok()?;
    Db::from_number(u8::try_from(number).ok()?)
}

/// One set of permissions. The default allows no command, key or channel, and every database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selector {
    commands: CommandSet,
    first_arguments: Vec<FirstArgument>,
    /// Whether every key is allowed.
    pub all_keys: bool,
    /// The patterns of the allowed keys.
    pub keys: Vec<KeyPattern>,
    /// Whether every channel is allowed.
    pub all_channels: bool,
    /// The patterns of the allowed channels.
    pub channels: Vec<String>,
    /// The numbers of the allowed databases; `None` allows all.
    pub databases: Option<Vec<u32>>,
}

impl Selector {
    /// Returns a selector that allows everything.
    pub fn unrestricted() -> Self {
        Self { commands: CommandSet::all(), all_keys: true, all_channels: true, ..Self::default() }
    }

    /// Returns whether the selector allows everything, so that no check is needed.
    pub fn is_unrestricted(&self) -> bool {
        self.all_keys
            && self.all_channels
            && self.databases.is_none()
            && self.commands == CommandSet::all()
    }

    /// Allows or denies every command.
    pub fn put_all_commands(&mut self, allowed: bool) {
        self.commands = if allowed { CommandSet::all() } else { CommandSet::default() };
        self.first_arguments.clear();
    }

    /// Allows or denies a command with any arguments, or a subcommand.
    pub fn put_command(&mut self, spec: &CommandSpec, allowed: bool) {
        self.commands.put(spec, allowed);
        // A user whose rules name each command of an export keeps the right to make one.
        if spec.id == Id::Scan {
            self.commands.put(Id::DumpScan.spec(), allowed);
            self.commands.put(Id::DbList.spec(), allowed);
        }
        self.first_arguments.retain(|first| first.command != spec.id.wire());
    }

    /// Allows a command if its first argument is `argument`, ignoring ASCII case.
    pub fn allow_first_argument(&mut self, spec: &CommandSpec, argument: &str) {
        let first = FirstArgument { command: spec.id.wire(), argument: argument.to_owned() };
        self.first_arguments.push(first);
    }

    /// Returns whether a channel may be used. If `name` is a pattern, as in `PSUBSCRIBE`, it must
    /// be identical to one of the selector's channel patterns.
    pub(crate) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let fits = |own: &String| {
            if is_pattern { own.as_bytes() == name } else { glob::matches(own.as_bytes(), name) }
        };
        self.all_channels || self.channels.iter().any(fits)
    }

    pub(crate) fn allows_database(&self, db: Db) -> bool {
        self.databases.as_ref().is_none_or(|allowed| allowed.contains(&u32::from(db.get())))
    }

    pub(crate) fn may_read(&self, key: &[u8]) -> bool {
        self.all_keys || self.allows_key(key, &["access"])
    }

    pub(crate) fn reads_all_keys(&self) -> bool {
        self.all_keys || self.keys.iter().any(|it| it.read && it.pattern == "*")
    }

    fn check<'a>(
        &self,
        spec: &CommandSpec,
        args: &[&'a [u8]],
        db: Db,
    ) -> Result<(), Violation<'a>> {
        if let Some(object) = self.forbidden_database(spec, args, db) {
            return Err(Violation::first(AclDenial::Database, object));
        }
        if !self.allows_command(spec, args) {
            return Err(Violation::first(AclDenial::Command, spec.name.as_bytes()));
        }
        self.check_keys(spec, args)?;
        let (channels, are_patterns) = pubsub::channels(spec, args);
        let mut channels = channels.iter().copied().enumerate();
        match channels.find(|(_, name)| !self.allows_channel(name, are_patterns)) {
            Some((position, object)) => {
                Err(Violation { reason: AclDenial::Channel, position, object })
            }
            None => Ok(()),
        }
    }

    fn allows_command(&self, spec: &CommandSpec, args: &[&[u8]]) -> bool {
        let is_given = |first: &FirstArgument| {
            first.command == spec.id.wire()
                && args.get(1).is_some_and(|it| it.eq_ignore_ascii_case(first.argument.as_bytes()))
        };
        // A command that combines others must not bypass a rule that denies one of them.
        let lacks = |parts: &[Id]| !parts.iter().all(|id| self.commands.has(id.spec()));
        if spec.id == Id::DelMatch && lacks(&[Id::Scan, Id::Del])
            || spec.id == Id::DumpScan && lacks(&[Id::Scan, Id::Dump, Id::PExpireTime])
        {
            return false;
        }
        self.commands.has(spec)
            || spec.flags.has(Flags::NO_AUTH)
            || self.first_arguments.iter().any(is_given)
    }

    /// Returns the argument that names a forbidden database, or the command's name if the command
    /// would use a forbidden database without naming it.
    fn forbidden_database<'a>(
        &self,
        spec: &CommandSpec,
        args: &[&'a [u8]],
        db: Db,
    ) -> Option<&'a [u8]> {
        self.databases.as_ref()?;
        let command = args.first().copied().unwrap_or_default();
        let is_forbidden = |db: Db| !self.allows_database(db);
        let uses_selected = matches!(spec.runs, Runs::Script | Runs::Keyspace)
            || spec.id == Id::Watch
            || spec.categories().any(|of| matches!(of, "keyspace" | "read" | "write"));
        // For `COPY`, all arguments after the keys are searched: the only valid number among them
        // is the target database.
        let (numbers, uses_selected) = match spec.name {
            "flushall" => return Some(command),
            "select" | "swapdb" => (args.get(1..), false),
            "move" => (args.get(2..), true),
            "copy" => (args.get(3..), true),
            _ => (None, uses_selected),
        };
        let mut numbers = numbers.unwrap_or_default().iter().copied();
        let named = numbers.find(|number| named_db(number).is_some_and(is_forbidden));
        named.or_else(|| (uses_selected && is_forbidden(db)).then_some(command))
    }

    fn check_keys<'a>(&self, spec: &CommandSpec, args: &[&'a [u8]]) -> Result<(), Violation<'a>> {
        if self.all_keys {
            return Ok(());
        }
        let mut keys = parse::keys(spec, args).zip(parse::accesses(spec, args)).enumerate();
        if let Some((position, (object, _))) =
            keys.find(|(_, (key, access))| !self.allows_key(key, access))
        {
            return Err(Violation { reason: AclDenial::Key, position, object });
        }
        if let (Id::DelMatch, [_, _, pattern, ..]) = (spec.id, args)
            && !self.keys.iter().any(|own| own.write && own.covers(pattern))
        {
            return Err(Violation::first(AclDenial::Key, pattern));
        }
        // Without the hidden names, these replies would claim that there are no more keys.
        let reads_any_key =
            matches!(spec.id, Id::DumpScan | Id::RandomKey | Id::ClusterGetKeysInSlot)
                || parse::reads_other_keys(spec, args);
        if reads_any_key && !self.reads_all_keys() {
            return Err(Violation::first(AclDenial::Key, b"*"));
        }
        Ok(())
    }

    /// Returns whether one of the selector's patterns allows, by itself, all kinds of access to a
    /// key that `access` lists. A command that neither reads nor changes a value, such as `EXISTS`,
    /// needs a pattern of any kind.
    fn allows_key(&self, key: &[u8], access: &[&str]) -> bool {
        let reads = access.contains(&"access");
        let writes = ["update", "insert", "delete"].iter().any(|word| access.contains(word));
        access.contains(&"not_key")
            || self.keys.iter().any(|pattern| {
                (pattern.read || !reads)
                    && (pattern.write || !writes)
                    && glob::matches(pattern.pattern.as_bytes(), key)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_of_sort_needs_the_right_to_read_all_keys() {
        let check = |pattern: &str, line: &str| {
            let keys = vec![KeyPattern { read: true, write: false, pattern: pattern.to_owned() }];
            let selector = Selector { commands: CommandSet::all(), keys, ..Selector::default() };
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            selector.check(Id::SortRo.spec(), &args, Db::default()).map_err(|it| it.reason)
        };
        assert_eq!(check("own*", "sort_ro own by nosort get #"), Ok(()));
        assert_eq!(check("own*", "sort_ro own by secret*"), Err(AclDenial::Key));
        assert_eq!(check("own*", "sort_ro own get # get secret*"), Err(AclDenial::Key));
        assert_eq!(check("*", "sort_ro own get secret*"), Ok(()));
    }

    #[test]
    fn deleting_by_pattern_needs_the_right_to_delete_every_possible_match() {
        let selector = |rule: &str| {
            let keys = vec![KeyPattern { read: false, write: true, pattern: rule.to_owned() }];
            Selector { commands: CommandSet::all(), keys, ..Selector::default() }
        };
        let check = |selector: &Selector, pattern: &str| {
            let args: [&[u8]; 3] = [b"delmatch", b"0", pattern.as_bytes()];
            selector.check(Id::DelMatch.spec(), &args, Db::default()).map_err(|it| it.reason)
        };
        for (rule, pattern) in [("app:*", "app:page:*"), ("*", "?"), ("*:tmp", "*:tmp")] {
            assert_eq!(check(&selector(rule), pattern), Ok(()), "{rule} {pattern}");
        }
        for (rule, pattern) in
            [("app:*", "app*"), ("a?", "a*"), ("a\\*", "a\\b*"), ("[a*", "[a*b]*")]
        {
            assert_eq!(check(&selector(rule), pattern), Err(AclDenial::Key), "{rule} {pattern}");
        }
        for denied in [Id::Del, Id::Scan, Id::DelMatch] {
            let mut selector = selector("*");
            selector.put_command(denied.spec(), false);
            assert_eq!(check(&selector, "a*"), Err(AclDenial::Command));
        }
        let elsewhere = Selector { databases: Some(vec![1]), ..selector("*") };
        assert_eq!(check(&elsewhere, "a*"), Err(AclDenial::Database));
    }

    #[test]
    fn the_right_to_each_command_that_a_script_can_call_travels() {
        let bytes = Rights::encode(&[&Selector::unrestricted()], Db::default());
        let commands = Rights::decode(&bytes).unwrap().selectors.0.remove(0).commands;
        for spec in
            table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands))
        {
            assert!(commands.has(spec) || spec.flags.has(Flags::NOSCRIPT), "{}", spec.name);
        }
    }

    /// Nodes of different releases exchange these bytes, so they must never change.
    #[test]
    fn rights_travel_as_these_bytes() {
        let mut selector = Selector::default();
        selector.put_command(Id::Get.spec(), true);
        selector.put_command(Id::HSet.spec(), true);
        selector.allow_first_argument(Id::Select.spec(), "0");
        selector.keys.push(KeyPattern { read: true, write: false, pattern: "a*".to_owned() });
        selector.channels.push("c".to_owned());
        selector.databases = Some(vec![2]);
        let db = Db::new(3).unwrap();
        let bytes = b"\x01\x07\x02\0\0\0\0\0\x80\x80\x04\x01\x69\x010\
                      \0\x01\x01\0\x02a*\0\x01\x01c\x01\x01\x02\x03";
        assert_eq!(Rights::encode(&[&selector], db), bytes);
        assert_eq!(
            Rights::decode(bytes),
            Some(Rights { selectors: Visibility(vec![selector]), db })
        );
        for damaged in [&b""[..], b"eval", &bytes[..bytes.len() - 1], &[bytes, &b"\0"[..]].concat()]
        {
            assert_eq!(Rights::decode(damaged), None, "{damaged:?}");
        }
    }
}
