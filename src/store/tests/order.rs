//! Tests that all shards together evict in the order of a single queue, and never evict *pinned*
//! keys: those of the write that needs the memory.

use super::memory::{mixed, put_reserving};
use super::*;

const LIMIT: u64 = 16 << 20;

/// Writes values that nobody reads, spread over all shards.
pub(super) struct ColdWriter {
    pub(super) next: u64,
    pub(super) length: usize,
    pub(super) expires_at: Option<WallMillis>,
}

impl ColdWriter {
    pub(super) const fn of(length: usize) -> Self {
        Self { next: 1_000_000, length, expires_at: None }
    }

    fn key(number: u64) -> (Slot, Key) {
        let of = Slot::from_hash((number % 1_024) as u16);
        (of, key_in(of, number))
    }

    pub(super) fn try_write(&mut self, store: &Store) -> bool {
        let (of, key) = Self::key(self.next);
        self.next += 1;
        let record = Record { expires_at: self.expires_at, ..sized(&key, self.next, self.length) };
        put_reserving(store, of, &record)
    }

    pub(super) fn write(&mut self, store: &Store, bytes: u64) {
        for _ in 0..bytes / self.length as u64 {
            assert!(self.try_write(store));
        }
    }
}

fn is_hit(store: &Store, of: Slot, key: &Key) -> bool {
    store.lock(of).read(of, key, WallMillis(0)).is_some()
}

/// The store keeps entries in fixed-size pages. A large value has only a small header there, and
/// one page holds hundreds of those. So the age of the page says little about the age of each
/// value.
#[test]
fn unread_values_of_any_size_are_evicted_in_write_order() {
    for length in [200, 5_000, 100_000] {
        let store = store(16, LIMIT, Policy::Evict);
        let mut cold = ColdWriter::of(length);
        cold.write(&store, 2 * LIMIT);
        let held = store.totals(WallMillis(0)).keys;
        assert!(held * length as u64 > LIMIT * 3 / 4, "{length}: {held}");
        let is_there = |age: u64| {
            let (of, key) = ColdWriter::key(cold.next - 1 - age);
            store.lock(of).find(of, key.stored()).is_some()
        };
        assert!((0..held * 9 / 10).all(is_there), "{length}: a new value was evicted");
        assert!(!(held * 11 / 10..held * 3 / 2).any(is_there), "{length}: an old value stayed");
        check(&store, slot(0));
    }
}

#[test]
fn a_value_in_use_grows_far_beyond_the_share_of_its_shard() {
    let store = store(16, LIMIT, Policy::Evict);
    let mut cold = ColdWriter::of(5_000);
    cold.write(&store, LIMIT);
    let of = slot(3);
    let key = key_in(slot(3), 1);
    for round in 1..=60 {
        assert!(put_reserving(&store, of, &sized(&key, round as u64, round * 100_000)));
        for _ in 0..3 {
            assert!(is_hit(&store, of, &key), "{round}");
            cold.write(&store, 200_000);
        }
    }
    check(&store, of);
}

#[test]
fn keys_in_use_under_one_hash_tag_stay() {
    let store = store(16, LIMIT, Policy::Evict);
    let mut cold = ColdWriter::of(1_000);
    cold.write(&store, LIMIT);
    let hot = || (0..15_000).map(|number| key_in(slot(3), number));
    hot().for_each(|key| assert!(put_reserving(&store, slot(3), &sized(&key, 1, 200))));
    for round in 0..16 {
        assert!(hot().all(|key| is_hit(&store, slot(3), &key)), "{round}");
        cold.write(&store, LIMIT / 8);
    }
}

#[test]
fn pinned_keys_stay_though_they_are_the_oldest_and_unread() {
    let store = store(4, 4 << 20, Policy::Evict);
    let of = slot(3);
    let pinned = [key_in(of, 1), key_in(of, 2)];
    assert!(put_reserving(&store, of, &sized(&pinned[0], 1, 1 << 20)));
    assert!(put_reserving(&store, of, &sized(&pinned[1], 1, 10)));
    ColdWriter::of(500).write(&store, 2 << 20);
    let pins = Pins::new(of, pinned.iter().map(|key| store.key_hash(key.stored())));
    let keys = store.totals(WallMillis(0)).keys;
    assert!(!store.make_room(3 << 20, &pins, &mut ()), "it does not fit beside them");
    assert_eq!(store.totals(WallMillis(0)).keys, keys, "a refusal must not evict");
    assert!(store.make_room(5 << 19, &pins, &mut ()));
    assert!(pinned.iter().all(|key| is_hit(&store, of, key)));
    check(&store, of);
}

