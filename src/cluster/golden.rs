//! Tests that compare encodings with recorded bytes, so that they cannot change unnoticed: the
//! values of every type as a node stores, replicates and dumps them, and the numbers that nodes
//! must agree on (see `chickadee_base::golden`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::golden::Golden;
use chickadee_base::resp::Reply;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{
    ClusterFacts, ClusterId, Db, Event, Generation, Kind, NodeId, Phase, Slot, SlotSet, StatId,
    Term, Version, WallMillis, Zone,
};
use chickadee_command::lookups::Lookups;
use chickadee_command::table::parse;
use chickadee_command::{Id, WatchedState, blocking, transaction};
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::bundle;
use chickadee_peer::wire::envelope::{decode_reply, put_part};
use chickadee_peer::wire::message::{Request, Response, SlotOperation};
use chickadee_peer::wire::operation::{NO_CONTEXT, OperationContext};
use chickadee_peer::wire::raw::{Args, Raw};
use chickadee_peer::wire::roster::{
    Amendment, Ballot, Origin, Rank, Reset, Roster, RosterId, RosterRequest,
};
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::SlotCopy;
use tokio::sync::mpsc;

use crate::execution::program::base::{blocks_of, copy_cell};
use crate::failover::roles::roster_store::{SnapshotId, SnapshotMark, StoredRoster};
use crate::failover::roster::agreement::Votes;
use crate::peers::link::ToDrive;
use crate::peers::serve::PeerService;
use crate::routing::call::hazard::hash_of;
use crate::routing::call::operation::Operation;
use crate::state::{ClusterHandle, ClusterState};
use crate::tests::{FixedMembers, handle_beside, node, table_of, voter};

const PRIMARY: NodeId = NodeId(0);
const REPLICA: NodeId = NodeId(1);

/// A value under the key `k`: the commands that write it, and those that read all of it.
struct Sample {
    name: &'static str,
    writes: Vec<String>,
    reads: &'static [&'static str],
}

