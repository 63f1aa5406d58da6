//! The command table: the only place that declares a command. Each row is a [`CommandSpec`].
//!
//! For the commands that Redis 7.0 has, the names, arities, flags and key positions are those of
//! that release, and tests compare them with it. Client libraries that route by `COMMAND` therefore
//! behave as they do with Redis. As an exception, `ZRANK` and `ZREVRANK` have the arity of 7.2.
//!
//! A command's number travels between nodes, so it never changes. Each cluster level has a range
//! of 1000 numbers, and a new command takes one of the level that introduces it. The range of level
//! 6 begins at 5000. A command that involves no other node (route `Connection` or `Node`) runs at
//! every level, whatever its number.
//!
//! # The columns of a row
//!
//! ```text
//! 10 StrLen "strlen" 2, Slot(string::strlen), one RO, READONLY | FAST | STRING,
//!     String "2.2.0" "Counts a string's bytes; 0 for a missing key" takes "key";
//! ```
//!
//! | example | column |
//! |---|---|
//! | `10 StrLen "strlen"` | number, variant of [`Id`], and name |
//! | `2` | arity, including the name; a negative number is a minimum |
//! | `Slot(string::strlen)` | route ([`Runs`], or [`Merge`] for a fan-out) and function |
//! | `one RO` | key positions, as a constructor of [`Keys`], and the access to the keys |
//! | `READONLY`, … | [`Flags`] |
//! | `String "2.2.0" "Counts …"` | [`Group`], first Redis version, and summary |
//! | `takes "key"` | the arguments, if there are any, in the notation of [`syntax`] |
//!
//! Optional tips for clients follow in `[…]`, and subcommands in `{…}`.
//!
//! # Events and properties
//!
//! After its flags, a write on keys names the [`Event`] of the values that it writes. Whatever the
//! row says, a change of a key's expiry alone sends `expire` or `persist`.
//!
//! | example | meaning |
//! |---|---|
//! | `=> LPush` | a written value sends `lpush`, and a removed key `del` |
//! | `=> MoveTo / MoveFrom` | a removed key sends the second event |
//! | `=> none` | a written value sends no event |
//! | `=> delegated` | before each write, the function passes another command to `Keyspace::begins` |
//!
//! Any row may then list variants of `Property`, as in `=> SPop [EmptiesByRemoval, Random]`.
//!
//! `spec` and `behavior` define the types of a row, `lookup` finds a spec by name or number, and
//! `parse` finds the keys of a request.

mod behavior;
pub(super) mod lookup;
pub mod parse;
pub mod spec;
pub mod syntax;

use chickadee_base::types::Event;

use crate::hash::{self, field_expiry, with_expiry};
use crate::key::{self, dump, object, sort, transfer};
use crate::sorted_set::{self, combine, geo, geo_search, range};
use crate::stream::{self, delete, group, info, read, trim};
use crate::string::{self, bit_field, bits, conditional, hyperloglog, lcs};
use crate::table::behavior::Behavior;
pub use crate::table::behavior::Property;
pub use crate::table::lookup::{COUNT, by_number, by_wire, lookup, lookup_subcommand, spec_index};
use crate::table::spec::{CommandSpec, Flags, Group, Keys, Merge, Runs, flags_of, level_of};
use crate::{list, set, transaction};

const RO: &[&str] = &["RO"];
pub(super) const RO_ACCESS: &[&str] = &["RO", "access"];
pub(super) const OW_UPDATE: &[&str] = &["OW", "update"];
const OW_INSERT: &[&str] = &["OW", "insert"];
const RW_UPDATE: &[&str] = &["RW", "update"];
const RW_INSERT: &[&str] = &["RW", "insert"];
const RW_ACCESS: &[&str] = &["RW", "access"];
const RW_ACCESS_INSERT: &[&str] = &["RW", "access", "insert"];
const RW_ACCESS_UPDATE: &[&str] = &["RW", "access", "update"];
const RW_ACCESS_DELETE: &[&str] = &["RW", "access", "delete"];
const RW_DELETE: &[&str] = &["RW", "delete"];
const RW_UPDATE_DELETE: &[&str] = &["RW", "update", "delete"];
const RM_DELETE: &[&str] = &["RM", "delete"];

/// Arguments that are not keys, but hash to a slot like keys.
const NOT_KEY: &[&str] = &["not_key"];

/// Combinations of flags that many rows share.
impl Flags {
    const ANYTIME: Self = Self::NOSCRIPT.with(Self::LOADING).with(Self::STALE);
    const SCRIPT: Self = Self::NOSCRIPT
        .with(Self::STALE)
        .with(Self::SKIP_MONITOR)
        .with(Self::NO_MANDATORY_KEYS)
        .with(Self::MOVABLE_KEYS);
    const BEFORE_AUTH: Self = Self::ANYTIME.with(Self::NO_AUTH).with(Self::ALLOW_BUSY);
}

macro_rules! runs {
    (Connection) => {
        Runs::Connection
    };
    (Node) => {
        Runs::Node
    };
    (Slot) => {
        Runs::Slot
    };
    (Keyspace) => {
        Runs::Keyspace
    };
    (Nodes) => {
        Runs::Nodes
    };
    (Script) => {
        Runs::Script
    };
    (Transaction) => {
        Runs::Transaction
    };
    (Sum) => {
        Runs::FanOut(Merge::Sum)
    };
    (Array) => {
        Runs::FanOut(Merge::Array)
    };
    (Ok) => {
        Runs::FanOut(Merge::Ok)
    };
}

macro_rules! function {
    () => {
        None
    };
    ($function:path) => {
        Some($function)
    };
}

macro_rules! keys {
    () => {
        Keys::NONE
    };
    (none) => {
        Keys::NONE
    };
    ($shape:ident $access:ident $($others:ident)?) => {
        Keys::$shape($access)$(.then($others))?
    };
}

macro_rules! event {
    (none) => {
        None
    };
    (delegated) => {
        None
    };
    ($event:ident) => {
        Some(Event::$event)
    };
}

macro_rules! commands {
    ($(
        $wire:literal $id:ident $name:literal $arity:literal, $runs:ident $(($function:path))?,
        $keys:ident $($access:ident $(then $others:ident)?)?, $($flag:ident)|+
        $(=> $event:ident $(/ $removal:ident)?)? $([$($property:ident),+])?,
        $group:ident $since:literal $summary:literal $(takes $syntax:literal)?
        $([$($tip:literal),+])?
        $({$(
            $sub_wire:literal $sub_id:ident $sub_name:literal $sub_arity:literal,
            $sub_runs:ident $(($sub_function:path))? $($sub_keys:ident $sub_access:ident)?,
            $($sub_flag:ident)|+ $(=> $sub_event:ident)? $([$($sub_property:ident),+])?,
            $sub_since:literal $sub_summary:literal $(takes $sub_syntax:literal)?
            $([$($sub_tip:literal),+])?;
        )+})?;
    )+) => {
        /// Every command and subcommand. The numbers are part of the protocol between nodes.
        #[expect(missing_docs, reason = "each row of the table has its summary")]
        #[expect(clippy::enum_variant_names, reason = "variants are named like the commands")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u16)]
        pub enum Id {
            $($id = $wire, $($($sub_id = $sub_wire,)+)?)+
            // Reserved numbers. They have no row, and are refused.
            EvalLimited = 1000,
            EvalShaLimited = 1001,
            EvalRoLimited = 1002,
            EvalShaRoLimited = 1003,
            FCallLimited = 1102,
            FCallRoLimited = 1103,
            MGetAged = 1005,
            ExistsAged = 1006,
        }

        pub(super) const TABLE: &[CommandSpec] = &[$(
            CommandSpec {
                id: Id::$id,
                name: $name,
                arity: $arity,
                flags: flags_of(Id::$id, Flags::NONE$(.with(Flags::$flag))+, runs!($runs)),
                keys: keys!($keys $($access $($others)?)?),
                runs: runs!($runs),
                function: function!($($function)?),
                level: level_of($wire, runs!($runs)),
                since: $since,
                group: Group::$group,
                summary: $summary,
                tips: &[$($($tip),+)?],
                subcommands: &[$($(
                    CommandSpec {
                        id: Id::$sub_id,
                        name: $sub_name,
                        arity: $sub_arity,
                        flags: flags_of(
                            Id::$sub_id,
                            Flags::NONE$(.with(Flags::$sub_flag))+,
                            runs!($sub_runs),
                        ),
                        keys: keys!($($sub_keys $sub_access)?),
                        runs: runs!($sub_runs),
                        function: function!($($sub_function)?),
                        level: level_of($sub_wire, runs!($sub_runs)),
                        since: $sub_since,
                        group: Group::$group,
                        summary: $sub_summary,
                        tips: &[$($($sub_tip),+)?],
                        subcommands: &[],
                    },
                )+)?],
            },
        )+];

        /// Returns the line of syntax in a command's row.
        const fn syntax_of(id: Id) -> &'static str {
            match id {
                $($(Id::$id => $syntax,)? $($($(Id::$sub_id => $sub_syntax,)?)+)?)+
                _ => "",
            }
        }

        /// An exclusive upper bound on the numbers of commands.
        const NUMBERS: usize = highest(&[$($wire, $($($sub_wire,)+)?)+]) + 1;

        /// The events and properties of each command, by its number.
        static BEHAVIORS: [Behavior; NUMBERS] = {
            let mut all = [Behavior::USUAL; NUMBERS];
            $(
                all[$wire] = Behavior::USUAL
                    $(.on_write(event!($event)) $(.on_removal(Event::$removal))?)?
                    $($(.with(Property::$property))+)?;
                $($(
                    all[$sub_wire] = Behavior::USUAL
                        $(.on_write(event!($sub_event)))?
                        $($(.with(Property::$sub_property))+)?;
                )+)?
            )+
            all
        };
    };
}

