//! Tests that no value but a plain string is evicted before older keys, and that such values leave
//! room for the strings in use.

use std::ops::Range;

use chickadee_base::types::eviction::{Nominee, NomineeState};

use super::memory::{mixed, put_reserving};
use super::*;

const LIMIT: u64 = 4 << 20;
const LENGTH: usize = 500;
/// About the number of values that fit.
const CAPACITY: u64 = 7_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Class {
    Plain,
    Ordered,
}

/// A store whose keys are numbered in the order of their writes.
struct Cache {
    store: Store,
    next: u64,
}

fn place(number: u64) -> (Slot, Key) {
    let of = Slot::from_hash((mixed(number) % 1_024) as u16);
    (of, key_in(of, number))
}

fn record(number: u64, class: Class) -> Record {
    Record { is_plain: class == Class::Plain, ..sized(&place(number).1, number, LENGTH) }
}

impl Cache {
    fn new() -> Self {
        Self { store: store(4, LIMIT, Policy::Evict), next: 1 }
    }

    /// Writes new keys, and reads each `reads` times at once.
    fn write(&mut self, class: Class, count: u64, reads: usize) -> Range<u64> {
        let numbers = self.next..self.next + count;
        for number in numbers.clone() {
            assert!(put_reserving(&self.store, place(number).0, &record(number, class)));
            self.read(&(number..number + 1), reads);
        }
        self.next += count;
        numbers
    }

    fn read(&self, numbers: &Range<u64>, times: usize) {
        for (of, key) in numbers.clone().map(place) {
            for _ in 0..times {
                self.store.lock(of).read(of, &key, WallMillis(0));
            }
        }
    }

    fn held(&self, numbers: &Range<u64>) -> u64 {
        let is_held =
            |(of, key): &(Slot, Key)| self.store.lock(*of).find(*of, key.stored()).is_some();
        numbers.clone().map(place).filter(is_held).count() as u64
    }

    fn set_role(&self, copy: &SlotCopy) {
        self.store.each_header(|_, header| header.copy = copy.clone());
    }
}

#[test]
fn jobs_outlast_all_older_pages_and_then_go() {
    for (old_reads, new_reads) in [(0, 0), (0, 3), (3, 0), (3, 3)] {
        for count in [20, CAPACITY / 5] {
            let mut cache = Cache::new();
            let old = cache.write(Class::Plain, CAPACITY * 3 / 2, old_reads);
            cache.read(&old, old_reads);
            let jobs = cache.write(Class::Ordered, count, 0);
            let case = format!("{count} jobs, {old_reads} and {new_reads} reads");
            while cache.held(&jobs) == count {
                cache.write(Class::Plain, CAPACITY / 16, new_reads);
                assert!(cache.next < 16 * CAPACITY, "{case}: the jobs stay for ever");
            }
            assert!(cache.next - jobs.end > CAPACITY * 3 / 4, "{case}");
            // Only scarce entries wait for strings that were once popular.
            if count == 20 || old_reads == 0 {
                assert_eq!(cache.held(&old), 0, "{case}");
            }
            check(&cache.store, slot(0));
        }
    }
}

#[test]
fn a_growing_backlog_displaces_the_older_pages_first() {
    for (pages, reads) in [(2 * CAPACITY, 0), (2 * CAPACITY, 3), (CAPACITY / 2, 3)] {
        let mut cache = Cache::new();
        let old = cache.write(Class::Plain, pages, reads);
        cache.read(&old, reads.min(1));
        let jobs = cache.write(Class::Ordered, CAPACITY * 4 / 5, 0);
        assert_eq!(cache.held(&jobs), CAPACITY * 4 / 5, "{pages} pages, {reads} reads");
    }
}

#[test]
fn a_job_outlasts_older_collections_that_were_read() {
    for filled in [CAPACITY * 9 / 10, 3 * CAPACITY] {
        let mut cache = Cache::new();
        let old = cache.write(Class::Ordered, filled, 3);
        cache.read(&old, 3);
        let jobs = cache.write(Class::Ordered, 100, 0);
        cache.write(Class::Ordered, CAPACITY * 2 / 5, 3);
        assert_eq!(cache.held(&jobs), 100, "after {filled} values");
    }
}

#[test]
fn keys_in_use_survive_a_flood_of_unread_collections() {
    for class in [Class::Plain, Class::Ordered] {
        for (count, kept) in [(20, 20), (CAPACITY * 2 / 5, CAPACITY * 2 / 5 * 9 / 10)] {
            let mut cache = Cache::new();
            let hot = cache.write(class, count, 0);
            for _ in 0..80 {
                cache.read(&hot, 1);
                cache.write(Class::Ordered, CAPACITY / 20, 0);
            }
            assert!(cache.held(&hot) >= kept, "{class:?}: {} of {count}", cache.held(&hot));
        }
    }
}

#[test]
fn busy_collections_survive_others_that_are_read_once() {
    let mut cache = Cache::new();
    let hot = cache.write(Class::Ordered, 20, 0);
    for _ in 0..60 {
        cache.read(&hot, 1);
        cache.write(Class::Ordered, CAPACITY / 20, 1);
    }
    assert_eq!(cache.held(&hot), 20);
}

