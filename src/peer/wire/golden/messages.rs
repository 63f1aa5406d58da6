//! Pins the encoded bytes of requests and responses, and of the enums within them.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::golden::{Golden, SampleNames, assert_all_variants};
use chickadee_base::types::channel::ChannelKind;
use chickadee_base::types::eviction::{Nominee, NomineeState, UseCount};
use chickadee_base::types::{Generation, Key, NodeId, NodeStats, SlotSet, Span, WallMillis};

use super::legs;
use super::operations::{full_context, full_details};
use super::roster::{RANK, ROSTER_ID, status};
use super::transactions::{ID, lock_request};
use super::{NODE, OTHER_NODE, TERM, VERSION, WRITE, db, slot, slots};
use crate::wire::abridged::{Reference, ValueSource, abridge};
use crate::wire::clients::{ClientAnswer, ClientRequest, PauseSpans, SlowCommand};
use crate::wire::comparison::{
    CompareAnswer, CompareRequest, EntrySummary, RangeDigest, SlotListing, SlotRanges,
};
use crate::wire::compressed::{COMPRESSED_ITEMS, decompress};
use crate::wire::forwarding::{ForwardAnswer, ForwardRequest, ProposedCommit};
use crate::wire::losses::LossReport;
use crate::wire::member::{MemberAnswer, MemberRequest};
use crate::wire::message::*;
use crate::wire::operation::{OperationContext, OperationReply};
use crate::wire::raw::{Args, Raw};
use crate::wire::reads::{LeaseRequest, ReadLease, ReadSample, ReportedRead};
use crate::wire::registry::{
    EntryVersion, MasterAssignment, RegistryAnswer, RegistryEntry, Subject, TurnStep, TurnTopic,
};
use crate::wire::roster::{RosterAnswer, RosterRequest};
use crate::wire::sizes::{CopySize, CopySizes};
use crate::wire::summary::{SummaryEntry, SummaryFilter, SummaryUpdate, SummaryVersion};
use crate::wire::transaction::{Round, SlotRequest, SlotResponse, TransactionId};
use crate::wire::usage::{
    HotKeyReport, KeyLoad, MissCurve, PrefixCounts, PrefixReport, PrefixRow, PrefixTable,
    UsageQuery, UsageReport, ValueSize,
};
use crate::wire::users::{
    StoredUser, UserAnswer, UserChange, UserId, UserOutcome, UserRequest, UserTable,
};

fn nominees() -> Vec<Nominee> {
    let states = [NomineeState::Held, NomineeState::Unconfirmed, NomineeState::Dropped];
    states.map(|state| Nominee { slot: slot(401), hash: 402, version: VERSION, state }).to_vec()
}

pub(super) fn run(resp3: bool) -> SlotOperation<'static> {
    SlotOperation {
        command: 400,
        db: db(5),
        resp3,
        failover: !resp3,
        term: 259,
        slot: slot(12_182),
        reply_limit: 70_000,
        args: Args::Borrowed(&[b"HSET", b"key", b"", b"value"]),
    }
}

const TICKET: Ticket = Ticket { since: WallMillis(1_795_000_000_001), node: NODE, number: 301 };

fn registry_entries() -> Vec<RegistryEntry> {
    let version = EntryVersion { clock: 395, origin: NodeId(396) };
    let entry = |subject, value| RegistryEntry { subject, version, value };
    vec![
        entry(Subject::Setting("s".to_owned()), Some("on".into())),
        entry(Subject::Library("l".to_owned()), None),
    ]
}

fn requests_about_masters() -> Vec<Request<'static>> {
    let node = NodeId;
    let version = EntryVersion { clock: 430, origin: node(431) };
    let entry = |subject, value| RegistryEntry { subject, version, value };
    let master =
        MasterAssignment { node: node(432), displaced: Some((node(433), Generation(434))) };
    let entries = vec![
        entry(Subject::Master(435), master.encode()),
        entry(Subject::SlotMaps, Some("8 bytes.".into())),
    ];
    vec![Request::Registry { entries, digest: 436 }, Request::Mapped(slots(95))]
}

