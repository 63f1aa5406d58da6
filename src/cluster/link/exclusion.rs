//! An *exclusion*: the record that other members have continued without a peer.
//!
//! Until the peer has confirmed a notice of it, nothing that it says about roles and copies counts,
//! and it gets no vote from this node. Any two majorities share a member, so the peer cannot regain
//! a majority without that notice.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use chickadee_base::runtime::tasks::lock;
use chickadee_base::types::{Instant, NodeId};
use chickadee_peer::wire::split::{ExclusionNotice, Severity};

#[derive(Debug, Default)]
pub(crate) struct Exclusion {
    record: Mutex<Option<ExclusionRecord>>,
    /// Whether there is a record, for readers that take no lock.
    is_set: AtomicBool,
}

#[derive(Debug)]
struct ExclusionRecord {
    updated_at: Instant,
    notice: ExclusionNotice,
}

impl ExclusionRecord {
    fn notice(&self, now: Instant) -> ExclusionNotice {
        let elapsed = now.saturating_since(self.updated_at);
        ExclusionNotice {
            age: self.notice.age.saturating_add(elapsed),
            duration: self.notice.duration.saturating_add(elapsed),
            ..self.notice.clone()
        }
    }
}

impl Exclusion {
    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::SeqCst)
    }

    /// Records that `by` continues without the peer from now on.
    pub(crate) fn declare(&self, severity: Severity, by: NodeId, now: Instant) {
        let age = std::time::Duration::ZERO;
        self.merge(ExclusionNotice { age, duration: age, severity, by: BTreeSet::from([by]) }, now);
    }

    /// Adds to the notice that the peer must confirm.
    pub(crate) fn merge(&self, mut notice: ExclusionNotice, now: Instant) {
        let mut record = lock(&self.record);
        if let Some(earlier) = record.as_ref().map(|record| record.notice(now)) {
            notice.age = notice.age.min(earlier.age);
            notice.severity = notice.severity.max(earlier.severity);
            notice.duration = notice.duration.max(earlier.duration);
            notice.by.extend(earlier.by);
        }
        *record = Some(ExclusionRecord { updated_at: now, notice });
        self.is_set.store(true, Ordering::SeqCst);
    }

    /// Returns the notice that the peer must confirm, if it is excluded.
    pub(crate) fn notice(&self, now: Instant) -> Option<ExclusionNotice> {
        self.is_set().then(|| lock(&self.record).as_ref().map(|record| record.notice(now)))?
    }

    /// Ends the exclusion, unless it has changed since the confirmed notice was made.
    pub(crate) fn end(&self, notice_made_at: Instant) {
        let mut record = lock(&self.record);
        record.take_if(|record| record.updated_at < notice_made_at);
        self.is_set.store(record.is_some(), Ordering::SeqCst);
    }
}
