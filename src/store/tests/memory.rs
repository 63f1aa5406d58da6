//! Memory management: the budget, eviction, expiry and flushes under concurrent writes.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

/// Writes as the cluster layer does: a few eviction steps first, then a reservation of memory, and
/// more eviction if the reservation fails.
fn write(store: &Store, of: Slot, record: &Record) -> bool {
    let pins = Pins::new(of, [store.key_hash(record.key.stored())]);
    store.evict_ahead(record.as_ref().body.len(), &pins, &mut ());
    loop {
        let mut shard = store.lock(of);
        let need = shard.room_for(of, &record.as_ref());
        if shard.reserve(need) {
            shard.put(of, record.as_ref());
            break true;
        }
        drop(shard);
        if !store.make_room(need, &pins, &mut ()) {
            break false;
        }
    }
}

/// Like `write`, and checks the limit.
pub(super) fn put_reserving(store: &Store, of: Slot, record: &Record) -> bool {
    let fits = write(store, of, record);
    let used = store.budget.used();
    let limit = store.budget.limit();
    assert!(used <= limit + survivors(store), "{used} of {limit}");
    fits
}

/// Returns the bytes by which the store may exceed its limit: one page per shard. Evicting a page
/// first copies the entries that are kept to a new page.
fn survivors(store: &Store) -> u64 {
    (store.shards() * store.lock_shard(0).log.page_cost()) as u64
}

/// Returns deterministic pseudo-random bits.
pub(super) fn mixed(number: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes())
}

#[test]
fn the_budget_holds_while_sizes_change() {
    let limit = 4 << 20;
    let store = store(2, limit, Policy::Evict);
    for (phase, mean) in [(0u64, 60), (1, 700), (2, 40), (3, 4_000)] {
        for number in 0..24_000u64 {
            let random = mixed(phase << 32 | number);
            let of = Slot::from_hash((random % 997) as u16);
            let length = usize::try_from(random >> 40).unwrap() % (2 * mean);
            let record = sized(&key_in(of, random % 60_000), (phase << 32) + number + 1, length);
            assert!(put_reserving(&store, of, &record), "{phase} {number} {length}");
        }
        let totals = store.totals(WallMillis(0));
        assert_eq!(totals.used_bytes, store.budget.used());
        assert!(totals.used_bytes <= limit);
        assert!(phase == 0 || totals.used_bytes > limit * 9 / 10, "{phase} {totals:?}");
        for of in Slot::all().take(2) {
            check(&store, of);
        }
    }
}

#[test]
fn most_of_the_budget_is_keys_and_values() {
    let limit = 8 << 20;
    let store = store(1, limit, Policy::Evict);
    let mut kept = 0;
    for (phase, mean) in [(0u64, 61), (1, 190), (2, 675), (3, 56), (4, 790)] {
        for number in 0..200_000u64 {
            let random = mixed(phase << 32 | number);
            let of = Slot::from_hash((random % 100) as u16);
            let length = usize::try_from(random >> 40).unwrap() % (2 * mean);
            let record = sized(&key_in(of, random % 90_000), (phase << 32) + number + 1, length);
            assert!(put_reserving(&store, of, &record));
        }
        let shard = store.lock(slot(0));
        kept = 0;
        for of in Slot::all().take(100) {
            let mut from = Some(0);
            while let Some(hash) = from {
                from = shard.scan(of, hash, 1_000, &mut |_, entry| {
                    kept += entry.key().len() + entry.value().unwrap().len();
                });
            }
        }
        assert!(kept as u64 > limit * 6 / 10, "{phase}: {kept}");
    }
    assert!(kept as u64 > limit * 7 / 10, "{kept}");
    check(&store, slot(0));
    let counts = store.lock(slot(0)).eviction_counts();
    assert!(counts.moved_bytes > 0 && counts.cleaned > 0, "{counts:?}");
}

#[test]
fn evicted_bytes_are_counted() {
    let store = store(1, 2 << 20, Policy::Evict);
    let mut written = 0;
    for number in 0..10_000u64 {
        put_reserving(&store, slot(1), &sized(&key_in(slot(1), number), number + 1, 1_000));
        written += 1;
        let totals = store.totals(WallMillis(0));
        let gone = written - totals.keys;
        let bytes = totals.eviction.evicted_bytes;
        assert!(bytes >= gone * 1_000 && bytes <= gone * 1_100, "{gone} entries, {bytes} bytes");
    }
    assert!(store.lock(slot(1)).eviction_counts().evicted_bytes > 6_000_000);
}

