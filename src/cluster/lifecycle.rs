//! The methods by which the node starts, saves and stops, and an operator goes on without absent
//! nodes. Like those of `facade`, they forward to the subsystems.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::{NodeId, Phase, SlotSet};
use chickadee_peer::wire::roster::Load;
use chickadee_system::runtime::clock::within;
use tokio::sync::oneshot;

use crate::failover::roles::old_copies::{SetAside, slots_in};
use crate::failover::roles::roster_store::{RosterStore, SnapshotId};
use crate::failover::roles::snapshot_seal::SnapshotContents;
use crate::failover::roles::standing::{FormRefusal, Formed, RestartWait, Tally};
use crate::limits::VOTE_TIMEOUT;
use crate::state::ClusterState;

/// The start.
impl ClusterState {
    /// Returns the state of the roster's file.
    pub fn roster_store(&self) -> &RosterStore {
        &self.roles.roster_store
    }

    /// Adds the members of a stopped cluster that this node continues without a roster of its own.
    pub fn expect_voters(&self, voters: &BTreeSet<NodeId>) {
        self.roles.standing().former.extend(voters);
    }

    /// Sets whether keys of the last run are missing. This matters only before the first roster.
    pub fn set_crashed(&self, has_crashed: bool) {
        self.roles.gate.set_crashed(has_crashed);
    }

    /// Sets whether a user has asked for snapshots, and so accepts old values after a crash.
    pub fn set_keeps_snapshots(&self, keeps_snapshots: bool) {
        self.roles.standing().keeps_snapshots = keeps_snapshots;
    }

    /// Records that the snapshot is being loaded. Until [`Self::finish_load`], this node answers no
    /// write, and syncs nothing.
    pub fn note_loading(&self, is_stalled: bool) {
        self.roles.gate.set_load(if is_stalled { Load::Stalled } else { Load::Running });
    }

    /// Ends the load of `file`, if any, which was loaded whole or in part.
    pub fn finish_load(&self, file: Option<SnapshotId>, is_whole: bool) {
        self.roles.finish_load(file, is_whole);
    }

    /// Returns whether the snapshot is being loaded.
    pub fn is_loading(&self) -> bool {
        self.roles.gate.stage().load != Load::Done
    }

    /// Returns whether this node has copies from its snapshot that it does not serve with yet.
    pub fn is_recovering(&self) -> bool {
        self.roles.is_recovering()
    }

    /// Returns whether the other nodes serve every slot.
    pub fn do_others_serve_all(&self) -> bool {
        self.uncovered(SlotSet::full(), |report| &report.primary).is_empty()
    }

    /// Waits until the old copies must be set aside. [`Self::finish_set_aside`] must follow.
    pub async fn set_aside_requested(&self) -> SetAside {
        self.roles.old_copies.set_aside_requested().await
    }

    /// Lets this node drop the old copies.
    pub fn finish_set_aside(&self) {
        self.roles.old_copies.finish_set_aside();
        self.roles.request_round();
    }

    /// Forgets the roster and gives up all copies, because this node has abandoned its cluster.
    pub fn start_over(&self) {
        self.roles.standing().former.clear();
        self.ownership.change_history(Arc::default());
        self.roles.flush_log.clear();
        self.registry.start_over();
    }
}

/// The quorum.
impl ClusterState {
    /// Returns the last count of the voters, and for how long this node has had or lacked a quorum.
    pub fn tally(&self) -> (Tally, Duration) {
        self.roles.tally()
    }

    /// Treats the roster as confirmed, so that a fuzzed node without rounds answers writes.
    #[cfg(fuzzing)]
    pub fn confirm_roster(&self) {
        self.roles.gate.confirm();
    }

    /// Returns the wait of a restarted cluster.
    pub fn restart_wait(&self) -> Option<RestartWait> {
        self.roles.standing().restart_wait.clone()
    }

    /// Goes on without the absent nodes.
    pub async fn form(&self) -> Result<Formed, FormRefusal> {
        let (request, answer) = oneshot::channel();
        self.roles.standing().form_requests.push(request);
        self.roles.request_round();
        within(VOTE_TIMEOUT * 2, answer)
            .await
            .and_then(Result::ok)
            .unwrap_or(Err(FormRefusal::Undecided))
    }

    /// Records that an operator has forgotten a member. Without a quorum, this node goes on once
    /// the remaining voters suffice.
    pub fn note_forgotten(&self) {
        self.roles.standing().has_forgotten = true;
        self.roles.request_round();
    }
}

/// Snapshots, and the stop.
impl ClusterState {
    /// Describes the snapshot that begins now; `None` if this node has no copy.
    pub fn snapshot_contents(&self) -> Option<SnapshotContents> {
        self.roles.snapshot_contents()
    }

    /// Stores the mark of a snapshot that has been written. Returns whether that has succeeded.
    pub async fn mark_snapshot(&self, file: SnapshotId, contents: SnapshotContents) -> bool {
        self.roles.mark_snapshot(file, contents, VOTE_TIMEOUT).await
    }

    /// Returns whether a slot may need this node's copy.
    pub fn has_last_copies(&self) -> bool {
        let own = self.roles.own_report();
        let mut copies =
            if self.is_loading() { SlotSet::full() } else { slots_in(&own.old_copies) };
        copies.union_with(&own.in_sync);
        !self.uncovered(copies, |report| &report.in_sync).is_empty()
    }

    /// Returns those of `slots` that are not in the `part` of an answering peer's report.
    fn uncovered(
        &self,
        mut slots: SlotSet,
        part: impl Fn(&chickadee_peer::wire::message::SlotReport) -> &SlotSet,
    ) -> SlotSet {
        let view = self.context.view();
        for (node, peer) in self.roles.reports().peers() {
            if self.links.is_answering(&view, node) {
                slots.subtract(part(&peer.report));
            }
        }
        slots
    }

    /// Drops the roles that a stopping node could not hand over. Its replicas still take writes.
    pub fn resign(&self) {
        self.roles.resign();
    }

    /// Returns whether all other members stop too, and some are still primaries.
    pub fn awaits_resignations(&self) -> bool {
        let view = self.context.view();
        let has_roles = |node| {
            self.links.is_answering(&view, node)
                && !self.roles.reports().last_primary(node).is_empty()
        };
        let mut serving = view
            .peers()
            .filter(|it| self.roles.is_serving(&view, *it) || has_roles(*it))
            .peekable();
        let awaits = serving.peek().is_some()
            && serving.all(|node| view.phase_of(node) == Some(Phase::Paused));
        if awaits {
            self.roles.request_round();
        }
        awaits
    }

    /// Refuses all further replicated writes, so that the next snapshot is final.
    pub fn refuse_writes(&self) {
        self.roles.gate.close();
    }

    /// Waits until the running nodes keep their quorum without this one, or nothing can be done
    /// about it.
    pub async fn give_up_vote(&self) {
        let (departure, is_done) = oneshot::channel();
        self.roles.standing().departure = Some(departure);
        let asking = async {
            loop {
                self.refresh_reports().await;
            }
        };
        tokio::select! {
            biased;
            _dropped = is_done => {}
            () = asking => {}
        }
    }
}
