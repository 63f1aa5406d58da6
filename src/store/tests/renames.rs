//! Moves of values to other keys, and the tally of keys.

use chickadee_base::types::{Kind, OwnBlocks, RenameRef};

use super::*;

fn a_body() -> impl Strategy<Value = Body> {
    let lengths = prop_oneof![2..40usize, 180..300usize, 65_000..66_000usize];
    (lengths, 0..4usize).prop_map(|(length, blocks)| {
        let bytes: Vec<u8> = (0..=250).cycle().take(length).collect();
        match blocks {
            0 => Body::Tombstone,
            1 => Body::String(bytes.into()),
            _ => Body::Collection(Kind::List, OwnBlocks(vec![bytes; blocks - 1])),
        }
    })
}

fn a_key() -> impl Strategy<Value = Key> {
    (0..2u8, prop_oneof![Just(1), Just(100), Just(700)])
        .prop_map(|(db, length)| key(db, &"k".repeat(length)))
}

#[derive(Clone, Debug)]
enum Step {
    Put(Key, Body, Option<u64>),
    Rename(Key, Key),
    Append(Key),
    Remove(Key),
    Flush(Db),
}

fn a_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (a_key(), a_body(), proptest::option::of(1..99u64))
            .prop_map(|(key, body, expiry)| Step::Put(key, body, expiry)),
        9 => (a_key(), a_key()).prop_map(|(from, to)| Step::Rename(from, to)),
        3 => a_key().prop_map(Step::Append),
        1 => a_key().prop_map(Step::Remove),
        1 => a_key().prop_map(|key| Step::Flush(key.db())),
    ]
}

/// Merges a rename into `renamed`, and its resulting records into `copied`.
fn rename(renamed: &mut Shard, copied: &mut Shard, of: Slot, keys: [&Key; 2], version: Version) {
    let [from, to] = keys;
    let source = copied.find(of, from.stored()).filter(|it| !it.is_tombstone() && from != to);
    let source = source.map(|it| it.record().to_record().unwrap());
    let base = source.as_ref().map_or(Version::ZERO, |it| it.version);
    let rename = RenameRef { from: from.stored(), base, key: to.stored(), version };
    let outcomes = [(); 2].map(|()| renamed.merge_rename(of, &rename));
    let Some(source) = source else { return assert_eq!(outcomes, [MergeOutcome::Lacks; 2]) };
    assert_eq!(outcomes, [MergeOutcome::Applied, MergeOutcome::Equal]);
    copied.merge(of, RecordRef { key: to.stored(), version, is_plain: false, ..source.as_ref() });
    copied.merge(of, tombstone(from, base).as_ref());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_rename_equals_a_copy_and_a_tombstone(steps in proptest::collection::vec(a_step(), 1..40)) {
        let stores = [0, 1].map(|_| store(1, 8 << 20, Policy::Evict));
        let of = slot(77);
        stores[0].lock(of).header_mut(of).copy = SlotCopy::PRIMARY;
        for (clock, step) in (1..).zip(steps) {
            let version = stamped(clock);
            let [mut renamed, mut copied] = stores.each_ref().map(|store| store.lock(of));
            if let Step::Rename(from, to) = &step {
                rename(&mut renamed, &mut copied, of, [from, to], version);
            }
            for shard in [&mut renamed, &mut copied] {
                match step.clone() {
                    Step::Put(key, body, expiry) => {
                        let expires_at = expiry.map(WallMillis);
                        let is_plain = matches!(body, Body::String(_));
                        let record = Record { key, version, expires_at, body, is_plain };
                        shard.merge(of, record.as_ref());
                    }
                    Step::Append(key) => {
                        let place = shard.place_of(of, key.stored());
                        let at = shard.look(&place).map_or(0, EntryRef::value_len) + 150;
                        let edit = Edit { at, part: b"end", expires_at: None };
                        shard.edit(&place, &edit, |_, _| true, |_, _| version);
                    }
                    Step::Remove(key) => drop(shard.remove(of, key.stored(), version)),
                    Step::Flush(db) => drop(shard.set_floor(of, Some(db), version)),
                    Step::Rename(..) => {}
                }
            }
            prop_assert!(dump(&renamed, of) == dump(&copied, of));
            drop((renamed, copied));
            check(&stores[0], of);
            for db in Db::all().take(2) {
                let keys = stores[0].lock(of).header(of).keys_in(db);
                prop_assert_eq!(stores[0].count_primary_keys(db, 0).keys, u64::from(keys));
            }
        }
    }
}

#[test]
fn a_large_string_stays_in_place_under_a_longer_key() {
    let store = store(1, 8 << 20, Policy::Evict);
    let of = slot(77);
    let keys = [key(0, "k"), key(0, &"k".repeat(250))];
    let mut shard = store.lock(of);
    shard.put(of, sized(&keys[0], 1, 1 << 20).as_ref());
    let [from, to] = keys.map(|key| shard.place_of(of, key.stored()));
    let address = |shard: &Shard, place| shard.look(place).unwrap().value().unwrap().as_ptr();
    let before = address(&shard, &from);
    shard.rename(&from, &to, |_, _| version(2));
    assert_eq!(address(&shard, &to), before);
}
