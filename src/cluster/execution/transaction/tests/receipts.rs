//! Scenarios in which a write gets no answer. Each returns whether the write ran exactly once.

use std::future::poll_fn;

use futures_util::future::join_all;

use super::*;
use crate::routing::call::StartResult;
use crate::routing::call::bundle::{BundlePosition, BundleReply, Bundles};

const REPLICA: usize = HOME + TO_REPLICA;

/// Returns a cluster whose replicas follow their primaries.
async fn settled() -> Cluster {
    let cluster = Cluster::new();
    cluster.run(0, &["del", "A", "B"]).await;
    tokio::time::sleep(MOMENT).await;
    cluster
}

fn has_id(request: &Request<'_>) -> bool {
    matches!(request, Request::Execute { .. } | Request::RunAllOnce(..)) || is_commit(request)
}

impl Cluster {
    /// Gives the next write of node 0 a fate. `is_replicated` says whether the home's primary
    /// reaches its replica.
    fn disturb_next_write(&self, fate: Fate, is_replicated: bool) {
        let mut fate = Some(fate);
        self.filter(move |from, to, request| match (from, to) {
            (0, _) if has_id(request) => fate.take().unwrap_or(Fate::Delivered),
            (HOME, REPLICA) => lost_if(!is_replicated),
            _ => Fate::Delivered,
        });
    }

    /// Waits for `work`, while the home's replica takes over. The old primary keeps its data.
    async fn through_failover<T>(&self, work: impl Future<Output = T>) -> T {
        let failover = async {
            tokio::time::sleep(MOMENT).await;
            self.set_copy(HOME, HOME, SlotCopy::IN_SYNC, 1);
            self.set_primary(REPLICA, HOME, 2);
        };
        tokio::join!(biased; work, failover).0
    }

    /// Makes the home's new primary fetch all that only the old one has.
    async fn repair(&self) {
        let slots = [self.slot(HOME)];
        let transfer = &self.nodes[REPLICA].services.transfer;
        transfer.pull_slots(NodeId(HOME as u128), &slots, &SlotSet::new()).await.1.unwrap();
    }

    /// Sends commands on the home's key in bundles, and returns their replies.
    async fn pipeline(&self, commands: &[&str]) -> Vec<Bytes> {
        let handle = &self.nodes[0];
        let order = Arc::default();
        let bundles = Bundles::default();
        for command in commands {
            let mut args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            args.insert(1, self.keys[0].as_bytes());
            let now = handle.state.wall();
            let alone = CommandCall::standalone(resolve(&args).unwrap(), &args, &order, now);
            let call = CommandCall { bundles: Some(&bundles), ..alone };
            assert!(matches!(
                handle.start_standalone(&call, &mut Vec::new()),
                StartResult::Bundled(_)
            ));
        }
        let mut replies = BTreeMap::new();
        let mut sink = |at: BundlePosition, reply| {
            replies.insert((at.bundle, at.index), reply);
        };
        poll_fn(|context| handle.poll_bundles(&bundles, context, &mut sink)).await;
        let finish = |reply| async {
            match reply {
                BundleReply::Reply(reply) => reply,
                BundleReply::Retry(retry) => retry.await,
            }
        };
        join_all(replies.into_values().map(finish)).await
    }
}

async fn the_primary_dies_before_it_answers(cluster: Cluster) -> bool {
    cluster.disturb_next_write(Fate::Unanswered, true);
    cluster.through_failover(cluster.run(0, &["incr", "A"])).await == ":1\r\n"
        && cluster.has_values(["1", ""]).await
}

async fn a_claim_fetches_the_write_without_its_receipt(cluster: Cluster) -> bool {
    cluster.disturb_next_write(Fate::Unanswered, false);
    let reply = cluster.run(0, &["incr", "A"]);
    cluster.through_failover(async {}).await;
    cluster.repair().await;
    reply.await.starts_with(b"-ERR outcome unknown") && cluster.has_values(["1", ""]).await
}

async fn the_first_attempt_arrives_after_the_second(cluster: Cluster) -> bool {
    cluster.disturb_next_write(Fate::Delayed(LONG / 2), true);
    cluster.run(0, &["incr", "A"]).await == ":1\r\n" && cluster.has_values(["1", ""]).await
}

/// Only the old primary has moved a job. Another client pops that job before the move is resent.
async fn the_second_attempt_writes_nothing(cluster: Cluster) -> bool {
    let taken = format!("{{{}}}taken", cluster.keys[0]);
    cluster.run(0, &["rpush", "A", "job"]).await;
    cluster.disturb_next_write(Fate::Unanswered, false);
    let moved = cluster.run(0, &["rpoplpush", "A", &taken]);
    cluster.through_failover(async {}).await;
    assert_eq!(cluster.run(REPLICA, &["lpop", "A"]).await, "$3\r\njob\r\n");
    assert_eq!(moved.await, "$-1\r\n");
    cluster.repair().await;
    cluster.run(0, &["llen", &taken]).await == ":0\r\n"
}

