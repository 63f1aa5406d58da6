//! Keeps the node's wall clock in agreement with the cluster.
//!
//! Expiry times and write timestamps are wall-clock times. A node therefore keeps its own clock,
//! which does not move when the system clock jumps (a *step*). In each round (exchange of slot
//! reports), every member that is asked reports both its node clock and its system clock. A node is
//! *serving* if it is active, is not fenced, and has no unconfirmed copies. After a round, the node
//! adjusts its own clock:
//!
//! - In a *young* cluster, where no member has run for [`STEP_DELAY`], a node follows its system
//!   clock at once if those of all members that answer agree with it, and they are a majority. The
//!   hosts have then booted with a wrong time. A minority suffices if the node's own time is before
//!   the end of its previous run. A node that has not joined yet has no rounds, and always follows
//!   its system clock.
//! - Otherwise, a node that is not serving adopts the time of the serving nodes, or else the median
//!   of all node clocks. If that is a tie, a restarted node takes the earlier time, under which its
//!   snapshot loses no entry, unless its previous run was past that time.
//! - A serving node follows the median of all members' system clocks, so all nodes have one time
//!   even if their hosts do not (module `alignment`). It follows a step of a second or more only
//!   after the step has persisted for [`STEP_DELAY`].
//!
//! With an even number of clocks, any time between the two middle ones counts as the median. A
//! member that does not answer counts as one whose clock has not stepped. So in a cluster of two,
//! neither node follows a step that the other has not made. The only node of a cluster follows
//! every step that persists.
//!
//! The nodes agree to within a round trip and about 2 ms. If the median changes by less than a
//! second, as it may with a join, each node follows in its next rounds.
//!
//! # Decision: nodes keep an agreed clock
//!
//! A step of one system clock would expire keys early. The price: a real correction also takes five
//! minutes, unless the cluster is young. Below a second, nodes follow the median at once, so that
//! an expiry means the same at all of them.
//!
//! *Rejected:* slewing. A machine that boots in 1970 would never catch up. Giving a transaction the
//! clock of one primary: its other keys would still expire by other clocks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, MemberState, NodeId, Phase, StatId, WallMillis};
use chickadee_system::runtime::clock::{Clock, SharedClock, SteadyClock};
use chickadee_system::runtime::tasks::{Latch, lock};

use super::Ownership;
use super::alignment::OffsetBounds;
use crate::fault_injection::Rule;
use crate::view::View;

/// The smallest difference that counts as a step rather than a correction, in milliseconds.
const STEP_MILLIS: u64 = 1_000;
/// The difference between clocks below which they count as agreeing, in milliseconds. A larger one
/// prevents quiet rounds, so that the node compares its clock with those of all members.
const AGREEMENT_MILLIS: u64 = STEP_MILLIS / 4;
/// How long a step must persist before it is followed. This gives an operator time to notice a
/// wrongly set clock.
const STEP_DELAY: Duration = Duration::from_mins(5);
/// The longest round trip that yields a usable measurement, in milliseconds.
const ROUND_TRIP_MAX_MILLIS: u64 = 1_000;
/// The milliseconds in which two clocks may drift apart by one.
const DRIFT_PERIOD_MILLIS: u64 = 10_000;

/// This node's clock and the latest samples of its peers' clocks.
pub(crate) struct Clocks {
    own: Arc<SteadyClock>,
    started: Instant,
    samples: Mutex<BTreeMap<NodeId, ClockSample>>,
    /// The step of the system clock that the node clock will follow if the step persists, and the
    /// time at which it was first seen.
    step: Mutex<Option<(i64, Instant)>>,
    /// Whether the last log message reported the system clock as wrong.
    is_off: AtomicBool,
    /// A latch that opens once the node clock has been compared with those of all members.
    set: Latch,
}

/// The latest clock report of a peer.
#[derive(Clone, Copy, Debug)]
struct ClockSample {
    /// The time of arrival, on this node's clock.
    at: WallMillis,
    /// The peer's offsets; `None` if the round trip was too slow to measure them.
    clocks: Option<Offsets>,
    /// Whether the sample arrived in the current round.
    fresh: bool,
}

