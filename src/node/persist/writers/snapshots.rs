//! Writes the snapshot file: when the node pauses, on request, and every `snapshot.interval` if
//! that is set. `warm_start` loads it.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{NodeId, NodeName, Slot, WallMillis};
use chickadee_cluster::{ClusterState, SnapshotId};
use chickadee_peer::membership::service::Members;
use chickadee_system::config::SnapshotConfig;
use chickadee_system::metrics::{Metrics, level};
use chickadee_system::runtime::clock::{SharedClock, within};
use chickadee_system::runtime::tasks::{Executor, Latch, Stop, TaskGroup};
use futures_util::future::join;
use thiserror::Error;

use super::disk::Disk;
use super::node_file_writer::NodeFileWriter;
use crate::admin::status::ActivityKind;
use crate::health::progress::Activities;
use crate::lifecycle::work_timeout::WorkTimeout;
use crate::limits::STALL_TIMEOUT;
use crate::persist::{SnapshotHead, SnapshotWriter, StorageError};

/// Bytes that are written to or read from the file in one call.
pub(crate) const BATCH_BYTES: usize = 1 << 20;
/// How often a requested snapshot is checked for progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

fn seconds(wall: WallMillis) -> f64 {
    Duration::from_millis(wall.0).as_secs_f64()
}

/// Snapshot pieces that are not written yet. A piece holds some or all records of one slot.
#[derive(Default)]
struct PieceBuffer {
    bytes: Vec<u8>,
    pieces: Vec<Range<usize>>,
    entries: u64,
}

impl PieceBuffer {
    /// Replaces the contents with the next pieces. The buffer stays empty after the last slot.
    async fn refill(&mut self, cluster: &ClusterState, walk: &mut SlotWalk) {
        self.bytes.clear();
        // A large value must not keep its memory for the rest of the snapshot.
        self.bytes.shrink_to(4 * BATCH_BYTES);
        self.pieces.clear();
        self.entries = 0;
        while self.bytes.len() < BATCH_BYTES
            && let Some(slot) = walk.slots.front()
        {
            let start = self.bytes.len();
            let (entries, next) = (walk.encode)(cluster, *slot, walk.hash, &mut self.bytes);
            self.entries += entries;
            walk.hash = next.unwrap_or(0);
            if next.is_none() {
                walk.slots.pop_front();
            }
            if self.bytes.len() > start {
                self.pieces.push(start..self.bytes.len());
                // The rounds, or the notifications of the service manager, share this thread.
                tokio::task::yield_now().await;
            }
        }
    }

    fn write_to(&self, writer: &mut SnapshotWriter) -> Result<(), StorageError> {
        self.pieces.iter().try_for_each(|piece| writer.put(&self.bytes[piece.clone()]))
    }
}

/// A method that encodes the next piece of a slot, such as [`ClusterState::snapshot_piece`].
type PieceEncoder = fn(&ClusterState, Slot, u64, &mut Vec<u8>) -> (u64, Option<u64>);

/// The slots that are not encoded completely, and the position in the first of them.
struct SlotWalk {
    slots: VecDeque<Slot>,
    hash: u64,
    encode: PieceEncoder,
}

/// The size of a written snapshot.
struct SnapshotSize {
    keys: u64,
    bytes: u64,
}

/// The reason why no snapshot was written. An existing file is unchanged.
#[derive(Debug, Error)]
pub(crate) enum SnapshotError {
    /// The node is set to write none.
    #[error("snapshot.enabled is false")]
    Disabled,
    /// The data folder is on hold, so the node has no data yet.
    #[error("this node is in no cluster yet")]
    OnHold,
    /// The existing file is not loaded yet, so overwriting it would lose the node's data.
    #[error("the existing file was not loaded yet")]
    NotLoaded,
    /// The node could not set an earlier snapshot aside. An operator must move that file first.
    #[error("its earlier snapshot must be moved away first")]
    Blocked,
    /// The roster's file cannot be written, so the next start takes the snapshot for an old one.
    #[error("the roster could not be written")]
    Unmarked,
    /// The data folder cannot be written.
    #[error(transparent)]
    Storage(StorageError),
}

