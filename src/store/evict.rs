//! Eviction within one shard, in bounded steps, by the rules of S3-FIFO (Yang et al., "FIFO queues
//! are all you need for cache eviction", SOSP 2023). [`super::order`] chooses the shard and queue.
//!
//! Entries are stored in fixed-size *pages*, which form FIFO queues: *small* for new plain
//! strings, *main* for used ones, two *ordered* queues for other values ([`super::seniority`]),
//! *replica* for entries whose primary is another node, and *retained* for those that are exempt
//! from eviction, for example by the policy or a protected key prefix.
//!
//! A removed entry leaves *dead* bytes in its page. *Garbage* is flushed or dropped data that is
//! not freed yet.
//!
//! The page being emptied is the *victim*. It is processed one *segment* (a run of entries of about
//! the same age) at a time, a few entries per step. Strings that were used often enough move to the
//! end of the main queue: that takes two uses in a short small queue, and normally one otherwise.
//! The others are dropped unless they are exempt, and the *ghost queue* remembers the hashes of
//! their keys. A page is freed when its last entry is gone. If pages are sparse, the sparsest one
//! is *cleaned* instead: its live entries are compacted into a page that takes its position in the
//! queue.
//!
//! Entries whose primary is another node are evicted when that node says so, which this node can
//! request ([`super::nominations`]). It drops them by itself only as a last resort. An entry may be
//! in the wrong queue because its slot's primary has changed; eviction then moves it to the right
//! one. Tombstones are not evicted: [`super::tombstones`] bounds them.

use std::mem;
use std::ops::AddAssign;
use std::sync::Arc;

use chickadee_base::types::eviction::{Nominee, NomineeState};
use chickadee_base::types::queue_share::{PROMOTING_USES, Tier};
use chickadee_base::types::{BodyRef, RecordRef, Slot};

use super::Policy;
use super::digest::db_of;
use super::entry::EntryRef;
use super::exempt::{Candidate, Exemption, Pins};
use super::handle::Handle;
use super::order::{Holes, Scope, Skipped, Summary, Tally, Task};
use super::pages::Segment;
use super::queue::{Queue, Target};
use super::removal::{OnRemoval, Remains, RemovedEntry};
use super::seniority::WriteTimes;
use super::shard::Shard;
use crate::limits::STORE_EVICT_STEP;

/// Cleaning takes priority over eviction while more than 1/N of a shard's bytes are dead.
const CLEAN_DIVISOR: usize = 16;
/// Pages are cleaned even without memory pressure while 1/N of their bytes are dead.
const TIDY_DIVISOR: usize = 4;
/// A page is worth cleaning if at most this many eighths of it are live. A filled page without dead
/// entries is above this threshold, because an entry is smaller than an eighth of a page.
const SPARSE_EIGHTHS: usize = 7;
/// The number of `free_garbage` steps that a small write must take before it is allowed to exceed
/// the memory limit.
const FLUSHED_STEPS: usize = 16;
/// The granularity, in bytes, at which a change in a shard's dead bytes makes it publish its
/// summary again (see `Revision`).
const DEAD_RESOLUTION: usize = 1024;

/// Cumulative eviction counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EvictionCounts {
    /// Bytes of entries that were evicted.
    pub evicted_bytes: u64,
    /// Entries without an expiry that were evicted from primary slots.
    pub persistent: u64,
    /// Bytes of entries that were moved to another page.
    pub moved_bytes: u64,
    /// Entries that were evicted despite being used, because nothing else freed memory.
    pub forced: u64,
    /// Pages that were cleaned.
    pub cleaned: u64,
    /// Keys that came back soon after they were evicted.
    pub ghost_hits: u64,
}

impl AddAssign for EvictionCounts {
    fn add_assign(&mut self, other: Self) {
        self.evicted_bytes += other.evicted_bytes;
        self.persistent += other.persistent;
        self.moved_bytes += other.moved_bytes;
        self.forced += other.forced;
        self.cleaned += other.cleaned;
        self.ghost_hits += other.ghost_hits;
    }
}