#[test]
fn a_huge_value_evicts_from_every_shard() {
    let store = store(4, 4 << 20, Policy::Evict);
    for number in 0..40_000u64 {
        let of = Slot::from_hash((number % 4_000) as u16);
        put_reserving(&store, of, &sized(&key_in(of, number), number + 1, 100));
    }
    let of = slot(1);
    let huge = sized(&key_in(of, 0), 1 << 40, 2 << 20);
    assert!(put_reserving(&store, of, &huge));
    assert_eq!(store.pressure(), 0);
    let keys = store.totals(WallMillis(0)).keys;
    // A value that can never fit is refused without evicting anything.
    let more = sized(&key_in(of, 0), 2 << 40, 5 << 20);
    assert!(!put_reserving(&store, of, &more));
    assert_eq!((store.pressure(), store.totals(WallMillis(0)).keys), (0, keys));
    check(&store, of);
}

/// Eight entries of the size in this test leave a little more than a tenth of a page unused.
/// Cleaning copies a page's live entries to a new page, to reclaim the space of removed ones. Here
/// it would only produce another such page, and so would never end.
#[test]
fn pages_with_a_long_unused_tail_are_not_cleaned() {
    let store = store(1, 16 << 20, Policy::Evict);
    for number in 0..6_000u64 {
        let record = sized(&key_in(slot(1), number), number + 1, 7_300);
        assert!(put_reserving(&store, slot(1), &record), "{number}");
    }
    assert_eq!(store.lock(slot(1)).eviction_counts().cleaned, 0);
}

#[test]
fn a_quiet_shard_can_write_beside_one_that_holds_everything() {
    let store = store(2, 8 << 20, Policy::Evict);
    let busy = slot(0);
    let quiet = slot(1);
    for number in 0..20_000u64 {
        put_reserving(&store, busy, &sized(&key_in(busy, number), number + 1, 450));
    }
    assert!(store.lock(busy).used() > 7_900_000);
    let written = (0..2_000u64)
        .filter(|number| {
            let record = sized(&key_in(quiet, *number), number + 1, 450);
            put_reserving(&store, quiet, &record)
        })
        .count();
    assert_eq!(written, 2_000);
    assert_eq!(store.lock(quiet).header(quiet).keys(), 2_000);
}

/// One slot under one hash tag takes most of the writes, so its shard gets most of the memory.
#[test]
fn memory_moves_to_the_shard_that_needs_it() {
    let store = store(4, 8 << 20, Policy::Evict);
    for number in 0..100_000u64 {
        let of =
            if number % 20 == 0 { Slot::from_hash((number / 20 % 64) as u16) } else { slot(1) };
        put_reserving(&store, of, &sized(&key_in(of, number), number + 1, 100));
    }
    assert!(store.lock(slot(1)).used() > 7 << 20, "{}", store.lock(slot(1)).used());
}

#[test]
fn threads_that_write_at_once_do_not_pass_the_limit_together() {
    let limit = 4 << 20;
    let store = store(4, limit, Policy::Evict);
    let done = AtomicBool::new(false);
    let most = limit + survivors(&store);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                assert!(store.budget.used() <= most);
            }
        });
        let writers: Vec<_> = (0..4u64)
            .map(|writer| {
                let store = &store;
                scope.spawn(move || {
                    for number in 0..12_000u64 {
                        let random = mixed(writer << 32 | number);
                        let of = Slot::from_hash((random % 256) as u16);
                        let length = (random >> 32) as usize % 3_000;
                        put_reserving(store, of, &sized(&key_in(of, random), 1, length));
                    }
                })
            })
            .collect();
        for writer in writers {
            writer.join().unwrap();
        }
        done.store(true, Ordering::Relaxed);
        watcher.join().unwrap();
    });
    assert_eq!(store.totals(WallMillis(0)).used_bytes, store.budget.used());
    for of in Slot::all().take(4) {
        check(&store, of);
    }
}

