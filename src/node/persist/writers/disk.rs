//! The snapshot files in the data folder: the current one, and those that were set aside.
//!
//! | name | content | removed by |
//! |---|---|---|
//! | `snapshot` | the data for the next start | the node, after it was loaded completely, unless snapshots are kept |
//! | `keep-snapshots` | nothing; a client has asked for a snapshot | an operator |
//! | `flushes` | the flushes that `snapshot` lacks (see `flush_file`) | a later snapshot |
//! | `snapshot-unused-N` | data that the cluster has not taken, and that may have no other copy | an operator |
//! | `snapshot-superseded` | older data than the cluster has | the next superseded file |
//!
//! # Decision: the current data comes first
//!
//! There are at most [`UNUSED_SNAPSHOTS_MAX`] unused files. A further one replaces the last,
//! because the oldest are the likeliest to hold the only copy. A snapshot that fits on the disk
//! only without such files removes them. The price: data that the operator has left there can be
//! lost.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chickadee_base::log;
use chickadee_system::metrics::{Metrics, level};
use metrics::{Counter, Gauge};
use tokio::sync::{Notify, Semaphore};

use crate::health::disk_health::DiskHealth;
use crate::limits::UNUSED_SNAPSHOTS_MAX;
use crate::persist::snapshot_file::{KEEP_NAME, NAME, SUPERSEDED_NAME};
use crate::persist::{Files, SnapshotReader, Storage, StorageError, aside};

/// The marks of releases without a roster. Unless the first has only `others` in it, each says that
/// the snapshot is not that of an orderly stop.
const OLD_MARKS: [&str; 2] = ["served-since-snapshot", "provisional-snapshot"];

/// The snapshot files of a node.
pub(crate) struct Disk {
    pub(crate) files: Files,
    pub(crate) health: DiskHealth,
    /// Held by the task that writes or removes the snapshot file.
    pub(crate) snapshot_lock: Semaphore,
    /// Whether a snapshot file existed at startup.
    pub(crate) had_snapshot: bool,
    /// Whether that file may have keys.
    had_data: bool,
    /// Notified whenever unused files are counted.
    pub(crate) counted: Notify,
    /// Whether that file is of an orderly stop, if its release had no roster.
    pub(crate) was_orderly: bool,
    /// Whether a client has ever asked this node for a snapshot.
    was_requested: AtomicBool,
    /// The number of unused files at the last count.
    unused: AtomicUsize,
    /// Whether setting the snapshot file aside failed, so that it still has its usual name.
    is_stuck: AtomicBool,
    unused_gauge: Gauge,
    superseded: Counter,
}

/// Returns the name for the next unused file.
pub(crate) fn next_unused_name(storage: &dyn Storage) -> Result<String, StorageError> {
    let mut last = String::new();
    for name in aside::unused_names(NAME).take(UNUSED_SNAPSHOTS_MAX) {
        if !storage.contains(&name)? {
            return Ok(name);
        }
        last = name;
    }
    log::error!(
        file = storage.describe(&last),
        "too many snapshots are set aside: one is replaced"
    );
    Ok(last)
}

impl Disk {
    /// Inspects the data folder. This blocks the thread, so it is called before the node runs.
    pub(crate) fn open(
        files: Files,
        storage: &dyn Storage,
        had_data: bool,
        metrics: &Metrics,
    ) -> Result<Self, StorageError> {
        let disk = Self {
            files,
            health: DiskHealth::new(storage),
            snapshot_lock: Semaphore::new(1),
            had_snapshot: storage.contains(NAME)?,
            had_data,
            counted: Notify::new(),
            was_orderly: storage.read(OLD_MARKS[0])?.is_none_or(|mark| mark == b"others\n")
                && !storage.contains(OLD_MARKS[1])?,
            was_requested: storage.contains(KEEP_NAME)?.into(),
            unused: AtomicUsize::new(0),
            is_stuck: AtomicBool::new(false),
            unused_gauge: metrics.cluster.snapshots_unused.clone(),
            superseded: metrics.cluster.snapshots_superseded.clone(),
        };
        disk.show_unused(aside::count_unused(storage, NAME)?);
        Ok(disk)
    }

    /// Returns the number of *unused* files: snapshots that were set aside, and that no operator
    /// has removed yet. A snapshot that could not be renamed counts too.
    pub(crate) fn unused(&self) -> usize {
        self.unused.load(Ordering::Relaxed)
    }

    /// Returns whether a client has ever asked this node for a snapshot.
    pub(crate) fn was_requested(&self) -> bool {
        self.was_requested.load(Ordering::Relaxed)
    }

