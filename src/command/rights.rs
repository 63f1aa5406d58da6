//! A user's permissions for commands, keys and channels.
//!
//! The front end checks each request against these rights. They also travel with a script (see
//! [`restricted_script`](super::restricted_script)), so their encoding is part of the protocol
//! between nodes.

use serde::{Deserialize, Serialize};

use crate::command::table::{self, parse};
use crate::command::{CommandSpec, glob, pubsub};

/// A set of commands and subcommands, with one bit for each command number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommandSet(Vec<u64>);

impl CommandSet {
    /// Returns the set of all commands.
    pub(crate) fn all() -> Self {
        let mut set = Self::default();
        for row in table::ROWS {
            set.put(row, true);
        }
        set
    }

    /// Adds or removes a command with its subcommands, or a single subcommand.
    pub(crate) fn put(&mut self, row: &CommandSpec, allowed: bool) {
        for row in std::iter::once(row).chain(row.subcommands) {
            let number = usize::from(row.id.wire());
            if allowed && self.0.len() <= number / 64 {
                self.0.resize(number / 64 + 1, 0);
            }
            if let Some(word) = self.0.get_mut(number / 64) {
                let bit = 1 << (number % 64);
                *word = if allowed { *word | bit } else { *word & !bit };
            }
        }
    }

    fn has(&self, row: &CommandSpec) -> bool {
        let number = usize::from(row.id.wire());
        self.0.get(number / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

/// Keys that may be read, written, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyPattern {
    pub(crate) read: bool,
    pub(crate) write: bool,
    pub(crate) pattern: String,
}

impl KeyPattern {
    /// Formats the pattern as a rule of an ACL file.
    pub(crate) fn rule(&self) -> String {
        let access = match (self.read, self.write) {
            (true, false) => "%R~",
            (false, true) => "%W~",
            _ => "~",
        };
        format!("{access}{}", self.pattern)
    }
}

/// The reason that a user may not run a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclDenial {
    /// The user may not run the command.
    Command,
    /// The user may not access one of the keys.
    Key,
    /// The user may not access one of the channels.
    Channel,
}

/// A user's permissions. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rights {
    pub(crate) commands: CommandSet,
    pub(crate) all_keys: bool,
    pub(crate) keys: Vec<KeyPattern>,
    pub(crate) all_channels: bool,
    pub(crate) channels: Vec<String>,
}

impl Rights {
    /// Returns rights that allow everything.
    pub(crate) fn unrestricted() -> Self {
        Self { commands: CommandSet::all(), all_keys: true, all_channels: true, ..Self::default() }
    }

    /// Returns whether the rights allow everything, so that no check is needed.
    pub(crate) fn are_unrestricted(&self) -> bool {
        self.all_keys && self.all_channels && self.commands == CommandSet::all()
    }

    /// Returns the bytes that travel with a script.
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("plain values can be written to a vector")
    }

    /// Decodes the output of [`Self::encode`]. Trailing bytes are refused: they could hold a
    /// restriction that this release does not know.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (rights, rest) = postcard::take_from_bytes(bytes).ok()?;
        rest.is_empty().then_some(rights)
    }

    /// Checks the command, keys and channels of a request. Commands that may run before a login
    /// need no right, so the caller does not check them.
    pub(crate) fn check(&self, row: &CommandSpec, args: &[&[u8]]) -> Result<(), AclDenial> {
        if !self.commands.has(row) {
            return Err(AclDenial::Command);
        }
        self.check_keys(row, args)?;
        let (channels, are_patterns) = pubsub::channels(row, args);
        let may = |name: &&[u8]| self.allows_channel(name, are_patterns);
        if channels.iter().all(may) { Ok(()) } else { Err(AclDenial::Channel) }
    }

    /// Returns whether a channel may be used. A pattern must be one of the user's own.
    pub(crate) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let fits = |own: &String| {
            if is_pattern { own.as_bytes() == name } else { glob::matches(own.as_bytes(), name) }
        };
        self.all_channels || self.channels.iter().any(fits)
    }

    fn check_keys(&self, row: &CommandSpec, args: &[&[u8]]) -> Result<(), AclDenial> {
        if self.all_keys {
            return Ok(());
        }
        let reads_all = |pattern: &KeyPattern| pattern.read && pattern.pattern == "*";
        if parse::reads_other_keys(row, args) && !self.keys.iter().any(reads_all) {
            return Err(AclDenial::Key);
        }
        let mut keys = parse::keys(row, args).zip(parse::accesses(row, args));
        if keys.all(|(key, access)| self.allows_key(key, access)) {
            Ok(())
        } else {
            Err(AclDenial::Key)
        }
    }

    /// Returns whether a single pattern allows every access to a key. A command that neither reads
    /// nor changes a value, such as `EXISTS`, needs a pattern of any kind.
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
    use crate::command::Id;

    #[test]
    fn a_pattern_of_sort_needs_the_right_to_read_all_keys() {
        let check = |pattern: &str, line: &str| {
            let keys = vec![KeyPattern { read: true, write: false, pattern: pattern.to_owned() }];
            let rights = Rights { commands: CommandSet::all(), keys, ..Rights::default() };
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            rights.check(Id::SortRo.row(), &args)
        };
        assert_eq!(check("own*", "sort_ro own by nosort get #"), Ok(()));
        assert_eq!(check("own*", "sort_ro own by secret*"), Err(AclDenial::Key));
        assert_eq!(check("own*", "sort_ro own get # get secret*"), Err(AclDenial::Key));
        assert_eq!(check("*", "sort_ro own get secret*"), Ok(()));
    }

    /// Nodes of different releases exchange these bytes, so they must never change.
    #[test]
    fn rights_travel_as_these_bytes() {
        let mut rights = Rights::default();
        rights.commands.put(Id::Get.row(), true);
        rights.commands.put(Id::HSet.row(), true);
        rights.keys.push(KeyPattern { read: true, write: false, pattern: "a*".to_owned() });
        rights.channels.push("c".to_owned());
        let bytes = b"\x07\x02\0\0\0\0\0\x80\x80\x04\0\x01\x01\0\x02a*\0\x01\x01c";
        assert_eq!(rights.encode(), bytes);
        assert_eq!(Rights::decode(bytes), Some(rights));
        for damaged in [&b""[..], b"eval", &bytes[..bytes.len() - 1], &[bytes, &b"\0"[..]].concat()]
        {
            assert_eq!(Rights::decode(damaged), None, "{damaged:?}");
        }
    }
}