#[test]
fn used_entries_outlive_unused_ones() {
    let store = store(1, 1 << 20, Policy::Evict);
    let of = |number: u64| Slot::from_hash((number % 100) as u16);
    for number in 0..20_000u64 {
        let at = of(number);
        put_reserving(&store, at, &sized(&key_in(at, number), number + 1, 50));
        for hot in 0..20u64 {
            let at = of(hot);
            let name = key_in(at, number / 4_000 * 4_000 + hot);
            store.lock(at).read(at, &name, WallMillis(0));
        }
    }
    let kept = (16_000..16_020u64)
        .filter(|hot| {
            let at = of(*hot);
            store.lock(at).find(at, key_in(at, *hot).stored()).is_some()
        })
        .count();
    assert_eq!(kept, 20);
    check(&store, slot(0));
}

/// Leaves a tombstone for every evicted entry. All of them must belong to one primary slot.
struct TombstoneSink {
    slot: Slot,
    victims: u32,
}

impl EvictionSink for TombstoneSink {
    fn evicted(&mut self, gone: &RemovedEntry<'_>) -> Remains {
        assert_eq!(gone.slot, self.slot);
        assert!(gone.header.copy.is_primary());
        self.victims += 1;
        Remains::Tombstone
    }
}

#[test]
fn an_eviction_reports_its_victim_and_leaves_a_requested_tombstone() {
    let store = store(1, 256 << 10, Policy::Evict);
    let spared = slot(1);
    let taken = slot(2);
    store.lock(spared).header_mut(spared).copy = SlotCopy::IN_SYNC;
    for number in 0..600u64 {
        for of in [spared, taken] {
            let record = sized(&key_in(of, number), number + 1, 100);
            store.lock(of).put(of, record.as_ref());
        }
    }
    let mut sink = TombstoneSink { slot: taken, victims: 0 };
    assert!(store.make_room(100 << 10, &Pins::default(), &mut sink));
    assert!(sink.victims > 0);
    let shard = store.lock(taken);
    assert_eq!(shard.header(taken).tombstones(), sink.victims);
    assert_eq!(shard.header(taken).keys(), 600 - sink.victims);
    assert_eq!(shard.header(spared).keys(), 600);
    drop(shard);
    check(&store, taken);
}

/// The slots change their primary after the entries were written. Eviction must find the entries of
/// the slot that this node gained, although they are still in the eviction queue for entries of
/// replica slots. It must not evict the entries of the slot that this node lost.
#[test]
fn entries_are_evicted_by_their_current_primary() {
    let store = store(1, 1 << 20, Policy::Evict);
    let gained = slot(1);
    let lost = slot(2);
    store.lock(gained).header_mut(gained).copy = SlotCopy::IN_SYNC;
    let put = |of, number| {
        assert!(put_reserving(&store, of, &sized(&key_in(of, number), number + 1, 100)));
    };
    for number in 0..3_000 {
        put(gained, number);
        put(lost, number);
    }
    store.lock(gained).header_mut(gained).copy = SlotCopy::PRIMARY;
    store.lock(lost).header_mut(lost).copy = SlotCopy::IN_SYNC;
    for number in 3_000..30_000 {
        if number % 100 == 0 {
            store.balance();
        }
        put(gained, number);
    }
    let shard = store.lock(gained);
    assert_eq!(shard.header(lost).keys(), 3_000);
    let old = (0..3_000).filter(|it| shard.find(gained, key_in(gained, *it).stored()).is_some());
    assert!(old.count() < 100);
    assert!(shard.header(gained).keys() > 2_000);
    drop(shard);
    check(&store, gained);
    // Entries of replica slots are dropped only if evicting those of primary slots does not free
    // enough.
    assert!(store.make_room(900 << 10, &Pins::default(), &mut ()));
    assert!(store.lock(lost).header(lost).keys() < 3_000);
}

