//! The ghost queue: fingerprints of recently evicted keys, each with the queue that evicted it.
//!
//! A request for such a key shows that its queue is too short. A victim of the small queue that is
//! written again goes straight to the main queue.
//!
//! The ghost is a hash table whose buckets have eight positions for fingerprints, newest first. How
//! many of those positions are used depends on the shard's number of entries, so that the ghost
//! remembers about as many keys as the shard holds. The ghost is allocated at the first eviction,
//! and costs about two bytes per entry.

use chickadee_base::types::queue_share::Tier;

use super::entry::charged_for;

/// Fingerprints per bucket.
const WAYS: usize = 8;
/// The ghost's capacity, in tenths of the shard's entries.
const TENTHS: usize = 9;
/// The ghost is oversized if it could remember this many times as many keys as it should.
const OVERSIZED_FACTOR: usize = 4;
/// The bits of the key hash from this position upwards select the bucket.
const BUCKET_BITS_FROM: u32 = 24;
/// The 14 bits of the key hash from this position upwards form the fingerprint.
const FINGERPRINT_BITS_FROM: u32 = 8;
/// The bits of a position that hold the fingerprint.
const FINGERPRINT: u16 = (1 << 14) - 1;
/// The flag of a key that the main queue evicted.
const FROM_MAIN: u16 = 1 << 14;
/// The flag of a key that was requested after its eviction.
const RETURNED: u16 = 1 << 15;

/// An approximate set of recently evicted keys.
#[derive(Debug, Default)]
pub(super) struct Ghost {
    /// The buckets; their number is zero or a power of two.
    buckets: Vec<[u16; WAYS]>,
    /// The number of fingerprints in use per bucket.
    ways: usize,
    /// The number of evicted keys that were written again while they were remembered.
    pub(super) hits: u64,
}

/// Returns the number of keys to remember for a shard with `entries` entries.
const fn target_len(entries: usize) -> usize {
    let wanted = entries * TENTHS / 10;
    if wanted == 0 { 1 } else { wanted }
}

/// Returns the fingerprint of a hash. It is never 0, which marks an empty position.
fn fingerprint(hash: u64) -> u16 {
    let bits = (hash >> FINGERPRINT_BITS_FROM) & u64::from(FINGERPRINT);
    u16::try_from(bits).unwrap_or_default().max(1)
}

const fn tier(known: u16) -> Tier {
    if known & FROM_MAIN == 0 { Tier::Small } else { Tier::Main }
}

impl Ghost {
    pub(super) const fn bytes(&self) -> usize {
        charged_for(self.buckets.capacity() * size_of::<[u16; WAYS]>())
    }

    fn bucket(&self, hash: u64) -> usize {
        (hash >> BUCKET_BITS_FROM) as usize & self.buckets.len().wrapping_sub(1)
    }

    /// Remembers a key, after resizing for a shard with `entries` entries.
    pub(super) fn insert(&mut self, hash: u64, tier: Tier, entries: usize) {
        self.fit(entries);
        let index = self.bucket(hash);
        let ways = self.ways;
        let bucket = &mut self.buckets[index];
        bucket.copy_within(0..ways - 1, 1);
        bucket[0] = fingerprint(hash) | if tier == Tier::Main { FROM_MAIN } else { 0 };
    }

    /// Forgets all keys and frees the buckets if they are far too many for `entries` entries.
    pub(super) fn clear_if_oversized(&mut self, entries: usize) {
        if self.buckets.len() * WAYS > OVERSIZED_FACTOR * target_len(entries) {
            *self = Self { hits: self.hits, ..Self::default() };
        }
    }

    /// Returns the bucket of a key, and its position there.
    fn find(&self, hash: u64) -> Option<(usize, usize)> {
        let index = self.bucket(hash);
        let bucket = &self.buckets.get(index)?[..self.ways];
        let wanted = fingerprint(hash);
        Some((index, bucket.iter().position(|known| known & FINGERPRINT == wanted)?))
    }

    /// Returns the queue that evicted a key, if the key is remembered.
    pub(super) fn tier_of(&self, hash: u64) -> Option<Tier> {
        self.find(hash).map(|(index, at)| tier(self.buckets[index][at]))
    }

    /// Like [`Self::tier_of`], but only once for each eviction, so that polling counts once.
    pub(super) fn mark_returned(&mut self, hash: u64) -> Option<Tier> {
        let (index, at) = self.find(hash)?;
        let known = self.buckets[index][at];
        self.buckets[index][at] |= RETURNED;
        (known & RETURNED == 0).then_some(tier(known))
    }

    /// Removes a key. Returns whether it was present.
    pub(super) fn take(&mut self, hash: u64) -> bool {
        let Some((index, at)) = self.find(hash) else { return false };
        let ways = self.ways;
        let bucket = &mut self.buckets[index];
        bucket.copy_within(at + 1..ways, at);
        bucket[ways - 1] = 0;
        self.hits += 1;
        true
    }

    /// Returns the bytes by which [`Ghost::insert`] would grow the ghost, given `entries`.
    pub(super) fn growth(&self, entries: usize) -> usize {
        let buckets = target_len(entries).div_ceil(WAYS).next_power_of_two();
        let grown = charged_for(buckets * size_of::<[u16; WAYS]>());
        if buckets > self.buckets.len() { grown - self.bytes() } else { 0 }
    }

    /// Resizes the ghost for `entries` entries. Growing doubles the array of buckets, and both
    /// halves start as copies of the old array. Each fingerprint is then in both halves. The key's
    /// hash selects one of them, so lookups of that key never see the extra copy.
    fn fit(&mut self, entries: usize) {
        let wanted = target_len(entries);
        if self.buckets.is_empty() {
            self.buckets = vec![[0; WAYS]; wanted.div_ceil(WAYS).next_power_of_two()];
        }
        while self.buckets.len() * WAYS < wanted {
            self.buckets.extend_from_within(..);
        }
        // Positions that fall out of use are not cleared: in a large shard that takes too long, and
        // an outdated fingerprint is harmless.
        self.ways = wanted.div_ceil(self.buckets.len()).clamp(1, WAYS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes())
    }

    #[test]
    fn about_as_many_keys_are_remembered_as_there_are_entries() {
        let mut ghost = Ghost::default();
        for number in 0..50_000 {
            ghost.insert(hash(number), Tier::Small, 10_000);
        }
        let known = (0..50_000).filter(|number| ghost.tier_of(hash(*number)).is_some()).count();
        assert!((7_500..11_000).contains(&known), "{known}");
        let latest =
            (45_000..50_000).filter(|number| ghost.tier_of(hash(*number)).is_some()).count();
        assert!(latest > 4_500, "{latest}");
        assert!(ghost.bytes() < 10_000 * 4);
    }

    #[test]
    fn a_key_that_came_back_is_forgotten_and_growing_forgets_nothing() {
        let mut ghost = Ghost::default();
        assert!(!ghost.take(hash(1)));
        for number in 0..20 {
            ghost.insert(hash(number), Tier::Small, 100);
        }
        let known: Vec<u64> =
            (0..20).filter(|number| ghost.tier_of(hash(*number)).is_some()).collect();
        assert!(known.len() > 15, "{}", known.len());
        ghost.insert(hash(100), Tier::Main, 100_000);
        assert_eq!([100; 2].map(|it| ghost.mark_returned(hash(it))), [Some(Tier::Main), None]);
        assert!(known.iter().all(|number| ghost.tier_of(hash(*number)).is_some()));
        assert!(ghost.take(hash(known[0])) && !ghost.take(hash(known[0])));
        assert_eq!(ghost.hits, 1);
    }
}
