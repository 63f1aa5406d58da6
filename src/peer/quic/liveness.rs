//! Decides whether to keep waiting for a peer that is late.
//!
//! A timeout ends a wait only if the peer is *silent*. Shortly before the timeout, a *check* begins
//! to look for signs of life:
//!
//! - Data on any stream of the connection. To cause some, the check opens and ends an empty stream,
//!   an *echo*, which the peer ends too.
//! - A heartbeat that says that the peer is busy.
//! - For a limited time, any heartbeat, because QUIC may be recovering from packet loss.
//!
//! A dead peer gives no sign, so the wait for it ends at the timeout. The peer is silent after
//! 250 ms without a sign of life. No call waits more than 30 s past its timeout.
//!
//! # Decision: a timeout starts a check, and silence ends the call
//!
//! No timeout is both short enough for a failover and long enough for a busy node. Heartbeats come
//! from a thread of their own, because the control thread waits for the lock that a long command
//! holds. Pipelines share a window, but every connection may have 16 commands in flight outside it,
//! so none waits for another's reply.
//!
//! *Rejected:* periodic heartbeats, whose traffic grows with the cluster. Executing late requests
//! without a roll call, which runs writes that their caller has given up.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};
use futures_util::FutureExt;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Context;
use super::driver::{Connection, RecvStream};
use crate::limits::BUSY_WAIT_MAX;
use crate::vitals::Heartbeats;
pub(super) use crate::vitals::SIGN_HOLDS;

/// How long before a timeout its check begins.
pub(super) const CHECK_LEAD: Duration = Duration::from_millis(150);
/// The interval between the probes of a check.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(40);

/// The number of probes without a sign that make a peer silent. Time alone is no evidence, because
/// this node's own thread may have been too busy to read its socket.
const PROBES_MIN: u32 = 3;
/// How long heartbeats of a peer that is not busy make up for a connection without data.
const RECOVERY_MAX: Duration = Duration::from_millis(750);
/// The priority of lanes and echoes, above that of large payloads.
pub(super) const URGENT: i32 = 1;

/// The signs of life in one check.
#[derive(Debug)]
struct Evidence {
    /// The start of the check, or the last time that data arrived or the peer was busy.
    progress: Instant,
    sign: Option<Instant>,
    /// The number of probes since the last sign.
    unanswered: u32,
}

impl Evidence {
    const fn new(now: Instant) -> Self {
        Self { progress: now, sign: None, unanswered: 0 }
    }

    /// Records the result of a probe. `data` is the time at which new data was found.
    fn record(&mut self, data: Option<Instant>, heartbeats: Heartbeats) {
        let progress = data.max(heartbeats.busy);
        self.progress = self.progress.max(progress.unwrap_or_default());
        let sign = progress.max(heartbeats.alive.filter(|at| *at < self.progress + RECOVERY_MAX));
        self.unanswered = if sign > self.sign { 0 } else { self.unanswered + 1 };
        self.sign = self.sign.max(sign);
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.unanswered >= PROBES_MIN && self.sign.is_none_or(|at| now >= at + SIGN_HOLDS)
    }
}

/// A check of one peer.
pub(super) struct LivenessCheck {
    node: NodeId,
    evidence: Evidence,
    next_probe: Instant,
    /// The stream frames that the connection had received at the last probe.
    frames: Option<u64>,
    echo: Option<RecvStream>,
}

impl LivenessCheck {
    pub(super) const fn new(node: NodeId, now: Instant) -> Self {
        Self { node, evidence: Evidence::new(now), next_probe: now, frames: None, echo: None }
    }

    /// Sends a probe if one is due, and returns whether the peer is silent.
    pub(super) fn is_silent(&mut self, context: &Context, connection: Option<&Connection>) -> bool {
        let now = context.clock.now();
        let frames = connection.map(|it| it.stats().frame_rx.stream);
        let before = std::mem::replace(&mut self.frames, frames);
        let has_data = before.zip(frames).is_some_and(|(before, frames)| before != frames);
        let is_due = now >= self.next_probe;
        if is_due || has_data {
            self.evidence.record(has_data.then_some(now), context.vitals.request(self.node, now));
        }
        if is_due {
            self.next_probe = now + PROBE_INTERVAL;
            // QUIC itself retransmits an echo that is unanswered.
            let has_ended = |echo: &mut RecvStream| echo.read_to_end(0).now_or_never().is_some();
            if self.echo.as_mut().is_none_or(has_ended) {
                self.echo = connection.and_then(|it| open_echo(it).now_or_never()?);
            }
        }
        self.evidence.is_silent(now)
    }