/// The snapshot files of a node, with the parts that writing them needs.
pub(crate) struct Snapshots {
    pub(crate) config: SnapshotConfig,
    pub(crate) me: NodeId,
    pub(crate) name: NodeName,
    pub(crate) disk: Disk,
    pub(crate) node_file: NodeFileWriter,
    pub(crate) cluster_state: Arc<ClusterState>,
    pub(crate) members: Members,
    pub(crate) clock: SharedClock,
    pub(crate) metrics: Metrics,
    pub(crate) activities: Arc<Activities>,
    pub(crate) stopping: Latch,
    /// Whether the file on disk is the one that this node has loaded. It changes under the disk's
    /// `snapshot_lock`.
    pub(crate) has_loaded_file: AtomicBool,
}

impl Snapshots {
    /// Starts the tasks that write requested and periodic snapshots.
    pub(crate) fn begin(self: &Arc<Self>, tasks: &TaskGroup, control: &Executor) {
        let requests = Arc::clone(self).serve_requests(tasks.stop_signal());
        tasks.spawn_on(control, "requested snapshots", requests);
        let every = self.config.interval;
        if !every.is_zero() {
            let task = Arc::clone(self).write_snapshots_periodically(every, tasks.stop_signal());
            tasks.spawn_on(control, "snapshots", task);
        }
    }

    /// Returns whether a user has asked for snapshots, by `SAVE` or by `snapshot.interval`. A file
    /// is then synced to disk, and stays until a newer one replaces it.
    pub(crate) fn are_kept(&self) -> bool {
        self.disk.was_requested() || !self.config.interval.is_zero()
    }

    /// Publishes the time of the snapshot file that is on disk.
    pub(crate) fn show(&self, head: SnapshotHead) {
        self.metrics.cluster.snapshot_written.set(seconds(head.taken_at));
        self.disk.health.note_snapshot_written(head.taken_at);
    }

    async fn serve_requests(self: Arc<Self>, mut stop: Stop) {
        let requests = self.cluster_state.snapshot_requests();
        let serving = async {
            loop {
                let ticket = requests.next().await;
                let saved = self.save_on_request().await;
                requests.finish(ticket, saved.map_err(|error| error.to_string()));
            }
        };
        stop.until(serving).await;
    }

    /// Writes the snapshot file, and tells the waiting clients if the disk stalls. The write
    /// continues then, because the disk may recover.
    async fn save_on_request(&self) -> Result<(), SnapshotError> {
        let mut timeout = WorkTimeout::new(None, STALL_TIMEOUT, self.clock.now());
        let mut saving = pin!(self.save());
        loop {
            if let Some(saved) = within(CHECK_INTERVAL, &mut saving).await {
                return saved;
            }
            let is_stalled =
                timeout.has_expired(Some(self.activities.file_bytes()), self.clock.now());
            self.cluster_state.snapshot_requests().set_stalled(is_stalled);
        }
    }

    /// Writes the snapshot file. Every error except `Disabled` is logged. Only a `Storage` error is
    /// counted as a failed snapshot.
    pub(crate) async fn save(&self) -> Result<(), SnapshotError> {
        if !self.config.enabled {
            return Err(SnapshotError::Disabled);
        }
        let _one_at_a_time = self.disk.snapshot_lock.acquire().await;
        if self.cluster_state.is_loading() {
            log::info!("snapshot not written: the existing file was not loaded yet");
            return Err(SnapshotError::NotLoaded);
        }
        if self.node_file.is_on_hold() {
            log::info!("snapshot not written: this node is in no cluster yet");
            return Err(SnapshotError::OnHold);
        }
        if self.disk.is_blocked() {
            log::error!("no snapshot is written until the earlier one is moved away");
            return Err(SnapshotError::Blocked);
        }
        let Some(contents) = self.cluster_state.snapshot_contents() else {
            log::info!("snapshot not written: this node has no data of its own");
            return Ok(());
        };
        let clock = contents.clock;
        // The snapshot needs its ring. And a release that does not support the level in the node
        // file refuses to start, and so never reads the snapshot.
        self.node_file.refresh(&self.cluster_state, &self.members, &self.name).await;
        let began = self.clock.now();
        let head = SnapshotHead { node: self.me, taken_at: self.clock.wall(), clock };
        match self.write_or_free_space(head).await {
            Ok(SnapshotSize { keys, bytes }) => {
                let took = self.clock.now().saturating_since(began);
                let metrics = &self.metrics.cluster;
                metrics.snapshot_bytes.set(level(usize::try_from(bytes).unwrap_or(usize::MAX)));
                self.show(head);
                self.cluster_state.flush_log().note_snapshot(head.clock);
                log::info!(keys, bytes, ?took, "snapshot written");
                self.has_loaded_file.store(false, Ordering::SeqCst);
                let file = SnapshotId { taken_at: head.taken_at, clock };
                let is_marked = self.cluster_state.mark_snapshot(file, contents).await;
                if is_marked { Ok(()) } else { Err(SnapshotError::Unmarked) }
            }
            Err(error) => {
                self.disk.health.note_snapshot_failed();
                self.metrics.cluster.snapshots_failed.increment(1);
                log::error!(%error, "snapshot could not be written");
                Err(SnapshotError::Storage(error))
            }
        }
    }

