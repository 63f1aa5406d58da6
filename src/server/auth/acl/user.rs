//! One user, built by applying the rules of a Redis ACL file in order.

use std::sync::Arc;

use crate::command::rights::{AclDenial, CommandSet, KeyPattern, Rights};
use crate::command::{CommandSpec, table};
use crate::limits::{PASSWORDS_MAX, PATTERN_MAX};
use crate::server::auth::password::{PasswordHash, Passwords};

/// The user of a connection that has not logged in as another.
pub(in crate::server) const DEFAULT: &str = "default";

/// Categories that Redis knows; some have no command here.
pub(in crate::server) const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// Commands that files written for Redis often deny, and that may not exist here. Any other unknown
/// name is refused, because a misspelt denial would leave the command allowed.
const ONLY_IN_REDIS: &[&str] = &[
    "bgrewriteaof",
    "bgsave",
    "debug",
    "failover",
    "fcall",
    "fcall_ro",
    "function",
    "migrate",
    "module",
    "pfdebug",
    "pfselftest",
    "psync",
    "replconf",
    "replicaof",
    "save",
    "shutdown",
    "slaveof",
    "sync",
];

/// A user with its passwords and rights.
#[derive(Clone, Debug)]
pub(crate) struct User {
    pub(super) name: Arc<str>,
    pub(super) is_on: bool,
    /// Whether any password is accepted.
    pub(super) needs_no_password: bool,
    pub(in crate::server) passwords: Vec<PasswordHash>,
    rights: Rights,
    /// Whether the command rules start from `+@all`.
    all_commands: bool,
    /// The command rules after that, in the syntax of an ACL file.
    command_rules: Vec<String>,
}

impl User {
    /// Creates a user that has no rights and cannot log in.
    pub(super) fn nobody(name: &str) -> Self {
        Self {
            name: name.into(),
            is_on: false,
            needs_no_password: false,
            passwords: Vec::new(),
            rights: Rights::default(),
            all_commands: false,
            command_rules: Vec::new(),
        }
    }

    /// Creates the user `default` for when no ACL file defines it. It has all rights, and needs one
    /// of `passwords`, if given.
    pub(super) fn default_with(passwords: Option<Passwords>) -> Self {
        Self {
            is_on: true,
            needs_no_password: passwords.is_none(),
            passwords: passwords.map(|known| known.0).unwrap_or_default(),
            rights: Rights::unrestricted(),
            all_commands: true,
            ..Self::nobody(DEFAULT)
        }
    }

    /// Returns whether the user needs no login.
    pub(in crate::server) const fn is_open(&self) -> bool {
        self.is_on && self.needs_no_password
    }

    /// Returns whether the user may log in.
    pub(in crate::server) const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns whether the user has all rights.
    pub(in crate::server) fn is_unrestricted(&self) -> bool {
        self.rights.are_unrestricted()
    }

    /// Returns the user's name.
    pub(in crate::server) fn name(&self) -> &str {
        &self.name
    }

    /// Checks whether the user may run a request.
    pub(in crate::server) fn check(
        &self,
        row: &CommandSpec,
        args: &[&[u8]],
    ) -> Result<(), AclDenial> {
        self.rights.check(row, args)
    }