/// The first write after a flush must not free all flushed data under one lock.
#[test]
fn a_write_frees_a_bounded_amount_of_flushed_data() {
    let limit = 32 << 20;
    let store = store(1, limit, Policy::Evict);
    let of = slot(77);
    let record = |db: u8, number: u64| sized(&key(db, &number.to_string()), number + 1, 100);
    for number in 0..300_000 {
        assert!(put_reserving(&store, of, &record(u8::from(number % 8 > 0), number)));
    }
    store.lock(of).set_floor(of, Db::new(1), version(300_000));
    let mut writes = 0;
    let mut most = 0;
    let mut last = usize::MAX;
    while store.lock(of).garbage.is_pending() {
        writes += 1;
        assert!(write(&store, of, &record(0, 400_000 + writes)));
        most = most.max(store.budget.used());
        let left = store.lock(of).garbage.entries();
        assert!(last == usize::MAX || last - left < 20_000, "{last} {left}");
        last = left;
    }
    assert!(writes > 20, "{writes}");
    assert!(most < limit + limit / 16, "{most}");
    check(&store, of);
}

#[test]
fn memory_comes_back_when_most_has_expired() {
    let store = store(1, 64 << 20, Policy::Evict);
    let of = slot(77);
    for number in 0..100_000u64 {
        let expires_at = (number % 10 != 0).then(|| WallMillis(1_000 + number % 100));
        let record = Record { expires_at, ..sized(&key_in(of, number), number + 1, 100) };
        store.lock(of).put(of, record.as_ref());
    }
    let before = store.totals(WallMillis(0)).used_bytes;
    let mut shard = store.lock(of);
    let mut expired = 0;
    for tick in 0..2_000 {
        expired += shard.sweep(WallMillis(1_000 + tick), 512, &mut |_| Remains::Nothing);
    }
    assert_eq!(expired, 90_000);
    while shard.tidy() {}
    assert_eq!(shard.header(of).keys(), 10_000);
    drop(shard);
    let after = store.totals(WallMillis(0)).used_bytes;
    assert!(after < before / 4, "{before} {after}");
    check(&store, of);
}

/// Runs what the maintenance loop does with an idle store. It does so three times, because a shard
/// is compacted only once it has stopped shrinking.
fn settle(store: &Store) {
    for _ in 0..3 {
        for index in 0..store.shards() {
            let mut shard = store.lock_shard(index);
            while shard.free_garbage() {}
            shard.review_size();
            while shard.tidy() {}
        }
    }
}

#[test]
fn a_shard_that_lost_a_third_of_its_slots_is_compacted() {
    let store = store(1, 64 << 20, Policy::Evict);
    let slots = [slot(75), slot(76), slot(77)];
    for (number, of) in (0..30_000).zip(slots.into_iter().cycle()) {
        store.lock(of).put(of, sized(&key_in(of, number), number + 1, 200).as_ref());
    }
    settle(&store);
    let before = store.used();
    store.lock(slots[0]).clear_slot(slots[0]);
    settle(&store);
    assert!(store.used() < before * 7 / 10, "{before} {}", store.used());
    for of in &slots[1..] {
        assert_eq!(store.lock(*of).header(*of).keys(), 10_000);
        check(&store, *of);
    }
}

/// Eviction may stop in the middle of a page. That half-emptied page must not keep the other pages
/// from being cleaned.
#[test]
fn a_store_that_once_evicted_shrinks_after_a_mass_deletion() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(77);
    let mut count = 0;
    while count < 60_000 || store.lock(of).eviction.victim().is_none() {
        assert!(put_reserving(&store, of, &sized(&key_in(of, count), count + 1, 100)));
        store.relieve(1, &Pins::default(), &mut ());
        count += 1;
    }
    let delete = |number| store.lock(of).remove(of, key_in(of, number).stored(), Version::MAX);
    store.lock(of).review_size();
    for number in (0..count).filter(|number| number % 10 > 0) {
        delete(number);
    }
    let keys = store.lock(of).header(of).keys();
    settle(&store);
    assert_eq!(store.lock(of).header(of).keys(), keys);
    assert!(store.used() < store.limit() / 6, "{}", store.used());
    check(&store, of);
    for number in 0..count {
        delete(number);
    }
    settle(&store);
    assert_eq!(store.used(), 0, "no page, table or ghost queue is left");
}

