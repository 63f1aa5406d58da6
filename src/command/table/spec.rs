//! The static description of a command: [`CommandSpec`] and the types of its fields.

use chickadee_base::resp::errors;
use chickadee_base::types::level::{FIRST_LEVEL, OLDEST_LEVEL};

use crate::call::Function;
use crate::table::Id;

/// The description of a command or subcommand: one row of the command table.
#[derive(Debug)]
pub struct CommandSpec {
    /// The command's identifier.
    pub id: Id,
    /// The name in lower case. A subcommand is named `container|subcommand`.
    pub name: &'static str,
    /// The number of arguments, including the name (both names for a subcommand). A negative number
    /// -N means at least N.
    pub arity: i8,
    /// The command's flags and ACL categories.
    pub flags: Flags,
    /// The positions of its keys.
    pub keys: Keys,
    /// The route: where the command runs.
    pub runs: Runs,
    /// The implementation, for a command that runs at the slot of its keys.
    pub function: Option<Function>,
    /// The lowest cluster level at which it may run.
    pub level: u16,
    /// The Redis version that introduced the command.
    pub since: &'static str,
    /// The group in which the command reference lists it.
    pub group: Group,
    /// A one-sentence description, for `COMMAND DOCS`.
    pub summary: &'static str,
    /// The command tips that `COMMAND` reports, for clients that split commands themselves.
    pub tips: &'static [&'static str],
    /// The subcommands. Empty unless the command is a container.
    pub subcommands: &'static [Self],
}

/// The size of each cluster level's range of command numbers. Level 9 starts at 8000.
pub(super) const NUMBERS_PER_LEVEL: u16 = 1000;

/// Returns the cluster level that a command needs. A command that involves no other node runs at
/// every level.
pub(crate) const fn level_of(number: u16, runs: Runs) -> u16 {
    match runs {
        Runs::Connection | Runs::Node => FIRST_LEVEL,
        _ => FIRST_LEVEL + number / NUMBERS_PER_LEVEL,
    }
}

/// Adds [`Flags::COUNTED`] to the flags of a command that only reads keys.
pub(crate) const fn flags_of(id: Id, flags: Flags, runs: Runs) -> Flags {
    let is_counted = flags.has(Flags::READONLY)
        && !flags.has(Flags::BLOCKING)
        && !matches!(id, Id::MemoryUsage)
        && matches!(runs, Runs::Slot | Runs::FanOut(_));
    if is_counted { flags.with(Flags::COUNTED) } else { flags }
}

impl CommandSpec {
    /// Returns the error for a client if the cluster's level is too low for the command.
    pub fn check_level(&self, cluster: impl FnOnce() -> u16) -> Result<(), String> {
        if self.level <= OLDEST_LEVEL {
            return Ok(());
        }
        match cluster() {
            level if level < self.level => Err(errors::needs_level(self.name, self.level, level)),
            _ => Ok(()),
        }
    }

    /// Returns whether the command accepts this many arguments, including its name.
    pub fn accepts(&self, args: usize) -> bool {
        let least = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { args >= least } else { args == least }
    }

    /// Returns whether the command may change data.
    pub const fn is_write(&self) -> bool {
        self.flags.has(Flags::WRITE)
            || matches!(self.id, Id::Exec)
            || matches!(self.runs, Runs::Script)
    }

    /// Returns whether a script may call the command. The table has the flags of Redis 7.0, which
    /// marks some blocking commands and `WAIT` as `NOSCRIPT`. As in Redis 7.2, a script may call
    /// them anyway, and they return without waiting.
    pub const fn is_allowed_in_scripts(&self) -> bool {
        !self.flags.has(Flags::NOSCRIPT)
            || self.flags.has(Flags::BLOCKING)
            || matches!(self.id, Id::Wait)
    }

    /// Returns whether the command is a write with `RW` access to its first key, so that it may
    /// modify an existing value. That includes `SET`, although it replaces the value. Commands that
    /// delete data from the value, such as `HDEL`, do not count.
    pub fn edits(&self) -> bool {
        let access = self.keys.access;
        self.is_write() && access.contains(&"RW") && !access.contains(&"delete")
    }

    /// Returns whether the command may take much longer than its request size suggests, because it
    /// extends a value, and must copy all of it if its allocation has no spare capacity.
    pub const fn lengthens(&self) -> bool {
        matches!(self.id, Id::Append | Id::SetRange)
    }

