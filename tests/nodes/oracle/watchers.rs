//! Watches the keys of the compared commands, and checks that both servers abort the same
//! transactions.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use chickadee_base::resp::Reply;

use super::{Side, decode, request};

/// The most keys that are watched at once, each on its own connections.
const KEYS_MAX: usize = 4;
/// The TTL in milliseconds below which a key could expire at one server only.
const TTL_MIN: i64 = 20_000;

pub(super) struct Watchers {
    connections: [[Side; 2]; KEYS_MAX],
    /// The watched keys; `None` for one that is about to expire.
    keys: Vec<Option<Vec<u8>>>,
}

impl Watchers {
    pub(super) fn connect(addresses: [SocketAddr; 2]) -> Self {
        Self {
            connections: [addresses; KEYS_MAX].map(|it| it.map(Side::connect)),
            keys: Vec::new(),
        }
    }

    pub(super) fn watch(&mut self, keys: BTreeSet<Vec<u8>>) {
        for (key, sides) in keys.into_iter().zip(&mut self.connections) {
            let sent = [request(&[b"pttl", &key]), request(&[b"watch", &key])].concat();
            let ttls = sides.each_mut().map(|side| decode(&side.ask(&sent, 2)));
            let lasts = !ttls.iter().any(|ttl| matches!(ttl, Reply::Integer(0..TTL_MIN)));
            self.keys.push(lasts.then_some(key));
        }
    }

    /// Ends the watches after `commands` have run.
    pub(super) fn compare(&mut self, commands: &[&[&[u8]]]) {
        let sent = [request(&[b"multi"]), request(&[b"exec"])].concat();
        for (key, sides) in self.keys.drain(..).zip(&mut self.connections) {
            let [chickadee, redis] = sides.each_mut().map(|side| side.ask(&sent, 2));
            if let Some(key) = key.filter(|key| !commands.iter().any(|args| may_differ(args, key)))
            {
                let lines: Vec<_> = commands.iter().map(|args| args.join(&b' ')).collect();
                assert!(
                    chickadee == redis,
                    "watch {}; {}\nredis: {}",
                    key.escape_ascii(),
                    lines.join(&b';').escape_ascii(),
                    redis.escape_ascii()
                );
            }
        }
    }
}

/// Returns whether a command may have a different effect on the watch of a key.
fn may_differ(args: &[&[u8]], key: &[u8]) -> bool {
    let has = |word: &[u8]| args.iter().any(|arg| arg.eq_ignore_ascii_case(word));
    let differs = match args[0] {
        // The manual lists these two.
        b"pfcount" => true,
        b"bitfield" => has(b"fail"),
        // Redis 7.0 counts a past expiry of a missing key. `sessions` compares that with Redis 8.
        b"set" => has(b"exat") || has(b"pxat"),
        _ => false,
    };
    differs && args.get(1).is_some_and(|name| key.ends_with(name))
}
