//! The writes that did not reach a holder. Each waits until the holder is struck, or is repaired.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};

use chickadee_base::types::{Slot, SlotSet};
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use crate::fault_injection::Rule;
use crate::peers::link::quorum::AckCounter;

/// The counters of undelivered writes. A strike or a repair releases them, or a fence disowns them.
#[derive(Debug, Default)]
pub(super) struct UndeliveredWrites {
    counters: Mutex<Vec<(Slot, Arc<AckCounter>)>>,
    fences: AtomicU64,
    /// Shared by the links of a node.
    added: Arc<Notify>,
}

impl UndeliveredWrites {
    pub(super) fn new(added: Arc<Notify>) -> Self {
        Self { added, ..Self::default() }
    }

    /// Returns the number of fences. Read it before a counter is taken from its queue, where a
    /// fence would find it.
    pub(super) fn fences(&self) -> u64 {
        self.fences.load(SeqCst)
    }

    pub(super) fn add(&self, acks: Arc<AckCounter>, fences: u64) {
        let mut counters = lock(&self.counters);
        if fences != self.fences() {
            acks.disown();
        } else if let Some(slot) = acks.slot().filter(|_| !Rule::HoldersAreAwaited.is_broken()) {
            if counters.len() == counters.capacity() {
                counters.retain(|(_, acks)| acks.is_awaited());
            }
            counters.push((slot, acks));
            self.added.notify_one();
        } else {
            acks.give_up_one();
        }
    }

    /// Returns the slots of the writes that a client still waits for.
    pub(super) fn slots(&self) -> SlotSet {
        let mut counters = lock(&self.counters);
        counters.retain(|(_, acks)| acks.is_awaited());
        counters.iter().map(|(slot, _)| *slot).collect()
    }

    /// Removes and returns the writes to `slots`.
    pub(super) fn take(&self, slots: &SlotSet) -> Vec<(Slot, Arc<AckCounter>)> {
        lock(&self.counters).extract_if(.., |(slot, _)| slots.contains(*slot)).collect()
    }

    /// Marks the outcome of the writes as unknown.
    pub(super) fn disown(&self) {
        let mut counters = lock(&self.counters);
        self.fences.fetch_add(1, SeqCst);
        for (_, acks) in std::mem::take(&mut *counters) {
            acks.disown();
        }
    }
}
