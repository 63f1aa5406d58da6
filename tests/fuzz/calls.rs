//! Fuzzes a node with calls from an authenticated peer: any message, in any order.
//!
//! One node handles a thousand inputs, so later ones see the state that earlier ones left. A
//! failing input may therefore pass when it is run alone.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee::config::{Acks, AcksShortfall, ReadPolicy};
use chickadee::types::{ByteSize, Db, MemberState, Notices, Phase, Weight};
use chickadee_base::resp::Reply;
use chickadee_base::ring::slot_of;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{
    BodyRef, ClusterFacts, Generation, Identity, NodeId, RecordRef, Slot, SlotSet, Term, Version,
    WallMillis,
};
use chickadee_cluster::limits::REPLICATION_QUEUE_MAX;
use chickadee_cluster::{
    ClusterHandle, ClusterOptions, ClusterParts, ClusterState, MemberPort, PeerService,
};
use chickadee_command::table::ROWS;
use chickadee_peer::membership::service::{MemberInfo, MemberTable};
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::hello::Protocols;
use chickadee_peer::wire::member::{MemberAnswer, MemberRequest};
use chickadee_peer::wire::message::{
    KeyNameFilter, KeysRequest, Listing, Request, Response, RoundNotice, SlotOperation,
};
use chickadee_peer::wire::raw::{Args, Raw};
use chickadee_peer::wire::roster::{
    Amendment, Ballot, Rank, Roster, RosterId, RosterRequest, Voter,
};
use chickadee_peer::wire::summary::SummaryEntry;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::{Moment, Policy, Store, StoreOptions};
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::clock::{SharedClock, SimulatedClock, SteadyClock};
use chickadee_system::runtime::tasks::{BoxFuture, Executor};
use tokio::runtime::{Builder, Runtime};

use crate::{LISTS, within};

const ME: NodeId = NodeId(0);
const INSIDER: Caller = Caller { node: NodeId(1), generation: Generation(1) };
const STORE_LIMIT: u64 = 1 << 20;
const RUNS_OF_A_NODE: u32 = 1000;

/// The node under test. Its clock is simulated, so timeouts take no real time.
pub(crate) struct Node {
    runtime: Runtime,
    pub(crate) shared: Arc<ClusterState>,
    service: PeerService,
    runs: u32,
}

thread_local! {
    static NODE: RefCell<Option<Node>> = const { RefCell::new(None) };
}

/// Runs `work` on the current node, which is replaced after [`RUNS_OF_A_NODE`] runs.
pub(crate) fn with_node(work: impl FnOnce(&Node)) {
    NODE.with_borrow_mut(|place| {
        if let Some(worn) = place.take_if(|node| node.runs == RUNS_OF_A_NODE) {
            let used = worn.shared.store().totals(worn.shared.wall()).used_bytes;
            assert!(used <= 2 * STORE_LIMIT, "{used} bytes in a store of {STORE_LIMIT}");
        }
        let node = place.get_or_insert_with(Node::new);
        node.runs += 1;
        work(node);
    });
}

/// Checks that each call has a decodable response, and each command exactly one reply.
pub(crate) fn calls(input: &[u8]) {
    with_node(|node| {
        // The limit on allocated memory allows for full replication queues: a flush is queued for
        // the replicas of each slot, and nothing drains those queues here.
        let allowed = 5 * LISTS + 4 * REPLICATION_QUEUE_MAX + 512 * input.len();
        let Some(answer) = within(allowed, || node.call(input)) else { return };
        let Some(response) = Response::decode(&answer) else { panic!("not an answer: {answer:?}") };
        if let Response::Reply(Raw(reply))
        | Response::ReplyUnder(_, Raw(reply))
        | Response::Executed { reply: Raw(reply), .. } = response
        {
            let decoded = Reply::decode(reply);
            assert!(matches!(decoded, Ok(Some((_, taken))) if taken == reply.len()), "{reply:?}");
        }
    });
}

