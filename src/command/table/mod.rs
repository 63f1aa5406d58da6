//! The command table: the only place that declares a command. Each row is a [`CommandSpec`].
//!
//! For the commands that Redis 7.0 has, the names, arities, flags and key positions are those of
//! that release, and tests compare them with it. Client libraries that route by `COMMAND` therefore
//! behave as they do with Redis. As an exception, `ZRANK` and `ZREVRANK` have the arity of 7.2.
//!
//! A command's number travels between nodes, so it never changes. A new command takes an unused
//! number in the range of the cluster level that introduces it. The range of level 2 begins at
//! 1000. A command that involves no other node (route `Connection` or `Node`) runs at every level,
//! whatever its number. The internal commands at the end of [`Id`] have numbers too.
//!
//! # The columns of a row
//!
//! ```text
//! 10 StrLen "strlen" 2, Slot(string::strlen), one RO, READONLY | FAST | STRING,
//!     String "2.2.0" "Get the length of the value stored in a key";
//! ```
//!
//! | example | column |
//! |---|---|
//! | `10 StrLen "strlen"` | number, variant of [`Id`], and name |
//! | `2` | arity, including the name; a negative number is a minimum |
//! | `Slot(string::strlen)` | route ([`Runs`], or [`Merge`] for a fan-out) and function |
//! | `one RO` | key positions, as a constructor of [`Keys`], and the access to the keys |
//! | `READONLY`, … | [`Flags`] |
//! | `String "2.2.0" "Get …"` | [`Group`], first Redis version, and summary |
//!
//! Optional tips for clients follow in `[…]`, and subcommands in `{…}`.
//!
//! `spec` defines the types of a row, `lookup` finds a row by name or number, and `parse` finds the
//! keys of a request.

pub(super) mod lookup;
pub mod parse;
pub mod spec;

use crate::command::hash::{self, field_expiry, with_expiry};
use crate::command::key::{self, dump, object, sort, transfer};
use crate::command::sorted_set::{self, combine, geo, geo_search, range};
use crate::command::stream::{self, delete, group, info, read, trim};
use crate::command::string::{self, bit_field, bits, conditional, hyperloglog, lcs};
use crate::command::table::spec::{
    CommandSpec, Flags, Group, Keys, Merge, Runs, flags_of, level_of,
};
use crate::command::{list, set, transaction};

pub(crate) use crate::command::table::lookup::{
    ALIASES, COUNT, by_number, by_wire, lookup, lookup_subcommand, row_index,
};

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

