//! The time of day.
//!
//! Expiries are times of day, and so are the stamps of writes. So a node goes by a clock of its
//! own, which a step of the system's clock does not move. In each round all members tell both of
//! their clocks. Then the node sets its own:
//!
//! - A node that does not serve yet, or is not sure of its copies, takes the time of the nodes that
//!   serve.
//! - A node that serves follows its system's clock. A step of a second or more counts once it has
//!   stood for [`STANDS`], and only if the middle of all members' system clocks shows it too.
//!
//! If the number of clocks is even, any time between the two middle ones will do. A member that
//! does not answer counts as one whose clock was not set. So of two nodes neither follows a step
//! that the other has not made. A node that is alone follows every step.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::runtime::clock::SteadyClock;
use crate::runtime::tasks::{Latch, lock};
use crate::types::{Instant, NodeId, Phase, WallMillis};

use super::Shared;
use super::fault_injection::Rule;
use super::view::View;

/// From how many milliseconds on a difference is a step, and not a correction.
const STEP: u64 = 1_000;
/// How long a step must have stood: time for an operator to see that a clock was set wrong.
const STANDS: Duration = Duration::from_mins(5);
/// An answer that took longer measures nothing, in milliseconds.
const QUICK_MILLIS: u64 = 1_000;

/// This node's clock, and what is known of the peers'.
pub(super) struct Clocks {
    own: Arc<SteadyClock>,
    told: Mutex<BTreeMap<NodeId, Told>>,
    /// A step that is to be followed if it stands, and since when it does.
    step: Mutex<Option<(i64, Instant)>>,
    /// Whether the log says that the system's clock is off.
    is_off: AtomicBool,
    /// Open once the clock was compared with those of all members.
    set: Latch,
}

/// What a peer last told of its clocks.
#[derive(Clone, Copy, Debug)]
struct Told {
    /// When it came, on this node's clock.
    at: WallMillis,
    /// Its clocks, where it answered quickly.
    clocks: Option<Offsets>,
    /// Whether it came in the present round.
    fresh: bool,
}

/// Milliseconds by which the clocks of a peer are ahead of this node's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Offsets {
    own: i64,
    system: i64,
}

impl Clocks {
    /// Nothing known of others.
    pub(super) fn new(own: Arc<SteadyClock>) -> Self {
        Self {
            own,
            told: Mutex::default(),
            step: Mutex::default(),
            is_off: AtomicBool::new(false),
            set: Latch::new(),
        }
    }

    /// Milliseconds by which the system's clock is ahead of this node's.
    pub(super) fn lead(&self) -> i64 {
        self.own.lead()
    }

    /// Whether the clock is good enough to remove what has expired by it.
    pub(super) fn is_set(&self) -> bool {
        self.set.is_open()
    }

    /// Notes a peer's clocks: what its own shows, and by how much its system's is ahead of that.
    /// `asked` and `now` are this node's time before and after the question.
    pub(super) fn note(
        &self,
        node: NodeId,
        wall: WallMillis,
        lead: i64,
        asked: WallMillis,
        now: WallMillis,
    ) {
        let took = now.saturating_since(asked);
        let clocks = (took <= QUICK_MILLIS).then(|| {
            let half_way = asked.saturating_add(took / 2);
            let own = wall.0.cast_signed().saturating_sub(half_way.0.cast_signed());
            Offsets { own, system: own.saturating_add(lead) }
        });
        lock(&self.told).insert(node, Told { at: now, clocks, fresh: true });
    }

    /// By how much this node's clock is wrong, by the clocks of the others. A node that does not
    /// serve goes by those of `serving`, if there are any; else by all.
    fn wanted(&self, serves: bool, placed: &[NodeId], serving: &[NodeId]) -> i64 {
        let told = lock(&self.told);
        let heard = |node: &NodeId| told.get(node).filter(|told| told.fresh)?.clocks;
        let lead = self.lead();
        let middle = if serves {
            let system = |node| heard(node).map_or(0, |clocks| clocks.system);
            to_middle(placed.iter().map(system).chain([lead]).collect())
        } else {
            let mut own: Vec<i64> = serving.iter().filter_map(heard).map(|it| it.own).collect();
            if own.is_empty() {
                own = told.keys().filter_map(heard).map(|it| it.own).chain([0]).collect();
            }
            to_middle(own)
        };
        // This node knows its own system's clock better than those of others.
        if lead.abs_diff(middle) < STEP { lead } else { middle }
    }

