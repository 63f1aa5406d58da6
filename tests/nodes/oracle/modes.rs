//! Runs a case on data in each of the three ways in which a node executes commands.
//!
//! The keyspace of a slot and the write buffer of a transaction each implement expiry, overwriting
//! and removal, so each is compared with Redis. Both servers get the same requests in every mode.
//! The node's count of transactions under key locks shows that a mode has reached its keyspace.

use std::collections::BTreeSet;
use std::rc::Rc;

use chickadee_base::resp::Reply;
use chickadee_command::{CommandSpec, Runs, table};

use super::embedded::EmbeddedNode;
use super::watchers::Watchers;
use super::{Oracle, Pair, Side, assert_same, commands_of, request};
use crate::support::servers::Server;

/// A command whose keys are in two slots. It makes its transaction run on a write buffer.
const SPREAD: &[&[u8]] = &[b"exists", b"{a}unused", b"{b}unused"];

/// The hash tag of [`Mode::OneSlot`].
const TAG: &[u8] = b"{slot}";

/// The number of random commands that share a pipeline or a transaction.
pub(super) const BATCH: usize = 5;

/// How commands with keys are sent. Other commands are always sent directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// As they are written.
    Direct,
    /// In a `MULTI`, with the same hash tag before every key.
    OneSlot,
    /// In a `MULTI` over several slots.
    Buffered,
}

/// Runs `case` once in each mode, on a new node and a new `server`.
pub(super) fn in_each_mode(server: Server, case: impl Fn(&mut Pair)) {
    for mode in [Mode::Direct, Mode::OneSlot, Mode::Buffered] {
        let Some(oracle) = Oracle::of(server, None) else { return };
        let node = Rc::new(EmbeddedNode::start(None));
        let mut pair =
            Pair { mode, ..Pair::of(node.address(), Box::new(Rc::clone(&node)), oracle) };
        pair.watchers = Some(Watchers::connect(pair.addresses));
        case(&mut pair);
        let on_write_buffers = match mode {
            Mode::Direct => continue,
            Mode::OneSlot => 0,
            Mode::Buffered => pair.transactions,
        };
        assert!(pair.transactions > 0, "the case has no command with keys");
        assert_eq!(
            node.locked_transactions(),
            on_write_buffers,
            "{mode:?}: transactions on a write buffer"
        );
    }
}

/// Compares the replies to the lines in each mode: one by one under RESP2, then together, and then
/// one by one under RESP3.
pub(super) fn run(lines: &str) {
    run_with(Server::Redis7, lines);
}

/// Like [`run`], but compares with `server`. Use it for replies that have changed since Redis 7.0.
pub(super) fn run_with(server: Server, lines: &str) {
    in_each_mode(server, |pair| {
        pair.script(lines);
        pair.script("flushall");
        pair.together(lines);
        pair.script("flushall");
        pair.replies(&[b"hello", b"3"]);
        pair.script(lines);
    });
}

impl Pair {
    /// Like [`Self::script`], but consecutive commands with keys share one pipeline or transaction.
    /// On a write buffer, they then read writes that are not stored yet.
    pub(super) fn together(&mut self, lines: &str) {
        self.same_together(&commands_of(lines).collect::<Vec<_>>(), "");
    }

    /// Like [`Self::together`], for commands that are split into their arguments.
    pub(super) fn same_together(&mut self, commands: &[Vec<&[u8]>], story: &str) {
        let commands: Vec<_> = commands.iter().map(Vec::as_slice).collect();
        let story = format!("{:?}, together: {story}", self.mode);
        for batch in commands.chunk_by(|a, b| data_spec(a).is_some() && data_spec(b).is_some()) {
            for (args, replies) in batch.iter().zip(self.exchange(batch)) {
                assert_same(args, &replies, &story);
            }
        }
    }

    /// Sends commands in this pair's mode. Returns the raw replies of Chickadee and Redis to each.
    pub(super) fn exchange(&mut self, commands: &[&[&[u8]]]) -> Vec<[Vec<u8>; 2]> {
        let is_direct =
            self.mode == Mode::Direct || commands.iter().any(|args| data_spec(args).is_none());
        let mode = if is_direct { Mode::Direct } else { self.mode };
        let encode = if mode == Mode::OneSlot { tagged_request } else { request };
        let spread = (mode == Mode::Buffered).then_some(SPREAD);
        let requests: Vec<_> = commands.iter().copied().chain(spread).map(encode).collect();
        self.transactions += usize::from(!is_direct);
        if let Some(watchers) = &mut self.watchers {
            watchers.watch(keys_of(commands, mode));
        }
        let [chickadee, redis] = [&mut self.chickadee, &mut self.redis].map(|side| {
            if is_direct {
                split(&side.ask(&requests.concat(), requests.len()))
            } else {
                transact(side, &requests)
            }
        });
        if let Some(watchers) = &mut self.watchers {
            watchers.compare(commands);
        }
        chickadee.into_iter().zip(redis).take(commands.len()).map(Into::into).collect()
    }
}

