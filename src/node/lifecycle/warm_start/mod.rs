//! The warm restart: a node loads its snapshot file, so that its peers send only the changes since
//! that snapshot.
//!
//! `cluster::failover::roles::restart` decides whether the file is used. One that is not, or that
//! is not loaded completely, is *set aside*, that is, renamed (see `disk`), before the node may
//! write a new one. A used file is removed once the wait is over and its slots have two copies in
//! sync, or they have one and the cluster accepts writes. If a user has asked for snapshots it
//! stays, because after a power cut it is the last saved state.

mod load;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::types::{MemberState, Phase};
use chickadee_cluster::{Loaded, Rejection, SnapshotFacts, SnapshotLag, UNKNOWN_CLOCK};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::Executor;
use futures_util::future::join;

use self::load::LoadResult;
use super::work_timeout::WorkTimeout;
use crate::NodeState;
use crate::limits::{ACTIVATION_TIMEOUT, STALL_TIMEOUT};
use crate::persist::{SnapshotHead, SnapshotReader};

/// How often unused files are counted again while there are any.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(2);
/// How often the snapshot is reviewed while no round ends.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node with a used snapshot looks for the first write.
const WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long the node waits for its disk before it continues without a rejected snapshot.
const RENAME_TIMEOUT: Duration = Duration::from_secs(2);

const REASON_FULL: &str = "the memory is full, and the other nodes have the remaining keys";
const REASON_MINORITY: &str = "a node that was cut off serves without its last writes";

/// Returns the reason for the log.
pub(super) const fn describe(rejection: Rejection) -> &'static str {
    match rejection {
        Rejection::OtherCluster => "this node has joined another cluster",
        Rejection::Late => "the cluster has started slots without it",
        Rejection::Stalled => "reading it has stalled",
        Rejection::Bypassed => "the cluster has resumed without it, and may have accepted writes",
        Rejection::Outdated => "it is outdated, and a member may have served long after it",
    }
}

impl NodeState {
    /// Starts the task that loads the snapshot file. Must be called before this node joins, so that
    /// no peer concludes that this node has no data. `last_stop` and `last_write` come from the
    /// node file: no write of the previous run had a higher clock.
    pub(crate) fn begin_warm_start(
        self: &Arc<Self>,
        last_stop: SnapshotFacts,
        last_write: u64,
        control: &Executor,
    ) {
        if !self.startup.is_new {
            self.cluster_state.note_restart(last_write);
        }
        let loads = self.config.snapshot.enabled
            && (!self.startup.is_new || self.snapshots.disk.had_snapshot);
        if loads {
            self.cluster_state.begin_loading();
        }
        self.review_flush_log(self.snapshots.disk.had_snapshot);
        let node = Arc::clone(self);
        let mut stop = self.tasks.stop_signal();
        self.tasks.spawn_on(control, "snapshot", async move {
            let work = async {
                node.node_file.hold_ended().await;
                if loads {
                    node.restore_snapshot(last_stop, last_write).await;
                } else if node.snapshots.disk.had_snapshot {
                    // A later start must not mistake the file for the state of this run.
                    node.snapshots.disk.set_aside_superseded("snapshots are switched off").await;
                }
                node.review_flush_log(false);
                node.watch_unused().await;
            };
            tokio::select! {
                biased;
                () = stop.stopped() => {}
                _ = join(work, node.store_activation()) => {}
            }
        });
    }

    /// Has flushes logged while a crash would leave a snapshot in place. `has_old_file` says
    /// whether that of the start is still there.
    fn review_flush_log(&self, has_old_file: bool) {
        let is_requested = self.cluster_state.snapshot_requests().is_pending();
        let is_needed = has_old_file || is_requested || self.snapshots.are_kept();
        self.cluster_state.flush_log().set_needed(self.config.snapshot.enabled && is_needed);
    }

    /// Stores that this node may serve, when it is about to promote its first copy. A stalled disk
    /// delays that by [`ACTIVATION_TIMEOUT`] only, and counts as failing until the write ends.
    async fn store_activation(&self) {
        self.cluster_state.activation_requested().await;
        let mut storing = pin!(async {
            let _one_at_a_time = self.snapshots.disk.snapshot_lock.acquire().await;
            // The stop may have written a new file under the same name.
            if self.cluster_state.has_unproved_copies() && !self.shutdown.has_begun() {
                self.snapshots.disk.set_lag(SnapshotLag::Behind).await;
            }
            self.update_node_file().await;
        });
        let is_overdue = within(ACTIVATION_TIMEOUT, &mut storing).await.is_none();
        self.cluster_state.finish_activation();
        if is_overdue {
            log::warn!("slots start before the disk has a record of it: a crash may go unreported");
            self.node_file.count_failure();
            storing.await;
        }
    }

    /// Loads the snapshot and keeps its file until it is used, or sets it aside. Loading skips
    /// expired entries, which needs a correct clock, so it first waits until this node's clock was
    /// compared with those of the peers.
    async fn restore_snapshot(&self, last_stop: SnapshotFacts, last_write: u64) {
        self.cluster_state.clock_is_set().await;
        let using = async {
            let mut is_in_place = false;
            if let Some(reader) = self.open_snapshot().await {
                self.cluster_state.open_snapshot(self.facts_of(reader.head, last_stop, last_write));
                is_in_place = self.await_use(self.load_snapshot(reader).await).await;
            } else {
                self.cluster_state.loaded(0);
            }
            self.cluster_state.end_snapshot_review();
            is_in_place
        };
        tokio::select! {
            biased;
            is_in_place = using => if is_in_place { self.discard_used_snapshot().await },
            rejection = self.await_rejection() => self.give_up_snapshot(rejection).await,
        }
    }

