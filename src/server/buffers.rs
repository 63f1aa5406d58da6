//! One memory budget for the buffers of all client connections: incomplete requests and unread
//! replies.
//!
//! A connection charges the budget before it allocates. If the total exceeds the budget, the
//! connections with the largest buffers are closed, as Redis does with `maxmemory-clients`. The
//! other connections wait until the closed ones have released their memory.
//!
//! The size of a reply from another node is unknown until it arrives, so a connection may get far
//! more than it has planned for. Such replies are *spared* while their client reads: they make all
//! connections fetch less, but close none. Spared bytes have a limit of their own.
//!
//! Many clients that each ask for one long reply would exceed that too. So while half of the budget
//! is used, such requests wait in a *queue*. If no memory is released for `READER_PAUSE_MAX`, they
//! run anyway, and so close the clients that do not read.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::Instant;
use chickadee_system::metrics::level;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Semaphore;

use crate::Server;
use crate::clients::Client;
use crate::clients::line::BufferSizes;
use crate::limits::{
    AWAITED_BYTES_MAX, BATCH_REPLY_BYTES, READER_PAUSE_MAX, SPARED_BYTES_MIN, SPARED_FACTOR,
};

/// The unit of charges, in bytes. They are rounded down, so an idle connection has none.
pub(super) const STEP: usize = 16 * 1024;

/// The interval at which the first request of the queue checks for memory.
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The total size of the buffers of all connections.
#[derive(Debug, Default)]
pub(super) struct Buffers {
    held: AtomicUsize,
    /// The part of `held` for which no connection is closed.
    spared: AtomicUsize,
    closing: Mutex<()>,
    queue: ReplyQueue,
    input_peak: RecentPeak,
    output_peak: RecentPeak,
}

/// The requests that wait for memory for a long reply.
#[derive(Debug)]
struct ReplyQueue {
    /// One permit, which the first of them holds.
    head: Semaphore,
    /// The start of the first wait since less than half of the budget was used.
    stuck_since: Mutex<Option<Instant>>,
}

impl Default for ReplyQueue {
    fn default() -> Self {
        Self { head: Semaphore::new(1), stuck_since: Mutex::default() }
    }
}

/// The largest size in the current and the previous period of five seconds. Each word has the
/// period's number above the size, so that a later period replaces an earlier one.
#[derive(Debug, Default)]
struct RecentPeak([AtomicU64; 2]);

impl RecentPeak {
    fn period(now: Instant) -> u64 {
        now.since_origin().as_secs() / 5
    }

    fn record(&self, bytes: usize, now: Instant) {
        let period = Self::period(now);
        let word = (period << u32::BITS) | u64::from(u32::try_from(bytes).unwrap_or(u32::MAX));
        let peak = &self.0[usize::from(period.is_multiple_of(2))];
        // Most calls only read, so that the threads can share the cache line.
        if word > peak.load(Ordering::Relaxed) {
            peak.fetch_max(word, Ordering::Relaxed);
        }
    }

    fn get(&self, now: Instant) -> usize {
        let words = self.0.iter().map(|peak| peak.load(Ordering::Relaxed));
        let recent = words.filter(|word| (word >> u32::BITS) + 1 >= Self::period(now));
        recent.map(|word| (word & 0xffff_ffff) as usize).max().unwrap_or(0)
    }
}

/// One connection's share of the budget. It is released when dropped.
pub(super) struct BufferCharge<'a> {
    server: &'a Server,
    client: Arc<Client>,
    bytes: usize,
    spared: usize,
}

impl<'a> BufferCharge<'a> {
    /// Creates a charge of zero bytes.
    pub(super) const fn new(server: &'a Server, client: Arc<Client>) -> Self {
        Self { server, client, bytes: 0, spared: 0 }
    }

    /// Sets the number of bytes that the connection holds or is about to allocate.
    pub(super) fn set(&mut self, bytes: usize) {
        let bytes = bytes / STEP * STEP;
        if bytes != self.bytes {
            self.change(bytes, self.spared.min(bytes));
        }
    }

