//! Keeps the old copies in an unused snapshot file, before this node gives them up.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chickadee_base::{hlc, log};
use chickadee_cluster::{ClusterState, SetAside};
use chickadee_system::runtime::tasks::Stop;

use super::disk::next_unused_name;
use super::snapshots::Snapshots;
use crate::persist::{SnapshotHead, SnapshotWriter, StorageError};

impl Snapshots {
    pub(crate) async fn serve_set_aside(self: Arc<Self>, mut stop: Stop) {
        let serving = async {
            loop {
                let way = self.cluster_state.set_aside_requested().await;
                if way == SetAside::Snapshot && self.set_aside_loaded_file().await {
                    self.cluster_state.finish_set_aside();
                    continue;
                }
                if !self.config.enabled {
                    log::warn!("copies are given up without a file: snapshots are switched off");
                } else if let Err(error) = self.set_aside_copies().await {
                    // The slots must get their copies even so.
                    self.disk.health.note_snapshot_failed();
                    self.metrics.cluster.snapshots_failed.increment(1);
                    log::error!(%error, "copies could not be set aside, and are given up");
                }
                self.cluster_state.finish_set_aside();
            }
        };
        stop.until(serving).await;
    }

    /// Renames the snapshot with which this node has started. Returns `false` if that is gone.
    async fn set_aside_loaded_file(&self) -> bool {
        let _one_at_a_time = self.disk.snapshot_lock.acquire().await;
        let is_in_place = self.has_loaded_file.swap(false, Ordering::SeqCst);
        if is_in_place {
            self.disk.set_aside_late("the cluster has started slots without it").await;
        }
        is_in_place
    }

    async fn set_aside_copies(&self) -> Result<(), StorageError> {
        let _one_at_a_time = self.disk.snapshot_lock.acquire().await;
        // The data of a node that was suspended is older than its file.
        let mut clock = 0;
        self.cluster_state
            .store()
            .each_header(|_, header| clock = clock.max(header.newest_clock()));
        let taken_at = hlc::wall_of(clock).min(self.clock.wall());
        let head = SnapshotHead { node: self.me, taken_at, clock };
        let begin = self.disk.files.run(move |storage| {
            let name = next_unused_name(storage)?;
            SnapshotWriter::begin_named(storage, &name, head)
                .map(|it| (it, storage.describe(&name)))
        });
        let (writer, file) = begin.await?;
        let (writer, keys) = self.write_slots(writer, ClusterState::set_aside_piece, true).await?;
        self.disk.files.run(|_| writer.commit_durably()).await?;
        log::warn!(file, keys, "copies are set aside: the cluster has continued without them");
        self.disk.recount().await
    }
}
