//! An *exclusion*: the record that other members have continued without a peer.
//!
//! Until the peer has confirmed a notice of it, nothing that it says about roles and copies counts,
//! and it gets no vote from this node. Any two majorities share a member, so the peer cannot regain
//! a majority without that notice.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use chickadee_base::types::{Instant, NodeId};
use chickadee_peer::wire::split::{ExclusionNotice, Severity};
use chickadee_system::runtime::tasks::lock;

#[derive(Debug, Default)]
pub(crate) struct Exclusion {
    record: Mutex<Option<ExclusionRecord>>,
    /// The first record that the peer has confirmed since its last slot report.
    confirmed: Mutex<Option<ExclusionRecord>>,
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

    /// Returns the exclusions since the peer's last slot report, even if it has confirmed them.
    pub(crate) fn since_last_report(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = ExclusionNotice> + use<> {
        let confirmed = lock(&self.confirmed).as_ref().map(|record| record.notice(now));
        confirmed.into_iter().chain(self.notice(now))
    }

    pub(crate) fn note_report(&self) {
        *lock(&self.confirmed) = None;
    }

    /// Ends the exclusion without a notice, because the peer's side has prevailed.
    pub(crate) fn withdraw(&self) {
        let mut record = lock(&self.record);
        *record = None;
        self.is_set.store(false, Ordering::SeqCst);
    }

    /// Ends the exclusion, unless it has changed since the confirmed notice was made.
    pub(crate) fn end(&self, notice_made_at: Instant) {
        let mut record = lock(&self.record);
        if let Some(ended) = record.take_if(|record| record.updated_at < notice_made_at) {
            lock(&self.confirmed).get_or_insert(ended);
        }
        self.is_set.store(record.is_some(), Ordering::SeqCst);
    }
}