    /// Returns whether the command uses no keys, but its reply may wait for the other nodes.
    pub const fn waits_for_nodes(&self) -> bool {
        matches!(
            self.id,
            Id::ConfigSet
                | Id::Save
                | Id::BgSave
                | Id::ClientList
                | Id::ClientKill
                | Id::ClientUnblock
                | Id::ClientPause
                | Id::ClientUnpause
                | Id::Monitor
                | Id::AclLoad
                | Id::AclSetUser
                | Id::AclDelUser
        )
    }

    /// Returns whether the command must be refused when the memory budget is exhausted and nothing
    /// can be evicted.
    pub const fn needs_memory(&self) -> bool {
        self.flags.has(Flags::DENYOOM)
    }

    /// Returns the last part of the name: `id` for `client|id`.
    pub fn last_name(&self) -> &'static str {
        self.name.rsplit('|').next().unwrap_or(self.name)
    }

    /// Returns the ACL categories, without the `@`, in the order in which Redis lists them.
    pub fn categories(&self) -> impl Iterator<Item = &'static str> {
        let flags = self.flags;
        let runs_script = self.runs == Runs::Script;
        [
            ("keyspace", flags.has(Flags::KEYSPACE)),
            ("read", flags.has(Flags::READONLY) && !runs_script),
            ("write", flags.has(Flags::WRITE)),
            ("set", flags.has(Flags::SET)),
            ("sortedset", flags.has(Flags::SORTED_SET)),
            ("list", flags.has(Flags::LIST)),
            ("hash", flags.has(Flags::HASH)),
            ("string", flags.has(Flags::STRING)),
            ("bitmap", self.group == Group::Bitmap),
            ("hyperloglog", self.group == Group::HyperLogLog),
            ("geo", self.group == Group::Geo),
            ("stream", self.group == Group::Stream && self.subcommands.is_empty()),
            ("pubsub", flags.has(Flags::PUBSUB)),
            ("admin", flags.has(Flags::ADMIN) || flags.has(Flags::ADMIN_CATEGORY)),
            ("fast", flags.has(Flags::FAST)),
            ("slow", !flags.has(Flags::FAST)),
            ("blocking", flags.has(Flags::BLOCKING)),
            (
                "dangerous",
                flags.has(Flags::ADMIN)
                    || flags.has(Flags::ADMIN_CATEGORY)
                    || flags.has(Flags::DANGEROUS),
            ),
            ("connection", flags.has(Flags::CONNECTION)),
            ("transaction", matches!(self.runs, Runs::Transaction)),
            ("scripting", self.group == Group::Scripting && self.subcommands.is_empty()),
        ]
        .into_iter()
        .filter_map(|(name, has)| has.then_some(name))
    }
}

