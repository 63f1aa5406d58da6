//! Records the requests that a connection has in flight, and tells `wait` whether another one
//! conflicts with them.
//!
//! The barrier orders *references*. Applications write a value and then add its id to a queue
//! or an index, in one pipeline. The two keys may have different primaries, so another client could
//! find the id before the value exists. A write to a list, set, sorted set or stream therefore
//! waits for the writes in flight if one of its arguments ends in the same id as a key of theirs.
//!
//! A deletion may release a lock, so it follows all earlier writes. A push follows earlier
//! deletions. Both are held for a later wave (see [`Waves`]), and the requests behind them go on.
//! A program counts as a deletion.
//!
//! # Decision: pipelined writes to different slots run in parallel
//!
//! Only references, deletions and pushes wait. Without the first, items of Symfony's cache would
//! survive the invalidation of their tag. The price is a round trip for each reference.
//!
//! *Rejected:* a total order by default. With `client.ordered_writes`, every write gets a wave of
//! its own, so a pipeline of writes runs as a transaction.

use chickadee_base::limits::LANE_PAYLOAD_MAX;
use chickadee_base::resp::Args;
use chickadee_base::types::WallMillis;
use chickadee_cluster::{WavePosition, Waves};
use chickadee_command::deletion::{Deletes, WriteOrder, is_rewritten};
use chickadee_command::pubsub::is_message;
use chickadee_command::table::parse::{keys, only_key};
use chickadee_command::table::spec::Group;
use chickadee_command::{CommandSpec, Flags, Id, Runs};
use xxhash_rust::xxh3::xxh3_64;

use crate::backend::RequestClass;
use crate::connection::requests::ParsedRequest;
use crate::session::Session;
use crate::stats::Route;

/// Bytes at the end of a key or an argument that are searched for its id.
const ID_BYTES_MAX: usize = 24;
/// The most arguments of a write that are compared with the keys in flight. A write with more
/// arguments is assumed to refer to those keys.
const COMPARED_ARGS_MAX: usize = 64;

/// The arguments of a `SET` with all its options.
const SET_ARGS_MAX: usize = 8;

/// The most consecutive commands on keys that join a backlog. Further ones are cheaper in bundles.
const BACKLOG_COMMANDS_MAX: usize = 16;

/// The strictest order among the requests in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum InFlight {
    /// Only commands, or nothing.
    #[default]
    Commands,
    /// A backlog, with this many commands since its last program or message.
    Backlog(usize),
    /// A request for which all later ones on keys wait.
    Global,
}

/// The requests that have started since the connection last awaited all replies.
#[derive(Debug, Default)]
pub(super) struct Barrier {
    /// Whether any other field may differ from its default.
    is_used: bool,
    in_flight: InFlight,
    /// Whether a proxied read of several keys, which may span slots, has started. Such a read runs
    /// again if it conflicts with a transaction, and the second run must not see a later write of
    /// the same connection.
    has_spread_read: bool,
    /// Whether a local write to a leased slot has started. References, deletions and messages
    /// wait for it.
    has_leased_write: bool,
    /// The hashed ids (see `hashed_id`) of the keys that writes in flight change.
    written_ids: Vec<u64>,
    /// The hash of the key with the last of those ids, if that key is an index.
    last_index: Option<u64>,
    waves: Waves,
}

impl Barrier {
    /// Starts over, because the connection awaits all replies.
    #[inline]
    pub(super) fn forget_requests(&mut self) {
        if self.is_used {
            *self = Self { waves: Waves::new(self.order()), ..Self::default() };
        }
    }

    pub(super) const fn order(&self) -> WriteOrder {
        self.waves.order()
    }

    pub(super) const fn set_order(&mut self, order: WriteOrder) {
        self.waves.set_order(order);
    }

    /// Records that a request has started.
    #[inline]
    pub(super) fn record(
        &mut self,
        spec: &CommandSpec,
        class: RequestClass,
        args: &[&[u8]],
        route: Route,
        position: WavePosition,
    ) {
        let is_plain = matches!(class, RequestClass::Command | RequestClass::Immediate);
        if !is_plain
            || route == Route::Proxied
            || position.wave > 0
            || self.in_flight != InFlight::Commands
        {
            self.record_in_flight(spec, class, args, route, position);
        }
    }

    #[inline(never)]
    fn record_in_flight(
        &mut self,
        spec: &CommandSpec,
        class: RequestClass,
        args: &[&[u8]],
        route: Route,
        position: WavePosition,
    ) {
        self.is_used = true;
        if position.wave > 0 {
            self.waves.record_held(spec, args, position.wave);
        }
        match (class, &mut self.in_flight) {
            (RequestClass::Global | RequestClass::Subscription, _) | (_, InFlight::Global) => {
                self.in_flight = InFlight::Global;
            }
            (RequestClass::Program | RequestClass::Message, _) => {
                self.in_flight = InFlight::Backlog(0);
                return;
            }
            (RequestClass::Command | RequestClass::Immediate, InFlight::Backlog(count)) => {
                *count += 1;
            }
            (RequestClass::Command | RequestClass::Immediate, InFlight::Commands) => {}
        }
        self.has_spread_read |= matches!(spec.runs, Runs::FanOut(_))
            && !spec.is_write()
            && args.len() > 2
            && matches!(route, Route::Proxied);
        if matches!(route, Route::Proxied) && spec.is_write() {
            self.record_ids(spec, args);
            self.waves.record_write(spec, args, position);
        }
    }

