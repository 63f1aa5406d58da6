//! Gives an id to each call that carries writes, and tracks the calls whose receipts are needed.
//!
//! Each receiver has its own series of ids. So the calls that wait for a dead node do not keep the
//! receipts of calls to other nodes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use chickadee_base::types::{CallId, Instant, NodeId};
use chickadee_system::runtime::tasks::lock;

use super::retained::Retention;
use crate::context::NodeContext;
use crate::fault_injection::Rule;

/// The number of series above which the idle ones, such as those of former members, are removed.
const SERIES_MAX: usize = 2_048;

/// The ids of one thread's calls.
#[derive(Default)]
pub(crate) struct CallIds(Mutex<BTreeMap<NodeId, Series>>);

struct Series {
    id: u64,
    next: u64,
    /// The numbers of the open calls, in ascending order.
    open: VecDeque<u64>,
}

/// A call whose receipts the copies keep until this value is dropped.
pub(crate) struct OpenCall {
    ids: Arc<CallIds>,
    to: NodeId,
    pub(crate) id: CallId,
    pub(crate) sent_at: Instant,
    /// The number of this node's long stalls before the call.
    pub(crate) stalls: u64,
    /// The long values of the request, if this node replicates their slots.
    pub(crate) retention: Option<Box<Retention>>,
}

impl CallIds {
    /// Opens a call that is about to be sent. Returns `None` if it gets no receipts.
    pub(crate) fn open(
        self: &Arc<Self>,
        context: &NodeContext,
        to: NodeId,
        stalls: u64,
    ) -> Option<OpenCall> {
        // These two rules matter only to a write whose outcome stays unknown.
        if Rule::RepeatOnlyHarmless.is_broken() || Rule::UnknownIsReported.is_broken() {
            return None;
        }
        let mut all = lock(&self.0);
        if all.len() > SERIES_MAX {
            all.retain(|_, series| !series.open.is_empty());
        }
        let begin = || Series { id: context.rng.next_u64(), next: 0, open: VecDeque::new() };
        let series = all.entry(to).or_insert_with(begin);
        let number = series.next;
        let lag = u32::try_from(series.open.front().map_or(0, |oldest| number - oldest)).ok()?;
        series.next += 1;
        series.open.push_back(number);
        let id = CallId { series: series.id, number, lag };
        let sent_at = context.clock.now();
        Some(OpenCall { ids: Arc::clone(self), to, id, sent_at, stalls, retention: None })
    }
}

impl OpenCall {
    /// Makes later calls use a new series, so that none of them frees the receipts of this one.
    pub(crate) fn end_series(&self) {
        lock(&self.ids.0).retain(|_, series| series.id != self.id.series);
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let mut all = lock(&self.ids.0);
        if let Some(series) = all.get_mut(&self.to)
            && series.id == self.id.series
            && series.open.pop_front_if(|oldest| *oldest == self.id.number).is_none()
            && let Ok(position) = series.open.binary_search(&self.id.number)
        {
            series.open.remove(position);
        }
    }
}