fn keys(names: Option<KeyNameFilter<'_>>) -> KeysRequest<'_> {
    KeysRequest {
        db: db(6),
        slots: slots(10),
        resume_at: BTreeMap::from([(slot(11), 302), (slot(310), u64::MAX)]),
        failover: true,
        names,
    }
}

fn requests_of_clients() -> Vec<Request<'static>> {
    vec![
        Request::Run(run(true)),
        Request::Run(run(false)),
        Request::RunAll(Raw(b"bundle")),
        Request::RunAllOnce(Raw(b"bundle"), BundleReceipts { call: WRITE.call, chained: vec![1] }),
        Request::Keys(keys(Some(KeyNameFilter {
            visit_limit: 303,
            pattern: Raw(b"a*"),
            kind: Some(4),
        }))),
        Request::Keys(keys(None)),
        Request::DeleteKeys(keys(None)),
        Request::Scan(Listing::Records, keys(None)),
        Request::Scan(Listing::Databases, keys(None)),
        Request::Flush { db: Some(db(7)), slots: slots(20) },
        Request::Flush { db: None, slots: SlotSet::full() },
        Request::Explain { slot: slot(304), key: Raw(b"\x02key") },
        Request::Publish { kind: ChannelKind::Shard, channel: Raw(b"news"), message: Raw(b"dee") },
        Request::ChannelNames { kind: ChannelKind::Plain, pattern: Some(Raw(b"n*")) },
        Request::ChannelNames { kind: ChannelKind::Shard, pattern: None },
        Request::Listeners { kind: ChannelKind::Pattern, names: Args::Borrowed(&[b"a", b"bc"]) },
        Request::RunLong(run(true)),
        Request::Execute { context: full_context(), is_long: true, slot_op: run(true) },
        Request::KeepScript { text: Raw(b"return 1") },
        Request::FindScript { sha: *b"twenty bytes of hash" },
        Request::FlushScripts,
        Request::KillScripts,
        Request::Events(EventCursor { log: 305, position: 306 }, true),
        Request::Await(WaitRequest {
            ticket: TICKET,
            slot: slot(307),
            kind: 5,
            keys: Args::Borrowed(&[b"\0one", b"\0two"]),
            marks: Args::Borrowed(&[b"1-2", b"ggroup"]),
        }),
        Request::Leave(slot(308), TICKET),
        Request::Round(round(), Some(300)),
        Request::WaitForLock { id: ID, slot: slot(391), request: lock_request() },
        Request::Collect(392),
        Request::Failover(slot(393)),
        Request::Registry { entries: registry_entries(), digest: 397 },
        Request::Snapshot { ticket: Some(398) },
        Request::RunningFunction { resp3: true },
        Request::Summary { known: Some(SUMMARY_VERSION) },
        Request::Subscribed(summary_entries()),
        Request::ReplicateCompressed(Raw(b"compressed items")),
        Request::Usage(UsageQuery::Prefixes { depth: 2 }),
        Request::Usage(UsageQuery::HotKeys { count: 10 }),
        Request::Receivers { kind: ChannelKind::Plain, channel: Raw(b"news") },
        Request::Nominate(nominees()),
        Request::UseCounts { slots: slots(90), from: 403 },
        Request::ReadLease(LeaseRequest { known: 404, damaged: slots(91) }),
        Request::Reads(vec![reported_read()]),
    ]
}

fn reported_read() -> ReportedRead {
    ReportedRead {
        slot: slot(4),
        hash: 5,
        is_use: true,
        sample: Some(Box::new(ReadSample {
            db: chickadee_base::types::Db::default(),
            name: b"key".to_vec(),
            is_hit: true,
            weight: 6,
            bytes: 7,
        })),
    }
}

const SUMMARY_VERSION: SummaryVersion =
    SummaryVersion { generation: Generation(410), build: 411, additions: 412 };

fn summary_entries() -> Vec<SummaryEntry> {
    vec![SummaryEntry::name(b"news"), SummaryEntry::prefix(b"user:")]
}

/// Returns an update with a filter of the entries, so that the pinned bytes also show which bits
/// each entry sets in a filter.
fn summary_update() -> SummaryUpdate {
    let mut filter = SummaryFilter::with_capacity(2);
    for entry in summary_entries() {
        filter.insert(entry);
    }
    SummaryUpdate { version: SUMMARY_VERSION, filter: Some(filter), additions: summary_entries() }
}