#[test]
fn the_search_for_a_victim_ends_when_only_pinned_keys_are_left() {
    let store = store(1, 1 << 20, Policy::Evict);
    let of = slot(3);
    let key = key_in(of, 1);
    store.lock(of).put(of, sized(&key, 1, 1 << 20).as_ref());
    store.lock(of).put(of, sized(&key_in(of, 2), 1, 100).as_ref());
    assert!(!store.make_room(100, &Pins::new(of, [store.key_hash(key.stored())]), &mut ()));
    assert_eq!(store.totals(WallMillis(0)).keys, 1);
    assert!(is_hit(&store, of, &key));
}

#[test]
fn replicas_do_not_displace_all_entries_of_primary_slots() {
    let store = store(4, 4 << 20, Policy::Evict);
    let own = slot(1);
    let theirs = slot(2);
    store.lock(theirs).header_mut(theirs).copy = SlotCopy::IN_SYNC;
    for number in 0..2_000 {
        assert!(put_reserving(&store, own, &sized(&key_in(own, number), 1, 1_000)));
    }
    for number in 0..10_000 {
        store.shed_replicas(&Pins::default(), &mut ());
        store.lock(theirs).merge(theirs, sized(&key_in(theirs, number), 1, 1_000).as_ref());
        store.return_to_limit(&mut ());
        if number == 3_000 {
            assert_eq!(store.lock(theirs).header(theirs).keys(), 3_001, "no replica evicted yet");
        }
    }
    assert!(store.lock(own).header(own).keys() > 300);
    assert!(store.budget.used() < store.limit() * 106 / 100);
}

/// The main queue of S3-FIFO, which holds the entries that were used again, has only this value. So
/// each eviction step in that queue lowers this value's use count.
#[test]
fn a_value_in_use_may_take_more_than_the_main_queues_part() {
    let store = store(16, LIMIT, Policy::Evict);
    let mut cold = ColdWriter::of(1_000);
    let of = slot(3);
    let key = key_in(slot(3), 1);
    assert!(put_reserving(&store, of, &sized(&key, 1, 14_500_000)));
    for round in 0..50 {
        assert!(is_hit(&store, of, &key), "{round}");
        cold.write(&store, 200_000);
    }
}

/// Mirrors the primary's evictions at the replica.
struct ReplicaSink<'a>(&'a Store);

impl EvictionSink for ReplicaSink<'_> {
    fn evicted(&mut self, gone: &RemovedEntry<'_>) -> Remains {
        self.0.lock(gone.slot).remove(gone.slot, gone.key, gone.version);
        Remains::Nothing
    }
}

#[test]
fn two_nodes_share_the_eviction_though_one_is_fuller() {
    let stores = [store(4, 4 << 20, Policy::Evict), store(4, (4 << 20) + 40_000, Policy::Evict)];
    let primary_of = |of: Slot| of.index() / 4 % 2;
    for of in Slot::all() {
        stores[1 - primary_of(of)].lock(of).header_mut(of).copy = SlotCopy::IN_SYNC;
    }
    for number in 0..60_000 {
        let of = Slot::from_hash((mixed(number) % 16_384) as u16);
        let record = sized(&key_in(of, number), number + 1, 500);
        for (store, other) in [(&stores[0], &stores[1]), (&stores[1], &stores[0])] {
            store.lock(of).merge(of, record.as_ref());
            if number % 200 == 0 {
                store.balance();
            }
            store.relieve(4, &Pins::default(), &mut ReplicaSink(other));
        }
    }
    let mut keys = [0, 0];
    stores[0].each_header(|of, header| keys[primary_of(of)] += header.keys());
    assert!(keys[0] * 3 > keys[1] * 2 && keys[1] * 3 > keys[0] * 2, "{keys:?}");
}
