//! Stores a record in a shard: over the key's existing entry if the record fits there and belongs
//! in the same queue, otherwise at the end of one of the eviction queues.
//!
//! The destination is computed once, as a [`Plan`]. A plan also determines the bytes needed, and is
//! valid until the shard's entries change.

use chickadee_base::types::queue_share::Tier;
use chickadee_base::types::{RecordRef, Slot, Version};

use super::digest::db_of;
use super::entry::Shape;
use super::exempt::{Candidate, Exemption};
use super::handle::Handle;
use super::place::KeyPlace;
use super::queue::{Queue, Target};
use super::shard::Shard;

/// The destination of a record, and its shape: its layout in a page.
pub(super) struct Plan {
    slot: Slot,
    hash: u64,
    shape: Shape,
    mode: WriteMode,
}

#[derive(Clone, Copy)]
enum WriteMode {
    /// Overwrites an entry of the same shape.
    Overwrite(Handle),
    /// Overwrites an outside value in its extent. A new extent would take the lock of the slabs,
    /// which all shards share.
    Refill(Handle),
    /// Overwrites a longer entry, whose remaining bytes become *dead*: unused, but still part of
    /// the page.
    Shrink(Handle),
    /// Appends to a queue. The key's previous entry becomes dead, unless it is the queue's last.
    Append(Queue, Option<Handle>),
}

impl Shard {
    /// Plans the write of a record whose key has the entry `old`.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call copies the result")]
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
            Some((handle, entry)) if entry.has_shape(shape) => WriteMode::Overwrite(handle),
            Some((handle, entry)) if entry.can_shrink_to(shape) => WriteMode::Shrink(handle),
            Some((handle, entry))
                if shape.is_outside()
                    && record.body.whole().is_some()
                    && entry.has_extent(shape) =>
            {
                WriteMode::Refill(handle)
            }
            Some(_) | None => WriteMode::Append(queue, old),
        };
        Plan { slot, hash, shape, mode: way }
    }

    /// Returns an upper bound of the bytes that a plan adds.
    #[inline]
    pub(super) fn bytes_needed(&self, plan: &Plan) -> usize {
        let WriteMode::Append(queue, _) = plan.mode else { return 0 };
        self.table(plan.slot).growth(plan.hash)
            + plan.shape.outside_bytes()
            + self.page_for(Target::End(queue), plan.shape.len)
    }

    /// Stores a record as planned.
    pub(super) fn store(&mut self, plan: &Plan, record: &RecordRef<'_>) {
        let Plan { slot, hash, shape, mode: way } = *plan;
        self.sweep.note(record.expires_at);
        let header = &mut self.slots[self.layout.local(slot)].header;
        let db = db_of(record.key);
        header.add(db, &self.seeds.share(hash, record), shape.charged());
        if let WriteMode::Overwrite(old)
        | WriteMode::Refill(old)
        | WriteMode::Shrink(old)
        | WriteMode::Append(_, Some(old)) = way
        {
            let entry = self.log.entry(old);
            header.subtract(db, &self.seeds.share_of(hash, entry), entry.charged());
        }
        match way {
            WriteMode::Overwrite(old) => return self.log.overwrite(old, record, shape),
            WriteMode::Refill(old) => return self.log.refill(old, record, shape),
            WriteMode::Shrink(old) => self.log.shrink(old, record, shape),
            WriteMode::Append(queue, old) => self.append(plan, queue, old, record),
        }
        self.charge();
    }

    #[inline(never)]
    fn append(&mut self, plan: &Plan, queue: Queue, old: Option<Handle>, record: &RecordRef<'_>) {
        let Plan { slot, hash, shape, .. } = *plan;
        let uses = old.map_or(0, |handle| self.log.entry(handle).uses() + 1);
        if self.header(slot).is_tallied {
            let had_value = old.is_some_and(|handle| !self.log.entry(handle).is_tombstone());
            let more = i64::from(!shape.is_tombstone()) - i64::from(had_value);
            self.tally_keys(slot, db_of(record.key), hash, more);
        }
        if self.ghost.tier_of(hash).is_some() {
            self.note_miss(hash);
            self.ghost.take(hash);
        }
        let target = Target::End(queue);
        self.note_queue(slot, queue);
        self.open_for(target, shape.len);
        // A value that is built by consecutive commands would otherwise leave a dead copy for each.
        if let Some(old) = old
            && self.log.is_last(target, old)
            && !self.sweep.is_scanning(old.page())
        {
            self.log.pop(old);
        }
        let new = self.log.append(target, record, shape, uses);
        match old {
            None => self.insert(slot, hash, new),
            Some(old) if old == new => {}
            Some(old) => {
                self.replace_handle(slot, hash, old, new);
                self.log.kill(old);
            }
        }
    }

    /// Chooses the queue of a record. There is one queue for tombstones, one for entries with a
    /// lasting exemption from eviction (by the eviction policy, by a protected prefix, or as an
    /// intent table), and one for entries of slots for which this node is not the primary. Of
    /// the rest, all but plain strings go to the recent queue.
    ///
    /// A plain string goes to one of S3-FIFO's two queues, small and main. It stays in the one that
    /// holds the key's old entry. Otherwise it goes to the main queue if the small queue has
    /// recently evicted its key, and to the small queue if not. Readmitting the victims of the main
    /// queue would let a loop over too many keys evict each of them just before its use.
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
        if !shape.is_plain() {
            return Queue::Recent;
        }
        match old.map(|handle| self.log.queue_of(handle)) {
            Some(queue @ (Queue::Small | Queue::Main)) => queue,
            _ if self.ghost.tier_of(candidate.hash) == Some(Tier::Small) => Queue::Main,
            _ => Queue::Small,
        }
    }

    /// Like [`Shard::queue_for`], given a key's location.
    pub(super) fn queue_at(&self, place: &KeyPlace, old: Option<Handle>, shape: Shape) -> Queue {
        let (slot, hash) = place.spot();
        let candidate = Candidate { slot, key: place.stored(), hash, expires: shape.expires() };
        self.queue_for(candidate, old, shape)
    }

    /// Calls `stamp` to get the version of a write. `stamp` must return a version above `stored`,
    /// the version of the key's current entry, and above the slot's floor for the key's database.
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
