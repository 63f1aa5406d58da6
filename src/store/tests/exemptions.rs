//! Entries that the policy or a protected prefix exempts from eviction.

use super::memory::put_reserving;
use super::order::ColdWriter;
use super::*;

const LIMIT: u64 = 4 << 20;
const LATER: Option<WallMillis> = Some(WallMillis(1 << 45));

fn keys_of(store: &Store, of: Slot) -> u32 {
    store.lock(of).header(of).keys()
}

fn expiring_writer() -> ColdWriter {
    ColdWriter { expires_at: LATER, ..ColdWriter::of(300) }
}

#[test]
fn only_keys_with_an_expiry_are_evicted_and_then_writes_are_refused() {
    let store = store(4, LIMIT, Policy::EvictVolatile);
    let mut lasting = ColdWriter { next: 0, ..ColdWriter::of(300) };
    lasting.write(&store, LIMIT / 2);
    expiring_writer().write(&store, 2 * LIMIT);
    while lasting.try_write(&store) {}
    let totals = store.totals(WallMillis(0));
    assert_eq!((totals.keys, totals.dbs[0].expiring), (lasting.next - 1, 0));
    assert!(totals.used_bytes > LIMIT * 99 / 100);
    assert_eq!(totals.eviction.persistent, 0);
    assert_eq!(totals.eviction.moved_bytes, 0, "eviction must not move exempt entries");
    assert!(!store.has_victims());
    check(&store, slot(0));
}

#[test]
fn a_new_policy_and_a_new_limit_apply_to_the_stored_entries() {
    let store = store(4, LIMIT, Policy::Refuse);
    let mut lasting = ColdWriter { next: 0, ..ColdWriter::of(300) };
    lasting.write(&store, LIMIT / 8);
    let kept = store.totals(WallMillis(0)).keys;
    expiring_writer().write(&store, LIMIT / 2);
    let shrink_to = |limit| {
        store.set_limit(ByteSize(limit));
        while store.relieve(64, &Pins::default(), &mut ()) {}
        check(&store, slot(0));
        store.totals(WallMillis(0))
    };
    assert_eq!(shrink_to(1).eviction.evicted_bytes, 0);
    store.set_policy(Policy::EvictVolatile);
    assert_eq!(shrink_to(1).keys, kept);
    store.set_policy(Policy::Evict);
    assert_eq!(shrink_to(1).keys, 0);
    assert!(shrink_to(LIMIT).used_bytes < LIMIT && lasting.try_write(&store));
}

#[test]
fn a_lower_limit_is_reached_in_steps_and_no_write_pays_for_it() {
    for first_policy in [Policy::Evict, Policy::Refuse] {
        let store = store(4, 4 * LIMIT, first_policy);
        let mut writer = ColdWriter::of(300);
        writer.write(&store, 3 * LIMIT);
        store.resize(ByteSize(LIMIT));
        assert_eq!(store.is_over_limit(), first_policy == Policy::Refuse);
        store.set_policy(Policy::Evict);
        store.resize(ByteSize(LIMIT));
        assert_eq!(store.totals(WallMillis(0)).limit_bytes, LIMIT);
        for _ in 0..100 {
            let before = store.used();
            writer.write(&store, 50_000);
            while store.relieve(64, &Pins::default(), &mut ()) {}
            store.continue_resize();
            // The last step leaves a small excess for the next write that allocates.
            store.return_to_limit(&mut ());
            assert!(store.used() + LIMIT / 4 > before, "from {before} to {}", store.used());
        }
        assert_eq!(store.limit(), LIMIT);
        assert!((LIMIT * 9 / 10..=LIMIT).contains(&store.used()));
    }
}

#[test]
fn new_prefixes_apply_to_stored_entries_at_primaries_and_replicas() {
    let store = store(4, LIMIT, Policy::Evict);
    store.enable_nominations();
    let [own, theirs] = [2_000, 2_001].map(slot);
    store.lock(theirs).header_mut(theirs).copy = SlotCopy::IN_SYNC;
    for (of, number) in (0..1_000).flat_map(|number| [(own, number), (theirs, number)]) {
        store.lock(of).merge(of, sized(&key_in(of, number), 1, 500).as_ref());
    }
    let keys_under = |prefix: &[u8]| {
        store.set_exemptions(Policy::Evict, &[prefix.to_vec()].into());
        store.resize(ByteSize(1));
        for _ in 0..10 {
            while store.relieve(64, &Pins::default(), &mut ()) {}
            store.continue_resize();
        }
        assert!(store.limit() == 1 && store.take_nominees().is_none() && !store.has_victims());
        [own, theirs].map(|of| keys_of(&store, of))
    };
    assert_eq!(keys_under(b"{200"), [1_000, 1_000]);
    assert_eq!(keys_under(b"{2001}"), [0, 1_000]);
}

