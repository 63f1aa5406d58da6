//! Monitors whether the disk would let the node stop and start again.
//!
//! A stop writes the snapshot, and a start writes the node file. By default a snapshot is written
//! only at the stop, so a failed write would reveal a full disk only when it is too late. The free
//! space is therefore measured periodically, in addition to counting failed writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::WallMillis;
use chickadee_store::Totals;
use chickadee_system::metrics::level;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::tasks::Executor;

use crate::NodeState;
use crate::limits::DISK_RESERVE;
use crate::persist::{Storage, StorageError};
use chickadee_server::backend::SnapshotFacts;

/// How often the free space is measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// The free space of a storage that has no limit.
const UNBOUNDED: u64 = u64::MAX;

/// The last observations of a disk.
pub(crate) struct DiskHealth {
    available: AtomicU64,
    failed_snapshots: AtomicU64,
    /// The wall time of the last snapshot in milliseconds; 0 if none was written or kept.
    snapshot_written_at: AtomicU64,
    /// Whether a file of provisional writes is set aside.
    has_unused_writes: AtomicBool,
}

/// The problems of a disk. All fields are zero if it is healthy.
pub(crate) struct DiskFaults {
    /// Snapshots that failed since the last successful one.
    pub(crate) failed_snapshots: u64,
    /// Writes of the node file that failed since the last one that succeeded.
    pub(crate) failed_node_files: u64,
    /// 1 if the roster cannot be stored.
    pub(crate) roster_file_failing: u64,
    /// Bytes that the disk lacks for a restart.
    pub(crate) shortfall: u64,
}

/// Returns the free space of a storage. One that cannot be measured counts as full.
fn measure(storage: &dyn Storage) -> u64 {
    match storage.available() {
        Ok(bytes) => bytes.unwrap_or(UNBOUNDED),
        Err(error) => {
            log::warn!(%error, "free disk space could not be measured");
            0
        }
    }
}

impl DiskHealth {
    /// Measures the disk once. It blocks the thread.
    pub(crate) fn new(storage: &dyn Storage) -> Self {
        Self {
            available: measure(storage).into(),
            failed_snapshots: AtomicU64::new(0),
            snapshot_written_at: AtomicU64::new(0),
            has_unused_writes: AtomicBool::new(false),
        }
    }

    pub(crate) fn note_snapshot_written(&self, now: WallMillis) {
        self.snapshot_written_at.store(now.0, Ordering::Relaxed);
        self.failed_snapshots.store(0, Ordering::Relaxed);
    }

    pub(crate) fn has_unused_writes(&self) -> bool {
        self.has_unused_writes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_unused_writes(&self, exists: bool) {
        self.has_unused_writes.store(exists, Ordering::Relaxed);
    }

    pub(crate) fn note_snapshot_failed(&self) {
        self.failed_snapshots.fetch_add(1, Ordering::Relaxed);
    }
}

impl NodeState {
    /// Returns the state of the snapshots, as Redis clients see it.
    pub(crate) fn snapshot_facts(&self) -> SnapshotFacts {
        let health = &self.snapshots.disk.health;
        let written_at = health.snapshot_written_at.load(Ordering::Relaxed);
        SnapshotFacts {
            written_at: (written_at > 0).then_some(WallMillis(written_at)),
            is_pending: self.cluster_state.snapshot_requests().is_pending(),
            has_failed: health.failed_snapshots.load(Ordering::Relaxed) > 0,
        }
    }

    /// Starts the task that measures the free space, if the storage has a limit.
    pub(crate) fn watch_disk(self: &Arc<Self>, control: &Executor) {
        if self.snapshots.disk.health.available.load(Ordering::Relaxed) == UNBOUNDED {
            return;
        }
        let inner = Arc::clone(self);
        let mut stop = self.tasks.stop_signal();
        self.tasks.spawn_on(control, "disk", async move {
            while stop.sleep(beat::pause(MEASURE_INTERVAL)).await {
                tokio::select! {
                    biased;
                    () = stop.stopped() => return,
                    () = inner.measure_disk() => {}
                }
            }
        });
    }

    async fn measure_disk(&self) {
        // Wait for a snapshot in progress: until the new file replaces the old one, both take
        // space, and the disk would seem fuller than it is afterwards.
        let _no_snapshot = self.snapshots.disk.snapshot_lock.acquire().await;
        let measured = |storage: &dyn Storage| Ok::<_, StorageError>(measure(storage));
        match self.files.run(measured).await {
            Ok(bytes) => self.snapshots.disk.health.available.store(bytes, Ordering::Relaxed),
            Err(error) => log::debug!(%error, "free disk space was not measured"),
        }
    }

    /// Returns the disk's problems, given the store's `totals`, and updates their metrics.
    pub(crate) fn disk_faults(&self, totals: &Totals) -> DiskFaults {
        let DiskHealth { available, failed_snapshots, .. } = &self.snapshots.disk.health;
        // A record in the file is about as long as its entry in memory.
        let records = totals.memory.entries + totals.memory.tombstones;
        let needed = DISK_RESERVE + if self.config.snapshot.enabled { records } else { 0 };
        let faults = DiskFaults {
            failed_snapshots: failed_snapshots.load(Ordering::Relaxed),
            failed_node_files: self.node_file.failures(),
            roster_file_failing: u64::from(!self.cluster_state.roster_store().is_working()),
            shortfall: needed.saturating_sub(available.load(Ordering::Relaxed)),
        };
        let metrics = &self.metrics.cluster;
        for (gauge, value) in [
            (&metrics.snapshots_failing, faults.failed_snapshots),
            (&metrics.node_file_failing, faults.failed_node_files),
            (&metrics.roster_file_failing, faults.roster_file_failing),
            (&metrics.disk_shortfall, faults.shortfall),
        ] {
            gauge.set(level(usize::try_from(value).unwrap_or(usize::MAX)));
        }
        faults
    }
}
