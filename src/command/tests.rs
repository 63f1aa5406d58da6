//! Tests of commands against a slot in memory, with a clock that the test sets.

use chickadee_base::limits::REPLY_LIMIT_MIN;
use chickadee_base::resp::Proto;
use chickadee_base::types::{BlocksMut, BlocksRef, Db, Kind, Version, WallMillis};

use super::*;

/// A keyspace for tests: the keys of one slot and one database, stored in a map.
#[derive(Default)]
struct Memory {
    now: WallMillis,
    entries: OwnedEntries,
    full_of_entries: bool,
}

impl Memory {
    fn slot(&mut self) -> MemoryKeyspace<'_> {
        let db = Db::default();
        let now = self.now;
        let max_value_size = 1024;
        MemoryKeyspace { entries: &mut self.entries, db, now, max_value_size, seed: 0 }
    }
}

impl Keyspace for Memory {
    fn now(&self) -> WallMillis {
        self.now
    }

    fn max_value_size(&self) -> usize {
        1024
    }

    fn select(&mut self, _db: Db) {}

    fn db(&self) -> Db {
        Db::default()
    }

    fn seed(&self) -> u64 {
        0
    }

    fn random(&mut self) -> u64 {
        7
    }

    fn seen(&self, name: &[u8]) -> WatchedState {
        let entry = self.entries.get(&(Db::default(), name.to_vec()));
        let is_live = entry.is_some_and(|it| it.expires_at.is_none_or(|at| at >= self.now));
        WatchedState::new(Version::ZERO, is_live)
    }

    fn get(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        self.peek(name)
    }

    fn peek(&mut self, name: &[u8]) -> Option<EntryView<'_>> {
        let owned = self.entries.get(&(Db::default(), name.to_vec()))?;
        owned.expires_at.is_none_or(|at| at >= self.now).then(|| owned.view())
    }

    fn kept(&mut self, name: &[u8]) -> Option<EntryStats> {
        self.slot().kept(name).map(|kept| EntryStats { uses: 2, ..kept })
    }

    fn set(&mut self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) {
        assert!(expires_at.is_none_or(|at| at >= self.now), "stored after its expiry");
        self.slot().set(name, value, expires_at);
    }

    fn put(
        &mut self,
        name: &[u8],
        value: (Kind, BlocksRef<'_>),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        self.slot().put(name, value, expires_at)
    }

    fn change(
        &mut self,
        name: &[u8],
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<(), CommandError> {
        self.slot().change(name, kind, change)
    }

    fn overwrite(
        &mut self,
        name: &[u8],
        part: (usize, &[u8]),
        expires_at: Option<WallMillis>,
    ) -> Result<(), CommandError> {
        self.slot().overwrite(name, part, expires_at)
    }

    fn expire(
        &mut self,
        name: &[u8],
        expires_at: Option<WallMillis>,
    ) -> Result<bool, CommandError> {
        if self.full_of_entries && self.peek(name).is_some_and(|entry| entry.expires_at.is_none()) {
            return Err(CommandError::OutOfMemory);
        }
        self.slot().expire(name, expires_at)
    }

    fn remove(&mut self, name: &[u8]) -> Result<bool, CommandError> {
        self.slot().remove(name)
    }
}

impl Memory {
    fn at(millis: u64) -> Self {
        Self { now: WallMillis(millis), ..Self::default() }
    }

    /// Runs a request and returns the reply as one line, with `~` for each line break.
    fn run(&mut self, text: &str) -> String {
        let args: Vec<&[u8]> =
            text.split(' ').map(|word| if word == "''" { b"" } else { word.as_bytes() }).collect();
        let mut out = Vec::new();
        let mut reply = Encoder::new(&mut out, Proto::Resp2);
        match table::parse::resolve(&args) {
            Ok(spec) => execute(spec, &args, self, &mut reply),
            Err(error) => error.encode(&mut reply),
        }
        String::from_utf8(out).unwrap().replace("\r\n", "~").trim_end_matches('~').to_owned()
    }

    /// Runs lines of `request => reply`.
    fn script(&mut self, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (request, expected) = line.split_once(" => ").unwrap();
            assert_eq!(self.run(request), expected, "{request}");
        }
    }
}

