//! Writes the snapshot file: when the node pauses, on request, and every `snapshot.interval` if
//! that is set. `warm_start` loads it.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::metrics::level;
use chickadee_base::runtime::tasks::{Executor, Stop};
use chickadee_base::types::{Slot, WallMillis};
use chickadee_cluster::SnapshotLag;
use thiserror::Error;

use super::NodeState;
use super::disk::PROVISIONAL_NAME;
use crate::persist::{Files, SnapshotHead, SnapshotWriter, StorageError};

/// Bytes that are written to or read from the file in one call.
pub(super) const BATCH_BYTES: usize = 1 << 20;

fn seconds(wall: WallMillis) -> f64 {
    Duration::from_millis(wall.0).as_secs_f64()
}

/// Snapshot pieces that are not written yet. A piece holds some or all records of one slot.
#[derive(Default)]
struct PieceBuffer {
    pieces: Vec<Vec<u8>>,
    bytes: usize,
}

impl PieceBuffer {
    fn push(&mut self, piece: Vec<u8>) {
        self.bytes += piece.len();
        self.pieces.push(piece);
    }

    /// Appends the buffered pieces to the file.
    async fn flush(
        &mut self,
        files: &Files,
        mut writer: SnapshotWriter,
    ) -> Result<SnapshotWriter, StorageError> {
        let Self { pieces, .. } = std::mem::take(self);
        let append = files.run(move |_| {
            pieces.iter().try_for_each(|piece| writer.put(piece))?;
            Ok(writer)
        });
        append.await
    }
}

/// The size of a written snapshot.
struct SnapshotSize {
    keys: u64,
    bytes: u64,
}

/// The reason why no snapshot was written. An existing file is unchanged.
#[derive(Debug, Error)]
pub(super) enum SnapshotError {
    /// The node is set to write none.
    #[error("snapshot.enabled is false")]
    Disabled,
    /// The data folder is on hold, so the node has no data yet.
    #[error("this node is in no cluster yet")]
    OnHold,
    /// The existing file is not loaded yet, so overwriting it would lose the node's data.
    #[error("the existing file was not loaded yet")]
    NotLoaded,
    /// The data folder has too many earlier snapshots that the node could not use, or one that it
    /// could not rename. An operator must remove them first.
    #[error("its unused snapshots must be removed first")]
    Blocked,
    /// The data folder cannot be written.
    #[error(transparent)]
    Storage(StorageError),
}

impl NodeState {
    /// Starts the tasks that write requested and periodic snapshots.
    pub(super) fn begin_snapshots(self: &Arc<Self>, control: &Executor) {
        self.tasks.spawn_on(control, "requested snapshots", Arc::clone(self).serve_requests());
        let every = self.config.snapshot.interval;
        if !every.is_zero() {
            let task =
                Arc::clone(self).write_snapshots_periodically(every, self.tasks.stop_signal());
            self.tasks.spawn_on(control, "snapshots", task);
        }
    }

    /// Returns whether a user has asked for snapshots, by `SAVE` or by `snapshot.interval`. A file
    /// is then synced to disk, and stays until a newer one replaces it.
    pub(super) fn keeps_snapshots(&self) -> bool {
        self.disk.was_requested() || !self.config.snapshot.interval.is_zero()
    }

    /// Publishes the time of the snapshot file that is on disk.
    pub(super) fn show_snapshot(&self, head: SnapshotHead) {
        self.metrics.cluster.snapshot_written.set(seconds(head.taken_at));
        self.disk.health.note_snapshot_written(head.taken_at);
    }

    async fn serve_requests(self: Arc<Self>) {
        let requests = self.shared.snapshot_requests();
        let serving = async {
            loop {
                let ticket = requests.next().await;
                let saved = self.save_snapshot().await;
                requests.finish(ticket, saved.map_err(|error| error.to_string()));
            }
        };
        self.tasks.stop_signal().until(serving).await;
    }

