//! A node's source cache, behind an index for each thread of the sources that it has used recently.
//!
//! An index changes only under the cache's lock, so none keeps a source past `SCRIPT FLUSH`. The
//! cache does not see the hits of an index. So the indexes are emptied as new sources arrive, and
//! the next use of each source counts for eviction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use bytes::Bytes;
use chickadee_script::{Sha, SourceCache};
use chickadee_system::runtime::stripe::Striped;
use chickadee_system::runtime::tasks::lock;

use crate::limits::{RECENT_SOURCES_BYTES, RECENT_SOURCES_MAX};

/// The sources of scripts, for all threads.
#[derive(Debug, Default)]
pub(crate) struct SharedSources {
    all: Mutex<AllSources>,
    recent: Striped<Mutex<RecentSources>>,
}

#[derive(Debug, Default)]
struct AllSources {
    cache: SourceCache,
    /// The number and the size of the sources added since the indexes were emptied.
    added: usize,
    added_bytes: usize,
}

#[derive(Debug, Default)]
struct RecentSources {
    by_hash: BTreeMap<Sha, Bytes>,
    /// The same sources, so that a repeated `EVAL` computes no hash.
    texts: BTreeSet<Bytes>,
}

impl SharedSources {
    /// Returns the source with this hash.
    pub(super) fn source(&self, sha: Sha) -> Option<Bytes> {
        let recent = lock(self.recent.own()).by_hash.get(&sha).cloned();
        recent.or_else(|| self.add_to_index(&mut lock(&self.all), sha))
    }

    /// Caches a source.
    pub(super) fn keep_source(&self, text: &[u8]) {
        if lock(self.recent.own()).texts.contains(text) {
            return;
        }
        let sha = Sha::of(text);
        let mut all = lock(&self.all);
        if self.add_to_index(&mut all, sha).is_none() {
            all.cache.insert(sha, text);
            all.added += 1;
            all.added_bytes += text.len();
            if all.added > RECENT_SOURCES_MAX || all.added_bytes > RECENT_SOURCES_BYTES {
                self.empty_indexes(&mut all);
            }
        }
    }

    /// Keeps a source until [`Self::remove_all`]. Returns `false` at the limit for such sources.
    pub(super) fn pin_source(&self, sha: Sha, text: &[u8]) -> bool {
        lock(&self.all).cache.load(sha, text)
    }

    pub(crate) fn remove_all(&self) {
        let mut all = lock(&self.all);
        all.cache.clear();
        self.empty_indexes(&mut all);
    }

    /// Returns the number of sources, and their size in bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        lock(&self.all).cache.size()
    }

    fn add_to_index(&self, all: &mut AllSources, sha: Sha) -> Option<Bytes> {
        // The wrapper gives this thread a reference count of its own.
        let text = Bytes::from_owner(all.cache.find(sha)?);
        let mut recent = lock(self.recent.own());
        if recent.by_hash.len() >= RECENT_SOURCES_MAX {
            *recent = RecentSources::default();
        }
        recent.by_hash.insert(sha, text.clone());
        recent.texts.insert(text.clone());
        Some(text)
    }

    fn empty_indexes(&self, all: &mut AllSources) {
        all.added = 0;
        all.added_bytes = 0;
        self.recent.iter().for_each(|recent| *lock(recent) = RecentSources::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::assert_avoids;

    const TEXT: &[u8] = b"return 1";

    #[test]
    fn a_source_in_use_needs_no_common_lock_until_another_thread_flushes() {
        let sources = SharedSources::default();
        let sha = Sha::of(TEXT);
        for _ in 0..2 {
            sources.keep_source(TEXT);
            assert!(sources.source(sha).is_some());
            assert_avoids(&sources.all, || {
                sources.keep_source(TEXT);
                assert_eq!(sources.source(sha).as_deref(), Some(TEXT));
            });
            std::thread::scope(|scope| scope.spawn(|| sources.remove_all()).join().unwrap());
            assert_eq!(sources.source(sha), None);
        }
    }

    #[test]
    fn only_a_source_in_use_survives_a_flood() {
        let sources = SharedSources::default();
        let [used, unused] = [TEXT, b"return 2"].map(|text| {
            sources.keep_source(text);
            Sha::of(text)
        });
        assert!(sources.source(unused).is_some());
        for number in 0..68 {
            sources.keep_source(&vec![number; 256 * 1024]);
            assert!(sources.source(used).is_some());
        }
        assert_eq!(sources.source(unused), None);
    }
}
