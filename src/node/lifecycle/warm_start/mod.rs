//! The warm restart: a node loads its snapshot file, so that its peers send only the changes since
//! that snapshot.
//!
//! `cluster::failover::roles::snapshot_seal` says which of its copies are current. A file that is
//! not loaded completely is *set aside*, that is, renamed (see `disk`), before the node may write a
//! new one. A used file is removed once the node serves. If a user has asked for snapshots it
//! stays, because after a power cut it is the last saved state.

mod load;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{MemberState, Phase};
use chickadee_cluster::{Loaded, SnapshotId};
use chickadee_system::runtime::tasks::Executor;

use self::load::LoadResult;
use super::work_timeout::WorkTimeout;
use crate::NodeState;
use crate::limits::STALL_TIMEOUT;
use crate::persist::SnapshotReader;

/// How often unused files are counted again while there are any.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(2);

/// How often the load is checked for progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const REASON_FULL: &str = "the memory is full, and the other nodes have the remaining keys";

impl NodeState {
    /// Starts the task that loads the snapshot file. Must be called before this node joins, so that
    /// no peer concludes that this node has no data.
    pub(crate) fn begin_warm_start(self: &Arc<Self>, control: &Executor) {
        let disk = &self.snapshots.disk;
        let loads = self.config.snapshot.enabled && disk.had_snapshot;
        if loads {
            self.cluster_state.note_loading(false);
        }
        let has_crashed = self.cluster_state.has_held_keys() && !(loads && disk.was_orderly);
        self.cluster_state.set_crashed(has_crashed);
        self.cluster_state
            .set_keeps_snapshots(self.config.snapshot.enabled && self.snapshots.are_kept());
        self.review_flush_log(disk.had_snapshot);
        let node = Arc::clone(self);
        let mut stop = self.tasks.stop_signal();
        self.tasks.spawn_on(control, "snapshot", async move {
            let work = async {
                node.node_file.hold_ended().await;
                if loads {
                    node.restore_snapshot().await;
                } else if node.snapshots.disk.had_snapshot {
                    // A later start must not mistake the file for the state of this run.
                    node.snapshots.disk.set_aside_superseded("snapshots are switched off").await;
                }
                node.retire_snapshot().await;
                node.review_flush_log(false);
                node.watch_unused().await;
            };
            stop.until(work).await;
        });
    }

    /// Has flushes logged while a crash would leave a snapshot in place. `has_old_file` says
    /// whether that of the start is still there.
    fn review_flush_log(&self, has_old_file: bool) {
        let is_requested = self.cluster_state.snapshot_requests().is_pending();
        let is_needed = has_old_file || is_requested || self.snapshots.are_kept();
        self.cluster_state.flush_log().set_needed(self.config.snapshot.enabled && is_needed);
    }

    /// Loads the snapshot, or sets it aside. Loading skips expired entries, which needs a correct
    /// clock, so it first waits until this node's clock was compared with those of the peers.
    async fn restore_snapshot(&self) {
        self.cluster_state.clock_is_set().await;
        let loading = async { Some(self.load_snapshot(self.open_snapshot().await?).await) };
        let (file, is_given_up) = tokio::select! {
        biased;
        file = loading => (file, false),
        () = self.await_needless_stall() => (None, true),
        };
        let is_whole = file.is_some_and(|(_, is_whole)| is_whole);
        if !is_whole {
            self.cluster_state.set_crashed(true);
        }
        self.cluster_state.finish_load(file.map(|(id, _)| id), is_whole);
        if is_given_up {
            let _one_at_a_time = self.snapshots.disk.snapshot_lock.acquire().await;
            self.snapshots.disk.set_aside_late("reading it has stalled").await;
        }
    }

    /// Reports the progress of the load. Returns once it has stalled, and either no slot needs it,
    /// or it has done so for `cluster.restart_wait`.
    async fn await_needless_stall(&self) {
        let mut timeout = WorkTimeout::new(None, STALL_TIMEOUT, self.clock.now());
        loop {
            let is_stalled =
                timeout.has_expired(Some(self.activities.file_bytes()), self.clock.now());
            self.cluster_state.note_loading(is_stalled);
            let is_over = timeout.stalled_for() >= self.config.cluster.restart_wait
                || self.cluster_state.do_others_serve_all();
            // A node that stops keeps its file for the next start.
            if is_stalled && is_over && !self.shutdown.has_begun() {
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until this node serves without the loaded file, and removes that unless it is kept.
    async fn retire_snapshot(&self) {
        let state = &self.cluster_state;
        let mut rounds = state.completed_rounds();
        let is_used = || {
            let view = state.view();
            view.phase == Phase::Active && view.roster.id.exists() && !state.is_recovering()
        };
        while !is_used() && rounds.changed().await.is_ok() {}
        let disk = &self.snapshots.disk;
        let _one_at_a_time = disk.snapshot_lock.acquire().await;
        disk.remove_old_marks().await;
        if self.snapshots.are_kept() {
            state.log_missed_flushes();
        } else if !self.shutdown.has_begun()
            && self.snapshots.has_loaded_file.swap(false, Ordering::SeqCst)
        {
            disk.discard().await;
        }
    }

    /// Opens the snapshot file, or sets it aside if this node cannot read it.
    async fn open_snapshot(&self) -> Option<SnapshotReader> {
        let reason = match self.files.run(SnapshotReader::open).await {
            Ok(None) => return None,
            Ok(Some(reader)) if reader.head.node == self.me => return Some(reader),
            Ok(Some(reader)) => format!("it belongs to node {}", reader.head.node),
            Err(error) => error.to_string(),
        };
        self.snapshots.disk.set_aside_unused(&reason).await;
        None
    }

    /// Loads the intact parts of the file. Returns its id, and whether that was all.
    async fn load_snapshot(&self, reader: SnapshotReader) -> (SnapshotId, bool) {
        let (head, began) = (reader.head, self.clock.now());
        let LoadResult { records, fault, is_out_of_memory } = self.load_pieces(reader).await;
        let (Loaded { keys, expired, unknown }, now) = (records, self.clock.now());
        log::info!(keys, expired, unknown, took = ?now.saturating_since(began), "snapshot loaded");
        let disk = &self.snapshots.disk;
        // New writes arrive during the load, so this is usual in the restart of a full node.
        let is_superseded = is_out_of_memory && self.do_all_others_serve();
        let is_kept = self.snapshots.are_kept() && (fault.is_none() || is_superseded);
        if is_kept {
            self.snapshots.show(head);
        }
        match &fault {
            None => {}
            Some(_) if is_kept => {
                log::warn!(reason = REASON_FULL, "snapshot is kept, but was not used");
            }
            Some(_) if is_superseded => disk.set_aside_superseded(REASON_FULL).await,
            Some(reason) => disk.set_aside_unused(reason).await,
        }
        self.cluster_state.flush_log().note_snapshot(head.clock);
        self.snapshots.has_loaded_file.store(fault.is_none(), Ordering::SeqCst);
        (SnapshotId { taken_at: head.taken_at, clock: head.clock }, fault.is_none())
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
