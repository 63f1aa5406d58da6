//! Partial changes of values.

use chickadee_base::types::ChangeRef;

use super::*;

/// Generates value lengths below, around and far above the limit for storage in a page.
fn a_length() -> impl Strategy<Value = usize> {
    prop_oneof![0..40usize, 180..300usize, 1_000..70_000usize]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// One copy is edited, and another merges the changes. Both match the model.
    #[test]
    fn edits_match_the_model_at_both_copies(
        length in a_length(),
        name in prop_oneof![Just(4usize), Just(300)],
        edits in proptest::collection::vec(
            (0..=120usize, a_length(), proptest::option::of(1..1u64 << 50), any::<bool>()), 1..8),
    ) {
        // With pages of 2 KiB, entries longer than 256 bytes are stored outside the pages.
        let stores = [0, 1].map(|_| store(1, 4 << 20, Policy::Evict));
        let of = slot(77);
        let key = key(0, &"k".repeat(name));
        let mut model = vec![1; length];
        let whole = Record { body: Body::String(model.clone().into()), ..sized(&key, 1, 0) };
        for store in &stores {
            store.lock(of).put(of, whole.as_ref());
        }
        let mut is_plain = true;
        for (clock, (place, length, expires_at, only_expiry)) in (2u64..).zip(edits) {
            let at = model.len() * place / 100;
            let part = vec![u8::try_from(clock).unwrap(); if only_expiry { 0 } else { length }];
            let expires_at = expires_at.map(WallMillis);
            let edit = Edit { at, part: &part, expires_at };
            let base = version(clock - 1);
            let version = version(clock);
            let edited = {
                let mut shard = stores[0].lock(of);
                let place = shard.place_of(of, key.stored());
                let refused = shard.edit(&place, &edit, |_, _| false, |_, _| version);
                match refused {
                    EditOutcome::Short(need) => {
                        let found = shard.look(&place).map(EntryRef::record);
                        prop_assert_eq!(found.map(|it| it.body), Some(BodyRef::String(&model)));
                        let reserve = |shard: &mut Shard, more| {
                            assert!(more <= need, "{more} after {need}");
                            shard.reserve(more)
                        };
                        shard.edit(&place, &edit, reserve, |_, _| version)
                    }
                    done => done,
                }
            };
            prop_assert_eq!(edited, EditOutcome::Done(base, version));
            if !part.is_empty() {
                is_plain = false;
                model.resize(model.len().max(at + part.len()), 0);
                model[at..at + part.len()].copy_from_slice(&part);
            }
            let change = ChangeRef { key: key.stored(), base, version, expires_at, at, part: &part };
            let merge = || stores[1].lock(of).merge_change(of, &change);
            prop_assert_eq!([merge(), merge()], [MergeOutcome::Applied, MergeOutcome::Equal]);
            for store in &stores {
                check(store, of);
                let shard = store.lock(of);
                let record = shard.find(of, key.stored()).unwrap().record();
                prop_assert_eq!(record.body, BodyRef::String(&model));
                prop_assert_eq!((record.version, record.expires_at), (version, expires_at));
                prop_assert_eq!(record.is_plain, is_plain);
            }
        }
    }
}

#[test]
fn a_change_applies_only_to_its_base() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(77);
    let key = key(0, "k");
    let merge = |base, clock| {
        let base = version(base);
        let version = version(clock);
        let change =
            ChangeRef { key: key.stored(), base, version, expires_at: None, at: 9, part: b"x" };
        store.lock(of).merge_change(of, &change)
    };
    assert_eq!(merge(1, 2), MergeOutcome::Lacks, "the key has no entry");
    store.lock(of).put(of, sized(&key, 5, 1_000).as_ref());
    assert_eq!(merge(4, 6), MergeOutcome::Lacks, "there is another version");
    assert_eq!(merge(3, 4), MergeOutcome::Older);
    assert_eq!(merge(5, 6), MergeOutcome::Applied);
    store.lock(of).put(of, tombstone(&key, version(7)).as_ref());
    assert_eq!(merge(7, 8), MergeOutcome::Lacks, "it was deleted");
    let base = version(7);
    let next = version(8);
    let expires_at = None;
    let change = ChangeRef { key: key.stored(), base, version: next, expires_at, at: 0, part: b"" };
    assert!(!store.lock(of).has_base(of, &change), "a tombstone cannot be a base");
    store.lock(of).set_floor(of, None, version(9));
    assert_eq!(merge(7, 8), MergeOutcome::Older);
    check(&store, of);
}

/// The value is by far the largest entry and also the oldest, so it would be the first to be
/// evicted.
#[test]
fn growing_a_value_does_not_evict_it() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(77);
    let key = key(0, "k");
    store.lock(of).put(of, sized(&key, 1, 1_200_000).as_ref());
    let tail = vec![7; 100_000];
    for clock in 2..12 {
        let mut shard = store.lock(of);
        for other in 0..200 {
            shard.put(of, sized(&key_in(of, other), 1_000 * clock + other, 3_000).as_ref());
        }
        let place = shard.place_of(of, key.stored());
        let edit = Edit { at: 1_200_000, part: &tail, expires_at: None };
        let reserve = |shard: &mut Shard, need| {
            let _it_may_pass_the_limit = shard.reserve(need);
            true
        };
        let edited = shard.edit(&place, &edit, reserve, |_, _| version(clock));
        assert!(matches!(edited, EditOutcome::Done(..)), "{edited:?}");
        assert_eq!(shard.look(&place).and_then(EntryRef::value).map(<[u8]>::len), Some(1_300_000));
    }
    check(&store, of);
}

#[test]
fn a_string_that_grows_by_small_appends_is_rarely_copied() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(77);
    let key = key(0, "k");
    store.lock(of).put(of, sized(&key, 1, 100_000).as_ref());
    let mut sizes = Vec::new();
    for (clock, at) in (2..).zip((100_000..200_000).step_by(50)) {
        let mut shard = store.lock(of);
        let place = shard.place_of(of, key.stored());
        let edit = Edit { at, part: &[7; 50], expires_at: None };
        shard.edit(&place, &edit, Shard::reserve, |_, _| version(clock));
        sizes.push(shard.look(&place).unwrap().charged());
    }
    check(&store, of);
    sizes.dedup();
    assert!(sizes.len() < 30, "{} copies", sizes.len());
    assert!((200_000..207_000).contains(sizes.last().unwrap()));
}

#[test]
fn an_outside_value_of_the_same_size_keeps_its_extent() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(77);
    let key = key(0, "large");
    let mut shard = store.lock(of);
    let addresses = [(1_u8, 10_000), (2, 10_001), (3, 9_999)].map(|(byte, length)| {
        let body = Body::String(vec![byte; length].into());
        let record = Record { body, ..sized(&key, byte.into(), 0) };
        shard.put(of, record.as_ref());
        let found = shard.find(of, key.stored()).unwrap().record();
        assert_eq!(found, record.as_ref());
        found.body.whole().unwrap().as_ptr()
    });
    assert_eq!(addresses, [addresses[0]; 3]);
}