#[test]
fn set_takes_its_options_in_any_consistent_set() {
    Memory::at(1_000_000).script(
        "set k v => +OK
         set k w nx => $-1
         set k w nx get => $1~v
         set n w get nx => $-1
         get n => $1~w
         set k w xx get => $1~v
         set absent w xx => $-1
         set k v ex 10 => +OK
         set k w keepttl => +OK
         ttl k => :10
         set k v => +OK
         ttl k => :-1
         set k v px 1500 ex 1 => -ERR syntax error
         set k v ex 5 ex 20 => +OK
         ttl k => :20
         set k v exat 1 => +OK
         exists k => :0
         set k v pxat 1002500 => +OK
         pttl k => :2500
         set k v nx xx => -ERR syntax error
         set k v ex => -ERR syntax error
         set k v keepttl ex 1 => -ERR syntax error
         set k v persist => -ERR syntax error
         set k v ex 0 => -ERR invalid expire time in 'set' command
         set k v px -1 => -ERR invalid expire time in 'set' command
         set k v ex 9223372036854775807 => -ERR invalid expire time in 'set' command
         set k v ex x => -ERR value is not an integer or out of range
         setex k 0 v => -ERR invalid expire time in 'setex' command
         psetex k 100 v => +OK
         pttl k => :100
         setnx k w => :0
         setnx m w => :1
         getset k w => $1~v
         pttl k => :-1",
    );
}

#[test]
fn getex_and_getdel_return_and_change_a_key() {
    Memory::at(1_000_000).script(
        "set k v => +OK
         getex k ex 10 => $1~v
         ttl k => :10
         getex k => $1~v
         ttl k => :10
         getex k persist => $1~v
         ttl k => :-1
         getex k ex 1 persist => -ERR syntax error
         getex k keepttl => -ERR syntax error
         getex k ex 0 => -ERR invalid expire time in 'getex' command
         getex none ex 0 => $-1
         getex k exat 1 => $1~v
         exists k => :0
         set k v => +OK
         getdel k => $1~v
         getdel k => $-1",
    );
}

#[test]
fn an_expiry_without_memory_is_refused_and_changes_nothing() {
    let mut memory = Memory { full_of_entries: true, ..Memory::at(1_000_000) };
    memory.script(
        "SET a 1 => +OK
         SET b 1 EX 5 => +OK",
    );
    let refusal = CommandError::OutOfMemory;
    for request in ["EXPIRE a 10", "PEXPIREAT a 2000000", "GETEX a EX 5"] {
        assert_eq!(memory.run(request), format!("-{refusal}"), "{request}");
    }
    memory.script(
        "TTL a => :-1
         EXPIRE b 10 => :1
         TTL b => :10
         EXPIRE none 10 => :0
         GETEX none EX 5 => $-1
         GETEX a => $1~1
         GETEX b EX 20 => $1~1
         EXPIRE a -1 => :1
         PERSIST b => :1",
    );
}

#[test]
fn expire_takes_conditions_and_a_past_time_deletes() {
    Memory::at(1_000_000).script(
        "expire k 10 => :0
         set k v => +OK
         expire k 10 xx => :0
         expire k 10 gt => :0
         expire k 10 nx => :1
         expire k 20 nx => :0
         expire k 5 gt => :0
         expire k 20 gt => :1
         expire k 30 lt => :0
         expire k 5 lt => :1
         expire k 5 xx lt => :0
         ttl k => :5
         pexpireat k 1009499 => :1
         ttl k => :9
         pttl k => :9499
         expiretime k => :1009
         pexpiretime k => :1009499
         expire k 10 nx gt => -ERR NX and XX, GT or LT options at the same time are not compatible
         expire k 10 gt lt => -ERR GT and LT options at the same time are not compatible
         expire k 10 foo => -ERR Unsupported option foo
         expire k x => -ERR value is not an integer or out of range
         expire k 9223372036854775807 => -ERR invalid expire time in 'expire' command
         pexpire k 9223372036854775807 => -ERR invalid expire time in 'pexpire' command
         persist k => :1
         persist k => :0
         expire k 0 => :1
         ttl k => :-2
         set k v => +OK
         expireat k -5 => :1
         exists k => :0",
    );
}

