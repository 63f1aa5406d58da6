//! The reconciler: runs this node's rounds one at a time. It performs the actions of a `Round`, and
//! makes no decisions itself.
//!
//! A round runs after every change, and at least once a second.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::cluster::{ClusterHandle, MemberPort};
use crate::limits::RECONCILE_INTERVAL;
use crate::peer::{Answer, CallError};
use crate::runtime::tasks::{BoxFuture, Stop, TaskGroup};
use crate::types::{NodeId, Phase, SlotSet};

use super::round::{About, Act};
use super::round_effects::{begin_round, run_effects};

/// The minimum time between rounds, so that a burst of changes causes only one.
const SETTLE: Duration = Duration::from_millis(10);
/// The interval between rounds while slots need to move.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Reconciles until the group stops.
pub(in crate::cluster) async fn run(
    cache: ClusterHandle,
    members: Arc<dyn MemberPort>,
    tasks: TaskGroup,
    mut stop: Stop,
) {
    let mut pause = SETTLE;
    loop {
        tokio::select! {
            biased;
            () = stop.stopped() => return,
            () = cache.shared.ownership.round_requested() => {
                tokio::time::sleep(SETTLE).await;
            }
            () = tokio::time::sleep(pause) => {}
        }
        if !cache.view().table.formed {
            pause = RECONCILE_INTERVAL;
            continue;
        }
        let roles = cache.shared.ownership.roles_lost.swap(0, Ordering::Relaxed);
        if roles > 0 {
            tracing::info!(slots = roles, "primary roles lost to higher terms");
        }
        let is_idle = cache.round(&*members, &tasks).await;
        cache.shared.ownership.rounds.send_modify(|count| *count += 1);
        pause = if is_idle { RECONCILE_INTERVAL } else { BUSY_INTERVAL };
    }
}

/// A completed operation that a round was waiting for.
// RENAME Heard RoundInput
enum Heard {
    Answer(NodeId, About, Answer),
    Pulled(NodeId, SlotSet, Result<(), CallError>),
}

impl ClusterHandle {
    /// Runs one round. Returns whether nothing is left to do.
    async fn round(&self, members: &dyn MemberPort, tasks: &TaskGroup) -> bool {
        let shared = &self.shared;
        let mut round = begin_round(shared);
        let mut awaited: FuturesUnordered<BoxFuture<'static, Heard>> = FuturesUnordered::new();
        loop {
            while let Some(act) = round.poll() {
                match act {
                    Act::Ask { of, about, request, patience } => {
                        let call = self.peers.call(of, request, patience);
                        awaited.push(Box::pin(async move { Heard::Answer(of, about, call.await) }));
                    }
                    Act::Pull { from, slots, lone } => {
                        let cache = self.clone();
                        awaited.push(Box::pin(async move {
                            let (done, ended) = cache.pull_slots(from, &slots, &lone).await;
                            Heard::Pulled(from, done, ended)
                        }));
                    }
                    Act::Activate => members.announce(Phase::Active).await,
                    Act::Send(queues) => self.drive(queues),
                    // Syncs and handovers run concurrently with later rounds.
                    Act::Sync(source, slots) => {
                        let cache = self.clone();
                        tasks.spawn("sync", async move { cache.sync_from(source, slots).await });
                    }
                    Act::AskHandover { of, slots, both } => {
                        let cache = self.clone();
                        tasks.spawn("handover", async move {
                            cache.ask_handover(of, &slots, &both).await;
                            cache.shared.ownership.asked.end(&slots);
                        });
                    }
                }
            }
            if round.is_over() {
                return round.is_idle();
            }
            match awaited.next().await {
                Some(Heard::Answer(node, about, answer)) => {
                    round.handle_answer(node, about, answer);
                }
                Some(Heard::Pulled(node, done, ended)) => {
                    if let Err(error) = ended {
                        let node = shared.name(node);
                        tracing::info!(%node, %error, "slots not taken over: cannot fetch a peer's copies");
                    }
                    round.handle_pulled(&done);
                }
                None => return false,
            }
            run_effects(shared, &mut round);
        }
    }
}