/// The eviction state of a shard.
#[derive(Debug)]
pub(super) struct Eviction {
    victim: Option<Victim>,
    /// For each slot of the shard, whether the replica queue may hold entries of that slot.
    has_replicas: Box<[bool]>,
    /// Pages at the front of the replica queue that may hold entries of primary slots.
    inherited_pages: usize,
    /// Dead bytes that are known to be spread over pages that are not worth cleaning.
    scattered: usize,
    /// The number of entries in the small and main queues when eviction last chose a victim. It
    /// determines the size of the ghost queue.
    keys: usize,
    write_times: WriteTimes,
    /// A ticket above those of the entries that came to the ordered queues without a write.
    inherited_until: u64,
    published: Revision,
    counts: EvictionCounts,
}

/// The values that decide whether a shard has changed enough to publish its summary again. The
/// *summary* has the statistics by which the store chooses the shard and queue to evict from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Revision {
    used: usize,
    opened: u64,
    dead: usize,
    is_started: bool,
}

impl Eviction {
    pub(super) fn new(slots: usize) -> Self {
        Self {
            victim: None,
            has_replicas: vec![false; slots].into(),
            inherited_pages: 0,
            scattered: 0,
            keys: 0,
            write_times: WriteTimes::default(),
            inherited_until: 0,
            published: Revision::default(),
            counts: EvictionCounts::default(),
        }
    }

    /// Resets the state after all pages were discarded.
    pub(super) fn reset(&mut self) {
        let fresh = Self::new(self.has_replicas.len());
        *self = Self { counts: self.counts, published: self.published, ..fresh };
    }

    /// Returns the page that is being emptied.
    pub(super) fn victim(&self) -> Option<u32> {
        self.victim.as_ref().map(|victim| victim.page)
    }
}

/// A page that is being emptied: its oldest segment, or all of it if it is cleaned.
#[derive(Clone, Copy, Debug)]
struct Victim {
    page: u32,
    queue: Queue,
    /// The remainder of the segment.
    segment: Segment,
    cleans: bool,
    nominates: bool,
}

/// The parameters of one step, and the bytes that it has handled.
pub(super) struct Step<'a> {
    scope: Scope,
    pins: &'a Pins,
    pub(super) tally: Tally,
}

impl<'a> Step<'a> {
    pub(super) fn new(scope: Scope, pins: &'a Pins) -> Self {
        Self { scope, pins, tally: Tally::default() }
    }
}

/// The decision for one entry of a victim page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Move { target: Target, uses: u8 },
    Drop { remembered: bool },
}

impl Shard {
    /// Reserves `need` bytes if the budget has them. It evicts nothing: after `false` the caller
    /// unlocks the shard and calls [`super::Store::make_room`].
    ///
    /// The next writes consume the reservation, and unlocking the shard releases the rest. Bytes
    /// that are already reserved count towards `need`.
    pub fn reserve(&mut self, need: usize) -> bool {
        let missing = need.saturating_sub(self.reserved);
        missing == 0
            || !self.is_full()
                && (self.reserve_more(missing) || self.reserve_against_garbage(missing))
    }

    /// Extends the reservation, if the budget allows.
    fn reserve_more(&mut self, bytes: usize) -> bool {
        let reserved = self.budget.reserve(bytes);
        self.reserved += if reserved { bytes } else { 0 };
        reserved
    }

    /// Frees some flushed data, and lets a small write exceed the memory limit if more such data
    /// remains. The rest will be freed soon, and waiting for all of it could take too long.
    fn reserve_against_garbage(&mut self, bytes: usize) -> bool {
        if !self.is_freeing() || !self.budget.is_small(bytes) {
            return false;
        }
        if !(0..FLUSHED_STEPS).all(|_| self.free_garbage()) {
            return self.reserve_more(bytes);
        }
        self.budget.add(bytes);
        self.reserved += bytes;
        true
    }

