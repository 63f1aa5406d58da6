//! Compares the estimates of `Store::census`, which samples the values, with the true totals.

use super::*;

/// Groups the keys by the first letter after their hash tag, and returns the estimated number of
/// keys and bytes of each group.
fn estimates(store: &Store) -> BTreeMap<u8, (u64, u64)> {
    let mut sums: BTreeMap<u8, (u64, u64)> = BTreeMap::new();
    store.census(WallMillis(1), &mut |entry| {
        let kind = entry.name.split(|byte| *byte == b'}').nth(1).unwrap()[0];
        let (keys, bytes) = sums.entry(kind).or_default();
        *keys += entry.weight;
        *bytes += entry.weight * entry.bytes;
        u64::MAX
    });
    sums.into_iter().map(|(kind, (keys, bytes))| (kind, (keys / 1_000, bytes / 1_000))).collect()
}

fn put_value(store: &Store, name: &str, length: usize) {
    let key = Key::new(Db::default(), name.as_bytes());
    let version = Version { clock: 1, ..Version::ZERO };
    let body = BodyRef::String(&vec![7; length]);
    let slot = test_slot_of(name.as_bytes());
    store.lock(slot).put(
        slot,
        RecordRef { key: key.stored(), version, expires_at: None, body, is_plain: false },
    );
}

#[test]
fn a_small_store_is_counted_exactly_without_its_replicas_and_flushed_values() {
    let store = store(4, 64 << 20, Policy::Evict);
    for number in 0..900 {
        put_value(&store, &format!("{{{}}}s{number}", number % 3), 10);
        put_value(&store, &format!("{{{}}}l{number}", number % 3), 20_000);
    }
    store.lock(slot(1)).header_mut(slot(1)).copy = SlotCopy::IN_SYNC;
    store.lock(slot(2)).set_floor(slot(2), None, Version { clock: 2, ..Version::ZERO });
    let sums = estimates(&store);
    assert_eq!([sums[&b's'].0, sums[&b'l'].0], [300, 300]);
}

#[test]
fn a_large_store_is_estimated_within_a_tenth_even_for_few_large_values() {
    let store = store(4, 1 << 30, Policy::Evict);
    for number in 0..400_000 {
        let (tag, kind, length) = match number {
            _ if number % 100_000 == 1 => (number % 16_384, 'h', 500_000),
            _ if number % 200 == 2 => (number % 16_384, 'm', 1_000),
            _ if number % 10 == 0 => (5, 't', 40),
            _ => (number % 16_384, 's', 40),
        };
        put_value(&store, &format!("{{{tag}}}{kind}{number}"), length);
    }
    let sums = estimates(&store);
    for (kind, keys) in [(b'h', 4), (b'm', 2_000), (b't', 40_000), (b's', 357_996)] {
        assert!(sums[&kind].0.abs_diff(keys) <= keys / 10, "{sums:?}");
    }
    assert!((2_000_000..2_300_000).contains(&sums[&b'h'].1), "{sums:?}");
}