    /// Spares `bytes` of the charge, or as many as the node's limit allows. The number falls with
    /// the charge.
    pub(super) fn spare(&mut self, bytes: usize) {
        let limit = (self.server.limits.buffers() * SPARED_FACTOR).max(SPARED_BYTES_MIN);
        let others = self.server.buffers.spared.load(Ordering::Relaxed).saturating_sub(self.spared);
        let free = usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(others);
        self.change(self.bytes, bytes.min(free));
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn is_spared(&self) -> bool {
        self.spared > 0
    }

    #[cold]
    fn change(&mut self, bytes: usize, spared: usize) {
        let buffers = &self.server.buffers;
        let grows = bytes.saturating_sub(spared) > self.bytes.saturating_sub(self.spared);
        replace_share(&buffers.spared, &mut self.spared, spared);
        let released = self.bytes.saturating_sub(bytes);
        let all = replace_share(&buffers.held, &mut self.bytes, bytes);
        if !self.server.is_half_of_budget(all) && self.server.is_half_of_budget(all + released) {
            *lock(&buffers.queue.stuck_since) = None;
        }
        self.client.set_buffered(bytes, spared);
        self.server.metrics.buffers.set(level(all));
        if grows && all as u64 > self.server.limits.buffers() {
            self.server.close_largest();
        }
    }
}

/// Sets one `share` of a `total` to `bytes`, and returns the new total.
fn replace_share(total: &AtomicUsize, share: &mut usize, bytes: usize) -> usize {
    let change = bytes.wrapping_sub(std::mem::replace(share, bytes));
    if change == 0 {
        return total.load(Ordering::Relaxed);
    }
    total.fetch_add(change, Ordering::Relaxed).wrapping_add(change)
}

impl Drop for BufferCharge<'_> {
    fn drop(&mut self) {
        self.change(0, 0);
    }
}

impl Server {
    /// Returns the total size of the buffers of all connections, in bytes.
    pub(crate) fn buffered(&self) -> usize {
        self.buffers.held.load(Ordering::Relaxed)
    }

    /// Returns whether all buffers, the spared ones included, exceed the budget.
    #[inline]
    pub(super) fn is_over_budget(&self) -> bool {
        self.buffered() as u64 > self.limits.buffers()
    }

    #[inline]
    fn is_half_of_budget(&self, bytes: usize) -> bool {
        bytes as u64 >= self.limits.buffers() / 2
    }

    /// Returns whether a request with a long reply must call [`Self::wait_for_reply_memory`].
    #[inline]
    pub(super) fn is_short_of_reply_memory(&self) -> bool {
        self.is_half_of_budget(self.buffered()) || self.buffers.queue.head.available_permits() == 0
    }

    /// Waits in the queue until less than half of the budget is used, or the queue is stuck.
    pub(super) async fn wait_for_reply_memory(&self) {
        let ReplyQueue { head, stuck_since } = &self.buffers.queue;
        let _turn = head.acquire().await.expect("the semaphore is never closed");
        while self.is_half_of_budget(self.buffered()) {
            let now = self.clock.now();
            let since = *lock(stuck_since).get_or_insert(now);
            if now.saturating_since(since) >= READER_PAUSE_MAX {
                return;
            }
            tokio::time::sleep(QUEUE_POLL_INTERVAL).await;
        }
    }

    /// Returns the bytes of replies that one connection may await: a part of the free budget.
    pub(super) fn awaited_bytes_max(&self) -> usize {
        let free = self.limits.buffers().saturating_sub(self.buffered() as u64);
        let share = usize::try_from(free.min(self.limits.output()) / 4).unwrap_or(usize::MAX);
        share.clamp(BATCH_REPLY_BYTES, AWAITED_BYTES_MAX)
    }

    /// Records the buffers of one connection for [`Self::largest_recent_buffers`].
    #[cold]
    pub(super) fn record_buffers(&self, sizes: BufferSizes) {
        let now = self.clock.now();
        self.buffers.input_peak.record(sizes.input, now);
        self.buffers.output_peak.record(sizes.output, now);
    }

    /// Returns the largest buffers that a connection has now, or was charged for recently.
    pub(super) fn largest_recent_buffers(&self) -> BufferSizes {
        for client in self.clients.all() {
            self.record_buffers(client.buffer_sizes());
        }
        let now = self.clock.now();
        BufferSizes {
            input: self.buffers.input_peak.get(now),
            output: self.buffers.output_peak.get(now),
        }
    }

    /// Waits until the connections that were closed for exceeding the budget have released their
    /// memory, or the total is within the budget again.
    pub(super) async fn wait_for_buffer_capacity(&self) {
        while self.are_buffers_full() {
            tokio::task::yield_now().await;
        }
    }