/// Another release of the compressor may choose other bytes, so only decoding is pinned.
#[test]
fn a_compressed_payload_keeps_its_meaning() {
    let message = b"\x3f\x11\0\0\0\x26ab\x02\0\x50cdefg";
    let compressed = message.strip_prefix(&[COMPRESSED_ITEMS]).unwrap();
    assert_eq!(decompress(compressed).unwrap(), b"ababababababcdefg");
}

fn compare_request() -> Request<'static> {
    let ranges = vec![RangeDigest { last: 5, digest: 6 }];
    let slots = vec![SlotRanges { slot: slot(3), first: 4, ranges }];
    Request::Compare(CompareRequest { now: WallMillis(2), slots })
}

fn compare_answer() -> Response<'static> {
    let expires_at = Some(WallMillis(6));
    let listing = SlotListing {
        ranges: vec![(3, 5)],
        entries: vec![EntrySummary { hash: 4, version: VERSION, is_tombstone: false, expires_at }],
        next: Some(7),
        term: Some(TERM),
        floors: vec![(Some(db(8)), VERSION)],
        forgotten: 9,
    };
    Response::Compared(CompareAnswer { now: WallMillis(2), slots: vec![listing] })
}

fn requests_of_the_cluster() -> Vec<Request<'static>> {
    let report =
        |known, heard, notice| Request::SlotReport { known, heard, notice, roster: ROSTER_ID };
    let stats = Box::new(NodeStats { keys: 7, ..NodeStats::default() });
    vec![
        Request::Replicate(Raw(b"items")),
        report(Some((Generation(310), 311)), u64::MAX - 1, None),
        report(None, 312, None),
        report(None, 312, Some(RoundNotice::Alarm)),
        report(None, 312, Some(RoundNotice::Stats(stats))),
        Request::Handover { slots: slots(30), paused_at: WallMillis(420) },
        Request::Clients(ClientRequest::List(vec!["id".into(), "1".into()])),
        Request::Clients(ClientRequest::Kill(vec!["id".into(), "2".into()])),
        Request::Clients(ClientRequest::Unblock(vec!["3".into()])),
        Request::Clients(ClientRequest::Invalidate {
            client: 424,
            messages: vec![Some(vec!["key".into()]), None],
        }),
        Request::Clients(ClientRequest::SlowLog(7)),
        Request::Clients(ClientRequest::LoadUsers),
        Request::Clients(ClientRequest::Pause(PauseSpans {
            writes: Duration::from_secs(5),
            all: Duration::from_secs(6),
        })),
        Request::Clients(ClientRequest::Unpause),
        Request::Clients(ClientRequest::Monitor { client: 7, visibility: vec![8].into() }),
        Request::Clients(ClientRequest::AwaitNotifications),
        Request::Losses(Some(LOSS_REPORT)),
        Request::Execute {
            context: OperationContext { wants_lookup: true, ..OperationContext::default() },
            is_long: false,
            slot_op: run(true),
        },
        Request::Digests { slots: slots(40) },
        compare_request(),
        Request::Fetch { slot: slot(315), hashes: vec![316, u64::MAX] },
        Request::Member(MemberRequest::PushPull { fingerprint: 317 }),
        Request::Present,
        Request::Withdraw(9),
        Request::Forward(ForwardRequest { anchor: slot(7), programs: vec!["run".into()] }),
        Request::Probe { node: NODE },
        Request::CopySizes,
        Request::LogFlush { db: Some(db(7)), slots: SlotSet::new() },
        Request::Floors { db: Some(db(7)), slots: SlotSet::new() },
        Request::Terms { slots: slots(50), claims: vec![318, u32::MAX] },
        Request::Roster(Box::new(RosterRequest::Fetch)),
    ]
}

fn abridged_request() -> Request<'static> {
    let operation = ValueSource::Operation { series: 1, number: 2, index: 3 };
    let id = TransactionId { origin: 5, number: 6 };
    let transaction = ValueSource::Transaction { id, slot: slot(7), digest: 8 };
    let references = [
        Reference { source: operation, position: 4, offset: 1, length: 2 },
        Reference { source: transaction, position: 9, offset: 4, length: 1 },
    ];
    let batch = abridge(b"<ab|c>", &references).unwrap();
    Request::ReplicateAbridged {
        references: Raw(batch.references.leak()),
        rest: Raw(batch.rest.leak()),
        is_compressed: false,
    }
}