    /// Returns whether the user may subscribe or publish to a channel. A pattern must equal one of
    /// the user's own patterns.
    pub(in crate::server) fn may_use_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.rights.allows_channel(name, is_pattern)
    }

    /// Returns the user's rights in the encoding that is sent with a script.
    pub(in crate::server) fn encoded_rights(&self) -> Vec<u8> {
        self.rights.encode()
    }

    /// Returns the user's flags under their Redis names.
    pub(in crate::server) fn flags(&self) -> impl Iterator<Item = &'static str> {
        let on = if self.is_on { "on" } else { "off" };
        std::iter::once(on).chain(self.needs_no_password.then_some("nopass"))
    }

    /// Returns the user's command rules.
    pub(in crate::server) fn commands_text(&self) -> String {
        let first = if self.all_commands { "+@all" } else { "-@all" };
        let rules = self.command_rules.iter().map(String::as_str);
        std::iter::once(first).chain(rules).collect::<Vec<_>>().join(" ")
    }

    /// Returns the user's key rules.
    pub(in crate::server) fn keys_text(&self) -> String {
        if self.rights.all_keys {
            return "~*".to_owned();
        }
        self.rights.keys.iter().map(KeyPattern::rule).collect::<Vec<_>>().join(" ")
    }

    /// Returns the user's channel rules.
    pub(in crate::server) fn channels_text(&self) -> String {
        if self.rights.all_channels {
            return "&*".to_owned();
        }
        self.rights.channels.iter().map(|name| format!("&{name}")).collect::<Vec<_>>().join(" ")
    }

    /// Formats the user as a line of an ACL file.
    pub(in crate::server) fn line(&self) -> String {
        let mut words = vec!["user".to_owned(), self.name.to_string()];
        words.extend(self.flags().map(str::to_owned));
        words.extend(self.passwords.iter().map(|hash| format!("#{}", hash.to_hex())));
        words.push(self.keys_text());
        words.extend((!self.rights.all_channels).then(|| "resetchannels".to_owned()));
        words.extend([self.channels_text(), self.commands_text()]);
        words.retain(|word| !word.is_empty());
        words.join(" ")
    }

    /// Applies one rule. The error describes why the rule is invalid.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), String> {
        match rule.to_ascii_lowercase().as_str() {
            "on" => self.is_on = true,
            "off" => self.is_on = false,
            "nopass" => {
                self.needs_no_password = true;
                self.passwords.clear();
            }
            "resetpass" => {
                self.needs_no_password = false;
                self.passwords.clear();
            }
            "allkeys" | "~*" => {
                self.rights.all_keys = true;
                self.rights.keys.clear();
            }
            "resetkeys" => {
                self.rights.all_keys = false;
                self.rights.keys.clear();
            }
            "allchannels" | "&*" => {
                self.rights.all_channels = true;
                self.rights.channels.clear();
            }
            "resetchannels" => {
                self.rights.all_channels = false;
                self.rights.channels.clear();
            }
            "allcommands" | "+@all" => self.put_all_commands(true),
            "nocommands" | "-@all" => self.put_all_commands(false),
            "reset" => *self = Self::nobody(&self.name),
            // Redis and Valkey write these into their own files; they change nothing here.
            "sanitize-payload" | "skip-sanitize-payload" | "alldbs" => {}
            "#" => return Err("begins a comment, which needs a line of its own".to_owned()),
            "clearselectors" => return Err(NO_SELECTORS.to_owned()),
            _ => return self.apply_with_value(rule),
        }
        Ok(())
    }

    /// Applies a rule that consists of a prefix character and a value.
    fn apply_with_value(&mut self, rule: &str) -> Result<(), String> {
        let mut letters = rule.chars();
        let sign = letters.next().unwrap_or(' ');
        let value = letters.as_str();
        match sign {
            '>' => self.add_password(PasswordHash::of(value.as_bytes())),
            '<' => self.remove_password(&PasswordHash::of(value.as_bytes())),
            '#' => self.add_password(PasswordHash::from_hex(value).ok_or(BAD_HASH)?),
            '!' => self.remove_password(&PasswordHash::from_hex(value).ok_or(BAD_HASH)?),
            '~' => self.add_keys(true, true, value),
            '%' => {
                let (access, pattern) = value.split_once('~').ok_or(BAD_ACCESS)?;
                match access.to_ascii_lowercase().as_str() {
                    "r" => self.add_keys(true, false, pattern),
                    "w" => self.add_keys(false, true, pattern),
                    "rw" | "wr" => self.add_keys(true, true, pattern),
                    _ => Err(BAD_ACCESS.to_owned()),
                }
            }
            '&' if self.rights.all_channels => Err(after_all("channels")),
            '&' if value.len() > PATTERN_MAX => {
                Err(format!("has a pattern of more than {PATTERN_MAX} bytes"))
            }
            '&' => {
                self.rights.channels.push(value.to_owned());
                Ok(())
            }
            '+' => self.put_commands(value, true),
            '-' => self.put_commands(value, false),
            '(' => Err(NO_SELECTORS.to_owned()),
            _ => Err("is no rule".to_owned()),
        }
    }

    fn add_password(&mut self, hash: PasswordHash) -> Result<(), String> {
        self.needs_no_password = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
        if self.passwords.len() > PASSWORDS_MAX {
            return Err(format!("is one password too many: a user has at most {PASSWORDS_MAX}"));
        }
        Ok(())
    }

    fn remove_password(&mut self, hash: &PasswordHash) -> Result<(), String> {
        let at = self.passwords.iter().position(|known| known == hash);
        let at = at.ok_or("removes a password that the user does not have")?;
        self.passwords.remove(at);
        Ok(())
    }

    fn add_keys(&mut self, read: bool, write: bool, pattern: &str) -> Result<(), String> {
        if self.rights.all_keys {
            return Err(after_all("keys"));
        }
        if pattern.len() > PATTERN_MAX {
            return Err(format!("has a pattern of more than {PATTERN_MAX} bytes"));
        }
        let pattern = KeyPattern { read, write, pattern: pattern.to_owned() };
        if !self.rights.keys.contains(&pattern) {
            self.rights.keys.push(pattern);
        }
        Ok(())
    }

    fn put_all_commands(&mut self, allowed: bool) {
        self.all_commands = allowed;
        self.command_rules.clear();
        self.rights.commands = if allowed { CommandSet::all() } else { CommandSet::default() };
    }

    fn put_commands(&mut self, value: &str, allowed: bool) -> Result<(), String> {
        let name = value.to_ascii_lowercase();
        if let Some(category) = name.strip_prefix('@') {
            if !CATEGORIES.contains(&category) {
                return Err("names a category that does not exist".to_owned());
            }
            for row in table::ROWS {
                let is_in = |row: &CommandSpec| row.categories().any(|of| of == category);
                std::iter::once(row)
                    .chain(row.subcommands)
                    .filter(|row| is_in(row))
                    .for_each(|row| self.rights.commands.put(row, allowed));
            }
        } else {
            match find(&name) {
                Ok(row) => self.rights.commands.put(row, allowed),
                Err(_) if !allowed && ONLY_IN_REDIS.contains(&name.as_str()) => {}
                Err(error) => return Err(error),
            }
        }
        // A rule replaces earlier rules for the same name. A rule for a command also replaces those
        // for its subcommands.
        let below = format!("{name}|");
        self.command_rules.retain(|rule| {
            let earlier = rule.get(1..).unwrap_or_default();
            earlier != name && !earlier.starts_with(&below)
        });
        self.command_rules.push(format!("{}{name}", if allowed { '+' } else { '-' }));
        Ok(())
    }
}

/// Looks up the command or subcommand that a rule names.
fn find(name: &str) -> Result<&'static CommandSpec, String> {
    let (command, sub) = match name.split_once('|') {
        Some((command, sub)) => (command, Some(sub)),
        None => (name, None),
    };
    let row = table::lookup(command.as_bytes());
    let row = row.ok_or("names a command that does not exist here")?;
    match sub {
        None => Ok(row),
        Some(_) if row.subcommands.is_empty() => {
            Err("names an argument: rules tell commands and subcommands apart only".to_owned())
        }
        Some(sub) => {
            let found = table::lookup_subcommand(row, sub.as_bytes());
            found.ok_or_else(|| "names a subcommand that does not exist here".to_owned())
        }
    }
}

fn after_all(what: &str) -> String {
    format!("comes after a rule that allows all {what}: write reset{what} before it")
}

const BAD_HASH: &str = "is not a # or ! with the 64 hex digits, in lower case, of a SHA-256";
const BAD_ACCESS: &str = "is not one of %R~pattern, %W~pattern and %RW~pattern";
const NO_SELECTORS: &str = "is about selectors, which do not exist here";
