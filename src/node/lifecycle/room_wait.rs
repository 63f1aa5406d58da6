//! Keeps absent members on the ring while the other nodes lack room for their copies.
//! `cluster::copies::room` has the rules.
//!
//! The membership service keeps every absent member until this task calls it dispensable. So a
//! decision that comes late delays a removal, but never evicts a key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Phase};
use chickadee_cluster::{Forecast, RoomDecision, RoomWait, absent_members, successor_of};
use chickadee_overview::RoomShortage;
use chickadee_peer::membership::service::MemberInfo;
use chickadee_system::config::StopPolicy;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::lock;

use crate::NodeState;

/// The least time between two reviews of the same absent members.
const REVIEW_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// That time for each member. Every node asks every other, so a large cluster does so less often.
const REVIEW_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(100);

impl NodeState {
    pub(crate) async fn run_room_wait(self: Arc<Self>) {
        if self.config.room_wait().is_zero() {
            return;
        }
        let mut views = self.cluster_state.view_changes();
        let waiting = async {
            let mut kept = BTreeSet::new();
            loop {
                let mut wait = RoomWait::begin(&self.cluster_state.view().table);
                let absent = wait.absent().clone();
                let has_changed =
                    |_: &u64| absent_members(&self.cluster_state.view().table) != absent;
                loop {
                    self.review_room(&mut wait, &mut kept).await;
                    let changed = async { views.wait_for(has_changed).await.is_ok() };
                    let outcome = if absent.is_empty() {
                        Some(changed.await)
                    } else {
                        within(self.review_interval(), changed).await
                    };
                    match outcome {
                        Some(true) => break,
                        Some(false) => return,
                        None => {}
                    }
                }
            }
        };
        self.tasks.stop_signal().until(waiting).await;
    }

    fn review_interval(&self) -> Duration {
        let members = self.cluster_state.view().placement.members().len();
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        REVIEW_INTERVAL_PER_MEMBER.saturating_mul(members).max(REVIEW_INTERVAL_MIN)
    }

    /// Decides on the absent members, and carries that out. `kept` has the members that have kept
    /// their places for lack of room at some time of their present absence.
    async fn review_room(&self, wait: &mut RoomWait, kept: &mut BTreeSet<NodeId>) {
        // A node that pauses takes no member off the ring.
        let decision =
            if wait.absent().is_empty() || self.cluster_state.view().phase == Phase::Paused {
                RoomDecision::default()
            } else {
                let survey = self.control.survey_room().await;
                wait.review(&survey, self.clock.now())
            };
        let RoomDecision { dispensable, forecast } = decision;
        for node in self.departed_members(&dispensable, kept) {
            self.members.forget(node).await;
        }
        let is_short = !forecast.short.is_empty();
        let keeping = if is_short { wait.absent() - &dispensable } else { BTreeSet::new() };
        *kept = &(&*kept | &keeping) & wait.absent();
        self.show_room_shortage(keeping, forecast);
        self.members.set_dispensable(dispensable).await;
    }

    /// Returns the dead members that will not return: those whose names are taken, and those that
    /// would have left at their stop if there had been room.
    fn departed_members(
        &self,
        dispensable: &BTreeSet<NodeId>,
        kept: &BTreeSet<NodeId>,
    ) -> Vec<NodeId> {
        let table = self.members.table();
        let was_leaving = |it: &MemberInfo| {
            it.identity.phase == Phase::Paused
                && self.config.cluster.on_stop == StopPolicy::Leave
                && kept.contains(&it.identity.node)
        };
        let has_departed = |it: &&MemberInfo| {
            (it.removed || dispensable.contains(&it.identity.node))
                && (successor_of(&table, it).is_some() || was_leaving(it))
        };
        table.members.iter().filter(has_departed).map(|it| it.identity.node).collect()
    }

    /// Publishes the members that keep their places for the verdict, and logs new ones.
    fn show_room_shortage(&self, absent: BTreeSet<NodeId>, forecast: Forecast) {
        let is_short = !absent.is_empty();
        let mut shown = lock(&self.room_shortage);
        if is_short && shown.as_ref().is_none_or(|it| it.absent != absent) {
            log::warn!(
                absent = self.names_of(&absent),
                short = self.names_of(&forecast.short),
                missing_bytes = forecast.missing_bytes,
                "absent members keep their places: the others lack room for their copies"
            );
        }
        let wait = self.config.room_wait();
        *shown = is_short.then_some(RoomShortage { absent, short: forecast.short, wait });
    }

    /// Returns whether this stopping node should keep its place, because its copies do not fit.
    pub(super) async fn should_keep_place(&self) -> bool {
        if self.config.room_wait().is_zero() {
            return false;
        }
        let survey = self.control.survey_room().await;
        survey.tolerates_absence() && !survey.forecast(&[self.me].into()).short.is_empty()
    }

    pub(super) fn names_of(&self, nodes: &BTreeSet<NodeId>) -> String {
        let view = self.cluster_state.view();
        let mut names: Vec<_> = nodes.iter().map(|node| view.name_of(*node)).collect();
        names.sort_unstable();
        names.join(" ")
    }

    /// Predicts what the other nodes would lack if this one left. That also ends the wait for the
    /// absent members.
    pub(crate) async fn forecast_leave(&self) -> Forecast {
        let mut leaving = absent_members(&self.cluster_state.view().table);
        leaving.insert(self.me);
        self.control.survey_room().await.forecast(&leaving)
    }

    /// Returns whether the member whose name this node has taken is still on the ring. Its slots
    /// then lack copies, so no further node may be replaced.
    pub(crate) fn has_predecessor_on_ring(&self) -> bool {
        let table = &self.cluster_state.view().table;
        let mut successors = table
            .members
            .iter()
            .filter(|it| it.is_placed())
            .filter_map(|it| successor_of(table, it));
        successors.any(|it| it.identity.node == self.me)
    }
}
