//! Sends the same requests to Chickadee and to a real server, and compares the replies byte for
//! byte. The server is Redis 7.0, unless a test names Redis 8 or Valkey for what 7.0 lacks or
//! answers differently. A test is skipped if its server is missing.
//!
//! Chickadee is always a real node. The module `modes` runs each case on data in three ways, and
//! `watchers` compares its effect on `WATCH`.
//!
//! This file has the harness, and the tests of strings, keys and the protocol. The other tests are
//! in the modules `types`, `bits` and `streams` (values), `transactions`, `scripts`, `slots` and
//! `many_keys` (several commands or keys), `channels`, `notifications`, `clients`, `sessions`,
//! `users` and `exporter` (the server), `newer` (what only Redis 8 or Valkey has), and `wording`
//! (the texts that must differ).

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test ends where something is amiss")]

use std::any::Any;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_command::table;
use embedded::EmbeddedNode;
use modes::{BATCH, Mode, in_each_mode, run};

use crate::support::servers::Server;

mod bits;
mod channels;
mod clients;
mod embedded;
mod exporter;
mod many_keys;
mod missing;
mod modes;
mod newer;
mod notifications;
mod scripts;
mod sessions;
mod slots;
mod streams;
mod transactions;
mod types;
mod users;
mod watchers;
mod wording;

/// Commands whose replies have no defined order.
const UNORDERED: [&str; 8] =
    ["spop", "smembers", "sinter", "sunion", "sdiff", "hgetall", "hkeys", "hvals"];

/// A real server for one test. It is killed when dropped.
struct Oracle {
    process: Child,
    address: SocketAddr,
}

impl Oracle {
    /// Starts the server. Returns `None` if it is not installed.
    fn of(server: Server, users: Option<&Path>) -> Option<Self> {
        let program = server.program()?;
        for _attempt in 0..5 {
            let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
            let process = Command::new(&program)
                .args(["--port", &port.port().to_string(), "--bind", "127.0.0.1", "--save", ""])
                .args(["--maxmemory-policy", "allkeys-lfu"])
                .args(
                    users
                        .map(|file| format!("--aclfile {}", file.display()))
                        .iter()
                        .flat_map(|text| text.split(' ')),
                )
                .stdout(Stdio::null())
                .spawn()
                .unwrap();
            let mut oracle = Self { process, address: port };
            if oracle.is_up() {
                return Some(oracle);
            }
        }
        panic!("{server:?} does not start");
    }

    /// Waits for a reply and returns whether it came from this process. Another test may have taken
    /// the port.
    fn is_up(&mut self) -> bool {
        let process = format!("process_id:{}\r\n", self.process.id());
        for _wait in 0..200 {
            if let Ok(mut stream) = TcpStream::connect(self.address) {
                let mut piece = [0; 4096];
                let mut text = Vec::new();
                stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
                let _a_stranger_may_not_read = stream.write_all(b"INFO server\r\nQUIT\r\n");
                while let Ok(read @ 1..) = stream.read(&mut piece) {
                    text.extend_from_slice(&piece[..read]);
                }
                return String::from_utf8_lossy(&text).contains(&process);
            }
            if self.process.try_wait().unwrap().is_some() {
                return false;
            }
            std::thread::park_timeout(Duration::from_millis(20));
        }
        false
    }
}

impl Drop for Oracle {
    fn drop(&mut self) {
        let _it_may_be_gone = self.process.kill();
        let _it_was_killed = self.process.wait();
    }
}

/// A connection to one of the two servers: Chickadee or the real one.
struct Side {
    stream: TcpStream,
    buf: Vec<u8>,
}

