//! The keys and commands that a user may learn of without naming them.
//!
//! A name often holds a session id or an address. So a user learns only the names of keys that it
//! may read, whether from a listing, a notification, an invalidation or a monitor.

use chickadee_base::resp::{Encoder, Proto, Reply};
use chickadee_base::types::Db;

use crate::rights::{KeyPattern, Selector, named_db};
use crate::table::parse;
use crate::{CommandSpec, Id, Runs, pubsub};

/// The selectors of a user, of which only the keys, channels and databases count. The default shows
/// nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Visibility(pub(crate) Vec<Selector>);

impl Visibility {
    /// Collects the selectors of a user.
    pub fn of<'s>(selectors: impl Iterator<Item = &'s Selector>) -> Self {
        Self(selectors.cloned().collect())
    }

    /// Returns the bytes that travel to another node.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("plain values can be written to a vector")
    }

    /// Decodes the output of [`Self::encode`]. Any other bytes show nothing.
    pub fn decode(bytes: &[u8]) -> Self {
        postcard::from_bytes(bytes).unwrap_or_default()
    }

    /// Returns whether the user may read a key.
    pub fn shows_key(&self, db: Db, name: &[u8]) -> bool {
        self.0.iter().any(|it| it.allows_database(db) && it.may_read(name))
    }

    /// Returns whether the user may read a key of this name in some database.
    pub fn shows_name(&self, name: &[u8]) -> bool {
        self.0.iter().any(|it| it.may_read(name))
    }

    /// Returns whether the user may read every key of every database.
    pub fn shows_all_keys(&self) -> bool {
        self.0.iter().any(|it| it.databases.is_none() && it.reads_all_keys())
    }

    /// Returns whether the user may see another client's command with its arguments.
    pub fn shows_command(&self, spec: &CommandSpec, args: &[&[u8]], db: Db) -> bool {
        let (channels, are_patterns) = pubsub::channels(spec, args);
        let shows_channel =
            |name: &&[u8]| self.0.iter().any(|it| it.allows_channel(name, are_patterns));
        // Any argument of a script, or of a command without keys, may be a name or a pattern.
        let names_all_keys = spec.runs != Runs::Script
            && !parse::reads_other_keys(spec, args)
            && parse::keys(spec, args).next().is_some();
        channels.iter().all(shows_channel)
            && (self.0.iter().any(|it| it.allows_database(db) && it.reads_all_keys())
                || names_all_keys && parse::keys(spec, args).all(|name| self.shows_key(db, name)))
    }

    /// Returns whether this certainly shows every key that `other` shows.
    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|theirs| {
            let has_databases = |own: &&Selector| match (&own.databases, &theirs.databases) {
                (None, _) => true,
                (Some(own), theirs) => {
                    theirs.as_ref().is_some_and(|it| it.iter().all(|db| own.contains(db)))
                }
            };
            let shows = |pattern: &str| {
                let covers = |own: &KeyPattern| own.read && own.covers(pattern.as_bytes());
                let mut candidates = self.0.iter().filter(has_databases);
                candidates.any(|own| own.all_keys || own.keys.iter().any(covers))
            };
            (!theirs.all_keys || shows("*"))
                && theirs.keys.iter().all(|it| !it.read || shows(&it.pattern))
        })
    }

    /// Returns the encoded reply of a command in `db` without the hidden names. Returns `None` if
    /// the reply can stay as it is.
    pub(crate) fn hide_names(&self, spec: &CommandSpec, db: Db, reply: &[u8]) -> Option<Vec<u8>> {
        if !lists_names(spec) || self.shows_all_keys() {
            return None;
        }
        let (mut shown, _) = Reply::decode(reply).ok()??;
        let keep_keys = |names: &mut Vec<Reply>| {
            names.retain(|it| matches!(it, Reply::Bulk(name) if self.shows_key(db, name)));
        };
        match (spec.id, &mut shown) {
            (Id::Keys, Reply::Array(names)) => keep_keys(names),
            (Id::Scan, Reply::Array(parts)) => {
                let [_cursor, Reply::Array(names)] = &mut **parts else { return None };
                keep_keys(names);
            }
            (Id::PubSubChannels, Reply::Array(names)) => {
                names.retain(|it| matches!(it, Reply::Bulk(name) if !self.hides_key_in(name)));
            }
            (Id::FunctionStats, stats) => {
                let running = field(stats, b"running_script")?;
                let Reply::Array(command) = field(running, b"command")? else { return None };
                // The command and the name of the function stay.
                command.truncate(2);
            }
            _ => return None,
        }
        // Only maps differ between the protocols here.
        let proto = if matches!(shown, Reply::Map(_)) { Proto::Resp3 } else { Proto::Resp2 };
        let mut out = Vec::new();
        Encoder::new(&mut out, proto).reply(&shown);
        Some(out)
    }

    /// Returns whether a channel is that of the notifications of a hidden key.
    fn hides_key_in(&self, channel: &[u8]) -> bool {
        let Some(rest) = channel.strip_prefix(b"__keyspace@") else { return false };
        let (number, rest) =
            rest.split_at(rest.iter().take_while(|it| it.is_ascii_digit()).count());
        let key = named_db(number).zip(rest.strip_prefix(b"__:"));
        key.is_some_and(|(db, name)| !self.shows_key(db, name))
    }
}