    /// Writes the snapshot file. Every error except `Disabled` is logged. Only a `Storage` error is
    /// counted as a failed snapshot.
    pub(super) async fn save_snapshot(&self) -> Result<(), SnapshotError> {
        if !self.config.snapshot.enabled {
            return Err(SnapshotError::Disabled);
        }
        let _one_at_a_time = self.disk.snapshot_lock.acquire().await;
        let Some(clock) = self.shared.snapshot_clock() else {
            log::info!("snapshot not written: the existing file was not loaded yet");
            return Err(SnapshotError::NotLoaded);
        };
        if self.node_file.is_on_hold() {
            log::info!("snapshot not written: this node is in no cluster yet");
            return Err(SnapshotError::OnHold);
        }
        if self.disk.is_blocked() {
            let unused = self.disk.unused();
            log::error!(unused, "no snapshot is written until unused ones are removed");
            return Err(SnapshotError::Blocked);
        }
        let is_final = self.stopping.is_open();
        let began = self.clock.now();
        let head = SnapshotHead { node: self.me, taken_at: self.clock.wall(), clock };
        match self.write_snapshot(head).await {
            Ok(SnapshotSize { keys, bytes }) => {
                let took = self.clock.now().saturating_since(began);
                let metrics = &self.metrics.cluster;
                metrics.snapshot_bytes.set(level(usize::try_from(bytes).unwrap_or(usize::MAX)));
                self.show_snapshot(head);
                log::info!(keys, bytes, ?took, "snapshot written");
                // Copies that are still those of the previous file are as complete as that was.
                if !self.shared.has_unproved_copies() {
                    self.disk.set_lag(self.snapshot_lag(is_final)).await;
                }
                Ok(())
            }
            Err(error) => {
                self.disk.health.note_snapshot_failed();
                self.metrics.cluster.snapshots_failed.increment(1);
                log::error!(%error, "snapshot could not be written");
                Err(SnapshotError::Storage(error))
            }
        }
    }

    fn snapshot_lag(&self, is_final: bool) -> SnapshotLag {
        if !is_final {
            SnapshotLag::Behind
        } else if self.shared.has_serving_peer() {
            SnapshotLag::Outlived
        } else {
            SnapshotLag::Complete
        }
    }

    async fn write_snapshot(&self, head: SnapshotHead) -> Result<SnapshotSize, StorageError> {
        if self.shared.snapshot_requests().is_pending() {
            self.disk.record_request().await?;
        }
        let files = &self.disk.files;
        let was_provisional = self.shared.has_provisional_data();
        let mut writer = files.run(move |storage| SnapshotWriter::begin(storage, head)).await?;
        let mut keys = 0;
        let mut waiting = PieceBuffer::default();
        for slot in Slot::all() {
            let mut from = Some(0);
            while let Some(hash) = from {
                let mut piece = Vec::new();
                let (entries, next) = self.shared.snapshot_piece(slot, hash, &mut piece);
                if !piece.is_empty() {
                    waiting.push(piece);
                    // Yield after each piece, so that gossip, which shares this thread, can run.
                    tokio::task::yield_now().await;
                }
                if waiting.bytes >= BATCH_BYTES {
                    writer = waiting.flush(files, writer).await?;
                }
                keys += entries;
                from = next;
            }
        }
        writer = waiting.flush(files, writer).await?;
        let is_kept = self.keeps_snapshots();
        let is_provisional = was_provisional || self.shared.has_provisional_data();
        let commit = files.run(move |storage| {
            if is_provisional {
                storage.write(PROVISIONAL_NAME, &[])?;
            }
            let bytes = if is_kept { writer.commit_durably() } else { writer.commit() }?;
            if !is_provisional && storage.contains(PROVISIONAL_NAME)? {
                storage.remove(PROVISIONAL_NAME)?;
            }
            Ok::<_, StorageError>(bytes)
        });
        Ok(SnapshotSize { keys, bytes: commit.await? })
    }

    async fn write_snapshots_periodically(self: Arc<Self>, every: Duration, mut stop: Stop) {
        loop {
            let saved = async {
                tokio::time::sleep(every).await;
                let _failure_is_logged = self.save_snapshot().await;
            };
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = saved => {}
            }
        }
    }
}
