//! The list of abandoned clusters, which keeps their nodes and states out of this one.

use std::collections::BTreeMap;

use chickadee_base::types::{ClusterId, WallMillis};

use crate::limits::ABANDONED_IDS_MAX;
use crate::wire::member::Ancestry;

impl Ancestry {
    pub(super) fn has_abandoned(&self, id: Option<ClusterId>) -> bool {
        id.is_some_and(|id| self.abandoned.contains_key(&id))
    }

    /// Adds abandoned clusters. Returns whether that has changed anything.
    pub(super) fn note_abandoned(&mut self, more: &BTreeMap<ClusterId, WallMillis>) -> bool {
        let mut all: Vec<_> =
            self.abandoned.iter().chain(more).map(|(id, at)| (*at, *id)).collect();
        all.sort_unstable();
        let mut latest = BTreeMap::new();
        while latest.len() < ABANDONED_IDS_MAX
            && let Some((at, id)) = all.pop()
        {
            latest.entry(id).or_insert(at);
        }
        std::mem::replace(&mut self.abandoned, latest) != self.abandoned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_abandoned_clusters_are_kept() {
        let all =
            (0..=ABANDONED_IDS_MAX as u64).map(|it| (ClusterId(it), WallMillis(it))).collect();
        let mut ancestry = Ancestry::default();
        assert!(ancestry.note_abandoned(&all));
        assert!(!ancestry.note_abandoned(&all));
        assert!(ancestry.has_abandoned(Some(ClusterId(1))));
        assert!(!ancestry.has_abandoned(Some(ClusterId(0))));
    }
}