#[test]
fn requests_keep_their_bytes() {
    let mut golden = Golden::open("requests");
    let mut names = SampleNames::new("Request");
    let mut all = Vec::new();
    for request in [
        requests_of_clients(),
        requests_of_the_cluster(),
        requests_about_masters(),
        user_requests(),
        turn_requests(),
        legs::requests(),
        vec![abridged_request()],
        vec![Request::CountKeys(db(3)), Request::RandomKey(db(3))],
    ]
    .concat()
    {
        let pinned = golden.check(&names.next(&request), &request.encode());
        assert_eq!(Request::decode(pinned.clone().leak()).as_ref(), Some(&request));
        all.push(pinned);
    }
    assert_all_variants::<Request<'_>>(&all);
    golden
        .check_enum("ChannelKind", &[ChannelKind::Plain, ChannelKind::Pattern, ChannelKind::Shard]);
    golden.finish();
}

fn hint(peer: Option<&str>) -> PrimaryHint {
    PrimaryHint { node: NODE, term: 320, peer: peer.map(|peer| peer.parse().unwrap()) }
}

fn outcomes() -> Vec<ApplyOutcome> {
    vec![
        ApplyOutcome::InSync,
        ApplyOutcome::OutOfSync,
        ApplyOutcome::Superseded { same_origin: true },
        ApplyOutcome::Deposed { term: TERM, primary: Some(hint(Some("10.1.2.3:7401"))) },
        ApplyOutcome::Deposed { term: TERM, primary: None },
        ApplyOutcome::Unwanted,
        ApplyOutcome::MissingBase,
        ApplyOutcome::Gap,
        ApplyOutcome::Partial,
        ApplyOutcome::Refused,
    ]
}

fn report_extras() -> ReportExtras {
    let last = Span {
        number: 330,
        commands: 331,
        hits: 332,
        misses: 333,
        failures: 334,
        evicted: 335,
        p99_micros: 336,
    };
    let stats = NodeStats {
        used_bytes: 340,
        limit_bytes: 341,
        refuses: true,
        keys: 342,
        clients: 343,
        taken_over: 344,
        lost: 345,
        databases: vec![(db(1), 346, 347), (db(15), 348, 349)],
        last,
        more: BTreeMap::new(),
    };
    ReportExtras {
        wall: WallMillis(1_795_000_000_002),
        lead: -350,
        heard: vec![NODE, OTHER_NODE],
        lagging: slots(60),
        stats,
        roster: status(),
        finds_unreachable: true,
    }
}

fn responses_to_clients() -> Vec<Response<'static>> {
    let names = || Args::Borrowed(&[b"one", b"three"]);
    let next = EventCursor { log: 360, position: 361 };
    let page = |next| KeysPage { names: names(), count: 362, next, refused: slots(70) };
    let expires_at = Some(WallMillis(1_795_000_000_003));
    vec![
        Response::Reply(Raw(b"+OK\r\n")),
        Response::ReplyUnder(363, Raw(b":1\r\n")),
        Response::Executed { term: 363, details: full_details(), reply: Raw(b":1\r\n") },
        Response::Evicted(vec![true, false]),
        Response::ReadLease(ReadLease {
            slots: Some(slots(92)),
            wall: WallMillis(405),
            tracked_up_to: 406,
            wants_all_hits: true,
            duration: Duration::from_millis(250),
        }),
        Response::UseCounts(vec![UseCount { slot: slot(4), hash: 5, uses: 3 }], Some((slot(6), 7))),
        Response::All(Raw(b"bundle")),
        Response::NotPrimary(Some(hint(Some("[2001:db8::7]:7401")))),
        Response::NotPrimary(Some(hint(None))),
        Response::NotPrimary(None),
        Response::MemoryBusy,
        Response::Unconfirmed,
        Response::Keys(page(Some((slot(364), 365)))),
        Response::Keys(page(None)),
        Response::KeyCount { keys: 366, slots: u64::MAX - 3 },
        Response::Flushed(slots(80)),
        Response::Explained(CopyOfKey {
            present: true,
            version: Some(VERSION),
            expires_at,
            bytes: 366,
        }),
        Response::Explained(CopyOfKey { present: false, version: None, expires_at, bytes: 1 }),
        Response::Listeners(vec![367, 0]),
        Response::Names(names()),
        Response::Script(Some(Raw(b"return 1"))),
        Response::Clients(ClientAnswer { count: 1, lines: "id=1".to_owned(), slow: Vec::new() }),
        Response::Clients(slow_commands()),
        Response::Losses { report: LOSS_REPORT, now: Duration::from_secs(9) },
        Response::Script(None),
        Response::Long,
        Response::Events { next, is_whole: true, events: Raw(b"events") },
        Response::Round(vec![SlotResponse::Done, SlotResponse::Busy], None),
        Response::Parked(394),
        Response::Forwarded(ForwardAnswer::Declined),
        Response::Registry(RegistryAnswer { entries: Some(registry_entries()), is_saved: true }),
        Response::Snapshot(SnapshotProgress::Pending(399)),
        Response::Snapshot(SnapshotProgress::Written),
        Response::Snapshot(SnapshotProgress::Failed("no".to_owned())),
        Response::Summary(summary_update()),
        Response::FetchedCompressed(Raw(b"compressed records")),
    ]
}