impl Side {
    fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, buf: Vec::new() }
    }

    /// Sends `bytes` and returns the raw bytes of the next `replies` replies.
    fn ask(&mut self, bytes: &[u8], replies: usize) -> Vec<u8> {
        self.stream.write_all(bytes).unwrap();
        let mut taken = 0;
        let mut piece = vec![0; 65536];
        for _reply in 0..replies {
            loop {
                if let Some((_, length)) = Reply::decode(&self.buf[taken..]).unwrap() {
                    taken += length;
                    break;
                }
                let read = self.stream.read(&mut piece).unwrap();
                assert!(read > 0, "closed by the other side");
                self.buf.extend_from_slice(&piece[..read]);
            }
        }
        self.buf.drain(..taken).collect()
    }
}

/// A connection to each server.
struct Pair {
    chickadee: Side,
    redis: Side,
    addresses: [SocketAddr; 2],
    mode: Mode,
    /// The number of transactions in which the mode has wrapped commands.
    transactions: usize,
    watchers: Option<watchers::Watchers>,
    _alive: (Box<dyn Any>, Oracle),
}

impl Pair {
    fn start() -> Option<Self> {
        Self::with(None)
    }

    fn with_users(file: &Path) -> Option<Self> {
        Self::with(Some(file))
    }

    fn with(users: Option<&Path>) -> Option<Self> {
        let oracle = Oracle::of(Server::Redis7, users)?;
        let node = EmbeddedNode::start(users);
        Some(Self::of(node.address(), Box::new(node), oracle))
    }

    /// Uses two nodes, so that some commands are proxied.
    fn with_cluster() -> Option<Self> {
        Self::with_nodes(2)
    }

    fn with_nodes(count: usize) -> Option<Self> {
        Self::against(Server::Redis7, count)
    }

    /// Compares a cluster of `count` real nodes with `server`.
    fn against(server: Server, count: usize) -> Option<Self> {
        let oracle = Oracle::of(server, None)?;
        let cluster = crate::support::Cluster::started(count, &["peer.call_timeout=1s"]);
        Some(Self::of(cluster.nodes[0].address("client"), Box::new(cluster), oracle))
    }

    fn of(address: SocketAddr, server: Box<dyn Any>, oracle: Oracle) -> Self {
        Self {
            chickadee: Side::connect(address),
            redis: Side::connect(oracle.address),
            addresses: [address, oracle.address],
            mode: Mode::Direct,
            transactions: 0,
            watchers: None,
            _alive: (server, oracle),
        }
    }

    /// Sends a request to both servers and returns their decoded replies.
    fn replies(&mut self, args: &[&[u8]]) -> [Reply; 2] {
        self.exchange(&[args]).remove(0).map(|bytes| decode(&bytes))
    }

    /// Sends `bytes` to both servers on new connections, and compares all output until they close.
    fn same_stream(&self, bytes: &[u8]) {
        let [chickadee, redis] = self.addresses.map(|address| {
            let mut side = Side::connect(address);
            side.stream.write_all(bytes).unwrap();
            side.stream.shutdown(Shutdown::Write).unwrap();
            let mut said = Vec::new();
            // A server that closes with unread input resets the connection.
            let _what_was_said_counts = side.stream.read_to_end(&mut said);
            said
        });
        assert!(
            chickadee == redis,
            "{}\nchickadee: {}\n    redis: {}",
            bytes.escape_ascii(),
            chickadee.escape_ascii(),
            redis.escape_ascii()
        );
    }

    fn same(&mut self, args: &[&[u8]], story: &str) {
        let story = format!("{:?}: {story}", self.mode);
        assert_same(args, &self.exchange(&[args])[0], &story);
    }

    /// Compares the replies to each line. Words are separated by a space, and `''` is the empty
    /// string.
    fn script(&mut self, lines: &str) {
        for args in commands_of(lines) {
            self.same(&args, "");
        }
    }
}