/// Returns whether a command's reply names keys, and omits those that its user may not read.
pub const fn lists_names(spec: &CommandSpec) -> bool {
    matches!(spec.id, Id::Keys | Id::Scan | Id::PubSubChannels | Id::FunctionStats)
}

/// Returns a value of a map in either protocol.
fn field<'r>(map: &'r mut Reply, name: &[u8]) -> Option<&'r mut Reply> {
    let is_name = |key: &Reply| matches!(key, Reply::Bulk(key) if key == name);
    match map {
        Reply::Map(pairs) => pairs.iter_mut().find(|(key, _)| is_name(key)).map(|(_, value)| value),
        Reply::Array(parts) => parts.chunks_exact_mut(2).find(|it| is_name(&it[0]))?.last_mut(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(patterns: &[&str], databases: Option<&[u32]>) -> Visibility {
        let pattern =
            |it: &&str| KeyPattern { read: true, write: false, pattern: (*it).to_owned() };
        let mut selector = Selector::default();
        selector.keys = patterns.iter().map(pattern).collect();
        selector.databases = databases.map(<[u32]>::to_vec);
        Visibility(vec![selector])
    }

    #[test]
    fn wider_rights_include_narrower_ones() {
        let ascending = [
            Visibility::default(),
            reader(&["app:1:*"], Some(&[1])),
            reader(&["app:*"], Some(&[1])),
            reader(&["app:*"], Some(&[0, 1])),
            reader(&["app:*"], None),
            reader(&["other", "app:*"], None),
            Visibility(vec![Selector::unrestricted()]),
        ];
        for (rank, own) in ascending.iter().enumerate() {
            for (other_rank, other) in ascending.iter().enumerate() {
                assert_eq!(own.includes(other), rank >= other_rank, "{own:?} {other:?}");
            }
        }
    }

    #[test]
    fn a_running_function_is_shown_without_its_arguments() {
        for proto in [Proto::Resp2, Proto::Resp3] {
            let stats = |words: &[&str]| {
                let command = Reply::Array(words.iter().copied().map(Reply::bulk).collect());
                let running = Reply::Map(vec![(Reply::bulk("command"), command)]);
                let mut out = Vec::new();
                Encoder::new(&mut out, proto)
                    .reply(&Reply::Map(vec![(Reply::bulk("running_script"), running)]));
                out
            };
            let whole = stats(&["fcall", "f", "1", "hidden"]);
            let shown =
                reader(&["a*"], None).hide_names(Id::FunctionStats.spec(), Db::default(), &whole);
            assert_eq!(shown, Some(stats(&["fcall", "f"])));
        }
    }

    #[test]
    fn a_command_is_shown_only_if_it_can_name_no_hidden_key() {
        let shows = |line: &str, db| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let spec = parse::resolve(&args).unwrap();
            reader(&["a*"], Some(&[0])).shows_command(spec, &args, Db::new(db).unwrap())
        };
        assert!(shows("mget a1 a2", 0) && !shows("mget a1 a2", 1));
        for line in ["mget a1 b", "keys b*", "eval x 1 a b", "sort a by b*", "publish c text"] {
            assert!(!shows(line, 0), "{line}");
        }
    }
}
