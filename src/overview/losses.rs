//! Adds up the recent losses of the cluster.
//!
//! Each member counts the losses that it has found since its start, and every node adds up the
//! growth of those counts. A node that starts later has missed some, so it *inherits* the sums of
//! the members that started before it. Sums pass only from older to younger nodes. A node also
//! stores the sums and inherits them from itself, so a restart of all nodes hides no loss.

use std::collections::BTreeMap;

use chickadee_base::types::{NodeId, NodeStats, StatId, WallMillis};

use super::SHOWN_MILLIS;
use super::health_input::{HealthInput, Member};

/// The difference of uptimes up to which two nodes count as started together, in seconds.
const STARTED_TOGETHER: u64 = 5;
/// The smallest step of the clock that the uptime reveals. The two are not read at the same time.
const CLOCK_STEP_MILLIS: u64 = 30_000;

/// The time of the last loss in a series, and the total of that series. A series ends after
/// `SHOWN_MILLIS` without a loss.
pub(super) type Series = Option<(WallMillis, u64)>;

/// The series of the lost, the rolled-back and the stale slots. This is a stored format.
pub type RecentLosses = [Series; 3];

/// One process of a member. Older processes sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    started: u64,
    node: NodeId,
}

impl Run {
    fn of(member: &Member) -> Self {
        Self { started: member.stat(StatId::STARTED_AT), node: member.node }
    }
}

/// A kind of loss, and the stats that carry it.
struct LossKind {
    /// Returns a member's count since its start.
    count: fn(&NodeStats) -> u64,
    total: StatId,
    time: StatId,
}

const LOST_SLOTS: LossKind =
    LossKind { count: |it| it.lost, total: StatId::RECENT_LOST_SLOTS, time: StatId::SLOTS_LOST_AT };
const ROLLED_BACK_SLOTS: LossKind = LossKind {
    count: |it| it.get(StatId::ROLLED_BACK_SLOTS).unwrap_or(0),
    total: StatId::RECENT_ROLLED_BACK_SLOTS,
    time: StatId::ROLLED_BACK_AT,
};
const STALE_SLOTS: LossKind = LossKind {
    count: |it| it.get(StatId::STALE_SLOTS).unwrap_or(0),
    total: StatId::RECENT_STALE_SLOTS,
    time: StatId::STALE_SLOTS_AT,
};

/// The losses of one kind.
#[derive(Debug, Default)]
struct LossTally {
    last_counts: BTreeMap<NodeId, (Run, u64)>,
    /// The losses since this node started.
    witnessed: Series,
    inherited: BTreeMap<Run, Series>,
    /// The clock minus the uptime at the last input, in milliseconds.
    origin: Option<u64>,
}

impl LossTally {
    fn known(&self) -> Series {
        self.inherited.values().copied().fold(self.witnessed, overlay)
    }

    /// Moves the witnessed losses with a step of the clock, so that they keep their age.
    fn follow_clock(&mut self, now: WallMillis, own: &Member) {
        let uptime = own.figures.as_ref().and_then(|it| it.get(StatId::UPTIME_SECONDS));
        let origin = uptime.map(|seconds| now.0.saturating_sub(seconds * 1_000));
        if let Some((old, new)) = std::mem::replace(&mut self.origin, origin).zip(origin)
            && old.abs_diff(new) >= CLOCK_STEP_MILLIS
            && let Some((at, _)) = &mut self.witnessed
        {
            at.0 = (at.0 + new).saturating_sub(old);
        }
    }

    /// Records a health input, and returns the size of the new losses.
    fn observe(&mut self, input: &HealthInput, kind: &LossKind) -> u64 {
        let Some(own) = input.members.iter().find(|member| member.is_self) else { return 0 };
        self.follow_clock(input.now, own);
        let is_recent = |(at, _): &(WallMillis, u64)| input.now.0.abs_diff(at.0) < SHOWN_MILLIS;
        let (at, total) = self.witnessed.filter(is_recent).unwrap_or_default();
        let mut news = 0u64;
        for member in &input.members {
            let Some(stats) = &member.figures else { continue };
            let run = Run::of(member);
            let count = (kind.count)(stats);
            let before = match self.last_counts.insert(member.node, (run, count)) {
                Some((last, before)) if last == run => before,
                _ if member.is_self || has_started_since(stats, own) => 0,
                _ => count,
            };
            news = news.saturating_add(count.saturating_sub(before));
            if run < Run::of(own) {
                let series = stats.get(kind.time).map(WallMillis).zip(stats.get(kind.total));
                self.inherited.insert(run, series);
            }
        }
        let at = if news > 0 { input.now } else { at };
        self.witnessed = Some((at, total.saturating_add(news))).filter(|(_, total)| *total > 0);
        self.inherited.retain(|_, series| series.as_ref().is_some_and(is_recent));
        news
    }
}

/// Returns whether the node with these stats has run for no longer than `own`.
fn has_started_since(stats: &NodeStats, own: &Member) -> bool {
    let limit = own.stat(StatId::UPTIME_SECONDS).saturating_add(STARTED_TOGETHER);
    stats.get(StatId::UPTIME_SECONDS).is_some_and(|uptime| uptime <= limit)
}