#[test]
fn a_full_store_that_stops_evicting_refuses_without_copying_its_entries() {
    let store = store(4, LIMIT, Policy::Evict);
    let mut writer = ColdWriter::of(300);
    writer.write(&store, 2 * LIMIT);
    store.set_policy(Policy::Refuse);
    while writer.try_write(&store) {}
    assert!(!store.has_victims() && !store.could_fit(1 << 20));
    assert!(store.totals(WallMillis(0)).eviction.moved_bytes < LIMIT / 8);
}

#[test]
fn a_key_becomes_a_victim_with_its_expiry_and_ceases_to_be_one_without() {
    let store = store(4, LIMIT, Policy::EvictVolatile);
    let of = slot(2_000);
    for (number, length) in [(0, 10), (2, 50_000)] {
        for (number, expiries) in [(number, [None, LATER]), (number + 1, [LATER, None])] {
            let record = sized(&key_in(of, number), 1, length);
            let record = Record { expires_at: expiries[0], ..record };
            assert!(put_reserving(&store, of, &record));
            let mut shard = store.lock(of);
            let place = shard.place_of(of, record.key.stored());
            let edit = Edit { at: 0, part: &[], expires_at: expiries[1] };
            let edited = shard.edit(&place, &edit, Shard::reserve, |_, _| version(2));
            assert_eq!(edited, EditOutcome::Done(version(1), version(2)));
        }
    }
    // The edits count as uses, so the keys have to age out of the main queue.
    expiring_writer().write(&store, 7 * LIMIT);
    let is_there = |number| store.lock(of).find(of, key_in(of, number).stored()).is_some();
    assert_eq!([0, 1, 2, 3].map(is_there), [false, true, false, true]);
    check(&store, of);
}

#[test]
fn protected_keys_stay_under_every_policy_at_primaries_and_replicas() {
    for policy in [Policy::Evict, Policy::EvictVolatile] {
        let store = store(4, LIMIT, policy).protecting([b"{2000}".to_vec(), b"{2001}".to_vec()]);
        let [own, theirs, plain] = [2_000, 2_001, 2_002].map(slot);
        for of in [theirs, plain] {
            store.lock(of).header_mut(of).copy = SlotCopy::IN_SYNC;
        }
        for number in 0..1_000 {
            for of in [own, theirs, plain] {
                let record = Record { expires_at: LATER, ..sized(&key_in(of, number), 1, 500) };
                store.lock(of).merge(of, record.as_ref());
            }
        }
        expiring_writer().write(&store, 2 * LIMIT);
        let keys = store.totals(WallMillis(0)).keys;
        assert!(!store.make_room(3 << 20, &Pins::default(), &mut ()));
        assert_eq!(store.totals(WallMillis(0)).keys, keys, "a refusal must not evict");
        assert!(store.make_room(2_800_000, &Pins::default(), &mut ()));
        assert_eq!([own, theirs].map(|of| keys_of(&store, of)), [1_000, 1_000]);
        assert!(keys_of(&store, plain) < 1_000);
        check(&store, own);
    }
}

#[test]
fn holes_in_other_shards_are_reclaimed_when_nothing_may_be_evicted() {
    let store = store(4, LIMIT, Policy::EvictVolatile);
    let full = slot(1);
    let other = slot(2);
    let put = |of, number| put_reserving(&store, of, &sized(&key_in(of, number), 1, 300));
    let count = (0..100_000).find(|number| !put(full, *number)).unwrap();
    assert!(!put(other, 0));
    for number in (0..count).step_by(5) {
        assert!(store.lock(full).remove(full, key_in(full, number).stored(), Version::MAX));
    }
    assert!((0..count / 8).all(|number| put(other, number)));
    check(&store, full);
}
