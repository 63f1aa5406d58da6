//! What is known of a command before it runs: one [`Row`] of the table.

use crate::command::call::Function;
use crate::command::table::Id;
use crate::resp::errors;
use crate::types::level::FIRST_LEVEL;

/// One command, or one subcommand of a container.
#[derive(Debug)]
pub struct Row {
    /// Which one it is.
    pub id: Id,
    /// The name in lower case; a subcommand's is `container|subcommand`.
    pub name: &'static str,
    /// How many arguments it takes, its name included (a subcommand's: both names); a negative
    /// number is the least.
    pub arity: i8,
    /// What it does and when it may run.
    pub flags: Flags,
    /// Which of its arguments are keys.
    pub keys: Keys,
    /// Where it runs.
    pub runs: Runs,
    /// What it does there, if that is at the slot of its keys.
    pub function: Option<Function>,
    /// The lowest cluster level at which it may run.
    pub level: u16,
    /// The version of Redis that has it first.
    pub since: &'static str,
    /// The group in which the reference lists it.
    pub group: Group,
    /// One sentence.
    pub summary: &'static str,
    /// Hints for clients that split commands themselves.
    pub tips: &'static [&'static str],
    /// The rows of its subcommands; empty if it is no container.
    pub subcommands: &'static [Self],
}

/// Command numbers of each cluster level: a command that level 2 adds is numbered from 1000.
const NUMBERS_PER_LEVEL: u16 = 1000;

/// Returns the cluster level that a command needs. One that involves no other node needs none.
pub(in crate::command) const fn level_of(number: u16, runs: Runs) -> u16 {
    match runs {
        Runs::Connection | Runs::Node => FIRST_LEVEL,
        _ => FIRST_LEVEL + number / NUMBERS_PER_LEVEL,
    }
}

impl Row {
    /// Returns the error for a client if the cluster's level is too low for the command.
    pub fn check_level(&self, cluster: impl FnOnce() -> u16) -> Result<(), String> {
        if self.level == FIRST_LEVEL {
            return Ok(());
        }
        match cluster() {
            level if level < self.level => Err(errors::needs_level(self.name, self.level, level)),
            _ => Ok(()),
        }
    }

    /// Whether it takes this many arguments, its name included.
    pub fn accepts(&self, args: usize) -> bool {
        let least = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { args >= least } else { args == least }
    }

    /// Whether it changes data, or may.
    pub const fn is_write(&self) -> bool {
        self.flags.has(Flags::WRITE)
            || matches!(self.id, Id::Exec)
            || matches!(self.runs, Runs::Script)
    }

    /// Whether it leaves something of a value that is there.
    pub fn edits(&self) -> bool {
        let access = self.keys.access;
        self.is_write() && access.contains(&"RW") && !access.contains(&"DELETE")
    }

    /// Whether it may take much longer than its request lets one expect: it copies a value where
    /// that has no room to grow.
    pub const fn lengthens(&self) -> bool {
        matches!(self.id, Id::Append | Id::SetRange)
    }

    /// Whether it looks at more than the slots of its keys: it waits for the commands before it,
    /// and those behind it wait.
    pub const fn is_wide(&self) -> bool {
        matches!(self.runs, Runs::Keyspace | Runs::Nodes | Runs::Script)
            || matches!(self.id, Id::Sort | Id::SortRo)
    }

    /// Whether it must be refused when the memory budget is used up and nothing may be evicted.
    pub const fn needs_memory(&self) -> bool {
        self.flags.has(Flags::DENYOOM)
    }

    /// The part of the name that a client sends last: `id` of `client|id`.
    pub fn last_name(&self) -> &'static str {
        self.name.rsplit('|').next().unwrap_or(self.name)
    }

    /// The ACL categories, without the `@`, in the order in which Redis lists them.
    pub fn categories(&self) -> impl Iterator<Item = &'static str> {
        let (flags, runs_script) = (self.flags, self.runs == Runs::Script);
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

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for Row {}

/// What a command does and when it may run: a set of bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u32);

