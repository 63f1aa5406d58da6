//! Queues what happened to a slot for its replicas, under the slot's lock.

use std::sync::Arc;

use crate::cluster::Shared;
use crate::cluster::breakage::Rule;
use crate::cluster::view::View;
use crate::config::AcksShortfall;
use crate::resp::errors;
use crate::store::Shard;
use crate::types::Slot;
use crate::wire::replication;

use super::group::Group;
use super::link::{Link, Outgoing, ToDrive};
use super::quorum::{Awaited, Tally};

impl Shared {
    /// Why a write is refused before it is executed: too few copies where that is an error.
    pub(in crate::cluster) fn refusal(&self, slot: Slot) -> Option<&'static str> {
        if self.options.acks_shortfall == AcksShortfall::Accept {
            return None;
        }
        let view = self.view.load();
        let needed = usize::from(self.options.acks.needed(view.table.facts.replicas));
        let replicas = view
            .links(slot)
            .filter(|link| link.is_waited_for() && self.reports.is_in_sync(link.node, slot))
            .count();
        (replicas + 1 < needed).then_some(errors::NOREPLICAS)
    }

    /// Queues what a write did for every replica of the slot. Gives the tally of their answers, if
    /// the client has to wait for them.
    pub(in crate::cluster) fn queue_write(
        &self,
        view: &View,
        shard: &Shard,
        slot: Slot,
        items: &Group,
        to_drive: &mut ToDrive,
    ) -> Option<Awaited> {
        if Rule::Groups.is_broken() {
            for item in
                replication::items(items.items()).take(items.count.saturating_sub(1)).flatten()
            {
                self.queue(view, shard, Outgoing::untallied(slot, &Group::of(&item)), to_drive);
            }
        }
        let needed = self.options.acks.needed(view.table.facts.replicas) - 1;
        // A node without others has nothing to send, and nothing to wait for.
        let is_lone = view.table.members.len() == 1 && items.is_empty();
        if is_lone && self.options.acks_shortfall == AcksShortfall::Accept {
            self.metrics.cluster.shortfalls.increment(u64::from(needed > 0));
            return None;
        }
        if needed == 0 || Rule::Acks.is_broken() {
            self.queue(view, shard, Outgoing::untallied(slot, items), to_drive);
            return None;
        }
        let waiting = u8::try_from(view.links(slot).count()).unwrap_or(u8::MAX);
        let tally = Tally::new(needed, waiting);
        let outgoing = Outgoing { slot, group: items, tally: Some(&tally) };
        self.queue(view, shard, outgoing, to_drive);
        Some(Awaited::new(tally, self.patience(items.most_bytes())))
    }

    /// Queues what happened to a slot for its replicas and other followers. Called under the slot's
    /// shard lock.
    pub(in crate::cluster) fn queue(
        &self,
        view: &View,
        shard: &Shard,
        outgoing: Outgoing<'_>,
        to_drive: &mut ToDrive,
    ) {
        let slot = outgoing.slot;
        for link in view.links(slot) {
            self.queue_for(link, outgoing, to_drive);
        }
        for follower in &shard.header(slot).followers {
            if !view.placement.holds(*follower, slot)
                && let Some(link) = self.link(*follower)
            {
                self.queue_for(&link, Outgoing { tally: None, ..outgoing }, to_drive);
            }
        }
    }

    /// The same for one of them.
    pub(super) fn queue_for(&self, link: &Arc<Link>, what: Outgoing<'_>, to_drive: &mut ToDrive) {
        let index = self.store.shard_index(what.slot);
        if link.push(index, what) {
            to_drive.push((Arc::clone(link), index));
        }
    }
}
