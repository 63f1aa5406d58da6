//! The reconciler: runs this node's rounds one at a time. It performs the actions of a `Round`, and
//! makes no decisions itself.
//!
//! A round runs whenever one is requested, for example after a change of membership, and otherwise
//! once a second. `pacing` lowers that rate in large or overloaded clusters, and `quiet` makes
//! rounds cheaper while nothing changes.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::Answer;
use chickadee_peer::wire::message::RoundNotice;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::tasks::{BoxFuture, Stop, TaskGroup, lock};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::Reconciler;
use super::quiet::RoundScope;
use super::ring_wait::RingWait;
use super::round::{Action, ChangeRequest, Subject};
use super::round_effects::{begin_round, run_effects};
use crate::context::MemberPort;
use crate::limits::RECONCILE_INTERVAL;

/// The minimum time between rounds, so that a burst of changes causes only one.
const SETTLE: Duration = Duration::from_millis(10);

/// Runs rounds until the task group stops.
pub(crate) async fn run(
    reconciler: Arc<Reconciler>,
    members: Arc<dyn MemberPort>,
    tasks: TaskGroup,
    mut stop: Stop,
) {
    let mut pause = SETTLE;
    let mut had_quorum = true;
    let mut ring_wait = RingWait::default();
    loop {
        let is_requested = tokio::select! {
            biased;
            () = stop.stopped() => return,
            () = reconciler.roles.round_requested() => {
                tokio::time::sleep(SETTLE).await;
                true
            }
            () = tokio::time::sleep(pause) => false,
        };
        if !reconciler.context.view().table.formed {
            reconciler.ownership.clocks.follow_system();
            pause = RECONCILE_INTERVAL;
            continue;
        }
        let delay = lock(&reconciler.ownership.pacing).delay(reconciler.context.clock.now());
        if !delay.is_zero() && !stop.sleep(delay).await {
            return;
        }
        let roles = reconciler.roles.take_lost_roles();
        if roles > 0 {
            log::info!(slots = roles, "primary roles lost to higher terms");
        }
        let RoundScope { sample, notice } = reconciler.ownership.choose_scope(is_requested);
        let RoundResult { is_idle, late } = if let Some(asked) = &sample {
            RoundResult { is_idle: true, late: reconciler.quiet_round(asked, notice).await }
        } else {
            let result = reconciler.round(&*members, &tasks, notice).await;
            reconciler.ownership.end_full_round(result.is_idle);
            result
        };
        let is_quiet = sample.is_some();
        let asked =
            sample.map_or_else(|| reconciler.context.view().peers().count(), |asked| asked.len());
        reconciler.roles.count_round();
        let has_quorum = !reconciler.roles.lacks_quorum();
        if std::mem::replace(&mut had_quorum, has_quorum) != has_quorum {
            members.report_quorum(has_quorum).await;
        }
        ring_wait.follow(&reconciler, &*members).await;
        let mut pacing = lock(&reconciler.ownership.pacing);
        pacing.record(reconciler.context.clock.now(), asked, late);
        pause = pacing.pause(is_idle);
        if is_quiet && pause == RECONCILE_INTERVAL {
            pause = beat::pause(pause);
        }
    }
}

/// The result of a round, which determines when the next round starts.
struct RoundResult {
    /// Whether the round found no work that needs another round soon. Always true for a quiet
    /// round.
    is_idle: bool,
    /// The number of members that were asked for their slot report, and sent none within half of
    /// the timeout. A quiet round counts only the calls that failed.
    late: usize,
}

/// The result of a call or a pull that a round was waiting for.
enum RoundInput {
    Answer(NodeId, Subject, Answer),
    Pulled(SlotSet),
}

impl Reconciler {
    /// Merges a node's copies of slots into this node's, and returns the slots that were merged
    /// completely.
    async fn pull_for_round(
        self: Arc<Self>,
        from: NodeId,
        slots: Vec<Slot>,
        lone: SlotSet,
    ) -> RoundInput {
        let (done, ended) = self.transfer.pull_slots(from, &slots, &lone).await;
        if let Err(error) = ended {
            let node = self.context.name(from);
            log::info!(%node, %error, "slots not taken over: cannot fetch a peer's copies");
        }
        RoundInput::Pulled(done)
    }

    /// Requests a change of the roster in the background, unless an earlier request is in flight.
    fn amend(self: &Arc<Self>, tasks: &TaskGroup, request: ChangeRequest) {
        let ChangeRequest { proposer, base, change } = request;
        let Ok(turn) = Arc::clone(&self.ownership.amending).try_acquire_owned() else { return };
        let reconciler = Arc::clone(self);
        let mut stop = tasks.stop_signal();
        tasks.spawn("amend", async move {
            stop.until(reconciler.request_change(proposer, &base, change)).await;
            drop(turn);
        });
    }

    /// Runs one full round, which asks all members. Its requests for slot reports carry `notice`.
    async fn round(
        self: &Arc<Self>,
        members: &dyn MemberPort,
        tasks: &TaskGroup,
        notice: Option<RoundNotice>,
    ) -> RoundResult {
        let stretch = self.ownership.timeout_stretch();
        let mut late = 0;
        let mut slow_from = self.context.clock.now();
        let mut round = begin_round(&self.ownership, notice);
        let mut awaited: FuturesUnordered<BoxFuture<'static, RoundInput>> = FuturesUnordered::new();
        loop {
            while let Some(act) = round.poll() {
                match act {
                    Action::Ask { node: of, about, request, timeout } => {
                        if about == Subject::Report {
                            slow_from = self.context.clock.now() + timeout * stretch / 2;
                        }
                        let call = self.calls.peers.call(of, request, timeout * stretch);
                        awaited.push(Box::pin(
                            async move { RoundInput::Answer(of, about, call.await) },
                        ));
                    }
                    Action::Pull { from, slots, lone } => {
                        awaited.push(Box::pin(Arc::clone(self).pull_for_round(from, slots, lone)));
                    }
                    Action::CheckIsolation(silence) => self.check_isolation(&silence),
                    Action::Consult(silence) => {
                        round.handle_mandate(self.consult(&silence).await, self.context.view());
                        run_effects(&self.ownership, &mut round);
                    }
                    Action::Amend(request) => self.amend(tasks, request),
                    Action::Announce(phase) => members.announce(phase).await,
                    Action::Send(queues) => self.replicator.drive(queues),
                    // Syncs and handovers run concurrently with later rounds.
                    Action::Sync(source, slots) => {
                        let reconciler = Arc::clone(self);
                        tasks.spawn("sync", async move {
                            reconciler.transfer.sync_from(source, slots).await;
                        });
                    }
                    Action::AskHandover { of, slots, both } => {
                        let reconciler = Arc::clone(self);
                        tasks.spawn("handover", async move {
                            reconciler.ask_handover(of, &slots, &both).await;
                            reconciler.ownership.pending_handovers.end(&slots);
                        });
                    }
                }
            }
            if round.is_over() {
                return RoundResult { is_idle: round.is_idle(), late };
            }
            match awaited.next().await {
                Some(RoundInput::Answer(node, about, answer)) => {
                    let is_slow = || self.context.clock.now() >= slow_from;
                    late += usize::from(about == Subject::Report && (answer.is_err() || is_slow()));
                    round.handle_answer(node, about, answer);
                }
                Some(RoundInput::Pulled(done)) => round.handle_pulled(&done),
                None => return RoundResult { is_idle: false, late },
            }
            run_effects(&self.ownership, &mut round);
        }
    }
}
