//! The state of the roster's file: the roster, this node's votes, the mark of its snapshot, and
//! the recent losses.
//!
//! A change takes effect in memory at once. Whoever needs it on disk waits for
//! [`RosterStore::stored`].

use std::sync::Mutex;
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId, SlotSet, WallMillis};
use chickadee_overview::RecentLosses;
use chickadee_peer::wire::roster::{Rank, RankedCopies, Roster};
use chickadee_system::runtime::clock::{SharedClock, within};
use chickadee_system::runtime::tasks::lock;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::failover::roster::agreement::Votes;

/// The duration of a write from which the disk counts as failed.
const WRITE_OVERDUE: Duration = Duration::from_secs(10);

/// Identifies a snapshot file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The wall-clock time at which it began.
    pub taken_at: WallMillis,
    /// The hybrid clock at that time.
    pub clock: u64,
}

/// What the roster's file says about the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotMark {
    pub(crate) file: SnapshotId,
    /// All its copies.
    pub(crate) copies: RankedCopies,
    /// Those that are *final*: they were in sync, and the node has answered no write since.
    pub(crate) sealed: SlotSet,
}

impl SnapshotMark {
    /// The mark of any file that belongs to another history.
    pub(crate) fn void() -> Self {
        let copies = vec![(Rank::VOID, SlotSet::full())];
        Self { file: SnapshotId::default(), copies, sealed: SlotSet::new() }
    }
}

/// The contents of the roster's file. This is a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRoster {
    pub(crate) votes: Votes,
    pub(crate) snapshot: Option<SnapshotMark>,
    pub(crate) losses: RecentLosses,
}

impl StoredRoster {
    /// Returns the roster.
    pub fn roster(&self) -> &Roster {
        self.votes.roster()
    }

    /// Returns whether the roster names no node but this one.
    pub fn is_only_of(&self, node: NodeId) -> bool {
        self.roster().nodes().iter().all(|other| *other == node)
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|mark| !mark.sealed.is_empty())
    }
}

#[derive(Debug, Default)]
struct FileState {
    /// The number of changes in memory.
    revision: u64,
    stored: u64,
    /// The last revision that could not be stored.
    failed: u64,
    writing_since: Option<Instant>,
}

/// The roster's file, as the cluster layer sees it. A task of the node calls [`Self::next_write`]
/// and [`Self::finish_write`] in turn.
pub struct RosterStore {
    contents: Mutex<StoredRoster>,
    file: watch::Sender<FileState>,
    /// Whether there is a file. A node with a temporary folder never starts again, and needs none.
    is_durable: bool,
    clock: SharedClock,
}

impl RosterStore {
    pub(super) fn new(contents: Option<StoredRoster>, clock: SharedClock) -> Self {
        let is_durable = contents.is_some();
        let contents = Mutex::new(contents.unwrap_or_default());
        Self { contents, file: watch::Sender::default(), is_durable, clock }
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&StoredRoster) -> T) -> T {
        read(&lock(&self.contents))
    }

    /// Changes the contents, and requests a write if they differ.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut StoredRoster) -> T) -> T {
        let contents = &mut *lock(&self.contents);
        let before = contents.clone();
        let result = change(contents);
        if self.is_durable && *contents != before {
            self.file.send_modify(|file| file.revision += 1);
        }
        result
    }

    /// Returns the recent losses, which are those of the last process until [`Self::set_losses`].
    pub fn losses(&self) -> RecentLosses {
        self.read(|stored| stored.losses)
    }

    /// Stores the losses that the next process must still report.
    pub fn set_losses(&self, losses: RecentLosses) {
        if self.losses() != losses {
            self.update(|stored| stored.losses = losses);
        }
    }

    /// Waits up to `timeout` until all changes so far are on disk. Returns whether they are.
    pub async fn stored(&self, timeout: Duration) -> bool {
        let mut file = self.file.subscribe();
        let revision = file.borrow().revision;
        let has_ended = |it: &FileState| it.stored.max(it.failed) >= revision;
        within(timeout, async { file.wait_for(has_ended).await.is_ok() }).await;
        self.file.borrow().stored >= revision
    }

    /// Returns whether the last write has succeeded, and none is overdue.
    pub fn is_working(&self) -> bool {
        let file = self.file.borrow();
        let is_overdue = |since| self.clock.now().saturating_since(since) >= WRITE_OVERDUE;
        file.stored >= file.failed && !file.writing_since.is_some_and(is_overdue)
    }

    /// Waits until the file is out of date. Returns a revision, and the contents to write.
    pub async fn next_write(&self) -> (u64, StoredRoster) {
        let mut file = self.file.subscribe();
        let _sender_is_self = file.wait_for(|it| it.revision > it.stored).await.is_ok();
        self.file.send_modify(|file| file.writing_since = Some(self.clock.now()));
        let contents = lock(&self.contents);
        (self.file.borrow().revision, contents.clone())
    }

    /// Records the result of writing `revision`.
    pub fn finish_write(&self, revision: u64, is_stored: bool) {
        self.file.send_modify(|file| {
            file.writing_since = None;
            *if is_stored { &mut file.stored } else { &mut file.failed } = revision;
        });
    }
}