    /// Returns whether any removed data waits to be freed.
    fn is_freeing(&self) -> bool {
        self.garbage.is_pending() || self.log.is_freeing()
    }

    /// Takes a cleaning step if too much of the shard is dead, or if it is being compacted after
    /// its data has shrunk. Returns whether there was work to do. It evicts nothing.
    pub fn tidy(&mut self) -> bool {
        if self.garbage.has_detached_entries() {
            return false;
        }
        if self.shrinkage.is_compacting() || self.log.dead() >= self.tolerated_dead() {
            self.begin_cleaning();
        }
        let Some(victim) = self.eviction.victim.filter(|victim| victim.cleans) else {
            return false;
        };
        let pins = Pins::default();
        let mut step = Step::new(Scope::Primary, &pins);
        self.empty(victim, STORE_EVICT_STEP * 8, &mut step, &mut |_| Remains::Nothing);
        self.charge();
        true
    }

    /// Returns the dead bytes from which pages are cleaned without memory pressure. Cleaning copies
    /// no outside values, so they allow only as much as under pressure. Collections that have
    /// outgrown the pages would otherwise keep a third of their size in nearly empty pages.
    fn tolerated_dead(&self) -> usize {
        let outside = self.log.outside().bytes();
        (self.log.bytes() - outside) / TIDY_DIVISOR + outside / CLEAN_DIVISOR
    }

    /// Starts to clean the current victim. Without one, makes the sparsest page the victim, if
    /// cleaning it is worth the cost.
    fn begin_cleaning(&mut self) {
        if let Some(victim) = &mut self.eviction.victim {
            // Eviction may have stopped in this page, and resumes only when memory is short again.
            // A shard has only one victim at a time, so this page must be finished before another
            // can be cleaned.
            victim.cleans = true;
            victim.segment.end = None;
        } else {
            self.eviction.victim = self.take_sparsest();
            if self.shrinkage.count_page(self.eviction.victim.is_some()) {
                self.budget.pool().pack();
            }
        }
    }

    /// Changes the policy and the protected prefixes. If that may end an exemption, all entries of
    /// the retained queue become candidates for eviction again. Eviction checks the exemption of
    /// each entry that it reaches, so entries that are still or newly exempt are kept.
    pub(super) fn set_exemptions(&mut self, policy: Policy, protected: &Arc<[Vec<u8>]>) {
        let is_covered = |old: &Vec<u8>| protected.iter().any(|new| old.starts_with(new));
        let keeps_all = (self.policy == policy || self.policy == Policy::Evict)
            && self.protected.iter().all(is_covered);
        self.policy = policy;
        self.protected = Arc::clone(protected);
        if keeps_all || policy == Policy::Refuse {
            return;
        }
        self.log.release_retained();
        if let Some(victim) = self.eviction.victim.as_mut().filter(|it| it.queue == Queue::Retained)
        {
            victim.queue = Queue::Main;
        }
        self.charge();
        self.publish();
    }

    /// Returns the eviction counters since the store was created.
    pub(crate) const fn eviction_counts(&self) -> EvictionCounts {
        EvictionCounts { ghost_hits: self.ghost.hits, ..self.eviction.counts }
    }

    /// Processes the next entries of the page that is being emptied, or begins `task` if there is
    /// no such page. Garbage is freed first.
    pub(super) fn step(&mut self, task: Task, step: &mut Step<'_>, evicted: &mut OnRemoval<'_>) {
        if self.free_garbage() {
            return;
        }
        let resumed = self.eviction.victim;
        if let Some(victim) = resumed.or_else(|| self.begin(task)) {
            self.empty(victim, STORE_EVICT_STEP, step, evicted);
            self.budget.order().settle(victim.queue, step.tally);
        }
        self.charge();
        if resumed.is_none() || self.eviction.victim.is_none() {
            self.publish();
        }
    }

