//! The snapshot files in the data folder: the present one, and those that were set aside.
//!
//! | name | what it is | who removes it |
//! |---|---|---|
//! | `snapshot` | the file for the next start | the node, after it was loaded whole |
//! | `snapshot-unused-N` | may have data that no node has | an operator |
//! | `snapshot-superseded` | the cluster went on without it | the next such file replaces it |
//!
//! Disk use is bounded because a node writes no snapshot while [`UNUSED_SNAPSHOTS_MAX`] unused
//! files exist.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use metrics::{Counter, Gauge};
use tokio::sync::Semaphore;

use crate::limits::UNUSED_SNAPSHOTS_MAX;
use crate::metrics::{Metrics, level};
use crate::persist::snapshot_file::{NAME, SUPERSEDED_NAME};
use crate::persist::{Files, SnapshotReader, Storage, StorageError, aside};

use super::disk_health::DiskHealth;

/// The snapshot files of a node.
pub(super) struct Disk {
    pub(super) files: Files,
    pub(super) health: DiskHealth,
    /// Held by the task that writes or removes the snapshot file.
    pub(super) turn: Semaphore,
    /// Whether there was a snapshot file at the start.
    pub(super) had_snapshot: bool,
    /// The unused files at the last count.
    unused: AtomicUsize,
    /// Whether the snapshot file should have been set aside, and is still in its place.
    is_stuck: AtomicBool,
    unused_gauge: Gauge,
    superseded: Counter,
}

impl Disk {
    /// Looks at the data folder. It blocks the thread, so it is called before the node runs.
    pub(super) fn open(
        files: Files,
        storage: &dyn Storage,
        metrics: &Metrics,
    ) -> Result<Self, StorageError> {
        let disk = Self {
            files,
            health: DiskHealth::new(storage),
            turn: Semaphore::new(1),
            had_snapshot: storage.contains(NAME)?,
            unused: AtomicUsize::new(0),
            is_stuck: AtomicBool::new(false),
            unused_gauge: metrics.cluster.snapshots_unused.clone(),
            superseded: metrics.cluster.snapshots_superseded.clone(),
        };
        disk.show_unused(aside::count_unused(storage, NAME)?);
        Ok(disk)
    }

    /// Returns how many files were not loaded whole and are still there.
    pub(super) fn unused(&self) -> usize {
        self.unused.load(Ordering::Relaxed)
    }

    /// Tells whether no snapshot may be written, by the last count.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed) || self.unused() >= UNUSED_SNAPSHOTS_MAX
    }

    fn show_unused(&self, set_aside: usize) {
        let unused = set_aside + usize::from(self.is_stuck.load(Ordering::Relaxed));
        self.unused.store(unused, Ordering::Relaxed);
        self.unused_gauge.set(level(unused));
    }

    /// Counts the unused files again: an operator may have removed some.
    pub(super) async fn recount(&self) -> Result<(), StorageError> {
        let look = |storage: &dyn Storage| {
            Ok::<_, StorageError>((storage.contains(NAME)?, aside::count_unused(storage, NAME)?))
        };
        let (has_snapshot, set_aside) = self.files.run(look).await?;
        self.is_stuck.fetch_and(has_snapshot, Ordering::Relaxed);
        self.show_unused(set_aside);
        Ok(())
    }

    /// Sets the snapshot file aside as one that may have data which no node has.
    pub(super) async fn set_aside_unused(&self, reason: &str) {
        match self.files.run(|storage| aside::set_aside(storage, NAME)).await {
            Ok(file) => {
                self.show_unused(self.unused() + 1);
                tracing::warn!(file, reason, "snapshot was not loaded whole and is set aside");
            }
            Err(error) => self.note_stuck(reason, &error),
        }
    }

    /// Sets the snapshot file aside as one that the cluster has left behind.
    pub(super) async fn set_aside_superseded(&self, reason: &str) {
        let rename = |storage: &dyn Storage| {
            let replaces = storage.contains(SUPERSEDED_NAME)?;
            storage.rename(NAME, SUPERSEDED_NAME)?;
            Ok::<_, StorageError>((storage.describe(SUPERSEDED_NAME), replaces))
        };
        match self.files.run(rename).await {
            Ok((file, replaces)) => {
                self.superseded.increment(1);
                tracing::warn!(file, reason, replaces, "snapshot is superseded and set aside");
            }
            Err(error) => self.note_stuck(reason, &error),
        }
    }

    fn note_stuck(&self, reason: &str, error: &StorageError) {
        let set_aside = self.unused();
        self.is_stuck.store(true, Ordering::Relaxed);
        self.show_unused(set_aside);
        tracing::error!(
            %error,
            reason,
            "snapshot cannot be set aside: no snapshot is written until it is moved away"
        );
    }

    /// Removes the snapshot file, which was loaded whole.
    pub(super) async fn discard(&self) {
        if let Err(error) = self.files.run(SnapshotReader::discard).await {
            tracing::warn!(%error, "the old snapshot file could not be removed");
        }
    }
}