    pub(super) const fn next_probe(&self) -> Instant {
        self.next_probe
    }
}

/// Opens and ends an empty stream. Returns its receiving half, or `None` if the connection is lost.
pub(super) async fn open_echo(connection: &Connection) -> Option<RecvStream> {
    let (mut send, recv) = connection.open_bi().await.ok()?;
    send.set_priority(URGENT).ok()?;
    send.finish();
    Some(recv)
}

/// The source of timeouts that wait for a busy peer.
pub(super) struct PeerTimer {
    pub(super) context: Arc<Context>,
    pub(super) node: NodeId,
    /// The connection on which the peer answers echoes, which only a lane does.
    pub(super) lane: Option<Connection>,
    /// Admits one large payload at a time to write a piece to that connection.
    pub(super) write_turn: Arc<Semaphore>,
}

impl PeerTimer {
    /// Creates a timer that relies on heartbeats alone.
    pub(super) fn without_lane(context: &Arc<Context>, node: NodeId) -> Self {
        Self {
            context: Arc::clone(context),
            node,
            lane: None,
            write_turn: Semaphore::new(1).into(),
        }
    }

    /// Waits for `work`. Returns `None` once `limit` has passed and the peer is silent.
    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            result = &mut work => Some(result),
            () = self.expiry(limit) => None,
        }
    }

    async fn expiry(&self, limit: Duration) {
        let context = &self.context;
        let deadline = context.clock.now() + limit;
        tokio::time::sleep(limit.saturating_sub(CHECK_LEAD)).await;
        let mut check = LivenessCheck::new(self.node, context.clock.now());
        loop {
            let is_silent = check.is_silent(context, self.lane.as_ref());
            if context.expired_up_to(context.clock.now(), is_silent) >= deadline {
                return;
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

impl Context {
    /// Returns the latest deadline that counts as expired. A deadline that passed during a stall of
    /// this node always does, because the other nodes have gone on without it.
    pub(super) fn expired_up_to(&self, now: Instant, is_silent: bool) -> Instant {
        if is_silent {
            return now;
        }
        let overdue = Instant::from_origin(now.since_origin().saturating_sub(BUSY_WAIT_MAX));
        overdue.max(self.vitals.stall_end(now).unwrap_or_default())
    }

    /// Requests a heartbeat, and returns whether a peer has reported being busy within `span`.
    pub(super) fn was_busy(&self, node: NodeId, span: Duration) -> bool {
        let now = self.clock.now();
        self.vitals.request(node, now).busy.is_some_and(|at| now < at + span)
    }
}

/// Returns whether a lane answers `count` echoes in a row, each without a long delay.
pub(super) async fn answers_echoes(lane: &Connection, count: u32) -> bool {
    for _ in 0..count {
        let echo = async { open_echo(lane).await?.read_to_end(0).await.ok() };
        if !matches!(timeout(SIGN_HOLDS, echo).await, Ok(Some(_))) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_origin(Duration::from_millis(millis))
    }

    /// Returns the time at which a peer turns silent, given its heartbeats at each time.
    fn silent_at(update: impl Fn(&mut Heartbeats, Instant)) -> Option<u64> {
        let mut evidence = Evidence::new(at(0));
        let mut heartbeats = Heartbeats::default();
        (0..5_000).step_by(40).find(|now| {
            update(&mut heartbeats, at(*now));
            evidence.record(None, heartbeats);
            evidence.is_silent(at(*now))
        })
    }

    #[test]
    fn a_dead_peer_is_silent_before_the_timeout() {
        assert!(Duration::from_millis(silent_at(|_, _| {}).unwrap()) <= CHECK_LEAD);
    }

    #[test]
    fn a_busy_peer_is_awaited_until_its_heartbeats_end() {
        assert_eq!(silent_at(|it, now| it.busy = Some(now)), None);
        assert_eq!(silent_at(|it, now| it.busy = Some(now.min(at(2_000)))), Some(2_280));
    }

    #[test]
    fn an_idle_peer_behind_a_blocked_port_turns_silent() {
        assert_eq!(silent_at(|it, now| it.alive = Some(now)), Some(1_000));
    }

    #[test]
    fn a_delay_of_this_node_does_not_count_against_the_peer() {
        let mut evidence = Evidence::new(at(0));
        evidence.record(Some(at(0)), Heartbeats::default());
        evidence.record(None, Heartbeats::default());
        assert!(!evidence.is_silent(at(3_000)));
    }
}