    /// Removes a used file once it no longer stands in for a replica or an absent member.
    async fn discard_used_snapshot(&self) {
        if self.snapshots.are_kept() {
            self.cluster_state.log_missed_flushes();
        }
        let mut rounds = self.cluster_state.completed_rounds();
        while self.cluster_state.is_snapshot_only_spare() && !self.snapshots.are_kept() {
            within(WRITE_CHECK_INTERVAL, rounds.changed()).await;
        }
        let _one_at_a_time = self.snapshots.disk.snapshot_lock.acquire().await;
        // The stop may have written a new file under the same name.
        if !self.shutdown.has_begun() && !self.snapshots.are_kept() {
            self.snapshots.disk.discard().await;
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

    fn facts_of(
        &self,
        head: SnapshotHead,
        last_stop: SnapshotFacts,
        last_write: u64,
    ) -> SnapshotFacts {
        // The data may be older than the file, if kept copies were saved again.
        let clock =
            if head.clock > UNKNOWN_CLOCK { head.clock } else { hlc::reading_at(head.taken_at) };
        let mut interval = self.config.snapshot.interval;
        if self.snapshots.disk.was_requested() {
            // A node that ran no longer than this one did not go on without it, even if it has a
            // newer file or none. It must not cost this node's slots their last saved state.
            let served = hlc::wall_of(last_write).saturating_since(hlc::wall_of(clock));
            interval = interval.max(Duration::from_millis(served));
        }
        let is_provisional = self.snapshots.disk.was_provisional;
        SnapshotFacts {
            clock,
            is_kept: self.snapshots.are_kept(),
            is_provisional,
            interval,
            // A later `SAVE` replaces the file, but not the node file's record of the last stop.
            older: last_stop.older.filter(|_| last_stop.clock == clock),
            ..last_stop
        }
    }

    /// Loads the intact parts of the file. Returns whether that was all, so that it stays in place.
    async fn load_snapshot(&self, reader: SnapshotReader) -> bool {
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
        // A partial snapshot still shortens a sync, but must not be trusted as a complete copy.
        self.cluster_state.loaded(if fault.is_none() { head.clock } else { 0 });
        fault.is_none() || is_kept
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

    /// Waits until this node serves with the loaded copies, and then retires the file. Until then a
    /// crash loses none of its keys. A file whose last writes are undone is set aside at once,
    /// because a stop would replace it. Returns whether the file is used, and still in place.
    async fn await_use(&self, mut is_in_place: bool) -> bool {
        let disk = &self.snapshots.disk;
        let mut rounds = self.cluster_state.completed_rounds();
        loop {
            let is_used = self.cluster_state.is_snapshot_used();
            let one_at_a_time = disk.snapshot_lock.acquire().await;
            // The stop may have written a new file under the same name.
            if !self.shutdown.has_begun() {
                if is_in_place && self.cluster_state.is_snapshot_undone() {
                    disk.set_aside_late(REASON_MINORITY).await;
                    is_in_place = false;
                }
                let retires = is_in_place && (is_used || self.cluster_state.has_served());
                if retires {
                    disk.set_lag(SnapshotLag::Behind).await;
                }
                // A second outage must find the resumption on disk.
                self.update_node_file().await;
                let is_obsolete = self.cluster_state.is_snapshot_overtaken();
                if retires && is_obsolete && !self.snapshots.are_kept() {
                    // No user has accepted that a crash brings deleted keys back.
                    disk.discard().await;
                    is_in_place = false;
                }
            }
            drop(one_at_a_time);
            if is_used || rounds.changed().await.is_err() {
                return is_used && is_in_place;
            }
        }
    }

    /// Reviews the snapshot after each round, until it must be set aside.
    async fn await_rejection(&self) -> Rejection {
        let mut rounds = self.cluster_state.completed_rounds();
        let mut timeout = WorkTimeout::new(None, STALL_TIMEOUT, self.clock.now());
        loop {
            let has_stalled =
                timeout.has_expired(Some(self.activities.file_bytes()), self.clock.now());
            // A node that stops keeps its file for the next start.
            let counts = has_stalled && !self.shutdown.has_begun();
            let stall = if counts { timeout.stalled_for() } else { Duration::ZERO };
            if let Some(rejection) = self.cluster_state.review_snapshot(stall) {
                return rejection;
            }
            within(REVIEW_INTERVAL, rounds.changed()).await;
        }
    }

    /// Renames the file and then drops its copies, so that a crash in between loses neither. A
    /// stalled disk must not keep the cluster waiting, though.
    async fn give_up_snapshot(&self, rejection: Rejection) {
        let mut renaming = pin!(async {
            let _one_at_a_time = self.snapshots.disk.snapshot_lock.acquire().await;
            self.snapshots.disk.set_aside_late(describe(rejection)).await;
        });
        let is_renamed = within(RENAME_TIMEOUT, &mut renaming).await.is_some();
        self.cluster_state.give_up_snapshot();
        if !is_renamed {
            log::warn!(reason = describe(rejection), "snapshot is not used, and the disk is slow");
            renaming.await;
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
