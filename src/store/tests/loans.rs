//! Values that are borrowed beyond the shard's lock.

use super::*;

const LENGTH: usize = 300_000;

fn filled(key: &Key, clock: u64, byte: u8) -> Record {
    Record { body: Body::String(vec![byte; LENGTH].into()), ..sized(key, clock, 0) }
}

#[test]
fn a_borrowed_value_outlives_each_change_of_its_key() {
    let (of, key) = (slot(7), key(0, "page"));
    let changes: [&dyn Fn(&mut Shard); 4] = [
        &|shard| shard.put(of, filled(&key, 2, 2).as_ref()),
        &|shard| shard.put(of, sized(&key, 2, 10).as_ref()),
        &|shard| _ = shard.remove(of, key.stored(), Version::MAX),
        &|shard| {
            let edit = Edit { at: 5, part: b"new", expires_at: None };
            let place = shard.place_of(of, key.stored());
            let edited = shard.edit(&place, &edit, |_, _| true, |_, _| version(2));
            assert!(matches!(edited, EditOutcome::Done(..)));
        },
    ];
    for change in changes {
        let [lender, model] = [0, 1].map(|_| store(1, 64 << 20, Policy::Evict));
        for store in [&lender, &model] {
            store.lock(of).put(of, filled(&key, 1, 1).as_ref());
        }
        let place = lender.lock(of).place_of(of, key.stored());
        let loans = [0, 1].map(|_| lender.lock(of).lend(&place).unwrap());
        assert_eq!(loans[0].as_ptr(), loans[1].as_ptr(), "no copy is made");
        for store in [&lender, &model] {
            change(&mut store.lock(of));
            store.lock(of).put(of, filled(&super::key(0, "other"), 3, 3).as_ref());
            check(store, of);
        }
        assert!(dump(&lender.lock(of), of) == dump(&model.lock(of), of));
        drop(lender);
        assert!(loans.iter().all(|loan| *loan == vec![1; LENGTH]));
    }
}

#[test]
fn a_value_that_is_no_longer_borrowed_is_overwritten_in_place() {
    let (of, key) = (slot(7), key(0, "page"));
    let store = store(1, 64 << 20, Policy::Evict);
    let addresses = [1, 2].map(|clock| {
        let mut shard = store.lock(of);
        shard.put(of, filled(&key, clock.into(), clock).as_ref());
        let place = shard.place_of(of, key.stored());
        let loan = shard.lend(&place).unwrap();
        assert!(loan == vec![clock; LENGTH]);
        loan.as_ptr()
    });
    assert_eq!(addresses[0], addresses[1]);
}
