//! Tests of walking a slot part by part.

use super::*;

#[test]
fn a_walk_by_parts_visits_each_lasting_entry_once_within_its_byte_limit() {
    const KEYS: u64 = 3_000;
    const LENGTH: usize = 100;
    for max_bytes in [5_000, 70_000, 1 << 20] {
        let store = store(1, 64 << 20, Policy::Evict);
        let of = slot(5);
        let write = |number| {
            assert!(memory::put_reserving(&store, of, &sized(&key_in(of, number), 1, LENGTH)));
        };
        (0..KEYS).for_each(write);
        let mut added = KEYS..3 * KEYS;
        let mut seen = BTreeSet::new();
        let mut from = Some(0);
        while let Some(hash) = from {
            let before = seen.len();
            from = store.lock(of).scan_part(of, hash, max_bytes, &mut |entry| {
                assert!(seen.insert(entry.key().to_vec()));
            });
            assert!((seen.len() - before) * LENGTH <= max_bytes + LENGTH);
            // New keys split the parts before and behind the position.
            added.by_ref().take(500).for_each(write);
        }
        assert!((0..KEYS).all(|number| seen.contains(key_in(of, number).stored())));
    }
}