    fn begin(&mut self, task: Task) -> Option<Victim> {
        match task {
            Task::Resume => None,
            Task::Clean => self.take_sparsest(),
            Task::Nominate => {
                let victim = self.begin(Task::Evict(Queue::Replica))?;
                Some(Victim { nominates: true, ..victim })
            }
            Task::Evict(queue) => {
                let page = self.log.oldest(queue)?;
                let segment = self.log.take_out(page);
                self.count_keys();
                let eviction = &mut self.eviction;
                if queue == Queue::Replica && segment.end.is_none() {
                    eviction.inherited_pages = eviction.inherited_pages.saturating_sub(1);
                }
                Some(Victim { page, queue, segment, cleans: false, nominates: false })
            }
        }
    }

    /// Takes the sparsest page out of its queue, if cleaning it is worth the cost.
    fn take_sparsest(&mut self) -> Option<Victim> {
        let live_max = self.budget.page_size() * SPARSE_EIGHTHS / 8;
        let Some(page) = self.log.sparsest(live_max) else {
            self.eviction.scattered = self.log.dead();
            return None;
        };
        let queue = self.log.queue_of_page(page);
        let segment = Segment { end: None, ..self.log.take_out(page) };
        self.eviction.counts.cleaned += 1;
        Some(Victim { page, queue, segment, cleans: true, nominates: false })
    }

    /// Processes up to `limit` entries of the victim, and stops once a page's worth is evicted.
    fn empty(
        &mut self,
        mut victim: Victim,
        limit: usize,
        step: &mut Step<'_>,
        evicted: &mut OnRemoval<'_>,
    ) {
        self.eviction.victim = None;
        for _ in 0..limit {
            let Some(handle) = self.log.next_entry(victim.page, &mut victim.segment.start) else {
                return self.log.free(victim.page);
            };
            if victim.segment.end.is_some_and(|end| handle.offset() >= end) {
                return self.log.put_back(victim.page);
            }
            self.process_entry(&victim, handle, step, evicted);
            if step.tally.evicted >= self.budget.page_size() {
                break;
            }
        }
        self.eviction.victim = Some(victim);
        self.drop_empty_victim();
    }

    /// Frees the victim page if it has no live entries left, so that no later step resumes it.
    pub(super) fn drop_empty_victim(&mut self) {
        if let Some(page) = self.eviction.victim().filter(|page| self.log.live(*page) == 0) {
            self.eviction.victim = None;
            self.log.free(page);
        }
    }

    /// Moves or drops one entry of the victim.
    fn process_entry(
        &mut self,
        victim: &Victim,
        handle: Handle,
        step: &mut Step<'_>,
        evicted: &mut OnRemoval<'_>,
    ) {
        let entry = self.log.entry(handle);
        let key = entry.key();
        let expires_at = entry.expires_at();
        let slot = self.slot_of(key);
        let hash = self.key_hash(key);
        let candidate = Candidate { slot, key, hash, expires: expires_at.is_some() };
        match self.fate(victim, handle, candidate, step) {
            Fate::Move { target, uses } => {
                let length = entry.len();
                let is_plain = entry.is_plain();
                if target.queue().is_ordered() && !victim.queue.is_ordered() {
                    self.eviction.write_times.note(entry.version().clock);
                    self.eviction.inherited_until = self.budget.order().ticket(Queue::Reused) + 1;
                }
                if victim.nominates && target == Target::End(Queue::Replica) {
                    step.tally.evicted += entry.charged();
                    self.nominate(slot, hash, handle);
                }
                // Opening a page may put the store one page over its memory limit, until the victim
                // is freed.
                if self.log.remaining(target) < length {
                    self.log.open(target, Some(victim.segment.position));
                }
                if victim.cleans && !is_plain && Queue::EVICTABLE.contains(&victim.queue) {
                    self.log.postpone_compacted(victim.page);
                }
                self.note_queue(slot, target.queue());
                let moved = self.log.relocate(handle, target, uses);
                self.replace_handle(slot, hash, handle, moved);
                self.eviction.counts.moved_bytes += length as u64;
                self.sweep.note(expires_at);
            }
            Fate::Drop { remembered } => {
                let is_forced = (victim.queue == Queue::Main || victim.queue.is_ordered())
                    && entry.uses() > 0
                    && !entry.is_expired(self.approximate_now());
                step.tally.evicted += entry.charged();
                self.eviction.counts.forced += u64::from(is_forced);
                self.evict_entry(slot, hash, handle, remembered, evicted);
            }
        }
    }