#[test]
fn parts_of_strings_are_read_and_written_within_the_bound() {
    Memory::at(1).script(
        "append k abc => :3
         append k def => :6
         strlen k => :6
         getrange k 0 -1 => $6~abcdef
         getrange k -3 -2 => $2~de
         getrange k -1 -3 => $0
         getrange k 4 2 => $0
         getrange k -100 1 => $2~ab
         getrange k 2 100 => $4~cdef
         getrange k 6 10 => $0
         substr k 1 1 => $1~b
         getrange none 0 -1 => $0
         getrange k a 1 => -ERR value is not an integer or out of range
         setrange k 1 XY => :6
         get k => $6~aXYdef
         setrange k 8 z => :9
         strlen k => :9
         setrange k -1 z => -ERR offset is out of range
         setrange k 1024 z => -ERR string exceeds maximum allowed size (proto-max-bulk-len): raise client.max_value_size
         setrange k 9223372036854775807 z => -ERR string exceeds maximum allowed size (proto-max-bulk-len)
         setrange none 5 '' => :0
         exists none => :0",
    );
}

#[test]
fn numbers_are_counted_as_in_redis() {
    Memory::at(1).script(
        "incr n => :1
         incrby n 41 => :42
         decrby n 2 => :40
         decr n => :39
         incrby n x => -ERR value is not an integer or out of range
         set n 9223372036854775807 => +OK
         incr n => -ERR increment or decrement would overflow
         decrby n -9223372036854775808 => -ERR decrement would overflow
         set n 01 => +OK
         incr n => -ERR value is not an integer or out of range
         set f 10.50 => +OK
         incrbyfloat f 0.1 => $4~10.6
         incrbyfloat f -5 => $3~5.6
         incrbyfloat f abc => -ERR value is not a valid float
         incrbyfloat f inf => -ERR increment would produce NaN or Infinity
         set f text => +OK
         incrbyfloat f 1 => -ERR value is not a valid float",
    );
}

#[test]
fn commands_take_several_keys() {
    Memory::at(1).script(
        "mset a 1 b 2 a 3 => +OK
         mget a b c => *3~$1~3~$1~2~$-1
         msetnx c 1 a 2 => :0
         exists c => :0
         msetnx c 1 d 2 => :1
         exists a a c none => :3
         touch a a => :2
         del a a b => :2
         unlink c none => :1
         type d => +string
         type none => +none",
    );
}

#[test]
fn a_key_that_expired_is_absent_to_every_command() {
    let mut memory = Memory::at(1000);
    memory.script("psetex k 100 v => +OK");
    memory.now = WallMillis(1100);
    memory.script("set k w keepttl => +OK\npttl k => :0");
    memory.now = WallMillis(1101);
    memory.script(
        "get k => $-1
         exists k => :0
         ttl k => :-2
         setnx k w => :1
         ttl k => :-1",
    );
}

#[test]
fn memory_usage_and_access_count_are_reported() {
    let mut memory = Memory::at(0);
    memory.script(
        "set key value => +OK
         object freq key => :2
         memory usage key => :8
         memory usage key samples 0 => :8",
    );
}

