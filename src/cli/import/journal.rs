//! Remembers the keys of the source's latest writes. A promoted replica may lack writes that the
//! cluster has, and their keys are then fetched from it.

use std::collections::VecDeque;

use crate::cli::import::batch::SourceKey;

/// The memory of the journal, and that of an entry besides its key.
const JOURNAL_BYTES: usize = 16 << 20;
const ENTRY_OVERHEAD: usize = 64;

#[derive(Default)]
pub(super) struct Journal {
    entries: VecDeque<(u64, SourceKey)>,
    bytes: usize,
    /// The replication offset after which all writes are known.
    floor: u64,
}

impl Journal {
    /// Records that the cluster has the state that these keys had at `offset`.
    pub(super) fn record(&mut self, keys: &[SourceKey], offset: u64) {
        for key in keys {
            self.bytes += key.name.len() + ENTRY_OVERHEAD;
            self.entries.push_back((offset, key.clone()));
        }
        while self.bytes > JOURNAL_BYTES
            && let Some((offset, key)) = self.entries.pop_front()
        {
            self.bytes -= key.name.len() + ENTRY_OVERHEAD;
            self.record_unknown(offset);
        }
    }

    /// Records a change whose keys are unknown, such as a flush.
    pub(super) fn record_unknown(&mut self, offset: u64) {
        self.floor = self.floor.max(offset);
    }

    /// Returns the keys that have changed after `offset`, if all of them are known.
    pub(super) fn since(&self, offset: u64) -> Option<Vec<SourceKey>> {
        let later = self.entries.iter().filter(|(at, _)| *at > offset);
        (offset >= self.floor).then(|| later.map(|(_, key)| key.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_journal_does_not_answer_for_what_it_has_dropped() {
        let mut journal = Journal::default();
        for offset in [10, 20, 30] {
            journal.record(&[SourceKey { db: 0, name: vec![0; JOURNAL_BYTES / 3] }], offset);
        }
        let counts = [9, 10, 20].map(|offset| journal.since(offset).map(|keys| keys.len()));
        assert_eq!(counts, [None, Some(2), Some(1)]);
    }
}
