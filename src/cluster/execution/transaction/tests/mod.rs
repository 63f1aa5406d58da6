//! Tests of the transaction protocol on nodes in memory, with faults injected at chosen messages.
//!
//! Each scenario returns whether the transaction was atomic. Each is paired with a `Rule`, a
//! safeguard of the protocol that fault injection can switch off. The scenario must return `true`
//! with the safeguard on, and `false` with it off.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{
    BodyRef, Db, Key, NodeId, Phase, RecordRef, Slot, SlotSet, Term, Version,
};
use chickadee_command::Id;
use chickadee_command::table::parse::resolve;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::message::{Request, SlotReport};
use chickadee_peer::wire::operation::NO_CONTEXT;
use chickadee_peer::wire::transaction::SlotRequest;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::SlotCopy;
use chickadee_system::config::AcksShortfall;
use chickadee_system::runtime::tasks::{self, lock};

use crate::fault_injection::Rule;
use crate::peers::serve::PeerService;
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, operation_of};
use crate::routing::coordinator::multi::{Queued, Transaction};
use crate::state::ClusterHandle;
use crate::tests::{FixedMembers, clock, hear_report, listing, node_with, strike, table_of};

/// Node 0 coordinates. Nodes 1 and 2 are the primaries of the two keys, 3 and 4 their replicas.
const NODES: u128 = 5;
const HOME: usize = 1;
const PARTICIPANT: usize = 2;
const TO_REPLICA: usize = 2;
/// Long enough for every timeout and recovery.
const LONG: Duration = Duration::from_secs(20);

/// The fate of a request in the test network.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Delivered,
    Lost,
    /// It is executed, and its answer is lost.
    Unanswered,
    /// Like `Unanswered`, including the work that the receiver defers.
    Completed,
    Delayed(Duration),
}