    #[inline]
    fn record_ids(&mut self, spec: &CommandSpec, args: &[&[u8]]) {
        let only = only_key(spec, args);
        let index = only.filter(|_| is_index(spec)).map(xxh3_64);
        if index.is_none() || index != self.last_index {
            match only {
                Some(key) => self.written_ids.push(hashed_id(key)),
                None => self.written_ids.extend(keys(spec, args).map(hashed_id)),
            }
            self.last_index = index;
        }
    }

    /// Makes later requests wait for an `EXEC` that loads or removes scripts. In a backlog
    /// they would look up their scripts too early.
    #[inline]
    pub(super) fn record_queued(&mut self, spec: &CommandSpec, session: &Session) {
        let mut queued = session.queue.iter().flat_map(|queue| &queue.commands);
        if spec.id == Id::Exec
            && queued.any(|(spec, _)| spec.runs == Runs::Nodes && !is_message(spec))
        {
            self.is_used = true;
            self.in_flight = InFlight::Global;
        }
    }

    /// Records whether readers at a replica may miss a request's write until it is acknowledged.
    #[inline]
    pub(super) fn record_lease(
        &mut self,
        spec: &CommandSpec,
        args: &[&[u8]],
        position: WavePosition,
        is_leased: bool,
    ) {
        if is_leased && (spec.is_write() || spec.runs == Runs::Script) {
            self.is_used = true;
            self.has_leased_write = true;
            self.record_ids(spec, args);
            self.waves.record_write(spec, args, position);
        }
    }

    /// Returns whether a command may add or remove a reference to a key that a write in flight
    /// changes, judging by the ids in which its arguments end. `args` returns all arguments of the
    /// command, the name included.
    #[inline]
    fn is_reference<'a, A: Iterator<Item = &'a [u8]>>(
        &self,
        spec: &CommandSpec,
        args: impl FnOnce() -> A,
    ) -> bool {
        if !is_index(spec) || !spec.is_write() {
            return false;
        }
        let mut args = args();
        // Writes to one key are ordered anyway.
        let is_same_key = args
            .nth(1)
            .is_some_and(|key| spec.keys.first == 1 && self.last_index == Some(xxh3_64(key)));
        let ids = &self.written_ids[..self.written_ids.len() - usize::from(is_same_key)];
        let refers =
            |(position, arg)| position >= COMPARED_ARGS_MAX || ids.contains(&hashed_id(arg));
        // The destination of a move is a key, and no reference.
        !ids.is_empty() && (2..).zip(args).skip(usize::from(spec.keys.last == 2)).any(refers)
    }

    /// Returns the position of the first of `requests` among the waves.
    #[inline]
    pub(super) fn position(
        &self,
        requests: &[ParsedRequest],
        class: RequestClass,
        input: &[u8],
        now: WallMillis,
    ) -> WavePosition {
        match requests[0].spec {
            Some(spec) if class == RequestClass::Command && !self.waves.is_first(spec) => {
                self.position_by_keys(spec, requests, input, now)
            }
            _ => WavePosition::FIRST,
        }
    }

    #[inline(never)]
    fn position_by_keys(
        &self,
        spec: &CommandSpec,
        requests: &[ParsedRequest],
        input: &[u8],
        now: WallMillis,
    ) -> WavePosition {
        let args: Args<'_> = requests[0].args(input).collect();
        let mut deletes = Deletes::of(spec, &args, now);
        if deletes != Deletes::Nothing
            && let Some(next) = requests.get(1)
            && let Some(next_spec) = next.spec
            && is_rewritten(
                spec,
                &args,
                next_spec,
                &next.args(input).take(SET_ARGS_MAX).collect::<Args<'_>>(),
            )
        {
            deletes = Deletes::Nothing;
        }
        self.waves.position(spec, &args, deletes)
    }

    /// Returns whether a command of a later wave can be held. A large one is not worth its copy.
    pub(super) fn can_hold(&self, request: &ParsedRequest) -> bool {
        self.has_only_commands()
            && request.range.len() <= LANE_PAYLOAD_MAX
            && request.spec.is_some_and(|spec| !spec.flags.has(Flags::BLOCKING))
    }

