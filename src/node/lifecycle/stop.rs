//! The shutdown sequence.
//!
//! The node reports that it is not ready, stops accepting clients, and asks the clients that listen
//! for such notifications to move to another node. It hands its slots over, redirects the active
//! cluster clients, announces its departure, and answers the remaining requests. If it is pausing,
//! it then refuses further writes, and writes the snapshot. At last it makes sure that the others
//! keep their quorum, and closes its connections.
//!
//! The handover and the snapshot take as long as the data needs. They time out after
//! `STALL_TIMEOUT` without progress, unless the operator has set a total time instead.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, MemberState, Phase, SlotSet};
use chickadee_cluster::limits::RESIGN_WAIT;
use chickadee_cluster::{Forecast, Port};
use chickadee_system::config::StopPolicy;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{BoxFuture, Executor, Latch, lock};
use thiserror::Error;

use super::ports::if_open;
use super::work_timeout::WorkTimeout;
use crate::admin::status::ActivityKind;
use crate::limits::STALL_TIMEOUT;
use crate::persist::writers::snapshots::SnapshotError;
use crate::{Node, NodeState};
use chickadee_server::MovingTarget;

/// How often a stopping node checks its progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long clients get to reconnect elsewhere after they were asked to.
const MOVING_GRACE: Duration = Duration::from_secs(1);
/// How long cluster clients are redirected after the handover, at most.
const REDIRECT_GRACE: Duration = Duration::from_secs(3);
/// How long a cluster client counts as active after a request.
const CLIENT_ACTIVITY: Duration = Duration::from_secs(2);
/// How long a stopping node waits for current slot reports.
const REPORT_GRACE: Duration = Duration::from_secs(2);
/// How long a pausing node waits for an exchange with its peers.
const ANNOUNCEMENT_GRACE: Duration = Duration::from_millis(500);
/// How long a stopping node waits for the disk to store a recent loss.
const LOSSES_GRACE: Duration = Duration::from_secs(2);
/// How long a stopping node tries to leave the others a quorum.
const VOTE_GRACE: Duration = Duration::from_secs(15);

/// How long tasks get to finish.
const TASK_GRACE: Duration = Duration::from_secs(2);

/// The error of a node that has paused but could not write its snapshot.
///
/// The node cannot tell whether keys are lost, even if it had no role left to hand over: a node
/// that has fenced itself has no roles, but may still hold the last copies of some slots.
#[derive(Debug, Error)]
#[error("the node stopped without a snapshot: {cause}. Keys that no other node has may be lost")]
pub struct PauseError {
    cause: String,
}

impl Node {
    /// Leaves the cluster permanently and stops. Handing the data over continues while it makes
    /// progress, or for `cluster.leave_timeout` if that is set.
    ///
    /// Returns the number of slots that were not handed over: those of which this node was still
    /// the primary or had an in-sync copy. Other nodes may have copies of them too.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Once polled, the stop continues for as long as the `Node`
    /// exists, and a further call waits for its end.
    pub async fn leave(&self) -> usize {
        let left = self.run_to_end(Box::pin(Arc::clone(&self.inner).leave(None))).await;
        left.unwrap_or_else(|| self.inner.cluster_state.own_held())
    }

    /// Stops the node for a restart. It hands its primary roles over, writes its snapshot, and
    /// keeps its position on the ring. If the snapshot fails, the node logs an error and stops
    /// anyway.
    ///
    /// If `cluster.on_stop` is `leave`, the node leaves instead, if other nodes have room for its
    /// slots and take them.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Once polled, the stop continues for as long as the `Node`
    /// exists, and a further call waits for its end.
    pub async fn shutdown(&self) {
        let _failure_is_logged = self.stop().await;
    }

    /// Like [`Node::shutdown`], but fails if the node stopped without its snapshot.
    #[doc(hidden)]
    pub async fn stop(&self) -> Result<(), PauseError> {
        let node = Arc::clone(&self.inner);
        let stopped = self.run_to_end(Box::pin(async move { node.stop().await })).await;
        stopped
            .unwrap_or_else(|| Err(PauseError { cause: "BUG: the stop has panicked".to_owned() }))
    }

    /// Runs a stop on the control thread, where it outlives its caller and cannot race with another
    /// stop. Returns `None` if it has panicked.
    async fn run_to_end<T: Send + 'static>(&self, stop: BoxFuture<'static, T>) -> Option<T> {
        match &self.inner.control_thread {
            Executor::Caller => Some(stop.await),
            there @ Executor::Thread(_) => there.run("stop", stop).await,
        }
    }
}

