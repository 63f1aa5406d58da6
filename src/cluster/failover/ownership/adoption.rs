//! Puts a new roster into effect on this node.
//!
//! The view gets the roster first. Then every copy that it does not list becomes an old one, under
//! its slot's lock. So a write that has seen the earlier view is queued by then, and can be
//! released from its wait for a struck holder.

use std::borrow::Cow;
use std::sync::Arc;

use chickadee_base::log;
use chickadee_base::types::{Slot, SlotSet};
use chickadee_peer::wire::roster::{Rank, Roster, RosterAnswer, RosterRequest};

use super::Ownership;
use crate::failover::roles::fence::FenceReason;
use crate::failover::roles::roster_store::SnapshotMark;
use crate::failover::roster::agreement::Votes;
use crate::fault_injection::Rule;
use crate::view::View;

impl Ownership {
    /// Handles a request as a voter and learner. A vote in the answer is not on disk yet.
    pub(super) fn handle_roster_request(&self, request: RosterRequest) -> RosterAnswer {
        let _one_at_a_time = self.roles.lock_view();
        let me = self.context.options.me;
        let store = &self.roles.roster_store;
        let (answer, roster) = store.update(|it| {
            let answer = it.votes.handle(me, request);
            self.roles.lease.review(me, &it.votes);
            (answer, Arc::clone(it.votes.roster()))
        });
        if roster.id != self.context.view().roster.id {
            self.apply_roster(roster, true);
        }
        answer
    }

    /// Replaces the roster by one of a history that this node's copies are no part of. It may be no
    /// roster at all.
    pub(crate) fn change_history(&self, roster: Arc<Roster>) {
        let _one_at_a_time = self.roles.lock_view();
        self.roles.roster_store.update(|stored| {
            stored.votes = Votes::new(Arc::clone(&roster));
            stored.snapshot = Some(SnapshotMark::void());
            self.roles.lease.review(self.context.options.me, &stored.votes);
        });
        self.roles.old_copies.void();
        self.apply_roster(roster, Rule::LoserSetsAside.is_broken());
    }

    /// `continues` says whether the copies of this node belong to the roster's history.
    fn apply_roster(&self, roster: Arc<Roster>, continues: bool) {
        let last = self.context.view();
        if last.roster.voters != roster.voters {
            self.roles.lease.note_other_voters(self.context.clock.now());
        }
        let last_links = self.links.by_node.load_full();
        let links = self.update_links(&last.table, &roster);
        let view = Arc::new(View::build(Arc::clone(&last.table), roster, &links, Some(&last)));
        self.context.view.store(Arc::clone(&view));
        let roster = &view.roster;
        let held = if continues { roster.slots_of(view.me) } else { Cow::default() };
        self.retain_copies(&last.roster, &held, continues);
        for (node, link) in last_links.iter() {
            let mut struck = last.roster.slots_of(*node).into_owned();
            struck.subtract(&roster.slots_of(*node));
            if !struck.is_empty() {
                struck.iter().for_each(|slot| self.roles.hints().clear_if(slot, *node));
                link.release(&struck);
            }
        }
        self.roles.reports().apply_roster(roster);
        self.context.metrics.cluster.roster_changes.increment(1);
        log::debug!(number = roster.id.number, voters = roster.voters.len(), "roster changed");
        self.roles.count_view();
        self.roles.request_round();
    }

    /// Makes all copies but `held` old ones.
    fn retain_copies(&self, last: &Roster, held: &SlotSet, continues: bool) {
        let roles = &self.roles;
        let store = &self.context.store;
        let is_struck = |slot: Slot| !held.contains(slot) && !Rule::StruckIsOld.is_broken();
        if roles.own_report().primary.iter().any(is_struck) {
            if !continues && roles.has_held_keys() {
                roles.count_stale(roles.own_report().primary.len());
            }
            roles.fence_off(FenceReason::Suspected);
        }
        let was_held = last.slots_of(self.context.options.me);
        let (mut demoted, mut unfinished) = (SlotSet::new(), SlotSet::new());
        let mut has_new_role = false;
        let mut clock = 1;
        store.each_header(|slot, header| {
            if is_struck(slot) && header.copy.is_in_sync() {
                has_new_role |= header.copy.is_primary();
                clock = clock.max(header.newest_clock());
                header.copy.demote(header.newest_clock());
                header.watermarks.clear();
                demoted.insert(slot);
            } else if is_struck(slot) && was_held.contains(slot) && !header.copy.is_old() {
                unfinished.insert(slot);
            }
        });
        if has_new_role {
            roles.fence_off(FenceReason::Suspected);
        }
        for slot in unfinished.iter() {
            roles.forfeit_copy(&mut store.lock(slot), slot);
        }
        if !demoted.is_empty() {
            let rank = if continues { Rank { number: last.id.number, clock } } else { Rank::VOID };
            roles.old_copies.add(rank, &demoted, roles.gate.stage().is_sealed);
            roles.reports().changed();
        }
    }
}

#[cfg(test)]
impl Ownership {
    /// Adopts the next roster, as if a quorum had decided it.
    pub(crate) fn amend(&self, change: &[chickadee_peer::wire::roster::Amendment]) {
        let next = self.context.view().roster.amended(change);
        self.handle_roster_request(RosterRequest::Install(Arc::new(next)));
    }
}
