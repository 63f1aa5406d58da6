//! One node's samples of operations and evictions. Lock-free checks reject most operations and
//! evictions, and a rejected one takes none of the locks in this module.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use chickadee_base::types::WallMillis;
use chickadee_peer::wire::usage::{MissCurve, PrefixCounts};
use chickadee_system::runtime::tasks::{Executor, lock};
use chickadee_usage::{
    Admission, CacheModel, NodeLoad, Outcome, Sample, SampleLog, Sampler, StoredValue, Window,
};

/// The number of operations sampled per second, and the capacity for ten seconds of samples.
const OPERATIONS_PER_SECOND: u64 = 1_600;
const OPERATIONS_KEPT: usize = 16_384;
/// The same for evictions.
const EVICTIONS_PER_SECOND: u64 = 800;
const EVICTIONS_KEPT: usize = 8_192;

/// A sampler with an atomic copy of its [`Admission`], the condition under which an event must be
/// offered to it. So most events are rejected without taking the sampler's lock.
#[derive(Debug)]
pub(super) struct SharedSampler {
    threshold: AtomicU64,
    tick_end: AtomicU64,
    sampler: Mutex<Sampler>,
}

impl SharedSampler {
    const fn new(samples_per_second: u64) -> Self {
        Self {
            threshold: AtomicU64::new(u64::MAX),
            tick_end: AtomicU64::new(0),
            sampler: Mutex::new(Sampler::new(samples_per_second)),
        }
    }

    /// Returns whether an event with the random number `draw` must be offered to the sampler:
    /// either `draw` selects it, or the sampler's tick has ended and its sampling rate is due for
    /// an update.
    #[inline]
    pub(super) fn admits(&self, draw: u64, now: WallMillis) -> bool {
        draw <= self.threshold.load(Ordering::Relaxed)
            || now.0 >= self.tick_end.load(Ordering::Relaxed)
    }

    /// Returns the weight of an event if it is sampled.
    pub(super) fn offer(&self, draw: u64, now: WallMillis) -> Option<u32> {
        if !self.admits(draw, now) {
            return None;
        }
        let mut sampler = lock(&self.sampler);
        let weight = sampler.offer(draw, now);
        let Admission { threshold, tick_end } = sampler.admission();
        self.threshold.store(threshold, Ordering::Relaxed);
        self.tick_end.store(tick_end.0, Ordering::Relaxed);
        weight
    }
}

#[derive(Debug)]
struct Records {
    operations: SampleLog,
    evictions: SampleLog,
    /// The key prefixes that have metrics (`admin.metric_prefixes`), with their estimated reads and
    /// evictions since the node started. The counts are in thousandths.
    listed: Vec<(String, PrefixCounts)>,
}

/// The usage samples of a node. Its locks may be taken under the lock of a store shard.
#[derive(Debug)]
pub(crate) struct UsageRecorder {
    operation_sampler: SharedSampler,
    eviction_sampler: SharedSampler,
    records: Mutex<Records>,
    /// The highest fingerprint (32-bit key hash) that `model` tracks, copied here so that it can be
    /// read without the lock.
    tracked_up_to: AtomicU32,
    model: Mutex<CacheModel>,
    /// The executor that builds reports, which take too long for a shard thread.
    executor: Mutex<Executor>,
}

impl Default for UsageRecorder {
    fn default() -> Self {
        let model = CacheModel::default();
        Self {
            operation_sampler: SharedSampler::new(OPERATIONS_PER_SECOND),
            eviction_sampler: SharedSampler::new(EVICTIONS_PER_SECOND),
            records: Mutex::new(Records {
                operations: SampleLog::new(OPERATIONS_KEPT),
                evictions: SampleLog::new(EVICTIONS_KEPT),
                listed: Vec::new(),
            }),
            tracked_up_to: AtomicU32::new(model.threshold()),
            model: Mutex::new(model),
            executor: Mutex::new(Executor::Caller),
        }
    }
}

impl UsageRecorder {
    /// Sets the executor of reports, and the prefixes that have metrics.
    pub(crate) fn configure(&self, executor: Executor, listed: &[String]) {
        *lock(&self.executor) = executor;
        let mut listed = listed.to_vec();
        listed.sort();
        listed.dedup();
        lock(&self.records).listed =
            listed.into_iter().map(|prefix| (prefix, PrefixCounts::default())).collect();
    }

    pub(super) fn executor(&self) -> Executor {
        lock(&self.executor).clone()
    }

    pub(super) const fn operation_sampler(&self) -> &SharedSampler {
        &self.operation_sampler
    }

    pub(super) const fn eviction_sampler(&self) -> &SharedSampler {
        &self.eviction_sampler
    }

    /// Stores a sample.
    pub(super) fn record(&self, sample: Sample, name: &[u8]) {
        lock(&self.model).count(sample.outcome, sample.weight, sample.at);
        let Records { operations, evictions, listed } = &mut *lock(&self.records);
        let log = if sample.outcome == Outcome::Evicted { evictions } else { operations };
        log.push(sample, name);
        for (_, counts) in listed.iter_mut().filter(|(it, _)| name.starts_with(it.as_bytes())) {
            counts.add(&sample.outcome.counts(u64::from(sample.weight) * 1_000));
        }
    }

    /// Returns whether a key is tracked by the model that estimates the hit ratio at other memory
    /// sizes.
    #[inline]
    pub(super) fn tracks(&self, fingerprint: u32) -> bool {
        fingerprint <= self.tracked_up_to.load(Ordering::Relaxed)
    }

    /// Returns the highest fingerprint that the model tracks.
    pub(crate) fn tracked_up_to(&self) -> u32 {
        self.tracked_up_to.load(Ordering::Relaxed)
    }

    /// Passes an operation on a tracked key to the model.
    pub(super) fn simulate(&self, sample: &Sample, value: Option<StoredValue>, capacity: u64) {
        let mut model = lock(&self.model);
        model.observe_capacity(capacity);
        if sample.outcome == Outcome::Written {
            model.write(sample.fingerprint, value, sample.at);
        } else {
            model.read(sample.fingerprint, value, sample.at);
        }
        // Write the atomic only if it changes: a write invalidates the CPU cache line for the other
        // threads.
        if self.tracked_up_to.load(Ordering::Relaxed) != model.threshold() {
            self.tracked_up_to.store(model.threshold(), Ordering::Relaxed);
        }
    }

    pub(super) fn operations(&self, now: WallMillis) -> Window {
        lock(&self.records).operations.window(now)
    }

    pub(super) fn evictions(&self, now: WallMillis) -> Window {
        lock(&self.records).evictions.window(now)
    }

    pub(super) fn load(&self, now: WallMillis) -> NodeLoad {
        NodeLoad::of(&lock(&self.records).operations, now)
    }

    pub(super) fn frequency(&self, fingerprint: u32, now: WallMillis) -> u8 {
        lock(&self.records).operations.frequency(fingerprint, now)
    }

    pub(super) fn listed(&self) -> Vec<(String, PrefixCounts)> {
        lock(&self.records).listed.clone()
    }

    pub(super) fn curve(&self, now: WallMillis) -> MissCurve {
        lock(&self.model).curve(now)
    }

    pub(super) fn avoidable_misses(&self) -> u64 {
        lock(&self.model).avoidable_misses()
    }
}