/// Returns whether redis-py finds a node when `MOVING` sends it from `own` to `other`. It takes
/// only the host of that address, and keeps its port.
fn shares_host_or_port(other: SocketAddr, own: SocketAddr) -> bool {
    other.port() == own.port() || other.ip() == own.ip()
}

impl NodeState {
    /// Pauses or leaves, as `cluster.on_stop` says.
    ///
    /// The node stops even if its snapshot fails. Only the call that began the stop gets the error.
    pub(crate) async fn stop(&self) -> Result<(), PauseError> {
        if self.shutdown.has_begun() {
            self.shutdown.wait_for_end().await;
            return Ok(());
        }
        self.shutdown.begun.open();
        self.listeners.client.stop();
        self.send_clients_away().await;
        // The ring would give a paused node slots, and the others would drop their copies of them.
        let stays_off_ring = self.is_dispensable_joiner().await;
        let leaves = self.config.cluster.on_stop == StopPolicy::Leave
            && !stays_off_ring
            && !self.address_watch.is_outdated()
            && !self.try_to_keep_place().await
            && self.try_to_drain().await;
        let stopped = if leaves {
            self.depart().await;
            Ok(())
        } else {
            self.pause(if stays_off_ring { Phase::Leaving } else { Phase::Paused }).await
        };
        self.end().await;
        stopped
    }

    /// Returns whether this node has never been active, and other nodes have all its copies.
    async fn is_dispensable_joiner(&self) -> bool {
        let is_joining = || {
            let table = self.members.table();
            table.get(self.me).is_some_and(|own| own.identity.phase == Phase::Joining)
        };
        if is_joining() && self.cluster_state.own_held() > 0 {
            // The source of a copy may have crashed since its last report.
            within(REPORT_GRACE, self.cluster_state.refresh_reports()).await;
        }
        is_joining() && !self.cluster_state.has_last_copies()
    }

    /// Begins a pause if the others lack room for this node's copies. Returns whether they serve
    /// all its slots then. If not, it must still leave, because its snapshot may never be loaded.
    async fn try_to_keep_place(&self) -> bool {
        if !self.has_successors() || !self.should_keep_place().await {
            return false;
        }
        log::info!("not leaving: the other nodes lack room for this node's copies");
        let had = Mutex::new(self.cluster_state.primary_slots());
        self.members.set_phase(Phase::Paused).await;
        self.wait_for_new_primaries(&had, Phase::Paused).await;
        self.cluster_state.unclaimed(&lock(&had)) == (0, 0)
    }

    /// Hands all data over, if possible. Returns whether the node can leave without losing keys.
    async fn try_to_drain(&self) -> bool {
        if !self.has_successors() || self.cluster_state.is_recovering() {
            log::info!("not leaving: this node may have the only copy of some slots");
            return false;
        }
        log::info!("leaving: handing over slots");
        let held = self.hand_everything_over(None, || false).await;
        if held == 0 {
            return true;
        }
        log::warn!(slots = held, "copies were not handed over");
        // A slow or dead replica keeps this node from dropping its copies. The primaries can
        // restore those without this node.
        let deadline = self.clock.now() + REPORT_GRACE;
        let unserved = self
            .wait_until(deadline, |inner| {
                let unserved = inner.cluster_state.held_without_other_primary();
                (unserved == 0 || !inner.has_successors(), unserved)
            })
            .await;
        unserved == 0 && self.has_successors()
    }