/// Decides the fate of a request from its sender, its receiver and its content.
type Filter = Box<dyn FnMut(usize, usize, &Request<'_>) -> Fate + Send>;

struct Wire {
    to: usize,
    service: Mutex<Option<Arc<PeerService>>>,
    filter: Arc<Mutex<Filter>>,
}

impl Serve for Wire {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        let service = lock(&self.service).clone().unwrap();
        let sender = usize::try_from(from.node.0).unwrap();
        let fate = lock(&self.filter)(sender, self.to, &Request::decode(request).unwrap());
        match fate {
            Fate::Delivered => return service.serve(from, request, timeout),
            Fate::Lost => {}
            Fate::Unanswered => drop(service.serve(from, request, timeout)),
            Fate::Completed => {
                let answer = service.serve(from, request, timeout);
                tasks::spawn("unanswered", async move { drop(answer.ready().await) });
            }
            Fate::Delayed(delay) => {
                let request = request.to_vec();
                let late = tasks::spawn("late", async move {
                    tokio::time::sleep(delay).await;
                    drop(service.serve(from, &request, timeout));
                });
                drop(late);
            }
        }
        ServerAnswer::Later(Box::pin(std::future::pending()))
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

struct Cluster {
    nodes: Vec<ClusterHandle>,
    filter: Arc<Mutex<Filter>>,
    /// The key at the home, and the one at the other participant.
    keys: [String; 2],
}

fn has(request: &Request<'_>, is_it: fn(&SlotRequest) -> bool) -> bool {
    matches!(request, Request::Round(round, _) if round.requests.iter().any(|(_, it)| is_it(it)))
}

fn is_commit(request: &Request<'_>) -> bool {
    has(request, |it| matches!(it, SlotRequest::Commit { .. } | SlotRequest::CommitOnce { .. }))
}

const fn lost_if(is_lost: bool) -> Fate {
    if is_lost { Fate::Lost } else { Fate::Delivered }
}

impl Cluster {
    fn new() -> Self {
        let network = MemoryNetwork::new();
        let clock = clock();
        let filter: Arc<Mutex<Filter>> = Arc::new(Mutex::new(Box::new(|_, _, _| Fate::Delivered)));
        let members: Vec<_> = (0..NODES).map(|node| (node, Phase::Active)).collect();
        let start = |(to, (node, _)): (usize, &(u128, Phase))| {
            let table = Arc::new(table_of(NodeId(*node), &members));
            let state = node_with(Arc::clone(&clock), Arc::clone(&table), |options| {
                options.acks_shortfall = AcksShortfall::Error;
            });
            state.publish(table);
            for (other, _) in &members {
                let report = SlotReport { in_sync: SlotSet::full(), ..SlotReport::default() };
                hear_report(&state, NodeId(*other), report);
            }
            let wire =
                Arc::new(Wire { to, service: Mutex::default(), filter: Arc::clone(&filter) });
            let handle =
                ClusterHandle::new(state, network.join(NodeId(*node), Arc::clone(&wire) as _));
            *lock(&wire.service) =
                Some(PeerService::new(handle.clone(), Arc::new(FixedMembers)).into());
            let maintained = handle.clone();
            tasks::spawn("upkeep", async move {
                loop {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    maintained.services.transactor.maintain_transactions(true);
                    // These nodes run no rounds or repairs, which would end these waits.
                    for link in maintained.state.links.links().values() {
                        for (_, acks) in link.take_undelivered(&SlotSet::full()) {
                            acks.give_up_one();
                        }
                    }
                }
            });
            handle
        };
        let nodes: Vec<ClusterHandle> = members.iter().enumerate().map(start).collect();
        let view = nodes[0].view();
        let key_at = |primary: usize, below: Slot| {
            let set = [primary, primary + TO_REPLICA].map(|node| NodeId(node as u128));
            let fits = |slot| slot < below && view.placement.replica_set(slot).eq(set);
            (0..100_000)
                .map(|it| format!("k{it}"))
                .find(|key| fits(slot_of(key.as_bytes())))
                .unwrap()
        };
        // If two slots have writes of about the same size, the higher slot becomes the home.
        let home = key_at(HOME, Slot::LAST);
        let keys = [home.clone(), key_at(PARTICIPANT, slot_of(home.as_bytes()))];
        let cluster = Self { nodes, filter, keys };
        for primary in [HOME, PARTICIPANT] {
            cluster.set_copy(primary + TO_REPLICA, primary, SlotCopy::IN_SYNC, 1);
            cluster.set_primary(primary, primary, 1);
        }
        cluster
    }

    fn slot(&self, of: usize) -> Slot {
        slot_of(self.keys[of - HOME].as_bytes())
    }

    fn set_copy(&self, node: usize, of: usize, copy: SlotCopy, counter: u16) {
        let slot = self.slot(of);
        let copy = copy.under(Term { counter, node: 0 });
        self.nodes[node].state.context.store.lock(slot).header_mut(slot).copy = copy;
    }

    fn set_primary(&self, node: usize, of: usize, counter: u16) {
        self.set_copy(node, of, SlotCopy::PRIMARY, counter);
        for handle in &self.nodes {
            handle.state.roles.hints().set(self.slot(of), NodeId(node as u128), counter);
        }
    }

    /// Replaces a primary by its replica. The old one comes back as a replica.
    fn fail_over(&self, primary: usize) {
        self.set_copy(primary, primary, SlotCopy::IN_SYNC, 1);
        self.nodes[primary]
            .state
            .context
            .store
            .lock(self.slot(primary))
            .clear_slot(self.slot(primary));
        self.set_primary(primary + TO_REPLICA, primary, 2);
    }

    fn filter(&self, filter: impl FnMut(usize, usize, &Request<'_>) -> Fate + Send + 'static) {
        *lock(&self.filter) = Box::new(filter);
    }

    /// Restores the delivery of all messages, and makes every node consider its peers reachable
    /// again.
    fn heal(&self) {
        self.filter(|_, _, _| Fate::Delivered);
        for handle in &self.nodes {
            handle.state.links.links().values().for_each(|link| link.health.record_answer());
        }
    }

    /// Starts a command at a node. `A` and `B` stand for the two keys.
    fn run(&self, node: usize, command: &[&str]) -> impl Future<Output = Bytes> + use<> {
        self.run_at(Port::Client, node, command)
    }

    fn run_at(
        &self,
        port: Port,
        node: usize,
        command: &[&str],
    ) -> impl Future<Output = Bytes> + use<> {
        let word = |word: &&str| match *word {
            "A" => self.keys[0].clone(),
            "B" => self.keys[1].clone(),
            other => other.to_owned(),
        };
        let words: Vec<String> = command.iter().map(word).collect();
        let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        let handle = self.nodes[node].clone();
        let order = Arc::default();
        let mut out = Vec::new();
        let call =
            CommandCall::standalone(resolve(&args).unwrap(), &args, &order, handle.state.wall());
        let started = handle.start_standalone(&CommandCall { port, ..call }, &mut out);
        async move { handle.finish(started, out, Proto::Resp2).await }
    }

    /// Adds 1 to both keys in one transaction.
    fn increment(&self) -> impl Future<Output = Bytes> + use<> {
        let script = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";
        self.run(0, &["eval", script, "2", "A", "B"])
    }

    /// Starts [`Self::increment`], and drops its future after `lifetime`, which simulates a crash
    /// of the coordinator.
    async fn increment_and_crash(&self, lifetime: Duration) {
        chickadee_system::runtime::clock::within(lifetime, self.increment()).await;
    }

    /// Heals the network, waits for recovery, and returns the two values.
    async fn values(&self) -> [Bytes; 2] {
        self.heal();
        tokio::time::sleep(LONG).await;
        [self.run(HOME, &["get", "A"]).await, self.run(HOME, &["get", "B"]).await]
    }

    async fn has_values(&self, expected: [&str; 2]) -> bool {
        let encoded = |value: &str| match value {
            "" => "$-1\r\n".to_owned(),
            value => format!("${}\r\n{value}\r\n", value.len()),
        };
        let is_clean = |handle: &ClusterHandle| {
            let is_guarded =
                |it: &chickadee_store::SlotHeader| it.is_guarded() && it.copy.is_primary();
            handle.state.context.store.slots_where(is_guarded).is_empty()
        };
        self.values().await == expected.map(encoded) && self.nodes.iter().all(is_clean)
    }
}

const MOMENT: Duration = Duration::from_millis(50);

async fn the_coordinator_dies_before_the_commit(cluster: Cluster) -> bool {
    cluster.filter(|_, _, request| lost_if(is_commit(request)));
    cluster.increment_and_crash(MOMENT).await;
    cluster.has_values(["", ""]).await
}

async fn the_coordinator_dies_behind_the_commit(cluster: Cluster) -> bool {
    cluster.filter(|_, _, it| if is_commit(it) { Fate::Unanswered } else { Fate::Delivered });
    cluster.increment_and_crash(MOMENT).await;
    cluster.has_values(["1", "1"]).await
}

async fn the_answer_to_the_commit_is_lost(cluster: Cluster) -> bool {
    let mut is_first = true;
    cluster.filter(move |_, _, request| {
        let is_lost = is_commit(request) && std::mem::take(&mut is_first);
        if is_lost { Fate::Unanswered } else { Fate::Delivered }
    });
    cluster.increment().await == ":1\r\n" && cluster.has_values(["1", "1"]).await
}

/// The home loses its locks, and another client writes, while the commit is in flight.
async fn a_commit_arrives_without_its_locks(cluster: Cluster) -> bool {
    cluster
        .filter(|_, _, it| if is_commit(it) { Fate::Delayed(2 * MOMENT) } else { Fate::Delivered });
    cluster.increment_and_crash(MOMENT).await;
    cluster.set_primary(HOME, HOME, 2);
    cluster.run(HOME, &["set", "A", "7"]).await;
    cluster.has_values(["7", ""]).await
}

/// A participant's replica takes over the slot with its intent, and asks for the outcome while the
/// commit is in flight.
async fn a_commit_arrives_behind_a_resolve(cluster: Cluster) -> bool {
    cluster
        .filter(|_, _, it| if is_commit(it) { Fate::Delayed(7 * MOMENT) } else { Fate::Delivered });
    cluster.increment_and_crash(MOMENT).await;
    cluster.fail_over(PARTICIPANT);
    cluster.has_values(["", ""]).await
}

/// The home's primary has the only copy of the commit record when its replica takes over.
async fn the_commit_record_is_not_replicated(cluster: Cluster) -> bool {
    cluster.filter(|from, to, _| lost_if((from, to) == (HOME, HOME + TO_REPLICA)));
    cluster.increment_and_crash(MOMENT).await;
    tokio::time::sleep(LONG).await;
    let is_reported = cluster.nodes[PARTICIPANT].state.stalled_intent().is_some();
    cluster.fail_over(HOME);
    cluster.has_values(["", ""]).await && is_reported
}

/// A participant has applied its intent and is replaced before its replica has the writes.
async fn the_applied_intent_is_not_replicated(cluster: Cluster) -> bool {
    let mut has_committed = false;
    cluster.filter(move |from, to, request| {
        has_committed |= is_commit(request);
        lost_if(has_committed && (from, to) == (PARTICIPANT, PARTICIPANT + TO_REPLICA))
    });
    cluster.increment().await;
    tokio::time::sleep(LONG).await;
    cluster.fail_over(PARTICIPANT);
    cluster.has_values(["1", "1"]).await
}

/// Starts a transaction whose `Finish` reaches the other participant late.
async fn start_slow_finish(cluster: &Cluster) {
    cluster.filter(|_, to, request| {
        let is_late = to == PARTICIPANT && has(request, |it| *it == SlotRequest::Finish);
        if is_late { Fate::Delayed(4 * MOMENT) } else { Fate::Delivered }
    });
    cluster.increment_and_crash(MOMENT).await;
}

async fn a_read_meets_an_intent(cluster: Cluster) -> bool {
    start_slow_finish(&cluster).await;
    cluster.run(0, &["get", "A"]).await == "$1\r\n1\r\n"
        && cluster.run(0, &["get", "B"]).await == "$1\r\n1\r\n"
}

async fn a_write_meets_an_intent(cluster: Cluster) -> bool {
    start_slow_finish(&cluster).await;
    cluster.run(0, &["incr", "B"]).await == ":2\r\n" && cluster.has_values(["1", "2"]).await
}

/// One part of an `MGET` runs before a transaction, and the other after it.
async fn a_transaction_passes_between_the_parts_of_a_read(cluster: Cluster) -> bool {
    let mut is_first = true;
    cluster.filter(move |from, to, _| {
        lost_if(from == HOME && to != HOME + TO_REPLICA && std::mem::take(&mut is_first))
    });
    let read = cluster.run_at(Port::Cluster, HOME, &["mget", "A", "B"]);
    cluster.increment().await;
    read.await == "*2\r\n$1\r\n1\r\n$1\r\n1\r\n"
}

/// Each of two transactions first locks the slot whose primary is its own coordinator.
async fn two_transactions_lock_in_opposite_order(cluster: Cluster) -> bool {
    let script = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";
    let [one, other] =
        [HOME, PARTICIPANT].map(|it| cluster.run(it, &["eval", script, "2", "A", "B"]));
    let (one, other) = tokio::join!(biased; one, other);
    one.starts_with(b":") && other.starts_with(b":") && cluster.has_values(["2", "2"]).await
}

macro_rules! scenarios {
    ($rules:ident in $cluster:expr; $($rule:ident: $test:ident = $scenario:ident;)+) => {$(
        #[tokio::test(start_paused = true)]
        async fn $test() {
            assert!($scenario($cluster().await).await);
            #[cfg(feature = "simulation")]
            {
                crate::fault_injection::break_rule(Some(Rule::$rule));
                assert!(!$scenario($cluster().await).await, "it holds without its rule");
            }
        }
    )+
        #[test]
        fn every_rule_has_a_scenario() {
            assert_eq!([$(Rule::$rule),+], Rule::$rules);
        }
    };
}

// Declared after the macro that it uses.
mod finishes;
mod forwarding;
mod groups;
mod key_lists;
mod one_node;
mod outages;
mod reads;
mod receipts;
mod renames;
mod strings;
mod time;
mod unchanged;
mod watches;

scenarios! {
    OF_TRANSACTIONS in async || Cluster::new();
    Intents: nothing_is_applied_before_the_commit = the_coordinator_dies_before_the_commit;
    StillHeld: a_commit_needs_its_locks = a_commit_arrives_without_its_locks;
    ResolveDropsLock: an_aborted_transaction_never_commits = a_commit_arrives_behind_a_resolve;
    ResolveIsAcknowledged: an_outcome_is_reported_once_it_is_replicated
        = the_commit_record_is_not_replicated;
    FinishIsAcknowledged: a_record_stays_until_all_writes_are_replicated
        = the_applied_intent_is_not_replicated;
    RecordIsAcknowledged: a_home_finishes_only_by_a_replicated_record
        = the_commit_record_is_not_replicated;
    CommitOnce: an_unanswered_commit_is_not_repeated = the_answer_to_the_commit_is_lost;
    ReadsWait: a_read_waits_for_an_intent = a_read_meets_an_intent;
    WritesWait: a_write_waits_for_an_intent = a_write_meets_an_intent;
    MgetAge: a_read_over_two_slots_sees_all_of_a_transaction
        = a_transaction_passes_between_the_parts_of_a_read;
    WaitUpward: transactions_do_not_deadlock = two_transactions_lock_in_opposite_order;
    Recovery: a_committed_transaction_outlives_its_coordinator
        = the_coordinator_dies_behind_the_commit;
}

/// Flushes a database in the participant's slot while its intent waits.
async fn flush_beside_an_intent(db: u8, key_db: u8) -> Bytes {
    let cluster = Cluster::new();
    cluster.filter(|_, _, it| if is_commit(it) { Fate::Unanswered } else { Fate::Delivered });
    let select = format!("redis.call('select', {key_db})");
    let write = format!("{select} redis.call('set', KEYS[1], 1) redis.call('set', KEYS[2], 1)");
    chickadee_system::runtime::clock::within(
        MOMENT,
        cluster.run(0, &["eval", &write, "2", "A", "B"]),
    )
    .await;
    let slots = [cluster.slot(PARTICIPANT)].into_iter().collect();
    let db = Db::new(db);
    assert_eq!(
        cluster.nodes[PARTICIPANT].services.keyspace.flush_locally(db, &slots, LONG).await,
        slots
    );
    // The replica has kept the intent table too.
    cluster.fail_over(PARTICIPANT);
    cluster.values().await;
    cluster
        .run(0, &["eval", &format!("{select} return redis.call('get', KEYS[1])"), "1", "B"])
        .await
}

#[tokio::test(start_paused = true)]
async fn a_flush_removes_only_the_intents_of_its_database() {
    assert_eq!(flush_beside_an_intent(0, 1).await, "$1\r\n1\r\n");
    assert_eq!(flush_beside_an_intent(1, 1).await, "$-1\r\n");
    assert_eq!(flush_beside_an_intent(0, 0).await, "$-1\r\n");
}

#[tokio::test(start_paused = true)]
async fn a_key_with_an_intent_is_neither_evicted_nor_counted_with_its_intent_table() {
    let cluster = Cluster::new();
    cluster.run(0, &["rpush", "B", "first"]).await;
    cluster.filter(|_, _, it| if is_commit(it) { Fate::Unanswered } else { Fate::Delivered });
    let write = "redis.call('set', KEYS[1], 1) redis.call('rpush', KEYS[2], 'second')";
    chickadee_system::runtime::clock::within(
        MOMENT,
        cluster.run(0, &["eval", write, "2", "A", "B"]),
    )
    .await;
    let participant = &cluster.nodes[PARTICIPANT];
    let slot = cluster.slot(PARTICIPANT);
    assert_eq!(participant.state.context.store.lock(slot).header(slot).keys(), 1);

    // Four times the memory of the node passes through the slot of the intent.
    let value = "v".repeat(4_000);
    for number in 0..1_000 {
        let key = format!("{{{}}}{number}", cluster.keys[1]);
        let order = Arc::default();
        let args = ["set", &key, &value].map(str::as_bytes);
        let call = CommandCall::standalone(
            resolve(&args).unwrap(),
            &args,
            &order,
            participant.state.wall(),
        );
        drop(participant.services.executor.execute_for_peer(&Envelope::new(
            call.spec,
            operation_of(&call, slot),
            &NO_CONTEXT,
        )));
    }
    let last = format!("\0{{{}}}999", cluster.keys[1]);
    assert!(participant.state.context.store.lock(slot).find(slot, last.as_bytes()).is_some());
    assert!(participant.state.context.store.lock(slot).header(slot).keys() < 500);
    cluster.values().await;
    let expected = "*2\r\n$5\r\nfirst\r\n$6\r\nsecond\r\n";
    assert_eq!(cluster.run(0, &["lrange", "B", "0", "-1"]).await, expected);
}

#[tokio::test(start_paused = true)]
async fn commands_keep_their_order_while_they_wait_longer_than_a_call() {
    let cluster = Cluster::new();
    cluster.filter(|_, _, it| if is_commit(it) { Fate::Unanswered } else { Fate::Delivered });
    cluster.increment_and_crash(MOMENT).await;
    let commands = [&["incrby", "B", "10"][..], &["get", "B"], &["incrby", "B", "100"]];
    let replies = futures_util::future::join_all(commands.map(|it| cluster.run(0, it))).await;
    assert_eq!(replies, [":11\r\n", "$2\r\n11\r\n", ":111\r\n"]);
}

/// The replica that takes over still has a tombstone that the old primary had already removed.
#[tokio::test(start_paused = true)]
async fn an_intent_replaces_a_dead_entry_that_only_the_next_primary_has() {
    let cluster = Cluster::new();
    cluster.run(0, &["del", "B"]).await;
    let slot = cluster.slot(PARTICIPANT);
    let key = Key::new(Db::default(), cluster.keys[1].as_bytes());
    assert!(cluster.nodes[PARTICIPANT].state.context.store.lock(slot).remove(
        slot,
        key.stored(),
        Version::MAX
    ));
    cluster.filter(|_, _, it| if is_commit(it) { Fate::Unanswered } else { Fate::Delivered });
    cluster.increment_and_crash(MOMENT).await;
    cluster.fail_over(PARTICIPANT);
    assert!(cluster.has_values(["1", "1"]).await);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_only_replaces_values_waits_for_an_intent_too() {
    let cluster = Cluster::new();
    start_slow_finish(&cluster).await;
    let set = |key: &String| Queued::Command {
        spec: Id::Set.spec(),
        db: Db::default(),
        args: vec!["set".into(), key.clone().into(), "7".into()],
    };
    for _with_and_without_the_intent in 0..2 {
        let transaction = Transaction {
            commands: cluster.keys.iter().map(set).collect(),
            watched: Vec::new(),
            proto: Proto::Resp2,
            port: Port::Client,
            reply_limit: usize::MAX,
            connection: Arc::default(),
        };
        assert_eq!(
            cluster.nodes[0].transact(transaction, BTreeMap::new()).await.bytes,
            "*2\r\n+OK\r\n+OK\r\n"
        );
        assert!(cluster.has_values(["7", "7"]).await);
        cluster.run(0, &["del", "A", "B"]).await;
    }
}

/// The replica was the primary in an earlier term, and kept a write that was never acknowledged.
/// That write reaches the intent's slot through a repair or a failover.
#[tokio::test(start_paused = true)]
async fn an_intent_outranks_an_unacknowledged_write_of_a_deposed_primary() {
    for (is_failover, first) in [(false, 1), (false, 20_000), (true, 1), (true, 20_000)] {
        let cluster = Cluster::new();
        cluster.run(0, &["rpush", "B", &"x".repeat(first)]).await;
        let slot = cluster.slot(PARTICIPANT);
        let key = Key::new(Db::default(), cluster.keys[1].as_bytes());
        let store = |node: usize| cluster.nodes[node].state.context.store.lock(slot);
        let base = store(PARTICIPANT).find(slot, key.stored()).unwrap().version();
        let unacknowledged = RecordRef {
            key: key.stored(),
            version: Version { clock: base.clock + 1, ..base },
            expires_at: None,
            body: BodyRef::String(b"unacknowledged"),
            is_plain: false,
        };
        store(PARTICIPANT + TO_REPLICA).merge(slot, unacknowledged);
        cluster.set_primary(PARTICIPANT, PARTICIPANT, 2);

        cluster.filter(|_, _, it| if is_commit(it) { Fate::Unanswered } else { Fate::Delivered });
        let script = "redis.call('incr', KEYS[1]) return redis.call('rpush', KEYS[2], 'second')";
        let transaction = cluster.run(0, &["eval", script, "2", "A", "B"]);
        chickadee_system::runtime::clock::within(MOMENT, transaction).await;
        if is_failover {
            cluster.set_copy(PARTICIPANT, PARTICIPANT, SlotCopy::IN_SYNC, 2);
            cluster.set_primary(PARTICIPANT + TO_REPLICA, PARTICIPANT, 3);
        } else {
            store(PARTICIPANT).merge(slot, unacknowledged);
        }

        assert_eq!(cluster.values().await[0], "$1\r\n1\r\n");
        let last = cluster.run(0, &["lindex", "B", "-1"]).await;
        assert_eq!(last, "$6\r\nsecond\r\n", "failover: {is_failover}, first element: {first}");
    }
}

/// The deposed primary is still cut off when the intent is stored, so its write has a later clock.
#[tokio::test(start_paused = true)]
async fn an_intent_replaces_a_later_write_of_a_deposed_primary() {
    let cluster = Cluster::new();
    cluster.set_primary(PARTICIPANT, PARTICIPANT, 2);
    cluster.filter(|_, _, it| if is_commit(it) { Fate::Unanswered } else { Fate::Delivered });
    cluster.increment_and_crash(MOMENT).await;
    let slot = cluster.slot(PARTICIPANT);
    let key = Key::new(Db::default(), cluster.keys[1].as_bytes());
    {
        let mut shard = cluster.nodes[PARTICIPANT].state.context.store.lock(slot);
        let version = Version { term: 1, clock: shard.header(slot).newest_clock() + 1, origin: 9 };
        let body = BodyRef::String(b"unacknowledged");
        shard.merge(
            slot,
            RecordRef { key: key.stored(), version, expires_at: None, body, is_plain: false },
        );
    }
    assert!(cluster.has_values(["1", "1"]).await);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_waits_for_a_repair_that_outlasts_the_operation_timeout() {
    let cluster = Cluster::new();
    let node = &cluster.nodes[PARTICIPANT].state;
    let slot = cluster.slot(PARTICIPANT);
    let link = node.links.link(NodeId((PARTICIPANT + TO_REPLICA) as u128)).unwrap();
    link.set_dirty(slot);
    node.key_locks.unacknowledged.insert(slot);
    let repair = async {
        tokio::time::sleep(node.context.options.op_timeout * 3 / 2).await;
        link.dirty_slots().clear(slot);
    };
    assert_eq!(tokio::join!(biased; cluster.increment(), repair).0, ":1\r\n");
}
