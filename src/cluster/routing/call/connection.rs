//! The state that a connection shares with its commands in flight: their order, the copies that may
//! answer a read, the signals of a blocking command, and waits for the slow log.
//!
//! The library exports the type as `CommandOrder`, and has it in fields named `order`.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::types::Slot;

use chickadee_command::{CommandSpec, Id};
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use super::backlog::Backlog;

use super::ordering::{CommandOrder, OrderGuard, Route};

use crate::limits::{WAVE_COMMANDS_MAX, WAVE_COMMANDS_MIN};

/// The copies that may answer a connection's read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadScope {
    /// Only the primary. This is the default.
    Primary,
    /// Any copy, and no command follows the read.
    Single,
    /// Any copy, and other commands may follow.
    Pipelined,
}

/// The order that a command keeps with the others of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pipelining {
    /// No other command is in flight with it. This is the default.
    None,
    /// The commands on one slot take effect in order.
    BySlot,
    /// All commands take effect in order.
    Ordered,
}

/// The number of pipelined reads without two commands on one slot, after which a connection is
/// expected to continue like that.
const UNCHAINED_READS_MIN: u8 = 64;

/// The unit in which partial replies are counted. Small ones thus cost no atomic operation.
const PARTIAL_REPLY_STEP: usize = 8 * 1024;
/// The size of a connection's partial replies from which its waiting commands do not start.
const PARTIAL_REPLIES_MAX: usize = 256 * 1024;

/// The state that a connection shares with its commands in flight.
#[derive(Debug, Default)]
pub struct ConnectionState {
    pub(crate) commands: CommandOrder,
    pub(crate) backlog: Backlog,

    /// The [`ReadScope`] of the current command.
    read_scope: AtomicU8,
    /// The [`Pipelining`] of the current command.
    pipelining: AtomicU8,
    /// The weight of the connection's batch, or 0 if it has none.
    batch_weight: AtomicUsize,
    /// The number of times that cuts have halved the length of a wave.
    wave_halvings: AtomicU8,
    /// The number of reads since a command last followed another one on its slot.
    unchained_reads: AtomicU8,
    /// Whether a blocking command has found no data and is blocked.
    is_blocked: AtomicBool,
    /// Whether the blocked command has been asked to end.
    unblock_requested: AtomicBool,
    /// Whether the caller of the blocking command has gone, or has lost the right to it.
    is_withdrawn: AtomicBool,
    /// Whether waiting commands must not start, because the client has too many unread replies.
    is_throttled: AtomicBool,
    /// The sum of the [`PartialReply`] counts.
    partial_bytes: AtomicUsize,
    changed: Notify,
    /// Commands that have waited for a lock, until the connection takes them for its slow log.
    lock_waits: Mutex<Vec<LockWait>>,
    /// Whether there are any. It is written under their lock.
    has_lock_waits: AtomicBool,
    /// The time of [`Self::note_resumed`] in microseconds, or 0 once it was taken.
    resumed_at: AtomicU64,
}

/// Counts the values that a command has collected while it waits for others, until it is dropped.
pub(crate) struct PartialReply {
    connection: Arc<ConnectionState>,
    bytes: usize,
}

/// A command that has waited for a lock.
#[derive(Debug)]
pub struct LockWait {
    /// How long it waited.
    pub waited: Duration,
    /// Its name and its first arguments, truncated.
    pub args: Vec<Vec<u8>>,
}

/// The shortest wait that is recorded.
const LOCK_WAIT_MIN: Duration = Duration::from_millis(1);
/// Limits on recorded waits, on the arguments of each, and on the bytes of each argument.
const LOCK_WAITS_MAX: usize = 32;
const LOCK_WAIT_ARGS_MAX: usize = 16;
const LOCK_WAIT_ARG_BYTES_MAX: usize = 128;

impl PartialReply {
    pub(crate) const fn new(connection: Arc<ConnectionState>) -> Self {
        Self { connection, bytes: 0 }
    }

    pub(crate) const fn connection(&self) -> &Arc<ConnectionState> {
        &self.connection
    }

    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) {
        let bytes = bytes / PARTIAL_REPLY_STEP * PARTIAL_REPLY_STEP;
        let before = mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.connection.partial_bytes.fetch_add(bytes - before, Ordering::SeqCst);
        } else if bytes < before {
            self.connection.partial_bytes.fetch_sub(before - bytes, Ordering::SeqCst);
            self.connection.changed.notify_waiters();
        }
    }
}