fn assert_same(args: &[&[u8]], [chickadee, redis]: &[Vec<u8>; 2], story: &str) {
    assert!(
        chickadee == redis
            || same_time(args[0], chickadee, redis)
            || same_elements(args[0], chickadee, redis),
        "{story}{}\nchickadee: {}\n    redis: {}",
        args.join(&b' ').escape_ascii(),
        chickadee.escape_ascii(),
        redis.escape_ascii()
    );
}

fn decode(reply: &[u8]) -> Reply {
    Reply::decode(reply).unwrap().unwrap().0
}

/// Returns whether two replies differ only in an order that the command does not define.
fn same_elements(command: &[u8], a: &[u8], b: &[u8]) -> bool {
    let sorted = |reply| match decode(reply) {
        Reply::Array(mut parts) | Reply::Set(mut parts) => {
            parts.sort_by_key(|part| format!("{part:?}"));
            Reply::Array(parts)
        }
        other => other,
    };
    UNORDERED.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(command))
        && sorted(a) == sorted(b)
}

/// Returns whether two replies are the same time, allowing for the delay between the requests.
fn same_time(command: &[u8], a: &[u8], b: &[u8]) -> bool {
    let apart = match command.to_ascii_lowercase().as_slice() {
        b"ttl" | b"expiretime" => 1,
        b"pttl" | b"pexpiretime" => 1000,
        _ => return false,
    };
    match (Reply::decode(a), Reply::decode(b)) {
        (Ok(Some((Reply::Integer(a), _))), Ok(Some((Reply::Integer(b), _)))) => {
            a > 0 && b > 0 && a.abs_diff(b) <= apart
        }
        _ => false,
    }
}

fn commands_of(lines: &str) -> impl Iterator<Item = Vec<&[u8]>> {
    lines.lines().map(str::trim).filter(|line| !line.is_empty()).map(words)
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(|word| if word == "''" { b"" } else { word.as_bytes() }).collect()
}