    /// Hands the primary roles over to the next in-sync replicas, writes the snapshot and stops the
    /// tasks. The node keeps its position on the ring, or announces that it has left if
    /// `phase` is `Leaving`.
    async fn pause(&self, phase: Phase) -> Result<(), PauseError> {
        log::info!("pausing: handing over slots");
        let timeout = self.total_timeout();
        let began = self.clock.now();
        let had = Mutex::new(self.cluster_state.primary_slots());
        self.members.set_phase(phase).await;
        let mut rounds = self.cluster_state.completed_rounds();
        let awaited = self.wait_for_new_primaries(&had, phase).await;
        self.control.end_event_log().await;
        let (_, stranded) = self.cluster_state.unclaimed(&lock(&had));
        if self.is_cluster_stopping() {
            log::info!("no other node keeps running: the cluster stops");
        } else if awaited + stranded > 0 {
            log::warn!(
                slots = awaited + stranded,
                "slots could not be handed over: they have no primary until one of their nodes returns"
            );
        }
        // Slots that were not handed over survive only in the snapshot, so writing it gets a
        // timeout of its own. The wait for clients and their scripts does not count in either case.
        let slots = awaited + stranded;
        let left = if slots == 0 { self.remainder(timeout, began) } else { timeout };
        self.close_standalone_clients().await;
        self.redirect_cluster_clients().await;
        self.close_clients().await;
        self.resign().await;
        self.store_losses().await;
        let saved = self.save_final_snapshot(slots, left).await;
        self.give_up_vote().await;
        if phase == Phase::Leaving {
            self.members.leave().await;
        } else if self.has_successors() {
            // A node without roles could end before its announcement has arrived.
            within(ANNOUNCEMENT_GRACE, rounds.changed()).await;
        }
        self.stop_tasks().await;
        saved
    }

    /// Waits until other nodes have the roles that they can take. `had` collects the roles of this
    /// node. Returns how many are still awaited at the timeout.
    async fn wait_for_new_primaries(&self, had: &Mutex<SlotSet>, phase: Phase) -> usize {
        // Wait until the new primaries report their roles: the response to a handover may still be
        // in flight.
        self.wait_for_handover(self.total_timeout(), |inner| {
            // A role that this node requested earlier may still arrive, and must be handed over
            // too.
            let expects_none = !inner.cluster_state.is_asking();
            let mut had = lock(had);
            had.union_with(&inner.cluster_state.primary_slots());
            let (awaited, _) = inner.cluster_state.unclaimed(&had);
            // With one copy per slot, the next primaries are custodians, which are chosen only
            // once the view shows this node as paused.
            let is_paused = inner.cluster_state.view().phase == phase;
            (expects_none && awaited == 0 && is_paused, awaited)
        })
        .await
    }

    /// Drops the roles that were not handed over, and refuses further writes. If the whole cluster
    /// stops, it first waits for the last writes of the others, which would strike this node.
    async fn resign(&self) {
        let state = &self.cluster_state;
        state.resign();
        let deadline = self.clock.now() + RESIGN_WAIT;
        self.wait_until(deadline, |_| (!state.awaits_resignations(), 0)).await;
        state.refuse_writes();
    }

    /// Stores the recent losses, including those since the last observation.
    async fn store_losses(&self) {
        self.observe_cluster();
        let file = self.cluster_state.roster_store();
        if file.losses().iter().any(Option::is_some) && !file.stored(LOSSES_GRACE).await {
            log::warn!("a recent loss was not stored in time: the next start may not report it");
        }
    }

    /// Changes the voters, if the nodes that keep running would otherwise lack a quorum.
    async fn give_up_vote(&self) {
        let is_needed =
            !self.running_weights().is_empty() && self.cluster_state.view().table.formed;
        if is_needed && within(VOTE_GRACE, self.cluster_state.give_up_vote()).await.is_none() {
            log::warn!("the voters were not changed in time: the other nodes may lack a quorum");
        }
    }

    /// Writes the snapshot of a pausing node that could not hand over `slots` slots.
    async fn save_final_snapshot(
        &self,
        slots: usize,
        left: Option<Duration>,
    ) -> Result<(), PauseError> {
        if self.cluster_state.is_loading() {
            // The load may be what blocks the disk.
            log::info!("snapshot not written: the existing file was not loaded yet");
            return Ok(());
        }
        let saved = async {
            // The snapshot comes first, so that a slow disk does not make its clock later.
            let saved = self.snapshots.save().await;
            // The next start needs the ring even without a snapshot.
            self.update_node_file().await;
            saved
        };
        let cause = match self.wait_for_disk(left, saved).await {
            Some(
                Ok(())
                | Err(SnapshotError::Disabled | SnapshotError::OnHold | SnapshotError::NotLoaded),
            ) => return Ok(()),
            Some(Err(error)) => error.to_string(),
            None => {
                log::error!(slots, "snapshot was not written in time");
                match left {
                    Some(_) => {
                        "writing it took longer than cluster.leave_timeout allows".to_owned()
                    }
                    None => format!("writing it made no progress for {STALL_TIMEOUT:?}"),
                }
            }
        };
        Err(PauseError { cause })
    }