impl Drop for PartialReply {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl ConnectionState {
    /// Returns the bytes of the values that commands in flight have collected for their replies.
    #[inline]
    pub fn partial_bytes(&self) -> usize {
        self.partial_bytes.load(Ordering::SeqCst)
    }

    /// Waits until a command that has not started may add its reply to those of the earlier ones.
    pub(crate) async fn wait_for_reply_room(&self) {
        let has_room = || self.partial_bytes() < PARTIAL_REPLIES_MAX;
        if !has_room() {
            Box::pin(self.until_holds(has_room)).await;
        }
        self.wait_while_throttled().await;
    }

    /// Returns the number of commands, or parts of commands, in flight.
    pub fn len(&self) -> usize {
        self.commands.len() + self.batch_weight.load(Ordering::Relaxed)
    }

    /// Returns whether the connection has a batch, which its next command on keys must join.
    #[inline]
    pub fn has_batch(&self) -> bool {
        self.batch_weight.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn set_batch_weight(&self, weight: usize) {
        self.batch_weight.store(weight, Ordering::Relaxed);
    }

    /// Returns the most commands of the next wave.
    pub(crate) fn wave_len(&self) -> usize {
        WAVE_COMMANDS_MAX >> self.wave_halvings.load(Ordering::Relaxed)
    }

    /// Halves that number after a wave that was cut, and doubles it after any other.
    pub(crate) fn adapt_wave_len(&self, is_cut: bool) {
        let halvings = self.wave_halvings.load(Ordering::Relaxed);
        let halvings = if is_cut {
            halvings + u8::from(self.wave_len() > WAVE_COMMANDS_MIN)
        } else {
            halvings.saturating_sub(1)
        };
        self.wave_halvings.store(halvings, Ordering::Relaxed);
    }

    /// Returns whether no command is in flight.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Frees the memory that a long pipeline has used, if no command is in flight.
    pub fn shrink(&self) {
        self.commands.shrink();
    }

    /// Queues a command behind all others on `slot`. If `route` is given, the caller sends the
    /// command immediately, which is correct only if all earlier commands took the same route.
    pub(crate) fn join(self: &Arc<Self>, slot: Slot, route: Option<Route>) -> OrderGuard {
        self.join_as(slot, route, false)
    }

    /// Like [`Self::join`], for a command that may be a write.
    pub(crate) fn join_as(
        self: &Arc<Self>,
        slot: Slot,
        route: Option<Route>,
        is_write: bool,
    ) -> OrderGuard {
        self.guard(self.commands.push(slot, route, is_write))
    }

    /// Like [`Self::join_as`], for many commands that are sent at once. `joined` must keep each
    /// guard, because the order is locked.
    pub(crate) fn join_all(
        self: &Arc<Self>,
        commands: &[(Slot, Route)],
        is_write: bool,
        mut joined: impl FnMut(OrderGuard),
    ) {
        self.commands.push_all(commands, is_write, |pushed| joined(self.guard(pushed)));
    }

    #[inline]
    fn guard(self: &Arc<Self>, (index, is_first): (u32, bool)) -> OrderGuard {
        if !is_first {
            self.unchained_reads.store(0, Ordering::Relaxed);
        }
        OrderGuard::new(Arc::clone(self), index)
    }

    /// Returns whether a program or a message is in flight, and new commands on keys would be
    /// queued behind it.
    #[inline]
    pub fn has_backlog(&self) -> bool {
        self.backlog.is_open()
    }

    /// Records the order that the connection's next command keeps with its others.
    #[inline]
    pub fn set_pipelining(&self, pipelining: Pipelining) {
        self.pipelining.store(pipelining as u8, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn pipelining(&self) -> Pipelining {
        match self.pipelining.load(Ordering::Relaxed) {
            0 => Pipelining::None,
            1 => Pipelining::BySlot,
            _ => Pipelining::Ordered,
        }
    }

    /// Records which copies may answer the connection's next command, if it is a read.
    pub fn set_read_scope(&self, scope: ReadScope) {
        self.read_scope.store(scope as u8, Ordering::Relaxed);
    }

    pub(crate) fn accepts_replicas(&self) -> bool {
        self.read_scope.load(Ordering::Relaxed) != ReadScope::Primary as u8
    }

    /// Counts a read, and returns whether it is unlikely that a command on its slot follows it. A
    /// replica on another node refuses such commands, and they are then retried one at a time.
    pub(crate) fn expects_no_follower(&self) -> bool {
        let reads = self.unchained_reads.load(Ordering::Relaxed);
        self.unchained_reads.store(reads.saturating_add(1), Ordering::Relaxed);
        reads >= UNCHAINED_READS_MIN
            || self.read_scope.load(Ordering::Relaxed) == ReadScope::Single as u8
    }

    /// Ends a blocked command as if it had timed out. If the command is already being executed and
    /// finds an item, it completes normally.
    pub fn unblock(&self) {
        self.unblock_requested.store(true, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Like [`Self::unblock`], but the command makes no further attempt.
    pub fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::SeqCst);
        self.unblock();
    }

    /// Lets later commands block again, after a withdrawn one has ended.
    pub fn end_withdrawal(&self) {
        self.is_withdrawn.store(false, Ordering::SeqCst);
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::SeqCst)
    }

    /// Resets the blocking state at the start of a blocking command.
    pub(crate) fn reset_blocking(&self) {
        self.is_blocked.store(false, Ordering::SeqCst);
        self.unblock_requested.store(self.is_withdrawn(), Ordering::SeqCst);
    }

    /// Marks the command as blocked.
    pub(crate) fn set_blocked(&self) {
        self.is_blocked.store(true, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Waits until the command is blocked.
    pub async fn until_blocked(&self) {
        self.until(&self.is_blocked, true).await;
    }

    pub(crate) fn is_unblock_requested(&self) -> bool {
        self.unblock_requested.load(Ordering::SeqCst)
    }

    /// Waits until the blocked command is asked to end.
    pub(crate) async fn until_unblock_requested(&self) {
        self.until(&self.unblock_requested, true).await;
    }

    /// Stops or resumes the start of waiting commands. Those that have started go on, because they
    /// may hold locks.
    pub fn set_throttled(&self, is_throttled: bool) {
        self.is_throttled.store(is_throttled, Ordering::SeqCst);
        if !is_throttled {
            self.changed.notify_waiters();
        }
    }

    /// Waits while the connection is throttled. Returns whether it was.
    pub(crate) async fn wait_while_throttled(&self) -> bool {
        let is_throttled = self.is_throttled.load(Ordering::SeqCst);
        if is_throttled {
            Box::pin(self.until(&self.is_throttled, false)).await;
        }
        is_throttled
    }

    async fn until(&self, flag: &AtomicBool, value: bool) {
        self.until_holds(|| flag.load(Ordering::SeqCst) == value).await;
    }

    async fn until_holds(&self, condition: impl Fn() -> bool) {
        loop {
            // The future receives `notify_waiters` from now on, even before it is polled.
            let changed = self.changed.notified();
            if condition() {
                return;
            }
            changed.await;
        }
    }

    /// Records that a command has waited for a lock.
    pub(crate) fn note_lock_wait(&self, waited: Duration, spec: &CommandSpec, args: &[&[u8]]) {
        if waited < LOCK_WAIT_MIN {
            return;
        }
        // Omit the arguments of `EXEC`, which are encoded commands.
        let shown = args.iter().skip(1).take(LOCK_WAIT_ARGS_MAX).filter(|_| spec.id != Id::Exec);
        let shown = shown.map(|arg| arg[..arg.len().min(LOCK_WAIT_ARG_BYTES_MAX)].to_vec());
        let mut waits = lock(&self.lock_waits);
        if waits.len() < LOCK_WAITS_MAX {
            let args = std::iter::once(spec.name.as_bytes().to_vec()).chain(shown).collect();
            waits.push(LockWait { waited, args });
            self.has_lock_waits.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the commands that have waited for a lock since the last call.
    #[inline]
    pub fn take_lock_waits(&self) -> Vec<LockWait> {
        if !self.has_lock_waits.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let mut waits = lock(&self.lock_waits);
        self.has_lock_waits.store(false, Ordering::Relaxed);
        mem::take(&mut waits)
    }

    /// Records the end of a wait that does not make a command slow: for data, or for the earlier
    /// requests of its connection. `now` is a reading of `Clock::roughly`.
    pub(crate) fn note_resumed(&self, now: Duration) {
        let micros = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        self.resumed_at.store(micros, Ordering::Relaxed);
    }

    /// Returns when a command has resumed after such a wait, if one has since the last call.
    pub fn take_resumed(&self) -> Option<Duration> {
        (self.resumed_at.load(Ordering::Relaxed) != 0)
            .then(|| Duration::from_micros(self.resumed_at.swap(0, Ordering::Relaxed)))
    }
}