/// The milliseconds by which a peer's node clock and system clock are ahead of this node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Offsets {
    own: i64,
    system: i64,
    /// The most by which the round trip and rounding can have falsified them.
    error: u64,
}

impl ClockSample {
    /// Returns the bounds of the peer's node clock, if it has answered in this round.
    fn node_clock(&self) -> Option<OffsetBounds> {
        self.clocks.filter(|_| self.fresh).map(|it| OffsetBounds::around(it.own, it.error))
    }

    /// Returns the bounds of the peer's system clock, which widen with the sample's age.
    fn system_clock(&self, now: WallMillis) -> Option<OffsetBounds> {
        let drift = now.saturating_since(self.at) / DRIFT_PERIOD_MILLIS;
        self.clocks.map(|it| OffsetBounds::around(it.system, it.error + drift))
    }
}

impl Clocks {
    /// Creates the state without any samples.
    pub(super) fn new(own: Arc<SteadyClock>) -> Self {
        Self {
            started: own.now(),
            own,
            samples: Mutex::default(),
            step: Mutex::default(),
            is_off: AtomicBool::new(false),
            set: Latch::new(),
        }
    }

    /// Returns the milliseconds by which the system clock is ahead of the node clock.
    pub(super) fn lead(&self) -> i64 {
        self.own.lead()
    }

    /// Returns whether the clock is reliable enough to remove expired entries.
    pub(crate) fn is_set(&self) -> bool {
        self.set.is_open()
    }

    /// Returns whether the node clock is reliable (`is_set`), and no known system clock is far from
    /// it.
    pub(super) fn agree(&self) -> bool {
        let samples = lock(&self.samples);
        let offsets = samples.values().filter_map(|sample| sample.clocks).map(|it| it.system);
        let is_close = |offset: i64| offset.unsigned_abs() < AGREEMENT_MILLIS;
        self.is_set() && offsets.chain([self.lead()]).all(is_close)
    }

    /// Records a peer's node clock (`wall`) and `lead`, the time by which its system clock is ahead
    /// of its node clock. `sent_at` and `now` are this node's times before and after the request.
    pub(super) fn record_sample(
        &self,
        node: NodeId,
        wall: WallMillis,
        lead: i64,
        sent_at: WallMillis,
        now: WallMillis,
    ) {
        let took = now.saturating_since(sent_at);
        let clocks = (took <= ROUND_TRIP_MAX_MILLIS).then(|| {
            let half_way = sent_at.saturating_add(took / 2);
            let own = wall.0.cast_signed().saturating_sub(half_way.0.cast_signed());
            Offsets { own, system: own.saturating_add(lead), error: took.div_ceil(2) + 1 }
        });
        lock(&self.samples).insert(node, ClockSample { at: now, clocks, fresh: true });
    }

    /// Returns the milliseconds to add to this node's clock, judging by the peers' clocks. If this
    /// node `serves`, it uses the system clocks of itself and of `placed`, the peers on the ring.
    /// If not, it uses the node clocks of the `serving` peers if any of them answered, and
    /// otherwise all node clocks, including its own. Its previous run has reached `ran_until`.
    fn correction(
        &self,
        serves: bool,
        placed: &[NodeId],
        serving: &[NodeId],
        ran_until: Option<WallMillis>,
    ) -> i64 {
        let samples = lock(&self.samples);
        let offsets_of = |node: &NodeId| samples.get(node).filter(|sample| sample.fresh)?.clocks;
        let lead = self.lead();
        let middle = if serves {
            let system = |node| offsets_of(node).map_or(0, |clocks| clocks.system);
            let (earlier, later) =
                middle_offsets(placed.iter().map(system).chain([lead]).collect());
            0.clamp(earlier, later)
        } else {
            let mut own: Vec<i64> =
                serving.iter().filter_map(offsets_of).map(|it| it.own).collect();
            if own.is_empty() {
                own = samples.keys().filter_map(offsets_of).map(|it| it.own).chain([0]).collect();
            }
            let (earlier, later) = middle_offsets(own);
            let earlier_time = WallMillis(self.own.wall().0.saturating_add_signed(earlier));
            match ran_until.filter(|_| !self.is_set()) {
                Some(ran_until) if ran_until.saturating_since(earlier_time) >= STEP_MILLIS => later,
                Some(_) => earlier,
                None => 0.clamp(earlier, later),
            }
        };
        drop(samples);
        if middle.unsigned_abs() < STEP_MILLIS {
            return self.alignment(serves, placed, serving);
        }
        // If the local system clock has made the same step, follow it instead, because it is
        // measured more precisely than the clocks of peers.
        let has_stepped = lead.unsigned_abs() >= STEP_MILLIS && lead.abs_diff(middle) < STEP_MILLIS;
        if has_stepped { lead } else { middle }
    }

