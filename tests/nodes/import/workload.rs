//! Data of all types, and writes of all kinds, for the server that a test imports from.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use super::real_server::run;
use crate::support::resp::Client;
use crate::support::servers::Server;
use crate::support::{pause, wait_for};

/// A script that stores values too large for an import to send in one piece, and some strings.
/// Servers without field expiry skip `HPEXPIRE`.
const LARGE_VALUES: &str = "
    local filler = string.rep('x', 300)
    for n = 1, 2000 do
        redis.call('RPUSH', 'large:list', n .. filler)
        redis.call('SADD', 'large:set', n .. filler)
        redis.call('ZADD', 'large:sorted', n / 7, n .. filler)
        redis.call('HSET', 'large:hash', n, filler)
        if n % 100 == 0 then redis.pcall('HPEXPIRE', 'large:hash', 3600000 + n, 'FIELDS', 1, n) end
    end
    for n = 1, 150 do redis.call('XADD', 'large:stream', n .. '-1', 'f', string.rep(filler, 100)) end
    for n = 1, 500 do redis.call('SET', 'string:' .. n, n, 'EX', 3600 + n) end
    redis.call('SET', 'binary\\0\\255', '\\r\\n\\0')
";

const OTHER_VALUES: &str = "ZADD large:sorted -inf low inf high 1e300 huge; EXPIRE large:list 3600;
    XGROUP CREATE large:stream g 0; XREADGROUP GROUP g c COUNT 5 STREAMS large:stream >;
    XGROUP CREATECONSUMER large:stream g idle; XDEL large:stream 150-1;
    XGROUP CREATE stream g 0 MKSTREAM; XADD stream * a 1; XADD stream * a 2;
    XREADGROUP GROUP g c STREAMS stream >; XTRIM stream MAXLEN 1;
    HSET hash a 1 b 2; SADD numbers 1 2 3; SADD set a b; ZADD sorted 1.5 a; RPUSH list a b c;
    EXPIRE hash 3600; PFADD hll a b c; GEOADD places 13.4 52.5 berlin; SETBIT bits 77 1;
    SELECT 15; SET last database; SELECT 0";

/// The commands that a `Writer` repeats. One pass over them is a *round*, and `#` stands for the
/// number of the round.
const WRITES: &str = "INCR counter; INCRBYFLOAT float 0.1; APPEND text #; SET string:# new EX 3600;
    SET fresh:# a; EXPIRE fresh:# 3600; EXPIRE fresh:# 7200 GT; GETEX string:# PERSIST;
    MSET one # two #; RENAME one renamed; COPY two copied DB 3 REPLACE; SET moved:# a; MOVE moved:# 4;
    SETRANGE range 3 #; SETBIT bits # 1; BITOP XOR xor bits text; BITFIELD fields INCRBY u8 0 1;
    PFADD hll #; PFMERGE hlls hll; RPUSH list # #; RPOPLPUSH list done; LPOP large:list;
    LMPOP 1 done LEFT; RPUSH done a; SORT list ALPHA STORE ordered; SORT numbers BY string:* ALPHA STORE by;
    SADD set # x# y#; SPOP set; SMOVE set other y#; SUNIONSTORE union set other;
    ZINCRBY sorted 0.25 m#; ZADD sorted # z#; ZPOPMIN sorted; ZUNIONSTORE sums 2 sorted set;
    GEOADD places 2.3 48.8 paris#; HINCRBY hash n 2; HINCRBYFLOAT hash f 0.5; HSET large:hash new# a;
    XADD stream MAXLEN ~ 500 * n #; XADD stream * m #; XREADGROUP GROUP g c# COUNT 1 STREAMS stream >;
    XAUTOCLAIM stream g thief 0 0 COUNT 1; XADD large:stream * n #; XACK large:stream g #-1;
    MULTI; INCR in:multi; SELECT 2; INCR in:multi; SELECT 0; EXEC; PUBLISH channel #;
    EVAL redis.call('INCR','in:script') 0; DEL two; SELECT 5; SET flushed:# a; FLUSHDB; SELECT 0";

const FIELD_WRITES: &str = "HSET timed a# 1 b# 2; HEXPIRE timed 3600 FIELDS 2 a# b#;
    HPERSIST timed FIELDS 1 a#; HSETEX timed EX 3600 FIELDS 1 c# 3; HGETEX timed EX 7200 FIELDS 1 c#;
    HINCRBYFLOAT timed c# 1.5; HGETDEL timed FIELDS 1 b#; MSETEX 2 first # second # EX 3600";

/// These include commands that Chickadee does not have.
const REDIS_8_WRITES: &str = "INCREX limited; XADD trimmed #-1 a 1; XDELEX trimmed IDS 1 #-1;
    SET conditional #; SET conditional x IFEQ #; BITOP DIFF diff bits text;
    XGROUP CREATE nacked g# $ MKSTREAM; XADD nacked #-1 a 1; XREADGROUP GROUP g# c STREAMS nacked >;
    XNACK nacked g# FAIL IDS 1 #-1; XCLAIM nacked g# c 0 #-1; XGROUP DESTROY nacked g#";

/// A writer slows down over time: for every this many writes, it adds one call of `pause` between
/// its rounds. An import on a loaded machine could not catch up with a constant rate.
const WRITES_PER_PAUSE: usize = 1500;

pub(crate) fn library(name: &str) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)")
}

/// Stores values of all types, large and small, and a function library.
pub(crate) fn fill(client: &mut Client) {
    for command in [["EVAL", LARGE_VALUES, "0"], ["FUNCTION", "LOAD", &library("early")]] {
        let reply = client.run(&command);
        assert!(!reply.is_error(), "{reply:?}");
    }
    run(client, OTHER_VALUES);
}

/// A thread that writes to a server until it is stopped.
pub(crate) struct Writer {
    rounds: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// Starts rounds of all writes that the server knows.
    pub(crate) fn start(server: Server, address: SocketAddr) -> Self {
        let parts = match server {
            Server::Redis7 => &[WRITES][..],
            Server::Redis8 => &[WRITES, FIELD_WRITES, REDIS_8_WRITES],
            Server::Valkey => &[WRITES, FIELD_WRITES],
        };
        Self::repeat(address, parts.join(";"))
    }

    /// Starts rounds of the given commands.
    pub(crate) fn repeat(address: SocketAddr, commands: String) -> Self {
        let rounds = Arc::new(AtomicU64::new(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let rounds = Arc::clone(&rounds);
            let is_stopped = Arc::clone(&is_stopped);
            move || {
                let mut client = Client::connect(address);
                let mut written = 0;
                while !is_stopped.load(Ordering::Relaxed) {
                    let round = rounds.fetch_add(1, Ordering::Relaxed) + 1;
                    run(&mut client, &commands.replace('#', &round.to_string()));
                    written += commands.split(';').count();
                    for _ in 0..=written / WRITES_PER_PAUSE {
                        pause();
                    }
                }
            }
        });
        Self { rounds, is_stopped, thread }
    }

    /// Waits for this many further rounds.
    pub(crate) fn wait_rounds(&self, count: u64) {
        let goal = self.rounds.load(Ordering::Relaxed) + count;
        wait_for("the writer has made its rounds", || {
            assert!(!self.thread.is_finished(), "the writer has failed");
            (self.rounds.load(Ordering::Relaxed) > goal).then_some(())
        });
    }

    pub(crate) fn stop(self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
    }
}