    fn nominate(&self, slot: Slot, hash: u64, handle: Handle) {
        let entry = self.log.entry(handle);
        let copy = &self.header(slot).copy;
        let is_old = copy.is_old();
        let state = if is_old { NomineeState::Unconfirmed } else { NomineeState::Held };
        let nominee = Nominee { slot, hash, version: entry.version(), state };
        self.budget.nominations.add(nominee, entry.charged());
    }

    /// Evicts an entry. If it is `remembered`, its key enters the ghost queue.
    pub(super) fn evict_entry(
        &mut self,
        slot: Slot,
        hash: u64,
        handle: Handle,
        remembered: bool,
        evicted: &mut OnRemoval<'_>,
    ) {
        let entry = self.log.entry(handle);
        let version = entry.version();
        self.eviction.counts.evicted_bytes += entry.charged() as u64;
        if self.header(slot).copy.is_primary() {
            self.eviction.counts.persistent += u64::from(entry.expires_at().is_none());
        } else {
            let nominee = Nominee { slot, hash, version, state: NomineeState::Dropped };
            self.budget.nominations.add(nominee, 0);
            self.header_mut(slot).copy.suspend_reads();
        }
        if remembered {
            self.remember(hash, self.log.queue_of(handle).tier());
        }
        // Raise the eviction watermark on a replica too: this node may be the slot's primary by the
        // time another replica returns with its old data. The watermark then shows that this entry
        // was evicted rather than missed, so repair does not bring it back.
        self.header_mut(slot).forget(version.clock);
        self.remove_and_report(slot, hash, handle, evicted);
    }

    /// Counts the entries that determine the size of the ghost queue.
    pub(super) const fn count_keys(&mut self) {
        self.eviction.keys = self.log.entries(Queue::Small) + self.log.entries(Queue::Main);
    }

    /// Notes a request for a key that has no live value. If the key was evicted recently, its queue
    /// gets more memory.
    pub fn note_miss(&mut self, hash: u64) {
        if let Some(tier) = self.ghost.mark_returned(hash) {
            let bytes = self.log.weight(Queue::Small) + self.log.weight(Queue::Main);
            let entries = self.log.entries(Queue::Small) + self.log.entries(Queue::Main);
            self.budget.order().share.note_return(tier, (bytes / entries.max(1)) as u64);
        }
    }

    fn remember(&mut self, hash: u64, tier: Tier) {
        // If the budget cannot hold the full ghost queue, the queue grows as pages become free. If
        // the budget cannot hold any of it, nothing is remembered.
        let mut keys = self.eviction.keys;
        while keys > 0 {
            let growth = self.ghost.growth(keys);
            if growth == 0 || self.reserve_more(growth) {
                return self.ghost.insert(hash, tier, keys);
            }
            keys /= 2;
        }
    }

