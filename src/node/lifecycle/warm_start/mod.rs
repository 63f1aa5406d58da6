//! The warm restart: a node loads its snapshot file, so that its peers send only the changes since
//! that snapshot.
//!
//! A file that is not loaded completely is *set aside*, that is, renamed (see `disk`), before the
//! node may write a new one. The renamed file is *superseded* if the cluster has a newer state.
//! Otherwise it is *unused*, and stays until an operator removes it. The cluster layer decides
//! whether to use an outdated file, one whose data is at least as old as `tombstone_grace`
//! (`cluster::recovery::outdated`), and whether a file is late (`cluster::roles::late_members`).
//!
//! If a user has asked for snapshots, the file stays in place, even if it is superseded: after a
//! power cut it is the last saved state. Each start judges it again, and loads it as out of sync.
//!
//! The file `served-since-snapshot` in `node.data_dir` marks a snapshot that may lack writes. That
//! of an orderly stop may lack them too, if other nodes served on and one of them has crashed or
//! stays away.

mod load;

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::types::{MemberState, Phase};
use chickadee_cluster::{Loaded, OutdatedSnapshot, SnapshotFate, SnapshotLag, UNKNOWN_CLOCK};
use chickadee_system::runtime::tasks::Executor;

use self::load::LoadResult;
use crate::NodeState;
use crate::persist::{SnapshotHead, SnapshotReader};

/// How often unused files are counted again while there are any.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(2);

const REASON_LATE: &str = "the cluster has started slots without it";
const REASON_SUPERSEDED: &str = "it is outdated, and the cluster has served since";
const REASON_FULL: &str = "the memory is full, and the other nodes have the remaining keys";
const REASON_UNPROVED: &str =
    "it is outdated, and a former member that may have served since is missing or has no snapshot";

impl NodeState {
    /// Starts the task that loads the snapshot file. Must be called before this node joins, so that
    /// no peer concludes that this node has no data. `last_write` comes from the node file: no
    /// write of the previous run had a higher clock.
    pub(crate) fn begin_warm_start(self: &Arc<Self>, last_write: u64, control: &Executor) {
        if !self.startup.is_new {
            self.cluster_state.note_restart(last_write);
        }
        let loads = self.config.snapshot.enabled
            && (!self.startup.is_new || self.snapshots.disk.had_snapshot);
        if loads {
            self.cluster_state.begin_loading();
        }
        let node = Arc::clone(self);
        let mut stop = self.tasks.stop_signal();
        self.tasks.spawn_on(control, "snapshot", async move {
            let work = async {
                node.node_file.hold_ended().await;
                if loads {
                    node.load_snapshot(last_write).await;
                } else if node.snapshots.disk.had_snapshot {
                    // A later start must not mistake the file for the state of this run.
                    node.snapshots.disk.set_aside_superseded("snapshots are switched off").await;
                }
                node.watch_unused().await;
            };
            tokio::select! {
                biased;
                () = stop.stopped() => {}
                () = work => {}
            }
        });
    }

    /// Loads the intact parts of the snapshot file, and notifies the cluster layer. Loading skips
    /// expired entries, which needs a correct clock, so it first waits until this node's clock was
    /// compared with those of the peers.
    async fn load_snapshot(&self, last_write: u64) {
        self.cluster_state.clock_is_set().await;
        match self.files.run(SnapshotReader::open).await {
            Ok(None) => {}
            Ok(Some(reader)) if reader.head.node == self.me => {
                self.cluster_state.review_snapshot(Some(reader.head.clock));
                self.load_own(reader, last_write).await;
                return self.cluster_state.review_snapshot(None);
            }
            Ok(Some(reader)) => {
                let reason = format!("it belongs to node {}", reader.head.node);
                self.snapshots.disk.set_aside_unused(&reason).await;
            }
            Err(error) => self.snapshots.disk.set_aside_unused(&error.to_string()).await,
        }
        self.cluster_state.loaded(0);
    }

    async fn load_own(&self, reader: SnapshotReader, last_write: u64) {
        let head = reader.head;
        self.cluster_state.note_snapshot_lag(self.snapshots.disk.lag());
        if self.snapshots.disk.was_provisional {
            self.cluster_state.note_snapshot_provisional();
        }
        if self.cluster_state.is_snapshot_late() {
            return self.give_up_late_snapshot().await;
        }
        let began = self.clock.now();
        let outdated = self.as_outdated(head, last_write);
        if let Some(snapshot) = outdated {
            if self.cluster_state.judge_outdated(snapshot) == Some(SnapshotFate::Superseded) {
                self.skip_superseded(head, REASON_SUPERSEDED).await;
                return self.cluster_state.loaded(0);
            }
            self.cluster_state.begin_loading_outdated();
        }
        let LoadResult { records, fault, is_out_of_memory } = self.load_pieces(reader).await;
        let (Loaded { keys, expired, unknown }, now) = (records, self.clock.now());
        log::info!(keys, expired, unknown, took = ?now.saturating_since(began), "snapshot loaded");
        // New writes arrive during the load, so this is usual in the restart of a full node.
        if is_out_of_memory && self.do_all_others_serve() {
            self.skip_superseded(head, REASON_FULL).await;
        } else if let Some(reason) = &fault {
            self.snapshots.disk.set_aside_unused(reason).await;
        }
        // A partial snapshot still shortens a sync, but must not be trusted as a complete copy.
        self.cluster_state.loaded(if fault.is_none() { head.clock } else { 0 });
        let mut fate = SnapshotFate::Usable;
        if let Some(snapshot) = outdated {
            // An empty snapshot cannot resurrect deleted keys.
            if keys > 0 {
                log::info!("snapshot is outdated: waiting for the former members' state");
                fate = self.cluster_state.await_fate(snapshot).await;
            }
            if self.cluster_state.is_snapshot_late() {
                return self.give_up_late_snapshot().await;
            }
            match fate {
                SnapshotFate::Usable => log::info!("outdated snapshot is used"),
                _ if fault.is_some() => log::warn!("outdated snapshot is not used"),
                SnapshotFate::Superseded => self.skip_superseded(head, REASON_SUPERSEDED).await,
                SnapshotFate::Unproved => {
                    self.snapshots.disk.set_aside_unused(REASON_UNPROVED).await;
                }
            }
            self.cluster_state.settle_outdated(fate);
        }
        if fate == SnapshotFate::Usable {
            self.await_use(head, fault.is_none()).await;
        }
    }