    /// Whether a step has stood for long enough.
    fn has_stood(&self, wanted: i64, now: Instant) -> bool {
        let mut step = lock(&self.step);
        match *step {
            Some((known, since)) if known.abs_diff(wanted) < STEP => {
                now.saturating_since(since) >= STANDS
            }
            _ => {
                *step = Some((wanted, now));
                false
            }
        }
    }

    /// Moves the clock, and what the peers told with it.
    fn shift(&self, millis: i64) {
        self.own.shift(millis);
        for clocks in lock(&self.told).values_mut().filter_map(|told| told.clocks.as_mut()) {
            clocks.own = clocks.own.saturating_sub(millis);
            clocks.system = clocks.system.saturating_sub(millis);
        }
    }

    /// Says in the log when the system's clock begins to be off, and when it is right again.
    fn tell_lead(&self) {
        let lead = self.lead();
        let is_off = lead.unsigned_abs() >= STEP;
        if self.is_off.swap(is_off, Ordering::Relaxed) == is_off {
            return;
        }
        if is_off {
            tracing::warn!(
                ahead_seconds = seconds(lead),
                "the system's clock was set, or is wrong: the node keeps its own time"
            );
        } else {
            tracing::info!("the system's clock and the node's are the same again");
        }
    }
}

/// By how much 0 is to be moved to stand between the middle ones of `clocks`.
fn to_middle(mut clocks: Vec<i64>) -> i64 {
    clocks.sort_unstable();
    let lower = clocks.get(clocks.len().saturating_sub(1) / 2);
    let upper = clocks.get(clocks.len() / 2);
    lower.zip(upper).map_or(0, |(lower, upper)| 0.clamp(*lower, *upper))
}

#[expect(clippy::cast_precision_loss, reason = "milliseconds of a wrong clock")]
fn seconds(millis: i64) -> f64 {
    millis as f64 / 1_000.0
}

impl Shared {
    /// Seconds by which a peer's system clock is ahead of this node's. `None` if the peer was not
    /// heard.
    pub fn clock_offset(&self, node: NodeId) -> Option<f64> {
        let system = lock(&self.clocks.told).get(&node)?.clocks?.system;
        Some(seconds(system.saturating_sub(self.clocks.lead())))
    }

    /// When a peer last gave its slot report; `None` if it did not yet, or is gone.
    pub fn last_told(&self, node: NodeId) -> Option<WallMillis> {
        lock(&self.clocks.told).get(&node).map(|told| told.at)
    }

    /// Waits until the node's clock was compared with those of the others.
    pub async fn clock_is_set(&self) {
        self.clocks.set.opened().await;
    }

    /// Whether every member has answered in this round, former members too, or has had its time. A
    /// cluster that was stopped as a whole starts node by node, and the clock of the first may be
    /// the wrong one.
    fn has_heard_all(&self, view: &View) -> bool {
        let now = self.clock.now();
        let told = lock(&self.clocks.told);
        let mut awaited = view.others().filter(|it| it.identity.phase != Phase::Paused);
        let has_answered = |node| told.get(node).is_some_and(|told| told.fresh);
        self.recovery.kept().has_waited(view, now)
            || !self.recovery.kept().awaits_others(view, now)
                && awaited.all(|member| has_answered(&member.identity.node))
    }

