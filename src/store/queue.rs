//! The queues of pages, which determine the eviction order and where entries are appended. A *page*
//! is a fixed-size buffer of a shard's entries.

use chickadee_base::types::queue_share::Tier;

/// A FIFO queue of pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queue {
    /// Recently added plain strings of slots whose primary is this node: S3-FIFO's small queue.
    Small,
    /// Plain strings of such slots that were used after they were added, or whose key was written
    /// again soon after the small queue evicted it: S3-FIFO's main queue.
    Main,
    /// Entries of slots whose primary is another node. That node normally decides their eviction;
    /// this node evicts them only if evicting the entries of its primary slots frees too little.
    Replica,
    /// The other values of slots whose primary is this node, since their last write. This queue and
    /// the next are *ordered*: see [`super::seniority`].
    Recent,
    /// Values that were used while they were in the recent queue.
    Reused,
    /// Entries that are exempt from eviction, at primaries and replicas.
    Retained,
    /// Tombstones. Eviction does not walk them: see [`super::tombstones`].
    Tombstones,
}

impl Queue {
    pub(super) const COUNT: usize = 7;
    /// The queues that eviction walks. They have the lowest indexes.
    pub(super) const EVICTABLE: [Self; 5] =
        [Self::Small, Self::Main, Self::Replica, Self::Recent, Self::Reused];
    /// The queues that hold values.
    pub(super) const VALUES: [Self; 6] =
        [Self::Small, Self::Main, Self::Replica, Self::Recent, Self::Reused, Self::Retained];

    /// Returns the part that the queue plays in eviction. Only the main queue is known to hold used
    /// entries.
    pub(super) const fn tier(self) -> Tier {
        if matches!(self, Self::Main) { Tier::Main } else { Tier::Small }
    }

    pub(super) const fn is_ordered(self) -> bool {
        matches!(self, Self::Recent | Self::Reused)
    }

    /// Returns the index of the queue's clock. The ordered queues share one, so that the ages of
    /// their entries can be compared.
    pub(super) const fn clock_index(self) -> usize {
        if self.is_ordered() { Self::Recent.index() } else { self.index() }
    }

    pub(super) const fn index(self) -> usize {
        self as usize
    }
}

/// The page that an entry is appended to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The end of a queue.
    End(Queue),
    /// The page that receives the live entries of a queue's *sparse* pages, those with much unused
    /// space, so that the sparse pages can be freed (*cleaning*). It takes the queue position of
    /// the sparse page that is being cleaned when it is opened.
    Compacted(Queue),
}

impl Target {
    pub(super) const fn queue(self) -> Queue {
        match self {
            Self::End(queue) | Self::Compacted(queue) => queue,
        }
    }
}