    /// Returns whether the slots have further copies, and all other nodes on the ring are active.
    fn do_all_others_serve(&self) -> bool {
        let table = self.members.table();
        let mut others = table
            .members
            .iter()
            .filter(|it| it.identity.node != self.me && it.is_placed())
            .peekable();
        table.facts.replicas > 1
            && others.peek().is_some()
            && others.all(|it| it.state == MemberState::Alive && it.identity.phase == Phase::Active)
    }

    /// Waits until this node serves with the loaded copies, or they turn out to be late. The file
    /// stays until then, so that a crash during the wait for other members loses nothing.
    async fn await_use(&self, head: SnapshotHead, is_in_place: bool) {
        if is_in_place && self.snapshots.are_kept() {
            self.snapshots.show(head);
        }
        let mut rounds = self.cluster_state.completed_rounds();
        while self.cluster_state.view().phase != Phase::Active || self.cluster_state.own_held() == 0
        {
            if self.cluster_state.is_snapshot_late() {
                return self.give_up_late_snapshot().await;
            }
            if rounds.changed().await.is_err() {
                return;
            }
        }
        if is_in_place {
            self.retire_snapshot().await;
        }
    }

    async fn give_up_late_snapshot(&self) {
        let _one_at_a_time = self.snapshots.disk.snapshot_lock.acquire().await;
        self.snapshots.disk.set_aside_late(REASON_LATE).await;
        self.cluster_state.settle_outdated(SnapshotFate::Unproved);
    }

    async fn skip_superseded(&self, head: SnapshotHead, reason: &str) {
        if self.snapshots.are_kept() {
            self.snapshots.show(head);
            log::warn!(reason, "snapshot is kept, but was not used");
            let _one_at_a_time = self.snapshots.disk.snapshot_lock.acquire().await;
            self.snapshots.disk.set_lag(SnapshotLag::Behind).await;
        } else {
            self.snapshots.disk.set_aside_superseded(reason).await;
        }
    }

    /// Returns what the cluster layer needs to judge an outdated snapshot; `None` if the snapshot
    /// is not outdated. It is outdated if its data is at least `tombstone_grace` old, because the
    /// tombstones of later deletions may already have been removed. A snapshot whose time is at
    /// least `tombstone_grace` in the future is outdated too, because this node's clock is wrong
    /// now or was wrong then.
    fn as_outdated(&self, head: SnapshotHead, last_write: u64) -> Option<OutdatedSnapshot> {
        // Prefer the data's clock to the time at which the file was written. The data may be older:
        // copies from an earlier snapshot may have been saved again while still unconfirmed.
        let clock = Some(head.clock).filter(|clock| *clock > UNKNOWN_CLOCK);
        let taken_at = clock.map_or(head.taken_at, hlc::wall_of);
        let age = Duration::from_millis(self.clock.wall().0.abs_diff(taken_at.0));
        let is_outdated = age >= self.members.table().facts.tombstone_grace;
        let clock = hlc::reading_at(taken_at);
        let mut interval = self.config.snapshot.interval;
        if self.snapshots.disk.was_requested() {
            // A node that ran no longer than this one did not go on without it, even if it has a
            // newer file or none. It must not cost this node's slots their last saved state.
            let served = hlc::wall_of(last_write).saturating_since(taken_at);
            interval = interval.max(Duration::from_millis(served));
        }
        is_outdated.then_some(OutdatedSnapshot { clock, interval })
    }

    /// Removes the file once this node is active: after a crash, the file would resurrect keys that
    /// were deleted since it was written, and no user has accepted that by asking for snapshots. It
    /// stays if a `SAVE` or the stop may have written a new snapshot under the same name meanwhile.
    async fn retire_snapshot(&self) {
        let _one_at_a_time = self.snapshots.disk.snapshot_lock.acquire().await;
        if self.shutdown.has_begun() {
            return;
        }
        if self.snapshots.are_kept() {
            self.snapshots.disk.set_lag(SnapshotLag::Behind).await;
        } else {
            self.snapshots.disk.discard().await;
        }
    }

    /// Recounts the unused files periodically while there are any.
    async fn watch_unused(&self) {
        loop {
            while self.snapshots.disk.unused() == 0 {
                self.snapshots.disk.counted.notified().await;
            }
            tokio::time::sleep(RECOUNT_INTERVAL).await;
            if let Err(error) = self.snapshots.disk.recount().await {
                return log::warn!(%error, "unused snapshot files cannot be counted");
            }
        }
    }
}

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests;
