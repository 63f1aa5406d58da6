//! Collections: small ones in pages, large ones in separate blocks.

use chickadee_base::types::{
    BlocksMut, BlocksRef, ChangeRef, Kind, OwnBlocks, PartRef, Splice, Splices, WallMillis,
};
use chickadee_command::collections::HashMut;

use super::*;

/// Records the splices applied to blocks.
pub(super) struct SpliceRecorder<'n> {
    pub(super) blocks: &'n mut dyn BlocksMut,
    pub(super) splices: Vec<u8>,
}

impl BlocksMut for SpliceRecorder<'_> {
    fn view(&self) -> BlocksRef<'_> {
        self.blocks.view()
    }

    fn splice(&mut self, splice: Splice<'_>) {
        Splices::put(&mut self.splices, &splice);
        self.blocks.splice(splice);
    }
}

fn blocks(shard: &Shard, of: Slot, key: &Key) -> OwnBlocks {
    match shard.find(of, key.stored()).unwrap().body() {
        BodyRef::Collection(Kind::Hash, blocks) => blocks.into(),
        other => panic!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// One copy is changed directly, and another merges the changes. Both match the model.
    #[test]
    fn a_collection_is_the_same_at_every_copy(
        steps in proptest::collection::vec((0u32..400, 0usize..200, any::<bool>()), 1..700),
        name in prop_oneof![Just(4usize), Just(300)],
    ) {
        let stores = [0, 1].map(|_| store(1, 4 << 20, Policy::Evict));
        let of = slot(77);
        let key = key(0, &"k".repeat(name));
        let mut model = OwnBlocks::default();
        HashMut::new(&mut model, 0, WallMillis(0)).put(b"first", b"");
        let body = Body::Collection(Kind::Hash, model.clone());
        let first = Record { key: key.clone(), version: version(1), expires_at: None, body, is_plain: false };
        for store in &stores {
            store.lock(of).put(of, first.as_ref());
        }
        let mut clock = 1;
        for (number, (field, length, removes)) in steps.iter().enumerate() {
            let removes = *removes && number > steps.len() / 2;
            let field = format!("field:{field}").into_bytes();
            let value = vec![b'v'; *length];
            let change = |blocks: &mut dyn BlocksMut| {
                let mut hash = HashMut::new(blocks, 0, WallMillis(0));
                if removes { hash.remove(&field) } else { hash.put(&field, &value) }
            };
            change(&mut model);
            let base = version(clock);
            let next = version(clock + 1);
            let mut splices = Vec::new();
            let edited = {
                let mut shard = stores[0].lock(of);
                let place = shard.place_of(of, key.stored());
                let mut noted = |blocks: &mut dyn BlocksMut| {
                    let mut noted = SpliceRecorder { blocks, splices: Vec::new() };
                    change(&mut noted);
                    splices = noted.splices;
                    !splices.is_empty()
                };
                let reserve = |shard: &mut Shard, need| {
                    shard.reserve(need)
                };
                shard.change(&place, None, &mut noted, reserve, |_, _| next)
            };
            if splices.is_empty() {
                prop_assert_eq!(edited, EditOutcome::Done(base, base));
                continue;
            }
            prop_assert_eq!(edited, EditOutcome::Done(base, next));
            clock += 1;
            let key_of = key.stored();
            let part = &splices[..];
            let change =
                ChangeRef { key: key_of, base, version: next, expires_at: None, at: 0, part };
            let merge = || stores[1].lock(of).merge_change(of, &change);
            prop_assert_eq!([merge(), merge()], [MergeOutcome::Applied, MergeOutcome::Equal]);
            if number % 16 == 0 || number + 1 == steps.len() {
                for store in &stores {
                    check(store, of);
                    prop_assert_eq!(&blocks(&store.lock(of), of, &key), &model);
                }
                let digests = stores.each_ref().map(|store| store.lock(of).header(of).digest());
                prop_assert_eq!(digests[0], digests[1]);
            }
        }
    }
}

fn large(key: &Key, clock: u64, fields: u32) -> Record {
    let mut blocks = OwnBlocks::default();
    for number in 0..fields {
        HashMut::new(&mut blocks, 0, WallMillis(0))
            .put(format!("field:{number}").as_bytes(), &[b'v'; 20]);
    }
    let body = Body::Collection(Kind::Hash, blocks);
    Record { key: key.clone(), version: version(clock), expires_at: None, body, is_plain: false }
}

#[test]
fn a_large_collection_is_freed_in_steps() {
    let store = store(1, 64 << 20, Policy::Evict);
    let of = slot(9);
    let record = large(&key(0, "k"), 1, 100_000);
    store.lock(of).put(of, record.as_ref());
    check(&store, of);
    let held = store.totals(WallMillis(0)).used_bytes;
    assert!(held > 3_400_000 && held < 4_000_000, "{held}");
    assert!(store.lock(of).remove(of, record.key.stored(), version(1)));
    let mut steps = 0;
    while store.lock(of).free_garbage() {
        steps += 1;
        let left = store.totals(WallMillis(0)).used_bytes;
        assert!(left >= held.saturating_sub(steps * 400_000), "{left} after {steps} steps");
    }
    assert!(steps > 10);
    check(&store, of);
    assert!(store.totals(WallMillis(0)).used_bytes < 300_000);
    // A flush frees the collection too.
    store.lock(of).put(of, record.as_ref());
    assert!(store.lock(of).set_floor(of, None, version(5)));
    while store.lock(of).free_garbage() {}
    assert_eq!(store.totals(WallMillis(0)).used_bytes, 0);
}

#[test]
fn collections_evict_each_other() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(9);
    for number in 0..200 {
        let record = large(&key_in(of, number), number + 1, 3_000);
        assert!(memory::put_reserving(&store, of, &record), "{number}");
        assert!(store.totals(WallMillis(0)).used_bytes <= 4 << 20);
    }
    check(&store, of);
    let keys = store.totals(WallMillis(0)).keys;
    assert!((10..60).contains(&keys), "{keys}");
}