    /// Follows a step of the system clock, unless this node has had the time of a cluster.
    pub(super) fn follow_system(&self) {
        let lead = self.lead();
        if !self.is_set() && lead.unsigned_abs() >= STEP_MILLIS {
            self.shift(lead);
        }
    }

    /// Returns the offsets of a peer that has answered in this round.
    fn fresh_offsets(&self, node: NodeId) -> Option<Offsets> {
        lock(&self.samples).get(&node).filter(|sample| sample.fresh)?.clocks
    }

    /// Returns the correction if no step is due. A clock that is a step away has no say in it.
    fn alignment(&self, serves: bool, placed: &[NodeId], serving: &[NodeId]) -> i64 {
        let samples = lock(&self.samples);
        let is_near = |clock: &OffsetBounds| clock.distance() < STEP_MILLIS;
        let node_clocks = serving.iter().filter_map(|node| samples.get(node)?.node_clock());
        let mut node_clocks: Vec<_> = node_clocks.filter(is_near).collect();
        if !serves && !node_clocks.is_empty() {
            return OffsetBounds::lower_median(&node_clocks).closest_to(0);
        }
        node_clocks.push(OffsetBounds::around(0, 0));
        let agreed = OffsetBounds::lower_median(&node_clocks).closest_to(0);
        let now = self.own.wall();
        let system_clocks: Vec<_> = (placed.iter())
            .map(|node| samples.get(node)?.system_clock(now))
            .chain([Some(OffsetBounds::around(self.lead(), 0))])
            .map(|clock| clock.filter(is_near).unwrap_or(OffsetBounds::UNKNOWN))
            .collect();
        OffsetBounds::median(&system_clocks).closest_to(agreed)
    }

    /// Records a step and returns whether it has persisted for [`STEP_DELAY`].
    fn has_persisted(&self, wanted: i64, now: Instant) -> bool {
        let mut step = lock(&self.step);
        match *step {
            Some((known, since)) if known.abs_diff(wanted) < STEP_MILLIS => {
                now.saturating_since(since) >= STEP_DELAY
            }
            _ => {
                *step = Some((wanted, now));
                false
            }
        }
    }

    /// Shifts the clock and adjusts the peers' offsets to match.
    fn shift(&self, millis: i64) {
        self.own.shift(millis);
        if millis.unsigned_abs() >= STEP_MILLIS {
            log::warn!(by_seconds = seconds(millis), "the node clock was stepped");
        }
        for clocks in lock(&self.samples).values_mut().filter_map(|sample| sample.clocks.as_mut()) {
            clocks.own = clocks.own.saturating_sub(millis);
            clocks.system = clocks.system.saturating_sub(millis);
        }
    }

    /// Logs when the system clock starts or stops differing from the node clock.
    fn log_lead(&self) {
        let lead = self.lead();
        let is_off = lead.unsigned_abs() >= STEP_MILLIS;
        if self.is_off.swap(is_off, Ordering::Relaxed) == is_off {
            return;
        }
        if is_off {
            log::warn!(
                ahead_seconds = seconds(lead),
                "the system clock has jumped or is wrong: the node keeps its own time"
            );
        } else {
            log::info!("the system clock and the node clock agree again");
        }
    }
}

/// Returns the two middle values of `clocks`, which are the same for an odd number.
fn middle_offsets(mut clocks: Vec<i64>) -> (i64, i64) {
    clocks.sort_unstable();
    let lower = clocks.get(clocks.len().saturating_sub(1) / 2);
    let upper = clocks.get(clocks.len() / 2);
    lower.copied().zip(upper.copied()).unwrap_or_default()
}

