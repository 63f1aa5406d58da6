//! The reconciler: runs this node's rounds one at a time. It performs the actions of a `Round`, and
//! makes no decisions itself.
//!
//! A round runs whenever one is requested, for example after a change of membership, and otherwise
//! once a second. `pacing` lowers that rate in large or overloaded clusters, and `quiet` makes
//! rounds cheaper while nothing changes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::cluster::{ClusterHandle, MemberPort};
use crate::limits::RECONCILE_INTERVAL;
use crate::peer::Answer;
use crate::peer::wire::message::RoundNotice;
use crate::runtime::beat;
use crate::runtime::tasks::{BoxFuture, Stop, TaskGroup, lock};
use crate::types::{NodeId, Phase, Slot, SlotSet};

use super::quiet::RoundScope;
use super::round::{Action, Subject};
use super::round_effects::{begin_round, run_effects};

/// The minimum time between rounds, so that a burst of changes causes only one.
const SETTLE: Duration = Duration::from_millis(10);

/// Runs rounds until the task group stops.
pub(in crate::cluster) async fn run(
    cache: ClusterHandle,
    members: Arc<dyn MemberPort>,
    tasks: TaskGroup,
    mut stop: Stop,
) {
    let mut pause = SETTLE;
    loop {
        let is_requested = tokio::select! {
            biased;
            () = stop.stopped() => return,
            () = cache.shared.ownership.round_requested() => {
                tokio::time::sleep(SETTLE).await;
                true
            }
            () = tokio::time::sleep(pause) => false,
        };
        if !cache.view().table.formed {
            pause = RECONCILE_INTERVAL;
            continue;
        }
        let delay = lock(&cache.shared.ownership.pacing).delay(cache.shared.clock.now());
        if !delay.is_zero() && !stop.sleep(delay).await {
            return;
        }
        let roles = cache.shared.ownership.roles_lost.swap(0, Ordering::Relaxed);
        if roles > 0 {
            tracing::info!(slots = roles, "primary roles lost to higher terms");
        }
        let RoundScope { sample, notice } = cache.shared.choose_scope(is_requested);
        let RoundResult { is_idle, late } = if let Some(asked) = &sample {
            RoundResult { is_idle: true, late: cache.quiet_round(asked, notice).await }
        } else {
            let result = cache.round(&*members, &tasks, notice).await;
            cache.shared.end_full_round(result.is_idle);
            result
        };
        let is_quiet = sample.is_some();
        let asked = sample.map_or_else(|| cache.view().peers().count(), |asked| asked.len());
        cache.shared.ownership.rounds.send_modify(|count| *count += 1);
        let mut pacing = lock(&cache.shared.ownership.pacing);
        pacing.record(cache.shared.clock.now(), asked, late);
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

impl ClusterHandle {
    /// Merges a node's copies of slots into this node's, and returns the slots that were merged
    /// completely.
    async fn pull_for_round(self, from: NodeId, slots: Vec<Slot>, lone: SlotSet) -> RoundInput {
        let (done, ended) = self.pull_slots(from, &slots, &lone).await;
        if let Err(error) = ended {
            let node = self.shared.name(from);
            tracing::info!(%node, %error, "slots not taken over: cannot fetch a peer's copies");
        }
        RoundInput::Pulled(done)
    }

    /// Runs one full round, which asks all members. Its requests for slot reports carry `notice`.
    async fn round(
        &self,
        members: &dyn MemberPort,
        tasks: &TaskGroup,
        notice: Option<RoundNotice>,
    ) -> RoundResult {
        let shared = &self.shared;
        let stretch = shared.ownership.timeout_stretch();
        let mut late = 0;
        let mut slow_from = shared.clock.now();
        let mut round = begin_round(shared, notice);
        let mut awaited: FuturesUnordered<BoxFuture<'static, RoundInput>> = FuturesUnordered::new();
        loop {
            while let Some(act) = round.poll() {
                match act {
                    Action::Ask { node: of, about, request, timeout } => {
                        if about == Subject::Report {
                            slow_from = shared.clock.now() + timeout * stretch / 2;
                        }
                        let call = self.peers.call(of, request, timeout * stretch);
                        awaited.push(Box::pin(
                            async move { RoundInput::Answer(of, about, call.await) },
                        ));
                    }
                    Action::Pull { from, slots, lone } => {
                        awaited.push(Box::pin(self.clone().pull_for_round(from, slots, lone)));
                    }
                    Action::Activate => members.announce(Phase::Active).await,
                    Action::Send(queues) => self.drive(queues),
                    // Syncs and handovers run concurrently with later rounds.
                    Action::Sync(source, slots) => {
                        let cache = self.clone();
                        tasks.spawn("sync", async move { cache.sync_from(source, slots).await });
                    }
                    Action::AskHandover { of, slots, both } => {
                        let cache = self.clone();
                        tasks.spawn("handover", async move {
                            cache.ask_handover(of, &slots, &both).await;
                            cache.shared.ownership.pending_handovers.end(&slots);
                        });
                    }
                }
            }
            if round.is_over() {
                return RoundResult { is_idle: round.is_idle(), late };
            }
            match awaited.next().await {
                Some(RoundInput::Answer(node, about, answer)) => {
                    let is_slow = || shared.clock.now() >= slow_from;
                    late += usize::from(about == Subject::Report && (answer.is_err() || is_slow()));
                    round.handle_answer(node, about, answer);
                }
                Some(RoundInput::Pulled(done)) => round.handle_pulled(&done),
                None => return RoundResult { is_idle: false, late },
            }
            run_effects(shared, &mut round);
        }
    }
}
