//! Measures how long a single call to a node's store can take: `cargo bench --bench stalls`. Times
//! are the CPU time of the thread, so other load on the machine does not count.
//!
//! There are four workloads, and each call holds one lock:
//!
//! - churn at the memory budget, with drifting value sizes;
//! - a million values that expire at once;
//! - a hash tag that grows to two million keys;
//! - values of a million elements that are deleted, expired and evicted.
//!
//! As a control, each call of the churn is paired with pure arithmetic of about the same duration.
//! A thread's CPU time keeps running while its virtual machine is paused, and the control shows how
//! much that adds.

#![expect(clippy::missing_docs_in_private_items, clippy::print_stdout, reason = "a benchmark")]

use std::hint::black_box;
use std::time::Duration;

use chickadee::types::{ByteSize, Db};
use chickadee_base::ring::slot_of;
use chickadee_base::types::{BLOCK, BlocksRef, BodyRef, Kind, NodeId, Slot, Version, WallMillis};
use chickadee_store::{Content, Moment, Pins, Policy, Remains, Shard, Store, StoreOptions};
use rustix::time::{ClockId, clock_gettime};

const CALLS: u64 = 10_000_000;
const EXPIRING: u64 = 1_000_000;
const KEYS_OF_ONE_TAG: u64 = 2_000_000;
/// The number of entries that one sweep examines, as in a node.
const SWEEP_STEP: usize = 512;
const DUE: WallMillis = WallMillis(2_000_000);

/// The duration of each call, in nanoseconds.
struct Timings(Vec<u32>);

impl Timings {
    const fn new() -> Self {
        Self(Vec::new())
    }

    fn time<T>(&mut self, call: impl FnOnce() -> T) -> T {
        let began = thread_time();
        let result = call();
        let span = thread_time().saturating_sub(began);
        self.0.push(u32::try_from(span.as_nanos()).unwrap_or(u32::MAX));
        result
    }

    /// Prints the median, high quantiles and the longest, in microseconds.
    fn print(mut self, label: &str) {
        self.0.sort_unstable();
        let last = self.0.len() - 1;
        let at = |parts_in_ten_million: usize| {
            let index = last - last * parts_in_ten_million / 10_000_000;
            f64::from(self.0[index]) / 1_000.0
        };
        let over = self.0.iter().filter(|span| **span > 1_000_000).count();
        println!(
            "{label}: {} calls; median {:.2} us, 99.9 % {:.1}, 99.9999 % {:.1}, longest {:.1}; {over} over 1 ms",
            self.0.len(),
            at(5_000_000),
            at(10_000),
            at(10),
            at(0),
        );
    }
}

fn thread_time() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    let nanos = u32::try_from(now.tv_nsec).unwrap_or_default();
    Duration::new(u64::try_from(now.tv_sec).unwrap_or_default(), nanos)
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

/// Writes as a node does: under memory pressure, first does this write's share of the eviction, and
/// then stores the entry.
fn write(store: &Store, name: &str, clock: u64, value: &[u8], expires_at: Option<WallMillis>) {
    put(store, name, clock, BodyRef::String(value), expires_at);
}

fn put(store: &Store, name: &str, clock: u64, body: BodyRef<'_>, expires_at: Option<WallMillis>) {
    let place = store.place(Db::default(), name.as_bytes());
    let version = Version { term: 1, clock, origin: 1 };
    if store.pressure() > 0 {
        store.evict_ahead(body.len(), &Pins::new(place.slot(), [place.hash()]), &mut ());
    }
    let mut shard = store.lock(place.slot());
    let make_room = |shard: &mut Shard, need| {
        let _made = shard.reserve(need);
    };
    shard.write(
        &place,
        Content { body, expires_at, is_plain: !body.is_tombstone() },
        make_room,
        |_, _| version,
    );
}