    /// Hands all data over, leaves the cluster permanently, and stops. Returns the number of slots
    /// that were not handed over: those of which this node was still the primary or had an in-sync
    /// copy.
    pub(crate) async fn leave(self: Arc<Self>, timeout: Option<Duration>) -> usize {
        let held = self.withdraw(timeout).await;
        self.end().await;
        held
    }

    /// Performs all steps of [`Self::leave`] except the final [`Self::end`].
    pub(crate) async fn withdraw(&self, timeout: Option<Duration>) -> usize {
        if self.shutdown.has_begun() {
            self.shutdown.wait_for_end().await;
            return self.shutdown.abandoned_slots.load(Ordering::Relaxed);
        }
        self.shutdown.begun.open();
        log::info!("leaving: handing over slots");
        self.listeners.client.stop();
        self.send_clients_away().await;
        let held = self.hand_everything_over(timeout, || false).await;
        if held > 0 {
            log::warn!(slots = held, "slots were not handed over in time");
        }
        self.shutdown.abandoned_slots.store(held, Ordering::Relaxed);
        self.depart().await;
        held
    }

    /// Closes the clients, announces that the node has left, and stops the tasks.
    async fn depart(&self) {
        self.control.end_event_log().await;
        self.close_standalone_clients().await;
        self.redirect_cluster_clients().await;
        self.close_clients().await;
        self.cluster_state.refuse_writes();
        self.give_up_vote().await;
        self.members.leave().await;
        self.stop_tasks().await;
    }

    /// Runs `withdraw` if all data can be handed over before the timeout or a cancellation.
    /// Otherwise the node stays a member and keeps serving; the error says why.
    pub(crate) async fn withdraw_or_stay(
        &self,
        timeout: Option<Duration>,
    ) -> Result<usize, String> {
        const FORCE: &str = "`chickadee leave --force` leaves anyway and loses their keys";
        if self.shutdown.has_begun() {
            return Err("the node is stopping already".to_owned());
        }
        if self.cluster_state.is_recovering() {
            return Err(format!(
                "the node stays: its snapshot may have slots that no other node has; {FORCE}"
            ));
        }
        if !self.has_successors() {
            return match self.cluster_state.store().totals(self.clock.wall()).keys {
                0 => Ok(self.withdraw(timeout).await),
                _ => Err(format!("the node stays: no other node can take its slots; {FORCE}")),
            };
        }
        let cancellation = {
            let mut current = lock(&self.shutdown.leave_cancellation);
            if current.is_some() {
                return Err("the node is leaving already".to_owned());
            }
            current.insert(Latch::new()).clone()
        };
        log::info!("leaving: handing over slots");
        let abort = || self.shutdown.has_begun() || cancellation.is_open();
        let held = self.hand_everything_over(timeout, abort).await;
        if self.shutdown.has_begun() {
            return Err("the node was stopped before it had left".to_owned());
        }
        if held == 0 {
            return Ok(self.withdraw(timeout).await);
        }
        // The node may already have dropped some of its copies. In the phase `Returning` it syncs
        // them again, and then becomes active.
        self.members.set_phase(Phase::Returning).await;
        *lock(&self.shutdown.leave_cancellation) = None;
        if cancellation.is_open() {
            log::info!("leave cancelled: this node stays");
            return Err("the node stays: the leave was cancelled".to_owned());
        }
        log::warn!(slots = held, "slots were not handed over in time: this node stays");
        let advice = match timeout.or_else(|| self.total_timeout()) {
            _ if self.cluster_state.restart_wait().is_some() => {
                "The cluster waits for the absent members that `chickadee status` names: start \
                 them, or end the wait with `chickadee form`"
            }
            Some(_) => "Try a longer --timeout",
            None => {
                "The handover has stalled, as it does while another node is down: see `chickadee \
                 status`"
            }
        };
        Err(format!("the node stays: {held} slots were not handed over in time. {advice}; {FORCE}"))
    }