    /// Records for all later starts that a client has asked for a snapshot.
    pub(crate) async fn record_request(&self) -> Result<(), StorageError> {
        self.files.run(|storage| storage.write(KEEP_NAME, &[])).await?;
        self.was_requested.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Removes the marks of an earlier release, which a roster has replaced.
    pub(crate) async fn remove_old_marks(&self) {
        let remove =
            |storage: &dyn Storage| OLD_MARKS.iter().try_for_each(|name| storage.remove(name));
        if let Err(error) = self.files.run(remove).await {
            log::warn!(%error, "an obsolete file could not be removed");
        }
    }

    /// Returns whether a snapshot would replace a file that could not be set aside.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }

    fn show_unused(&self, set_aside: usize) {
        let unused = set_aside + usize::from(self.is_stuck.load(Ordering::Relaxed));
        self.unused.store(unused, Ordering::Relaxed);
        self.unused_gauge.set(level(unused));
        self.counted.notify_one();
    }

    /// Counts the unused files again: an operator may have removed some.
    pub(crate) async fn recount(&self) -> Result<(), StorageError> {
        let look = |storage: &dyn Storage| {
            Ok::<_, StorageError>((storage.contains(NAME)?, aside::count_unused(storage, NAME)?))
        };
        let (has_snapshot, set_aside) = self.files.run(look).await?;
        self.is_stuck.fetch_and(has_snapshot, Ordering::Relaxed);
        self.show_unused(set_aside);
        Ok(())
    }

    /// Sets the snapshot file aside, if there is one, because it may hold the only copy of some
    /// data.
    pub(crate) async fn set_aside_unused(&self, reason: &str) {
        let rename = |storage: &dyn Storage| {
            if !storage.contains(NAME)? {
                return Ok(None);
            }
            let name = next_unused_name(storage)?;
            storage.rename(NAME, &name)?;
            Ok(Some((storage.describe(&name), aside::count_unused(storage, NAME)?)))
        };
        match self.files.run(rename).await {
            Ok(None) => {}
            Ok(Some((file, count))) => {
                self.show_unused(count);
                log::warn!(file, reason, "snapshot is set aside");
            }
            Err(error) => self.note_stuck(reason, &error),
        }
    }

    /// Sets aside a snapshot file that the cluster cannot take. That of an empty cluster needs no
    /// operator.
    pub(crate) async fn set_aside_late(&self, reason: &str) {
        if self.had_data {
            self.set_aside_unused(reason).await;
        } else {
            self.set_aside_superseded(reason).await;
        }
    }

    /// Removes one file that was set aside, if a snapshot of `bytes` can fit without such files.
    /// Returns whether it did.
    pub(crate) async fn free_space(&self, bytes: u64) -> Result<bool, StorageError> {
        let remove = move |storage: &dyn Storage| {
            let mut space = storage.available()?.unwrap_or(0);
            let mut last = None;
            for name in aside::unused_names(NAME).chain([SUPERSEDED_NAME.to_owned()]) {
                if let size @ 1.. = storage.length(&name)? {
                    space = space.saturating_add(size);
                    last = Some(name);
                }
            }
            let Some(name) = last.filter(|_| space >= bytes) else { return Ok(false) };
            log::error!(
                file = storage.describe(&name),
                "the disk is full: a snapshot that was set aside is removed"
            );
            storage.remove(&name).map(|()| true)
        };
        let is_removed = self.files.run(remove).await?;
        self.recount().await?;
        Ok(is_removed)
    }

    /// Sets the snapshot file aside, if there is one, because the cluster has a newer state.
    pub(crate) async fn set_aside_superseded(&self, reason: &str) {
        let rename = |storage: &dyn Storage| {
            if !storage.contains(NAME)? {
                return Ok(None);
            }
            let replaces = storage.contains(SUPERSEDED_NAME)?;
            storage.rename(NAME, SUPERSEDED_NAME)?;
            Ok::<_, StorageError>(Some((storage.describe(SUPERSEDED_NAME), replaces)))
        };
        match self.files.run(rename).await {
            Ok(None) => {}
            Ok(Some((file, replaces))) => {
                self.superseded.increment(1);
                log::warn!(file, reason, replaces, "snapshot is superseded and set aside");
            }
            Err(error) => self.note_stuck(reason, &error),
        }
    }

    fn note_stuck(&self, reason: &str, error: &StorageError) {
        let set_aside = self.unused();
        self.is_stuck.store(true, Ordering::Relaxed);
        self.show_unused(set_aside);
        log::error!(
            %error,
            reason,
            "snapshot cannot be set aside: no new one is written until an operator moves the file"
        );
    }

    /// Removes the snapshot file after it was loaded completely.
    pub(crate) async fn discard(&self) {
        if let Err(error) = self.files.run(SnapshotReader::discard).await {
            log::warn!(%error, "the old snapshot file could not be removed");
        }
    }
}