/// Combines two accounts of the same losses.
fn overlay(one: Series, other: Series) -> Series {
    one.into_iter().chain(other).reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))
}

#[derive(Debug, Default)]
pub(super) struct Losses {
    slots: LossTally,
    rolled_back: LossTally,
    stale: LossTally,
}

impl Losses {
    /// Returns the slots that started empty because no copy was left.
    pub(super) fn slots(&self) -> Series {
        self.slots.known()
    }

    /// Returns the slots that went back to a snapshot.
    pub(super) fn rolled_back(&self) -> Series {
        self.rolled_back.known()
    }

    /// Returns the slots that went back to a copy that had missed writes.
    pub(super) fn stale(&self) -> Series {
        self.stale.known()
    }

    pub(super) fn recent(&self) -> RecentLosses {
        [self.slots(), self.rolled_back(), self.stale()]
    }

    /// Inherits the sums of an earlier process of `node`.
    pub(super) fn restore(&mut self, node: NodeId, stored: RecentLosses) {
        let tallies = [&mut self.slots, &mut self.rolled_back, &mut self.stale];
        for (tally, series) in tallies.into_iter().zip(stored) {
            tally.inherited.insert(Run { started: 0, node }, series);
        }
    }

    /// Records a health input, and returns the number of newly lost slots.
    pub(super) fn observe(&mut self, input: &HealthInput) -> u64 {
        self.rolled_back.observe(input, &ROLLED_BACK_SLOTS);
        self.stale.observe(input, &STALE_SLOTS);
        self.slots.observe(input, &LOST_SLOTS)
    }

    /// Adds the sums that younger nodes inherit to this node's stats.
    pub(super) fn report(&self, stats: &mut NodeStats) {
        for (tally, kind) in [
            (&self.slots, LOST_SLOTS),
            (&self.rolled_back, ROLLED_BACK_SLOTS),
            (&self.stale, STALE_SLOTS),
        ] {
            if let Some((at, total)) = tally.known() {
                stats.set(kind.time, at.0);
                stats.set(kind.total, total);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{MINUTE, health_input};

    /// Three nodes that see each other's stats.
    struct Nodes {
        input: HealthInput,
        losses: [Losses; 3],
    }

    impl Nodes {
        fn new() -> Self {
            let mut nodes = Self { input: health_input(3), losses: Default::default() };
            (0..3).for_each(|node| nodes.restart(node));
            nodes
        }

        fn stats(&mut self, node: usize) -> &mut NodeStats {
            self.input.members[node].figures.as_mut().unwrap()
        }

        fn restart(&mut self, node: usize) {
            let mut stats = NodeStats::default();
            stats.set(StatId::STARTED_AT, self.input.now.0);
            *self.stats(node) = stats;
            self.losses[node] = Losses::default();
        }

        /// Returns the lost slots that each node knows after `millis` and two exchanges.
        fn lost_after(&mut self, millis: u64) -> [u64; 3] {
            self.input.now.0 += millis;
            for node in 0..3 {
                let age = self.input.now.0 - self.input.members[node].stat(StatId::STARTED_AT);
                self.stats(node).set(StatId::UPTIME_SECONDS, age / 1_000);
            }
            for node in [2, 1, 0, 2, 1, 0] {
                for (index, member) in self.input.members.iter_mut().enumerate() {
                    member.is_self = index == node;
                }
                self.losses[node].observe(&self.input);
                let stats = self.input.members[node].figures.as_mut().unwrap();
                stats.more.remove(&StatId::RECENT_LOST_SLOTS);
                self.losses[node].report(stats);
            }
            self.losses.each_ref().map(|it| it.slots().map_or(0, |(_, slots)| slots))
        }
    }

    #[test]
    fn a_loss_outlives_the_restart_of_every_node_and_ends_on_time() {
        let mut nodes = Nodes::new();
        assert_eq!(nodes.lost_after(MINUTE), [0; 3]);
        for node in [1, 2] {
            nodes.restart(node);
            nodes.stats(node).lost = 100;
        }
        assert_eq!(nodes.lost_after(1_000), [200; 3]);
        for node in [1, 0, 2, 0, 1, 2] {
            nodes.restart(node);
            nodes.lost_after(0);
            assert_eq!(nodes.lost_after(MINUTE), [200; 3], "after the restart of {node}");
        }
        assert_eq!(nodes.lost_after(4 * MINUTE), [0; 3]);
    }

    #[test]
    fn a_loss_keeps_its_age_through_steps_of_the_clock() {
        let mut nodes = Nodes::new();
        nodes.stats(0).lost = 100;
        nodes.lost_after(0);
        let start = nodes.input.now;
        for now in [start.saturating_add(120 * MINUTE), start] {
            nodes.input.now = now;
            nodes.losses[0].observe(&nodes.input);
            assert_eq!(nodes.losses[0].slots(), Some((now, 100)));
        }
    }

    #[test]
    fn an_old_loss_is_no_news_to_a_node_that_starts() {
        let mut nodes = Nodes::new();
        nodes.stats(0).lost = 100;
        nodes.lost_after(0);
        nodes.lost_after(10 * MINUTE);
        nodes.restart(1);
        assert_eq!(nodes.lost_after(1_000), [0; 3]);
    }
}