impl PartialEq for CommandSpec {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for CommandSpec {}

/// The flags of a command, as a bit set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u64);

macro_rules! flags {
    ($($(#[$doc:meta])* $bit:literal $name:ident $word:expr;)+) => {
        impl Flags {
            /// No flag.
            pub const NONE: Self = Self(0);
            $($(#[$doc])* pub const $name: Self = Self(1 << $bit);)+

            /// Returns the names that `COMMAND` reports for the flags, in the order of Redis.
            pub fn words(self) -> impl Iterator<Item = &'static str> {
                [$((Self::$name, $word)),+]
                    .into_iter()
                    .filter_map(move |(flag, word)| if self.has(flag) { word } else { None })
            }
        }
    };
}

flags! {
    /// Changes data.
    0 WRITE Some("write");
    /// Reads data and changes none.
    1 READONLY Some("readonly");
    /// May need memory.
    2 DENYOOM Some("denyoom");
    /// For administration.
    3 ADMIN Some("admin");
    /// Relates to pub/sub.
    20 PUBSUB Some("pubsub");
    /// Not allowed in scripts, with the exceptions in `CommandSpec::is_allowed_in_scripts`.
    4 NOSCRIPT Some("noscript");
    /// May block until data is available.
    24 BLOCKING Some("blocking");
    /// In Redis, allowed while the server is loading. Here the flag has no effect, but `COMMAND`
    /// reports it.
    5 LOADING Some("loading");
    /// In Redis, allowed on a replica that has lost its master. Here the flag has no effect, but
    /// `COMMAND` reports it.
    6 STALE Some("stale");
    /// Not shown by `MONITOR`.
    21 SKIP_MONITOR Some("skip_monitor");
    /// Not recorded in the slow log.
    17 SKIP_SLOWLOG Some("skip_slowlog");
    /// Implies `ASKING`, which has no effect here.
    29 ASKING Some("asking");
    /// Takes a short time, regardless of the data.
    7 FAST Some("fast");
    /// Allowed before authentication.
    8 NO_AUTH Some("no_auth");
    /// Can be called without any key.
    22 NO_MANDATORY_KEYS Some("no_mandatory_keys");
    /// In Redis, not allowed while the server is loading in the background. Here the flag has no
    /// effect, but `COMMAND` reports it.
    9 NO_ASYNC_LOADING Some("no_async_loading");
    /// Not allowed between `MULTI` and `EXEC`.
    31 NO_MULTI Some("no_multi");
    /// Has key positions that depend on the arguments.
    23 MOVABLE_KEYS Some("movablekeys");
    /// In Redis, allowed while a long script is running. Here the flag has no effect, but `COMMAND`
    /// reports it.
    10 ALLOW_BUSY Some("allow_busy");
    /// A write that may be sent again to another node if it was not answered: neither its reply nor
    /// its effect depends on the previous value. Reads are always repeatable; see
    /// `parse::is_repeatable`.
    11 REPEATABLE None;
    /// Allowed while a RESP2 client is subscribed to channels.
    19 WHILE_LISTENING None;
    /// Replies with pub/sub messages, which are sent even if the client has turned replies off.
    18 MESSAGES None;
    /// The keys that it reads count as hits or misses. Most `READONLY` specs get this implicitly.
    32 COUNTED None;
    /// Looks up each of its keys exactly once, so that counting needs no lookups of its own.
    33 LOOKS_UP_ONCE None;
    /// ACL category `string`.
    12 STRING None;
    /// ACL category `keyspace`.
    13 KEYSPACE None;
    /// ACL category `hash`.
    25 HASH None;
    /// ACL category `set`.
    26 SET None;
    /// ACL category `sortedset`.
    27 SORTED_SET None;
    /// ACL category `list`.
    28 LIST None;
    /// ACL category `connection`.
    14 CONNECTION None;
    /// ACL category `dangerous`, for a command without `ADMIN`.
    15 DANGEROUS None;
    /// ACL categories `admin` and `dangerous`, without the `admin` flag.
    16 ADMIN_CATEGORY None;
}

impl Flags {
    /// Returns the union of both sets.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether all flags of `other` are set.
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// The positions of a command's keys. Keys at fixed positions run from `first` to `last` in
/// increments of `step`; there are none if `first` is 0. Position 0 is the command name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// Position of the first key.
    pub first: u8,
    /// Position of the last key; -1 is the last argument, -2 the one before it.
    pub last: i8,
    /// The distance from one key to the next.
    pub step: u8,
    /// The position of the `numkeys` argument, or 0 if there is none.
    pub counted_at: u8,
    /// The first position at which the word `STREAMS` may appear, or 0 if it cannot. The keys
    /// follow that word, and then one id for each key.
    pub streams_from: u8,
    /// The access flags of the first key, as `COMMAND` names them.
    pub access: &'static [&'static str],
    /// The access flags of the other keys, or `None` if they are the same.
    pub others: Option<&'static [&'static str]>,
}

impl Keys {
    /// No key.
    pub const NONE: Self = Self {
        first: 0,
        last: 0,
        step: 0,
        counted_at: 0,
        streams_from: 0,
        access: &[],
        others: None,
    };

    /// Returns the same positions, with different access flags for all keys but the first.
    #[must_use]
    pub const fn then(self, others: &'static [&'static str]) -> Self {
        Self { others: Some(others), ..self }
    }

    /// Describes keys that follow the word `STREAMS`, as in `XREAD`.
    pub(crate) const fn streams(access: &'static [&'static str]) -> Self {
        Self { streams_from: 1, access, ..Self::NONE }
    }

