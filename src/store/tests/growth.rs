//! The memory of values that grow by one item at a time.

use std::ops::Range;

use chickadee_base::types::{BlocksMut, ChangeRef, Kind, OwnBlocks};
use chickadee_command::collections::{EntryId, HashMut, ListMut, SetMut, SortedMut, StreamMut};

use super::collections::SpliceRecorder;
use super::*;

const KINDS: [Kind; 5] = [Kind::Stream, Kind::List, Kind::Hash, Kind::Set, Kind::Sorted];

fn add_item(kind: Kind, blocks: &mut dyn BlocksMut, number: u32) {
    let text = &format!("item:{number:020}").into_bytes()[..];
    match kind {
        Kind::Stream => {
            let id = EntryId { millis: 1, number: number.into() };
            StreamMut::new(blocks).push(id, &[b"field", text]);
        }
        Kind::List => ListMut::new(blocks).push_back(text),
        Kind::Hash => assert!(HashMut::new(blocks, 0, WallMillis(0)).put(text, b"value")),
        Kind::Set => assert!(SetMut::new(blocks, 0).add(text)),
        Kind::Sorted => {
            let score = f64::from(number * 7_919 % 1_000);
            assert!(SortedMut::new(blocks, 0).put(text, score).is_none());
        }
    }
}

/// Returns the store of a primary and that of its replica.
fn copies() -> [Store; 2] {
    let stores = [0, 1].map(|_| store(1, 64 << 20, Policy::Evict));
    stores[1].lock(slot(77)).header_mut(slot(77)).copy = SlotCopy::default();
    stores
}

/// Creates collections, and adds an item to each in turn. The replica merges the changes.
fn grow(copies: &[Store; 2], kind: Kind, names: Range<u64>, items: u32) {
    let of = slot(77);
    let [mut primary, mut replica] = copies.each_ref().map(|store| store.lock(of));
    let keys: Vec<Key> = names.map(|name| key_in(of, name)).collect();
    for key in &keys {
        let mut blocks = OwnBlocks::default();
        add_item(kind, &mut blocks, 0);
        let body = Body::Collection(kind, blocks);
        let first = Record {
            key: key.clone(),
            version: version(1),
            expires_at: None,
            body,
            is_plain: false,
        };
        primary.put(of, first.as_ref());
        replica.put(of, first.as_ref());
    }
    for item in 1..items {
        let base = version(item.into());
        let version = version(base.clock + 1);
        for key in keys.iter().map(Key::stored) {
            let mut part = Vec::new();
            let mut add = |blocks: &mut dyn BlocksMut| {
                let mut recorder = SpliceRecorder { blocks, splices: Vec::new() };
                add_item(kind, &mut recorder, item);
                part = recorder.splices;
                true
            };
            let place = primary.place_of(of, key);
            primary.change(&place, None, &mut add, Shard::reserve, |_, _| version);
            let change = ChangeRef { key, base, version, expires_at: None, at: 0, part: &part };
            assert_eq!(replica.merge_change(of, &change), MergeOutcome::Applied);
        }
    }
}

#[test]
fn collections_that_grow_one_after_the_other_leave_no_dead_copies() {
    for kind in KINDS {
        let copies = copies();
        for (name, items) in (0..20).zip([20, 200].into_iter().cycle()) {
            grow(&copies, kind, name..name + 1, items);
        }
        for store in &copies {
            check(store, slot(77));
            assert_eq!(store.lock(slot(77)).log.opened(), 1, "{kind:?}");
        }
    }
}

#[test]
fn pages_that_collections_have_outgrown_together_are_cleaned() {
    for kind in KINDS {
        let copies = copies();
        for pair in 0..20 {
            grow(&copies, kind, 2 * pair..2 * pair + 2, 500);
        }
        for store in &copies {
            while store.lock(slot(77)).tidy() {}
            check(store, slot(77));
            let log = &store.lock(slot(77)).log;
            assert!(log.dead() < log.bytes() / 7, "{kind:?}: {} of {}", log.dead(), log.bytes());
        }
    }
}

#[test]
fn a_large_collection_has_little_spare_capacity() {
    for kind in KINDS {
        let copies = copies();
        grow(&copies, kind, 0..1, 6_000);
        for store in &copies {
            let shard = store.lock(slot(77));
            let entry = shard.find(slot(77), key_in(slot(77), 0).stored()).unwrap();
            let percent = entry.charged() * 100 / entry.value_len();
            assert!(percent <= 118, "{kind:?} takes {percent} % of its bytes");
        }
    }
}

#[test]
fn a_sweep_resumes_behind_a_value_that_has_grown() {
    let store = store(1, 4 << 20, Policy::Evict);
    let of = slot(77);
    let put = |name, length, expiry| {
        let expires_at = Some(WallMillis(expiry));
        let record = Record { expires_at, ..sized(&key(0, name), length as u64, length) };
        store.lock(of).put(of, record.as_ref());
    };
    let sweep = |limit| store.lock(of).sweep(WallMillis(100), limit, &mut |_| Remains::Nothing);
    put("expired", 10, 50);
    put("growing", 10, 1_000);
    assert_eq!(sweep(2), 1);
    put("growing", 100, 1_000);
    put("behind", 10, 50);
    assert_eq!(sweep(2), 1);
    check(&store, of);
    assert_eq!(store.lock(of).header(of).keys(), 1);
}
