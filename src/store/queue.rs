//! The queues of pages: in which order entries go, and where new ones come.

/// The order in which pages are emptied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queue {
    /// Entries that came lately, in slots whose primary is this node: S3-FIFO's small queue.
    Small,
    /// Entries that were used or came back, in slots whose primary is this node: its main queue.
    Main,
    /// Entries of slots whose primary is another node. They go when it says so.
    Replica,
    /// Entries that are exempt from eviction, at primaries and replicas.
    Retained,
    /// Tombstones. They go when every replica has seen them.
    Tombstones,
}

impl Queue {
    pub(super) const COUNT: usize = 5;
    /// The queues that eviction walks. They have the lowest indexes.
    pub(super) const EVICTABLE: [Self; 3] = [Self::Small, Self::Main, Self::Replica];
    /// The queues that hold values.
    pub(super) const VALUES: [Self; 4] = [Self::Small, Self::Main, Self::Replica, Self::Retained];

    pub(super) const fn index(self) -> usize {
        self as usize
    }
}

/// Where an entry is appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The end of a queue.
    End(Queue),
    /// The page in which the cleaner gathers what is left of a queue's hollow pages. It stands
    /// where the first of these stood.
    Gathered(Queue),
}

impl Target {
    pub(super) const fn queue(self) -> Queue {
        match self {
            Self::End(queue) | Self::Gathered(queue) => queue,
        }
    }
}