    /// Describes keys that follow a consumer group and the word `STREAMS`, as in `XREADGROUP`.
    pub(crate) const fn group_streams(access: &'static [&'static str]) -> Self {
        Self { streams_from: 4, access, ..Self::NONE }
    }

    /// Returns whether the command has no keys.
    pub const fn are_none(&self) -> bool {
        self.first == 0 && self.counted_at == 0 && self.streams_from == 0
    }

    /// Describes one key as the first argument, as in `GET`.
    pub const fn one(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: 1, step: 1, access, ..Self::NONE }
    }

    /// Describes one key after a subcommand name, as in `OBJECT FREQ`.
    pub const fn second(access: &'static [&'static str]) -> Self {
        Self { first: 2, last: 2, step: 1, access, ..Self::NONE }
    }

    /// Describes keys in all arguments, as in `DEL`.
    pub const fn all(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: -1, step: 1, access, ..Self::NONE }
    }

    /// Describes keys in the first two arguments, as in `RENAME`.
    pub const fn two(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: 2, step: 1, access, ..Self::NONE }
    }

    /// Describes keys in all arguments but the last, as in `BLPOP`.
    pub(crate) const fn but_last(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: -2, step: 1, access, ..Self::NONE }
    }

    /// Describes keys that follow a count in the first argument, as in `ZUNION`.
    pub(crate) const fn counted_first(access: &'static [&'static str]) -> Self {
        Self { counted_at: 1, access, ..Self::NONE }
    }

    /// Describes pairs of a key and a value that follow their count, as in `MSETEX`.
    pub(crate) const fn counted_pairs(access: &'static [&'static str]) -> Self {
        Self { counted_at: 1, step: 2, access, ..Self::NONE }
    }

    /// Describes a destination key, then a count and that many keys, as in `ZUNIONSTORE`.
    pub(crate) const fn target_counted(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: 1, step: 1, counted_at: 2, access, ..Self::NONE }
    }

    /// Describes keys that follow a count in the second argument, as in `EVAL`.
    pub(crate) const fn counted(access: &'static [&'static str]) -> Self {
        Self { counted_at: 2, access, ..Self::NONE }
    }

    /// Describes keys in all arguments but the first, as in `BITOP`.
    pub(crate) const fn behind_first(access: &'static [&'static str]) -> Self {
        Self { first: 2, last: -1, step: 1, access, ..Self::NONE }
    }

    /// Describes alternating keys and values, as in `MSET`.
    pub const fn pairs(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: -1, step: 2, access, ..Self::NONE }
    }
}

/// The route of a command: where it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)] // A tag of its own is cheaper to match than one that shares a byte with `Merge`.
pub enum Runs {
    /// On the connection, whose state it reads or changes.
    Connection,
    /// On the node that received it. The command is about the node or the cluster.
    Node,
    /// On the primary of its keys' slot. On the client port, keys of several slots make it a
    /// transaction.
    Slot,
    /// On the primary of each key's slot. The replies are merged.
    FanOut(Merge),
    /// Over all slots of the cluster or, on the cluster port, over those of this node.
    Keyspace,
    /// On all nodes. The command is about pub/sub, the script cache or the function libraries.
    Nodes,
    /// On the primary of its keys, like `Slot`, but the command runs other commands.
    Script,
    /// On the connection, which queues the commands of a transaction until `EXEC`.
    Transaction,
}

/// The way in which the replies of a fan-out are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// Integers are added.
    Sum,
    /// Array elements are put in the order in which the request names their keys.
    Array,
    /// The reply is `OK` if all parts are `OK`.
    Ok,
}

/// The group of a command in the command reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Commands on strings.
    String,
    /// Commands on hashes.
    Hash,
    /// Commands on sets.
    Set,
    /// Commands on sorted sets.
    SortedSet,
    /// Commands on lists.
    List,
    /// Commands on the bits of strings.
    Bitmap,
    /// Commands that estimate the number of distinct elements.
    HyperLogLog,
    /// Commands on geographic positions.
    Geo,
    /// Commands on streams.
    Stream,
    /// Commands on keys of any type.
    Generic,
    /// Commands about the connection.
    Connection,
    /// Commands about the node.
    Server,
    /// Commands about the cluster.
    Cluster,
    /// Commands about transactions.
    Transactions,
    /// Commands about channels.
    PubSub,
    /// Commands about scripts.
    Scripting,
}

impl Group {
    /// Returns the group's name, as reported by `COMMAND DOCS`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::List => "list",
            Self::Bitmap => "bitmap",
            Self::HyperLogLog => "hyperloglog",
            Self::Geo => "geo",
            Self::Stream => "stream",
            Self::Generic => "generic",
            Self::Connection => "connection",
            Self::Server => "server",
            Self::Cluster => "cluster",
            Self::Transactions => "transactions",
            Self::PubSub => "pubsub",
            Self::Scripting => "scripting",
        }
    }
}
