//! The read leases that this node holds, and the reads that it has yet to report.
//!
//! A lease is between two nodes, but its terms are copied to each of its slots. So a read finds
//! them without a lock or a search.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::wire::reads::ReportedRead;
use chickadee_system::runtime::tasks::lock;

use crate::context::NodeContext;
use crate::fault_injection::Rule;

/// The most reads that await their report. Eviction does not learn of further ones.
const UNREPORTED_MAX: usize = 64 * 1024;

/// The terms of a lease.
#[derive(Clone, Copy)]
pub(super) struct LeaseTerms {
    /// The tag of the primary that granted it.
    pub(super) primary: u32,
    /// The highest key fingerprint that the primary's model of the hit ratio tracks.
    pub(super) tracked_up_to: u32,
    pub(super) reports_all_hits: bool,
}

#[derive(Default)]
struct SlotLease {
    /// The end, in milliseconds of `Clock::roughly`.
    end: AtomicU64,
    primary: AtomicU32,
    tracked_up_to: AtomicU32,
    reports_all_hits: AtomicBool,
    /// Whether a read has needed the lease since the last renewal.
    is_wanted: AtomicBool,
}

/// The read leases of this node.
pub(crate) struct HeldLeases {
    context: Arc<NodeContext>,

    /// Allocated with the first read of a replica slot.
    slots: OnceLock<Box<[SlotLease]>>,
    /// The slots that are marked as wanted; `None` while no task renews leases.
    wanted: Mutex<Option<SlotSet>>,
    /// The slots of each primary's last lease.
    pub(super) last_slots: Mutex<BTreeMap<NodeId, SlotSet>>,
    /// The slots in which a read found the copy in need of a repair.
    pub(super) damaged: Mutex<SlotSet>,
    /// The reads in each store shard that await their report.
    unreported: Box<[Mutex<Vec<ReportedRead>>]>,
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl HeldLeases {
    pub(crate) fn new(context: &Arc<NodeContext>) -> Self {
        Self {
            context: Arc::clone(context),
            slots: OnceLock::new(),
            wanted: Mutex::default(),
            last_slots: Mutex::default(),
            damaged: Mutex::default(),
            unreported: (0..context.store.shards()).map(|_| Mutex::default()).collect(),
        }
    }

    #[inline]
    fn of(&self, slot: Slot) -> &SlotLease {
        &self.slots.get_or_init(|| Slot::all().map(|_| SlotLease::default()).collect())
            [slot.index()]
    }

    /// Returns whether this node has ever had a lease on a slot. Needs no clock.
    #[inline]
    pub(crate) fn had_lease(&self, slot: Slot) -> bool {
        self.slots.get().is_some_and(|all| all[slot.index()].end.load(Relaxed) != 0)
    }

    /// Returns the terms of the lease on a slot, if it is valid now.
    #[inline]
    pub(super) fn terms(&self, slot: Slot) -> Option<LeaseTerms> {
        let lease = self.slots.get()?.get(slot.index())?;
        let end = Some(lease.end.load(Acquire)).filter(|end| *end != 0)?;
        let is_valid = millis(self.context.clock.roughly()) < end || Rule::ReadLeases.is_broken();
        is_valid.then(|| LeaseTerms {
            primary: lease.primary.load(Relaxed),
            tracked_up_to: lease.tracked_up_to.load(Relaxed),
            reports_all_hits: lease.reports_all_hits.load(Relaxed),
        })
    }

    /// Returns whether the lease and the copy of a slot allow a read now.
    #[cfg(feature = "simulation")]
    pub(crate) fn permits_reads(&self, slot: Slot) -> bool {
        let shard = self.context.store.lock(slot);
        let copy = &shard.header(slot).copy;
        self.terms(slot).is_some_and(|terms| copy.follows(terms.primary) && !copy.is_suspended())
    }

    /// Stores a lease that ends at `end`, a reading of `Clock::roughly`.
    pub(super) fn install(
        &self,
        primary: NodeId,
        slots: SlotSet,
        terms: LeaseTerms,
        end: Duration,
    ) {
        let end = millis(end);
        // The lock also keeps two leases on one slot from being mixed.
        let mut last_slots = lock(&self.last_slots);
        for lease in slots.iter().map(|slot| self.of(slot)) {
            if lease.end.load(Relaxed) < end {
                lease.primary.store(terms.primary, Relaxed);
                lease.tracked_up_to.store(terms.tracked_up_to, Relaxed);
                lease.reports_all_hits.store(terms.reports_all_hits, Relaxed);
                lease.end.store(end, Release);
            }
        }
        last_slots.insert(primary, slots);
    }

    /// Records that a read needs a lease. Returns whether the caller must start the renewals.
    #[inline]
    pub(super) fn want(&self, slot: Slot) -> bool {
        let is_wanted = &self.of(slot).is_wanted;
        if is_wanted.load(Relaxed) {
            return false;
        }
        let mut wanted = lock(&self.wanted);
        is_wanted.store(true, Relaxed);
        let is_first = wanted.is_none();
        wanted.get_or_insert_default().insert(slot);
        is_first
    }

    /// Returns the slots that were wanted since the last call. `None` ends the renewals.
    pub(super) fn take_wanted(&self) -> Option<SlotSet> {
        let mut wanted = lock(&self.wanted);
        let slots = wanted.take().filter(|slots| !slots.is_empty())?;
        *wanted = Some(SlotSet::new());
        slots.iter().for_each(|slot| self.of(slot).is_wanted.store(false, Relaxed));
        Some(slots)
    }

    /// Keeps a read for the next report. Samples always fit, because their rate is bounded.
    pub(super) fn add_unreported(&self, read: ReportedRead) {
        let mut reads = lock(&self.unreported[self.context.store.shard_index(read.slot)]);
        if reads.len() * self.unreported.len() < UNREPORTED_MAX || read.sample.is_some() {
            reads.push(read);
        }
    }

    /// Removes and returns the reads that await their report.
    pub(super) fn take_unreported(&self) -> impl Iterator<Item = ReportedRead> {
        self.unreported.iter().flat_map(|reads| std::mem::take(&mut *lock(reads)))
    }
}