impl Node {
    fn new() -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime of one thread can be made");
        let context = runtime.enter();
        let clock = Arc::new(SimulatedClock::new(WallMillis(1_700_000_000_000)));
        let shared = shared(clock);
        for slot in Slot::all() {
            let mut shard = shared.store().lock(slot);
            let copy = &mut shard.header_mut(slot).copy;
            copy.declare_in_sync();
            copy.take(NodeId(1), 0, Moment::default());
        }
        // The first record makes the store allocate a mostly unused slab. Store one now, so that
        // the slab does not count against the memory limit of an input.
        shared.store().lock(slot_of(b"k")).merge(slot_of(b"k"), record());
        let peers = MemoryNetwork::new().join(ME, Arc::new(Nobody));
        let cache = ClusterHandle::new(Arc::clone(&shared), peers);
        let service = PeerService::new(cache, Arc::new(Nobody));
        drop(context);
        let node = Self { runtime, shared, service, runs: 0 };
        node.call(&Request::Roster(Box::new(RosterRequest::Install(roster().into()))).encode());
        node.shared.confirm_roster();
        node
    }

    /// Returns the response, if there is one within a minute.
    fn call(&self, request: &[u8]) -> Option<Bytes> {
        self.runtime.block_on(async {
            match self.service.serve(INSIDER, request, Duration::from_secs(2)) {
                ServerAnswer::Now(answer) => Some(answer),
                ServerAnswer::Later(answer) => {
                    tokio::time::timeout(Duration::from_mins(1), answer).await.ok()
                }
            }
        })
    }
}

fn shared(clock: SharedClock) -> Arc<ClusterState> {
    let store = Store::new(StoreOptions {
        shards: 2,
        limit: ByteSize(STORE_LIMIT),
        policy: Policy::Evict,
        digest_seed: 1,
        hash_seed: 2,
        slot_of,
    });
    let options = ClusterOptions {
        me: ME,
        generation: Generation(1),
        former: BTreeSet::new(),
        ran_until: None,
        restart_wait: Duration::from_mins(10),
        acks: Acks::Quorum,
        acks_shortfall: AcksShortfall::Accept,
        library_reads: ReadPolicy::Nearest,
        call_timeout: Duration::from_millis(250),
        op_timeout: Duration::from_secs(2),
        sync_rate: ByteSize(0),
        repair_interval: Duration::from_mins(1),
        max_value: ByteSize(64 * 1024),
        script_time: Duration::from_millis(1),
        notices: Notices::default(),
    };
    let parts = ClusterParts {
        store: Arc::new(store),
        clock: Arc::new(SteadyClock::new(clock)),
        rng: Randomness::from_seed(7),
        metrics: Metrics::unregistered(),
        table: Arc::new(table()),
        roster: None,
        scripts: Executor::Caller,
        spare_scripts: Executor::Caller,
    };
    let shared = ClusterState::new(options, parts);
    shared.publish(Arc::new(table()));
    shared
}

/// Returns a record of the key `k`.
pub(crate) fn record() -> RecordRef<'static> {
    let version = Version { term: 1, clock: 1000, origin: 9 };
    let body = BodyRef::String(b"value");
    RecordRef {
        key: b"\0k",
        version,
        expires_at: Some(WallMillis(u64::MAX)),
        body,
        is_plain: false,
    }
}

/// Returns a member table with the node and its peer.
fn table() -> MemberTable {
    let member = |node| MemberInfo {
        identity: Identity {
            node,
            gossip: ([127, 0, 0, 1], 7400).into(),
            generation: Generation(1),
            revision: 0,
            phase: Phase::Active,
            weight: Weight::DEFAULT,
            zone: 0,
        },
        state: MemberState::Alive,
        since: WallMillis(0),
        removed: false,
        meta: None,
        newest_level: None,
        ports: chickadee_base::types::OptionalPorts::NONE,
    };
    let facts = ClusterFacts {
        name: "fuzz".parse().expect("a name"),
        replicas: 2,
        virtual_nodes: 8,
        ring_grace: Duration::from_secs(30),
        tombstone_grace: Duration::from_hours(1),
        revision: 1,
        origin: 0,
    };
    MemberTable {
        me: ME,
        members: vec![member(ME), member(INSIDER.node)],
        facts,
        level: chickadee_base::types::LevelReport {
            current: Protocols::OWN.newest,
            supported: Protocols::OWN.newest,
            ..Default::default()
        },
        refutations: 0,
        formed: true,
        waiting_for: String::new(),
    }
}

/// A stub for the other parts of the node.
struct Nobody;

impl MemberPort for Nobody {
    fn announce(&self, _phase: Phase) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn serve(&self, _from: Caller, _request: MemberRequest) -> BoxFuture<'static, MemberAnswer> {
        Box::pin(async { MemberAnswer::Busy })
    }
}