    /// Cancels the leave of [`Self::withdraw_or_stay`], and waits until the node is sure to stay.
    pub(crate) async fn cancel_leave(&self) -> Result<(), String> {
        let cancellation = || lock(&self.shutdown.leave_cancellation).clone();
        let was_leaving = cancellation().inspect(Latch::open).is_some();
        while !self.shutdown.has_begun() {
            if cancellation().is_none_or(|latch| !latch.is_open()) {
                return if was_leaving {
                    Ok(())
                } else {
                    Err("the node is not leaving".to_owned())
                };
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Err("the node is stopping already, which cannot be cancelled".to_owned())
    }

    /// Takes the node off the ring and waits until the others have its slots, the timeout passes,
    /// no member is left to take them, or `abort` returns `true`. Returns how many slots it still
    /// holds.
    async fn hand_everything_over(
        &self,
        timeout: Option<Duration>,
        abort: impl Fn() -> bool,
    ) -> usize {
        self.members.set_phase(Phase::Leaving).await;
        self.warn_of_evictions().await;
        self.wait_for_handover(timeout.or_else(|| self.total_timeout()), |inner| {
            let held = inner.cluster_state.own_held();
            (held == 0 || !inner.has_successors() || abort(), held)
        })
        .await
    }

    /// Warns if this node's copies do not fit into the other nodes.
    async fn warn_of_evictions(&self) {
        let Forecast { short, evicted_keys, .. } = self.forecast_leave().await;
        if !short.is_empty() {
            let short = self.names_of(&short);
            log::warn!(short, evicted_keys, "the other nodes lack room for this node's copies");
        }
    }

    /// Returns `cluster.leave_timeout`, if it is set.
    fn total_timeout(&self) -> Option<Duration> {
        Some(self.config.cluster.leave_timeout).filter(|total| !total.is_zero())
    }

    /// Returns the rest of a total time that has run since `began`.
    fn remainder(&self, total: Option<Duration>, began: Instant) -> Option<Duration> {
        total.map(|total| (began + total).saturating_since(self.clock.now()))
    }

    /// Runs `work` on the data folder. Returns `None` if it times out.
    async fn wait_for_disk<T>(
        &self,
        total: Option<Duration>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut timeout = WorkTimeout::new(total, STALL_TIMEOUT, self.clock.now());
        let mut work = pin!(work);
        loop {
            let result = within(CHECK_INTERVAL, &mut work).await;
            let bytes = self.activities.file_bytes();
            if result.is_some() || timeout.has_expired(Some(bytes), self.clock.now()) {
                return result;
            }
        }
    }

    /// Polls `done` until it returns true or the handover times out. `done` also returns the number
    /// of remaining slots, and the last such number is the result.
    async fn wait_for_handover(
        &self,
        total: Option<Duration>,
        done: impl Fn(&Self) -> (bool, usize),
    ) -> usize {
        let mut timeout = self.address_watch.handover_timeout(total, self.clock.now());
        let mut meter = None;
        // Slots that come and go are no progress, so only a new minimum counts.
        let mut fewest = 0;
        loop {
            let (over, slots) = done(self);
            match &meter {
                None if slots > 0 => {
                    meter = Some(self.activities.begin(ActivityKind::HandingOver, slots as u64));
                    fewest = slots;
                }
                Some(meter) if slots < fewest => {
                    meter.add((fewest - slots) as u64);
                    self.cluster_state.steps().advance();
                    fewest = slots;
                }
                _ => {}
            }
            let steps = (slots > 0).then(|| self.cluster_state.cluster_steps());
            if over || timeout.has_expired(steps, self.clock.now()) {
                return slots;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Polls `done` until it returns true or the deadline passes. `done` also returns a count of
    /// what is still outstanding, and the last such count is the result.
    async fn wait_until(&self, deadline: Instant, done: impl Fn(&Self) -> (bool, usize)) -> usize {
        let mut last = usize::MAX;
        loop {
            let (over, count) = done(self);
            if over || self.clock.now() >= deadline {
                return count;
            }
            if count != last {
                log::debug!(left = count, "waiting for a shutdown step to finish");
                last = count;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns whether all other members, if there are any, have paused or left.
    fn is_cluster_stopping(&self) -> bool {
        let table = self.members.table();
        let mut others = table.members.iter().filter(|it| it.identity.node != self.me);
        others.all(|it| it.identity.phase == Phase::Paused || it.state == MemberState::Left)
    }

    /// Returns the weights of the other members that keep running.
    fn running_weights(&self) -> Vec<u8> {
        let view = self.cluster_state.view();
        let running =
            view.others().filter(|it| !matches!(it.identity.phase, Phase::Paused | Phase::Leaving));
        running.map(|member| member.identity.weight.get()).collect()
    }

    /// Returns whether another member could take over slots.
    fn has_successors(&self) -> bool {
        self.running_weights().iter().any(|weight| *weight > 0)
    }

    /// Asks the clients that listen for maintenance notifications or Sentinel events to move to
    /// another node.
    async fn send_clients_away(&self) {
        let buckets = self.server.unsettled_sentinel_buckets(|| self.sentinel_masters());
        if !buckets.is_empty() {
            self.confirm_masters(&self.control, &buckets).await;
            self.server.publish_sentinel_events(&self.sentinel_masters(), &buckets);
        }
        let view = self.cluster_state.view();
        let others = view.others().filter(|member| {
            member.state == MemberState::Alive
                && member.identity.phase == Phase::Active
                && member.identity.weight.get() > 0
        });
        let names = self.server.host_names();
        let targets = others.filter_map(|member| {
            let client = if_open(member.meta.as_ref()?.client)?;
            let client_tls = member.ports.client_tls;
            Some(MovingTarget {
                client: Some(client).filter(|it| shares_host_or_port(*it, self.addresses.client)),
                client_tls: client_tls.filter(|it| {
                    self.addresses.client_tls.is_some_and(|own| shares_host_or_port(*it, own))
                }),
                names: names.of(member.identity.node).clone(),
            })
        });
        self.server.clients().notify_moving(&targets.collect::<Vec<_>>());
    }

    /// Keeps the cluster port open while its clients are active, so that they get `MOVED`. Some
    /// libraries do not reload their slot map after a refused connection.
    async fn redirect_cluster_clients(&self) {
        self.wait_until(self.clock.now() + REDIRECT_GRACE, |inner| {
            let clients = inner.server.clients();
            let active = clients.count_active(Port::Cluster, inner.clock.now(), CLIENT_ACTIVITY);
            (active == 0 || !inner.has_successors(), active)
        })
        .await;
        self.listeners.cluster.stop();
    }

    /// Waits up to `MOVING_GRACE` for the clients that got a `MOVING` notification to disconnect,
    /// then closes the others on the client port. They are not served during the redirects, because
    /// Redisson can lose a blocking command when it leaves a master that still answers.
    async fn close_standalone_clients(&self) {
        let deadline = self.clock.now() + MOVING_GRACE;
        self.wait_until(deadline, |inner| {
            let moving = inner.server.clients().still_moving();
            (moving == 0, moving)
        })
        .await;
        self.server.clients().close_on(Port::Client);
    }

    /// Releases the leases of running loaders, so that no other node waits for their expiry.
    async fn release_loader_leases(&self) {
        self.loaders.closing.open();
        let deadline = self.clock.now() + self.config.client.op_timeout;
        let _the_rest_expires = self
            .wait_until(deadline, |inner| {
                let held = inner.loaders.held_leases();
                (held == 0, held)
            })
            .await;
    }

    /// Closes all clients once they have their replies. Each call of the library counts as one.
    async fn close_clients(&self) {
        self.release_loader_leases().await;
        self.calls.close();
        self.server.clients().close_all();
        // Let running transactions finish, including scripts that run here for other nodes'
        // clients.
        let deadline = self.clock.now() + self.cluster_state.transaction_timeout();
        self.wait_until(deadline, |inner| {
            let running = inner.cluster_state.running_transactions();
            (running == 0, running)
        })
        .await;
        let deadline = self.clock.now() + self.config.client.op_timeout;
        let clients = self
            .wait_until(deadline, |inner| {
                let connected = inner.server.clients().count() + inner.calls.in_flight();
                (connected == 0, connected)
            })
            .await;
        if clients > 0 {
            log::warn!(clients, "clients did not close in time: dropping their connections");
        }
        self.control.end_messages().await;
    }

    /// Closes the transport, and stops all tasks except those of admin HTTP.
    async fn stop_tasks(&self) {
        self.transport.close().await;
        self.tasks.stop_and_join(TASK_GRACE).await;
    }

    /// Stops admin HTTP once it has sent its responses, and frees the peer port and the data
    /// folder. Does nothing if the node has stopped.
    pub(crate) async fn end(&self) {
        if self.shutdown.has_ended() {
            return;
        }
        self.transport.release_port();
        self.listeners.admin.stop_and_join(TASK_GRACE).await;
        self.cluster_state.channels().close_event_streams();
        // The storage of a simulated node belongs to the simulation.
        if matches!(self.control_thread, Executor::Thread(_))
            && within(TASK_GRACE, self.files.close()).await.is_none()
        {
            log::warn!("the data folder stays locked until the disk answers");
        }
        log::info!("stopped");
        self.shutdown.ended.open();
    }
}