#[test]
fn a_few_entries_do_not_keep_the_only_slab_resident() {
    let store = store(1, 64 << 20, Policy::Evict);
    let of = slot(77);
    for number in 0..2_000 {
        store.lock(of).put(of, sized(&key_in(of, number), number + 1, 7_000).as_ref());
    }
    assert_eq!(store.budget.pool().slab_to_evacuate(), None);
    for number in 20..2_000 {
        assert!(store.lock(of).remove(of, key_in(of, number).stored(), Version::MAX));
    }
    assert_eq!(store.budget.pool().slab_to_evacuate(), Some(0));
    store.release_memory();
    assert_eq!((store.budget.pool().slab_to_evacuate(), store.budget.pool().slabs()), (None, 1));
    check(&store, of);
}

#[test]
fn memory_goes_back_to_the_system_when_most_is_gone() {
    let store = store(2, 160 << 20, Policy::Evict);
    let of = [slot(76), slot(77)];
    let key = |number: u64| (of[(number % 2) as usize], key_in(of[(number % 2) as usize], number));
    for number in 0..16_000 {
        let (of, key) = key(number);
        store.lock(of).put(of, sized(&key, number + 1, 7_000).as_ref());
    }
    assert_eq!(store.budget.pool().slabs(), 4);
    for number in (0..16_000).filter(|number| number % 16 > 1) {
        let (of, key) = key(number);
        assert!(store.lock(of).remove(of, key.stored(), Version::MAX));
    }
    for of in of {
        while store.lock(of).tidy() {}
    }
    for _ in 0..100 {
        store.release_memory();
    }
    assert!(store.budget.pool().slabs() <= 2, "{}", store.budget.pool().slabs());
    for number in (0..16_000).filter(|number| number % 16 <= 1) {
        let (of, key) = key(number);
        let expected = sized(&key, number + 1, 7_000);
        assert_eq!(
            store.lock(of).find(of, key.stored()).map(EntryRef::record),
            Some(expected.as_ref())
        );
    }
    for of in of {
        check(&store, of);
    }
}

/// Eviction has stopped in the middle of a page and might never continue, so the expiry sweep must
/// cover that page too.
#[test]
fn entries_expire_in_a_page_that_is_being_emptied() {
    let store = store(1, 2 << 20, Policy::Evict);
    let of = slot(77);
    for number in 0..u64::MAX {
        let record = sized(&key_in(of, number), number + 1, 300);
        let expires_at = Some(WallMillis(1_000 + number % 500));
        assert!(put_reserving(&store, of, &Record { expires_at, ..record }));
        let shard = store.lock(of);
        let is_half_done = |page| shard.log.live(page) > 0;
        if number > 20_000 && shard.eviction.victim().is_some_and(is_half_done) {
            break;
        }
    }
    for tick in 0..2_000 {
        store.lock(of).sweep(WallMillis(1_000 + tick), 64, &mut |_| Remains::Nothing);
    }
    assert_eq!(store.lock(of).header(of).keys(), 0);
    assert_eq!(store.lock(of).eviction.victim(), None);
    check(&store, of);
}

#[test]
fn a_flush_frees_in_steps_and_keeps_later_writes() {
    let store = store(1, 64 << 20, Policy::Evict);
    let of = slot(77);
    let put = |db: u8, number: u64| {
        let record = sized(&key(db, &number.to_string()), number + 1, 100);
        store.lock(of).put(of, record.as_ref());
    };
    for number in 0..50_000 {
        put(u8::from(number % 2 == 0), number);
    }
    let before = store.totals(WallMillis(0)).used_bytes;
    store.lock(of).set_floor(of, Db::new(1), version(50_000));
    let mut steps = 0;
    while store.lock(of).free_garbage() {
        put(1, 60_000 + steps);
        steps += 1;
    }
    assert!(steps > 50, "{steps}");
    check(&store, of);
    assert_eq!(store.lock(of).header(of).keys(), 25_000 + u32::try_from(steps).unwrap());
    while store.lock(of).tidy() {}
    assert!(store.totals(WallMillis(0)).used_bytes < before * 3 / 4);
    // If no entry is left, the pages are freed without being read.
    store.lock(of).set_floor(of, None, version(1 << 40));
    assert!(store.lock(of).garbage.bytes() > 0);
    while store.lock(of).free_garbage() {}
    check(&store, of);
    assert!(
        store.totals(WallMillis(0)).used_bytes < 200_000,
        "{}",
        store.totals(WallMillis(0)).used_bytes
    );
}