#[test]
fn new_strings_get_room_among_collections() {
    let mut cache = Cache::new();
    let old = cache.write(Class::Ordered, 2 * CAPACITY, 0);
    let few = cache.write(Class::Plain, 20, 0);
    cache.write(Class::Ordered, CAPACITY / 2, 0);
    assert_eq!(cache.held(&few), 20);
    let many = cache.write(Class::Plain, CAPACITY * 3 / 4, 0);
    assert_eq!(cache.held(&many), CAPACITY * 3 / 4);
    assert_eq!(cache.held(&old), 0);
}

/// Cleaning gathers the entries of pages of any age in one page.
#[test]
fn a_job_that_is_compacted_with_old_ones_keeps_its_age() {
    let mut cache = Cache::new();
    let write_sparsely = |cache: &mut Cache| {
        let written = cache.write(Class::Ordered, CAPACITY / 4, 0);
        for (of, key) in written.clone().filter(|number| number % 10 != 0).map(place) {
            cache.store.lock(of).remove(of, key.stored(), Version::MAX);
        }
        (0..4).for_each(|index| while cache.store.lock_shard(index).tidy() {});
        written
    };
    write_sparsely(&mut cache);
    cache.write(Class::Ordered, CAPACITY / 2, 0);
    let jobs = write_sparsely(&mut cache);
    let count = cache.held(&jobs);
    cache.write(Class::Ordered, CAPACITY * 3 / 4, 0);
    assert_eq!(cache.held(&jobs), count);
    check(&cache.store, slot(0));
}

/// A sync and a snapshot deliver the keys by slot, whatever their age.
#[test]
fn a_new_primary_keeps_the_newest_jobs() {
    for class in [Class::Plain, Class::Ordered] {
        let mut cache = Cache::new();
        cache.set_role(&SlotCopy::IN_SYNC);
        let jobs = CAPACITY - 100..CAPACITY;
        let mut numbers: Vec<u64> = (1..CAPACITY).collect();
        numbers.sort_by_key(|number| mixed(*number));
        for number in numbers {
            let class = if jobs.contains(&number) { Class::Ordered } else { class };
            let of = place(number).0;
            cache.store.lock(of).merge(of, record(number, class).as_ref());
        }
        cache.next = CAPACITY;
        cache.set_role(&SlotCopy::PRIMARY);
        cache.store.balance();
        cache.write(class, CAPACITY / 4, 3);
        assert_eq!(cache.held(&jobs), 100, "{class:?}");
    }
}

#[test]
fn a_nominated_job_outlasts_an_older_page_that_was_read() {
    let mut cache = Cache::new();
    let pages = cache.write(Class::Plain, 100, 3);
    let jobs = cache.write(Class::Ordered, 100, 0);
    for _ in 0..5 {
        for number in pages.start..jobs.end {
            let (slot, key) = place(number);
            let hash = cache.store.key_hash(key.stored());
            let nominee =
                Nominee { slot, hash, version: version(number), state: NomineeState::Held };
            let is_gone = cache.store.lock(slot).judge(nominee, &mut ());
            assert!(!is_gone || number < jobs.start || cache.held(&pages) == 0);
        }
    }
    assert_eq!(cache.held(&jobs), 0);
}

#[test]
fn a_job_that_a_new_primary_has_inherited_outlasts_the_nominations_of_older_pages() {
    for count in [200, CAPACITY / 8] {
        nominate_after_inheriting(&(CAPACITY - count..CAPACITY));
    }
}

fn nominate_after_inheriting(jobs: &Range<u64>) {
    let mut cache = Cache::new();
    cache.set_role(&SlotCopy::IN_SYNC);
    let pages = 1..jobs.start;
    let mut numbers: Vec<u64> = (1..CAPACITY).collect();
    numbers.sort_by_key(|number| mixed(*number));
    for number in numbers.iter().copied() {
        let class = if jobs.contains(&number) { Class::Ordered } else { Class::Plain };
        let of = place(number).0;
        cache.store.lock(of).merge(of, record(number, class).as_ref());
    }
    cache.next = CAPACITY;
    cache.set_role(&SlotCopy::PRIMARY);
    cache.store.balance();
    cache.write(Class::Plain, CAPACITY / 4, 0);
    for _ in 0..30 {
        for number in numbers.iter().copied() {
            let (slot, key) = place(number);
            let hash = cache.store.key_hash(key.stored());
            let nominee =
                Nominee { slot, hash, version: version(number), state: NomineeState::Held };
            let was_held = cache.held(&(number..number + 1)) == 1;
            let is_gone = cache.store.lock(slot).judge(nominee, &mut ());
            assert!(!was_held || !is_gone || number < jobs.start || cache.held(&pages) == 0);
        }
    }
    assert_eq!(cache.held(jobs), 0);
    check(&cache.store, slot(0));
}

#[test]
fn a_large_pinned_value_of_either_class_lets_the_others_go() {
    let classes = [Class::Plain, Class::Ordered];
    for (pinned, others) in classes.into_iter().flat_map(|it| classes.map(|other| (it, other))) {
        let mut cache = Cache::new();
        let (of, key) = place(0);
        let large = Record { is_plain: pinned == Class::Plain, ..sized(&key, 1, 3 << 20) };
        assert!(put_reserving(&cache.store, of, &large));
        cache.write(others, 1_000, 3);
        let pins = Pins::new(of, [cache.store.key_hash(key.stored())]);
        assert!(cache.store.make_room(800_000, &pins, &mut ()), "{pinned:?}, {others:?}");
        assert_eq!(cache.held(&(0..1)), 1);
    }
}
