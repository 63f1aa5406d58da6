//! The calls of a lane that are waiting for an answer, by id and by deadline.
//!
//! An id combines a table index with the number of times that the entry at that index has been
//! used. A late answer to an abandoned call therefore matches no other call, and the table never
//! grows beyond the highest number of calls that were in flight at once.

use chickadee_base::types::Instant;

use super::answer_table::Waiter;

/// The table of calls. It enforces no size limit: the caller must check [`InFlight::len`] before it
/// adds a call.
#[derive(Default)]
pub(super) struct InFlight {
    entries: Vec<CallEntry>,
    free: Vec<u32>,
}

#[derive(Default)]
struct CallEntry {
    uses: u32,
    call: Option<(Instant, Waiter)>,
}

impl InFlight {
    /// Returns the number of calls in flight.
    pub(super) const fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// Adds a call and returns its id. An id repeats only after 2³² uses of its entry.
    pub(super) fn insert(&mut self, deadline: Instant, waiter: Waiter) -> u64 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.entries.push(CallEntry::default());
            u32::try_from(self.entries.len() - 1).expect("far fewer calls than 2^32 are in flight")
        });
        let entry = &mut self.entries[index as usize];
        entry.uses = entry.uses.wrapping_add(1);
        entry.call = Some((deadline, waiter));
        u64::from(entry.uses) << 32 | u64::from(index)
    }

    /// Removes a call; `None` if it was already answered or abandoned.
    pub(super) fn remove(&mut self, id: u64) -> Option<Waiter> {
        let index = u32::try_from(id & u64::from(u32::MAX)).ok()?;
        let entry = self.entries.get_mut(index as usize)?;
        if u64::from(entry.uses) != id >> 32 {
            return None;
        }
        let (_, waiter) = entry.call.take()?;
        self.free.push(index);
        Some(waiter)
    }

    /// Returns the deadline of a call; `None` if it was already answered or abandoned.
    pub(super) fn deadline(&self, id: u64) -> Option<Instant> {
        let entry = self.entries.get(usize::try_from(id & u64::from(u32::MAX)).ok()?)?;
        let (deadline, _) = entry.call.as_ref()?;
        (u64::from(entry.uses) == id >> 32).then_some(*deadline)
    }

    /// Moves the calls that are due at `now` to `expired`. Returns the earliest remaining deadline.
    pub(super) fn expire(&mut self, now: Instant, expired: &mut Vec<Waiter>) -> Option<Instant> {
        let mut earliest: Option<Instant> = None;
        for (index, entry) in (0u32..).zip(&mut self.entries) {
            match &entry.call {
                Some((deadline, _)) if *deadline <= now => {
                    expired.extend(entry.call.take().map(|(_, waiter)| waiter));
                    self.free.push(index);
                }
                Some((deadline, _)) => {
                    earliest = Some(earliest.map_or(*deadline, |known| known.min(*deadline)));
                }
                None => {}
            }
        }
        earliest
    }

    /// Returns the ids of the calls in flight.
    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        let used = (0u64..).zip(&self.entries).filter(|(_, entry)| entry.call.is_some());
        used.map(|(index, entry)| u64::from(entry.uses) << 32 | index)
    }

    /// Removes all calls.
    pub(super) fn drain(&mut self) -> Vec<Waiter> {
        let mut all = Vec::new();
        for (index, entry) in (0u32..).zip(&mut self.entries) {
            if let Some((_, waiter)) = entry.call.take() {
                all.push(waiter);
                self.free.push(index);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::quic::answer_table::AnswerTable;

    fn at(millis: u64) -> Instant {
        Instant::from_origin(Duration::from_millis(millis))
    }

    #[test]
    fn a_late_answer_does_not_match_a_reused_entry() {
        let mut calls = InFlight::default();
        let first = calls.insert(at(1), AnswerTable::default().reserve());
        let mut expired = Vec::new();
        assert_eq!(calls.expire(at(1), &mut expired), None);
        assert_eq!((expired.len(), calls.len()), (1, 0));
        let second = calls.insert(at(2), AnswerTable::default().reserve());
        assert_eq!(first & 0xffff_ffff, second & 0xffff_ffff);
        assert!(calls.remove(first).is_none());
        assert!(calls.remove(second).is_some());
        assert!(calls.remove(second).is_none());
        assert!(calls.remove(u64::MAX).is_none());
    }

    #[test]
    fn the_earliest_deadline_is_known_after_each_sweep() {
        let mut calls = InFlight::default();
        for millis in [30, 10, 20] {
            calls.insert(at(millis), AnswerTable::default().reserve());
        }
        let mut expired = Vec::new();
        assert_eq!(calls.expire(at(10), &mut expired), Some(at(20)));
        assert_eq!((expired.len(), calls.len()), (1, 2));
        assert_eq!(calls.drain().len(), 2);
        assert_eq!(calls.len(), 0);
    }
}