    /// Returns whether a request could show another client that a leased write is unfinished.
    fn may_reveal<'a, A: Iterator<Item = &'a [u8]>>(
        &self,
        spec: &CommandSpec,
        class: RequestClass,
        args: impl FnOnce() -> A,
    ) -> bool {
        match class {
            RequestClass::Command => self.is_reference(spec, args),
            RequestClass::Program if spec.runs == Runs::Script => {
                self.waves.position(spec, &args().collect::<Args<'_>>(), Deletes::Keys).wave > 0
            }
            _ => true,
        }
    }

    /// Returns whether a request must not run before the earlier ones have finished.
    /// `awaits_replies` says whether any reply is deferred.
    #[inline]
    pub(super) fn conflicts_with<'a, A: Iterator<Item = &'a [u8]>>(
        &self,
        spec: &CommandSpec,
        class: RequestClass,
        args: impl FnOnce() -> A,
        awaits_replies: bool,
    ) -> bool {
        match class {
            _ if !awaits_replies => self.has_leased_write && self.may_reveal(spec, class, args),
            RequestClass::Command => {
                self.has_spread_read && spec.is_write() || self.is_reference(spec, args)
            }
            _ => class == RequestClass::Global,
        }
    }

    /// Returns whether no program, message or global request is in flight.
    pub(super) fn has_only_commands(&self) -> bool {
        self.in_flight == InFlight::Commands
    }

    /// Returns whether a backlog is in flight, and a request of this class may join it.
    pub(super) fn admits_to_backlog(&self, class: RequestClass) -> bool {
        let InFlight::Backlog(commands) = self.in_flight else { return false };
        !self.has_leased_write
            && (class != RequestClass::Command || commands < BACKLOG_COMMANDS_MAX)
    }
}

/// Returns whether a command works on an *index*: a type whose elements may refer to keys.
const fn is_index(spec: &CommandSpec) -> bool {
    matches!(spec.group, Group::List | Group::Set | Group::SortedSet | Group::Geo | Group::Stream)
}

/// Returns the hash of the last run of letters and digits in `name`. For both `job:17` and `17`,
/// that run is `17`.
fn hashed_id(name: &[u8]) -> u64 {
    let end = &name[name.len().saturating_sub(ID_BYTES_MAX)..];
    let mut runs = end.rsplit(|byte| !byte.is_ascii_alphanumeric());
    xxh3_64(runs.find(|run| !run.is_empty()).unwrap_or(end))
}

#[cfg(test)]
mod tests {
    use chickadee_command::table::parse::resolve;

    use super::*;

    fn follows(first: &str, route: Route, second: &str) -> bool {
        let [first, second] =
            [first, second].map(|line| line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let mut barrier = Barrier::default();
        barrier.record(
            resolve(&first).unwrap(),
            RequestClass::Command,
            &first,
            route,
            WavePosition::FIRST,
        );
        barrier.is_reference(resolve(&second).unwrap(), || second.iter().copied())
    }

    #[test]
    fn a_reference_waits_for_the_write_of_its_key() {
        let many = format!("sadd tag{}", " other".repeat(COMPARED_ARGS_MAX));
        for (first, second) in [
            ("setex app:item-7 60 v", "sadd tag app:item-7"),
            ("hset job:17 state new", "rpush queue 17"),
            ("mset a 1 doc:{9f2c} 2", "zadd recent 5 9f2c"),
            ("set order:4 v", "xadd orders * id 4"),
            ("del user:8", "srem users 8"),
            ("sadd tags:17 a", "rpush user:17 17"),
            ("set job:3 v", "smove new done 3"),
            ("set item v", &many),
        ] {
            assert!(follows(first, Route::Proxied, second), "{first}; {second}");
            assert!(!follows(first, Route::Local, second), "{first}; {second}");
        }
    }

    #[test]
    fn a_reference_waits_for_a_local_write_to_a_leased_slot() {
        let set: [&[u8]; 3] = [b"set", b"job:17", b"v"];
        let push: [&[u8]; 3] = [b"rpush", b"queue", b"17"];
        let mut barrier = Barrier::default();
        barrier.record_lease(resolve(&set).unwrap(), &set, WavePosition::FIRST, true);
        assert!(barrier.is_reference(resolve(&push).unwrap(), || push.into_iter()));
    }

    #[test]
    fn a_script_waits_for_a_leased_write_to_another_slot() {
        let script = |key: &'static str| ["eval", "", "1", key].map(str::as_bytes);
        let spec = Id::Eval.spec();
        let mut barrier = Barrier::default();
        barrier.record_lease(spec, &script("value"), WavePosition::FIRST, true);
        let waits = |key| {
            barrier.conflicts_with(spec, RequestClass::Program, || script(key).into_iter(), false)
        };
        assert_eq!(["lock", "{value}lock"].map(waits), [true, false]);
    }

    #[test]
    fn unrelated_commands_stay_parallel() {
        for (first, second) in [
            ("set job:17 v", "rpush queue 7"),
            ("set job:17 v", "set other 17"),
            ("set job:17 v", "sismember jobs 17"),
            ("get job:17", "rpush queue 17"),
            ("rpush queue a", "rpush queue b"),
            ("rpoplpush {q}wait {q}active", "rpoplpush {q}wait {q}active"),
            ("zadd user:7 7 a", "zadd user:7 7 b"),
        ] {
            assert!(!follows(first, Route::Proxied, second), "{first}; {second}");
        }
    }
}