commands! {
    1 Get "get" 2, Slot(string::get), one RO_ACCESS, READONLY | FAST | STRING | LOOKS_UP_ONCE
        [Plain],
        String "1.0.0" "Reads a string; null if the key is missing" takes "key";
    2 Set "set" -3, Slot(string::set), one RW_ACCESS_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE
        => Set [Plain, NeverSlow, ReplacesValue, StoresPlain, ReportsExpiry],
        String "1.0.0" "Writes a string, optionally under a condition or with an expiry"
        takes "key value [NX|XX|IFEQ expected|IFNE expected|IFDEQ digest|IFDNE digest] [GET] [EX \
               seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds|KEEPTTL]";
    3 SetEx "setex" 4, Slot(string::set_ex), one OW_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE
        => Set [NeverSlow, ReplacesValue, StoresPlain, ReportsExpiry],
        String "2.0.0" "Writes a string that lives for the given seconds" takes "key seconds value";
    4 PSetEx "psetex" 4, Slot(string::pset_ex), one OW_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE
        => Set [NeverSlow, ReplacesValue, StoresPlain, ReportsExpiry],
        String "2.6.0" "Writes a string that lives for the given milliseconds"
        takes "key milliseconds value";
    5 SetNx "setnx" 3, Slot(string::set_nx), one OW_INSERT, WRITE | DENYOOM | FAST | STRING
        => Set [ReportsExpiry],
        String "1.0.0" "Writes a string unless the key is taken; 1 if it wrote" takes "key value";
    6 GetSet "getset" 3, Slot(string::get_set), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING | COUNTED
        => Set [ReplacesValue],
        String "1.0.0" "Swaps a string for a new one, and replies with what it replaced"
        takes "key value";
    7 GetDel "getdel" 2, Slot(string::get_del), one RW_ACCESS_DELETE, WRITE | FAST | STRING | COUNTED
        => Del,
        String "6.2.0" "Takes a string: replies with it, and leaves no key behind" takes "key";
    8 GetEx "getex" -2, Slot(string::get_ex), one RW_ACCESS_UPDATE, WRITE | FAST | STRING | COUNTED
        => Expire [SampledAsRead],
        String "6.2.0" "Reads a string, and can change or clear its expiry in the same step"
        takes "key [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds|PERSIST]";
    9 Append "append" 3, Slot(string::append), one RW_INSERT, WRITE | DENYOOM | FAST | STRING
        => Append,
        String "2.0.0" "Extends a string at its end, and replies with the new size"
        takes "key value";
    10 StrLen "strlen" 2, Slot(string::strlen), one RO, READONLY | FAST | STRING,
        String "2.2.0" "Counts a string's bytes; 0 for a missing key" takes "key";
    11 GetRange "getrange" 4, Slot(string::get_range), one RO_ACCESS, READONLY | STRING,
        String "2.4.0" "Reads a string's bytes between two offsets, both included"
        takes "key first last";
    12 Substr "substr" 4, Slot(string::get_range), one RO_ACCESS, READONLY | STRING,
        String "1.0.0" "Another name for GETRANGE" takes "key first last";
    13 SetRange "setrange" 4, Slot(string::set_range), one RW_UPDATE, WRITE | DENYOOM | STRING
        => SetRange [PointAccess],
        String "2.2.0" "Writes bytes into a string at an offset, filling any gap with zeros"
        takes "key offset value";
    14 Incr "incr" 2, Slot(string::incr), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING
        => IncrBy,
        String "1.0.0" "Adds 1 to a counter, which starts at 0" takes "key";
    15 Decr "decr" 2, Slot(string::decr), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING
        => IncrBy,
        String "1.0.0" "Subtracts 1 from a counter, which starts at 0" takes "key";
    16 IncrBy "incrby" 3, Slot(string::incr_by), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING
        => IncrBy,
        String "1.0.0" "Adds a whole amount to a counter, which starts at 0" takes "key amount";
    17 DecrBy "decrby" 3, Slot(string::decr_by), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING
        => IncrBy,
        String "1.0.0" "Subtracts a whole amount from a counter, which starts at 0"
        takes "key amount";
    18 IncrByFloat "incrbyfloat" 3, Slot(string::incr_by_float), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING
        => IncrByFloat,
        String "2.6.0" "Adds an amount that may have a fraction to a counter" takes "key number";
    19 MGet "mget" -2, Array(string::mget), all RO_ACCESS, READONLY | FAST | STRING | LOOKS_UP_ONCE
        [SnapshotRead],
        String "1.0.0" "Reads several strings, with a null for each key that holds none"
        takes "key..."
        ["request_policy:multi_shard"];
    20 MSet "mset" -3, Ok(string::mset), pairs OW_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE
        => Set [NeverSlow, StoresPlain],
        String "1.0.1" "Writes several strings" takes "<key value>..."
        ["request_policy:multi_shard", "response_policy:all_succeeded"];
    21 MSetNx "msetnx" -3, Slot(string::mset_nx), pairs OW_INSERT, WRITE | DENYOOM | STRING
        => Set [NeverSlow],
        String "1.0.1" "Writes several strings, or nothing if any of their keys is taken"
        takes "<key value>..."
        ["request_policy:multi_shard", "response_policy:agg_min"];
    1040 MSetEx "msetex" -4, Slot(string::mset_ex), counted_pairs OW_UPDATE, WRITE | DENYOOM | MOVABLE_KEYS | STRING
        => Set [NeverSlow, StoresPlain, ReportsExpiry],
        String "8.4.0" "Writes several strings under one condition and with one expiry"
        takes "numkeys <key value>... [NX|XX] [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT \
               unix-milliseconds|KEEPTTL]"
        ["request_policy:multi_shard", "response_policy:all_succeeded"];
    1041 DelEx "delex" -2, Slot(conditional::del_ex), one RW_DELETE, WRITE | FAST | STRING => Del,
        String "8.4.0"
        "Deletes a key, optionally after comparing its string or that string's digest"
        takes "key [IFEQ expected|IFNE expected|IFDEQ digest|IFDNE digest]";
    1042 DelIfEq "delifeq" 3, Slot(conditional::del_if_eq), one RM_DELETE, WRITE | FAST | STRING
        => Del,
        String "9.0.0" "Deletes a string if it equals the argument" takes "key expected";
    1043 Digest "digest" 2, Slot(conditional::digest), one RO_ACCESS, READONLY | FAST | STRING
        [MayBeSlow],
        String "8.4.0" "Hashes a string to the 16 hex digits that IFDEQ and IFDNE compare"
        takes "key";
    22 Del "del" -2, Sum(key::del), all RM_DELETE, WRITE | KEYSPACE
        => Del [NeverSlow, RemovesKeys],
        Generic "1.0.0" "Deletes keys, and counts those it found"
        takes "key..."
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    23 Unlink "unlink" -2, Sum(key::del), all RM_DELETE, WRITE | FAST | KEYSPACE
        => Del [RemovesKeys],
        Generic "4.0.0" "Has the same effect as DEL" takes "key..."
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    24 Exists "exists" -2, Sum(key::exists), all RO, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE
        [SnapshotRead],
        Generic "1.0.0" "Counts how many of the named keys are present" takes "key..."
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    25 Touch "touch" -2, Sum(key::touch), all RO, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "3.2.1" "Counts the named keys that are present, as a read of each" takes "key..."
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    26 Type "type" 2, Slot(key::kind), one RO, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "1.0.0" "Names the kind of value under a key, or none" takes "key";
    27 Ttl "ttl" 2, Slot(key::ttl), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "1.0.0" "Reports the seconds that a key has left; -1 without expiry, -2 if missing"
        takes "key"
        ["nondeterministic_output"];
    28 PTtl "pttl" 2, Slot(key::pttl), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "2.6.0" "Like TTL, in milliseconds" takes "key"
        ["nondeterministic_output"];
    29 ExpireTime "expiretime" 2, Slot(key::expire_time), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "7.0.0" "Reports when a key will expire, in seconds since 1970" takes "key";
    30 PExpireTime "pexpiretime" 2, Slot(key::pexpire_time), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "7.0.0" "Reports when a key will expire, in milliseconds since 1970" takes "key";
    31 Expire "expire" -3, Slot(key::expire), one RW_UPDATE, WRITE | FAST | KEYSPACE => Expire,
        Generic "1.0.0" "Makes a key expire the given seconds from now"
        takes "key seconds [NX|XX|GT|LT]";
    32 PExpire "pexpire" -3, Slot(key::pexpire), one RW_UPDATE, WRITE | FAST | KEYSPACE => Expire,
        Generic "2.6.0" "Makes a key expire the given milliseconds from now"
        takes "key milliseconds [NX|XX|GT|LT]";
    33 ExpireAt "expireat" -3, Slot(key::expire_at), one RW_UPDATE, WRITE | FAST | KEYSPACE
        => Expire,
        Generic "1.2.0" "Makes a key expire at an instant, in seconds since 1970"
        takes "key unix-seconds [NX|XX|GT|LT]";
    34 PExpireAt "pexpireat" -3, Slot(key::pexpire_at), one RW_UPDATE, WRITE | FAST | KEYSPACE
        => Expire,
        Generic "2.6.0" "Makes a key expire at an instant, in milliseconds since 1970"
        takes "key unix-milliseconds [NX|XX|GT|LT]";
    35 Persist "persist" 2, Slot(key::persist), one RW_UPDATE, WRITE | FAST | KEYSPACE => Persist,
        Generic "2.2.0" "Cancels a key's expiry; 1 if it had one" takes "key";
    42 Object "object" -2, Node, none, NONE,
        Generic "2.2.3" "Groups the subcommands that describe one key" {
        281 ObjectEncoding "object|encoding" 3, Slot(object::encoding) second RO, READONLY | KEYSPACE
            [Introspection],
            "2.2.3" "Names the encoding that Redis would choose for this value" takes "key"
            ["nondeterministic_output"];
        282 ObjectFreq "object|freq" 3, Slot(object::freq) second RO, READONLY | KEYSPACE
            [Introspection],
            "4.0.0" "Rates how busy a key is, from a sample of recent operations" takes "key"
            ["nondeterministic_output"];
        283 ObjectIdleTime "object|idletime" 3, Slot(object::idle_time) second RO, READONLY | KEYSPACE
            [Introspection],
            "2.2.3" "Estimates how many seconds a key has gone unused" takes "key"
            ["nondeterministic_output"];
        284 ObjectRefCount "object|refcount" 3, Slot(object::ref_count) second RO, READONLY | KEYSPACE
            [Introspection],
            "2.2.3" "Replies with 1 for any existing key" takes "key"
            ["nondeterministic_output"];
        285 ObjectHelp "object|help" 2, Node, LOADING | STALE | KEYSPACE,
            "6.2.0" "Lists what OBJECT can do";
    };
    43 Memory "memory" -2, Node, none, NONE,
        Server "4.0.0" "Groups the subcommands that show where memory goes" {
        589 MemoryStats "memory|stats" 2, Node, NONE,
            "4.0.0" "Breaks this node's memory down into data, buffers and overhead"
            ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
        590 MemoryDoctor "memory|doctor" 2, Node, NONE,
            "4.0.0" "Says whether this node's memory is full, and what to do then"
            ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
        591 MemoryPurge "memory|purge" 2, Node, NONE,
            "4.0.0" "Has no effect, because unused memory is released automatically"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        291 MemoryUsage "memory|usage" -3, Slot(object::memory_usage) second RO, READONLY
            [Introspection],
            "4.0.0" "Reports how many bytes one copy of a key occupies" takes "key [SAMPLES count]";
        292 MemoryHelp "memory|help" 2, Node, LOADING | STALE,
            "4.0.0" "Lists what MEMORY can do";
    };
    36 Scan "scan" -2, Keyspace, none, READONLY | KEYSPACE,
        Generic "2.8.0" "Lists key names a page at a time, until the cursor is 0 again"
        takes "cursor [MATCH pattern] [COUNT count] [TYPE type]"
        ["nondeterministic_output", "request_policy:special"];
    37 Keys "keys" 2, Keyspace, none, READONLY | KEYSPACE | DANGEROUS,
        Generic "1.0.0" "Lists in one reply every key whose name fits a glob" takes "pattern"
        ["request_policy:all_shards", "nondeterministic_output_order"];
    1400 DelMatch "delmatch" -3, Keyspace, none, WRITE | NOSCRIPT | NO_MULTI | KEYSPACE | DANGEROUS,
        Generic "7.4.0" "Deletes the keys that fit a glob from the whole cluster, a page at a time"
        takes "cursor pattern [DRYRUN]"
        ["nondeterministic_output"];
    5010 DumpScan "dumpscan" 2, Keyspace, none, READONLY | NOSCRIPT | NO_MULTI | KEYSPACE,
        Generic "7.4.0" "Lists keys with their expiries and small values, a page at a time"
        takes "cursor"
        ["nondeterministic_output"];
    5011 DbList "dblist" 1, Keyspace, none, READONLY | NOSCRIPT | NO_MULTI | KEYSPACE,
        Server "7.4.0" "Lists the numbers of the databases that have keys";
    38 DbSize "dbsize" 1, Keyspace, none, READONLY | FAST | KEYSPACE,
        Server "1.0.0" "Counts this database's keys"
        ["request_policy:all_shards", "response_policy:agg_sum"];
    39 RandomKey "randomkey" 1, Keyspace, none, READONLY | KEYSPACE,
        Generic "1.0.0" "Names one of this database's keys, picked by chance"
        ["request_policy:all_shards", "nondeterministic_output"];
    40 FlushDb "flushdb" -1, Keyspace, none, WRITE | KEYSPACE | DANGEROUS,
        Server "1.0.0" "Empties this database, slot by slot" takes "[SYNC|ASYNC]"
        ["request_policy:all_shards", "response_policy:all_succeeded"];
    41 FlushAll "flushall" -1, Keyspace, none, WRITE | KEYSPACE | DANGEROUS,
        Server "1.0.0" "Empties all databases, slot by slot" takes "[SYNC|ASYNC]"
        ["request_policy:all_shards", "response_policy:all_succeeded"];
    44 Watch "watch" -2, Transaction(transaction::watch), all RO, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY
        [Introspection],
        Transactions "2.2.0" "Makes the next EXEC abort if one of these keys changes first"
        takes "key...";
    45 Exec "exec" 1, Transaction(transaction::exec), none, NOSCRIPT | LOADING | STALE | SKIP_SLOWLOG,
        Transactions "1.2.0" "Runs the queued commands, and replies with their results";
    128 Multi "multi" 1, Transaction, none, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        Transactions "1.2.0" "Queues this connection's next commands until EXEC or DISCARD";
    129 Discard "discard" 1, Transaction, none, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        Transactions "2.0.0" "Drops the queued commands unrun, and ends all watches";
    130 Unwatch "unwatch" 1, Transaction, none, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        Transactions "2.2.0" "Ends this connection's watches";
    101 Hello "hello" -1, Connection, none, BEFORE_AUTH | FAST | CONNECTION,
        Connection "6.0.0" "Chooses RESP2 or RESP3, can log in, and describes this node"
        takes "[protocol [AUTH user password] [SETNAME name]]";
    102 Auth "auth" -2, Connection, none, BEFORE_AUTH | FAST | CONNECTION,
        Connection "1.0.0" "Logs in with a password, as the named user or as default"
        takes "[user] password";
    103 Ping "ping" -1, Connection, none, FAST | CONNECTION | WHILE_LISTENING,
        Connection "1.0.0" "Replies with PONG, or with its argument" takes "[message]"
        ["request_policy:all_shards", "response_policy:all_succeeded"];
    104 Echo "echo" 2, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Connection "1.0.0" "Replies with its argument" takes "message";
    105 Select "select" 2, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Connection "1.0.0" "Switches this connection to another database" takes "db";
    106 Quit "quit" -1, Connection, none, BEFORE_AUTH | FAST | CONNECTION | WHILE_LISTENING,
        Connection "1.0.0" "Replies with OK, after which the node hangs up";
    107 Reset "reset" 1, Connection, none, BEFORE_AUTH | FAST | CONNECTION | WHILE_LISTENING,
        Connection "6.2.0" "Puts this connection back into the state of a new one";
    108 Client "client" -2, Connection, none, NONE,
        Connection "2.4.0" "Groups the subcommands that inspect and control connections" {
        201 ClientId "client|id" 2, Connection, ANYTIME | CONNECTION,
            "5.0.0" "Reports the number that identifies this connection across the cluster";
        202 ClientSetName "client|setname" 3, Connection, ANYTIME | CONNECTION,
            "2.6.9" "Labels this connection for CLIENT LIST and the slow log" takes "name";
        203 ClientGetName "client|getname" 2, Connection, ANYTIME | CONNECTION,
            "2.6.9" "Reads the label that CLIENT SETNAME gave; null without one";
        204 ClientInfo "client|info" 2, Connection, ANYTIME | CONNECTION,
            "6.2.0" "Shows this connection's line of CLIENT LIST"
            ["nondeterministic_output"];
        205 ClientList "client|list" -2, Connection, ADMIN | ANYTIME | CONNECTION,
            "2.4.0" "Shows a line for each connection; on the client port, those of all nodes"
            takes "[TYPE <NORMAL|PUBSUB|MASTER|REPLICA|SLAVE>|ID client-id...]"
            ["nondeterministic_output"];
        206 ClientKill "client|kill" -3, Connection, ADMIN | ANYTIME | CONNECTION,
            "2.4.0" "Disconnects the clients that fit an address or filters"
            takes "<address|<ID client-id|ADDR address|LADDR address|TYPE \
                   <NORMAL|PUBSUB|MASTER|REPLICA|SLAVE>|USER user|MAXAGE seconds|SKIPME \
                   <YES|NO>>...>";
        207 ClientReply "client|reply" 3, Connection, ANYTIME | CONNECTION,
            "3.2.0" "Mutes or unmutes this connection's replies, or skips the next one"
            takes "<ON|OFF|SKIP>";
        208 ClientTracking "client|tracking" -3, Connection, ANYTIME | CONNECTION,
            "6.0.0" "Starts or ends invalidations for the keys that this client caches"
            takes "<ON|OFF> [REDIRECT client-id] [BCAST] [PREFIX prefix]... [OPTIN|OPTOUT] \
                   [NOLOOP]";
        218 ClientMaintNotifications "client|maint_notifications" -3, Connection, ANYTIME | CONNECTION,
            "8.2.0" "Asks for a notice before this client should move to another node"
            takes "<ON|OFF> [MOVING-ENDPOINT-TYPE \
                   <NONE|INTERNAL-IP|EXTERNAL-IP|INTERNAL-FQDN|EXTERNAL-FQDN>]";
        215 ClientCaching "client|caching" 3, Connection, ANYTIME | CONNECTION,
            "6.0.0" "Makes the next command an exception under OPTIN or OPTOUT tracking"
            takes "<YES|NO>";
        216 ClientGetRedir "client|getredir" 2, Connection, ANYTIME | CONNECTION,
            "6.0.0" "Reports who gets this client's invalidations: 0 itself, -1 nobody, or an id";
        217 ClientTrackingInfo "client|trackinginfo" 2, Connection, ANYTIME | CONNECTION,
            "6.2.0" "Shows the options that CLIENT TRACKING has put into effect";
        209 ClientNoEvict "client|no-evict" 3, Connection, ADMIN | ANYTIME | CONNECTION,
            "7.0.0" "Chooses whether this client is spared when buffers use too much memory"
            takes "<ON|OFF>";
        210 ClientNoTouch "client|no-touch" 3, Connection, ANYTIME | CONNECTION,
            "7.2.0" "Changes a flag in CLIENT LIST, and has no other effect" takes "<ON|OFF>";
        211 ClientSetInfo "client|setinfo" 4, Connection, ANYTIME | CONNECTION,
            "7.2.0" "Records the client library's name or version for CLIENT LIST"
            takes "<LIB-NAME name|LIB-VER version>";
        213 ClientPause "client|pause" -3, Connection, ADMIN | ANYTIME | CONNECTION,
            "3.0.0" "Holds back the writes, or all commands, of this node's clients for a time"
            takes "milliseconds [WRITE|ALL]";
        214 ClientUnpause "client|unpause" 2, Connection, ADMIN | ANYTIME | CONNECTION,
            "6.2.0" "Ends this node's CLIENT PAUSE early";
        219 ClientUnblock "client|unblock" -3, Connection, ADMIN | ANYTIME | CONNECTION,
            "5.0.0" "Ends another client's wait, as a timeout or with an error"
            takes "client-id [TIMEOUT|ERROR]";
        212 ClientHelp "client|help" 2, Connection, LOADING | STALE | CONNECTION,
            "5.0.0" "Lists what CLIENT can do";
    };
    112 Subscribe "subscribe" -2, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Starts delivery from the named channels, whichever node publishes"
        takes "channel...";
    113 Unsubscribe "unsubscribe" -1, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Ends delivery from the named channels, or from all" takes "[channel...]";
    114 PSubscribe "psubscribe" -2, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Starts delivery from every channel whose name fits a glob"
        takes "pattern...";
    115 PUnsubscribe "punsubscribe" -1, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Ends delivery for the named globs, or for all" takes "[pattern...]";
    116 SSubscribe "ssubscribe" -2, Connection, all NOT_KEY, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "7.0.0" "Starts delivery of what SPUBLISH sends to the named channels"
        takes "channel...";
    117 SUnsubscribe "sunsubscribe" -1, Connection, all NOT_KEY, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "7.0.0" "Undoes SSUBSCRIBE for the named channels, or for all" takes "[channel...]";
    46 Publish "publish" 3, Nodes, none, PUBSUB | LOADING | STALE | FAST,
        PubSub "2.0.0" "Delivers a message to a channel's subscribers on all nodes"
        takes "channel message";
    47 SPublish "spublish" 3, Nodes, one NOT_KEY, PUBSUB | LOADING | STALE | FAST,
        PubSub "7.0.0" "Delivers a message to the clients that named its channel in SSUBSCRIBE"
        takes "channel message";
    48 Eval "eval" -3, Script, counted RW_ACCESS_UPDATE, SCRIPT,
        Scripting "2.6.0" "Runs Lua source as one transaction"
        takes "script numkeys [key...] [argument...]";
    49 EvalSha "evalsha" -3, Script, counted RW_ACCESS_UPDATE, SCRIPT,
        Scripting "2.6.0" "Like EVAL, for a cached script that is named by its SHA-1"
        takes "sha1 numkeys [key...] [argument...]";
    50 EvalRo "eval_ro" -3, Script, counted RO_ACCESS, SCRIPT | READONLY,
        Scripting "7.0.0" "Like EVAL, but the script may not write"
        takes "script numkeys [key...] [argument...]";
    51 EvalShaRo "evalsha_ro" -3, Script, counted RO_ACCESS, SCRIPT | READONLY,
        Scripting "7.0.0" "Like EVALSHA, but the script may not write"
        takes "sha1 numkeys [key...] [argument...]";
    119 Script "script" -2, Node, none, NONE,
        Scripting "2.6.0" "Groups the subcommands that cache and stop scripts" {
        331 ScriptLoad "script|load" 3, Nodes, NOSCRIPT | STALE,
            "2.6.0" "Keeps Lua source for EVALSHA without running it, and replies with its SHA-1"
            takes "script"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        332 ScriptExists "script|exists" -3, Nodes, NOSCRIPT,
            "2.6.0" "Reports for each SHA-1 whether its script is known" takes "sha1..."
            ["request_policy:all_shards", "response_policy:agg_logical_and"];
        333 ScriptFlush "script|flush" -2, Nodes, NOSCRIPT,
            "2.6.0" "Forgets every cached script" takes "[SYNC|ASYNC]"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        334 ScriptKill "script|kill" 2, Nodes, NOSCRIPT | ALLOW_BUSY,
            "2.6.0" "Stops all long scripts and functions, and discards their uncommitted writes"
            ["request_policy:all_shards", "response_policy:one_succeeded"];
        335 ScriptHelp "script|help" 2, Node, LOADING | STALE,
            "5.0.0" "Lists what SCRIPT can do";
    };
    1100 FCall "fcall" -3, Script, counted RW_ACCESS_UPDATE, SCRIPT,
        Scripting "7.0.0" "Runs a function of a loaded library as one transaction"
        takes "function numkeys [key...] [argument...]";
    1101 FCallRo "fcall_ro" -3, Script, counted RO_ACCESS, SCRIPT | READONLY,
        Scripting "7.0.0" "Like FCALL, for a function that declares no-writes"
        takes "function numkeys [key...] [argument...]";
    682 Function "function" -2, Node, none, NONE,
        Scripting "7.0.0" "Groups the subcommands that manage the cluster's Lua libraries" {
        1104 FunctionLoad "function|load" -3, Nodes, WRITE | DENYOOM | NOSCRIPT,
            "7.0.0" "Installs a Lua library on every node" takes "[REPLACE] code"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        1105 FunctionList "function|list" -2, Nodes, NOSCRIPT,
            "7.0.0" "Shows the installed libraries and their functions, optionally with source"
            takes "[LIBRARYNAME pattern] [WITHCODE]"
            ["nondeterministic_output_order"];
        1106 FunctionDelete "function|delete" 3, Nodes, WRITE | NOSCRIPT,
            "7.0.0" "Uninstalls one library from every node" takes "library"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        1107 FunctionFlush "function|flush" -2, Nodes, WRITE | NOSCRIPT,
            "7.0.0" "Uninstalls all libraries from every node" takes "[SYNC|ASYNC]"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        1108 FunctionStats "function|stats" 2, Nodes, NOSCRIPT | ALLOW_BUSY,
            "7.0.0" "Counts the installed libraries and functions"
            ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
        1109 FunctionKill "function|kill" 2, Nodes, NOSCRIPT | ALLOW_BUSY,
            "7.0.0" "Has the same effect as SCRIPT KILL"
            ["request_policy:all_shards", "response_policy:one_succeeded"];
        1110 FunctionDump "function|dump" 2, Nodes, NOSCRIPT,
            "7.0.0" "Encodes the installed libraries for FUNCTION RESTORE, as Redis does";
        1111 FunctionRestore "function|restore" -3, Nodes, WRITE | DENYOOM | NOSCRIPT,
            "7.0.0" "Installs the libraries that FUNCTION DUMP encoded"
            takes "payload [APPEND|REPLACE|FLUSH]"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        683 FunctionHelp "function|help" 2, Node, LOADING | STALE,
            "7.0.0" "Lists what FUNCTION can do";
    };
    118 PubSub "pubsub" -2, Node, none, NONE,
        PubSub "2.8.0" "Groups the subcommands that report on subscriptions" {
        321 PubSubChannels "pubsub|channels" -2, Nodes, PUBSUB | LOADING | STALE,
            "2.8.0" "Names the channels that have a subscriber, optionally by a glob"
            takes "[pattern]";
        322 PubSubNumSub "pubsub|numsub" -2, Nodes, PUBSUB | LOADING | STALE,
            "2.8.0" "Reports how many clients named each channel in SUBSCRIBE" takes "[channel...]";
        323 PubSubNumPat "pubsub|numpat" 2, Nodes, PUBSUB | LOADING | STALE,
            "2.8.0" "Reports how many globs of PSUBSCRIBE are in use";
        324 PubSubShardChannels "pubsub|shardchannels" -2, Nodes, PUBSUB | LOADING | STALE,
            "7.0.0" "Like PUBSUB CHANNELS, for SSUBSCRIBE" takes "[pattern]";
        325 PubSubShardNumSub "pubsub|shardnumsub" -2, Nodes, PUBSUB | LOADING | STALE,
            "7.0.0" "Like PUBSUB NUMSUB, for SSUBSCRIBE" takes "[channel...]";
        326 PubSubHelp "pubsub|help" 2, Node, LOADING | STALE,
            "6.2.0" "Lists what PUBSUB can do";
    };
    109 ReadOnly "readonly" 1, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Cluster "3.0.0" "Lets this node answer the connection's reads from its replica copies";
    110 ReadWrite "readwrite" 1, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Cluster "3.0.0" "Undoes READONLY";
    111 Asking "asking" 1, Connection, none, FAST | CONNECTION,
        Cluster "3.0.0" "Replies with OK for the sake of cluster clients, and has no effect";
    121 Command "command" -1, Node, none, LOADING | STALE | CONNECTION,
        Server "2.8.13" "Lists every command's arity, flags and key positions"
        ["nondeterministic_output_order"] {
        231 CommandCount "command|count" 2, Node, LOADING | STALE | CONNECTION,
            "2.8.13" "Reports how many commands this node knows";
        232 CommandInfo "command|info" -2, Node, LOADING | STALE | CONNECTION,
            "2.8.13" "Shows the arity, flags and key positions of the named commands"
            takes "[command...]"
            ["nondeterministic_output_order"];
        233 CommandDocs "command|docs" -2, Node, LOADING | STALE | CONNECTION,
            "7.0.0" "Shows the summary, arguments and first Redis version of the named commands"
            takes "[command...]"
            ["nondeterministic_output_order"];
        234 CommandList "command|list" -2, Node, LOADING | STALE | CONNECTION,
            "7.0.0" "Names the commands that this node knows, optionally by a filter"
            takes "[FILTERBY <MODULE name|ACLCAT category|PATTERN pattern>]"
            ["nondeterministic_output_order"];
        235 CommandGetKeys "command|getkeys" -4, Node, LOADING | STALE | CONNECTION,
            "2.8.13" "Shows which arguments of a request are keys, without running it"
            takes "command argument...";
        236 CommandGetKeysAndFlags "command|getkeysandflags" -4, Node, LOADING | STALE | CONNECTION,
            "7.0.0" "Like COMMAND GETKEYS, and says how the request uses each key"
            takes "command argument...";
        237 CommandHelp "command|help" 2, Node, LOADING | STALE | CONNECTION,
            "5.0.0" "Lists what COMMAND can do";
    };
    122 Info "info" -1, Node, none, LOADING | STALE | DANGEROUS,
        Server "1.0.0" "Reports this node's state and counters as text, by section"
        takes "[section...]"
        ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
    123 Config "config" -2, Node, none, NONE,
        Server "2.0.0" "Groups the subcommands that reach settings by their Redis names" {
        251 ConfigGet "config|get" -3, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.0.0" "Reads the supported Redis parameters whose names fit a glob"
            takes "pattern...";
        253 ConfigSet "config|set" -4, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.0.0" "Overrides settings that can change while nodes run"
            takes "<parameter value>..."
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        592 ConfigResetStat "config|resetstat" 2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.0.0" "Restarts this node's INFO counters from zero";
        252 ConfigHelp "config|help" 2, Node, LOADING | STALE,
            "5.0.0" "Lists what CONFIG can do";
    };
    593 SlowLog "slowlog" -2, Node, none, NONE,
        Server "2.2.12" "Groups the subcommands on requests that occupied this node for long" {
        594 SlowLogGet "slowlog|get" -2, Node, ADMIN | LOADING | STALE,
            "2.2.12" "Lists this node's slow commands, newest first; ten by default"
            takes "[count]"
            ["request_policy:all_nodes", "nondeterministic_output"];
        595 SlowLogLen "slowlog|len" 2, Node, ADMIN | LOADING | STALE,
            "2.2.12" "Counts the slow commands that this node remembers"
            ["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"];
        596 SlowLogReset "slowlog|reset" 2, Node, ADMIN | LOADING | STALE,
            "2.2.12" "Makes this node forget its slow commands"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        597 SlowLogHelp "slowlog|help" 2, Node, LOADING | STALE,
            "6.2.0" "Lists what SLOWLOG can do";
    };
    598 Latency "latency" -2, Node, none, NONE,
        Server "2.8.13" "Groups the subcommands on how long commands take" {
        599 LatencyDoctor "latency|doctor" 2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Names the tools that explain a slow node"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        600 LatencyHistogram "latency|histogram" -2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "7.0.0" "Counts each command's calls at this node by their duration"
            takes "[command...]"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        601 LatencyHistory "latency|history" 3, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Replies with an empty list, because single events are not recorded"
            takes "event"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        602 LatencyLatest "latency|latest" 2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Replies with an empty list, because single events are not recorded"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        603 LatencyReset "latency|reset" -2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Replies with 0, because single events are not recorded" takes "[event...]"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        604 LatencyHelp "latency|help" 2, Node, LOADING | STALE,
            "2.8.13" "Lists what LATENCY can do";
    };
    680 Save "save" 1, Node, none, ADMIN | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        Server "1.0.0" "Writes snapshot files and waits for them, while other clients continue";
    681 BgSave "bgsave" -1, Node, none, ADMIN | NOSCRIPT | NO_ASYNC_LOADING,
        Server "1.0.0" "Like SAVE, but replies without waiting for the files" takes "[SCHEDULE]";
    605 LastSave "lastsave" 1, Node, none, LOADING | STALE | FAST | ADMIN_CATEGORY | DANGEROUS,
        Server "1.0.0" "Reports when this node last wrote a snapshot, in seconds since 1970"
        ["nondeterministic_output"];
    606 Module "module" -2, Node, none, NONE,
        Server "4.0.0" "Exists for tools that ask for modules, of which there are none" {
        607 ModuleList "module|list" 2, Node, ADMIN | NOSCRIPT,
            "4.0.0" "Replies with an empty list, because there are no modules"
            ["nondeterministic_output_order"];
        608 ModuleHelp "module|help" 2, Node, LOADING | STALE,
            "5.0.0" "Lists what MODULE can do";
    };
    609 Monitor "monitor" 1, Connection, none, ADMIN | NOSCRIPT | LOADING | STALE,
        Server "1.0.0" "Turns this connection into a live feed of this node's commands";
    124 Cluster "cluster" -2, Node, none, NONE,
        Cluster "3.0.0" "Groups the subcommands by which cluster clients find slots and nodes" {
        261 ClusterSlots "cluster|slots" 2, Node, STALE,
            "3.0.0" "Lists each range of slots with the addresses that serve it"
            ["nondeterministic_output"];
        262 ClusterShards "cluster|shards" 2, Node, STALE,
            "7.0.0" "Lists each node as a shard of its own, with its slots"
            ["nondeterministic_output"];
        263 ClusterNodes "cluster|nodes" 2, Node, STALE,
            "3.0.0" "Shows a line of text for each node, with its address and slots"
            ["nondeterministic_output"];
        264 ClusterInfo "cluster|info" 2, Node, STALE,
            "3.0.0" "Sums up the cluster's health and size, as this node sees them"
            ["nondeterministic_output"];
        265 ClusterMyId "cluster|myid" 2, Node, STALE,
            "3.0.0" "Shows this node's id as 40 hex digits";
        266 ClusterKeySlot "cluster|keyslot" 3, Node, STALE,
            "3.0.0" "Computes which of the 16,384 slots a name belongs to" takes "name";
        1301 ClusterCountKeysInSlot "cluster|countkeysinslot" 3, Keyspace, STALE,
            "3.0.0" "Counts this database's keys in one slot, whichever node has it" takes "slot";
        1302 ClusterGetKeysInSlot "cluster|getkeysinslot" 4, Keyspace, STALE,
            "3.0.0" "Names this database's keys in one slot, up to a count" takes "slot count"
            ["nondeterministic_output"];
        1320 ClusterReplicas "cluster|replicas" 3, Node, ADMIN | STALE,
            "5.0.0" "Replies with an empty list, because every node is a master" takes "node-id"
            ["nondeterministic_output"];
        1321 ClusterSlaves "cluster|slaves" 3, Node, ADMIN | STALE,
            "3.0.0" "Another name for CLUSTER REPLICAS" takes "node-id"
            ["nondeterministic_output"];
        267 ClusterHelp "cluster|help" 2, Node, LOADING | STALE,
            "5.0.0" "Lists what CLUSTER can do";
        268 ClusterAddSlots "cluster|addslots" -3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically" takes "slot...";
        269 ClusterAddSlotsRange "cluster|addslotsrange" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "7.0.0" "Refused: slots are placed automatically" takes "<first last>...";
        270 ClusterDelSlots "cluster|delslots" -3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically" takes "slot...";
        271 ClusterDelSlotsRange "cluster|delslotsrange" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "7.0.0" "Refused: slots are placed automatically" takes "<first last>...";
        272 ClusterSetSlot "cluster|setslot" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically" takes "slot state [node-id]";
        273 ClusterFlushSlots "cluster|flushslots" 2, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        274 ClusterMeet "cluster|meet" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically" takes "host port [port]";
        275 ClusterForget "cluster|forget" 3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically" takes "node-id";
        276 ClusterFailover "cluster|failover" -2, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically" takes "[mode]";
        277 ClusterReplicate "cluster|replicate" 3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically" takes "node-id";
        278 ClusterReset "cluster|reset" -2, Node, ADMIN | NOSCRIPT | STALE,
            "3.0.0" "Refused: slots are placed automatically" takes "[mode]";
    };
    900 Sentinel "sentinel" -2, Node, none, NONE,
        Server "2.8.4" "Groups the subcommands by which Sentinel clients find a node" {
        901 SentinelGetMasterAddr "sentinel|get-master-addr-by-name" 3, Node, ANYTIME,
            "2.8.4" "Tells this client which node to connect to" takes "master-name";
        902 SentinelMaster "sentinel|master" 3, Node, ANYTIME,
            "2.8.4" "Describes the node that this client should connect to" takes "master-name";
        903 SentinelMasters "sentinel|masters" 2, Node, ANYTIME,
            "2.8.4" "Like SENTINEL MASTER, as a list of one";
        904 SentinelSentinels "sentinel|sentinels" 3, Node, ANYTIME,
            "2.8.4" "Describes the other nodes that answer as sentinels" takes "master-name";
        905 SentinelReplicas "sentinel|replicas" 3, Node, ANYTIME,
            "5.0.0" "Replies with an empty list, because every node is a master"
            takes "master-name";
        906 SentinelSlaves "sentinel|slaves" 3, Node, ANYTIME,
            "2.8.0" "Another name for SENTINEL REPLICAS" takes "master-name";
        907 SentinelCkQuorum "sentinel|ckquorum" 3, Node, ANYTIME,
            "2.8.4" "Counts the sentinels, or fails if no node serves clients" takes "master-name";
        908 SentinelMyId "sentinel|myid" 2, Node, ANYTIME,
            "6.2.0" "Shows this node's id as 40 hex digits";
        909 SentinelHelp "sentinel|help" 2, Node, LOADING | STALE,
            "6.2.0" "Lists what SENTINEL can do";
        910 SentinelFailover "sentinel|failover" 3, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master" takes "master-name";
        911 SentinelMonitor "sentinel|monitor" 6, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master" takes "master-name host port count";
        912 SentinelRemove "sentinel|remove" 3, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master" takes "master-name";
        913 SentinelReset "sentinel|reset" 3, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master" takes "pattern";
        914 SentinelSet "sentinel|set" -5, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master" takes "master-name <option value>...";
    };
    127 Acl "acl" -2, Node, none, NONE,
        Server "6.0.0" "Groups the subcommands on users and their rights" {
        301 AclWhoAmI "acl|whoami" 2, Node, ANYTIME,
            "6.0.0" "Names the user that this connection acts as";
        302 AclUsers "acl|users" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "Names the users that this node knows";
        303 AclList "acl|list" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "Shows a line of rules for each user";
        304 AclGetUser "acl|getuser" 3, Node, ADMIN | ANYTIME,
            "6.0.0" "Shows one user's rights, field by field" takes "user";
        305 AclCat "acl|cat" -2, Node, ANYTIME,
            "6.0.0" "Names the categories that rules can use, or what one of them covers"
            takes "[category]";
        306 AclGenPass "acl|genpass" -2, Node, ANYTIME,
            "6.0.0" "Draws random hex digits for use as a secret" takes "[bits]";
        307 AclLoad "acl|load" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "Makes this node read its file of users again";
        308 AclSetUser "acl|setuser" -3, Node, ADMIN | ANYTIME,
            "6.0.0" "Creates or changes a user at every node" takes "user [rule...]";
        309 AclDelUser "acl|deluser" -3, Node, ADMIN | ANYTIME,
            "6.0.0" "Deletes users at every node, and closes their connections" takes "user...";
        310 AclSave "acl|save" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "Does nothing: each change of a user is saved at once";
        312 AclLog "acl|log" -2, Node, ADMIN | ANYTIME,
            "6.0.0" "Shows or clears the logins and commands that this node denied"
            takes "[count|RESET]";
        313 AclDryRun "acl|dryrun" -4, Node, ADMIN | ANYTIME,
            "7.0.0" "Checks a request against a user's rights, and runs nothing"
            takes "user command [argument...]";
        311 AclHelp "acl|help" 2, Node, LOADING | STALE,
            "6.0.0" "Lists what ACL can do";
    };
    131 Wait "wait" 3, Connection, none, NOSCRIPT | CONNECTION,
        Generic "3.0.0" "Reports at once how many replicas a write currently waits for"
        takes "replicas milliseconds"
        ["request_policy:all_shards", "response_policy:agg_min"];
    722 WaitAof "waitaof" 4, Connection, none, NOSCRIPT | CONNECTION,
        Generic "7.2.0" "Replies at once with two zeros, because no copy has an append-only file"
        takes "local replicas milliseconds"
        ["request_policy:all_shards", "response_policy:agg_min"];
    723 Lolwut "lolwut" -1, Node, none, READONLY | FAST,
        Server "5.0.0" "Draws a picture in text" takes "[VERSION version]";
    724 SwapDb "swapdb" 3, Node, none, WRITE | FAST | KEYSPACE | DANGEROUS,
        Server "4.0.0" "Refused: the database is a part of each stored key, so all keys would be rewritten"
        takes "db db";
    125 Time "time" 1, Node, none, LOADING | STALE | FAST,
        Server "2.6.0" "Reads this node's clock, as seconds since 1970 and microseconds"
        ["nondeterministic_output"];
    126 Role "role" 1, Node, none, NOSCRIPT | LOADING | STALE | FAST | ADMIN_CATEGORY,
        Server "2.8.12" "Calls this node a master without replicas, except on the sentinel port";
    400 HSet "hset" -4, Slot(hash::set), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH => HSet,
        Hash "2.0.0" "Writes fields into a hash, and counts the new ones"
        takes "key <field value>...";
    401 HSetNx "hsetnx" 4, Slot(hash::set_nx), one RW_INSERT, WRITE | DENYOOM | FAST | HASH => HSet,
        Hash "2.0.0" "Writes a field unless the hash already has it; 1 if it wrote"
        takes "key field value";
    402 HGet "hget" 3, Slot(hash::get), one RO_ACCESS, READONLY | FAST | HASH | LOOKS_UP_ONCE,
        Hash "2.0.0" "Reads one field; null if the hash lacks it" takes "key field";
    403 HMSet "hmset" -4, Slot(hash::set), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH => HSet,
        Hash "2.0.0" "Like HSET, but replies with OK" takes "key <field value>...";
    404 HMGet "hmget" -3, Slot(hash::mget), one RO_ACCESS, READONLY | FAST | HASH | LOOKS_UP_ONCE,
        Hash "2.0.0" "Reads several fields, with a null for each that the hash lacks"
        takes "key field...";
    405 HGetAll "hgetall" 2, Slot(hash::get_all), one RO_ACCESS, READONLY | HASH | LOOKS_UP_ONCE,
        Hash "2.0.0" "Reads a whole hash, as pairs of name and value" takes "key"
            ["nondeterministic_output_order"];
    406 HDel "hdel" -3, Slot(hash::del), one RW_DELETE, WRITE | FAST | HASH => HDel,
        Hash "2.0.0" "Deletes the named fields, and counts those that the hash had"
        takes "key field...";
    407 HLen "hlen" 2, Slot(hash::len), one RO, READONLY | FAST | HASH,
        Hash "2.0.0" "Counts a hash's fields" takes "key";
    408 HStrLen "hstrlen" 3, Slot(hash::str_len), one RO, READONLY | FAST | HASH,
        Hash "3.2.0" "Counts the bytes in one field's value" takes "key field";
    409 HExists "hexists" 3, Slot(hash::exists), one RO, READONLY | FAST | HASH,
        Hash "2.0.0" "Replies with 1 if the hash has the field, and otherwise with 0"
        takes "key field";
    410 HKeys "hkeys" 2, Slot(hash::keys), one RO_ACCESS, READONLY | HASH,
        Hash "2.0.0" "Lists a hash's field names without their values" takes "key"
            ["nondeterministic_output_order"];
    411 HVals "hvals" 2, Slot(hash::values), one RO_ACCESS, READONLY | HASH,
        Hash "2.0.0" "Lists a hash's values without their field names" takes "key"
            ["nondeterministic_output_order"];
    412 HIncrBy "hincrby" 4, Slot(hash::incr_by), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | HASH
        => HIncrBy,
        Hash "2.0.0" "Adds a whole amount to a counter in a hash" takes "key field amount";
    413 HIncrByFloat "hincrbyfloat" 4, Slot(hash::incr_by_float), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | HASH
        => HIncrByFloat,
        Hash "2.6.0" "Adds an amount that may have a fraction to a counter in a hash"
        takes "key field number";
    414 HRandField "hrandfield" -2, Slot(hash::rand_field), one RO_ACCESS, READONLY | HASH [Random],
        Hash "6.2.0" "Samples a hash's fields; a negative count allows repeats"
        takes "key [count [WITHVALUES]]"
            ["nondeterministic_output"];
    415 HScan "hscan" -3, Slot(hash::scan), one RO_ACCESS, READONLY | HASH,
        Hash "2.8.0" "Reads a hash a page at a time, until the cursor is 0 again"
        takes "key cursor [MATCH pattern] [COUNT count] [NOVALUES]"
            ["nondeterministic_output"];
    580 HExpire "hexpire" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | FAST | HASH
        => HExpire,
        Hash "7.4.0" "Makes fields expire the given seconds from now"
        takes "key seconds [NX|XX|GT|LT] <FIELDS numfields field...>";
    581 HPExpire "hpexpire" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | FAST | HASH
        => HExpire,
        Hash "7.4.0" "Makes fields expire the given milliseconds from now"
        takes "key milliseconds [NX|XX|GT|LT] <FIELDS numfields field...>";
    582 HExpireAt "hexpireat" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | FAST | HASH
        => HExpire,
        Hash "7.4.0" "Makes fields expire at an instant, in seconds since 1970"
        takes "key unix-seconds [NX|XX|GT|LT] <FIELDS numfields field...>";
    583 HPExpireAt "hpexpireat" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | FAST | HASH
        => HExpire,
        Hash "7.4.0" "Makes fields expire at an instant, in milliseconds since 1970"
        takes "key unix-milliseconds [NX|XX|GT|LT] <FIELDS numfields field...>";
    584 HTtl "httl" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Reports the seconds that each named field has left"
        takes "key <FIELDS numfields field...>";
    585 HPTtl "hpttl" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Like HTTL, in milliseconds" takes "key <FIELDS numfields field...>";
    586 HExpireTime "hexpiretime" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Reports when each named field will expire, in seconds since 1970"
        takes "key <FIELDS numfields field...>";
    587 HPExpireTime "hpexpiretime" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Reports when each named field will expire, in milliseconds since 1970"
        takes "key <FIELDS numfields field...>";
    588 HPersist "hpersist" -5, Slot(field_expiry::persist), one RW_UPDATE, WRITE | FAST | HASH
        => HPersist,
        Hash "7.4.0" "Cancels the expiry of the named fields"
        takes "key <FIELDS numfields field...>";
    1044 HGetDel "hgetdel" -5, Slot(with_expiry::get_del), one RW_ACCESS_DELETE, WRITE | FAST | HASH
        => delegated,
        Hash "8.0.0" "Takes fields out of a hash, and replies with what they held"
        takes "key <FIELDS numfields field...>";
    1045 HGetEx "hgetex" -5, Slot(with_expiry::get_ex), one RW_ACCESS_UPDATE, WRITE | FAST | HASH
        => delegated,
        Hash "8.0.0" "Reads fields, and can change or clear their expiry in the same step"
        takes "key [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds|PERSIST] \
               <FIELDS numfields field...>";
    1046 HSetEx "hsetex" -6, Slot(with_expiry::set_ex), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH
        => HSet,
        Hash "8.0.0" "Writes fields under one condition and with one expiry"
        takes "key [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT \
               unix-milliseconds|KEEPTTL] <FIELDS numfields <field value>...>";
    420 SAdd "sadd" -3, Slot(set::add), one RW_INSERT, WRITE | DENYOOM | FAST | SET => SAdd,
        Set "1.0.0" "Puts members into a set, and counts the new ones" takes "key member...";
    421 SRem "srem" -3, Slot(set::rem), one RW_DELETE, WRITE | FAST | SET => SRem,
        Set "1.0.0" "Deletes the named members, and counts those that the set had"
        takes "key member...";
    422 SMembers "smembers" 2, Slot(set::members), one RO_ACCESS, READONLY | SET | LOOKS_UP_ONCE,
        Set "1.0.0" "Reads a whole set, in no defined order" takes "key"
            ["nondeterministic_output_order"];
    423 SIsMember "sismember" 3, Slot(set::is_member), one RO, READONLY | FAST | SET | LOOKS_UP_ONCE,
        Set "1.0.0" "Replies with 1 if the set has the member, and otherwise with 0"
        takes "key member";
    424 SMIsMember "smismember" -3, Slot(set::are_members), one RO_ACCESS, READONLY | FAST | SET,
        Set "6.2.0" "Like SISMEMBER, with one answer for each argument" takes "key member...";
    425 SCard "scard" 2, Slot(set::card), one RO, READONLY | FAST | SET,
        Set "1.0.0" "Counts a set's members" takes "key";
    426 SPop "spop" -2, Slot(set::pop), one RW_ACCESS_DELETE, WRITE | FAST | SET
        => SPop [EmptiesByRemoval, Random],
        Set "1.0.0" "Takes arbitrary members out of a set, and replies with them"
        takes "key [count]"
            ["nondeterministic_output"];
    427 SRandMember "srandmember" -2, Slot(set::rand_member), one RO_ACCESS, READONLY | SET
        [Random],
        Set "1.0.0" "Samples a set's members; a negative count allows repeats" takes "key [count]"
            ["nondeterministic_output"];
    428 SMove "smove" 4, Slot(set::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | FAST | SET
        => SAdd [FreesSource, MovesItem],
        Set "1.0.0" "Transfers a member between two sets in one step"
        takes "source destination member";
    429 SScan "sscan" -3, Slot(set::scan), one RO_ACCESS, READONLY | SET,
        Set "2.8.0" "Reads a set a page at a time, until the cursor is 0 again"
        takes "key cursor [MATCH pattern] [COUNT count]"
            ["nondeterministic_output"];
    430 SInter "sinter" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
        Set "1.0.0" "Lists the members that all the named sets share" takes "key..."
            ["nondeterministic_output_order"];
    431 SInterStore "sinterstore" -3, Slot(set::combine_store), all RW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET | COUNTED
        => SInterStore,
        Set "1.0.0" "Replaces a key with the result of SINTER, and replies with its size"
        takes "destination key...";
    432 SInterCard "sintercard" -3, Slot(set::inter_card), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SET,
        Set "7.0.0" "Counts the members that all the named sets share, up to a limit"
        takes "numkeys key... [LIMIT count]";
    433 SUnion "sunion" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
        Set "1.0.0" "Lists the members that occur in any of the named sets" takes "key..."
            ["nondeterministic_output_order"];
    434 SUnionStore "sunionstore" -3, Slot(set::combine_store), all OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET | COUNTED
        => SUnionStore,
        Set "1.0.0" "Replaces a key with the result of SUNION, and replies with its size"
        takes "destination key...";
    435 SDiff "sdiff" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
        Set "1.0.0" "Lists the members that only the first of the named sets has" takes "key..."
            ["nondeterministic_output_order"];
    436 SDiffStore "sdiffstore" -3, Slot(set::combine_store), all OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET | COUNTED
        => SDiffStore,
        Set "1.0.0" "Replaces a key with the result of SDIFF, and replies with its size"
        takes "destination key...";
    440 LPush "lpush" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST => LPush,
        List "1.0.0" "Puts items at a list's head, and replies with the new length"
        takes "key item...";
    441 RPush "rpush" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST => RPush,
        List "1.0.0" "Puts items at a list's tail, and replies with the new length"
        takes "key item...";
    442 LPushX "lpushx" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST => LPush,
        List "2.2.0" "Like LPUSH, but never creates the list" takes "key item...";
    443 RPushX "rpushx" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST => RPush,
        List "2.2.0" "Like RPUSH, but never creates the list" takes "key item...";
    444 LPop "lpop" -2, Slot(list::pop), one RW_ACCESS_DELETE, WRITE | FAST | LIST => LPop [Pops],
        List "1.0.0" "Takes items from a list's head" takes "key [count]";
    445 RPop "rpop" -2, Slot(list::pop), one RW_ACCESS_DELETE, WRITE | FAST | LIST => RPop [Pops],
        List "1.0.0" "Takes items from a list's tail" takes "key [count]";
    446 LLen "llen" 2, Slot(list::len), one RO, READONLY | FAST | LIST,
        List "1.0.0" "Counts a list's items" takes "key";
    447 LRange "lrange" 4, Slot(list::get_range), one RO_ACCESS, READONLY | LIST,
        List "1.0.0" "Reads a list's items between two positions, both included"
        takes "key first last";
    448 LIndex "lindex" 3, Slot(list::index), one RO_ACCESS, READONLY | LIST,
        List "1.0.0" "Reads the item at a position; negative positions count from the tail"
        takes "key index";
    449 LSet "lset" 4, Slot(list::set), one RW_UPDATE, WRITE | DENYOOM | LIST => LSet,
        List "1.0.0" "Replaces the item at a position that the list already has"
        takes "key index item";
    450 LInsert "linsert" 5, Slot(list::insert), one RW_INSERT, WRITE | DENYOOM | LIST => LInsert,
        List "2.2.0" "Puts an item next to the first one that equals the pivot"
        takes "key <BEFORE|AFTER> pivot item";
    451 LRem "lrem" 4, Slot(list::rem), one RW_DELETE, WRITE | LIST => LRem,
        List "1.0.0" "Deletes items equal to the argument: all, or a count from either end"
        takes "key count item";
    452 LTrim "ltrim" 4, Slot(list::trim), one RW_DELETE, WRITE | LIST => LTrim [EmptiesByRemoval],
        List "1.0.0" "Keeps only a list's items between two positions" takes "key first last";
    453 LPos "lpos" -3, Slot(list::pos), one RO_ACCESS, READONLY | LIST,
        List "6.0.6" "Searches a list for an item, and reports where it occurs"
        takes "key item [RANK rank] [COUNT count] [MAXLEN length]";
    454 LMove "lmove" 5, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | LIST
        => delegated [PointAccess, MovesItem, Pops],
        List "6.2.0" "Transfers an item between the chosen ends of two lists in one step"
        takes "source destination <LEFT|RIGHT> <LEFT|RIGHT>";
    455 RPopLPush "rpoplpush" 3, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | LIST
        => delegated [PointAccess, MovesItem, Pops],
        List "1.2.0" "Like LMOVE with RIGHT LEFT" takes "source destination";
    456 LMPop "lmpop" -4, Slot(list::mpop), counted_first RW_ACCESS_DELETE, WRITE | MOVABLE_KEYS | LIST
        => delegated [Pops],
        List "7.0.0" "Takes items from the first of the named lists that has any"
        takes "numkeys key... <LEFT|RIGHT> [COUNT count]";
    457 BLPop "blpop" -3, Slot(list::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | LIST
        => LPop,
        List "2.0.0" "Takes the head of the first list that has one, waiting up to a timeout"
        takes "key... timeout";
    458 BRPop "brpop" -3, Slot(list::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | LIST
        => RPop,
        List "2.0.0" "Takes the tail of the first list that has one, waiting up to a timeout"
        takes "key... timeout";
    459 BLMove "blmove" 6, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | NOSCRIPT | BLOCKING | LIST
        => delegated [MovesItem],
        List "6.2.0" "Like LMOVE, but waits up to a timeout for an item"
        takes "source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout";
    460 BRPopLPush "brpoplpush" 4, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | NOSCRIPT | BLOCKING | LIST
        => delegated [MovesItem],
        List "2.2.0" "Like BLMOVE with RIGHT LEFT" takes "source destination timeout";
    461 BLMPop "blmpop" -5, Slot(list::blocking_mpop), counted RW_ACCESS_DELETE, WRITE | BLOCKING | MOVABLE_KEYS | LIST
        => delegated,
        List "7.0.0" "Like LMPOP, but waits up to a timeout for an item"
        takes "timeout numkeys key... <LEFT|RIGHT> [COUNT count]";
    470 ZAdd "zadd" -4, Slot(sorted_set::add), one RW_UPDATE, WRITE | DENYOOM | FAST | SORTED_SET
        => ZAdd,
        SortedSet "1.2.0" "Writes members with their scores, optionally under a condition"
        takes "key [NX|XX] [GT|LT] [CH] [INCR] <score member>...";
    471 ZIncrBy "zincrby" 4, Slot(sorted_set::add), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | SORTED_SET
        => ZIncr,
        SortedSet "1.2.0" "Adds an amount to a member's score, which starts at 0"
        takes "key number member";
    472 ZRem "zrem" -3, Slot(sorted_set::rem), one RW_DELETE, WRITE | FAST | SORTED_SET => ZRem,
        SortedSet "1.2.0" "Deletes the named members, and counts those that the sorted set had"
        takes "key member...";
    473 ZCard "zcard" 2, Slot(sorted_set::card), one RO, READONLY | FAST | SORTED_SET,
        SortedSet "1.2.0" "Counts a sorted set's members" takes "key";
    474 ZScore "zscore" 3, Slot(sorted_set::score), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "1.2.0" "Reads one member's score; null if the member is missing"
        takes "key member";
    475 ZMScore "zmscore" -3, Slot(sorted_set::scores), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "6.2.0" "Like ZSCORE, with one answer for each argument" takes "key member...";
    476 ZRank "zrank" -3, Slot(sorted_set::rank), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.0.0" "Counts the members that sort before the named one"
        takes "key member [WITHSCORE]";
    477 ZRevRank "zrevrank" -3, Slot(sorted_set::rank), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.0.0" "Counts the members that sort after the named one"
        takes "key member [WITHSCORE]";
    478 ZRange "zrange" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "1.2.0"
        "Reads the members between two ranks, scores or names, in either direction"
        takes "key from to [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]";
    479 ZRangeStore "zrangestore" -5, Slot(range::get_store), two OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SORTED_SET | COUNTED
        => ZRangeStore,
        SortedSet "6.2.0" "Replaces a key with the result of ZRANGE, and replies with its size"
        takes "destination source from to [BYSCORE|BYLEX] [REV] [LIMIT offset count]";
    480 ZRevRange "zrevrange" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "1.2.0" "Like ZRANGE with REV" takes "key first last [WITHSCORES]";
    481 ZRangeByScore "zrangebyscore" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "1.0.5" "Like ZRANGE with BYSCORE"
        takes "key min max [WITHSCORES] [LIMIT offset count]";
    482 ZRevRangeByScore "zrevrangebyscore" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.2.0" "Like ZRANGE with BYSCORE and REV"
        takes "key max min [WITHSCORES] [LIMIT offset count]";
    483 ZRangeByLex "zrangebylex" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.8.9" "Like ZRANGE with BYLEX" takes "key min max [LIMIT offset count]";
    484 ZRevRangeByLex "zrevrangebylex" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.8.9" "Like ZRANGE with BYLEX and REV" takes "key max min [LIMIT offset count]";
    485 ZCount "zcount" 4, Slot(range::count), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.0.0" "Counts the members between two scores" takes "key min max";
    486 ZLexCount "zlexcount" 4, Slot(range::count), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.8.9" "Counts the members between two names, where all scores are equal"
        takes "key min max";
    487 ZRemRangeByRank "zremrangebyrank" 4, Slot(range::rem), one RW_DELETE, WRITE | SORTED_SET
        => ZRemRangeByRank [EmptiesByRemoval],
        SortedSet "2.0.0" "Deletes the members between two ranks" takes "key first last";
    488 ZRemRangeByScore "zremrangebyscore" 4, Slot(range::rem), one RW_DELETE, WRITE | SORTED_SET
        => ZRemRangeByScore [EmptiesByRemoval],
        SortedSet "1.2.0" "Deletes the members between two scores" takes "key min max";
    489 ZRemRangeByLex "zremrangebylex" 4, Slot(range::rem), one RW_DELETE, WRITE | SORTED_SET
        => ZRemRangeByLex [EmptiesByRemoval],
        SortedSet "2.8.9" "Deletes the members between two names, where all scores are equal"
        takes "key min max";
    490 ZPopMin "zpopmin" -2, Slot(sorted_set::pop), one RW_ACCESS_DELETE, WRITE | FAST | SORTED_SET
        => ZPopMin [Pops],
        SortedSet "5.0.0" "Takes members from a sorted set's low end" takes "key [count]";
    491 ZPopMax "zpopmax" -2, Slot(sorted_set::pop), one RW_ACCESS_DELETE, WRITE | FAST | SORTED_SET
        => ZPopMax [Pops],
        SortedSet "5.0.0" "Takes members from a sorted set's high end" takes "key [count]";
    492 ZMPop "zmpop" -4, Slot(sorted_set::mpop), counted_first RW_ACCESS_DELETE, WRITE | MOVABLE_KEYS | SORTED_SET
        => delegated [Pops],
        SortedSet "7.0.0" "Takes members from one end of the first sorted set that has any"
        takes "numkeys key... <MIN|MAX> [COUNT count]";
    493 ZRandMember "zrandmember" -2, Slot(sorted_set::rand_member), one RO_ACCESS, READONLY | SORTED_SET
        [Random],
        SortedSet "6.2.0" "Samples a sorted set's members; a negative count allows repeats"
        takes "key [count [WITHSCORES]]"
            ["nondeterministic_output"];
    494 ZScan "zscan" -3, Slot(sorted_set::scan), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.8.0" "Reads a sorted set a page at a time, until the cursor is 0 again"
        takes "key cursor [MATCH pattern] [COUNT count]"
            ["nondeterministic_output"];
    495 ZUnion "zunion" -3, Slot(combine::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "6.2.0" "Lists the members that occur in any source, with their scores combined"
        takes "numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX>] [WITHSCORES]";
    496 ZInter "zinter" -3, Slot(combine::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "6.2.0" "Lists the members that all sources share, with their scores combined"
        takes "numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX>] [WITHSCORES]";
    497 ZDiff "zdiff" -3, Slot(combine::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "6.2.0" "Lists the members that only the first source has, in order of score"
        takes "numkeys key... [WITHSCORES]";
    498 ZUnionStore "zunionstore" -4, Slot(combine::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET | COUNTED
        => ZUnionStore,
        SortedSet "2.0.0" "Replaces a key with the result of ZUNION, and replies with its size"
        takes "destination numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX>]";
    499 ZInterStore "zinterstore" -4, Slot(combine::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET | COUNTED
        => ZInterStore,
        SortedSet "2.0.0" "Replaces a key with the result of ZINTER, and replies with its size"
        takes "destination numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX>]";
    500 ZDiffStore "zdiffstore" -4, Slot(combine::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET | COUNTED
        => ZDiffStore,
        SortedSet "6.2.0" "Replaces a key with the result of ZDIFF, and replies with its size"
        takes "destination numkeys key...";
    501 ZInterCard "zintercard" -3, Slot(combine::inter_card), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "7.0.0" "Counts the members that ZINTER would list, up to a limit"
        takes "numkeys key... [LIMIT count]";
    502 BZPopMin "bzpopmin" -3, Slot(sorted_set::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | FAST | SORTED_SET
        => ZPopMin,
        SortedSet "5.0.0" "Takes one member from a sorted set's low end, waiting up to a timeout"
        takes "key... timeout";
    503 BZPopMax "bzpopmax" -3, Slot(sorted_set::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | FAST | SORTED_SET
        => ZPopMax,
        SortedSet "5.0.0" "Takes one member from a sorted set's high end, waiting up to a timeout"
        takes "key... timeout";
    504 BZMPop "bzmpop" -5, Slot(sorted_set::blocking_mpop), counted RW_ACCESS_DELETE, WRITE | BLOCKING | MOVABLE_KEYS | SORTED_SET
        => delegated,
        SortedSet "7.0.0" "Like ZMPOP, but waits up to a timeout for a member"
        takes "timeout numkeys key... <MIN|MAX> [COUNT count]";
    510 Rename "rename" 3, Slot(transfer::rename), two RW_ACCESS_DELETE then OW_UPDATE, WRITE | KEYSPACE
        => RenameTo / RenameFrom [CopiesValue, FreesSource, TracedOnOneKey],
        Generic "1.0.0" "Puts a value and its expiry under another name, replacing what was there"
        takes "source destination";
    511 RenameNx "renamenx" 3, Slot(transfer::rename), two RW_ACCESS_DELETE then OW_INSERT, WRITE | FAST | KEYSPACE
        => RenameTo / RenameFrom [MayBeSlow, CopiesValue, FreesSource, TracedOnOneKey],
        Generic "1.0.0" "Like RENAME, but does nothing if the new name is taken"
        takes "source destination";
    512 Copy "copy" -3, Slot(transfer::copy), two RO_ACCESS then OW_UPDATE, WRITE | DENYOOM | KEYSPACE | COUNTED
        => CopyTo [CopiesValue],
        Generic "6.2.0" "Duplicates a value and its expiry under another name or database"
        takes "source destination [DB db] [REPLACE]";
    1004 Move "move" 3, Slot(transfer::move_to_db), one RW_ACCESS_UPDATE, WRITE | FAST | KEYSPACE
        => MoveTo / MoveFrom [MayBeSlow, CopiesValue, FreesSource, Untraced],
        Generic "1.0.0" "Changes a key's database, unless its name is taken there" takes "key db";
    513 Sort "sort" -2, Slot(sort::sort), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SET | SORTED_SET | LIST | DANGEROUS | COUNTED
        => SortStore,
        Generic "1.0.0" "Orders a collection's items by number, by text or by other keys"
        takes "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA] [STORE \
               destination]";
    514 SortRo "sort_ro" -2, Slot(sort::sort), one RO_ACCESS, READONLY | MOVABLE_KEYS | SET | SORTED_SET | LIST | DANGEROUS
        [PrimaryOnly],
        Generic "7.0.0" "Like SORT, without STORE"
        takes "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA]";
    515 Dump "dump" 2, Slot(dump::dump), one RO_ACCESS, READONLY | KEYSPACE,
        Generic "2.6.0" "Encodes a value as an RDB payload for RESTORE" takes "key"
            ["nondeterministic_output"];
    516 Restore "restore" -4, Slot(dump::restore), one OW_UPDATE, WRITE | DENYOOM | KEYSPACE | DANGEROUS
        => Restore,
        Generic "2.6.0" "Decodes a DUMP payload of Chickadee, Redis or Valkey into a key"
        takes "key milliseconds payload [REPLACE] [ABSTTL] [IDLETIME seconds|FREQ count]";
    1300 RestoreAsking "restore-asking" -4, Slot(dump::restore), one OW_UPDATE, WRITE | DENYOOM | ASKING | KEYSPACE | DANGEROUS
        => delegated,
        Server "3.0.0" "Like RESTORE, under the name that a migrating Redis Cluster sends"
        takes "key milliseconds payload [REPLACE] [ABSTTL] [IDLETIME seconds|FREQ count]";
    520 SetBit "setbit" 4, Slot(bits::set_bit), one RW_ACCESS_UPDATE, WRITE | DENYOOM
        => SetBit [PointAccess],
        Bitmap "2.2.0" "Writes one bit of a string, and replies with the bit that it replaced"
        takes "key offset bit";
    521 GetBit "getbit" 3, Slot(bits::get_bit), one RO_ACCESS, READONLY | FAST,
        Bitmap "2.2.0" "Reads one bit of a string; 0 beyond its end" takes "key offset";
    522 BitCount "bitcount" -2, Slot(bits::bit_count), one RO_ACCESS, READONLY,
        Bitmap "2.6.0" "Reports how many bits are 1, in a whole string or a span of it"
        takes "key [first last [BYTE|BIT]]";
    523 BitPos "bitpos" -3, Slot(bits::bit_pos), one RO_ACCESS, READONLY,
        Bitmap "2.8.7" "Reports the offset at which a 0 or a 1 first occurs among a string's bits"
        takes "key bit [first [last [BYTE|BIT]]]";
    524 BitOp "bitop" -4, Slot(bits::combine), behind_first OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | COUNTED
        => Set,
        Bitmap "2.6.0" "Replaces a key with the AND, OR, XOR or NOT of strings"
        takes "<AND|OR|XOR|NOT> destination key...";
    525 BitField "bitfield" -2, Slot(bit_field::run), one RW_ACCESS_UPDATE, WRITE | DENYOOM
        => SetBit,
        Bitmap "3.2.0" "Reads, writes and adds to integers that are packed into a string"
        takes "key [GET encoding position|SET encoding position integer|INCRBY encoding position \
               amount|OVERFLOW <WRAP|SAT|FAIL>]...";
    526 BitFieldRo "bitfield_ro" -2, Slot(bit_field::run), one RO_ACCESS, READONLY | FAST,
        Bitmap "6.0.0" "Like BITFIELD, with only GET" takes "key [GET encoding position]...";
    527 Lcs "lcs" -3, Slot(lcs::lcs), two RO_ACCESS, READONLY | STRING [Quadratic],
        String "7.0.0" "Compares two strings for the most bytes that both have in the same order"
        takes "key key [LEN|IDX] [MINMATCHLEN length] [WITHMATCHLEN]";
    528 PfAdd "pfadd" -2, Slot(hyperloglog::add), one RW_INSERT, WRITE | DENYOOM | FAST => PfAdd,
        HyperLogLog "2.8.9" "Records items in a HyperLogLog; 1 if that changed it"
        takes "key [item...]";
    529 PfCount "pfcount" -2, Slot(hyperloglog::count), all RW_ACCESS, READONLY,
        HyperLogLog "2.8.9"
        "Estimates how many distinct items the named HyperLogLogs have recorded" takes "key...";
    530 PfMerge "pfmerge" -2, Slot(hyperloglog::merge), all RW_ACCESS_INSERT then RO_ACCESS, WRITE | DENYOOM | COUNTED
        => PfAdd,
        HyperLogLog "2.8.9" "Makes a HyperLogLog also cover the items that others have recorded"
        takes "destination [source...]";
    531 GeoAdd "geoadd" -5, Slot(geo::add), one RW_UPDATE, WRITE | DENYOOM => ZAdd,
        Geo "3.2.0" "Writes named places into a sorted set, with their coordinates as scores"
        takes "key [NX|XX] [CH] <longitude latitude member>...";
    532 GeoDist "geodist" -4, Slot(geo::distance), one RO_ACCESS, READONLY,
        Geo "3.2.0" "Measures how far apart two places are" takes "key member member [M|KM|FT|MI]";
    533 GeoHash "geohash" -2, Slot(geo::hashes), one RO_ACCESS, READONLY,
        Geo "3.2.0" "Encodes each named place as a geohash of 11 characters"
        takes "key [member...]";
    534 GeoPos "geopos" -2, Slot(geo::positions), one RO_ACCESS, READONLY,
        Geo "3.2.0" "Reads the coordinates of each named place" takes "key [member...]";
    535 GeoSearch "geosearch" -7, Slot(geo_search::search), one RO_ACCESS, READONLY,
        Geo "6.2.0" "Lists the places within a radius or a rectangle around a centre"
        takes "key <FROMMEMBER member|FROMLONLAT longitude latitude> <BYRADIUS radius \
               <M|KM|FT|MI>|BYBOX width height <M|KM|FT|MI>> [ASC|DESC] [COUNT count [ANY]] \
               [WITHDIST] [WITHHASH] [WITHCOORD]";
    536 GeoSearchStore "geosearchstore" -8, Slot(geo_search::search), two OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | COUNTED
        => GeoSearchStore,
        Geo "6.2.0" "Replaces a key with the result of GEOSEARCH, and replies with its size"
        takes "destination source <FROMMEMBER member|FROMLONLAT longitude latitude> <BYRADIUS \
               radius <M|KM|FT|MI>|BYBOX width height <M|KM|FT|MI>> [ASC|DESC] [COUNT count \
               [ANY]] [STOREDIST]";
    // Redis sends `georadiusstore`, which `Event` lacks.
    537 GeoRadius "georadius" -6, Slot(geo_search::search), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | COUNTED
        => GeoSearchStore,
        Geo "3.2.0" "Lists or stores the places within a radius of given coordinates"
        takes "key longitude latitude radius <M|KM|FT|MI> [ASC|DESC] [COUNT count [ANY]] \
               [WITHDIST] [WITHHASH] [WITHCOORD] [STORE destination|STOREDIST destination]";
    538 GeoRadiusRo "georadius_ro" -6, Slot(geo_search::search), one RO_ACCESS, READONLY,
        Geo "3.2.10" "Like GEORADIUS, without STORE and STOREDIST"
        takes "key longitude latitude radius <M|KM|FT|MI> [ASC|DESC] [COUNT count [ANY]] \
               [WITHDIST] [WITHHASH] [WITHCOORD]";
    539 GeoRadiusByMember "georadiusbymember" -5, Slot(geo_search::search), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | COUNTED
        => GeoSearchStore,
        Geo "3.2.0" "Lists or stores the places within a radius of a named place"
        takes "key member radius <M|KM|FT|MI> [ASC|DESC] [COUNT count [ANY]] [WITHDIST] \
               [WITHHASH] [WITHCOORD] [STORE destination|STOREDIST destination]";
    540 GeoRadiusByMemberRo "georadiusbymember_ro" -5, Slot(geo_search::search), one RO_ACCESS, READONLY,
        Geo "3.2.10" "Like GEORADIUSBYMEMBER, without STORE and STOREDIST"
        takes "key member radius <M|KM|FT|MI> [ASC|DESC] [COUNT count [ANY]] [WITHDIST] \
               [WITHHASH] [WITHCOORD]";
    545 XAdd "xadd" -5, Slot(stream::add), one RW_UPDATE, WRITE | DENYOOM | FAST => XAdd,
        Stream "5.0.0"
        "Writes an entry at a stream's end, and replies with its id"
        takes "key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [<MAXLEN|MINID> [=|~] threshold [LIMIT \
               count]] <*|id> <field value>..." ["nondeterministic_output"];
    546 XLen "xlen" 2, Slot(stream::len), one RO, READONLY | FAST,
        Stream "5.0.0" "Counts a stream's entries" takes "key";
    547 XRange "xrange" -4, Slot(stream::range), one RO_ACCESS, READONLY,
        Stream "5.0.0" "Reads the entries between two ids, oldest first"
        takes "key min-id max-id [COUNT count]";
    548 XRevRange "xrevrange" -4, Slot(stream::range), one RO_ACCESS, READONLY,
        Stream "5.0.0" "Reads the entries between two ids, newest first"
        takes "key max-id min-id [COUNT count]";
    549 XDel "xdel" -3, Slot(stream::del), one RW_DELETE, WRITE | FAST => XDel [EndsSilence],
        Stream "5.0.0" "Deletes entries by id, and counts those that the stream had"
        takes "key id...";
    1047 XDelEx "xdelex" -5, Slot(delete::delete), one RW_DELETE, WRITE | FAST => delegated,
        Stream "8.2.0" "Like XDEL, with a choice for entries that groups still refer to"
        takes "key [KEEPREF|DELREF|ACKED] <IDS numids id...>";
    1048 XAckDel "xackdel" -6, Slot(delete::delete), one RW_UPDATE_DELETE, WRITE | FAST
        => delegated,
        Stream "8.2.0" "Combines XACK and XDELEX in one step"
        takes "key group [KEEPREF|DELREF|ACKED] <IDS numids id...>";
    550 XTrim "xtrim" -4, Slot(trim::trim), one RW_DELETE, WRITE => XTrim,
        Stream "5.0.0" "Drops a stream's oldest entries, down to a length or up to an id"
        takes "key <MAXLEN|MINID> [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]"
            ["nondeterministic_output"];
    551 XRead "xread" -4, Slot(read::read), streams RO_ACCESS, READONLY | BLOCKING | MOVABLE_KEYS,
        Stream "5.0.0" "Reads the entries after an id in each stream, and can wait for new ones"
        takes "[COUNT count] [BLOCK milliseconds] <STREAMS key... id...>";
    552 XReadGroup "xreadgroup" -7, Slot(read::read), group_streams RO_ACCESS, WRITE | BLOCKING | MOVABLE_KEYS
        => none [Silent, WakesNext, TracedOnOneKey],
        Stream "5.0.0"
        "Hands undelivered entries to a group's consumer, or repeats its pending ones"
        takes "<GROUP group consumer> [COUNT count] [BLOCK milliseconds] [NOACK] <STREAMS key... \
               id...>";
    553 XAck "xack" -4, Slot(group::ack), one RW_UPDATE, WRITE | FAST | COUNTED => none [Silent],
        Stream "5.0.0" "Tells a group that entries are done, so that they are no longer pending"
        takes "key group id...";
    554 XPending "xpending" -3, Slot(group::pending), one RO_ACCESS, READONLY,
        Stream "5.0.0" "Shows what a group has delivered and still awaits an XACK for"
        takes "key group [[IDLE milliseconds] min-id max-id count [consumer]]"
            ["nondeterministic_output"];
    555 XClaim "xclaim" -6, Slot(group::claim), one RW_UPDATE, WRITE | FAST => none [Silent],
        Stream "5.0.0" "Reassigns the named pending entries to a consumer, if idle long enough"
        takes "key group consumer idle-milliseconds id... [IDLE milliseconds] [TIME \
               unix-milliseconds] [RETRYCOUNT count] [LASTID id] [FORCE] [JUSTID]"
            ["nondeterministic_output"];
    556 XAutoClaim "xautoclaim" -6, Slot(group::auto_claim), one RW_DELETE, WRITE | FAST
        => none [Silent],
        Stream "6.2.0" "Like XCLAIM, but finds the idle entries itself, a page at a time"
        takes "key group consumer idle-milliseconds min-id [COUNT count] [JUSTID]"
            ["nondeterministic_output"];
    557 XSetId "xsetid" -3, Slot(info::set_id), one RW_UPDATE, WRITE | DENYOOM | FAST
        => XSetId [Silent],
        Stream "5.0.0" "Overwrites a stream's last id, which new entries must exceed"
        takes "key id [ENTRIESADDED count] [MAXDELETEDID id]";
    558 XGroup "xgroup" -2, Node, none, NONE,
        Stream "5.0.0" "Groups the subcommands that change a stream's groups and consumers" {
        561 XGroupCreate "xgroup|create" -5, Slot(group::create) second RW_INSERT, WRITE | DENYOOM
            => XGroupCreate [Silent],
            "5.0.0" "Adds a group that reads a stream from after the given id"
            takes "key group <id|$> [MKSTREAM] [ENTRIESREAD count]";
        562 XGroupSetId "xgroup|setid" -5, Slot(group::create) second RW_UPDATE, WRITE
            => XGroupSetId [Silent],
            "5.0.0" "Moves the position from which a group delivers new entries"
            takes "key group <id|$> [ENTRIESREAD count]";
        563 XGroupDestroy "xgroup|destroy" 4, Slot(group::destroy) second RW_DELETE, WRITE
            => XGroupDestroy [Silent, WakesAll],
            "5.0.0" "Drops a group with its consumers and its record of pending entries"
            takes "key group";
        564 XGroupCreateConsumer "xgroup|createconsumer" 5, Slot(group::consumer) second RW_INSERT, WRITE | DENYOOM
            => XGroupCreateConsumer [Silent],
            "6.2.0" "Registers a consumer ahead of its first read" takes "key group consumer";
        565 XGroupDelConsumer "xgroup|delconsumer" 5, Slot(group::consumer) second RW_DELETE, WRITE
            => XGroupDelConsumer [Silent],
            "5.0.0" "Drops a consumer, and counts the entries that were pending for it"
            takes "key group consumer";
        566 XGroupHelp "xgroup|help" 2, Node, LOADING | STALE,
            "5.0.0" "Lists what XGROUP can do";
    };
    559 XInfo "xinfo" -2, Node, none, NONE,
        Stream "5.0.0" "Groups the subcommands that describe a stream and its readers" {
        571 XInfoStream "xinfo|stream" -3, Slot(info::stream) second RO_ACCESS, READONLY
            [PrimaryOnly],
            "5.0.0" "Shows a stream's length, ids and ends; with FULL, also its contents"
            takes "key [FULL [COUNT count]]";
        572 XInfoGroups "xinfo|groups" 3, Slot(info::all_groups) second RO_ACCESS, READONLY,
            "5.0.0" "Shows each group's position, lag and number of pending entries" takes "key";
        573 XInfoConsumers "xinfo|consumers" 4, Slot(info::consumers) second RO_ACCESS, READONLY
            [PrimaryOnly],
            "5.0.0" "Shows each consumer's idle time and number of pending entries"
            takes "key group"
            ["nondeterministic_output"];
        574 XInfoHelp "xinfo|help" 2, Node, LOADING | STALE,
            "5.0.0" "Lists what XINFO can do";
    };
}

/// The specs of all commands, in table order. Subcommands are nested in their container.
pub static ROWS: &[CommandSpec] = TABLE;

const fn highest(mut numbers: &[usize]) -> usize {
    let mut highest = 0;
    while let [number, rest @ ..] = numbers {
        if *number > highest {
            highest = *number;
        }
        numbers = rest;
    }
    highest
}

/// Returns whether exactly the writes on keys have the event column.
const fn have_their_events(mut specs: &[CommandSpec]) -> bool {
    while let [spec, rest @ ..] = specs {
        let writes_keys = spec.flags.has(Flags::WRITE) && spec.function.is_some();
        if writes_keys != BEHAVIORS[spec.id as usize].declares_event
            || !have_their_events(spec.subcommands)
        {
            return false;
        }
        specs = rest;
    }
    true
}

const _: () = assert!(have_their_events(TABLE), "each write on keys, and no other row, has `=>`");

impl Id {
    /// Returns the number that identifies the command between nodes.
    pub const fn wire(self) -> u16 {
        self as u16
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use chickadee_base::types::level::OLDEST_LEVEL;

    use super::*;

    /// A command added to a released level could be sent to nodes that do not know it. The figures
    /// change only together with `OLDEST_LEVEL`, which every member supports.
    #[test]
    fn released_levels_keep_their_numbers() {
        let first_free = OLDEST_LEVEL * spec::NUMBERS_PER_LEVEL;
        let released = || (0..first_free).filter(|number| by_number(*number).is_some());
        assert_eq!(released().count(), 382, "the numbers of new commands begin at {first_free}");
        assert_eq!(released().map(u32::from).sum::<u32>(), 170_817, "a number has changed");
    }

    #[test]
    fn a_command_of_a_higher_level_says_so() {
        let spec = CommandSpec { level: level_of(8000, Runs::Slot), ..*Id::Get.spec() };
        assert_eq!(spec.check_level(|| 9), Ok(()));
        let error = spec.check_level(|| 8).unwrap_err();
        assert!(
            error.starts_with("ERR 'get' needs cluster level 9, and the cluster is at level 8")
        );
        assert_eq!(level_of(8000, Runs::Node), 1);
    }

    #[test]
    fn a_command_of_a_released_level_always_runs() {
        let spec = CommandSpec { level: level_of(7999, Runs::Slot), ..*Id::Get.spec() };
        assert_eq!(spec.check_level(|| 0), Ok(()));
    }

    #[test]
    fn a_reserved_number_is_refused() {
        for number in [1000, 1001, 1002, 1003, 1005, 1006, 1102, 1103] {
            assert_eq!(by_number(number), None);
        }
    }

    #[test]
    fn a_write_on_keys_needs_its_event() {
        assert!(!have_their_events(&[CommandSpec { flags: Flags::WRITE, ..*Id::Get.spec() }]));
        assert_eq!(Id::Move.write_event(), Some(Event::MoveTo));
        assert_eq!(Id::Move.removal_event(), Event::MoveFrom);
        assert_eq!(Id::XGroupCreate.write_event(), Some(Event::XGroupCreate));
        assert_eq!(Id::XAck.write_event(), None);
    }

    #[test]
    fn a_command_that_only_removes_items_does_not_count_as_an_edit() {
        assert!(Id::HSet.spec().edits() && Id::Append.spec().edits());
        assert!(!Id::HDel.spec().edits() && !Id::GetDel.spec().edits() && !Id::Get.spec().edits());
    }

    #[test]
    fn every_command_is_found_in_any_case_of_letters() {
        for spec in ROWS {
            assert_eq!(lookup(spec.name.as_bytes()), Some(spec));
            assert_eq!(lookup(spec.name.to_uppercase().as_bytes()), Some(spec));
            assert_eq!(by_wire(spec.id.wire()), Some(spec));
            for sub in spec.subcommands {
                assert_eq!(sub.name.split_once('|').map(|(name, _)| name), Some(spec.name));
                assert_eq!(lookup_subcommand(spec, sub.last_name().as_bytes()), Some(sub));
                assert_eq!(sub.id.spec(), sub);
                assert_eq!(by_wire(sub.id.wire()), (sub.runs == Runs::Slot).then_some(sub));
                assert_eq!(spec_index(sub), spec_index(spec));
            }
        }
        for name in [&b""[..], b"gets", b"nope", b"a name that is far too long to be one"] {
            assert_eq!(lookup(name), None);
        }
        assert_eq!(by_wire(0), None);
        assert_eq!(by_wire(999), None);
    }

    #[test]
    fn numbers_are_given_once() {
        let specs = || ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
        let numbers: BTreeSet<u16> = specs().map(|spec| spec.id.wire()).collect();
        assert_eq!(numbers.len(), specs().count());
    }

    /// The numbers travel between nodes of different versions. Add entries here, but never change
    /// one.
    #[test]
    fn the_numbers_of_commands_that_travel_stay() {
        let travels = |spec: &&CommandSpec| match spec.runs {
            Runs::Connection | Runs::Node | Runs::Nodes => false,
            Runs::Transaction => matches!(spec.id, Id::Watch | Id::Exec),
            Runs::Slot | Runs::FanOut(_) | Runs::Keyspace | Runs::Script => true,
        };
        let numbers: Vec<String> = ROWS
            .iter()
            .flat_map(|spec| std::iter::once(spec).chain(spec.subcommands))
            .filter(travels)
            .map(|spec| format!("{}={}", spec.name, spec.id.wire()))
            .collect();
        assert_eq!(
            numbers.join(" "),
            "get=1 set=2 setex=3 psetex=4 setnx=5 getset=6 getdel=7 getex=8 append=9 strlen=10 \
             getrange=11 substr=12 setrange=13 incr=14 decr=15 incrby=16 decrby=17 incrbyfloat=18 \
             mget=19 mset=20 msetnx=21 msetex=1040 delex=1041 delifeq=1042 digest=1043 \
             del=22 unlink=23 exists=24 touch=25 type=26 ttl=27 pttl=28 \
             expiretime=29 pexpiretime=30 expire=31 pexpire=32 expireat=33 pexpireat=34 persist=35 \
             object|encoding=281 object|freq=282 object|idletime=283 object|refcount=284 \
             memory|usage=291 scan=36 keys=37 delmatch=1400 dumpscan=5010 dblist=5011 \
             dbsize=38 randomkey=39 flushdb=40 flushall=41 watch=44 exec=45 eval=48 evalsha=49 \
             eval_ro=50 evalsha_ro=51 fcall=1100 fcall_ro=1101 \
             cluster|countkeysinslot=1301 cluster|getkeysinslot=1302 \
             hset=400 hsetnx=401 hget=402 hmset=403 hmget=404 hgetall=405 hdel=406 hlen=407 \
             hstrlen=408 hexists=409 hkeys=410 hvals=411 hincrby=412 hincrbyfloat=413 \
             hrandfield=414 hscan=415 hexpire=580 hpexpire=581 hexpireat=582 hpexpireat=583 \
             httl=584 hpttl=585 hexpiretime=586 hpexpiretime=587 hpersist=588 \
             hgetdel=1044 hgetex=1045 hsetex=1046 sadd=420 srem=421 smembers=422 sismember=423 smismember=424 \
             scard=425 spop=426 srandmember=427 smove=428 sscan=429 sinter=430 sinterstore=431 \
             sintercard=432 sunion=433 sunionstore=434 sdiff=435 sdiffstore=436 lpush=440 rpush=441 \
             lpushx=442 rpushx=443 lpop=444 rpop=445 llen=446 lrange=447 lindex=448 lset=449 \
             linsert=450 lrem=451 ltrim=452 lpos=453 lmove=454 rpoplpush=455 lmpop=456 blpop=457 \
             brpop=458 blmove=459 brpoplpush=460 blmpop=461 zadd=470 zincrby=471 zrem=472 zcard=473 \
             zscore=474 zmscore=475 zrank=476 zrevrank=477 zrange=478 zrangestore=479 zrevrange=480 \
             zrangebyscore=481 zrevrangebyscore=482 zrangebylex=483 zrevrangebylex=484 zcount=485 \
             zlexcount=486 zremrangebyrank=487 zremrangebyscore=488 zremrangebylex=489 zpopmin=490 \
             zpopmax=491 zmpop=492 zrandmember=493 zscan=494 zunion=495 zinter=496 zdiff=497 \
             zunionstore=498 zinterstore=499 zdiffstore=500 zintercard=501 bzpopmin=502 \
             bzpopmax=503 bzmpop=504 rename=510 renamenx=511 copy=512 move=1004 sort=513 sort_ro=514 dump=515 \
             restore=516 restore-asking=1300 \
             setbit=520 getbit=521 bitcount=522 bitpos=523 bitop=524 bitfield=525 \
             bitfield_ro=526 lcs=527 pfadd=528 pfcount=529 pfmerge=530 geoadd=531 geodist=532 \
             geohash=533 geopos=534 geosearch=535 geosearchstore=536 georadius=537 \
             georadius_ro=538 georadiusbymember=539 georadiusbymember_ro=540 xadd=545 xlen=546 \
             xrange=547 xrevrange=548 xdel=549 xdelex=1047 xackdel=1048 \
             xtrim=550 xread=551 xreadgroup=552 xack=553 \
             xpending=554 xclaim=555 xautoclaim=556 xsetid=557 xgroup|create=561 xgroup|setid=562 \
             xgroup|destroy=563 xgroup|createconsumer=564 xgroup|delconsumer=565 \
             xinfo|stream=571 xinfo|groups=572 xinfo|consumers=573"
        );
    }
}
