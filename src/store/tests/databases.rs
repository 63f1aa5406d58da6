//! Tests of many databases in one slot, and of their memory.

use super::*;

fn db(number: u8) -> Db {
    Db::from_number(number).unwrap()
}

/// Stores `count` entries in a database. Some expire, and some are tombstones.
fn fill(store: &Store, of: Slot, number: u8, count: u64) {
    for clock in 1..=count {
        let key = key(number, &format!("k{clock}"));
        let record = match clock % 5 {
            0 => tombstone(&key, version(clock)),
            rest => value(&key, version(clock), (rest == 1).then_some(1 << 40)),
        };
        assert_eq!(store.lock(of).merge(of, record.as_ref()), MergeOutcome::Applied);
    }
}

#[test]
fn a_flush_leaves_the_other_databases_of_a_slot_as_they_were() {
    let sizes = [(3, 5), (15, 2_000), (0, 100), (16, 1_000), (17, 5), (20, 65), (253, 64)];
    for (first, clock) in (0..=sizes.len()).flat_map(|first| [(first, 3), (first, 1 << 30)]) {
        let store = store(1, 1 << 30, Policy::Evict);
        let of = slot(77);
        for (number, count) in sizes {
            fill(&store, of, number, count);
        }
        let mut expected = dump(&store.lock(of), of);
        let flushes = sizes[first..].iter().map(|(number, _)| Some(db(*number))).chain([None]);
        for flushed in flushes {
            store.lock(of).set_floor(of, flushed, version(clock));
            expected.retain(|it| {
                it.version > version(clock) || flushed.is_some_and(|db| db != it.key.db())
            });
            assert_eq!(dump(&store.lock(of), of), expected, "{flushed:?}");
            check(&store, of);
        }
    }
}

#[test]
fn a_database_keeps_its_counts_and_history_while_it_grows_and_shrinks() {
    let store = store(1, 1 << 30, Policy::Evict);
    let of = slot(77);
    store.lock(of).header_mut(of).copy = SlotCopy::PRIMARY;
    assert_eq!(store.count_primary_keys(db(200), 1).keys, 0);
    fill(&store, of, 7, 2);
    fill(&store, of, 200, 300);
    assert!(!store.lock(of).header(of).sums.is_pooled(db(200)));
    assert_eq!([200, 15, 7].map(|it| store.count_primary_keys(db(it), 1).keys), [240, 0, 2]);
    let totals = store.totals(WallMillis(0));
    assert_eq!((totals.keys, totals.expiring, totals.dbs[7].keys), (242, 61, 2));
    check(&store, of);

    for clock in (1..=300).rev() {
        assert!(store.lock(of).remove(of, key(200, &format!("k{clock}")).stored(), version(clock)));
    }
    check(&store, of);
    let header = store.lock(of).header(of).clone();
    assert!(header.sums.is_pooled(db(200)));
    assert_eq!(header.removal_bound(db(200)).clock, 300);
    // A replica may still have those entries, so a flush must not skip the slot.
    assert!(!header.is_flushed(Some(db(200))) && header.is_flushed(Some(db(201))));
}

#[test]
fn further_databases_are_charged_a_few_bytes_in_each_slot() {
    let store = store(1, 1 << 30, Policy::Evict);
    let of = slot(77);
    let charged = || store.lock(of).list_charge;
    fill(&store, of, 253, 1);
    assert_eq!(charged(), 0);
    (0..253).for_each(|number| fill(&store, of, number, 1));
    assert!((254 * 4..254 * 6).contains(&charged()), "{}", charged());
    check(&store, of);
    for db in Db::below(Db::MAX_COUNT) {
        store.lock(of).set_floor(of, Some(db), version(2));
    }
    assert!((253 * 16..254 * 18).contains(&charged()), "{}", charged());
    check(&store, of);
    store.lock(of).set_floor(of, None, version(3));
    assert_eq!(store.used(), 0);
}

#[test]
fn floors_leave_half_of_a_small_budget_to_keys() {
    let store = store(1, 2 << 20, Policy::Evict);
    for of in Slot::all().take(600) {
        for db in Db::below(Db::MAX_COUNT) {
            store.lock(of).set_floor(of, Some(db), version(1));
        }
    }
    assert_eq!(store.used(), 1 << 20);
    store.resize(ByteSize(1 << 20));
    assert_eq!(store.used(), 1 << 19);
    assert!(memory::put_reserving(&store, slot(5), &sized(&key_in(slot(5), 1), 2, 100)));
}

#[test]
fn a_scan_of_one_database_visits_each_of_its_entries_and_no_other() {
    let store = store(1, 1 << 30, Policy::Evict);
    let of = slot(77);
    let sizes = [(0, 1_000), (15, 2_000), (16, 3_000), (17, 5)];
    for (number, count) in sizes {
        fill(&store, of, number, count);
    }
    for (number, count) in sizes {
        let only = db(number);
        let mut seen = BTreeSet::new();
        let mut next = Some(Store::hashes_of(only).0);
        while let Some(hash) = next.filter(|hash| *hash <= Store::hashes_of(only).1) {
            let from = Cursor::from_number(only, Cursor { slot: of, hash }.to_number()).unwrap();
            next = store.lock(of).scan_database(from, Some(only), 300, &mut |_, entry| {
                assert!(entry.key()[0] == number && seen.insert(entry.key().to_vec()));
                true
            });
        }
        assert_eq!(seen.len() as u64, count);
    }
}