/// Returns a pseudo-random number (`SplitMix64`).
const fn mixed(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Computes for about as long as one call of the churn takes on an idle machine.
fn arithmetic(seed: u64) -> u64 {
    (0..1_000).fold(seed, |number, _| mixed(number))
}

fn churn() {
    let store = store(512 << 20);
    let value = vec![7; 2_048];
    let means = [61, 190, 675, 56, 790];
    let mut timings = Timings::new();
    let mut control = Timings::new();
    for call in 0..CALLS {
        control.time(|| black_box(arithmetic(black_box(call))));
        let drawn = mixed(call);
        let mean = means[usize::try_from(call * 5 / CALLS).unwrap_or_default()];
        let length = usize::try_from(drawn >> 40).unwrap_or_default() % (2 * mean);
        let name = format!("key:{:016}", drawn % 5_500_000);
        timings.time(|| write(&store, &name, call + 1, &value[..length], None));
    }
    timings.print("churn at 512 MiB, sets");
    control.print("beside them, arithmetic alone");
}

fn mass_expiry() {
    let store = store(1 << 30);
    for number in 0..EXPIRING {
        write(&store, &format!("key:{number:016}"), number + 1, &[7; 100], Some(DUE));
    }
    let mut timings = Timings::new();
    let mut left = EXPIRING;
    let now = WallMillis(DUE.0 + 1_000);
    while left > 0 {
        for index in 0..store.shards() {
            let gone = timings
                .time(|| store.lock_shard(index).sweep(now, SWEEP_STEP, &mut |_| Remains::Nothing));
            left -= gone as u64;
            while timings.time(|| store.lock_shard(index).tidy()) {}
        }
    }
    timings.print("a million values due at once, sweeps and cleaning");
}

fn one_tag() {
    let store = store(2 << 30);
    let mut timings = Timings::new();
    for number in 0..KEYS_OF_ONE_TAG {
        let name = format!("{{tag}}:{number:016}");
        timings.time(|| write(&store, &name, number + 1, &[7; 32], None));
    }
    timings.print("two million keys of one hash tag, sets");
    let slot = slot_of(b"{tag}");
    let mut timings = Timings::new();
    let mut from = Some(0);
    let mut entries = 0;
    while let Some(hash) = from {
        from = timings.time(|| store.lock(slot).scan(slot, hash, 256, &mut |_, _| entries += 1));
    }
    assert_eq!(entries, KEYS_OF_ONE_TAG, "the walk sees every key");
    timings.print("the walk over them");
    let mut timings = Timings::new();
    let floor = Version { term: 2, clock: KEYS_OF_ONE_TAG + 1, origin: 1 };
    timings.time(|| store.lock(slot).set_floor(slot, None, floor));
    while timings.time(|| store.lock(slot).free_garbage()) {}
    timings.print("their flush");
}

/// Frees the blocks of removed values in steps, as a node does.
fn free(store: &Store, timings: &mut Timings) {
    for index in 0..store.shards() {
        while timings.time(|| store.lock_shard(index).free_garbage()) {}
    }
}

fn large_values() {
    // A million fields take about 12,000 blocks.
    let block = [&u32::try_from(BLOCK).unwrap_or_default().to_le_bytes()[..], &[7; BLOCK]].concat();
    let blocks = block.repeat(12_000);
    let value = BodyRef::Collection(Kind::Hash, BlocksRef::Encoded(&blocks));
    let store = store(256 << 20);
    let mut deleted = Timings::new();
    let mut expired = Timings::new();
    let mut evicted = Timings::new();
    for round in 0..10 {
        put(&store, "large", 3 * round + 1, value, None);
        deleted.time(|| put(&store, "large", 3 * round + 2, BodyRef::Tombstone, None));
        free(&store, &mut deleted);
        put(&store, "large", 3 * round + 3, value, Some(DUE));
        let now = WallMillis(DUE.0 + 1_000);
        for index in 0..store.shards() {
            let sweep =
                || store.lock_shard(index).sweep(now, SWEEP_STEP, &mut |_| Remains::Nothing);
            expired.time(sweep);
        }
        free(&store, &mut expired);
    }
    for clock in 100..300 {
        let name = format!("large:{}", clock % 50);
        put(&store, &name, clock, value, None);
        for small in 0..1_000 {
            let name = format!("small:{clock}:{small}");
            evicted.time(|| write(&store, &name, clock, &[7; 1_000], None));
        }
        free(&store, &mut evicted);
    }
    deleted.print("values of a million elements, deleted");
    expired.print("the same, expired");
    evicted.print("the same, evicted by small ones");
}

fn main() {
    large_values();
    churn();
    mass_expiry();
    one_tag();
}