fn sample(name: &'static str, writes: &[&str], reads: &'static [&'static str]) -> Sample {
    Sample { name, writes: writes.iter().map(|it| (*it).to_owned()).collect(), reads }
}

const HASH: &[&str] = &["hgetall k", "hget k b", "hpexpiretime k fields 2 a b", "hlen k"];
const SET: &[&str] = &["smembers k", "sismember k b"];
const SORTED: &[&str] = &["zrange k 0 -1 withscores", "zscore k b", "zrank k b"];
const LIST: &[&str] = &["lrange k 0 -1", "lindex k 2"];
const STREAM: &[&str] = &["xrange k - +", "xinfo groups k", "xpending k g"];

fn small_samples() -> Vec<Sample> {
    let long = format!("rpush k {}", "x".repeat(300));
    let stream = [
        "xadd k 5-6 a 1 b 2",
        "xadd k 7-8 c 3",
        "xadd k 9-10 d 4",
        "xdel k 7-8",
        "xgroup create k g 0",
        "xreadgroup group g reader count 1 streams k >",
    ];
    vec![
        sample("string", &["setnx k value", "setrange k 7 end", "append k s"], &["get k"]),
        sample("expiring", &["setnx k value", "pexpireat k 1900000000000"], &["get k"]),
        sample("hyperloglog", &["pfadd k a b c"], &["pfcount k"]),
        sample("hash", &["hset k a 1 b 22 c 333", "hset k b two", "hdel k c"], HASH),
        sample("timed-hash", &["hset k a 1 b 22", "hpexpireat k 1900000000000 fields 1 b"], HASH),
        sample("set", &["sadd k a b ccc", "srem k a"], SET),
        sample("zset", &["zadd k 1.5 a -2 b inf c", "zincrby k 0.25 b"], SORTED),
        sample("geo", &["geoadd k 13.4 52.5 a -71.1 42.4 b"], SORTED),
        sample("list", &["rpush k a bb", "lpush k ccc", &long, "lset k 1 d"], LIST),
        sample("stream", &stream, STREAM),
    ]
}

/// Values whose items fill more than one block, and that therefore also have blocks that index
/// them.
fn large_samples() -> Vec<Sample> {
    let many = |command: &str, item: fn(usize) -> String| {
        format!("{command} {}", (0..24).map(item).collect::<Vec<_>>().join(" "))
    };
    let entries = (1..=12).map(|n| format!("xadd k {n}-1 field {n:0200}"));
    let entries = entries.chain(["xgroup create k g 0".to_owned()]).collect();
    let hash = many("hset k", |n| format!("f{n} {n:0100}"));
    let set = many("sadd k", |n| format!("{n:0100}"));
    let sorted = many("zadd k", |n| format!("{n}.5 {n:0100}"));
    let list = many("rpush k", |n| format!("{n:0100}"));
    vec![
        sample("large-hash", &[&hash, "hset k b 2", "hdel k f3"], HASH),
        sample("large-set", &[&set, "sadd k b"], SET),
        sample("large-zset", &[&sorted, "zadd k 7 b"], SORTED),
        sample("large-list", &[&list, "lpop k"], LIST),
        Sample { name: "large-stream", writes: entries, reads: STREAM },
    ]
}

fn samples() -> impl Iterator<Item = Sample> {
    small_samples().into_iter().chain(large_samples())
}

fn slot() -> Slot {
    slot_of(b"k")
}

/// Returns one node of two, whose copy of the slot is out of sync.
fn member(me: NodeId) -> Arc<ClusterState> {
    let table = Arc::new(table_of(me, &[(0, Phase::Active), (1, Phase::Active)]));
    let state = node(Arc::clone(&table));
    state.publish(table);
    state
}

fn with_copy(state: Arc<ClusterState>, copy: SlotCopy) -> Arc<ClusterState> {
    let term = Term { counter: 3, node: PRIMARY.tag() };
    state.context.store.lock(slot()).header_mut(slot()).copy = copy.under(term);
    state
}

fn primary() -> Arc<ClusterState> {
    with_copy(member(PRIMARY), SlotCopy::PRIMARY)
}

fn operation_on_slot<'a>(command: u16, args: &'a [&'a [u8]]) -> SlotOperation<'a> {
    SlotOperation {
        command,
        db: Db::new(2).unwrap(),
        resp3: false,
        failover: false,
        term: 0,
        slot: slot(),
        reply_limit: 1 << 20,
        args: Args::Borrowed(args),
    }
}

/// Executes a command, which must not fail, and returns its reply.
fn execute(state: &ClusterState, args: &[&[u8]], to_drive: &mut ToDrive) -> Vec<u8> {
    let spec = parse::resolve(args).unwrap();
    let slot_op = operation_on_slot(spec.id.wire(), args);
    let mut reply = Vec::new();
    let operation = Operation {
        spec,
        slot_op: &slot_op,
        context: &NO_CONTEXT,
        now: state.context.clock.wall(),
        place: None,
    };
    drop(state.primary.read_or_write(operation, (&mut reply).into(), to_drive));
    assert!(reply.first().is_some_and(|it| *it != b'-'), "{}: {}", spec.name, reply.escape_ascii());
    reply
}

fn run(state: &ClusterState, command: &str, to_drive: &mut ToDrive) -> Vec<u8> {
    execute(state, &command.split(' ').map(str::as_bytes).collect::<Vec<_>>(), to_drive)
}

impl Sample {
    fn written(&self) -> Arc<ClusterState> {
        let state = primary();
        for command in &self.writes {
            run(&state, command, &mut ToDrive::new());
        }
        state
    }

    /// Makes a node the primary, and returns its replies to the reads.
    fn read(&self, state: Arc<ClusterState>) -> Vec<String> {
        let state = with_copy(state, SlotCopy::PRIMARY);
        let read = |it: &&str| run(&state, it, &mut ToDrive::new()).escape_ascii().to_string();
        self.reads.iter().chain(&["type k"]).map(read).collect()
    }
}

fn digest(state: &ClusterState) -> u64 {
    state.context.store.lock(slot()).header(slot()).digest()
}

fn snapshot_piece(state: &ClusterState) -> Vec<u8> {
    let mut piece = Vec::new();
    assert_eq!(state.snapshot_piece(slot(), 0, &mut piece), (1, None));
    piece
}

#[tokio::test(start_paused = true)]
async fn the_blocks_and_digests_of_every_type_keep_their_bytes() {
    let mut golden = Golden::open("values");
    for sample in samples() {
        let name = sample.name;
        let written = sample.written();
        let loaded = member(PRIMARY);
        let pinned = golden.check(name, &snapshot_piece(&written));
        assert_eq!(loaded.load_piece(&pinned).unwrap().keys, 1, "{name}");
        golden.check(&format!("{name}.digest"), &digest(&written).to_be_bytes());
        assert_eq!(digest(&loaded), digest(&written), "{name}");
        assert_eq!(sample.read(loaded), sample.read(written), "{name}");
    }
    for kind in Kind::ALL {
        for name in [kind.name().to_owned(), format!("large-{}", kind.name())] {
            assert!(samples().any(|sample| sample.name == name), "{name} has no sample");
        }
    }

    let flushed = primary();
    let loaded = member(PRIMARY);
    let floor = |clock| Version { term: 2, clock, origin: 0x0708_090a };
    flushed.context.store.lock(slot()).set_floor(slot(), None, floor(0x0102));
    flushed.context.store.lock(slot()).set_floor(slot(), Db::new(5), floor(0x0304));
    for command in ["set k value", "del k"] {
        run(&flushed, command, &mut ToDrive::new());
    }
    loaded.load_piece(&golden.check("floors-and-tombstone", &snapshot_piece(&flushed))).unwrap();
    let contents = |state: &ClusterState| {
        let shard = state.context.store.lock(slot());
        let mut entries = Vec::new();
        shard.scan(slot(), 0, usize::MAX, &mut |hash, entry| {
            entries.push((hash, entry.version(), entry.is_tombstone()));
        });
        let header = shard.header(slot());
        (entries, header.floors().collect::<Vec<_>>(), header.forgotten)
    };
    assert_eq!(contents(&loaded), contents(&flushed));
    golden.finish();
}

#[tokio::test(start_paused = true)]
async fn plain_strings_keep_their_bytes() {
    let mut golden = Golden::open("plain_strings");
    let written = primary();
    for (name, command) in [("lasting", "set k value"), ("expiring", "pexpireat k 1900000000000")] {
        run(&written, command, &mut ToDrive::new());
        let loaded = member(PRIMARY);
        loaded.load_piece(&golden.check(name, &snapshot_piece(&written))).unwrap();
        assert_eq!(digest(&loaded), digest(&written), "{name}");
    }
    golden.finish();
}

/// Asserts that a `DUMP` payload restores the value of a sample.
fn assert_restores(payload: &[u8], sample: &Sample) {
    let restored = primary();
    execute(&restored, &[b"restore", b"k", b"0", payload], &mut ToDrive::new());
    assert_eq!(sample.read(restored), sample.read(sample.written()), "{}", sample.name);
}

#[tokio::test(start_paused = true)]
async fn dumps_of_the_first_release_are_restored() {
    let mut golden = Golden::open("dumps");
    // A dump contains items rather than blocks, so large values need no separate case.
    for sample in small_samples() {
        assert_restores(&golden.stored(sample.name), &sample);
    }
    golden.finish();
}

/// A mock replica that forwards the batches it receives to a channel.
struct Recorder(mpsc::Sender<Vec<u8>>);

impl Serve for Recorder {
    fn serve(&self, _from: Caller, request: &[u8], _timeout: Duration) -> ServerAnswer {
        let Some(Request::Replicate(Raw(batch))) = Request::decode(request) else {
            panic!("not a batch");
        };
        self.0.try_send(batch.to_vec()).unwrap();
        ServerAnswer::Now(Response::Replicated(Vec::new()).encode())
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

#[tokio::test(start_paused = true)]
async fn the_changes_of_every_type_keep_their_bytes() {
    let mut golden = Golden::open("changes");
    for sample in samples() {
        let (network, (sender, mut batches)) = (MemoryNetwork::new(), mpsc::channel(1));
        let _recorder = network.join(REPLICA, Arc::new(Recorder(sender)));
        let handle: ClusterHandle = handle_beside(primary(), &network);
        let mut sent = Vec::new();
        for command in &sample.writes {
            let mut to_drive = ToDrive::new();
            run(&handle.state, command, &mut to_drive);
            handle.services.replicator.drive(to_drive);
            let batch =
                chickadee_system::runtime::clock::within(Duration::from_secs(1), batches.recv())
                    .await;
            sent.extend(batch.flatten().expect("each write is replicated"));
        }
        let replica = with_copy(member(REPLICA), SlotCopy::IN_SYNC);
        let outcomes = replica.replication.apply_batch(PRIMARY, &golden.check(sample.name, &sent));
        assert_eq!(outcomes, Response::Replicated(Vec::new()), "{}", sample.name);
        assert_eq!(digest(&replica), digest(&handle.state), "{}", sample.name);
        assert_eq!(sample.read(replica), sample.read(Arc::clone(&handle.state)), "{}", sample.name);
    }
    golden.finish();
}

/// The tests of `ring` pin the placement, and those of `command::table` the numbers of commands.
#[tokio::test(start_paused = true)]
async fn the_numbers_that_nodes_agree_on_stay() {
    let mut golden = Golden::open("numbers");
    let state = member(PRIMARY);
    for key in ["key", "{user}.name", "{}x", "a-name-of-more-than-sixteen-bytes"] {
        golden.check(&format!("slot.{key}"), &slot_of(key.as_bytes()).get().to_be_bytes());
        let hash = state.context.store.key_hash(&[&[3], key.as_bytes()].concat());
        golden.check(&format!("hash.{key}"), &hash.to_be_bytes());
    }
    golden.check("tag.node", &NodeId(0x0102_0304 << 70 | 5).tag().to_be_bytes());
    golden.check("tag.zone", &"north".parse::<Zone>().unwrap().tag().to_be_bytes());
    golden.check("heard", &state.view().live_fingerprint().to_be_bytes());
    for kind in Kind::ALL {
        let pinned = golden.check(&format!("type.{}", kind.name()), &[kind.number()]);
        assert_eq!(Kind::numbered(pinned[0]), Some(kind));
    }
    for event in (0..=u8::MAX).filter_map(Event::numbered) {
        let pinned = golden.check(&format!("event.{}", event.name()), &[event.number()]);
        assert_eq!(Event::numbered(pinned[0]), Some(event));
    }
    let args: [&[u8]; 7] = [b"xreadgroup", b"group", b"team", b"ada", b"streams", b"k", b">"];
    let pinned =
        golden.check("mark.group", &blocking::wait_marker(Id::XReadGroup.spec(), &args, b">"));
    assert_eq!(blocking::group_of(&pinned), b"team");
    golden.finish();
}

#[test]
fn the_arguments_of_a_transaction_keep_their_bytes() {
    let mut golden = Golden::open("transaction");
    let version = Version { term: 0x0102, clock: 0x0304_0506_0708, origin: 0x090a_0b0c };
    let seen = WatchedState { version, is_live: true, valid_until: Some(WallMillis(0x0d0e)) };
    let db = Db::new(6).unwrap();
    let mut args = transaction::begin();
    transaction::put_watch(&mut args, db, Bytes::from("watched"), seen);
    let command = ["hset", "key", "field", "value"];
    transaction::put(&mut args, Id::HSet.spec(), db, command.map(Bytes::from).into_iter());
    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
    let pinned = golden.check("exec", &postcard::to_stdvec(&Args::Borrowed(&args)).unwrap());
    let decoded: Args<'_> = postcard::from_bytes(&pinned).unwrap();
    let steps: Vec<_> = transaction::steps(Id::Exec.spec(), Db::default(), &decoded).collect();
    let [watch, write] = steps[..] else { panic!("{steps:?}") };
    assert_eq!(watch.compared().map(|(_, seen)| WatchedState::from_bytes(seen)), Some(Some(seen)));
    assert_eq!((write.spec.id, write.db), (Id::HSet, db));
    assert_eq!(write.args, command.map(str::as_bytes));
    golden.finish();
}

/// Returns the only node of a cluster.
fn only_node() -> Arc<ClusterState> {
    let table = Arc::new(table_of(PRIMARY, &[(0, Phase::Active)]));
    let state = node(Arc::clone(&table));
    state.publish(table);
    with_copy(state, SlotCopy::PRIMARY)
}

/// Returns the node's encoded answer to a peer's encoded request.
async fn answer(state: &Arc<ClusterState>, request: &[u8]) -> Bytes {
    let handle = handle_beside(Arc::clone(state), &MemoryNetwork::new());
    let service = PeerService::new(handle, Arc::new(FixedMembers));
    let caller = Caller { node: REPLICA, generation: Generation(1) };
    match service.serve(caller, request, Duration::from_secs(1)) {
        ServerAnswer::Now(answer) => answer,
        ServerAnswer::Later(answer) => answer.await,
    }
}

#[tokio::test(start_paused = true)]
async fn the_encoded_rights_of_a_script_keep_their_meaning() {
    // The rights to run `GET` and `HSET`, and to read the keys `k*`.
    const RIGHTS: &[u8] = b"\x01\x07\x02\0\0\0\0\0\x80\x80\x04\0\0\x01\x01\0\x02k*\0\0\0\x02";
    let context = OperationContext { rights: vec![Some(RIGHTS.into())], ..NO_CONTEXT.clone() };
    let state = only_node();
    run(&state, "set k v", &mut ToDrive::new());
    for (script, expected) in [
        ("return redis.call('get', KEYS[1])", "$1\r\nv\r\n"),
        ("return redis.pcall('del', 'k') ~= 1", ":1\r\n"),
    ] {
        let args = ["eval", script, "1", "k"].map(str::as_bytes);
        let slot_op = operation_on_slot(Id::Eval.wire(), &args);
        let request = Request::Execute { context: context.clone(), is_long: false, slot_op };
        let (reply, _) = decode_reply(&answer(&state, &request.encode()).await).unwrap();
        assert_eq!(reply.bytes, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn dumps_in_the_format_of_redis_keep_their_bytes() {
    let mut golden = Golden::open("redis_dumps");
    for sample in small_samples() {
        let reply = run(&sample.written(), "dump k", &mut ToDrive::new());
        let Ok(Some((Reply::Bulk(dump), _))) = Reply::decode(&reply) else { panic!("no dump") };
        assert_restores(&golden.check(sample.name, &dump), &sample);
    }
    golden.finish();
}

#[tokio::test(start_paused = true)]
async fn the_eviction_watermark_in_a_snapshot_keeps_its_bytes() {
    const CLOCK: u64 = 0x0102_0304;
    let mut golden = Golden::open("watermark");
    let written = only_node();
    written.context.store.lock(slot()).header_mut(slot()).forget(CLOCK);
    for (name, command, keys) in [("alone", "get k", 0), ("before-a-record", "setnx k value", 1)] {
        run(&written, command, &mut ToDrive::new());
        let mut piece = Vec::new();
        assert_eq!(written.snapshot_piece(slot(), 0, &mut piece), (keys, None));
        let loaded = member(PRIMARY);
        assert_eq!(loaded.load_piece(&golden.check(name, &piece)).unwrap().keys, keys);
        assert_eq!(loaded.context.store.lock(slot()).header(slot()).forgotten, CLOCK);
    }
    golden.finish();
}

#[tokio::test(start_paused = true)]
async fn typed_operations_and_their_answers_keep_their_bytes() {
    let counted = OperationContext::plain(true);
    let traced = OperationContext { trace: Some(256), ..NO_CONTEXT.clone() };
    let aged = OperationContext { wants_intent_age: true, ..counted.clone() };
    let samples = [
        ("miss", &counted, "get k"),
        ("watch-missing", &counted, "watch k"),
        ("write", &counted, "set k v get"),
        ("hit", &counted, "get k"),
        ("aged", &aged, "mget k k {k}missing"),
        ("trace", &traced, "eval return(redis.call('get',KEYS[1])) 1 k"),
        ("many-slots", &traced, "eval return(redis.call('get','other')) 1 k"),
    ];
    let mut golden = Golden::open("typed_operations");
    let state = only_node();
    let mut parts = Vec::new();
    for (name, context, command) in samples {
        let args: Vec<_> = command.split(' ').map(str::as_bytes).collect();
        let spec = parse::resolve(&args).unwrap();
        let slot_op = operation_on_slot(spec.id.wire(), &args);
        if !matches!(spec.id, Id::Eval | Id::Watch) {
            bundle::put(&mut parts, |out| put_part(out, &slot_op, context));
        }
        let request = Request::Execute { context: context.clone(), is_long: false, slot_op };
        let request = golden.check(name, &request.encode());
        golden.check(&format!("{name}.answer"), &answer(&state, &request).await);
    }
    let request = golden.check("bundle", &Request::RunAll(Raw(&parts)).encode());
    golden.check("bundle.answer", &answer(&only_node(), &request).await);
    golden.finish();
}

#[test]
fn the_numbers_of_level_three_stay() {
    let mut golden = Golden::open("numbers_of_level_three");
    let slots: SlotSet = [0, 70, 16_383].into_iter().filter_map(Slot::new).collect();
    golden.check("leased-slots", &slots.fingerprint().to_be_bytes());
    golden.check_postcard("figure.weight", &StatId::WEIGHT);
    golden.check_postcard("figure.overloaded", &StatId::OVERLOADED);
    golden.check_postcard("figure.relayed-peer", &StatId::RELAYED_PEER);
    let mut reply = b"+OK\r\n".to_vec();
    Lookups { hits: 0x0102, misses: 0x0304 }.put_trailer(&mut reply);
    golden.check("lookups", &reply);
    golden.finish();
}

#[tokio::test(start_paused = true)]
async fn the_indexes_of_large_values_keep_their_bytes() {
    let mut golden = Golden::open("indexes");
    let mut hash = large_samples().remove(0);
    hash.name = "expiries";
    hash.writes.push("hpexpireat k 1900000000000 fields 2 b f5".to_owned());
    let mut writes: Vec<_> = (1..=260).map(|n| format!("xadd k {n}-1 f v")).collect();
    writes.push("xgroup create k g 0".to_owned());
    writes
        .extend(["ada", "bob"].map(|it| format!("xreadgroup group g {it} count 257 streams k >")));
    let stream = Sample { name: "consumers", writes, reads: &["xpending k g - + 9 bob"] };
    for sample in [hash, stream] {
        let written = sample.written();
        let loaded = member(PRIMARY);
        loaded.load_piece(&golden.check(sample.name, &snapshot_piece(&written))).unwrap();
        assert_eq!(digest(&loaded), digest(&written), "{}", sample.name);
        assert_eq!(sample.read(loaded), sample.read(written), "{}", sample.name);
    }

    // A transaction fetches the tables of a collection in chunks, numbered after its blocks.
    let writes = (0..70).map(|n| format!("zadd k {n} {n:01100}")).collect();
    let written = Sample { name: "tables", writes, reads: &[] }.written();
    let shard = written.context.store.lock(slot());
    let entry = shard.find(slot(), b"\x02k").unwrap();
    for cell in 0..15 {
        let chunk = copy_cell(entry, blocks_of(entry).count() + cell);
        golden.check_postcard(&format!("table-chunk.{cell}"), &chunk);
    }
    golden.finish();
}

#[tokio::test(start_paused = true)]
async fn scripts_that_travel_by_hash_keep_their_bytes() {
    let mut golden = Golden::open("scripts_by_hash");
    let source = format!("return 7 --{}", "x".repeat(256));
    let hash = "a84f0f89dbb4714a7972a3d8b843c62ce1c77d84";
    let function = format!("song\n{hash}");
    let state = only_node();
    for (name, id, start) in [
        ("unknown", Id::EvalSha, ["evalsha", hash]),
        ("resent", Id::Eval, ["evalsha", &source]),
        ("known", Id::EvalSha, ["evalsha", hash]),
        ("function", Id::FCall, ["fcall", &function]),
    ] {
        let args = [start[0], start[1], "1", "k"].map(str::as_bytes);
        let slot_op = operation_on_slot(id.wire(), &args);
        let request = Request::Execute { context: NO_CONTEXT.clone(), is_long: false, slot_op };
        let request = golden.check(name, &request.encode());
        golden.check(&format!("{name}.answer"), &answer(&state, &request).await);
        golden.check(&format!("{name}.fingerprint"), &hash_of(id.spec(), &args).to_be_bytes());
    }
    golden.finish();
}

#[tokio::test(start_paused = true)]
async fn the_numbers_of_level_four_stay() {
    let mut golden = Golden::open("numbers_of_level_four");
    let stats = [
        StatId::FAILING_COMMANDS,
        StatId::REFUSED_CLIENTS,
        StatId::DROPPED_MESSAGES,
        StatId::STALLED_PERCENT,
        StatId::SLOW_COMMANDS_MILLIS,
        StatId::SLOW_PEER,
        StatId::SLOW_PEER_MILLIS,
        StatId::QUARANTINED_COMMANDS,
        StatId::ROLLED_BACK_SLOTS,
        StatId::RECENT_ROLLED_BACK_SLOTS,
        StatId::ROLLED_BACK_AT,
        StatId::STARTED_AT,
        StatId::RECENT_LOST_SLOTS,
        StatId::SLOTS_LOST_AT,
        StatId::FOREIGN_CLUSTER,
        StatId::CLIENT_CERTIFICATE_EXPIRED,
        StatId::PEER_CERTIFICATE_EXPIRED,
        StatId::RENEWAL_FAILING,
        StatId::LOG_BLOCKED,
    ];
    golden.check_postcard("figures", &stats);
    let state = only_node();
    let facts = ClusterFacts { revision: 300, origin: 301, ..state.view().table.facts.clone() };
    golden.check_postcard("cluster-id", &ClusterId::derive(&facts));
    run(&state, "set k v", &mut ToDrive::new());
    let request = Request::CountKeys(Db::new(2).unwrap()).encode();
    golden.check("key-count", &answer(&state, &request).await);
    for command in ["hget k field".to_owned(), format!("sort k by {}", "x".repeat(300))] {
        let args: Vec<_> = command.split(' ').map(str::as_bytes).collect();
        let spec = parse::resolve(&args).unwrap();
        golden.check(&format!("fingerprint.{}", spec.name), &hash_of(spec, &args).to_be_bytes());
    }
    golden.finish();
}

/// The tests of the node's `roster_file` pin the file around it.
#[test]
fn the_stored_roster_keeps_its_bytes() {
    let mut golden = Golden::open("stored_roster");
    let slots = |first: u16| (first..first + 3).filter_map(Slot::new).collect::<SlotSet>();
    let id = RosterId { history: u64::MAX - 1, number: 301 };
    let origin = Origin {
        ancestors: vec![RosterId { history: 302, number: 303 }],
        founders: [NodeId(304)].into(),
        operator_forms: 305,
    };
    let source = Rank { number: 306, clock: 307 };
    let node = NodeId(308);
    let mut votes = Votes::new(Arc::new(Roster {
        id,
        origin,
        voters: vec![voter(NodeId(309))],
        holders: [(node, slots(310))].into(),
        resets: vec![Reset { number: 311, source, slots: slots(320) }],
        salvage: slots(330),
        unstarted: slots(340),
    }));
    let change = vec![
        Amendment::Admit(voter(node)),
        Amendment::Remove([node].into()),
        Amendment::Demote(node),
        Amendment::List { node, slots: slots(350) },
        Amendment::Strike { nodes: [node].into(), slots: slots(360) },
        Amendment::Reset { node, source, slots: slots(370) },
        Amendment::Salvage(slots(380)),
    ];
    let ballot = |round| Ballot { round, node };
    votes.handle(node, RosterRequest::Accept { base: id, ballot: ballot(312), change });
    votes.handle(node, RosterRequest::Prepare { base: id, ballot: ballot(313) });
    let file = SnapshotId { taken_at: WallMillis(314), clock: 315 };
    let mark = SnapshotMark { file, copies: vec![(source, slots(390))], sealed: slots(400) };
    let losses = [Some((WallMillis(316), 317)), None, Some((WallMillis(318), 319))];
    golden.check_postcard("full", &StoredRoster { votes, snapshot: Some(mark), losses });
    golden.check_postcard("empty", &StoredRoster::default());
    golden.finish();
}