#[expect(clippy::cast_precision_loss, reason = "milliseconds of a wrong clock")]
fn seconds(millis: i64) -> f64 {
    millis as f64 / 1_000.0
}

impl Ownership {
    /// Returns the seconds by which a peer's system clock is ahead of this node's, or `None` if
    /// there is no measurement.
    pub(crate) fn clock_offset(&self, node: NodeId) -> Option<f64> {
        let system = lock(&self.clocks.samples).get(&node)?.clocks?.system;
        Some(seconds(system.saturating_sub(self.clocks.lead())))
    }

    /// Returns the milliseconds by which a member's system clock certainly differs from the node
    /// clock, or `None` if there is no measurement.
    pub(crate) fn clock_error(&self, node: NodeId) -> Option<u64> {
        if node == self.context.options.me {
            return Some(self.clocks.lead().unsigned_abs());
        }
        let now = self.context.clock.wall();
        Some(lock(&self.clocks.samples).get(&node)?.system_clock(now)?.distance())
    }

    /// Returns the time, on this node's clock, at which a peer last answered a request for its slot
    /// report; `None` if it never has, or is gone.
    pub(crate) fn last_told(&self, node: NodeId) -> Option<WallMillis> {
        lock(&self.clocks.samples).get(&node).map(|sample| sample.at)
    }

    /// Waits until the node clock has been compared with those of the other members.
    pub(crate) async fn clock_is_set(&self) {
        self.clocks.set.opened().await;
    }

    /// Returns whether the system clock is right without waiting: those of all members that have
    /// answered agree with it, and the cluster is young or a `serving` peer has that time already.
    /// Those members must be a majority, because this node may be the one that is cut off, unless
    /// the step makes its time follow that of its previous run again.
    fn trusts_system_clock(&self, view: &View, serving: &[NodeId]) -> bool {
        let members = (view.table.members.iter())
            .filter(|member| member.state != MemberState::Left)
            .map(|member| &member.identity)
            .filter(|identity| identity.phase != Phase::Joining && !identity.is_placeholder())
            .map(|identity| identity.node);
        let answers: BTreeMap<NodeId, Offsets> = (members.clone())
            .filter_map(|node| Some((node, self.clocks.fresh_offsets(node)?)))
            .collect();
        let present = members.clone().filter(|node| *node == view.me || answers.contains_key(node));
        let uptime = |node| self.roles.stats.stat(node, StatId::UPTIME_SECONDS);
        let is_young =
            members.clone().filter_map(uptime).all(|seconds| seconds < STEP_DELAY.as_secs());
        let agrees = |offset: i64| offset.abs_diff(self.clocks.lead()) < STEP_MILLIS;
        let has_followed = |node| answers.get(node).is_some_and(|offsets| agrees(offsets.own));
        let own_time = self.context.clock.wall();
        let system_time = WallMillis(own_time.0.saturating_add_signed(self.clocks.lead()));
        let ran_until = self.context.options.ran_until;
        let restores_order = ran_until.is_some_and(|end| own_time < end && end <= system_time);
        (present.count() * 2 > members.count() || restores_order)
            && answers.values().all(|offsets| agrees(offsets.system))
            && (is_young || serving.iter().any(has_followed))
    }

