//! Microbenchmarks of the local store: `cargo bench --bench store`. The figures are for comparing
//! two versions on one machine. They are not checked against any threshold.
//!
//! The benchmarks use a store of 64 shards with 200,000 entries of 20-byte keys and 100-byte
//! values. The benchmark of eviction instead writes new keys to a store with room for about a
//! quarter as many entries.

#![expect(clippy::missing_docs_in_private_items, clippy::unwrap_used, reason = "a benchmark")]

use std::hint::black_box;

use chickadee::types::{ByteSize, Db};
use chickadee_base::ring::slot_of;
use chickadee_base::types::{BodyRef, NodeId, Slot, Version, WallMillis};
use chickadee_store::{
    Access, Content, KeyPlace, Moment, Pins, Policy, Remains, Shard, Store, StoreOptions,
};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};

const ENTRIES: u64 = 200_000;
const VALUE: [u8; 100] = [7; 100];
const NOW: WallMillis = WallMillis(1_000_000);
/// The number of keys that are prefetched together, like the requests of a pipeline.
const GROUP: usize = 16;

fn place(store: &Store, number: u64) -> KeyPlace {
    store.place(Db::default(), format!("key:{number:016}").as_bytes())
}

fn store(limit: u64) -> Store {
    let limit = ByteSize(limit);
    let policy = Policy::Evict;
    let options = StoreOptions { shards: 64, limit, policy, digest_seed: 1, hash_seed: 2, slot_of };
    let store = Store::new(options);
    for slot in Slot::all() {
        let mut shard = store.lock(slot);
        let copy = &mut shard.header_mut(slot).copy;
        copy.declare_in_sync();
        copy.take(NodeId(1), 0, Moment::default());
    }
    store
}

/// Writes as a node does: evicts some entries if memory is short, reserves memory, then stores the
/// record.
fn write(store: &Store, number: u64, clock: u64, expires_at: Option<WallMillis>) {
    let place = place(store, number);
    let version = Version { term: 1, clock, origin: 1 };
    if store.pressure() > 0 {
        store.evict_ahead(VALUE.len(), &Pins::new(place.slot(), [place.hash()]), &mut ());
    }
    let mut shard = store.lock(place.slot());
    let make_room = |shard: &mut Shard, need| {
        let fits = shard.reserve(need);
        assert!(fits, "a small entry finds room");
    };
    let content = Content { body: BodyRef::String(&VALUE), expires_at, is_plain: true };
    shard.write(&place, content, make_room, |_, _| version);
}

fn is_hit(store: &Store, place: &KeyPlace) -> bool {
    store.lock(place.slot()).get(place, NOW).is_some_and(|entry| entry.value().is_some())
}

fn filled() -> Store {
    let store = store(1 << 30);
    (0..ENTRIES).for_each(|number| write(&store, number, number + 1, None));
    store
}

/// Returns numbers below `below` in an order that defeats CPU caches (a Weyl sequence).
fn scattered(below: u64) -> impl Iterator<Item = u64> {
    (1u64..).map(move |step| step.wrapping_mul(0x9e37_79b9_7f4a_7c15) % below)
}

fn reads(criterion: &mut Criterion) {
    let store = filled();
    let mut group = criterion.benchmark_group("read");
    group.throughput(Throughput::Elements(1));
    let mut numbers = scattered(ENTRIES);
    group.bench_function("hit", |bench| {
        bench.iter(|| {
            black_box(is_hit(&store, &place(&store, numbers.next().unwrap())));
        });
    });
    group.bench_function("miss", |bench| {
        bench.iter(|| {
            black_box(is_hit(&store, &place(&store, ENTRIES + numbers.next().unwrap())));
        });
    });
    group.throughput(Throughput::Elements(GROUP as u64));
    group.bench_function("hits of a warmed group", |bench| {
        bench.iter(|| {
            let places: [KeyPlace; GROUP] =
                std::array::from_fn(|_| place(&store, numbers.next().unwrap()));
            store.warm(places.iter().map(KeyPlace::spot), Access::Read);
            for place in &places {
                black_box(is_hit(&store, place));
            }
        });
    });
    group.finish();
}

fn writes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("write");
    group.throughput(Throughput::Elements(1));
    let store_of_all = filled();
    let mut clock = ENTRIES;
    let mut numbers = scattered(ENTRIES);
    group.bench_function("over a value of the same length", |bench| {
        bench.iter(|| {
            clock += 1;
            write(&store_of_all, numbers.next().unwrap(), clock, None);
        });
    });
    let full = store(ENTRIES / 4 * 150);
    let mut number = 0;
    group.bench_function("of a new key that evicts another", |bench| {
        bench.iter(|| {
            number += 1;
            write(&full, number, number, None);
        });
    });
    group.finish();
}

fn chores(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("chore");
    group.sample_size(10);
    group.throughput(Throughput::Elements(ENTRIES));
    group.bench_function("sweep of a store that has expired", |bench| {
        let expired = || {
            let store = store(1 << 30);
            (0..ENTRIES).for_each(|number| write(&store, number, number + 1, Some(NOW)));
            store
        };
        let sweep = |store: Store| {
            let later = WallMillis(NOW.0 + 1_000);
            for index in 0..store.shards() {
                let sweep_some =
                    || store.lock_shard(index).sweep(later, 512, &mut |_| Remains::Nothing);
                while sweep_some() > 0 {}
            }
            assert_eq!(store.totals(later).keys, 0, "the sweep must remove every key");
        };
        bench.iter_batched(expired, sweep, BatchSize::PerIteration);
    });
    let store = filled();
    group.bench_function("walk over all slots", |bench| {
        bench.iter(|| {
            let mut entries = 0u64;
            for slot in Slot::all() {
                let mut from = Some(0);
                while let Some(hash) = from {
                    from = store.lock(slot).scan(slot, hash, 256, &mut |_, _| entries += 1);
                }
            }
            assert_eq!(entries, ENTRIES);
        });
    });
    group.finish();
}

criterion_group!(benches, reads, writes, chores);
criterion_main!(benches);
