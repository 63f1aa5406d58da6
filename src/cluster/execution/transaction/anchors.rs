//! The keys for which several coordinators contend, and where their transactions go. Does no I/O.
//!
//! Each such key has an *anchor*: a contended slot, whose primary leads the group commits. Keys
//! that are used together take the lowest of their anchors, so the nodes converge on one leader.
//! Anchors are only hints: the key locks provide the isolation.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId, Slot};
use xxhash_rust::xxh3::xxh3_64;

use crate::execution::program::steps::WantedKeys;

/// The most keys that are remembered. A key displaces another with the same remainder of its hash.
const ENTRIES: u16 = 4_096;
/// How long an anchor lasts after the last sign of contention.
const LIFETIME: Duration = Duration::from_millis(500);
/// How long transactions stay with their coordinator after a leader has not run one on their keys.
const SUSPENSION: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
struct Entry {
    hash: u64,
    /// `None` while forwarding is suspended.
    anchor: Option<Slot>,
    /// The coordinator of the last transaction on the key; `None` for this node.
    coordinator: Option<NodeId>,
    until: Instant,
}

/// The anchors that one node knows.
#[derive(Default)]
pub(super) struct Anchors {
    entries: BTreeMap<u64, Entry>,
    /// The time at which all entries have expired.
    until: Instant,
}

/// Returns the position and the hash of each key.
fn places(keys: &WantedKeys) -> impl Iterator<Item = (u64, u64)> {
    let hashes = keys.keys().take(ENTRIES.into()).map(|key| xxh3_64(key.stored()));
    hashes.map(|hash| (hash % u64::from(ENTRIES), hash))
}

impl Anchors {
    /// Records a transaction of this node, and returns its anchor.
    pub(super) fn route(&mut self, keys: &WantedKeys, now: Instant) -> Option<Slot> {
        if now >= self.until {
            self.entries.clear();
            return None;
        }
        for (position, hash) in places(keys) {
            if let Some(entry) = self.entries.get_mut(&position).filter(|it| it.hash == hash) {
                entry.coordinator = None;
            }
        }
        self.live(keys, now).map(|entry| entry.anchor).min().flatten()
    }

    /// Records contention on keys, as seen by another coordinator or by this node. Returns their
    /// anchor if a different coordinator has used one of them last.
    pub(super) fn note(
        &mut self,
        keys: &WantedKeys,
        anchor: Slot,
        coordinator: Option<NodeId>,
        now: Instant,
    ) -> Option<Slot> {
        let anchor = self.live(keys, now).try_fold(anchor, |low, it| Some(low.min(it.anchor?)))?;
        let is_shared = self.live(keys, now).any(|entry| entry.coordinator != coordinator);
        self.store(keys, Some(anchor), coordinator, now + LIFETIME);
        is_shared.then_some(anchor)
    }

    /// Keeps the transactions on these keys at this node for a while.
    pub(super) fn suspend(&mut self, keys: &WantedKeys, now: Instant) {
        self.store(keys, None, None, now + SUSPENSION);
    }

    fn live(&self, keys: &WantedKeys, now: Instant) -> impl Iterator<Item = Entry> {
        places(keys).filter_map(move |(position, hash)| {
            self.entries.get(&position).filter(|it| it.hash == hash && now < it.until).copied()
        })
    }

    fn store(
        &mut self,
        keys: &WantedKeys,
        anchor: Option<Slot>,
        coordinator: Option<NodeId>,
        until: Instant,
    ) {
        self.until = self.until.max(until);
        for (position, hash) in places(keys) {
            self.entries.insert(position, Entry { hash, anchor, coordinator, until });
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{Db, Key};

    use super::*;

    fn keys(names: &str) -> WantedKeys {
        names.bytes().map(|name| (Key::new(Db::default(), &[name]), true)).collect()
    }

    #[test]
    fn keys_share_their_lowest_anchor_until_it_expires_or_is_suspended() {
        let mut anchors = Anchors::default();
        let now = Instant::default();
        let [low, high] = [1, 2].map(Slot::from_hash);
        let peer = Some(NodeId(1));
        assert_eq!(anchors.note(&keys("ab"), low, peer, now), None);
        assert_eq!(anchors.note(&keys("bc"), high, peer, now), None);
        assert_eq!(anchors.route(&keys("cd"), now), Some(low));
        assert_eq!(anchors.note(&keys("c"), high, peer, now), Some(low));
        assert_eq!(anchors.route(&keys("d"), now), None);
        anchors.suspend(&keys("a"), now);
        anchors.note(&keys("a"), low, None, now);
        assert_eq!(anchors.route(&keys("ab"), now), None);
        assert_eq!(anchors.route(&keys("c"), now + LIFETIME), None);
    }
}