    /// Adjusts this node's clock. Called after a full round, which asks all members. After a quiet
    /// round, which asks only a few, it is called only if `Clocks::agree` holds.
    pub(super) fn set_clock(&self, view: &View) {
        let clocks = &self.clocks;
        let others: Vec<NodeId> = view.peers().collect();
        lock(&clocks.samples).retain(|node, _| others.contains(node));
        let placed: Vec<NodeId> = (view.table.members.iter())
            .filter(|member| member.is_placed() && member.identity.node != view.me)
            .map(|member| member.identity.node)
            .collect();
        let is_active = |node: NodeId| view.phase_of(node) == Some(Phase::Active);
        let serving = |node: &&NodeId| is_active(**node) && self.roles.reports().is_settled(**node);
        let serving: Vec<NodeId> = placed.iter().filter(serving).copied().collect();
        let is_sure = self.roles.fenced().is_none() && !self.roles.is_recovering();
        let serves = is_active(view.me) && is_sure;
        let wanted = clocks.correction(serves, &placed, &serving, self.context.options.ran_until);
        let is_step = wanted.unsigned_abs() >= STEP_MILLIS;
        let lead = clocks.lead();
        let is_off = is_step || lead.unsigned_abs() >= STEP_MILLIS;
        if Rule::NodeClock.is_broken() || is_off && self.trusts_system_clock(view, &serving) {
            // The snapshots keep their order. Otherwise all of them could lose it at once.
            clocks.shift(lead);
        } else if !is_step || !serves || clocks.has_persisted(wanted, self.context.clock.now()) {
            clocks.shift(wanted);
        }
        if !is_step {
            *lock(&clocks.step) = None;
        }
        if !clocks.set.is_open() && self.clocks.has_all_samples(&self.context.clock, view) {
            clocks.set.open();
        }
        for sample in lock(&clocks.samples).values_mut() {
            sample.fresh = false;
        }
        clocks.log_lead();
        self.context.metrics.cluster.clock_lead.set(seconds(clocks.lead()));
    }
}

impl Clocks {
    /// Returns whether all members that are not gone or paused have answered in this round, or
    /// `ring_grace` has passed. While a restarted cluster misses members, the clocks of at least
    /// two nodes must also agree: the first node may have a wrong clock, and cannot detect that
    /// alone.
    fn has_all_samples(&self, clock: &SharedClock, view: &View) -> bool {
        let now = clock.now();
        let is_complete =
            !view.table.members.iter().any(|it| it.is_placed() && it.identity.is_placeholder());
        let samples = lock(&self.samples);
        let is_confirmed = !samples.is_empty()
            && samples.values().all(|sample| {
                sample.clocks.is_some_and(|it| it.system.unsigned_abs() < STEP_MILLIS)
            });
        let mut awaited = view.others().filter(|it| it.identity.phase != Phase::Paused);
        let has_answered = |node| samples.get(node).is_some_and(|sample| sample.fresh);
        now.saturating_since(self.started) >= view.table.facts.ring_grace
            || (is_complete || is_confirmed)
                && awaited.all(|member| has_answered(&member.identity.node))
    }
}

#[cfg(test)]
mod tests {
    use chickadee_system::runtime::clock::SimulatedClock;

    use super::*;

    const HOUR: i64 = 3_600_000;

    /// The offsets of a peer's node clock and system clock; `None` if it does not answer.
    type Peer = Option<(i64, i64)>;

    /// A node with its peers' clocks.
    struct Fixture {
        system: Arc<SimulatedClock>,
        clocks: Clocks,
        others: Vec<NodeId>,
    }

    impl Fixture {
        fn new(others: &[Peer]) -> Self {
            let system = Arc::new(SimulatedClock::new(WallMillis(1_795_000_000_000)));
            let clocks = Clocks::new(Arc::new(SteadyClock::new(Arc::clone(&system) as _)));
            let now = clocks.own.wall();
            for (node, offsets) in (0..).map(NodeId).zip(others) {
                if let Some((own, system)) = offsets {
                    let wall = WallMillis(now.0.saturating_add_signed(*own));
                    clocks.record_sample(node, wall, system - own, now, now);
                }
            }
            let others = (0..).map(NodeId).take(others.len()).collect();
            Self { system, clocks, others }
        }

