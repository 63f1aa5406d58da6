//! Decides when an *ordered* entry, which is any value but a plain string, is old enough to go.
//!
//! A job, a lock or a counter may be needed although nobody has read it. So such entries skip
//! S3-FIFO, whose small queue drops unread entries early, and are evicted about as by LRU:
//!
//! - A write puts the entry into the *recent* queue. At the end of that queue, it moves to the
//!   *reused* queue if it was used, and stays there while it is used once in each round.
//! - The recent queue keeps half of the ordered bytes. Otherwise one quick round over used entries
//!   would reach the newest ones.
//! - The oldest entry waits until the plain strings have been *renewed*: as many bytes of them were
//!   written as the store holds. It also waits for those that were queued before it.
//!
//! Each queue has its own clock, so *checkpoints* record the readings of all clocks at one time.
//!
//! # Decision: ordered entries have their own queues
//!
//! Their age is then measured in writes. The price: unread ones displace plain strings that are in
//! use, and each store shard has up to four more partly filled pages.
//!
//! *Rejected:* putting them into the main queue. If all its entries were read, it makes several
//! rounds without a write in between. A low use count then loses the newest job, and a high one
//! loses the strings in use.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

use chickadee_base::types::queue_share::TURNOVERS_MAX;

/// The number of checkpoints while as many bytes are written as the store may hold.
pub(super) const CHECKPOINTS_PER_TURNOVER: u64 = 32;
/// The number of checkpoints at which every second one is dropped.
const CHECKPOINTS_MAX: usize = 1024;
/// A kind of entries is *scarce* below 1/N of the bytes.
const SCARCE_DIVISOR: u64 = 16;
/// Ordered entries are *abundant* from 1/N of the bytes.
const ABUNDANT_DIVISOR: u64 = 4;
/// The renewals that scarce ordered entries wait for. They cost little, and so can outlast even a
/// string that was once popular ([`super::aging`]).
const SCARCE_RENEWALS: u64 = 2 * TURNOVERS_MAX + 2;
/// The number of entries with which [`WriteTimes`] compares another.
const SAMPLES: usize = 16;

/// For each clock, a ticket above those of all earlier entries, and not above those of later ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tickets {
    pub(super) small: u64,
    pub(super) main: u64,
    pub(super) ordered: u64,
}

#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    tickets: Tickets,
    renewed: u64,
}

/// The bytes of the evictable entries in a node's primary slots.
#[derive(Clone, Copy, Debug)]
pub(super) struct Weights {
    pub(super) plain: u64,
    pub(super) ordered: u64,
}

impl Weights {
    /// Returns whether ordered entries take so much that strings in use need protection from them.
    pub(super) const fn are_ordered_abundant(self) -> bool {
        self.ordered * ABUNDANT_DIVISOR >= self.plain + self.ordered
    }

    /// Returns the renewed bytes that an ordered entry waits for.
    const fn renewal(self) -> u64 {
        let scarce = (self.plain + self.ordered) / SCARCE_DIVISOR;
        if self.ordered < scarce {
            self.plain * SCARCE_RENEWALS
        } else {
            // Scarce strings are so few that a single round of eviction could take them all.
            self.plain.saturating_sub(scarce)
        }
    }
}

/// The checkpoints of a store.
#[derive(Debug, Default)]
pub(super) struct Seniority {
    /// The bytes of the plain strings that were ever written, or counted by `note_spared`.
    renewed: AtomicU64,
    counts_spared: AtomicBool,
    /// The sum of `renewed` and the ordered queues' clock at the last checkpoint.
    progress: AtomicU64,
    checkpoints: Mutex<VecDeque<Checkpoint>>,
}

impl Seniority {
    pub(super) fn note_written(&self, bytes: u64) {
        self.renewed.fetch_add(bytes, Relaxed);
    }

    /// Notes plain strings that stay because they were used. That may have been long ago, so they
    /// count as renewed only while ordered entries are abundant.
    pub(super) fn note_spared(&self, bytes: u64) {
        if bytes > 0 && self.counts_spared.load(Relaxed) {
            self.note_written(bytes);
        }
    }

    /// Records a checkpoint if `interval` bytes were queued since the last one. `clock` is that of
    /// the ordered queues.
    pub(super) fn advance(&self, clock: u64, interval: u64, tickets: impl FnOnce() -> Tickets) {
        if self.renewed.load(Relaxed) + clock >= self.progress.load(Relaxed) + interval {
            self.record(&mut self.lock(), tickets);
        }
    }

    /// If the oldest ordered entry, which has `ticket`, has waited for its renewal, returns the
    /// tickets below which plain strings may be older than it.
    pub(super) fn due(
        &self,
        ticket: u64,
        weights: Weights,
        tickets: impl FnOnce() -> Tickets,
    ) -> Option<Tickets> {
        self.counts_spared.store(weights.are_ordered_abundant(), Relaxed);
        let mut checkpoints = self.lock();
        let later = checkpoints.partition_point(|it| it.tickets.ordered <= ticket);
        let found = checkpoints.get(later).copied();
        let checkpoint = found.unwrap_or_else(|| self.record(&mut checkpoints, tickets));
        let renewed = self.renewed.load(Relaxed).saturating_sub(checkpoint.renewed);
        (renewed >= weights.renewal()).then_some(checkpoint.tickets)
    }

    /// Drops the checkpoints from before the oldest ordered entry, which has `ticket`.
    pub(super) fn forget_before(&self, ticket: u64) {
        let mut checkpoints = self.lock();
        while checkpoints.pop_front_if(|it| it.tickets.ordered <= ticket).is_some() {}
    }

    fn record(
        &self,
        checkpoints: &mut VecDeque<Checkpoint>,
        tickets: impl FnOnce() -> Tickets,
    ) -> Checkpoint {
        if checkpoints.len() >= CHECKPOINTS_MAX {
            // An entry then has a later checkpoint, and only waits longer.
            *checkpoints = checkpoints.iter().step_by(2).copied().collect();
        }
        let checkpoint = Checkpoint { tickets: tickets(), renewed: self.renewed.load(Relaxed) };
        self.progress.store(checkpoint.renewed + checkpoint.tickets.ordered, Relaxed);
        checkpoints.push_back(checkpoint);
        checkpoint
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Checkpoint>> {
        self.checkpoints.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The clocks of the last entries that came to the ordered queues without a write. A sync and a
/// snapshot deliver entries by slot, so only the version tells which of them are recent.
#[derive(Debug, Default)]
pub(super) struct WriteTimes([u64; SAMPLES]);

impl WriteTimes {
    pub(super) fn note(&mut self, clock: u64) {
        self.0.rotate_right(1);
        self.0[0] = clock;
    }

    /// Returns whether an entry that was written at `clock` is among the newest quarter.
    pub(super) fn is_recent(&self, clock: u64) -> bool {
        self.0.iter().filter(|other| **other > clock).count() < SAMPLES / 4
    }
}