    /// Like [`Self::wait_for_buffer_capacity`], before a poll that may allocate.
    #[inline]
    pub(super) fn poll_buffer_capacity(&self, context: &Context<'_>) -> Poll<()> {
        if self.are_buffers_full() {
            // Yield, so that the closing connections can run and release their memory.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Returns whether the budget is exceeded and some connections are about to release memory. If
    /// it is exceeded, this also closes the connections with the largest buffers.
    #[inline]
    pub(super) fn are_buffers_full(&self) -> bool {
        self.is_over_budget() && self.close_largest()
    }

    /// Closes the connections with the largest buffers until the rest fit the budget. Connections
    /// with `CLIENT NO-EVICT` count towards the total, but are never closed here. Returns whether
    /// any connection is about to release memory.
    #[cold]
    fn close_largest(&self) -> bool {
        let limit = self.limits.buffers();
        let spared = self.buffers.spared.load(Ordering::Relaxed);
        if self.buffered().saturating_sub(spared) as u64 <= limit {
            return false;
        }
        let _one_at_a_time = lock(&self.buffers.closing);
        let mut clients: Vec<(usize, Arc<Client>)> = self
            .clients
            .all()
            .into_iter()
            .map(|client| (client.unspared(), client))
            .filter(|(held, _)| *held > 0)
            .collect();
        // The buffers of connections that are already closing do not count towards the total.
        let before = clients.len();
        clients.retain(|(_, client)| !client.is_aborted());
        let mut will_release = clients.len() < before;
        let mut all: usize = clients.iter().map(|(held, _)| held).sum();
        clients.retain(|(_, client)| !client.is_no_evict());
        clients.sort_by_key(|(held, client)| (*held, client.id()));
        while all as u64 > limit
            && let Some((held, client)) = clients.pop()
        {
            client.abort();
            will_release = true;
            all = all.saturating_sub(held);
            self.metrics.rejected_memory.increment(1);
            let may = lock(&self.closed_largest).try_log(self.clock.now());
            if let Some(others) = may {
                log::warn!(
                    from = %client.endpoints().remote(), held, limit, others,
                    "client closed: connections hold more than client.buffers_limit"
                );
            }
        }
        will_release
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};
    use std::pin::pin;
    use std::time::Duration;

    use chickadee_base::rng::Randomness;
    use chickadee_base::types::ByteSize;
    use chickadee_system::config::Config;
    use chickadee_system::metrics::Metrics;
    use chickadee_system::runtime::clock::SystemClock;
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;
    use tokio::time::timeout;

    use super::*;
    use crate::client_socket::Endpoints;
    use crate::{Admission, ListenerKind, Port};

    const REPLY: usize = 1 << 20;

    /// If many connections wait for commands that run on this node, all their replies can become
    /// ready at the same moment. Connections that are closed for the budget must release their
    /// memory before the next reply is built.
    #[tokio::test]
    async fn no_reply_is_built_before_closed_connections_release_their_memory() {
        let mut config = Config::on_loopback("n".parse().unwrap(), "unused").client;
        config.buffers_limit = ByteSize(4 * REPLY as u64);
        let clock = Arc::new(SystemClock::new());
        let rng = Randomness::from_seed(1);
        let metrics = Metrics::unregistered().server;
        let server = Server::new(config, Admission::default(), clock, rng, metrics);
        let most = AtomicUsize::new(0);
        let connection = async |_| {
            let address = "127.0.0.1:1".parse().unwrap();
            let now = server.clock.now();
            let entrance = ListenerKind::plain(Port::Client);
            let endpoints = Endpoints { from: address, to: address, unix_path: None };
            let registered = server.clients.register(endpoints, entrance, now, 99);
            let client = &registered.as_ref().unwrap().client;
            let mut held = BufferCharge::new(&server, Arc::clone(client));
            let reads_nothing = async {
                poll_fn(|context| server.poll_buffer_capacity(context)).await;
                held.set(REPLY);
                most.fetch_max(server.buffered(), Ordering::Relaxed);
                pending::<()>().await;
            };
            client.unless_aborted(pin!(reads_nothing)).await;
        };
        let connections: FuturesUnordered<_> = (0..20).map(connection).collect();
        let closed = timeout(Duration::from_secs(10), connections.take(16).count());
        assert_eq!(closed.await, Ok(16));
        assert_eq!(most.into_inner(), 5 * REPLY);
    }

    #[test]
    fn a_peak_is_reported_for_two_periods() {
        let at = |seconds| Instant::ORIGIN + Duration::from_secs(seconds);
        let peak = RecentPeak::default();
        peak.record(900, at(4));
        peak.record(20, at(5));
        assert_eq!([9, 10, 15].map(|seconds| peak.get(at(seconds))), [900, 20, 0]);
        peak.record(30, at(10));
        assert_eq!(peak.get(at(10)), 30);
    }
}