    fn fate(
        &self,
        victim: &Victim,
        handle: Handle,
        candidate: Candidate<'_>,
        step: &mut Step<'_>,
    ) -> Fate {
        let entry = self.log.entry(handle);
        let uses = entry.uses();
        if victim.cleans {
            return Fate::Move { target: Target::Compacted(victim.queue), uses };
        }
        let move_to = |queue, uses| Fate::Move { target: Target::End(queue), uses };
        let is_primary = self.header(candidate.slot).copy.is_primary();
        if !is_primary && (step.scope != Scope::Replicas || victim.queue != Queue::Replica) {
            // An entry that has become exempt would otherwise be nominated in vain for ever.
            let is_exempt = self.exemption(candidate, None).is_some();
            return move_to(if is_exempt { Queue::Retained } else { Queue::Replica }, uses);
        }
        // A step that evicts entries of replica slots must keep those of primary slots, because its
        // caller may be unable to notify other nodes of an eviction.
        if is_primary && step.scope == Scope::Replicas {
            let queue = match victim.queue {
                _ if !entry.is_plain() => self.ordered_queue_for(entry),
                Queue::Main => Queue::Main,
                _ => Queue::Small,
            };
            return move_to(queue, uses);
        }
        let next = match (is_primary, entry.is_plain()) {
            (true, true) => Queue::Main,
            (true, false) => Queue::Reused,
            (false, _) => Queue::Replica,
        };
        match self.exemption(candidate, Some(step.pins)) {
            Some(Exemption::Lasting) => return move_to(Queue::Retained, uses),
            Some(Exemption::Temporary) => {
                let Skipped { ordered, other } = &mut step.tally.skipped;
                *if victim.queue.is_ordered() { ordered } else { other } += entry.charged() as u64;
                return move_to(next, uses);
            }
            None if entry.is_expired(self.approximate_now()) => {
                return Fate::Drop { remembered: false };
            }
            None => {}
        }
        if next == Queue::Reused {
            return self.fate_of_ordered(victim.queue, entry, &mut step.tally);
        }
        let order = self.budget.order();
        if victim.queue == Queue::Small && uses == 1 && order.promotes_early() {
            step.tally.copied += entry.len();
            return move_to(next, 0);
        }
        if victim.queue != next {
            let is_promoted = uses >= PROMOTING_USES;
            return if is_promoted { move_to(next, 0) } else { Fate::Drop { remembered: true } };
        }
        if u64::from(uses) <= order.disregarded_uses() {
            return Fate::Drop { remembered: is_primary };
        }
        step.tally.spared += entry.charged();
        step.tally.copied += entry.len();
        let is_overdue = is_primary && order.aging.is_overdue(victim.segment.position.ticket);
        move_to(next, if is_overdue { 0 } else { uses - 1 })
    }

    /// Decides about an entry of a primary slot that is neither a plain string nor exempt.
    fn fate_of_ordered(&self, queue: Queue, entry: EntryRef<'_>, tally: &mut Tally) -> Fate {
        let (next, uses) = if !queue.is_ordered() {
            (self.ordered_queue_for(entry), entry.uses())
        } else if u64::from(entry.uses()) > self.budget.order().disregarded_uses() {
            // A second round saves a busy key among many that were read once. More rounds would let
            // it outlast entries that are written later.
            (Queue::Reused, u8::from(entry.uses() > 1))
        } else {
            return Fate::Drop { remembered: false };
        };
        tally.copied += entry.len();
        Fate::Move { target: Target::End(next), uses }
    }

    /// Returns the ordered queue for an entry that was written while it belonged in another queue.
    fn ordered_queue_for(&self, entry: EntryRef<'_>) -> Queue {
        let is_recent = self.eviction.write_times.is_recent(entry.version().clock);
        if is_recent { Queue::Recent } else { Queue::Reused }
    }

    /// Returns whether an entry of an ordered queue may have come there without a write.
    pub(super) fn may_be_inherited(&self, handle: Handle) -> bool {
        self.log.ticket_of(handle) < self.eviction.inherited_until
    }

    /// Notes that an entry of a slot is appended to a queue.
    #[inline]
    pub(super) fn note_queue(&mut self, slot: Slot, queue: Queue) {
        if queue == Queue::Replica {
            self.eviction.has_replicas[self.layout.local(slot)] = true;
        }
    }

    /// If this node has become the primary of a slot with entries in the replica queue, marks that
    /// queue's pages as *inherited*. Eviction then processes them too, and so finds those entries.
    pub(super) fn find_inherited(&mut self) {
        let mut is_found = false;
        for (has_replicas, data) in self.eviction.has_replicas.iter_mut().zip(self.slots.iter()) {
            if *has_replicas && data.header.copy.is_primary() {
                is_found |= mem::take(has_replicas);
            }
        }
        if is_found {
            let taken_out = usize::from(self.eviction.victim.is_some());
            self.eviction.inherited_pages = self.log.pages_of(Queue::Replica) + taken_out;
        }
        self.publish();
    }