fn request(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        bytes.extend_from_slice(arg);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// A small random number generator, so that a seed reproduces a run.
struct SeededRng(u64);

impl SeededRng {
    fn next(&mut self) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) ^ (self.0 >> 17)
    }

    fn pick(&mut self, from: &[&'static str]) -> &'static str {
        from[usize::try_from(self.next()).unwrap() % from.len()]
    }
}

#[test]
fn set_and_related_commands() {
    run("set k v
         get k
         set k w NX
         set k w nx get
         set k x xx get
         set a x xx
         set a x xx get
         set a x nx get
         set k v ex 100 keepttl
         set k v EX 100 EX 200
         ttl k
         set k v px 5 ex 5
         set k v exat 9999999999 get
         expiretime k
         set k w keepttl
         expiretime k
         set k w
         ttl k
         set k v pxat 1
         get k
         set k v ex 0
         set k v ex -1
         set k v ex abc
         set k v ex 9223372036854775807
         set k v px 9223372036854775807
         set k v exat 9223372036854775
         set k v ex
         set k v persist
         set k v nx xx
         set k v foo
         set k
         setex k 0 v
         setex k x v
         setex k 10 v
         psetex k 0 v
         psetex k 100000 v
         setnx k v
         setnx k2 v
         getset k w
         ttl k
         getset none v
         getdel none
         getdel none
         getex k
         getex k ex 100
         ttl k
         getex k persist
         ttl k
         getex k ex 0
         getex absent ex 0
         getex k ex 10 persist
         getex k keepttl
         getex k nx
         getex k exat 1
         get k");
}

#[test]
fn parts_of_strings() {
    run("append k abcdef
         append k ''
         strlen k
         strlen none
         getrange k 0 -1
         getrange k -3 -2
         getrange k -1 -3
         getrange k -100 2
         getrange k 3 100
         getrange k 6 6
         getrange k 5 5
         getrange k -9 -8
         getrange k a 0
         getrange k 0 9223372036854775808
         getrange k -9223372036854775808 9223372036854775807
         substr k 1 2
         substr none 1 2
         setrange k 2 XX
         get k
         setrange k 10 Y
         get k
         setrange k -1 Y
         setrange k x Y
         setrange none 0 ''
         exists none
         setrange none 3 abc
         get none
         setrange k 536870912 x
         setrange k 9223372036854775807 x
         setrange absent 536870911 xy
         expire k 100
         append k z
         setrange k 0 z
         ttl k");
}

#[test]
fn numbers() {
    run("incr n
         incrby n 10
         decr n
         decrby n 3
         incrby n -9223372036854775808
         decrby n -9223372036854775808
         incrby n 9223372036854775808
         incrby n 1.5
         incrby n ''
         set n 9223372036854775807
         incr n
         set n -9223372036854775808
         decr n
         decrby n 1
         set n 00
         incr n
         set n 1234567890123456789012345
         incr n
         set n ''
         incr n
         expire n 5 
         set n 5 ex 100
         incr n
         ttl n
         incrbyfloat n 0.1
         ttl n
         incrbyfloat new 1e3
         incrbyfloat new 5.0e3
         incrbyfloat new -200
         incrbyfloat new nan
         incrbyfloat new inf
         incrbyfloat new 0x1p-3
         incrbyfloat new 0x.8
         incrbyfloat new 1e
         incrbyfloat new ''
         incrbyfloat new 1e5000
         incrbyfloat new 1e-5000
         incrbyfloat new +3
         incrbyfloat new 1.
         incrbyfloat new .
         set f 1e4932
         incrbyfloat f 1e4932
         set f 3.0e0
         incrbyfloat f 0
         set f text
         incrbyfloat f 1");
}

#[test]
fn object_and_memory_commands() {
    run("mset int -12 zero 0 padded 012 float 1.5 text abc empty ''
         set just 12345678901234567890123456789012345678901234
         set more 123456789012345678901234567890123456789012345
         object encoding int
         object encoding zero
         object encoding padded
         object encoding float
         object encoding text
         object encoding empty
         object encoding just
         object encoding more
         object encoding none
         object refcount none
         object idletime text
         object idletime none
         object freq none
         object
         object text
         object encoding
         object encoding text more
         object nope text
         memory usage none
         memory usage none samples 5
         memory usage none samples 0
         memory usage text samples x
         memory usage text sampling 5
         memory usage text samples
         memory usage
         memory
         memory nope");
}

/// Redis counts the argument of a queued write as a reference, so each command runs alone.
#[test]
fn a_value_has_one_reference() {
    in_each_mode(Server::Redis7, |pair| {
        pair.script("mset int -12 text abc\nobject refcount text\nobject refcount int");
    });
}

#[test]
fn keys_and_times() {
    run("mset a 1 b 2 c 3 a 4
         mget a b none c a
         mset a
         mset a 1 b
         msetnx a 1 z 2
         msetnx y 1 z 2 y 3
         get y
         msetnx a
         exists a a b none
         touch a a none
         type a
         type none
         expire a 100
         expire a 50 gt
         expire a 200 gt
         ttl a
         expire a 300 lt
         expire a 20 lt
         ttl a
         expire a 10 nx
         expire b 10 xx
         expire b 10 gt
         expire b 100 lt
         expire b 100 NX XX
         expire b 100 gt lt
         expire b 100 gt nx
         expire b 100 foo
         expire b x
         expire b x foo
         expire b 9223372036854775807
         expire b -9223372036854775808
         pexpire b 9223372036854775807
         pexpire b -9223372036854775808
         get b
         expireat c 9999999999
         expiretime c
         pexpiretime c
         pexpireat c 9999999999499
         expiretime c
         pexpireat c 9999999999500
         expiretime c
         persist c
         persist c
         persist none
         expiretime c
         pexpiretime none
         expireat c -1
         exists c
         ttl none
         pttl none
         pttl a x
         expire none 5 foo
         expire none 5
         del a a none
         unlink z y");
}

#[test]
fn invalid_commands_get_the_same_errors() {
    let Some(mut pair) = Pair::start() else { return };
    pair.script(
        "del
         foo bar baz
         get
         client foo",
    );
}

#[test]
fn connections() {
    let Some(mut pair) = Pair::start() else { return };
    pair.script(
        "ping
         ping hello
         ping a b
         echo x
         echo
         select 15
         set k v
         select 0
         get k
         select 16
         select -1
         select a
         hello 4
         hello x
         hello 2 foo
         hello 2 auth default
         hello 2 setname
         auth x
         auth default x
         auth nobody x
         auth a b c
         config
         config foo
         command foo
         cluster foo bar
         config get save
         config get nothing
         config set nothing 1
         config set save
         config set save '' nothing
         config set notify-keyspace-events KEA
         config get notify-keyspace-events
         config set notify-keyspace-events g$xlE
         config get notify-keyspace-events
         config set notify-keyspace-events ''
         config get notify-keyspace-events
         role
         command getkeys get a
         command getkeys mset a b c d
         command getkeys get
         command getkeys ping
         command getkeys nope
         command getkeysandflags set a b
         command getkeysandflags mget a b
         command list filterby module x
         command list filterby foo x
         command list foo
         command info nope get
         command list filterby pattern cluster|k*
         reset",
    );
}

#[test]
fn resp3() {
    let Some(mut pair) = Pair::start() else { return };
    pair.replies(&words("hello 3"));
    pair.script(
        "get none
         mget a b
         set k v nx
         set k w nx
         set k w get
         incrbyfloat f 1.5
         scan 0 match none*
         config get save
         config get nothing
         client list type master
         command info get exists nope
         command getkeysandflags set a b
         info nothing
         role
         flushall
         randomkey
         reset
         get none",
    );
}

#[test]
fn malformed_and_unusual_requests() {
    let Some(pair) = Pair::start() else { return };
    for bytes in [
        &b"ping\r\nping\n\r\n\n   \nping\r\n"[..],
        b"*1\r\n$4\r\nping\r\n*0\r\n*-1\r\n*1\r\n$4\r\nPING\r\n",
        b"*1\r\n$4\r\npingxxping\r\n",
        b"*01\r\n",
        b"*+1\r\n",
        b"* 1\r\n",
        b"*1 \r\n",
        b"*\r\n",
        b"*a\r\n",
        b"*2147483648\r\n",
        b"*99999999999999999999\r\n",
        b"*1\r\nXab\r\n",
        b"*1\r\n\r\n",
        b"*1\r\n$-1\r\n",
        b"*1\r\n$\r\n",
        b"*1\r\n$536870913\r\n",
        b"*1\r\n$4x\r\n",
        b"*2\r\n$3\r\nget\r\n$1\r\n",
        b"set a 'b c'\r\nget a\r\n",
        b"set a \"b\\x41\\n\\\"\"\r\nget a\r\n",
        b"set a b\"c d\"\r\nget a\r\n",
        b"set a \"\\xZZ\\q\"\r\nget a\r\n",
        b"set a 'it\\'s'\r\nget a\r\n",
        b"set a \"b\r\n",
        b"set a 'b'c\r\n",
        b"set a \"b\"c\r\n",
        b"ping\r\nset a 'b\r\nping\r\n",
        b"foo \xff\xfe\r\n",
        b"*2\r\n$3\r\nf\0o\r\n$5\r\nb\r\n\0x\r\n",
        b"post / HTTP/1.1\r\nping\r\n",
        b"Host: example\r\nping\r\n",
        b"quit\r\nping\r\n",
    ] {
        pair.same_stream(bytes);
    }
    let long = vec![b'x'; 70_000];
    pair.same_stream(&long);
    pair.same_stream(&[&b"*"[..], &long].concat());
    pair.same_stream(&[&b"*1\r\n$"[..], &long].concat());
    pair.same_stream(&request(&[&long[..200], &long[..100], &long[..100], b"x"]));
    pair.same_stream(&b"ping\r\n".repeat(5000));
}

const PATTERNS: &[&str] = &[
    "*",
    "a*",
    "?",
    "h?llo",
    "h[ae]llo",
    "h[^e]llo",
    "h[a-b]llo",
    "h[b-a]llo",
    "a\\*c",
    "[[]x]",
    "\\[x]",
    "[",
    "[^",
    "[a",
    "[]",
    "[]]",
    "k\\\\1",
    "**",
    "*l*o",
    "a[b",
    "[a-",
    "[^a-z]",
    "\\",
    "*\\",
    "a**c",
    "[\\]]",
    "[\\^]",
    "?*?*?",
];

#[test]
fn the_whole_keyspace() {
    let Some(mut pair) = Pair::start() else { return };
    pair.script(
        "dbsize
         randomkey
         keys *
         scan 0
         scan x
         scan -1x
         scan 18446744073709551616
         scan 0 count 0
         scan 0 count x
         scan 0 match
         scan 0 foo bar
         scan 0 count
         flushall now
         flushall sync async
         flushdb sync
         keys
         keys a b",
    );
    for key in ["a", "b", "abc", "a*c", "[x]", "a-b", "k\\1", "^", "hello", "hallo", "hxllo", "]"] {
        pair.same(&[b"set", key.as_bytes(), b"v"], "");
    }
    let sorted = |reply: &Reply| match reply {
        Reply::Array(keys) => {
            let mut keys: Vec<String> = keys.iter().map(|key| format!("{key:?}")).collect();
            keys.sort();
            keys
        }
        other => vec![format!("{other:?}")],
    };
    for pattern in PATTERNS {
        let [chickadee, redis] = pair.replies(&[b"keys", pattern.as_bytes()]);
        assert_eq!(sorted(&chickadee), sorted(&redis), "keys {pattern}");
        let scan: [&[u8]; 6] = [b"scan", b"0", b"match", pattern.as_bytes(), b"count", b"1000"];
        let [chickadee, redis] = pair.replies(&scan);
        let (Reply::Array(chickadee), Reply::Array(redis)) = (chickadee, redis) else {
            panic!("scan {pattern}")
        };
        assert_eq!(sorted(&chickadee[1]), sorted(&redis[1]), "scan {pattern}");
    }
    pair.script("dbsize\n select 1\n dbsize\n flushdb\n select 0\n dbsize\n flushall\n dbsize");
}

/// Client libraries route by the output of `COMMAND`: arities, flags, key positions and categories.
#[test]
fn the_command_table_matches_redis() {
    let Some(mut pair) = Pair::start() else { return };
    let specs = table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    // Redis has `SENTINEL` only when it runs as a sentinel.
    for spec in specs.filter(|spec| !spec.name.starts_with("sentinel")) {
        let [chickadee, redis] = pair.replies(&[b"command", b"info", spec.name.as_bytes()]);
        let (Reply::Array(chickadee), Reply::Array(redis)) = (chickadee, redis) else {
            panic!("{}", spec.name)
        };
        match (&chickadee[0], &redis[0]) {
            (_, Reply::Null | Reply::NullArray) => assert!(spec.since > "7.0", "{}", spec.name),
            (Reply::Array(chickadee), Reply::Array(redis)) => {
                // Since Redis 7.2, `ZRANK` and `ZREVRANK` take `WITHSCORE`, so their arity differs
                // from that in Redis 7.0 and is not compared.
                let is_longer = matches!(spec.name, "zrank" | "zrevrank");
                let from = if is_longer { 2 } else { 0 };
                assert_eq!(chickadee[from..8], redis[from..8], "{}", spec.name);
                let lacks_key_specs =
                    |parts: &[Reply]| matches!(&parts[8], Reply::Array(keys) if keys.is_empty());
                assert_eq!(lacks_key_specs(chickadee), lacks_key_specs(redis), "{}", spec.name);
            }
            _ => panic!("{}", spec.name),
        }
    }
}

const KEYS: [&str; 5] = ["a", "b", "c", "{t}1", ""];
const VALUES: [&str; 18] = [
    "",
    "0",
    "1",
    "-1",
    "10",
    "007",
    "text",
    "3.14",
    "1e10",
    "-0",
    "9223372036854775807",
    "0.1",
    "1e-7",
    "123456789.123456789",
    "-9223372036854775808",
    "1e300",
    "9007199254740993",
    " 1",
];
const TIMES: [&str; 8] = ["0", "-5", "100", "1000", "x", "9999999999", "99999999999999", "1"];
const OPTIONS: [&str; 9] = ["nx", "xx", "gt", "lt", "get", "keepttl", "persist", "ex", "foo"];
const COMMANDS: [&str; 35] = [
    "get",
    "set",
    "set",
    "set",
    "setex",
    "psetex",
    "setnx",
    "getset",
    "getdel",
    "getex",
    "append",
    "strlen",
    "getrange",
    "setrange",
    "incr",
    "decr",
    "incrby",
    "decrby",
    "incrbyfloat",
    "incrbyfloat",
    "mget",
    "mset",
    "msetnx",
    "del",
    "unlink",
    "exists",
    "touch",
    "type",
    "ttl",
    "expiretime",
    "pexpiretime",
    "expire",
    "expireat",
    "persist",
    "pttl",
];

/// Returns a random command whose arguments are often valid.
fn random_request(random: &mut SeededRng) -> Vec<&'static str> {
    let name = random.pick(&COMMANDS);
    let mut args = vec![name, random.pick(&KEYS)];
    match name {
        "set" => {
            args.push(random.pick(&VALUES));
            for _option in 0..random.next() % 3 {
                args.push(random.pick(&OPTIONS));
                if random.next().is_multiple_of(2) {
                    args.extend([random.pick(&["ex", "exat"]), random.pick(&TIMES)]);
                }
            }
        }
        "setex" => args.extend([random.pick(&TIMES), random.pick(&VALUES)]),
        "psetex" => args.extend([random.pick(&["0", "99999999999"]), random.pick(&VALUES)]),
        "getex" if random.next().is_multiple_of(2) => args.push(random.pick(&OPTIONS)),
        "getex" => args.extend([random.pick(&["ex", "exat"]), random.pick(&TIMES)]),
        "getrange" => args.extend([random.pick(&VALUES), random.pick(&VALUES)]),
        "setrange" => args.extend([random.pick(&["0", "3", "-1", "x"]), random.pick(&VALUES)]),
        "expire" | "expireat" => {
            args.push(random.pick(&TIMES));
            for _option in 0..random.next() % 3 {
                args.push(random.pick(&OPTIONS));
            }
        }
        "mset" | "msetnx" => {
            args.extend([random.pick(&VALUES), random.pick(&KEYS), random.pick(&VALUES)]);
        }
        "mget" | "del" | "exists" | "touch" | "unlink" => args.push(random.pick(&KEYS)),
        "append" | "setnx" | "getset" | "incrby" | "decrby" | "incrbyfloat" => {
            args.push(random.pick(&VALUES));
        }
        _ => {}
    }
    args
}

/// Thousands of random commands on a few keys. A mismatch is reported with its seed.
#[test]
fn random_commands() {
    in_each_mode(Server::Redis7, |pair| {
        let seed =
            std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20_250_801);
        let mut random = SeededRng(seed);
        for step in (0..6000).step_by(BATCH) {
            let commands = [(); BATCH]
                .map(|()| random_request(&mut random).into_iter().map(str::as_bytes).collect());
            pair.same_together(&commands, &format!("SEED={seed} step {step}: "));
        }
    });
}