/// Records from other nodes are merged without a reservation. Eviction must then make progress
/// although the budget has no room even for the ghost queue, which remembers evicted keys.
#[test]
fn a_store_over_its_limit_shrinks_back() {
    let store = store(1, 256 << 10, Policy::Evict);
    let of = slot(1);
    for number in 0..6_000u64 {
        store.lock(of).merge(of, sized(&key_in(of, number), number + 1, 100).as_ref());
    }
    assert!(store.totals(WallMillis(0)).used_bytes > 400 << 10);
    while store.relieve(64, &Pins::default(), &mut ()) {}
    assert_eq!(store.pressure(), 0);
    check(&store, of);
}

#[test]
fn a_store_without_eviction_keeps_its_entries_and_reuses_holes() {
    let store = store(1, 256 << 10, Policy::Refuse);
    let of = slot(8);
    let accepted = (0..4_000u64)
        .filter(|number| put_reserving(&store, of, &sized(&key_in(of, *number), number + 1, 100)))
        .count() as u64;
    assert!((1_300..2_000).contains(&accepted), "{accepted}");
    assert_eq!(store.totals(WallMillis(0)).keys, accepted);
    // Deletions leave holes that other entries can reuse.
    for number in (0..accepted).step_by(2) {
        assert!(store.lock(of).remove(of, key_in(of, number).stored(), version(1 << 40)));
    }
    let more = (accepted..4_000)
        .filter(|number| put_reserving(&store, of, &sized(&key_in(of, *number), number + 1, 100)))
        .count() as u64;
    assert!(more > accepted / 3, "{more}");
    check(&store, of);
}

#[test]
fn tombstones_use_a_bounded_share_of_the_budget_and_release_it() {
    let store = store(4, 4 << 20, Policy::Evict);
    let of = |number: u64| slot(u16::try_from(number % 64).unwrap());
    let mut number = 0;
    while store.has_room_for_tombstones() {
        let record = tombstone(&key_in(of(number), number), version(number + 1));
        assert!(put_reserving(&store, of(number), &record));
        number += 1;
        assert!(number < 1 << 20, "tombstones must reach their limit");
    }
    assert_eq!(store.tombstone_bytes(), store.totals(WallMillis(0)).memory.tombstones);
    assert!(store.tombstone_bytes() >= store.limit() / 50);
    check(&store, slot(5));
    for index in 0..store.shards() {
        store.lock_shard(index).reap_tombstones(number / 2, usize::MAX, false);
    }
    assert!(store.has_room_for_tombstones());
    for index in 0..store.shards() {
        store.lock_shard(index).reap_tombstones(u64::MAX, usize::MAX, false);
    }
    assert_eq!(store.tombstone_bytes(), 0);
}

#[test]
fn empty_slots_cost_next_to_nothing() {
    assert!(size_of::<shard::SlotData>() <= 184, "{}", size_of::<shard::SlotData>());
    assert_eq!(store(64, 1 << 30, Policy::Evict).totals(WallMillis(0)).used_bytes, 0);
}

#[test]
fn an_overwrite_of_the_same_length_is_charged_nothing() {
    let store = store(64, 1 << 30, Policy::Evict);
    let of = slot(4);
    let name = key_in(slot(4), 2);
    let mut shard = store.lock(of);
    shard.put(of, sized(&name, 1, 10).as_ref());
    let before = shard.used();
    let next = sized(&name, 2, 10);
    assert_eq!(shard.room_for(of, &next.as_ref()), 0);
    shard.put(of, next.as_ref());
    assert_eq!(shard.used(), before);
    let large = vec![9; 70_000];
    let large = RecordRef { body: BodyRef::String(&large), version: version(3), ..next.as_ref() };
    let room = shard.room_for(of, &large);
    shard.put(of, large);
    assert!((70_000..=room).contains(&(shard.used() - before)), "{room}");
}