const LOSS_REPORT: LossReport =
    LossReport { process: Generation(7), last_loss: Some(Duration::from_secs(8)), is_final: true };

fn slow_commands() -> ClientAnswer {
    let command = SlowCommand {
        id: 2,
        at: WallMillis(3),
        took: Duration::new(4, 5),
        args: vec![b"a".to_vec()],
        client: "c".to_owned(),
        client_name: b"n".to_vec(),
    };
    ClientAnswer { slow: vec![command], ..ClientAnswer::default() }
}

fn event_handover() -> EventHandover {
    let events = SlotEvents { reported_until: WallMillis(421), live_keys: 422 };
    EventHandover { has_readers: true, slots: BTreeMap::from([(slot(423), events)]) }
}

fn responses_to_the_cluster() -> Vec<Response<'static>> {
    let report = SlotReport {
        generation: Generation(370),
        revision: 371,
        primary: slots(100),
        in_sync: slots(110),
        fenced: true,
        doubtful: slots(120),
        is_recovering: false,
        old_copies: vec![(RANK, slots(130))],
        placement: 373,
    };
    let handed_over = SlotHandover {
        slot: slot(374),
        term: TERM,
        clock: 375,
        watermarks: vec![(NODE, 376)],
        holders: vec![(OTHER_NODE, true), (NODE, false)],
        reserved: vec![legs::reserved_key()],
    };
    let held = CopyDescription { term: TERM, digest: 377 };
    let terms = Terms {
        held: vec![Some(held), None],
        taken: slots(140),
        floors: Vec::new(),
        remembered: None,
        roster: Some(ROSTER_ID),
        reserved: vec![legs::reserved_key()],
    };
    let version = chickadee_base::types::Version { term: 3, clock: 4, origin: 5 };
    vec![
        Response::Replicated(outcomes()),
        Response::Replicated(Vec::new()),
        Response::SlotReport(report, report_extras()),
        Response::Unchanged(report_extras()),
        Response::HandedOver(vec![handed_over], event_handover(), ROSTER_ID),
        Response::Digests(vec![(slot(379), u64::MAX - 2, TERM)]),
        compare_answer(),
        Response::Fetched(Raw(b"records")),
        Response::Member(MemberAnswer::Starter { node: NODE, first: true }),
        Response::Unsupported,
        Response::Present(true),
        Response::CopySizes(CopySizes {
            limit: 1,
            in_sync: SlotSet::new(),
            copies: vec![(slot(2), CopySize { bytes: 3, keys: 4 })],
        }),
        Response::FlushLogged(FlushLogged::Unneeded),
        Response::FlushLogged(FlushLogged::Pending),
        Response::FlushLogged(FlushLogged::Written),
        Response::FlushLogged(FlushLogged::Failed("a".to_owned())),
        Response::Floors(vec![SlotFloor { slot: slot(1), db: Some(db(2)), version }]),
        Response::Roster(RosterAnswer::Accepted),
        Response::Terms(terms.clone()),
        Response::Terms(Terms { remembered: Some(TERM), ..terms }),
    ]
}