async fn has_the_replies_of_a_pipeline(cluster: &Cluster) -> bool {
    let commands = ["lpop", "rpush a", "llen", "rpush b", "lpop", "llen"];
    let expected = ["$-1\r\n", ":1\r\n", ":1\r\n", ":2\r\n", "$1\r\na\r\n", ":1\r\n"];
    cluster.through_failover(cluster.pipeline(&commands)).await == expected
}

async fn the_answer_to_a_pipeline_is_lost(cluster: Cluster) -> bool {
    cluster.disturb_next_write(Fate::Unanswered, true);
    has_the_replies_of_a_pipeline(&cluster).await
}

/// Runs a transaction on a large list that a replica lacks. The replica takes over before it has
/// the list's parts. Returns whether the transaction is applied in both slots or in neither.
async fn is_atomic_without_a_large_value(cluster: Cluster, primary: usize) -> bool {
    let [list, counter] = if primary == HOME { ["A", "B"] } else { ["B", "A"] };
    for _ in 0..30 {
        cluster.run(0, &["rpush", list, &"x".repeat(10_000)]).await;
    }
    let slot = cluster.slot(primary);
    cluster.nodes[primary + TO_REPLICA].state.context.store.lock(slot).clear_slot(slot);
    let script = "redis.call('rpush', KEYS[1], 'last') return redis.call('incr', KEYS[2])";
    let transaction = cluster.run(0, &["eval", script, "2", list, counter]);
    chickadee_system::runtime::clock::within(MOMENT, transaction).await;
    cluster.fail_over(primary);
    cluster.values().await;
    let has_item = cluster.run(0, &["lindex", list, "-1"]).await == "$4\r\nlast\r\n";
    cluster.run(0, &["get", counter]).await == if has_item { "$1\r\n1\r\n" } else { "$-1\r\n" }
}

async fn the_replica_of_the_home_lacks_a_large_value(cluster: Cluster) -> bool {
    is_atomic_without_a_large_value(cluster, HOME).await
}

scenarios! {
    OF_RECEIPTS in settled;
    Receipts: the_next_primary_returns_the_stored_reply = the_primary_dies_before_it_answers;
    ReceiptsAreComplete: a_copy_knows_that_it_cannot_tell =
        a_claim_fetches_the_write_without_its_receipt;
    LateCalls: a_late_attempt_is_not_executed = the_first_attempt_arrives_after_the_second;
    LostWritesStayLost: a_lost_attempt_does_not_return = the_second_attempt_writes_nothing;
    ChainedReceipts: a_pipeline_keeps_its_replies = the_answer_to_a_pipeline_is_lost;
    IntentTableAfterParts: a_commit_record_waits_for_the_parts_of_its_values =
        the_replica_of_the_home_lacks_a_large_value;
}

#[tokio::test(start_paused = true)]
async fn an_intent_waits_for_the_parts_of_its_values() {
    assert!(is_atomic_without_a_large_value(settled().await, PARTICIPANT).await);
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_that_was_not_replicated_runs_again_in_order() {
    let cluster = settled().await;
    cluster.disturb_next_write(Fate::Unanswered, false);
    assert!(has_the_replies_of_a_pipeline(&cluster).await);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
async fn scripts_and_commits_run_once_wherever_they_are_interrupted() {
    let one = "return redis.call('incr', KEYS[1])";
    let both = "redis.call('incr', KEYS[2]) return redis.call('incr', KEYS[1])";
    for (script, keys, other) in [(one, "1", ""), (one, "2", ""), (both, "2", "1")] {
        for (fate, is_replicated) in
            [(Fate::Lost, true), (Fate::Unanswered, false), (Fate::Unanswered, true)]
        {
            let cluster = settled().await;
            cluster.disturb_next_write(fate, is_replicated);
            let reply = cluster.run(0, &["eval", script, keys, "A", "B"]);
            let case = format!("{script}, {keys} keys, replicated: {is_replicated}");
            assert_eq!(cluster.through_failover(reply).await, ":1\r\n", "{case}");
            assert!(cluster.has_values(["1", other]).await, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn large_writes_travel_in_bundles_and_keep_their_order() {
    let cluster = settled().await;
    let [medium, large] = [10_000, 30_000].map(|bytes| format!("rpush {}", "v".repeat(bytes)));
    let replies = cluster.pipeline(&["rpush a", &medium, &medium, &large, "llen"]).await;
    assert_eq!(replies, [":1\r\n", ":2\r\n", ":3\r\n", ":4\r\n", ":4\r\n"]);
}