#[test]
fn a_command_whose_reply_is_too_long_changes_nothing() {
    let long = vec![b'v'; REPLY_LIMIT_MIN];
    let mut memory = Memory::at(1);
    let key = (Db::default(), b"k".to_vec());
    let owned = OwnedEntry::string(&long, None);
    memory.entries.insert(key.clone(), owned.clone());
    let mut run = |text: &str, limit: usize| {
        let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
        let mut out = b"+before\r\n".to_vec();
        let mut reply = Encoder::within(&mut out, Proto::Resp2, limit);
        execute(table::parse::resolve(&args).unwrap(), &args, &mut memory, &mut reply);
        let is_unchanged = memory.entries.get(&key) == Some(&owned);
        (String::from_utf8(out).unwrap(), is_unchanged)
    };
    let refused =
        (format!("+before\r\n-{}\r\n", chickadee_base::resp::errors::REPLY_TOO_LONG), true);
    for text in
        ["get k", "getrange k 0 -1", "getex k ex 10", "getset k w", "set k w get", "getdel k"]
    {
        assert_eq!(run(text, 100), refused, "{text}");
    }
    assert_eq!(run("mget k k none", 2 * REPLY_LIMIT_MIN), refused);
    assert_eq!(run("mget k k none", 3 * REPLY_LIMIT_MIN).0.len(), 9 + 4 + 2 * (9 + long.len()) + 5);
    assert!(!run("getdel k", 2 * REPLY_LIMIT_MIN).1, "the reply fits, so the key is deleted");
}

#[test]
fn a_spec_that_does_not_run_at_a_slot_is_refused() {
    let mut out = Vec::new();
    let spec = table::lookup(b"ping").unwrap();
    execute(spec, &[b"ping"], &mut Memory::at(1), &mut Encoder::new(&mut out, Proto::Resp2));
    assert!(out.starts_with(b"-ERR "));
}

#[test]
fn novalues_may_stand_anywhere_among_the_options_of_hscan() {
    Memory::at(1).script(
        "hset h novalues 1 => :1
         hscan h 0 novalues count 10 => *2~$1~0~*1~$8~novalues
         hscan h 0 count 10 novalues match n* novalues => *2~$1~0~*1~$8~novalues
         hscan h 0 match novalues => *2~$1~0~*2~$8~novalues~$1~1
         hscan h 0 novalues count => -ERR syntax error
         sadd s a => :1
         sscan s 0 novalues count 10 => -ERR NOVALUES option can only be used in HSCAN",
    );
}

#[test]
fn sorted_sets_combine_alike_wherever_the_smallest_stands() {
    Memory::at(1).script(
        "zadd large 1 a 2 b 3 c => :3
         zadd small 5 b 7 x => :2
         zadd zero 0 a => :1
         zadd zero ch -0 a => :0
         sadd plain b => :1
         set text v => +OK
         zinter 2 large small weights 2 10 withscores => *2~$1~b~$2~54
         zinter 2 small large weights 10 2 withscores => *2~$1~b~$2~54
         zinter 3 large plain small aggregate min withscores => *2~$1~b~$1~1
         zintercard 2 large none => :0
         zdiff 3 small none large withscores => *2~$1~x~$1~7
         zunion 2 small plain withscores => *4~$1~b~$1~6~$1~x~$1~7
         zinter 2 none text => -WRONGTYPE Operation against a key holding the wrong kind of value",
    );
}

#[test]
fn a_bit_field_that_overflows_still_extends_the_string() {
    let mut memory = Memory::at(1);
    memory.script(
        "bitfield k overflow fail incrby u2 100 9 => *1~$-1
         strlen k => :13
         bitfield k overflow fail set u2 0 1 set u2 200 9 get u8 400 => *3~:0~$-1~:0
         strlen k => :26
         bitcount k => :1",
    );
    // Fields that lie far apart are written one by one.
    let text = "bitfield k overflow fail get u2 0 set u2 800000 9";
    let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
    let spec = table::parse::resolve(&args).unwrap();
    let mut keyspace = MemoryKeyspace { max_value_size: 1 << 20, ..memory.slot() };
    execute(spec, &args, &mut keyspace, &mut Encoder::new(&mut Vec::new(), Proto::Resp2));
    memory.script("strlen k => :100001");
}