impl Serve for Nobody {
    fn serve(&self, _from: Caller, _request: &[u8], _timeout: Duration) -> ServerAnswer {
        ServerAnswer::Now(Response::Unsupported.encode())
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    requests()
}

/// Returns sample requests and commands, encoded.
pub(crate) fn requests() -> Vec<Vec<u8>> {
    let commands = [
        "set k value ex 10 nx get",
        "append k tail",
        "setrange k 1000 part",
        "getrange k 0 -1",
        "incrbyfloat n 1.5e3",
        "incrby n -7",
        "getex k persist",
        "mset {k}a 1 {k}b 2",
        "del k",
        "expire k 100 gt",
        "object encoding k",
        "eval redis.call('incr',KEYS[1]) 1 n",
        "eval while(true)do(end) 1 n",
    ];
    let run = |command: &'static str| {
        let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        let spec = ROWS
            .iter()
            .find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(args[0]))
            .expect("a command");
        let spec =
            spec.subcommands.iter().find(|sub| sub.last_name() == "encoding").unwrap_or(spec);
        Request::Run(SlotOperation {
            command: spec.id.wire(),
            db: Db::default(),
            resp3: false,
            failover: false,
            term: 0,
            slot: slot_of(b"k"),
            reply_limit: 1 << 20,
            args: Args::Own(args.into_iter().collect()),
        })
    };
    let slot = slot_of(b"k");
    let slots = SlotSet::full;
    let keys = |names| KeysRequest {
        db: Db::default(),
        slots: slots(),
        resume_at: [(slot, 7)].into(),
        failover: false,
        names,
    };
    let term = Term { counter: 3, node: 9 };
    let base = roster().id;
    let batch = crate::peers::replicated();
    let compressed = crate::peers::compressed_batch();
    let others = [
        Request::Replicate(Raw(&batch)),
        Request::ReplicateCompressed(Raw(&compressed)),
        Request::ReplicateAbridged {
            references: Raw(&[]),
            rest: Raw(&batch),
            is_compressed: false,
        },
        Request::Summary { known: None },
        Request::Subscribed(vec![SummaryEntry::name(b"news"), SummaryEntry::prefix(b"user:")]),
        Request::SlotReport {
            known: None,
            heard: u64::from(term.node),
            notice: Some(RoundNotice::Alarm),
            roster: base,
        },
        Request::Handover { slots: slots(), paused_at: WallMillis(0) },
        Request::Keys(keys(Some(KeyNameFilter {
            visit_limit: 100,
            pattern: Raw(b"k*"),
            kind: Some(2),
        }))),
        Request::Keys(keys(None)),
        Request::Scan(Listing::Databases, keys(None)),
        Request::Scan(
            Listing::Records,
            keys(Some(KeyNameFilter { visit_limit: 1000, pattern: Raw(b"*"), kind: None })),
        ),
        Request::Flush { db: None, slots: std::iter::once(slot).collect() },
        Request::Explain { slot, key: Raw(b"\0k") },
        Request::Digests { slots: slots() },
        Request::Fetch { slot, hashes: vec![1, 2] },
        Request::Member(MemberRequest::PushPull { fingerprint: 300 }),
        Request::Present,
        Request::Probe { node: INSIDER.node },
        Request::Terms { slots: slots(), claims: vec![term.node] },
    ];
    let about_roster = roster_requests().map(|request| Request::Roster(Box::new(request)));
    let all = commands.into_iter().map(run).chain(others).chain(about_roster);
    all.map(|request| request.encode().to_vec()).collect()
}

/// Returns the roster in which the node and its peer vote, and hold all slots.
fn roster() -> Roster {
    let nodes = [ME, INSIDER.node];
    let voter =
        |node: NodeId| Voter { node, name: format!("n{}", node.0).parse().expect("a name") };
    Roster {
        id: RosterId { history: 7, number: 1 },
        voters: nodes.map(voter).into(),
        holders: nodes.map(|node| (node, SlotSet::full())).into(),
        ..Roster::default()
    }
}

fn roster_requests() -> [RosterRequest; 5] {
    let base = roster().id;
    let ballot = Ballot { round: 1, node: INSIDER.node };
    let slots = || std::iter::once(slot_of(b"other")).collect();
    let change = vec![
        Amendment::Demote(ME),
        Amendment::Strike { nodes: [INSIDER.node].into(), slots: slots() },
        Amendment::Reset { node: ME, source: Rank::VOID, slots: slots() },
    ];
    [
        RosterRequest::Prepare { base, ballot },
        RosterRequest::Accept { base, ballot, change: change.clone() },
        RosterRequest::Install(Arc::new(roster().amended(&change))),
        RosterRequest::Decided { base, change },
        RosterRequest::Fetch,
    ]
}
