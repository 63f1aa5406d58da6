//! Puts a record into a shard: over the entry of its key if it fits there, else at the end of a
//! queue.
//!
//! Where it goes is worked out once, as a [`Plan`]. The plan tells how many bytes that takes, and
//! holds until the shard's entries change.

use crate::types::{RecordRef, Slot, Version};

use super::digest::db_of;
use super::entry::Shape;
use super::exempt::{Candidate, Exemption};
use super::handle::Handle;
use super::place::KeyPlace;
use super::queue::{Queue, Target};
use super::shard::Shard;

/// Where a record goes.
pub(super) struct Plan {
    slot: Slot,
    hash: u64,
    shape: Shape,
    way: Way,
}

#[derive(Clone, Copy)]
enum Way {
    /// Over an entry of the same shape.
    Over(Handle),
    /// Over a longer entry, whose rest is dead then.
    Shrunk(Handle),
    /// To the end of a queue. The entry that the key had is dead then.
    Appended(Queue, Option<Handle>),
}

impl Shard {
    /// Where a record goes whose key has the entry `old`.
    #[inline]
    pub(super) fn plan(
        &self,
        slot: Slot,
        hash: u64,
        old: Option<Handle>,
        record: &RecordRef<'_>,
    ) -> Plan {
        let shape = self.log.shape(record);
        let queue = self.queue_for(
            Candidate { slot, key: record.key, hash, expires: shape.expires() },
            old,
            shape,
        );
        let stays = old.filter(|handle| self.log.queue_of(*handle) == queue);
        let way = match stays.map(|handle| (handle, self.log.entry(handle))) {
            Some((handle, entry)) if entry.has_shape(shape) => Way::Over(handle),
            Some((handle, entry)) if entry.can_shrink_to(shape) => Way::Shrunk(handle),
            Some(_) | None => Way::Appended(queue, old),
        };
        Plan { slot, hash, shape, way }
    }

    /// Bytes that a plan adds to the budget at most.
    #[inline]
    pub(super) fn need(&self, plan: &Plan) -> usize {
        let Way::Appended(queue, _) = plan.way else { return 0 };
        self.table(plan.slot).growth(plan.hash)
            + plan.shape.outside_bytes()
            + self.page_for(Target::End(queue), plan.shape.len)
    }

    /// Stores a record as planned.
    pub(super) fn store(&mut self, plan: &Plan, record: &RecordRef<'_>) {
        let Plan { slot, hash, shape, way } = *plan;
        self.sweep.note(record.expires_at);
        let header = &mut self.slots[self.place.local(slot)].header;
        header.add(&self.seeds.share(hash, record), shape.charged());
        if let Way::Over(old) | Way::Shrunk(old) | Way::Appended(_, Some(old)) = way {
            let entry = self.log.entry(old);
            header.subtract(&self.seeds.share_of(hash, entry), entry.charged());
        }
        match way {
            Way::Over(old) => return self.log.overwrite(old, record, shape),
            Way::Shrunk(old) => self.log.shrink(old, record, shape),
            Way::Appended(queue, old) => self.append(plan, (queue, old), record),
        }
        self.charge();
    }

    #[inline(never)]
    fn append(
        &mut self,
        plan: &Plan,
        (queue, old): (Queue, Option<Handle>),
        record: &RecordRef<'_>,
    ) {
        let Plan { slot, hash, shape, .. } = *plan;
        let uses = old.map_or(0, |handle| self.log.entry(handle).uses() + 1);
        self.ghost.take(hash);
        let target = Target::End(queue);
        self.note_queue(slot, queue);
        self.open_for(target, shape.len);
        let new = self.log.append(target, record, shape, uses);
        if let Some(old) = old {
            self.slots[self.place.local(slot)].table.replace(hash, old, new);
            self.log.kill(old);
        } else {
            self.insert(slot, hash, new);
        }
    }

    /// The queue of a record: an overwritten entry keeps its queue, and a key that comes back soon
    /// after its eviction is not new.
    #[inline]
    pub(super) fn queue_for(
        &self,
        candidate: Candidate<'_>,
        old: Option<Handle>,
        shape: Shape,
    ) -> Queue {
        if shape.is_tombstone() {
            return Queue::Tombstones;
        }
        if self.exemption(candidate, None) == Some(Exemption::Lasting) {
            return Queue::Retained;
        }
        if !self.header(candidate.slot).copy.is_primary() {
            return Queue::Replica;
        }
        match old.map(|handle| self.log.queue_of(handle)) {
            Some(queue @ (Queue::Small | Queue::Main)) => queue,
            _ if self.ghost.contains(candidate.hash) => Queue::Main,
            _ => Queue::Small,
        }
    }

    /// The same for the key of a place.
    pub(super) fn queue_at(&self, place: &KeyPlace, old: Option<Handle>, shape: Shape) -> Queue {
        let (slot, hash) = place.spot();
        let candidate = Candidate { slot, key: place.stored(), hash, expires: shape.expires() };
        self.queue_for(candidate, old, shape)
    }

    /// The version of a write: above that of what is there, and above the floors.
    pub(super) fn stamp_at(
        &mut self,
        place: &KeyPlace,
        stored: Version,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> Version {
        let version = stamp(self, stored);
        debug_assert!(
            version > self.header(place.slot()).floor(db_of(place.stored())),
            "BUG: a write was stamped below a floor"
        );
        version
    }
}
