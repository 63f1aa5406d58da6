//! Exemptions from eviction. Only [`Shard::exemption`] decides them.
//!
//! # Decision: exempt entries have their own queue
//!
//! Eviction never visits the keys that `memory.policy` or `memory.protect` exempts. The price:
//! after a change of these settings, it copies the exempt keys once.
//!
//! *Rejected:* skipping them in turn. A store full of them would copy them all for each refused
//! write.

use chickadee_base::types::{Slot, intent_index, intent_table_key};
use smallvec::SmallVec;

use super::shard::Shard;
use super::{INTENT_TABLE_HASH, Policy};

/// The reason why an entry is not evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    /// The entry is kept in a separate queue, `Queue::Retained`, from which eviction takes no
    /// victims. The exemption is not checked again until the entry is rewritten or the settings
    /// change. So it may depend only on the entry's key and expiry, which change only by a write.
    Lasting,
    /// The exemption can end at any time. The entry stays in its eviction queue, and is skipped
    /// when eviction reaches it.
    Temporary,
}

/// The properties of a value that determine its exemption.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) slot: Slot,
    /// The stored key: the number of the database, then the name.
    pub(super) key: &'a [u8],
    pub(super) hash: u64,
    pub(super) expires: bool,
}

/// The keys of an operation. They are not evicted to free memory for that operation.
#[derive(Clone, Debug, Default)]
pub struct Pins {
    slot: Option<Slot>,
    /// Sorted, without duplicates.
    hashes: SmallVec<[u64; 4]>,
}

impl Pins {
    /// Pins the keys of a slot that have these hashes.
    pub fn new(slot: Slot, hashes: impl IntoIterator<Item = u64>) -> Self {
        let mut hashes: SmallVec<_> = hashes.into_iter().collect();
        hashes.sort_unstable();
        hashes.dedup();
        Self { slot: Some(slot), hashes }
    }

    pub(super) const fn slot(&self) -> Option<Slot> {
        self.slot
    }

    pub(super) fn hashes(&self) -> &[u64] {
        &self.hashes
    }
}

impl Shard {
    /// Returns why a value must not be evicted; `None` if it can be. Writes call this without
    /// `pins`, to choose the value's queue. Eviction calls it again for each entry that it could
    /// drop, at primaries and replicas.
    #[inline]
    pub(super) fn exemption(
        &self,
        candidate: Candidate<'_>,
        pins: Option<&Pins>,
    ) -> Option<Exemption> {
        let Candidate { slot, key, hash, expires } = candidate;
        let name = key.get(1..).unwrap_or_default();
        let is_kept = match self.policy {
            Policy::Evict => false,
            Policy::EvictVolatile => !expires,
            Policy::Refuse => true,
        };
        if is_kept
            || hash == INTENT_TABLE_HASH
            || self.protected.iter().any(|prefix| name.starts_with(prefix))
        {
            return Some(Exemption::Lasting);
        }
        let is_pinned =
            |pins: &Pins| pins.slot == Some(slot) && pins.hashes.binary_search(&hash).is_ok();
        pins.is_some_and(|pins| is_pinned(pins) || self.has_intent(slot, key))
            .then_some(Exemption::Temporary)
    }

    /// Returns whether a transaction's intent (its prepared writes) may write a stored key. The
    /// value must then stay: the intent can be applied only to the version that the transaction
    /// read, whether by the current primary or by the next one.
    pub fn has_intent(&self, slot: Slot, key: &[u8]) -> bool {
        let intent_table = || self.find(slot, &intent_table_key(slot))?.value();
        self.header(slot).has_intent_table()
            && intent_table().is_some_and(|it| intent_index::contains(it, key))
    }
}