    /// Sets this node's clock after a round in which all were asked.
    pub(super) fn set_clock(&self, view: &View) {
        let clocks = &self.clocks;
        let others: Vec<NodeId> = view.peers().collect();
        lock(&clocks.told).retain(|node, _| others.contains(node));
        let placed: Vec<NodeId> = (view.table.members.iter())
            .filter(|member| member.is_placed() && member.identity.node != view.me)
            .map(|member| member.identity.node)
            .collect();
        let is_active = |node: NodeId| view.phase_of(node) == Some(Phase::Active);
        let serving =
            |node: &&NodeId| is_active(**node) && self.ownership.reports().is_sure(**node);
        let serving: Vec<NodeId> = placed.iter().filter(serving).copied().collect();
        let is_sure = self.fenced().is_none() && self.recovery.kept().until() == 0;
        let serves = is_active(view.me) && is_sure;
        let wanted = clocks.wanted(serves, &placed, &serving);
        let is_step = wanted.unsigned_abs() >= STEP;
        if Rule::OwnTime.is_broken() {
            clocks.shift(clocks.lead());
        } else if !is_step || !serves || clocks.has_stood(wanted, self.clock.now()) {
            clocks.shift(wanted);
            if is_step {
                tracing::warn!(by_seconds = seconds(wanted), "the node's clock was set");
            }
            if is_step && wanted < 0 {
                // By the clock as it was too much had expired.
                self.recovery.kept().prove_again();
                self.ownership.reports().changed();
            }
        }
        if !is_step {
            *lock(&clocks.step) = None;
        }
        if !clocks.set.is_open() && self.has_heard_all(view) {
            clocks.set.open();
        }
        for told in lock(&clocks.told).values_mut() {
            told.fresh = false;
        }
        clocks.tell_lead();
        self.metrics.cluster.clock_lead.set(seconds(clocks.lead()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::{Clock, SimulatedClock};

    const HOUR: i64 = 3_600_000;

    /// By how much the clocks of a peer that answers are ahead, its own and its system's.
    type Peer = Option<(i64, i64)>;

    /// A node with its peers' clocks.
    struct Scene {
        system: Arc<SimulatedClock>,
        clocks: Clocks,
        others: Vec<NodeId>,
    }

    impl Scene {
        fn new(others: &[Peer]) -> Self {
            let system = Arc::new(SimulatedClock::new(WallMillis(1_795_000_000_000)));
            let clocks = Clocks::new(Arc::new(SteadyClock::new(Arc::clone(&system) as _)));
            let now = clocks.own.wall();
            for (node, told) in (0..).map(NodeId).zip(others) {
                if let Some((own, system)) = told {
                    let wall = WallMillis(now.0.saturating_add_signed(*own));
                    clocks.note(node, wall, system - own, now, now);
                }
            }
            let others = (0..).map(NodeId).take(others.len()).collect();
            Self { system, clocks, others }
        }

        /// What this node's clock is to move by if its system's was set.
        fn after(&self, step: i64, serves: bool) -> i64 {
            self.system.set_skew(step);
            self.clocks.wanted(serves, &self.others, &self.others)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_counts_where_the_middle_of_all_clocks_shows_it() {
        let (right, stepped, unreachable) = (Some((0, 0)), Some((0, HOUR)), None);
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
                let wanted = Scene::new(&others).after(HOUR * sign, true);
                assert_eq!(wanted, expected * sign, "{others:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_correction_is_the_own_systems() {
        let scene = Scene::new(&[Some((40, 40)), Some((-700, -700))]);
        assert_eq!(scene.after(300, true), 300);
        assert_eq!(scene.after(300, false), 300);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_does_not_serve_takes_the_time_of_those_that_do() {
        let others = [Some((-HOUR, -HOUR)), Some((-HOUR, 0))];
        assert_eq!(Scene::new(&others).after(0, false), -HOUR);
        let mut scene = Scene::new(&others[..1]);
        assert_eq!(scene.after(0, false), -HOUR);
        scene.others.clear();
        assert_eq!(scene.after(0, false), 0, "neither of two serves: nobody can tell");
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_has_stood_when_it_did_not_change_for_minutes() {
        let scene = Scene::new(&[]);
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        assert!(!scene.clocks.has_stood(HOUR, at(0)));
        assert!(!scene.clocks.has_stood(HOUR + 20, at(299)));
        assert!(scene.clocks.has_stood(HOUR, at(300)));
        assert!(!scene.clocks.has_stood(2 * HOUR, at(301)), "another step");
        assert!(!scene.clocks.has_stood(2 * HOUR, at(600)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_measures_nothing() {
        let scene = Scene::new(&[]);
        let now = scene.clocks.own.wall();
        let wall = now.saturating_add(5_100);
        scene.clocks.note(NodeId(1), wall, 0, now, now.saturating_add(1_001));
        assert_eq!(lock(&scene.clocks.told)[&NodeId(1)].clocks, None);
        scene.clocks.note(NodeId(1), wall, 0, now, now.saturating_add(200));
        let clocks = lock(&scene.clocks.told)[&NodeId(1)].clocks;
        assert_eq!(clocks, Some(Offsets { own: 5_000, system: 5_000 }));
        scene.clocks.shift(5_000);
        let clocks = lock(&scene.clocks.told)[&NodeId(1)].clocks;
        assert_eq!(clocks, Some(Offsets { own: 0, system: 0 }));
    }
}
