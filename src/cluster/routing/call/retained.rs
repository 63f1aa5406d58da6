//! The long values that this node has sent to the primaries of slots that it replicates.
//! `replication::abridge` describes their use.
//!
//! The values share the memory of their request while its call is open. If the reply need not wait
//! for this copy, unused values *linger* after the call, for two seconds at most. The oldest
//! make way for new ones, because the values of a write that stored nothing are never used.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use chickadee_peer::wire::abridged::{SourceValues, ValueSource};
use chickadee_system::runtime::tasks::lock;
use smallvec::SmallVec;

use crate::limits::LINGERING_REQUESTS_MAX;

/// The number of locks. The calls of one thread to one node share one.
const STRIPES: u8 = 32;

type Stripe = BTreeMap<ValueSource, RetainedSource>;

/// The values of all threads, because any thread may receive the replicated write.
#[derive(Default)]
pub(crate) struct RetainedValues {
    stripes: [Mutex<Stripe>; STRIPES as usize],
    /// It is locked before any stripe.
    lingering: Mutex<LingeringCalls>,
}

#[derive(Default)]
struct LingeringCalls {
    /// The calls, oldest first.
    calls: VecDeque<LingeringCall>,
    bytes: usize,
}

struct LingeringCall {
    sources: SmallVec<[ValueSource; 1]>,
    /// The size of the request, all of which any one value keeps in memory.
    bytes: usize,
    is_old: bool,
}

struct RetainedSource {
    values: SourceValues,
    state: RetentionState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RetentionState {
    Unused,
    /// The values stay until the call ends, because their message may be sent again.
    Used,
    Lingering,
}

/// A guard that keeps the values of one call.
pub(crate) struct Retention {
    table: Arc<RetainedValues>,
    sources: SmallVec<[ValueSource; 1]>,
    /// The size of the request, if its values may linger.
    lingering_bytes: Option<usize>,
}

impl RetainedValues {
    fn stripe(&self, source: ValueSource) -> MutexGuard<'_, Stripe> {
        lock(&self.stripes[usize::from(source.origin().to_le_bytes()[0] % STRIPES)])
    }

    /// Keeps the values of a call, if it has any. `lingering_bytes` is the size of its request, if
    /// they may linger.
    pub(crate) fn insert(
        self: &Arc<Self>,
        all: impl Iterator<Item = (ValueSource, SourceValues)>,
        lingering_bytes: Option<usize>,
    ) -> Option<Box<Retention>> {
        let mut sources = SmallVec::new();
        for (source, values) in all.filter(|(_, values)| !values.is_empty()) {
            if let Entry::Vacant(place) = self.stripe(source).entry(source) {
                place.insert(RetainedSource { values, state: RetentionState::Unused });
                sources.push(source);
            }
        }
        (!sources.is_empty())
            .then(|| Box::new(Retention { table: Arc::clone(self), sources, lingering_bytes }))
    }

    /// Returns the values of a source, which then need not linger.
    pub(crate) fn resolve(&self, source: ValueSource) -> Option<SourceValues> {
        let mut stripe = self.stripe(source);
        let retained = stripe.get_mut(&source)?;
        if retained.state == RetentionState::Lingering {
            return stripe.remove(&source).map(|it| it.values);
        }
        retained.state = RetentionState::Used;
        Some(retained.values.clone())
    }

    /// Drops the values that have lingered since before the previous call of this method.
    pub(crate) fn expire(&self) {
        let mut lingering = lock(&self.lingering);
        while lingering.calls.front().is_some_and(|call| call.is_old) {
            self.drop_oldest(&mut lingering);
        }
        for call in &mut lingering.calls {
            call.is_old = true;
        }
    }

    fn linger(&self, call: LingeringCall) {
        let mut lingering = lock(&self.lingering);
        lingering.bytes += call.bytes;
        lingering.calls.push_back(call);
        while lingering.bytes > LINGERING_REQUESTS_MAX {
            self.drop_oldest(&mut lingering);
        }
    }

    fn drop_oldest(&self, lingering: &mut LingeringCalls) {
        let Some(call) = lingering.calls.pop_front() else { return };
        lingering.bytes -= call.bytes;
        for source in call.sources {
            self.stripe(source).remove(&source);
        }
    }
}

impl Drop for Retention {
    fn drop(&mut self) {
        let bytes = self.lingering_bytes.filter(|bytes| *bytes <= LINGERING_REQUESTS_MAX);
        let mut sources = SmallVec::new();
        for source in &self.sources {
            let mut stripe = self.table.stripe(*source);
            let Entry::Occupied(mut entry) = stripe.entry(*source) else { continue };
            if bytes.is_some() && entry.get().state == RetentionState::Unused {
                entry.get_mut().state = RetentionState::Lingering;
                sources.push(*source);
            } else {
                entry.remove();
            }
        }
        if let Some(bytes) = bytes.filter(|_| !sources.is_empty()) {
            self.table.linger(LingeringCall { sources, bytes, is_old: false });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(number: u64) -> ValueSource {
        ValueSource::Operation { series: 1, number, index: 0 }
    }

    fn call(table: &Arc<RetainedValues>, number: u64) -> Option<Box<Retention>> {
        let values = SourceValues::from_buf([(2, "value".into())]);
        table.insert(std::iter::once((source(number), values)), Some(LINGERING_REQUESTS_MAX / 2))
    }

    #[test]
    fn used_values_stay_exactly_as_long_as_their_call() {
        let table = Arc::<RetainedValues>::default();
        let open = call(&table, 0);
        for _ in 0..3 {
            table.expire();
            assert!(table.resolve(source(0)).is_some());
        }
        drop(open);
        assert_eq!(table.resolve(source(0)), None);
    }

    #[test]
    fn the_newest_unused_values_linger_within_limits_of_size_and_time() {
        let table = Arc::<RetainedValues>::default();
        let has = |number| table.resolve(source(number)).is_some();
        drop([0, 1, 2].map(|number| call(&table, number)));
        table.expire();
        assert_eq!([0, 2, 2].map(has), [false, true, false]);
        table.expire();
        assert!(!has(1));
        assert_eq!(lock(&table.lingering).bytes, 0);
    }
}