macro_rules! commands {
    ($(
        $wire:literal $id:ident $name:literal $arity:literal, $runs:ident $(($function:path))?,
        $keys:ident $($access:ident $(then $others:ident)?)?, $($flag:ident)|+,
        $group:ident $since:literal $summary:literal $([$($tip:literal),+])?
        $({$(
            $sub_wire:literal $sub_id:ident $sub_name:literal $sub_arity:literal,
            $sub_runs:ident $(($sub_function:path))? $($sub_keys:ident $sub_access:ident)?,
            $($sub_flag:ident)|+, $sub_since:literal $sub_summary:literal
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
            // Second numbers of other commands: see `ALIASES`.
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
    };
}

commands! {
    1 Get "get" 2, Slot(string::get), one RO_ACCESS, READONLY | FAST | STRING | LOOKS_UP_ONCE,
        String "1.0.0" "Get the value of a key";
    2 Set "set" -3, Slot(string::set), one RW_ACCESS_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE,
        String "1.0.0" "Set the string value of a key";
    3 SetEx "setex" 4, Slot(string::set_ex), one OW_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE,
        String "2.0.0" "Set the value and expiration of a key";
    4 PSetEx "psetex" 4, Slot(string::pset_ex), one OW_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE,
        String "2.6.0" "Set the value and expiration in milliseconds of a key";
    5 SetNx "setnx" 3, Slot(string::set_nx), one OW_INSERT, WRITE | DENYOOM | FAST | STRING,
        String "1.0.0" "Set the value of a key, only if the key does not exist";
    6 GetSet "getset" 3, Slot(string::get_set), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING | COUNTED,
        String "1.0.0" "Set the string value of a key and return its old value";
    7 GetDel "getdel" 2, Slot(string::get_del), one RW_ACCESS_DELETE, WRITE | FAST | STRING | COUNTED,
        String "6.2.0" "Get the value of a key and delete the key";
    8 GetEx "getex" -2, Slot(string::get_ex), one RW_ACCESS_UPDATE, WRITE | FAST | STRING | COUNTED,
        String "6.2.0" "Get the value of a key and optionally set its expiration";
    9 Append "append" 3, Slot(string::append), one RW_INSERT, WRITE | DENYOOM | FAST | STRING,
        String "2.0.0" "Append a value to a key";
    10 StrLen "strlen" 2, Slot(string::strlen), one RO, READONLY | FAST | STRING,
        String "2.2.0" "Get the length of the value stored in a key";
    11 GetRange "getrange" 4, Slot(string::get_range), one RO_ACCESS, READONLY | STRING,
        String "2.4.0" "Get a substring of the string stored at a key";
    12 Substr "substr" 4, Slot(string::get_range), one RO_ACCESS, READONLY | STRING,
        String "1.0.0" "Get a substring of the string stored at a key";
    13 SetRange "setrange" 4, Slot(string::set_range), one RW_UPDATE, WRITE | DENYOOM | STRING,
        String "2.2.0" "Overwrite part of a string at key starting at the specified offset";
    14 Incr "incr" 2, Slot(string::incr), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING,
        String "1.0.0" "Increment the integer value of a key by one";
    15 Decr "decr" 2, Slot(string::decr), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING,
        String "1.0.0" "Decrement the integer value of a key by one";
    16 IncrBy "incrby" 3, Slot(string::incr_by), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING,
        String "1.0.0" "Increment the integer value of a key by the given amount";
    17 DecrBy "decrby" 3, Slot(string::decr_by), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING,
        String "1.0.0" "Decrement the integer value of a key by the given number";
    18 IncrByFloat "incrbyfloat" 3, Slot(string::incr_by_float), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | STRING,
        String "2.6.0" "Increment the float value of a key by the given amount";
    19 MGet "mget" -2, Array(string::mget), all RO_ACCESS, READONLY | FAST | STRING | LOOKS_UP_ONCE,
        String "1.0.0" "Get the values of all the given keys"
        ["request_policy:multi_shard"];
    20 MSet "mset" -3, Ok(string::mset), pairs OW_UPDATE, WRITE | DENYOOM | STRING | REPEATABLE,
        String "1.0.1" "Set multiple keys to multiple values"
        ["request_policy:multi_shard", "response_policy:all_succeeded"];
    21 MSetNx "msetnx" -3, Slot(string::mset_nx), pairs OW_INSERT, WRITE | DENYOOM | STRING,
        String "1.0.1" "Set multiple keys to multiple values, only if none of the keys exist"
        ["request_policy:multi_shard", "response_policy:agg_min"];
    1040 MSetEx "msetex" -4, Slot(string::mset_ex), counted_pairs OW_UPDATE, WRITE | DENYOOM | MOVABLE_KEYS | STRING,
        String "8.4.0" "Set several keys with one expiry, if an optional condition holds for all of them"
        ["request_policy:multi_shard", "response_policy:all_succeeded"];
    1041 DelEx "delex" -2, Slot(conditional::del_ex), one RW_DELETE, WRITE | FAST | STRING,
        String "8.4.0" "Delete a key if its value meets a condition";
    1042 DelIfEq "delifeq" 3, Slot(conditional::del_if_eq), one RM_DELETE, WRITE | FAST | STRING,
        String "9.0.0" "Delete a key if it has the given value";
    1043 Digest "digest" 2, Slot(conditional::digest), one RO_ACCESS, READONLY | FAST | STRING,
        String "8.4.0" "Get the XXH3 hash of a string";
    22 Del "del" -2, Sum(key::del), all RM_DELETE, WRITE | KEYSPACE,
        Generic "1.0.0" "Delete a key"
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    23 Unlink "unlink" -2, Sum(key::del), all RM_DELETE, WRITE | FAST | KEYSPACE,
        Generic "4.0.0" "Delete a key; memory is given back later"
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    24 Exists "exists" -2, Sum(key::exists), all RO, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "1.0.0" "Determine if a key exists"
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    25 Touch "touch" -2, Sum(key::touch), all RO, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "3.2.1" "Count a use of keys and return how many exist"
        ["request_policy:multi_shard", "response_policy:agg_sum"];
    26 Type "type" 2, Slot(key::kind), one RO, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "1.0.0" "Determine the type stored at key";
    27 Ttl "ttl" 2, Slot(key::ttl), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "1.0.0" "Get the time to live for a key in seconds"
        ["nondeterministic_output"];
    28 PTtl "pttl" 2, Slot(key::pttl), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "2.6.0" "Get the time to live for a key in milliseconds"
        ["nondeterministic_output"];
    29 ExpireTime "expiretime" 2, Slot(key::expire_time), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "7.0.0" "Get the expiration Unix timestamp for a key";
    30 PExpireTime "pexpiretime" 2, Slot(key::pexpire_time), one RO_ACCESS, READONLY | FAST | KEYSPACE | LOOKS_UP_ONCE,
        Generic "7.0.0" "Get the expiration Unix timestamp for a key in milliseconds";
    31 Expire "expire" -3, Slot(key::expire), one RW_UPDATE, WRITE | FAST | KEYSPACE,
        Generic "1.0.0" "Set a key's time to live in seconds";
    32 PExpire "pexpire" -3, Slot(key::pexpire), one RW_UPDATE, WRITE | FAST | KEYSPACE,
        Generic "2.6.0" "Set a key's time to live in milliseconds";
    33 ExpireAt "expireat" -3, Slot(key::expire_at), one RW_UPDATE, WRITE | FAST | KEYSPACE,
        Generic "1.2.0" "Set the expiration for a key as a UNIX timestamp";
    34 PExpireAt "pexpireat" -3, Slot(key::pexpire_at), one RW_UPDATE, WRITE | FAST | KEYSPACE,
        Generic "2.6.0" "Set the expiration for a key as a UNIX timestamp in milliseconds";
    35 Persist "persist" 2, Slot(key::persist), one RW_UPDATE, WRITE | FAST | KEYSPACE,
        Generic "2.2.0" "Remove the expiration from a key";
    42 Object "object" -2, Node, none, NONE,
        Generic "2.2.3" "A container for object introspection commands" {
        281 ObjectEncoding "object|encoding" 3, Slot(object::encoding) second RO, READONLY | KEYSPACE,
            "2.2.3" "Inspect the internal encoding of a Redis object"
            ["nondeterministic_output"];
        282 ObjectFreq "object|freq" 3, Slot(object::freq) second RO, READONLY | KEYSPACE,
            "4.0.0" "Get the logarithmic access frequency counter of a Redis object"
            ["nondeterministic_output"];
        283 ObjectIdleTime "object|idletime" 3, Slot(object::idle_time) second RO, READONLY | KEYSPACE,
            "2.2.3" "Get the time since a Redis object was last accessed"
            ["nondeterministic_output"];
        284 ObjectRefCount "object|refcount" 3, Slot(object::ref_count) second RO, READONLY | KEYSPACE,
            "2.2.3" "Get the number of references to the value of the key"
            ["nondeterministic_output"];
        285 ObjectHelp "object|help" 2, Node, LOADING | STALE | KEYSPACE,
            "6.2.0" "Show helpful text about the different subcommands";
    };
    43 Memory "memory" -2, Node, none, NONE,
        Server "4.0.0" "A container for memory diagnostics commands" {
        589 MemoryStats "memory|stats" 2, Node, NONE,
            "4.0.0" "Show memory usage details"
            ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
        590 MemoryDoctor "memory|doctor" 2, Node, NONE,
            "4.0.0" "Outputs memory problems report"
            ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
        591 MemoryPurge "memory|purge" 2, Node, NONE,
            "4.0.0" "Ask the allocator to release memory"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        291 MemoryUsage "memory|usage" -3, Slot(object::memory_usage) second RO, READONLY,
            "4.0.0" "Estimate the memory usage of a key";
        292 MemoryHelp "memory|help" 2, Node, LOADING | STALE,
            "4.0.0" "Show helpful text about the different subcommands";
    };
    36 Scan "scan" -2, Keyspace, none, READONLY | KEYSPACE,
        Generic "2.8.0" "Incrementally iterate the keys space"
        ["nondeterministic_output", "request_policy:special"];
    37 Keys "keys" 2, Keyspace, none, READONLY | KEYSPACE | DANGEROUS,
        Generic "1.0.0" "Find all keys matching the given pattern"
        ["request_policy:all_shards", "nondeterministic_output_order"];
    1400 DelMatch "delmatch" -3, Keyspace, none, WRITE | NOSCRIPT | NO_MULTI | KEYSPACE | DANGEROUS,
        Generic "7.4.0" "Incrementally delete the keys that match a pattern"
        ["nondeterministic_output"];
    38 DbSize "dbsize" 1, Keyspace, none, READONLY | FAST | KEYSPACE,
        Server "1.0.0" "Return the number of keys in the selected database"
        ["request_policy:all_shards", "response_policy:agg_sum"];
    39 RandomKey "randomkey" 1, Keyspace, none, READONLY | KEYSPACE,
        Generic "1.0.0" "Return a random key from the keyspace"
        ["request_policy:all_shards", "nondeterministic_output"];
    40 FlushDb "flushdb" -1, Keyspace, none, WRITE | KEYSPACE | DANGEROUS,
        Server "1.0.0" "Remove all keys from the current database"
        ["request_policy:all_shards", "response_policy:all_succeeded"];
    41 FlushAll "flushall" -1, Keyspace, none, WRITE | KEYSPACE | DANGEROUS,
        Server "1.0.0" "Remove all keys from all databases"
        ["request_policy:all_shards", "response_policy:all_succeeded"];
    44 Watch "watch" -2, Transaction(transaction::watch), all RO, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        Transactions "2.2.0" "Watch the given keys to determine execution of the MULTI/EXEC block";
    45 Exec "exec" 1, Transaction(transaction::exec), none, NOSCRIPT | LOADING | STALE | SKIP_SLOWLOG,
        Transactions "1.2.0" "Execute all commands issued after MULTI";
    128 Multi "multi" 1, Transaction, none, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        Transactions "1.2.0" "Mark the start of a transaction block";
    129 Discard "discard" 1, Transaction, none, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        Transactions "2.0.0" "Discard all commands issued after MULTI";
    130 Unwatch "unwatch" 1, Transaction, none, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY,
        Transactions "2.2.0" "Forget about all watched keys";
    101 Hello "hello" -1, Connection, none, BEFORE_AUTH | FAST | CONNECTION,
        Connection "6.0.0" "Handshake with Redis";
    102 Auth "auth" -2, Connection, none, BEFORE_AUTH | FAST | CONNECTION,
        Connection "1.0.0" "Authenticate to the server";
    103 Ping "ping" -1, Connection, none, FAST | CONNECTION | WHILE_LISTENING,
        Connection "1.0.0" "Ping the server"
        ["request_policy:all_shards", "response_policy:all_succeeded"];
    104 Echo "echo" 2, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Connection "1.0.0" "Echo the given string";
    105 Select "select" 2, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Connection "1.0.0" "Change the selected database for the current connection";
    106 Quit "quit" -1, Connection, none, BEFORE_AUTH | FAST | CONNECTION | WHILE_LISTENING,
        Connection "1.0.0" "Close the connection";
    107 Reset "reset" 1, Connection, none, BEFORE_AUTH | FAST | CONNECTION | WHILE_LISTENING,
        Connection "6.2.0" "Reset the connection";
    108 Client "client" -2, Connection, none, NONE,
        Connection "2.4.0" "A container for client connection commands" {
        201 ClientId "client|id" 2, Connection, ANYTIME | CONNECTION,
            "5.0.0" "Returns the client ID for the current connection";
        202 ClientSetName "client|setname" 3, Connection, ANYTIME | CONNECTION,
            "2.6.9" "Set the current connection name";
        203 ClientGetName "client|getname" 2, Connection, ANYTIME | CONNECTION,
            "2.6.9" "Get the current connection name";
        204 ClientInfo "client|info" 2, Connection, ANYTIME | CONNECTION,
            "6.2.0" "Returns information about the current client connection"
            ["nondeterministic_output"];
        205 ClientList "client|list" -2, Connection, ADMIN | ANYTIME | CONNECTION,
            "2.4.0" "Get the list of client connections"
            ["nondeterministic_output"];
        206 ClientKill "client|kill" -3, Connection, ADMIN | ANYTIME | CONNECTION,
            "2.4.0" "Kill the connection of a client";
        207 ClientReply "client|reply" 3, Connection, ANYTIME | CONNECTION,
            "3.2.0" "Instruct the server whether to reply to commands";
        208 ClientTracking "client|tracking" -3, Connection, ANYTIME | CONNECTION,
            "6.0.0" "Enable or disable server assisted client side caching support";
        218 ClientMaintNotifications "client|maint_notifications" -3, Connection, ANYTIME | CONNECTION,
            "8.2.0" "Have the client told before it should move to another node";
        215 ClientCaching "client|caching" 3, Connection, ANYTIME | CONNECTION,
            "6.0.0" "Instruct the server about tracking or not keys in the next request";
        216 ClientGetRedir "client|getredir" 2, Connection, ANYTIME | CONNECTION,
            "6.0.0" "Get tracking notifications redirection client ID if any";
        217 ClientTrackingInfo "client|trackinginfo" 2, Connection, ANYTIME | CONNECTION,
            "6.2.0" "Return information about server assisted client side caching for the current connection";
        209 ClientNoEvict "client|no-evict" 3, Connection, ADMIN | ANYTIME | CONNECTION,
            "7.0.0" "Set client eviction mode for the current connection";
        210 ClientNoTouch "client|no-touch" 3, Connection, ANYTIME | CONNECTION,
            "7.2.0" "Control whether commands sent by the client count as uses of keys";
        211 ClientSetInfo "client|setinfo" 4, Connection, ANYTIME | CONNECTION,
            "7.2.0" "Set client or connection specific info";
        213 ClientPause "client|pause" -3, Connection, ADMIN | ANYTIME | CONNECTION,
            "3.0.0" "Suspend commands processing";
        214 ClientUnpause "client|unpause" 2, Connection, ADMIN | ANYTIME | CONNECTION,
            "6.2.0" "Resume processing commands from clients that were paused";
        219 ClientUnblock "client|unblock" -3, Connection, ADMIN | ANYTIME | CONNECTION,
            "5.0.0" "Unblock a client blocked by a blocking command from a different connection";
        212 ClientHelp "client|help" 2, Connection, LOADING | STALE | CONNECTION,
            "5.0.0" "Show helpful text about the different subcommands";
    };
    112 Subscribe "subscribe" -2, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Listen for messages published to the given channels";
    113 Unsubscribe "unsubscribe" -1, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Stop listening for messages posted to the given channels";
    114 PSubscribe "psubscribe" -2, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Listen for messages published to channels matching the given patterns";
    115 PUnsubscribe "punsubscribe" -1, Connection, none, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "2.0.0" "Stop listening for messages posted to channels matching the given patterns";
    116 SSubscribe "ssubscribe" -2, Connection, all NOT_KEY, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "7.0.0" "Listen for messages published to the given shard channels";
    117 SUnsubscribe "sunsubscribe" -1, Connection, all NOT_KEY, PUBSUB | ANYTIME | WHILE_LISTENING | MESSAGES,
        PubSub "7.0.0" "Stop listening for messages posted to the given shard channels";
    46 Publish "publish" 3, Nodes, none, PUBSUB | LOADING | STALE | FAST,
        PubSub "2.0.0" "Post a message to a channel";
    47 SPublish "spublish" 3, Nodes, one NOT_KEY, PUBSUB | LOADING | STALE | FAST,
        PubSub "7.0.0" "Post a message to a shard channel";
    48 Eval "eval" -3, Script, counted RW_ACCESS_UPDATE, SCRIPT,
        Scripting "2.6.0" "Execute a server-side Lua script";
    49 EvalSha "evalsha" -3, Script, counted RW_ACCESS_UPDATE, SCRIPT,
        Scripting "2.6.0" "Execute a server-side Lua script by SHA1 digest";
    50 EvalRo "eval_ro" -3, Script, counted RO_ACCESS, SCRIPT | READONLY,
        Scripting "7.0.0" "Execute a read-only server-side Lua script";
    51 EvalShaRo "evalsha_ro" -3, Script, counted RO_ACCESS, SCRIPT | READONLY,
        Scripting "7.0.0" "Execute a read-only server-side Lua script by SHA1 digest";
    119 Script "script" -2, Node, none, NONE,
        Scripting "2.6.0" "A container for Lua scripts management commands" {
        331 ScriptLoad "script|load" 3, Nodes, NOSCRIPT | STALE,
            "2.6.0" "Load the specified Lua script into the script cache"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        332 ScriptExists "script|exists" -3, Nodes, NOSCRIPT,
            "2.6.0" "Check existence of scripts in the script cache"
            ["request_policy:all_shards", "response_policy:agg_logical_and"];
        333 ScriptFlush "script|flush" -2, Nodes, NOSCRIPT,
            "2.6.0" "Remove all the scripts from the script cache"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        334 ScriptKill "script|kill" 2, Nodes, NOSCRIPT | ALLOW_BUSY,
            "2.6.0" "Kill the script currently in execution"
            ["request_policy:all_shards", "response_policy:one_succeeded"];
        335 ScriptHelp "script|help" 2, Node, LOADING | STALE,
            "5.0.0" "Show helpful text about the different subcommands";
    };
    1100 FCall "fcall" -3, Script, counted RW_ACCESS_UPDATE, SCRIPT,
        Scripting "7.0.0" "Call a function";
    1101 FCallRo "fcall_ro" -3, Script, counted RO_ACCESS, SCRIPT | READONLY,
        Scripting "7.0.0" "Call a read-only function";
    682 Function "function" -2, Node, none, NONE,
        Scripting "7.0.0" "A container for commands on function libraries" {
        1104 FunctionLoad "function|load" -3, Nodes, WRITE | DENYOOM | NOSCRIPT,
            "7.0.0" "Load a library"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        1105 FunctionList "function|list" -2, Nodes, NOSCRIPT,
            "7.0.0" "List the libraries and their functions"
            ["nondeterministic_output_order"];
        1106 FunctionDelete "function|delete" 3, Nodes, WRITE | NOSCRIPT,
            "7.0.0" "Delete a library"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        1107 FunctionFlush "function|flush" -2, Nodes, WRITE | NOSCRIPT,
            "7.0.0" "Delete all libraries"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        1108 FunctionStats "function|stats" 2, Nodes, NOSCRIPT | ALLOW_BUSY,
            "7.0.0" "Show a running function, and count the libraries"
            ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
        1109 FunctionKill "function|kill" 2, Nodes, NOSCRIPT | ALLOW_BUSY,
            "7.0.0" "Stop the running functions"
            ["request_policy:all_shards", "response_policy:one_succeeded"];
        1110 FunctionDump "function|dump" 2, Nodes, NOSCRIPT,
            "7.0.0" "Serialize all libraries";
        1111 FunctionRestore "function|restore" -3, Nodes, WRITE | DENYOOM | NOSCRIPT,
            "7.0.0" "Load serialized libraries"
            ["request_policy:all_shards", "response_policy:all_succeeded"];
        683 FunctionHelp "function|help" 2, Node, LOADING | STALE,
            "7.0.0" "Show helpful text about the different subcommands";
    };
    118 PubSub "pubsub" -2, Node, none, NONE,
        PubSub "2.8.0" "A container for Pub/Sub commands" {
        321 PubSubChannels "pubsub|channels" -2, Nodes, PUBSUB | LOADING | STALE,
            "2.8.0" "List active channels";
        322 PubSubNumSub "pubsub|numsub" -2, Nodes, PUBSUB | LOADING | STALE,
            "2.8.0" "Get the count of subscribers for channels";
        323 PubSubNumPat "pubsub|numpat" 2, Nodes, PUBSUB | LOADING | STALE,
            "2.8.0" "Get the count of unique patterns pattern subscriptions";
        324 PubSubShardChannels "pubsub|shardchannels" -2, Nodes, PUBSUB | LOADING | STALE,
            "7.0.0" "List active shard channels";
        325 PubSubShardNumSub "pubsub|shardnumsub" -2, Nodes, PUBSUB | LOADING | STALE,
            "7.0.0" "Get the count of subscribers for shard channels";
        326 PubSubHelp "pubsub|help" 2, Node, LOADING | STALE,
            "6.2.0" "Show helpful text about the different subcommands";
    };
    109 ReadOnly "readonly" 1, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Cluster "3.0.0" "Enables read queries for a connection to a cluster replica node";
    110 ReadWrite "readwrite" 1, Connection, none, LOADING | STALE | FAST | CONNECTION,
        Cluster "3.0.0" "Disables read queries for a connection to a cluster replica node";
    111 Asking "asking" 1, Connection, none, FAST | CONNECTION,
        Cluster "3.0.0" "Sent by cluster clients after an -ASK redirect";
    121 Command "command" -1, Node, none, LOADING | STALE | CONNECTION,
        Server "2.8.13" "Get array of Redis command details"
        ["nondeterministic_output_order"] {
        231 CommandCount "command|count" 2, Node, LOADING | STALE | CONNECTION,
            "2.8.13" "Get total number of Redis commands";
        232 CommandInfo "command|info" -2, Node, LOADING | STALE | CONNECTION,
            "2.8.13" "Get array of specific command details, or all"
            ["nondeterministic_output_order"];
        233 CommandDocs "command|docs" -2, Node, LOADING | STALE | CONNECTION,
            "7.0.0" "Get array of specific Redis command documentation"
            ["nondeterministic_output_order"];
        234 CommandList "command|list" -2, Node, LOADING | STALE | CONNECTION,
            "7.0.0" "Get an array of Redis command names"
            ["nondeterministic_output_order"];
        235 CommandGetKeys "command|getkeys" -4, Node, LOADING | STALE | CONNECTION,
            "2.8.13" "Extract keys given a full Redis command";
        236 CommandGetKeysAndFlags "command|getkeysandflags" -4, Node, LOADING | STALE | CONNECTION,
            "7.0.0" "Extract keys and access flags given a full Redis command";
        237 CommandHelp "command|help" 2, Node, LOADING | STALE | CONNECTION,
            "5.0.0" "Show helpful text about the different subcommands";
    };
    122 Info "info" -1, Node, none, LOADING | STALE | DANGEROUS,
        Server "1.0.0" "Get information and statistics about the server"
        ["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
    123 Config "config" -2, Node, none, NONE,
        Server "2.0.0" "A container for server configuration commands" {
        251 ConfigGet "config|get" -3, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.0.0" "Get the values of configuration parameters";
        253 ConfigSet "config|set" -4, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.0.0" "Set configuration parameters to the given values"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        592 ConfigResetStat "config|resetstat" 2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.0.0" "Reset the stats returned by INFO";
        252 ConfigHelp "config|help" 2, Node, LOADING | STALE,
            "5.0.0" "Show helpful text about the different subcommands";
    };
    593 SlowLog "slowlog" -2, Node, none, NONE,
        Server "2.2.12" "A container for slow log commands" {
        594 SlowLogGet "slowlog|get" -2, Node, ADMIN | LOADING | STALE,
            "2.2.12" "Get the slow log's entries"
            ["request_policy:all_nodes", "nondeterministic_output"];
        595 SlowLogLen "slowlog|len" 2, Node, ADMIN | LOADING | STALE,
            "2.2.12" "Get the slow log's length"
            ["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"];
        596 SlowLogReset "slowlog|reset" 2, Node, ADMIN | LOADING | STALE,
            "2.2.12" "Clear all entries from the slow log"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        597 SlowLogHelp "slowlog|help" 2, Node, LOADING | STALE,
            "6.2.0" "Show helpful text about the different subcommands";
    };
    598 Latency "latency" -2, Node, none, NONE,
        Server "2.8.13" "A container for latency diagnostics commands" {
        599 LatencyDoctor "latency|doctor" 2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Return a human readable latency analysis report"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        600 LatencyHistogram "latency|histogram" -2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "7.0.0" "Return the cumulative distribution of latencies of a subset of commands or all"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        601 LatencyHistory "latency|history" 3, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Return timestamp-latency samples for the event"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        602 LatencyLatest "latency|latest" 2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Return the latest latency samples for all events"
            ["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
        603 LatencyReset "latency|reset" -2, Node, ADMIN | NOSCRIPT | LOADING | STALE,
            "2.8.13" "Reset latency data for one or more events"
            ["request_policy:all_nodes", "response_policy:all_succeeded"];
        604 LatencyHelp "latency|help" 2, Node, LOADING | STALE,
            "2.8.13" "Show helpful text about the different subcommands";
    };
    680 Save "save" 1, Node, none, ADMIN | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        Server "1.0.0" "Write the snapshots, and wait until they are complete";
    681 BgSave "bgsave" -1, Node, none, ADMIN | NOSCRIPT | NO_ASYNC_LOADING,
        Server "1.0.0" "Write the snapshots in the background";
    605 LastSave "lastsave" 1, Node, none, LOADING | STALE | FAST | ADMIN_CATEGORY | DANGEROUS,
        Server "1.0.0" "Get the UNIX time of the last successful save to disk"
        ["nondeterministic_output"];
    606 Module "module" -2, Node, none, NONE,
        Server "4.0.0" "A container for module commands" {
        607 ModuleList "module|list" 2, Node, ADMIN | NOSCRIPT,
            "4.0.0" "List all modules loaded by the server"
            ["nondeterministic_output_order"];
        608 ModuleHelp "module|help" 2, Node, LOADING | STALE,
            "5.0.0" "Show helpful text about the different subcommands";
    };
    609 Monitor "monitor" 1, Connection, none, ADMIN | NOSCRIPT | LOADING | STALE,
        Server "1.0.0" "Listen for all requests received by the server in real time";
    124 Cluster "cluster" -2, Node, none, NONE,
        Cluster "3.0.0" "A container for cluster commands" {
        261 ClusterSlots "cluster|slots" 2, Node, STALE,
            "3.0.0" "Get array of Cluster slot to node mappings"
            ["nondeterministic_output"];
        262 ClusterShards "cluster|shards" 2, Node, STALE,
            "7.0.0" "Get array of cluster slots to node mappings"
            ["nondeterministic_output"];
        263 ClusterNodes "cluster|nodes" 2, Node, STALE,
            "3.0.0" "Get Cluster config for the node"
            ["nondeterministic_output"];
        264 ClusterInfo "cluster|info" 2, Node, STALE,
            "3.0.0" "Provides info about Redis Cluster node state"
            ["nondeterministic_output"];
        265 ClusterMyId "cluster|myid" 2, Node, STALE,
            "3.0.0" "Return the node id";
        266 ClusterKeySlot "cluster|keyslot" 3, Node, STALE,
            "3.0.0" "Returns the hash slot of the specified key";
        1301 ClusterCountKeysInSlot "cluster|countkeysinslot" 3, Keyspace, STALE,
            "3.0.0" "Return the number of keys in a slot";
        1302 ClusterGetKeysInSlot "cluster|getkeysinslot" 4, Keyspace, STALE,
            "3.0.0" "Return the names of keys in a slot"
            ["nondeterministic_output"];
        1320 ClusterReplicas "cluster|replicas" 3, Node, ADMIN | STALE,
            "5.0.0" "List the read-only replicas of a node, of which there are none"
            ["nondeterministic_output"];
        1321 ClusterSlaves "cluster|slaves" 3, Node, ADMIN | STALE,
            "3.0.0" "List the read-only replicas of a node, of which there are none"
            ["nondeterministic_output"];
        267 ClusterHelp "cluster|help" 2, Node, LOADING | STALE,
            "5.0.0" "Show helpful text about the different subcommands";
        268 ClusterAddSlots "cluster|addslots" -3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        269 ClusterAddSlotsRange "cluster|addslotsrange" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "7.0.0" "Refused: slots are placed automatically";
        270 ClusterDelSlots "cluster|delslots" -3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        271 ClusterDelSlotsRange "cluster|delslotsrange" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "7.0.0" "Refused: slots are placed automatically";
        272 ClusterSetSlot "cluster|setslot" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        273 ClusterFlushSlots "cluster|flushslots" 2, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        274 ClusterMeet "cluster|meet" -4, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        275 ClusterForget "cluster|forget" 3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        276 ClusterFailover "cluster|failover" -2, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        277 ClusterReplicate "cluster|replicate" 3, Node, ADMIN | STALE | NO_ASYNC_LOADING,
            "3.0.0" "Refused: slots are placed automatically";
        278 ClusterReset "cluster|reset" -2, Node, ADMIN | NOSCRIPT | STALE,
            "3.0.0" "Refused: slots are placed automatically";
    };
    900 Sentinel "sentinel" -2, Node, none, NONE,
        Server "2.8.4" "A container for Sentinel commands" {
        901 SentinelGetMasterAddr "sentinel|get-master-addr-by-name" 3, Node, ANYTIME,
            "2.8.4" "Get the address of a node to connect to";
        902 SentinelMaster "sentinel|master" 3, Node, ANYTIME,
            "2.8.4" "Describe a node to connect to";
        903 SentinelMasters "sentinel|masters" 2, Node, ANYTIME,
            "2.8.4" "List the service, with a node to connect to";
        904 SentinelSentinels "sentinel|sentinels" 3, Node, ANYTIME,
            "2.8.4" "List the other nodes";
        905 SentinelReplicas "sentinel|replicas" 3, Node, ANYTIME,
            "5.0.0" "List the read-only replicas, of which there are none";
        906 SentinelSlaves "sentinel|slaves" 3, Node, ANYTIME,
            "2.8.0" "List the read-only replicas, of which there are none";
        907 SentinelCkQuorum "sentinel|ckquorum" 3, Node, ANYTIME,
            "2.8.4" "Check that this node can name a master";
        908 SentinelMyId "sentinel|myid" 2, Node, ANYTIME,
            "6.2.0" "Return the node id";
        909 SentinelHelp "sentinel|help" 2, Node, LOADING | STALE,
            "6.2.0" "Show helpful text about the different subcommands";
        910 SentinelFailover "sentinel|failover" 3, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master";
        911 SentinelMonitor "sentinel|monitor" 6, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master";
        912 SentinelRemove "sentinel|remove" 3, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master";
        913 SentinelReset "sentinel|reset" 3, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master";
        914 SentinelSet "sentinel|set" -5, Node, ADMIN | ANYTIME,
            "2.8.4" "Refused: every node is a master";
    };
    127 Acl "acl" -2, Node, none, NONE,
        Server "6.0.0" "A container for Access List Control commands" {
        301 AclWhoAmI "acl|whoami" 2, Node, ANYTIME,
            "6.0.0" "Return the name of the user associated to the current connection";
        302 AclUsers "acl|users" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "List the names of all users";
        303 AclList "acl|list" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "List the users in the format of their file";
        304 AclGetUser "acl|getuser" 3, Node, ADMIN | ANYTIME,
            "6.0.0" "Get the rules of a user";
        305 AclCat "acl|cat" -2, Node, ANYTIME,
            "6.0.0" "List the categories, or the commands of one";
        306 AclGenPass "acl|genpass" -2, Node, ANYTIME,
            "6.0.0" "Generate a password";
        307 AclLoad "acl|load" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "Read the file of users again";
        308 AclSetUser "acl|setuser" -3, Node, ADMIN | ANYTIME,
            "6.0.0" "Refused: users are defined in their file";
        309 AclDelUser "acl|deluser" -3, Node, ADMIN | ANYTIME,
            "6.0.0" "Refused: users are defined in their file";
        310 AclSave "acl|save" 2, Node, ADMIN | ANYTIME,
            "6.0.0" "Refused: users are defined in their file";
        312 AclLog "acl|log" -2, Node, ADMIN | ANYTIME,
            "6.0.0" "List the latest refused logins and commands, or forget them";
        313 AclDryRun "acl|dryrun" -4, Node, ADMIN | ANYTIME,
            "7.0.0" "Check whether a user may run a command, without running it";
        311 AclHelp "acl|help" 2, Node, LOADING | STALE,
            "6.0.0" "Show helpful text about the different subcommands";
    };
    131 Wait "wait" 3, Connection, none, NOSCRIPT | CONNECTION,
        Generic "3.0.0" "Tell how many other copies have all writes of the current connection"
        ["request_policy:all_shards", "response_policy:agg_min"];
    722 WaitAof "waitaof" 4, Connection, none, NOSCRIPT | CONNECTION,
        Generic "7.2.0" "Tell how many copies have the writes of the current connection on disk"
        ["request_policy:all_shards", "response_policy:agg_min"];
    723 Lolwut "lolwut" -1, Node, none, READONLY | FAST,
        Server "5.0.0" "Show a picture and the version";
    724 SwapDb "swapdb" 3, Node, none, WRITE | FAST | KEYSPACE | DANGEROUS,
        Server "4.0.0" "Refused: the database is a part of each stored key, so all keys would be rewritten";
    125 Time "time" 1, Node, none, LOADING | STALE | FAST,
        Server "2.6.0" "Return the current server time"
        ["nondeterministic_output"];
    126 Role "role" 1, Node, none, NOSCRIPT | LOADING | STALE | FAST | ADMIN_CATEGORY,
        Server "2.8.12" "Return the role of the instance in the context of replication";
    400 HSet "hset" -4, Slot(hash::set), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "2.0.0" "Set the string value of a hash field";
    401 HSetNx "hsetnx" 4, Slot(hash::set_nx), one RW_INSERT, WRITE | DENYOOM | FAST | HASH,
        Hash "2.0.0" "Set the value of a hash field, only if the field does not exist";
    402 HGet "hget" 3, Slot(hash::get), one RO_ACCESS, READONLY | FAST | HASH | LOOKS_UP_ONCE,
        Hash "2.0.0" "Get the value of a hash field";
    403 HMSet "hmset" -4, Slot(hash::set), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "2.0.0" "Set multiple hash fields to multiple values";
    404 HMGet "hmget" -3, Slot(hash::mget), one RO_ACCESS, READONLY | FAST | HASH | LOOKS_UP_ONCE,
        Hash "2.0.0" "Get the values of all the given hash fields";
    405 HGetAll "hgetall" 2, Slot(hash::get_all), one RO_ACCESS, READONLY | HASH | LOOKS_UP_ONCE,
        Hash "2.0.0" "Get all the fields and values in a hash"
            ["nondeterministic_output_order"];
    406 HDel "hdel" -3, Slot(hash::del), one RW_DELETE, WRITE | FAST | HASH,
        Hash "2.0.0" "Delete one or more hash fields";
    407 HLen "hlen" 2, Slot(hash::len), one RO, READONLY | FAST | HASH,
        Hash "2.0.0" "Get the number of fields in a hash";
    408 HStrLen "hstrlen" 3, Slot(hash::str_len), one RO, READONLY | FAST | HASH,
        Hash "3.2.0" "Get the length of the value of a hash field";
    409 HExists "hexists" 3, Slot(hash::exists), one RO, READONLY | FAST | HASH,
        Hash "2.0.0" "Determine if a hash field exists";
    410 HKeys "hkeys" 2, Slot(hash::keys), one RO_ACCESS, READONLY | HASH,
        Hash "2.0.0" "Get all the fields in a hash"
            ["nondeterministic_output_order"];
    411 HVals "hvals" 2, Slot(hash::values), one RO_ACCESS, READONLY | HASH,
        Hash "2.0.0" "Get all the values in a hash"
            ["nondeterministic_output_order"];
    412 HIncrBy "hincrby" 4, Slot(hash::incr_by), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "2.0.0" "Increment the integer value of a hash field by the given number";
    413 HIncrByFloat "hincrbyfloat" 4, Slot(hash::incr_by_float), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "2.6.0" "Increment the float value of a hash field by the given amount";
    414 HRandField "hrandfield" -2, Slot(hash::rand_field), one RO_ACCESS, READONLY | HASH,
        Hash "6.2.0" "Get one or multiple random fields from a hash"
            ["nondeterministic_output"];
    415 HScan "hscan" -3, Slot(hash::scan), one RO_ACCESS, READONLY | HASH,
        Hash "2.8.0" "Incrementally iterate hash fields and associated values"
            ["nondeterministic_output"];
    580 HExpire "hexpire" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "7.4.0" "Set expiry for hash field using relative time to expire (seconds)";
    581 HPExpire "hpexpire" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "7.4.0" "Set expiry for hash field using relative time to expire (milliseconds)";
    582 HExpireAt "hexpireat" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "7.4.0" "Set expiry for hash field using an absolute Unix timestamp (seconds)";
    583 HPExpireAt "hpexpireat" -6, Slot(field_expiry::expire), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "7.4.0" "Set expiry for hash field using an absolute Unix timestamp (milliseconds)";
    584 HTtl "httl" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Returns the TTL in seconds of a hash field.";
    585 HPTtl "hpttl" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Returns the TTL in milliseconds of a hash field.";
    586 HExpireTime "hexpiretime" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Returns the expiration time of a hash field as a Unix timestamp, in seconds.";
    587 HPExpireTime "hpexpiretime" -5, Slot(field_expiry::time), one RO_ACCESS, READONLY | FAST | HASH,
        Hash "7.4.0" "Returns the expiration time of a hash field as a Unix timestamp, in msec.";
    588 HPersist "hpersist" -5, Slot(field_expiry::persist), one RW_UPDATE, WRITE | FAST | HASH,
        Hash "7.4.0" "Removes the expiration time for each specified field";
    1044 HGetDel "hgetdel" -5, Slot(with_expiry::get_del), one RW_ACCESS_DELETE, WRITE | FAST | HASH,
        Hash "8.0.0" "Get the values of hash fields and delete the fields";
    1045 HGetEx "hgetex" -5, Slot(with_expiry::get_ex), one RW_ACCESS_UPDATE, WRITE | FAST | HASH,
        Hash "8.0.0" "Get the values of hash fields and optionally change their expiry";
    1046 HSetEx "hsetex" -6, Slot(with_expiry::set_ex), one RW_UPDATE, WRITE | DENYOOM | FAST | HASH,
        Hash "8.0.0" "Set hash fields and optionally their expiry";
    420 SAdd "sadd" -3, Slot(set::add), one RW_INSERT, WRITE | DENYOOM | FAST | SET,
        Set "1.0.0" "Add one or more members to a set";
    421 SRem "srem" -3, Slot(set::rem), one RW_DELETE, WRITE | FAST | SET,
        Set "1.0.0" "Remove one or more members from a set";
    422 SMembers "smembers" 2, Slot(set::members), one RO_ACCESS, READONLY | SET | LOOKS_UP_ONCE,
        Set "1.0.0" "Get all the members in a set"
            ["nondeterministic_output_order"];
    423 SIsMember "sismember" 3, Slot(set::is_member), one RO, READONLY | FAST | SET | LOOKS_UP_ONCE,
        Set "1.0.0" "Determine if a given value is a member of a set";
    424 SMIsMember "smismember" -3, Slot(set::are_members), one RO_ACCESS, READONLY | FAST | SET,
        Set "6.2.0" "Returns the membership associated with the given elements for a set";
    425 SCard "scard" 2, Slot(set::card), one RO, READONLY | FAST | SET,
        Set "1.0.0" "Get the number of members in a set";
    426 SPop "spop" -2, Slot(set::pop), one RW_ACCESS_DELETE, WRITE | FAST | SET,
        Set "1.0.0" "Remove and return one or multiple random members from a set"
            ["nondeterministic_output"];
    427 SRandMember "srandmember" -2, Slot(set::rand_member), one RO_ACCESS, READONLY | SET,
        Set "1.0.0" "Get one or multiple random members from a set"
            ["nondeterministic_output"];
    428 SMove "smove" 4, Slot(set::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | FAST | SET,
        Set "1.0.0" "Move a member from one set to another";
    429 SScan "sscan" -3, Slot(set::scan), one RO_ACCESS, READONLY | SET,
        Set "2.8.0" "Incrementally iterate Set elements"
            ["nondeterministic_output"];
    430 SInter "sinter" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
        Set "1.0.0" "Intersect multiple sets"
            ["nondeterministic_output_order"];
    431 SInterStore "sinterstore" -3, Slot(set::combine_store), all RW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET | COUNTED,
        Set "1.0.0" "Intersect multiple sets and store the resulting set in a key";
    432 SInterCard "sintercard" -3, Slot(set::inter_card), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SET,
        Set "7.0.0" "Intersect multiple sets and return the cardinality of the result";
    433 SUnion "sunion" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
        Set "1.0.0" "Add multiple sets"
            ["nondeterministic_output_order"];
    434 SUnionStore "sunionstore" -3, Slot(set::combine_store), all OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET | COUNTED,
        Set "1.0.0" "Add multiple sets and store the resulting set in a key";
    435 SDiff "sdiff" -2, Slot(set::combine), all RO_ACCESS, READONLY | SET,
        Set "1.0.0" "Subtract multiple sets"
            ["nondeterministic_output_order"];
    436 SDiffStore "sdiffstore" -3, Slot(set::combine_store), all OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SET | COUNTED,
        Set "1.0.0" "Subtract multiple sets and store the resulting set in a key";
    440 LPush "lpush" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
        List "1.0.0" "Prepend one or multiple elements to a list";
    441 RPush "rpush" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
        List "1.0.0" "Append one or multiple elements to a list";
    442 LPushX "lpushx" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
        List "2.2.0" "Prepend an element to a list, only if the list exists";
    443 RPushX "rpushx" -3, Slot(list::push), one RW_INSERT, WRITE | DENYOOM | FAST | LIST,
        List "2.2.0" "Append an element to a list, only if the list exists";
    444 LPop "lpop" -2, Slot(list::pop), one RW_ACCESS_DELETE, WRITE | FAST | LIST,
        List "1.0.0" "Remove and get the first elements in a list";
    445 RPop "rpop" -2, Slot(list::pop), one RW_ACCESS_DELETE, WRITE | FAST | LIST,
        List "1.0.0" "Remove and get the last elements in a list";
    446 LLen "llen" 2, Slot(list::len), one RO, READONLY | FAST | LIST,
        List "1.0.0" "Get the length of a list";
    447 LRange "lrange" 4, Slot(list::get_range), one RO_ACCESS, READONLY | LIST,
        List "1.0.0" "Get a range of elements from a list";
    448 LIndex "lindex" 3, Slot(list::index), one RO_ACCESS, READONLY | LIST,
        List "1.0.0" "Get an element from a list by its index";
    449 LSet "lset" 4, Slot(list::set), one RW_UPDATE, WRITE | DENYOOM | LIST,
        List "1.0.0" "Set the value of an element in a list by its index";
    450 LInsert "linsert" 5, Slot(list::insert), one RW_INSERT, WRITE | DENYOOM | LIST,
        List "2.2.0" "Insert an element before or after another element in a list";
    451 LRem "lrem" 4, Slot(list::rem), one RW_DELETE, WRITE | LIST,
        List "1.0.0" "Remove elements from a list";
    452 LTrim "ltrim" 4, Slot(list::trim), one RW_DELETE, WRITE | LIST,
        List "1.0.0" "Trim a list to the specified range";
    453 LPos "lpos" -3, Slot(list::pos), one RO_ACCESS, READONLY | LIST,
        List "6.0.6" "Return the index of matching elements on a list";
    454 LMove "lmove" 5, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | LIST,
        List "6.2.0" "Pop an element from a list, push it to another list and return it";
    455 RPopLPush "rpoplpush" 3, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | LIST,
        List "1.2.0" "Remove the last element in a list, prepend it to another list and return it";
    456 LMPop "lmpop" -4, Slot(list::mpop), counted_first RW_ACCESS_DELETE, WRITE | MOVABLE_KEYS | LIST,
        List "7.0.0" "Pop elements from a list";
    457 BLPop "blpop" -3, Slot(list::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | LIST,
        List "2.0.0" "Remove and get the first element in a list, or block until one is available";
    458 BRPop "brpop" -3, Slot(list::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | LIST,
        List "2.0.0" "Remove and get the last element in a list, or block until one is available";
    459 BLMove "blmove" 6, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | NOSCRIPT | BLOCKING | LIST,
        List "6.2.0" "Pop an element from a list, push it to another list and return it; or block until one is available";
    460 BRPopLPush "brpoplpush" 4, Slot(list::transfer), two RW_ACCESS_DELETE then RW_INSERT, WRITE | DENYOOM | NOSCRIPT | BLOCKING | LIST,
        List "2.2.0" "Pop an element from a list, push it to another list and return it; or block until one is available";
    461 BLMPop "blmpop" -5, Slot(list::blocking_mpop), counted RW_ACCESS_DELETE, WRITE | BLOCKING | MOVABLE_KEYS | LIST,
        List "7.0.0" "Pop elements from a list, or block until one is available";
    470 ZAdd "zadd" -4, Slot(sorted_set::add), one RW_UPDATE, WRITE | DENYOOM | FAST | SORTED_SET,
        SortedSet "1.2.0" "Add one or more members to a sorted set, or update its score if it already exists";
    471 ZIncrBy "zincrby" 4, Slot(sorted_set::add), one RW_ACCESS_UPDATE, WRITE | DENYOOM | FAST | SORTED_SET,
        SortedSet "1.2.0" "Increment the score of a member in a sorted set";
    472 ZRem "zrem" -3, Slot(sorted_set::rem), one RW_DELETE, WRITE | FAST | SORTED_SET,
        SortedSet "1.2.0" "Remove one or more members from a sorted set";
    473 ZCard "zcard" 2, Slot(sorted_set::card), one RO, READONLY | FAST | SORTED_SET,
        SortedSet "1.2.0" "Get the number of members in a sorted set";
    474 ZScore "zscore" 3, Slot(sorted_set::score), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "1.2.0" "Get the score associated with the given member in a sorted set";
    475 ZMScore "zmscore" -3, Slot(sorted_set::scores), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "6.2.0" "Get the score associated with the given members in a sorted set";
    476 ZRank "zrank" -3, Slot(sorted_set::rank), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.0.0" "Determine the index of a member in a sorted set";
    477 ZRevRank "zrevrank" -3, Slot(sorted_set::rank), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.0.0" "Determine the index of a member in a sorted set, with scores ordered from high to low";
    478 ZRange "zrange" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "1.2.0" "Return a range of members in a sorted set";
    479 ZRangeStore "zrangestore" -5, Slot(range::get_store), two OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | SORTED_SET | COUNTED,
        SortedSet "6.2.0" "Store a range of members from sorted set into another key";
    480 ZRevRange "zrevrange" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "1.2.0" "Return a range of members in a sorted set, by index, with scores ordered from high to low";
    481 ZRangeByScore "zrangebyscore" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "1.0.5" "Return a range of members in a sorted set, by score";
    482 ZRevRangeByScore "zrevrangebyscore" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.2.0" "Return a range of members in a sorted set, by score, with scores ordered from high to low";
    483 ZRangeByLex "zrangebylex" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.8.9" "Return a range of members in a sorted set, by lexicographical range";
    484 ZRevRangeByLex "zrevrangebylex" -4, Slot(range::get), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.8.9" "Return a range of members in a sorted set, by lexicographical range, ordered from higher to lower strings";
    485 ZCount "zcount" 4, Slot(range::count), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.0.0" "Count the members in a sorted set with scores within the given values";
    486 ZLexCount "zlexcount" 4, Slot(range::count), one RO_ACCESS, READONLY | FAST | SORTED_SET,
        SortedSet "2.8.9" "Count the number of members in a sorted set between a given lexicographical range";
    487 ZRemRangeByRank "zremrangebyrank" 4, Slot(range::rem), one RW_DELETE, WRITE | SORTED_SET,
        SortedSet "2.0.0" "Remove all members in a sorted set within the given indexes";
    488 ZRemRangeByScore "zremrangebyscore" 4, Slot(range::rem), one RW_DELETE, WRITE | SORTED_SET,
        SortedSet "1.2.0" "Remove all members in a sorted set within the given scores";
    489 ZRemRangeByLex "zremrangebylex" 4, Slot(range::rem), one RW_DELETE, WRITE | SORTED_SET,
        SortedSet "2.8.9" "Remove all members in a sorted set between the given lexicographical range";
    490 ZPopMin "zpopmin" -2, Slot(sorted_set::pop), one RW_ACCESS_DELETE, WRITE | FAST | SORTED_SET,
        SortedSet "5.0.0" "Remove and return members with the lowest scores in a sorted set";
    491 ZPopMax "zpopmax" -2, Slot(sorted_set::pop), one RW_ACCESS_DELETE, WRITE | FAST | SORTED_SET,
        SortedSet "5.0.0" "Remove and return members with the highest scores in a sorted set";
    492 ZMPop "zmpop" -4, Slot(sorted_set::mpop), counted_first RW_ACCESS_DELETE, WRITE | MOVABLE_KEYS | SORTED_SET,
        SortedSet "7.0.0" "Remove and return members with scores in a sorted set";
    493 ZRandMember "zrandmember" -2, Slot(sorted_set::rand_member), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "6.2.0" "Get one or multiple random elements from a sorted set"
            ["nondeterministic_output"];
    494 ZScan "zscan" -3, Slot(sorted_set::scan), one RO_ACCESS, READONLY | SORTED_SET,
        SortedSet "2.8.0" "Incrementally iterate sorted sets elements and associated scores"
            ["nondeterministic_output"];
    495 ZUnion "zunion" -3, Slot(combine::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "6.2.0" "Add multiple sorted sets";
    496 ZInter "zinter" -3, Slot(combine::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "6.2.0" "Intersect multiple sorted sets";
    497 ZDiff "zdiff" -3, Slot(combine::combine), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "6.2.0" "Subtract multiple sorted sets";
    498 ZUnionStore "zunionstore" -4, Slot(combine::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET | COUNTED,
        SortedSet "2.0.0" "Add multiple sorted sets and store the resulting sorted set in a new key";
    499 ZInterStore "zinterstore" -4, Slot(combine::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET | COUNTED,
        SortedSet "2.0.0" "Intersect multiple sorted sets and store the resulting sorted set in a new key";
    500 ZDiffStore "zdiffstore" -4, Slot(combine::combine_store), target_counted OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SORTED_SET | COUNTED,
        SortedSet "6.2.0" "Subtract multiple sorted sets and store the resulting sorted set in a new key";
    501 ZInterCard "zintercard" -3, Slot(combine::inter_card), counted_first RO_ACCESS, READONLY | MOVABLE_KEYS | SORTED_SET,
        SortedSet "7.0.0" "Intersect multiple sorted sets and return the cardinality of the result";
    502 BZPopMin "bzpopmin" -3, Slot(sorted_set::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | FAST | SORTED_SET,
        SortedSet "5.0.0" "Remove and return the member with the lowest score from one or more sorted sets, or block until one is available";
    503 BZPopMax "bzpopmax" -3, Slot(sorted_set::blocking_pop), but_last RW_ACCESS_DELETE, WRITE | NOSCRIPT | BLOCKING | FAST | SORTED_SET,
        SortedSet "5.0.0" "Remove and return the member with the highest score from one or more sorted sets, or block until one is available";
    504 BZMPop "bzmpop" -5, Slot(sorted_set::blocking_mpop), counted RW_ACCESS_DELETE, WRITE | BLOCKING | MOVABLE_KEYS | SORTED_SET,
        SortedSet "7.0.0" "Remove and return members with scores in a sorted set or block until one is available";
    510 Rename "rename" 3, Slot(transfer::rename), two RW_ACCESS_DELETE then OW_UPDATE, WRITE | KEYSPACE,
        Generic "1.0.0" "Rename a key";
    511 RenameNx "renamenx" 3, Slot(transfer::rename), two RW_ACCESS_DELETE then OW_INSERT, WRITE | FAST | KEYSPACE,
        Generic "1.0.0" "Rename a key, only if the new key does not exist";
    512 Copy "copy" -3, Slot(transfer::copy), two RO_ACCESS then OW_UPDATE, WRITE | DENYOOM | KEYSPACE | COUNTED,
        Generic "6.2.0" "Copy a key";
    1004 Move "move" 3, Slot(transfer::move_to_db), one RW_ACCESS_UPDATE, WRITE | FAST | KEYSPACE,
        Generic "1.0.0" "Move a key to another database";
    513 Sort "sort" -2, Slot(sort::sort), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | SET | SORTED_SET | LIST | DANGEROUS | COUNTED,
        Generic "1.0.0" "Sort the elements in a list, set or sorted set";
    514 SortRo "sort_ro" -2, Slot(sort::sort), one RO_ACCESS, READONLY | MOVABLE_KEYS | SET | SORTED_SET | LIST | DANGEROUS,
        Generic "7.0.0" "Sort the elements in a list, set or sorted set. Read-only variant of SORT";
    515 Dump "dump" 2, Slot(dump::dump), one RO_ACCESS, READONLY | KEYSPACE,
        Generic "2.6.0" "Return a serialized version of the value stored at the specified key"
            ["nondeterministic_output"];
    516 Restore "restore" -4, Slot(dump::restore), one OW_UPDATE, WRITE | DENYOOM | KEYSPACE | DANGEROUS,
        Generic "2.6.0" "Create a key using the provided serialized value, previously obtained using DUMP";
    1300 RestoreAsking "restore-asking" -4, Slot(dump::restore), one OW_UPDATE, WRITE | DENYOOM | ASKING | KEYSPACE | DANGEROUS,
        Server "3.0.0" "The form of RESTORE that MIGRATE sends from a Redis Cluster";
    520 SetBit "setbit" 4, Slot(bits::set_bit), one RW_ACCESS_UPDATE, WRITE | DENYOOM,
        Bitmap "2.2.0" "Sets or clears the bit at offset in the string value stored at key";
    521 GetBit "getbit" 3, Slot(bits::get_bit), one RO_ACCESS, READONLY | FAST,
        Bitmap "2.2.0" "Returns the bit value at offset in the string value stored at key";
    522 BitCount "bitcount" -2, Slot(bits::bit_count), one RO_ACCESS, READONLY,
        Bitmap "2.6.0" "Count set bits in a string";
    523 BitPos "bitpos" -3, Slot(bits::bit_pos), one RO_ACCESS, READONLY,
        Bitmap "2.8.7" "Find first bit set or clear in a string";
    524 BitOp "bitop" -4, Slot(bits::combine), behind_first OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | COUNTED,
        Bitmap "2.6.0" "Perform bitwise operations between strings";
    525 BitField "bitfield" -2, Slot(bit_field::run), one RW_ACCESS_UPDATE, WRITE | DENYOOM,
        Bitmap "3.2.0" "Perform arbitrary bitfield integer operations on strings";
    526 BitFieldRo "bitfield_ro" -2, Slot(bit_field::run), one RO_ACCESS, READONLY | FAST,
        Bitmap "6.0.0" "Perform arbitrary bitfield integer operations on strings. Read-only variant of BITFIELD";
    527 Lcs "lcs" -3, Slot(lcs::lcs), two RO_ACCESS, READONLY | STRING,
        String "7.0.0" "Find longest common substring";
    528 PfAdd "pfadd" -2, Slot(hyperloglog::add), one RW_INSERT, WRITE | DENYOOM | FAST,
        HyperLogLog "2.8.9" "Adds the specified elements to the specified HyperLogLog.";
    529 PfCount "pfcount" -2, Slot(hyperloglog::count), all RW_ACCESS, READONLY,
        HyperLogLog "2.8.9" "Return the approximated cardinality of the set(s) observed by the HyperLogLog at key(s).";
    530 PfMerge "pfmerge" -2, Slot(hyperloglog::merge), all RW_ACCESS_INSERT then RO_ACCESS, WRITE | DENYOOM | COUNTED,
        HyperLogLog "2.8.9" "Merge N different HyperLogLogs into a single one.";
    531 GeoAdd "geoadd" -5, Slot(geo::add), one RW_UPDATE, WRITE | DENYOOM,
        Geo "3.2.0" "Add one or more geospatial items in the geospatial index represented using a sorted set";
    532 GeoDist "geodist" -4, Slot(geo::distance), one RO_ACCESS, READONLY,
        Geo "3.2.0" "Returns the distance between two members of a geospatial index";
    533 GeoHash "geohash" -2, Slot(geo::hashes), one RO_ACCESS, READONLY,
        Geo "3.2.0" "Returns members of a geospatial index as standard geohash strings";
    534 GeoPos "geopos" -2, Slot(geo::positions), one RO_ACCESS, READONLY,
        Geo "3.2.0" "Returns longitude and latitude of members of a geospatial index";
    535 GeoSearch "geosearch" -7, Slot(geo_search::search), one RO_ACCESS, READONLY,
        Geo "6.2.0" "Query a sorted set representing a geospatial index to fetch members inside an area of a box or a circle.";
    536 GeoSearchStore "geosearchstore" -8, Slot(geo_search::search), two OW_UPDATE then RO_ACCESS, WRITE | DENYOOM | COUNTED,
        Geo "6.2.0" "Query a sorted set representing a geospatial index to fetch members inside an area of a box or a circle, and store the result in another key.";
    537 GeoRadius "georadius" -6, Slot(geo_search::search), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | COUNTED,
        Geo "3.2.0" "Query a sorted set representing a geospatial index to fetch members matching a given maximum distance from a point";
    538 GeoRadiusRo "georadius_ro" -6, Slot(geo_search::search), one RO_ACCESS, READONLY,
        Geo "3.2.10" "A read-only variant for GEORADIUS";
    539 GeoRadiusByMember "georadiusbymember" -5, Slot(geo_search::search), one RO_ACCESS, WRITE | DENYOOM | MOVABLE_KEYS | COUNTED,
        Geo "3.2.0" "Query a sorted set representing a geospatial index to fetch members matching a given maximum distance from a member";
    540 GeoRadiusByMemberRo "georadiusbymember_ro" -5, Slot(geo_search::search), one RO_ACCESS, READONLY,
        Geo "3.2.10" "A read-only variant for GEORADIUSBYMEMBER";
    545 XAdd "xadd" -5, Slot(stream::add), one RW_UPDATE, WRITE | DENYOOM | FAST,
        Stream "5.0.0" "Appends a new entry to a stream" ["nondeterministic_output"];
    546 XLen "xlen" 2, Slot(stream::len), one RO, READONLY | FAST,
        Stream "5.0.0" "Return the number of entries in a stream";
    547 XRange "xrange" -4, Slot(stream::range), one RO_ACCESS, READONLY,
        Stream "5.0.0" "Return a range of elements in a stream, with IDs matching the specified IDs interval";
    548 XRevRange "xrevrange" -4, Slot(stream::range), one RO_ACCESS, READONLY,
        Stream "5.0.0" "Return a range of elements in a stream, with IDs matching the specified IDs interval, in reverse order (from greater to smaller IDs) compared to XRANGE";
    549 XDel "xdel" -3, Slot(stream::del), one RW_DELETE, WRITE | FAST,
        Stream "5.0.0" "Removes the specified entries from the stream. Returns the number of items actually deleted, that may be different from the number of IDs passed in case certain IDs do not exist.";
    1047 XDelEx "xdelex" -5, Slot(delete::delete), one RW_DELETE, WRITE | FAST,
        Stream "8.2.0" "Delete stream entries, with a choice of what happens to their references in consumer groups";
    1048 XAckDel "xackdel" -6, Slot(delete::delete), one RW_UPDATE_DELETE, WRITE | FAST,
        Stream "8.2.0" "Acknowledge stream entries for a consumer group and delete them";
    550 XTrim "xtrim" -4, Slot(trim::trim), one RW_DELETE, WRITE,
        Stream "5.0.0" "Trims the stream to (approximately if '~' is passed) a certain size"
            ["nondeterministic_output"];
    551 XRead "xread" -4, Slot(read::read), streams RO_ACCESS, READONLY | BLOCKING | MOVABLE_KEYS,
        Stream "5.0.0" "Return never seen elements in multiple streams, with IDs greater than the ones reported by the caller for each stream. Can block.";
    552 XReadGroup "xreadgroup" -7, Slot(read::read), group_streams RO_ACCESS, WRITE | BLOCKING | MOVABLE_KEYS,
        Stream "5.0.0" "Return new entries from a stream using a consumer group, or access the history of the pending entries for a given consumer. Can block.";
    553 XAck "xack" -4, Slot(group::ack), one RW_UPDATE, WRITE | FAST | COUNTED,
        Stream "5.0.0" "Marks a pending message as correctly processed, effectively removing it from the pending entries list of the consumer group. Return value of the command is the number of messages successfully acknowledged, that is, the IDs we were actually able to resolve in the PEL.";
    554 XPending "xpending" -3, Slot(group::pending), one RO_ACCESS, READONLY,
        Stream "5.0.0" "Return information and entries from a stream consumer group pending entries list, that are messages fetched but never acknowledged."
            ["nondeterministic_output"];
    555 XClaim "xclaim" -6, Slot(group::claim), one RW_UPDATE, WRITE | FAST,
        Stream "5.0.0" "Changes (or acquires) ownership of a message in a consumer group, as if the message was delivered to the specified consumer."
            ["nondeterministic_output"];
    556 XAutoClaim "xautoclaim" -6, Slot(group::auto_claim), one RW_DELETE, WRITE | FAST,
        Stream "6.2.0" "Changes (or acquires) ownership of messages in a consumer group, as if the messages were delivered to the specified consumer."
            ["nondeterministic_output"];
    557 XSetId "xsetid" -3, Slot(info::set_id), one RW_UPDATE, WRITE | DENYOOM | FAST,
        Stream "5.0.0" "Set the last ID of a stream, and what it tells of the entries that there were";
    558 XGroup "xgroup" -2, Node, none, NONE,
        Stream "5.0.0" "A container for consumer groups commands" {
        561 XGroupCreate "xgroup|create" -5, Slot(group::create) second RW_INSERT, WRITE | DENYOOM,
            "5.0.0" "Create a consumer group.";
        562 XGroupSetId "xgroup|setid" -5, Slot(group::create) second RW_UPDATE, WRITE,
            "5.0.0" "Set a consumer group to an arbitrary last delivered ID value.";
        563 XGroupDestroy "xgroup|destroy" 4, Slot(group::destroy) second RW_DELETE, WRITE,
            "5.0.0" "Destroy a consumer group.";
        564 XGroupCreateConsumer "xgroup|createconsumer" 5, Slot(group::consumer) second RW_INSERT, WRITE | DENYOOM,
            "6.2.0" "Create a consumer in a consumer group.";
        565 XGroupDelConsumer "xgroup|delconsumer" 5, Slot(group::consumer) second RW_DELETE, WRITE,
            "5.0.0" "Delete a consumer from a consumer group.";
        566 XGroupHelp "xgroup|help" 2, Node, LOADING | STALE,
            "5.0.0" "Show helpful text about the different subcommands";
    };
    559 XInfo "xinfo" -2, Node, none, NONE,
        Stream "5.0.0" "A container for stream introspection commands" {
        571 XInfoStream "xinfo|stream" -3, Slot(info::stream) second RO_ACCESS, READONLY,
            "5.0.0" "Get information about a stream";
        572 XInfoGroups "xinfo|groups" 3, Slot(info::all_groups) second RO_ACCESS, READONLY,
            "5.0.0" "List the consumer groups of a stream";
        573 XInfoConsumers "xinfo|consumers" 4, Slot(info::consumers) second RO_ACCESS, READONLY,
            "5.0.0" "List the consumers in a consumer group"
            ["nondeterministic_output"];
        574 XInfoHelp "xinfo|help" 2, Node, LOADING | STALE,
            "5.0.0" "Show helpful text about the different subcommands";
    };
}

/// The specs of all commands, in table order. Subcommands are nested in their container.
pub static ROWS: &[CommandSpec] = TABLE;

impl Id {
    /// Returns the number that identifies the command between nodes.
    pub const fn wire(self) -> u16 {
        self as u16
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A command added to level 1 could be sent to nodes of the first release, which do not know
    /// it.
    #[test]
    fn no_command_that_involves_other_nodes_is_added_to_level_one() {
        let rows = ROWS.iter().flat_map(|row| std::iter::once(row).chain(row.subcommands));
        let travels = |row: &&CommandSpec| !matches!(row.runs, Runs::Connection | Runs::Node);
        assert_eq!(rows.filter(travels).filter(|row| row.level == 1).count(), 214);
    }

    #[test]
    fn a_command_of_a_higher_level_says_so() {
        let row = CommandSpec { level: level_of(1000, Runs::Slot), ..*Id::Get.row() };
        assert_eq!(row.check_level(|| 2), Ok(()));
        let error = row.check_level(|| 1).unwrap_err();
        assert!(
            error.starts_with("ERR 'get' needs cluster level 2, and the cluster is at level 1")
        );
        assert_eq!(level_of(1000, Runs::Node), 1);
    }

    #[test]
    fn a_command_that_only_removes_items_does_not_count_as_an_edit() {
        assert!(Id::HSet.row().edits() && Id::Append.row().edits());
        assert!(!Id::HDel.row().edits() && !Id::GetDel.row().edits() && !Id::Get.row().edits());
    }

    #[test]
    fn every_command_is_found_in_any_case_of_letters() {
        for row in ROWS {
            assert_eq!(lookup(row.name.as_bytes()), Some(row));
            assert_eq!(lookup(row.name.to_uppercase().as_bytes()), Some(row));
            assert_eq!(by_wire(row.id.wire()), Some(row));
            for sub in row.subcommands {
                assert_eq!(sub.name.split_once('|').map(|(name, _)| name), Some(row.name));
                assert_eq!(lookup_subcommand(row, sub.last_name().as_bytes()), Some(sub));
                assert_eq!(sub.id.row(), sub);
                assert_eq!(by_wire(sub.id.wire()), (sub.runs == Runs::Slot).then_some(sub));
                assert_eq!(row_index(sub), row_index(row));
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
        let rows = || ROWS.iter().flat_map(|row| std::iter::once(row).chain(row.subcommands));
        let numbers: BTreeSet<u16> = rows().map(|row| row.id.wire()).collect();
        assert_eq!(numbers.len(), rows().count());
    }

    /// The numbers travel between nodes of different versions. Add entries here, but never change
    /// one.
    #[test]
    fn the_numbers_of_commands_that_travel_stay() {
        let travels = |row: &&CommandSpec| match row.runs {
            Runs::Connection | Runs::Node | Runs::Nodes => false,
            Runs::Transaction => matches!(row.id, Id::Watch | Id::Exec),
            Runs::Slot | Runs::FanOut(_) | Runs::Keyspace | Runs::Script => true,
        };
        let numbers: Vec<String> = ROWS
            .iter()
            .flat_map(|row| std::iter::once(row).chain(row.subcommands))
            .filter(travels)
            .map(|row| format!("{}={}", row.name, row.id.wire()))
            .collect();
        assert_eq!(
            numbers.join(" "),
            "get=1 set=2 setex=3 psetex=4 setnx=5 getset=6 getdel=7 getex=8 append=9 strlen=10 \
             getrange=11 substr=12 setrange=13 incr=14 decr=15 incrby=16 decrby=17 incrbyfloat=18 \
             mget=19 mset=20 msetnx=21 msetex=1040 delex=1041 delifeq=1042 digest=1043 \
             del=22 unlink=23 exists=24 touch=25 type=26 ttl=27 pttl=28 \
             expiretime=29 pexpiretime=30 expire=31 pexpire=32 expireat=33 pexpireat=34 persist=35 \
             object|encoding=281 object|freq=282 object|idletime=283 object|refcount=284 \
             memory|usage=291 scan=36 keys=37 delmatch=1400 dbsize=38 randomkey=39 flushdb=40 flushall=41 watch=44 exec=45 eval=48 evalsha=49 \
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
