//! Tests that eviction follows a workload that changes, and withstands a scan.

use std::ops::Range;

use super::memory::put_reserving;
use super::*;

/// The number of entries that fit, roughly.
const CAPACITY: u64 = 3_800;
/// The first key that is not one of the favourites.
const NEW: u64 = 100_000;

fn locate(number: u64) -> (Slot, Key) {
    let of = Slot::from_hash((number % 64) as u16);
    (of, key_in(of, number))
}

fn write(store: &Store, numbers: Range<u64>) {
    for (of, key) in numbers.map(locate) {
        assert!(put_reserving(store, of, &sized(&key, 1, 1_000)));
    }
}

fn hits(store: &Store, numbers: Range<u64>) -> u64 {
    let is_hit = |(of, key): &(Slot, Key)| store.lock(*of).read(*of, key, WallMillis(0)).is_some();
    numbers.map(locate).filter(is_hit).count() as u64
}

/// Returns a store whose first `count` keys were read three times each.
fn with_favourites(count: u64) -> Store {
    let store = store(4, 4 << 20, Policy::Evict);
    for number in 0..count {
        write(&store, number..number + 1);
        (0..3).for_each(|_| assert_eq!(hits(&store, number..number + 1), 1));
    }
    store
}

#[test]
fn misses_on_new_keys_take_the_memory_of_former_favourites() {
    for lag in [CAPACITY / 5, CAPACITY / 2] {
        let store = with_favourites(CAPACITY * 3 / 2);
        let step = |number: u64| {
            write(&store, number..number + 1);
            hits(&store, number - lag..number - lag + 1)
        };
        let found = [NEW, NEW + CAPACITY].map(|at| (at..at + CAPACITY).map(step).sum::<u64>());
        assert!(found[1] > CAPACITY * 9 / 10, "{lag}: {found:?}");
        check(&store, slot(0));
    }
}

#[test]
fn unread_favourites_age_out_though_nothing_misses() {
    let store = with_favourites(CAPACITY * 3 / 4);
    for round in 0..10 {
        write(&store, NEW + round * CAPACITY..NEW + (round + 1) * CAPACITY);
        assert_eq!(hits(&store, 0..500), 500, "the keys in use stay in round {round}");
    }
    assert_eq!(hits(&store, 500..CAPACITY), 0);
}

#[test]
fn a_scan_of_three_times_the_cache_evicts_no_favourite() {
    for reads in [0, 1] {
        let store = with_favourites(CAPACITY / 2);
        for number in NEW..NEW + 3 * CAPACITY {
            write(&store, number..number + 1);
            assert_eq!(hits(&store, number..number + reads), reads);
        }
        assert_eq!(hits(&store, 0..CAPACITY), CAPACITY / 2, "{reads}");
    }
}
