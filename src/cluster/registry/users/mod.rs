//! The *stored users*: those of `ACL SETUSER`. Every node has all of them.
//!
//! `set` has the rules by which copies merge, and `exchange` the calls between nodes. The rules of
//! a user are opaque here. The `node` crate enforces them, and writes the table to a file.
//!
//! A starting node may have missed deletions, so it *withholds* the users of its file until its
//! table is *current*.
//!
//! # Decision: users have a table of their own
//!
//! Where the last writer wins, a concurrent change or a dropped tombstone brings a deleted user
//! back. The price of numbering users instead: the table keeps about 12 bytes for each process that
//! has ever created one.
//!
//! *Rejected:* discarding unknown users that are older than the last dropped tombstone. That also
//! discards live users, if the table that lacks them was cut off or has a fast clock.

pub(crate) mod exchange;
mod set;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Mutex, OnceLock};

use chickadee_peer::wire::users::{StoredUser, UserTable};
use chickadee_system::runtime::tasks::{Latch, lock};
use set::UserSet;
use tokio::sync::watch;

/// Puts users into effect. It gets them sorted by name, or `None` while they are withheld.
type Enforcer = Box<dyn Fn(Option<&[&StoredUser]>) + Send + Sync>;

/// How far a node has checked its table since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Freshness {
    #[default]
    Unchecked,
    /// A peer has answered, or there is none. That suffices for a table without users.
    Compared,
    Current,
}

#[derive(Default)]
struct LocalCopy {
    set: UserSet,
    freshness: Freshness,
    enforcer: Option<Enforcer>,
}

impl LocalCopy {
    fn is_withheld(&self) -> bool {
        match self.freshness {
            Freshness::Unchecked => true,
            Freshness::Compared => !self.set.table().users.is_empty(),
            Freshness::Current => false,
        }
    }

    fn enforce(&self) {
        if let Some(enforcer) = &self.enforcer {
            enforcer((!self.is_withheld()).then(|| self.set.definitions()).as_deref());
        }
    }
}

/// The last attempt to write the table to disk.
#[derive(Clone, Copy, Default)]
struct SaveAttempt {
    revision: u64,
    has_failed: bool,
}

/// This node's copy of the stored users.
#[derive(Default)]
pub struct StoredUsers {
    copy: Mutex<LocalCopy>,
    /// The id under which this process creates users.
    creator: OnceLock<u64>,
    /// Opens when the table becomes current.
    current: Latch,
    revisions: watch::Sender<u64>,
    saves: watch::Sender<SaveAttempt>,
}

impl fmt::Debug for StoredUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredUsers").finish_non_exhaustive()
    }
}

impl StoredUsers {
    /// Adopts the table from this node's disk. Call this before any peer is served.
    pub fn restore(&self, table: &UserTable) {
        self.update(|set| set.merge(table));
        self.note_saved(self.inspect(UserSet::revision), true);
    }

    /// Forgets the users of a cluster that this node has abandoned.
    pub(super) fn start_over(&self) {
        self.update(UserSet::clear);
    }

    /// Calls `enforcer` now and within each change, under the lock of the table.
    pub fn set_enforcer(&self, enforcer: Enforcer) {
        let mut copy = lock(&self.copy);
        copy.enforcer = Some(enforcer);
        copy.enforce();
    }

    /// Returns whether this node cannot tell yet which users exist.
    pub fn is_withheld(&self) -> bool {
        lock(&self.copy).is_withheld()
    }

    /// Passes the table to `encode`.
    pub fn encode_with(&self, encode: impl FnOnce(&UserTable) -> Vec<u8>) -> Vec<u8> {
        self.inspect(|set| encode(set.table()))
    }

    /// Waits for a change since the last attempt to write the table, and returns its revision.
    pub async fn next_unsaved(&self) -> u64 {
        let tried = self.saves.borrow().revision;
        self.revisions.subscribe().wait_for(|it| *it > tried).await.map_or(tried, |it| *it)
    }

    /// Records the result of writing the table of `revision`, or a later one, to disk.
    pub fn note_saved(&self, revision: u64, is_saved: bool) {
        self.saves.send_replace(SaveAttempt { revision, has_failed: !is_saved });
    }

    /// Waits for an attempt to write all changes so far, and returns whether it succeeded.
    async fn await_save(&self) -> bool {
        let wanted = *self.revisions.borrow();
        let mut saves = self.saves.subscribe();
        saves.wait_for(|it| it.revision >= wanted).await.is_ok_and(|it| !it.has_failed)
    }

    fn inspect<T>(&self, read: impl FnOnce(&UserSet) -> T) -> T {
        read(&lock(&self.copy).set)
    }

    fn update<T>(&self, change: impl FnOnce(&mut UserSet) -> T) -> T {
        let mut copy = lock(&self.copy);
        let before = copy.set.revision();
        let result = change(&mut copy.set);
        if copy.set.revision() != before {
            copy.enforce();
            self.revisions.send_replace(copy.set.revision());
        }
        result
    }

    fn is_current(&self) -> bool {
        self.current.is_open()
    }

    fn advance_to(&self, freshness: Freshness) {
        let mut copy = lock(&self.copy);
        if copy.freshness < freshness {
            copy.freshness = freshness;
            copy.enforce();
            if freshness == Freshness::Current {
                self.current.open();
            }
        }
    }
}