macro_rules! flags {
    ($($(#[$doc:meta])* $bit:literal $name:ident $word:expr;)+) => {
        impl Flags {
            /// No flag.
            pub const NONE: Self = Self(0);
            $($(#[$doc])* pub const $name: Self = Self(1 << $bit);)+

            /// The words by which `COMMAND` names the flags, in the order in which Redis does.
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
    /// About channels.
    20 PUBSUB Some("pubsub");
    /// Not from scripts.
    4 NOSCRIPT Some("noscript");
    /// May wait until there is something to answer.
    24 BLOCKING Some("blocking");
    /// Also while a node is loading.
    5 LOADING Some("loading");
    /// Also while a node's data may be stale.
    6 STALE Some("stale");
    /// Not shown to who watches all commands.
    21 SKIP_MONITOR Some("skip_monitor");
    /// Not in the log of slow commands.
    17 SKIP_SLOWLOG Some("skip_slowlog");
    /// Takes a short time whatever the data.
    7 FAST Some("fast");
    /// Also before authentication.
    8 NO_AUTH Some("no_auth");
    /// May have no key.
    22 NO_MANDATORY_KEYS Some("no_mandatory_keys");
    /// Not while a node is loading in the background.
    9 NO_ASYNC_LOADING Some("no_async_loading");
    /// Where its keys are depends on its arguments.
    23 MOVABLE_KEYS Some("movablekeys");
    /// Also while a script is running.
    10 ALLOW_BUSY Some("allow_busy");
    /// A write that may be repeated at another node when it was sent and not answered: neither its
    /// reply nor what it leaves depends on what was there. Reads always may; see
    /// `parse::is_repeatable`.
    11 REPEATABLE None;
    /// Also while a client of RESP2 listens to channels.
    19 WHILE_LISTENING None;
    /// Its replies are messages, which come even where no replies are wanted.
    18 MESSAGES None;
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
    /// ACL category `dangerous` without being for administration.
    15 DANGEROUS None;
    /// ACL categories `admin` and `dangerous` without the flag.
    16 ADMIN_CATEGORY None;
}

impl Flags {
    /// The flags of both.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether all flags of `other` are set.
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// Which arguments are keys: from `first` to `last` in steps. No key if `first` is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// Position of the first key.
    pub first: u8,
    /// Position of the last key; -1 is the last argument, -2 the one before it.
    pub last: i8,
    /// From one key to the next.
    pub step: u8,
    /// The argument that says how many keys follow it; 0 if none does.
    pub counted_at: u8,
    /// The first argument that may be the word `STREAMS`, behind which as many keys stand as ids
    /// behind them; 0 if there is none.
    pub streams_from: u8,
    /// What happens to the first key, in the words of `COMMAND`.
    pub access: &'static [&'static str],
    /// What happens to the other keys; `None` if it is the same.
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

    /// Returns the same keys, with another access to all but the first.
    #[must_use]
    pub const fn then(self, others: &'static [&'static str]) -> Self {
        Self { others: Some(others), ..self }
    }

    /// Behind the word `STREAMS`, with ids behind them.
    pub const fn streams(access: &'static [&'static str]) -> Self {
        Self { streams_from: 1, access, ..Self::NONE }
    }

    /// The same, behind a group of consumers and one of them.
    pub const fn group_streams(access: &'static [&'static str]) -> Self {
        Self { streams_from: 4, access, ..Self::NONE }
    }

    /// Whether the command has no key.
    pub const fn are_none(&self) -> bool {
        self.first == 0 && self.counted_at == 0 && self.streams_from == 0
    }

    /// The first argument.
    pub const fn one(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: 1, step: 1, access, ..Self::NONE }
    }

    /// The argument behind a subcommand's name.
    pub const fn second(access: &'static [&'static str]) -> Self {
        Self { first: 2, last: 2, step: 1, access, ..Self::NONE }
    }

    /// All arguments.
    pub const fn all(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: -1, step: 1, access, ..Self::NONE }
    }

    /// The first two arguments.
    pub const fn two(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: 2, step: 1, access, ..Self::NONE }
    }

    /// All arguments but the last.
    pub const fn but_last(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: -2, step: 1, access, ..Self::NONE }
    }

    /// So many as the second argument says, behind it.
    pub const fn counted_first(access: &'static [&'static str]) -> Self {
        Self { counted_at: 1, access, ..Self::NONE }
    }

    /// The first argument, and so many as the next one says, behind that.
    pub const fn target_counted(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: 1, step: 1, counted_at: 2, access, ..Self::NONE }
    }

    /// So many as the third argument says, behind it.
    pub const fn counted(access: &'static [&'static str]) -> Self {
        Self { counted_at: 2, access, ..Self::NONE }
    }

    /// The second argument, and all behind it.
    pub const fn behind_first(access: &'static [&'static str]) -> Self {
        Self { first: 2, last: -1, step: 1, access, ..Self::NONE }
    }

    /// Every other argument; values between them.
    pub const fn pairs(access: &'static [&'static str]) -> Self {
        Self { first: 1, last: -1, step: 2, access, ..Self::NONE }
    }
}

/// Where a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runs {
    /// At the connection: it is about the connection itself.
    Connection,
    /// At the node that was asked: it is about the node or the cluster.
    Node,
    /// At the primary of the one slot that its keys have.
    Slot,
    /// Split by slot, run at each, and the replies merged.
    FanOut(Merge),
    /// Over all slots: of the cluster, or on the cluster port of this node.
    Keyspace,
    /// At all nodes: it is about messages and who hears them, or about scripts.
    Nodes,
    /// At the primary of its keys, like a command on them; but it runs other commands.
    Script,
    /// At the connection, which keeps the commands of a transaction until it is executed.
    Transaction,
}

/// How the replies of the parts become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// Integers are added.
    Sum,
    /// Arrays: each element takes the place of its key.
    Array,
    /// All are `OK`.
    Ok,
}

/// The group of a command in the reference.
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
    /// Commands that count different elements.
    HyperLogLog,
    /// Commands on places.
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
    /// The group's name as `COMMAND DOCS` gives it.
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