    fn holes(&self) -> Holes {
        let dead = self.log.dead();
        if dead < self.eviction.scattered + self.budget.page_size() / 4 {
            Holes::None
        } else if dead * CLEAN_DIVISOR > self.log.bytes() {
            Holes::Many
        } else {
            Holes::Few
        }
    }

    fn revision(&self) -> Revision {
        Revision {
            used: self.used(),
            opened: self.log.opened(),
            dead: self.log.dead() / DEAD_RESOLUTION,
            is_started: self.eviction.victim.is_some() || self.is_freeing(),
        }
    }

    /// Publishes the shard's summary if pages or large values have changed.
    #[inline]
    pub(super) fn publish_if_changed(&mut self) {
        if self.revision() != self.eviction.published {
            self.publish();
        }
    }

    fn publish(&mut self) {
        let revision = self.revision();
        let order = self.budget.order();
        let eviction = &mut self.eviction;
        if revision.is_started != eviction.published.is_started {
            order.set_started(self.layout.index, revision.is_started);
        }
        eviction.published = revision;
        eviction.scattered = eviction.scattered.min(self.log.dead());
        if self.log.pages_of(Queue::Replica) == 0 && eviction.victim.is_none() {
            eviction.inherited_pages = 0;
        }
        let summary = Summary {
            tickets: Queue::EVICTABLE.map(|queue| self.log.oldest_ticket(queue)),
            weights: Queue::EVICTABLE.map(|queue| self.log.weight(queue)),
            reclaimable: self.reclaimable(),
            holes: self.holes(),
            has_inherited: self.eviction.inherited_pages > 0,
        };
        order.publish(self.layout.index, &summary);
    }

    /// Estimates the bytes that evicting and cleaning everything would free.
    fn reclaimable(&self) -> usize {
        if self.garbage.has_detached_entries() {
            return self.used();
        }
        let kept = [Queue::Retained, Queue::Tombstones];
        let weight: usize = kept.map(|queue| self.log.weight(queue)).iter().sum();
        let entries: usize = kept.map(|queue| self.log.entries(queue)).iter().sum();
        let tables = self.table_bytes as u128 * entries as u128 / self.entry_count.max(1) as u128;
        let tables = usize::try_from(tables).unwrap_or(self.table_bytes);
        self.used().saturating_sub(weight + tables + self.list_charge + self.ghost.bytes())
    }

    /// Reports an entry to `on_removal` and removes it, leaving a tombstone if the callback asks
    /// for one.
    pub(super) fn remove_and_report(
        &mut self,
        slot: Slot,
        hash: u64,
        handle: Handle,
        on_removal: &mut OnRemoval<'_>,
    ) {
        let record = self.log.entry(handle).record();
        let key = record.key;
        let version = record.version;
        let header = self.header(slot);
        match on_removal(&RemovedEntry {
            slot,
            header,
            key,
            version,
            expires_at: record.expires_at,
        }) {
            Remains::Nothing => self.remove_entry(slot, hash, handle),
            Remains::Tombstone => {
                let key = key.to_vec();
                self.remove_entry(slot, hash, handle);
                let body = BodyRef::Tombstone;
                let record =
                    RecordRef { key: &key, version, expires_at: None, body, is_plain: false };
                let shape = self.log.shape(&record);
                let header = &mut self.slots[self.layout.local(slot)].header;
                header.add(db_of(record.key), &self.seeds.share(hash, &record), shape.charged());
                let target = Target::End(Queue::Tombstones);
                self.open_for(target, shape.len);
                let tombstone = self.log.append(target, &record, shape, 0);
                self.insert(slot, hash, tombstone);
            }
        }
    }
}