/// If the shorter record needed new space, `PERSIST` on every key would push a full store with
/// `Policy::Refuse` past its limit.
#[test]
fn a_shorter_record_overwrites_its_entry_in_place() {
    let store = store(1, 256 << 10, Policy::Refuse);
    let of = slot(8);
    let expiring = |number: u64| Record {
        expires_at: Some(WallMillis(1_000_000)),
        ..sized(&key_in(of, number), number + 1, 20)
    };
    let full = (0..20_000).find(|number| !put_reserving(&store, of, &expiring(*number)));
    let full = full.expect("the store should fill up");
    let before = store.lock(of).used();
    for length in [20, 16, 12, 4, 0] {
        for number in 0..full {
            let record = sized(&key_in(of, number), number + 100_000, length);
            assert_eq!(store.lock(of).room_for(of, &record.as_ref()), 0);
            store.lock(of).put(of, record.as_ref());
        }
        check(&store, of);
        assert_eq!(store.lock(of).used(), before);
    }
    let mut shard = store.lock(of);
    assert_eq!(shard.header(of).expiring_in(Db::default()), 0);
    for number in 0..full {
        let found = shard.find(of, key_in(of, number).stored()).map(EntryRef::record);
        assert_eq!(found, Some(sized(&key_in(of, number), number + 100_000, 0).as_ref()));
    }
    // Shrinking by one byte would leave a gap too small to be marked as unused, so the record is
    // written elsewhere.
    shard.put(of, sized(&key_in(of, 0), 200_000, 10).as_ref());
    let shorter = sized(&key_in(of, 0), 200_001, 9);
    let shape = shard.log.shape(&shorter.as_ref());
    assert!(!shard.find(of, key_in(of, 0).stored()).unwrap().can_shrink_to(shape));
    shard.put(of, shorter.as_ref());
    drop(shard);
    check(&store, of);
}

#[test]
fn setting_the_expiry_of_an_outside_value_copies_nothing() {
    let store = store(2, 8 << 20, Policy::Evict);
    let of = slot(4);
    for number in 0..50 {
        assert!(put_reserving(&store, of, &sized(&key_in(of, number), number + 1, 70_000)));
    }
    let before = store.lock(of).used();
    let expires_at = Some(WallMillis(10_000));
    for (clock, number) in (100..).zip(0..50) {
        let same = sized(&key_in(of, number), clock, 70_000);
        let expiring = Record { expires_at, ..same };
        let mut shard = store.lock(of);
        let place = shard.place_of(of, expiring.key.stored());
        let edit = Edit { at: 0, part: &[], expires_at };
        let reserve = |_: &mut Shard, room| {
            assert!(room < 70_000, "{room}");
            true
        };
        shard.edit(&place, &edit, reserve, |_, _| version(clock));
        let found = shard.find(of, expiring.key.stored()).map(EntryRef::record);
        assert_eq!(found, Some(expiring.as_ref()));
        drop(shard);
        check(&store, of);
    }
    assert!(store.lock(of).used() < before + 70_000);
    assert_eq!(store.lock(of).sweep(WallMillis(10_001), 1_000, &mut |_| Remains::Nothing), 50);
    assert!(store.lock(of).used() < 80_000);
    check(&store, of);
}

/// Handles of pages from number 65,536 on need more than four bytes.
#[test]
fn a_shard_has_more_pages_than_four_bytes_address() {
    let store = store(1, 16 << 20, Policy::Refuse);
    let of = slot(77);
    let record = |number, length: usize| sized(&key_in(of, number), length as u64, length);
    let put = |number, length| assert!(put_reserving(&store, of, &record(number, length)));
    (0..3_000).for_each(|number| put(number, 100));
    store.lock(of).log.skip_to_page(1 << 16);
    // Moved entries widen the parts, and new ones split them.
    (0..12_000).step_by(2).for_each(|number| put(number, 200));
    assert!(store.lock(of).log.serial(1 << 16).is_some());
    check(&store, of);
    for number in (0..12_000).step_by(4) {
        assert!(store.lock(of).remove(of, key_in(of, number).stored(), Version::MAX));
    }
    settle(&store);
    check(&store, of);
    let shard = store.lock(of);
    assert!(shard.eviction_counts().cleaned > 0);
    let old = (1..3_000).step_by(2).map(|number| record(number, 100));
    for kept in old.chain((2..12_000).step_by(4).map(|number| record(number, 200))) {
        assert_eq!(shard.find(of, kept.key.stored()).map(EntryRef::record), Some(kept.as_ref()));
    }
}