    /// Writes the file. On a full disk, it takes the space of the files that were set aside.
    async fn write_or_free_space(&self, head: SnapshotHead) -> Result<SnapshotSize, StorageError> {
        loop {
            let written = self.write_snapshot(head).await;
            let is_full = matches!(&written, Err(StorageError::Io { source, .. }) if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded));
            if !is_full {
                return written;
            }
            let memory = self.cluster_state.store().totals(self.clock.wall()).memory;
            if !self.disk.free_space(memory.entries + memory.tombstones).await? {
                return written;
            }
        }
    }

    async fn write_snapshot(&self, head: SnapshotHead) -> Result<SnapshotSize, StorageError> {
        if self.cluster_state.snapshot_requests().is_pending() {
            self.cluster_state.flush_log().set_needed(true);
            self.disk.record_request().await?;
            self.cluster_state.set_keeps_snapshots(true);
        }
        let files = &self.disk.files;
        let is_kept = self.are_kept();
        let writer = files.run(move |storage| SnapshotWriter::begin(storage, head)).await?;
        let (writer, keys) =
            self.write_slots(writer, ClusterState::snapshot_piece, is_kept).await?;
        let commit =
            files.run(move |_| if is_kept { writer.commit_durably() } else { writer.commit() });
        Ok(SnapshotSize { keys, bytes: commit.await? })
    }

    /// Appends this node's copies to a file, and returns it with the number of entries.
    /// `is_durable` says whether the caller will commit it durably.
    pub(crate) async fn write_slots(
        &self,
        writer: SnapshotWriter,
        encode: PieceEncoder,
        is_durable: bool,
    ) -> Result<(SnapshotWriter, u64), StorageError> {
        let meter = self.activities.begin(ActivityKind::Saving, self.count_entries());
        let mut writer = self.meter_saving(writer, is_durable);
        let mut walk = SlotWalk { slots: Slot::all().collect(), hash: 0, encode };
        let mut entries = 0;
        let mut full = PieceBuffer::default();
        let mut spare = PieceBuffer::default();
        full.refill(&self.cluster_state, &mut walk).await;
        while !full.pieces.is_empty() {
            let write =
                self.disk.files.run(move |_| full.write_to(&mut writer).map(|()| (writer, full)));
            let (written, ()) = join(write, spare.refill(&self.cluster_state, &mut walk)).await;
            full = spare;
            (writer, spare) = written?;
            entries += spare.entries;
            meter.add(spare.entries);
        }
        Ok((writer, entries))
    }

    fn count_entries(&self) -> u64 {
        let mut entries = 0;
        self.cluster_state.store().each_header(|_, header| {
            entries += u64::from(header.keys()) + u64::from(header.tombstones());
        });
        entries
    }

    /// Makes a writer report its progress.
    fn meter_saving(&self, writer: SnapshotWriter, is_durable: bool) -> SnapshotWriter {
        let activities = Arc::clone(&self.activities);
        let cluster_state = Arc::clone(&self.cluster_state);
        let stopping = self.stopping.clone();
        writer.metered(is_durable, move |bytes| {
            activities.add_file_bytes(bytes);
            // Periodic snapshots would prolong every wait in the cluster for ever.
            if stopping.is_open() {
                cluster_state.steps().advance();
            }
        })
    }

    async fn write_snapshots_periodically(self: Arc<Self>, every: Duration, mut stop: Stop) {
        loop {
            let saved = async {
                tokio::time::sleep(every).await;
                let _failure_is_logged = self.save().await;
            };
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = saved => {}
            }
        }
    }
}
