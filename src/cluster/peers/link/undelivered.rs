//! The writes that did not reach a peer, and wait for proof that this node is not cut off.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use chickadee_system::runtime::tasks::lock;

use crate::fault_injection::Rule;
use crate::peers::link::peer_health::PeerHealth;
use crate::peers::link::quorum::AckCounter;

/// The counters of undelivered writes. The next round or answer releases them, or a fence disowns
/// them.
#[derive(Debug, Default)]
pub(super) struct UndeliveredWrites {
    counters: Mutex<Vec<Arc<AckCounter>>>,
    has_counters: AtomicBool,
    fences: AtomicU64,
}

impl UndeliveredWrites {
    /// Returns the number of fences. Read it before a counter is taken from its queue, where a
    /// fence would find it.
    pub(super) fn fences(&self) -> u64 {
        self.fences.load(SeqCst)
    }

    pub(super) fn add(&self, acks: Arc<AckCounter>, fences: u64, peer: &PeerHealth) {
        let mut counters = lock(&self.counters);
        if fences != self.fences() {
            acks.disown();
        } else if peer.is_waited_for() && !Rule::WitnessedAcks.is_broken() {
            if counters.len() == counters.capacity() {
                counters.retain(AckCounter::is_awaited);
            }
            counters.push(acks);
            self.has_counters.store(true, SeqCst);
        } else {
            acks.give_up_one();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.has_counters.load(SeqCst)
    }

    /// Lets the writes continue without the peer.
    pub(super) fn release(&self) {
        let mut counters = lock(&self.counters);
        self.has_counters.store(false, SeqCst);
        for acks in std::mem::take(&mut *counters) {
            acks.give_up_one();
        }
    }

    /// Marks the outcome of the writes as unknown.
    pub(super) fn disown(&self) {
        let mut counters = lock(&self.counters);
        self.fences.fetch_add(1, SeqCst);
        for acks in std::mem::take(&mut *counters) {
            acks.disown();
        }
    }
}