#[test]
fn damaged_changes_take_no_memory() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(77);
    let key = key(0, "k");
    for fields in [3, 3_000] {
        let mut clock = u64::from(fields);
        store.lock(of).put(of, large(&key, clock, fields).as_ref());
        for splice in [
            Splice { block: 1 << 30, at: 0, removed: 0, part: b"x" },
            Splice { block: 0, at: 1 << 31, removed: 0, part: b"x" },
        ] {
            let mut part = Vec::new();
            Splices::put(&mut part, &splice);
            let base = version(clock);
            let version = version(clock + 1);
            let part = &part[..];
            let change =
                ChangeRef { key: key.stored(), base, version, expires_at: None, at: 0, part };
            assert_eq!(store.lock(of).merge_change(of, &change), MergeOutcome::Lacks);
            clock += 1;
            store.lock(of).put(of, large(&key, clock, fields).as_ref());
        }
        check(&store, of);
    }
}

/// Merges one part of a hash that is transferred in parts. The part is the single block `block`.
fn merge_part(shard: &mut Shard, clock: u64, first: u32, is_last: bool, block: &[u8]) -> bool {
    let body = BodyRef::Collection(Kind::Hash, BlocksRef::One(block));
    let record =
        RecordRef { key: b"\0k", version: version(clock), expires_at: None, body, is_plain: false };
    shard.merge_part(slot(77), &PartRef { record, first, is_last }, WallMillis(0))
}

#[test]
fn parts_and_the_changes_between_them_make_one_version() {
    let store = store(1, 4 << 20, Policy::Evict);
    let shard = &mut *store.lock(slot(77));
    assert!(merge_part(shard, 1, 0, false, b"a") && merge_part(shard, 1, 1, false, b"b"));
    assert!(merge_part(shard, 1, 1, false, b"b"), "a message may be sent again");
    assert!(!merge_part(shard, 1, 3, true, b"d"), "a part is missing");
    assert!(!merge_part(shard, 2, 2, true, b"c"), "a change is missing");
    let mut part = Vec::new();
    for block in [1, 2] {
        Splices::put(&mut part, &Splice { block, at: 0, removed: 0, part: b"+" });
    }
    let change = ChangeRef {
        key: b"\0k",
        base: version(1),
        version: version(2),
        expires_at: None,
        at: 0,
        part: &part,
    };
    assert!(shard.change_arrival(&change) && !shard.change_arrival(&change));
    assert!(!merge_part(shard, 1, 2, true, b"c"), "the part has the previous version");
    assert!(shard.find(slot(77), b"\0k").is_none());
    assert!(merge_part(shard, 2, 2, true, b"+c"));
    assert_eq!(blocks(shard, slot(77), &key(0, "k")).0, [&b"a"[..], b"+b", b"+c"]);
    assert_eq!(shard.log.check(None), 1);
}

#[test]
fn parts_are_charged_and_discarded_after_a_timeout() {
    let store = store(1, 4 << 20, Policy::Evict);
    let shard = &mut *store.lock(slot(77));
    let before = shard.used();
    let block = vec![0; 3 << 20];
    assert!(merge_part(shard, 1, 0, false, &block) && shard.used() > before + block.len());
    assert!(!merge_part(shard, 1, 1, false, &block), "two such parts do not fit the budget");
    assert!(merge_part(shard, 1, 0, false, b"a"));
    shard.sweep(WallMillis(10_000), 1, &mut |_| Remains::Nothing);
    while shard.free_garbage() {}
    assert_eq!(shard.used(), before);
}