/// Returns the keys of commands, as they are sent in a mode.
fn keys_of(commands: &[&[&[u8]]], mode: Mode) -> BTreeSet<Vec<u8>> {
    let tag = if mode == Mode::OneSlot { TAG } else { b"" };
    let mut keys = BTreeSet::new();
    for args in commands {
        let positions = data_spec(args).into_iter().flat_map(|spec| key_positions(spec, args));
        keys.extend(positions.map(|position| [tag, args[position]].concat()));
    }
    keys
}

/// Runs the requests in a `MULTI`, which must not be aborted, and returns their raw replies.
fn transact(side: &mut Side, requests: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let count = requests.len();
    let sent = [request(&[b"multi"]), requests.concat(), request(&[b"exec"])].concat();
    let received = side.ask(&sent, count + 2);
    let head = format!("+OK\r\n{}*{count}\r\n", "+QUEUED\r\n".repeat(count));
    let Some(replies) = received.strip_prefix(head.as_bytes()) else {
        panic!("{}\nwas answered with {}", sent.escape_ascii(), received.escape_ascii())
    };
    split(replies)
}

fn split(mut replies: &[u8]) -> Vec<Vec<u8>> {
    let next = || {
        let (_, length) = Reply::decode(replies).unwrap()?;
        replies.split_off(..length).map(<[u8]>::to_vec)
    };
    std::iter::from_fn(next).collect()
}

/// Returns the spec of a command on data, unless its number of arguments would abort a `MULTI`.
fn data_spec(args: &[&[u8]]) -> Option<&'static CommandSpec> {
    let find = |specs: &'static [CommandSpec], name: &[u8]| {
        specs.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
    };
    let mut spec = find(table::ROWS, args[0])?;
    if !spec.subcommands.is_empty() {
        spec = find(spec.subcommands, &args.get(..2)?.join(&b'|'))?;
    }
    let is_on_data = matches!(spec.runs, Runs::Slot | Runs::FanOut(_) | Runs::Script);
    (is_on_data && spec.accepts(args.len()) && !key_positions(spec, args).is_empty())
        .then_some(spec)
}

/// Encodes a command on data, with the same hash tag before each of its keys.
fn tagged_request(args: &[&[u8]]) -> Vec<u8> {
    let mut tagged: Vec<Vec<u8>> = args.iter().map(|arg| arg.to_vec()).collect();
    for position in key_positions(data_spec(args).unwrap(), args) {
        tagged[position] = [TAG, args[position]].concat();
    }
    request(&tagged.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

fn key_positions(spec: &CommandSpec, args: &[&[u8]]) -> Vec<usize> {
    let keys = &spec.keys;
    let after = |word: &[u8]| Some(args.iter().position(|arg| arg.eq_ignore_ascii_case(word))? + 1);
    let mut positions = Vec::new();
    if keys.first > 0 {
        let distance = usize::from(keys.last.unsigned_abs());
        let last = if keys.last < 0 { args.len() - distance } else { distance };
        positions.extend((usize::from(keys.first)..=last).step_by(keys.step.into()));
    }
    if keys.counted_at > 0 {
        let at = usize::from(keys.counted_at);
        let count = String::from_utf8_lossy(args[at]).parse().unwrap_or(0);
        let step = usize::from(keys.step).max(1);
        if count <= (args.len() - at - 1) / step {
            positions.extend((at + 1..).step_by(step).take(count));
        }
    }
    if let Some(first) = first_stream(args).filter(|_| keys.streams_from > 0)
        && (args.len() - first).is_multiple_of(2)
    {
        positions.extend(first..first.midpoint(args.len()));
    }
    if matches!(spec.name, "sort" | "georadius" | "georadiusbymember") {
        let target = after(b"store").or_else(|| after(b"storedist"));
        positions.extend(target.filter(|position| *position < args.len()));
    }
    positions
}

/// Returns the position after the word `streams`, if only valid options precede it.
fn first_stream(args: &[&[u8]]) -> Option<usize> {
    let mut at = 1;
    loop {
        at += match *args.get(at)? {
            b"streams" => return Some(at + 1),
            b"noack" => 1,
            b"block" | b"count" => 2,
            b"group" => 3,
            _ => return None,
        };
    }
}