        /// Returns the correction of the node clock after the system clock has stepped by `step`.
        fn correction_after(&self, step: i64, serves: bool) -> i64 {
            self.system.set_skew(step);
            self.clocks.correction(serves, &self.others, &self.others, None)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_is_followed_only_if_the_median_shows_it() {
        let right = Some((0, 0));
        let stepped = Some((0, HOUR));
        let unreachable = None;
        let cases: [(&[Peer], i64); 10] = [
            (&[], HOUR),
            (&[right], 0),
            (&[stepped], HOUR),
            (&[unreachable], 0),
            (&[right, right], 0),
            (&[right, stepped], HOUR),
            (&[unreachable, unreachable], 0),
            (&[unreachable, stepped], HOUR),
            (&[right, right, stepped], 0),
            (&[right, stepped, stepped], HOUR),
        ];
        for (others, expected) in cases {
            for sign in [1, -1] {
                let mirrored = |clocks: &Peer| clocks.map(|(a, b)| (a, b * sign));
                let others: Vec<_> = others.iter().map(mirrored).collect();
                let wanted = Fixture::new(&others).correction_after(HOUR * sign, true);
                assert_eq!(wanted, expected * sign, "{others:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_correction_leads_to_the_time_of_the_cluster() {
        let right = Some((0, 0));
        let earlier = Some((-200, -200));
        let cases: [(&[Peer], i64, i64); 9] = [
            (&[], 300, 300),
            (&[right, right], 300, 0),
            (&[right, None], -300, 0),
            (&[right, Some((0, HOUR))], 300, 0),
            (&[right, Some((0, 300))], 300, 299),
            (&[earlier, earlier], 0, -199),
            (&[earlier], 0, -199),
            (&[Some((200, 200))], 0, 0),
            (&[Some((0, -200))], 0, 0),
        ];
        for (others, lead, expected) in cases {
            assert_eq!(Fixture::new(others).correction_after(lead, true), expected, "{others:?}");
        }
        assert_eq!(Fixture::new(&[Some((200, 200))]).correction_after(0, false), 199);
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_answers_move_no_clock() {
        let fixture = Fixture::new(&[None, None]);
        let now = fixture.clocks.own.wall();
        for node in &fixture.others {
            fixture.clocks.record_sample(*node, now, 0, now, now.saturating_add(900));
        }
        assert_eq!(fixture.correction_after(-200, true), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_does_not_serve_takes_the_time_of_those_that_do() {
        let others = [Some((-HOUR, -HOUR)), Some((-HOUR, 0))];
        assert_eq!(Fixture::new(&others).correction_after(0, false), -HOUR);
        let mut fixture = Fixture::new(&others[..1]);
        assert_eq!(fixture.correction_after(0, false), -HOUR);
        fixture.others.clear();
        assert_eq!(fixture.correction_after(0, false), 0, "no node serves: keep the local time");
    }

    #[tokio::test(start_paused = true)]
    async fn of_two_times_a_restarted_node_takes_the_earlier_that_is_possible() {
        // The peer's offset, the hours since the previous run by this node's clock, and the step.
        for (peer, hours_off, expected) in [(2, 0, 0), (-2, 2, -2), (-2, 1, 0), (2, -2, 2)] {
            let Fixture { clocks, others, .. } = Fixture::new(&[Some((peer * HOUR, peer * HOUR))]);
            let ran_until =
                WallMillis(clocks.own.wall().0.saturating_add_signed(-hours_off * HOUR));
            assert_eq!(clocks.correction(false, &others, &[], Some(ran_until)), expected * HOUR);
            assert_eq!(clocks.correction(false, &others, &[], None), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_must_persist_for_minutes() {
        let fixture = Fixture::new(&[]);
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        assert!(!fixture.clocks.has_persisted(HOUR, at(0)));
        assert!(!fixture.clocks.has_persisted(HOUR + 20, at(299)));
        assert!(fixture.clocks.has_persisted(HOUR, at(300)));
        assert!(!fixture.clocks.has_persisted(2 * HOUR, at(301)), "another step");
        assert!(!fixture.clocks.has_persisted(2 * HOUR, at(600)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_yields_no_measurement() {
        let fixture = Fixture::new(&[]);
        let now = fixture.clocks.own.wall();
        let wall = now.saturating_add(5_100);
        fixture.clocks.record_sample(NodeId(1), wall, 0, now, now.saturating_add(1_001));
        assert_eq!(lock(&fixture.clocks.samples)[&NodeId(1)].clocks, None);
        fixture.clocks.record_sample(NodeId(1), wall, 0, now, now.saturating_add(200));
        let clocks = lock(&fixture.clocks.samples)[&NodeId(1)].clocks;
        assert_eq!(clocks, Some(Offsets { own: 5_000, system: 5_000, error: 101 }));
        fixture.clocks.shift(5_000);
        let clocks = lock(&fixture.clocks.samples)[&NodeId(1)].clocks;
        assert_eq!(clocks, Some(Offsets { own: 0, system: 0, error: 101 }));
    }
}