fn forward_answers() -> [ForwardAnswer; 4] {
    let keys = vec![Key::new(db(5), b"key")];
    let commit = ProposedCommit { id: ID, home: slot(8), has_record: true, receipt: WRITE, keys };
    let drafted = ForwardAnswer::Drafted {
        replies: vec![OperationReply { bytes: ":1".into(), details: full_details() }],
        anchor: Some(slot(7)),
        proposal: Some((Box::new(commit), 9)),
    };
    [ForwardAnswer::Declined, drafted, ForwardAnswer::Committed(Some(10)), ForwardAnswer::Aborted]
}

fn user_table() -> UserTable {
    let user = StoredUser { name: "a".to_owned(), epoch: 1, revision: 2, rules: "on".to_owned() };
    UserTable {
        users: [(UserId { creator: 300, number: 4 }, user)].into(),
        seen: [(300, 5)].into(),
        tombstones: [("b".to_owned(), 6)].into(),
        epoch: 7,
    }
}

fn user_requests() -> Vec<Request<'static>> {
    let UserTable { users, tombstones, epoch, .. } = user_table();
    let deleted = vec![UserId { creator: 8, number: 9 }];
    let requests = [
        UserRequest::Compare { names: Some(["a".to_owned()].into()), digest: 301 },
        UserRequest::Merge(user_table()),
        UserRequest::Apply(UserChange { users, deleted, tombstones, epoch }),
    ];
    requests.map(|request| Request::Users(request.into())).to_vec()
}

fn turn_requests() -> Vec<Request<'static>> {
    let ticket = Ticket { since: WallMillis(3), node: NodeId(4), number: 5 };
    vec![
        Request::Turn { topic: TurnTopic::Users, ticket, step: TurnStep::End },
        Request::Turn { topic: TurnTopic::Libraries, ticket, step: TurnStep::Ask },
    ]
}

fn user_responses() -> Vec<Response<'static>> {
    let answer =
        |outcome| UserAnswer { outcome, epoch: 8, is_current: false, running: [NODE].into() };
    let outcomes = [UserOutcome::Done, UserOutcome::Saved, UserOutcome::Differs(user_table())];
    outcomes.map(|outcome| Response::Users(answer(outcome).into())).to_vec()
}

fn usage_responses() -> Vec<Response<'static>> {
    let counts = PrefixCounts {
        keys: 1,
        bytes: 2,
        keys_without_expiry: 3,
        hits: 4,
        misses: 5,
        evictions: 6,
    };
    let rows = vec![PrefixRow { prefix: "p:".to_owned(), distinct_keys: 7, counts }];
    let prefixes = PrefixReport {
        window_millis: 8,
        limit_bytes: 9,
        table: PrefixTable { rows, other: PrefixCounts::default() },
        curve: MissCurve { reads: 10, tracked_reads: 11, misses: [12, 13, 14, 15] },
    };
    let load = |name: u8| {
        vec![KeyLoad { name: vec![name], db: db(2), slot: slot(3), operations: 4, bytes: 5 }]
    };
    let hot_keys = HotKeyReport {
        window_millis: 1,
        by_operations: load(b'o'),
        by_bytes: load(b'b'),
        tags: load(b't'),
        largest: vec![ValueSize { bytes: 6, db: db(7), name: vec![b'l'] }],
    };
    vec![
        Response::Usage(UsageReport::Prefixes(prefixes.into())),
        Response::Usage(UsageReport::HotKeys(hot_keys.into())),
    ]
}

#[test]
fn responses_keep_their_bytes() {
    let mut golden = Golden::open("responses");
    let mut names = SampleNames::new("Response");
    let mut all = Vec::new();
    for response in [
        responses_to_clients(),
        responses_to_the_cluster(),
        usage_responses(),
        user_responses(),
        legs::responses(),
    ]
    .concat()
    {
        let pinned = golden.check(&names.next(&response), &response.encode());
        assert_eq!(Response::decode(pinned.clone().leak()).as_ref(), Some(&response));
        all.push(pinned);
    }
    assert_all_variants::<Response<'_>>(&all);
    golden.check_enum("Applied", &outcomes());
    golden.check_enum("ForwardAnswer", &forward_answers());
    golden.finish();
}

fn round() -> Round {
    Round { id: ID, requests: vec![(slot(390), SlotRequest::Renew)] }
}
