//! The requests and responses between nodes: the payloads of calls.
//!
//! postcard is positional, so an appended field would be silently misread. To change a message, add
//! a new variant at the end of its enum. An unknown request is answered with
//! [`Response::Unsupported`], and the connection stays open.
//!
//! | request | from → to | answered by |
//! |---|---|---|
//! | `Run` | coordinator → primary or replica | `Reply`, `ReplyUnder`, `NotPrimary`, `MemoryBusy`, `Long`, `Parked` |
//! | `Execute` | coordinator → primary or replica | `Executed`, `NotPrimary`, `MemoryBusy`, `Long`, `Parked` |
//! | `RunAll`, `RunAllOnce` | coordinator → primary | `All` |
//! | `Replicate`, `ReplicateCompressed`, `ReplicateAbridged` | primary → replica | `Replicated` |
//! | `SlotReport` | any → any | `SlotReport`, `Unchanged` |
//! | `Handover` | next primary → primary | `HandedOver` |
//! | `Keys`, `Flush` | coordinator → every node | `Keys`, `Flushed` |
//! | `LogFlush` | coordinator → every node | `FlushLogged` |
//! | `Floors` | a node with a snapshot → every node | `Floors` |
//! | `CountKeys` | coordinator → every node | `KeyCount` |
//! | `RandomKey`, `Scan` | coordinator → every node | `Keys` |
//! | `DeleteKeys` | coordinator → every node | `Keys` without names, or `Reply` with an error |
//! | `Explain` | any → any | `Explained` |
//! | `Digests` | primary → replica | `Digests` |
//! | `Compare` | any → any | `Compared` |
//! | `Fetch` | primary or next primary → any | `Fetched`, `FetchedCompressed` |
//! | `Member` | any → any | `Member` |
//! | `Terms` | a node that was fenced or claims slots → any | `Terms` |
//! | `Publish`, `Listeners` | coordinator → every node | `Listeners` |
//! | `Summary` | publisher → every node | `Summary`, `Present` |
//! | `Subscribed` | any → holders of leases | `Present` |
//! | `Losses` | a node with subscribers → every node | `Losses` |
//! | `ChannelNames` | coordinator → every node | `Names` |
//! | `RunLong` | coordinator → primary | as `Run` |
//! | `KeepScript`, `FlushScripts`, `KillScripts` | any → every node | `Present` |
//! | `FindScript` | coordinator → every node | `Script` |
//! | `Events` | any → any | `Events` |
//! | `Await` | coordinator → primary | `Present`, `NotPrimary`, `MemoryBusy` |
//! | `Leave` | coordinator → primary | `Present` |
//! | `Round` | coordinator → primary | `Round` |
//! | `WaitForLock` | coordinator → primary | `Round`, `Parked`, `MemoryBusy` |
//! | `Forward` | coordinator → leader | `Forwarded`, `Parked`, `MemoryBusy` |
//! | `Withdraw` | coordinator → leader | `Present` |
//! | `Collect` | coordinator → primary | as the parked request |
//! | `Failover` | coordinator → replica | `Present` |
//! | `Registry` | any → any | `Registry` |
//! | `Users` | any → any | `Users` |
//! | `Turn` | coordinator → every node | `Present` |
//! | `RunningFunction` | coordinator → every node | `Reply`, `Present` |
//! | `Snapshot` | coordinator → every node | `Snapshot` |
//! | `Clients` | coordinator → any | `Clients` |
//! | `Usage` | any → every node | `Usage` |
//! | `CopySizes` | any → every node | `CopySizes` |
//! | `Receivers` | any → nodes with subscribers | `Listeners` |
//! | `Nominate` | replica → primary | `Evicted` |
//! | `UseCounts` | next primary → primary | `UseCounts` |
//! | `ReadLease`, `Reads` | replica → primary | `ReadLease`, `Present` |
//! | `Present`, `Mapped` | any → any | `Present` |
//! | `Probe` | any → a witness | `Present` |
//! | `Roster` | any → voters, or every node | `Roster` |
//! | `QuorumLease` | any → voters | `Present` |
//! | `Leg` | coordinator → primary | `All`, `Unconfirmed`, `NotPrimary` |
//! | `LockKeyspace` | coordinator → every node | `Present`, `NotPrimary` |
//! | `Reservations` | primary → coordinator | `Reservations` |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::channel::ChannelKind;
use chickadee_base::types::eviction::{Nominee, UseCount};
use chickadee_base::types::{
    CallId, Db, Generation, NodeId, NodeStats, Slot, SlotSet, Term, Version, WallMillis,
};
use serde::{Deserialize, Serialize};

use super::clients::{ClientAnswer, ClientRequest};
use super::comparison::{CompareAnswer, CompareRequest};
use super::encoding::{append, put_varint, put_varint_before, take_bytes, take_varint};
use super::forwarding::{ForwardAnswer, ForwardRequest};
use super::leg::{Leg, ReservationId, ReservedKey};
use super::losses::LossReport;
use super::member::{MemberAnswer, MemberRequest};
use super::operation::{OperationContext, ReplyDetails};
use super::raw::{Args, Raw};
use super::reads::{LeaseRequest, ReadLease, ReportedRead};
use super::registry::{RegistryAnswer, RegistryEntry, TurnStep, TurnTopic};
use super::roster::{RankedCopies, RosterAnswer, RosterId, RosterRequest, RosterStatus};
use super::sizes::CopySizes;
use super::summary::{SummaryEntry, SummaryUpdate, SummaryVersion};
use super::transaction::{
    KeyspaceStep, LastReading, LockRequest, Round, SlotResponse, TransactionId,
};
use super::usage::{UsageQuery, UsageReport};
use super::users::{UserAnswer, UserRequest};

/// An operation on one slot: a command as the client sent it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotOperation<'a> {
    /// The command's stable number in the command table.
    pub command: u16,
    /// The database of the client's connection.
    pub db: Db,
    /// Whether to encode the reply in RESP3.
    pub resp3: bool,
    /// Whether the primary is unresponsive. An in-sync replica may then answer a read. For a write,
    /// the replica takes over as primary if it cannot reach the primary either.
    pub failover: bool,
    /// The counter of the term under which the coordinator knows the receiver as the primary, or 0
    /// if unknown. Unless it is 0, the receiver executes the operation only under this term.
    pub term: u16,
    /// The slot of all the command's keys.
    pub slot: Slot,
    /// The size limit of the reply: the bytes that may still be queued for the client.
    pub reply_limit: u64,
    /// The command's name and arguments.
    #[serde(borrow)]
    pub args: Args<'a>,
}

impl SlotOperation<'_> {
    /// Extracts the slot, the database and the first argument from an encoded [`Request::Run`], or
    /// from the [`Request::Execute`] of a plain read. For most commands that argument is a key.
    /// Returns `None` for any other request.
    pub fn first_key(request: &[u8]) -> Option<(Slot, Db, &[u8])> {
        type Start<'s> = ((u16, Db, bool), (bool, u16, Slot, u64), (u32, Raw<'s>, Raw<'s>));
        let encoded_op = request.strip_prefix(&[0]).or_else(|| request.strip_prefix(&READ_HEAD))?;
        let (start, _): (Start<'_>, _) = postcard::take_from_bytes(encoded_op).ok()?;
        let ((_, db, _), (_, _, slot, _), (count, _, key)) = start;
        (count > 1).then_some((slot, db, key.0))
    }
}

/// The bytes before the operation of a [`Request::Execute`] that asks only for hits and misses.
const READ_HEAD: [u8; 4] = [36, 1, 6, 0];
/// The variant number of [`Request::RunAll`] on the wire.
pub(super) const RUN_ALL: u8 = 2;
/// The number of [`Request::RunAllOnce`].
pub(super) const RUN_ALL_ONCE: u8 = 37;
/// The number of [`Request::Leg`].
const LEG: u8 = 61;
/// The variant number of [`Response::All`] on the wire.
pub(super) const ALL: u8 = 2;
/// The variant number of [`Response::Executed`] on the wire.
pub(super) const EXECUTED: u8 = 29;

/// A request from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request<'a> {
    /// Executes an operation.
    #[serde(borrow)]
    Run(SlotOperation<'a>),
    /// Applies the primary's writes: items of `wire::replication`.
    Replicate(Raw<'a>),
    /// Executes several operations in order: a `wire::bundle`.
    RunAll(Raw<'a>),
    /// Asks for the receiver's slot report. Answered by `Unchanged` if `known` is still current.
    SlotReport {
        /// The generation and revision of the report that the sender has.
        known: Option<(Generation, u64)>,
        /// A fingerprint of the members that the sender sees as alive or suspect.
        heard: u64,
        /// News that the sender has for the receiver.
        notice: Option<RoundNotice>,
        /// The requester's roster. A responder with another one runs a round.
        roster: RosterId,
    },
    /// Lists the keys of some slots in hash order, or counts them.
    Keys(KeysRequest<'a>),
    /// Flushes those of the slots for which the receiver is the primary.
    Flush {
        /// One database; `None` for all.
        db: Option<Db>,
        /// The slots.
        slots: SlotSet,
    },
    /// Asks for a description of the receiver's copy of a key.
    Explain {
        /// The key's slot.
        slot: Slot,
        /// The stored key.
        key: Raw<'a>,
    },
    /// Asks for the digests of slots.
    Digests {
        /// The slots.
        slots: SlotSet,
    },
    /// Fetches the records with these key hashes.
    Fetch {
        /// The slot.
        slot: Slot,
        /// Hashes of stored keys.
        hashes: Vec<u64>,
    },
    /// A membership request.
    Member(MemberRequest),
    /// Checks that the receiver responds.
    Present,
    /// Asks the receiver whether it can reach another node.
    Probe {
        /// The node to probe.
        node: NodeId,
    },
    /// Claims slots, and asks for the terms under which the receiver holds them.
    Terms {
        /// The slots.
        slots: SlotSet,
        /// The tags (shortened ids) of all nodes that the sender asks.
        claims: Vec<u32>,
    },
    /// Delivers a pub/sub message to the receiver's subscribers.
    Publish {
        /// The kind of channel.
        kind: ChannelKind,
        /// The channel name.
        channel: Raw<'a>,
        /// The message.
        message: Raw<'a>,
    },
    /// Lists the channels that have subscribers.
    ChannelNames {
        /// The kind of channel.
        kind: ChannelKind,
        /// The pattern that the names must match; `None` for all.
        pattern: Option<Raw<'a>>,
    },
    /// Counts the subscribers of each channel.
    Listeners {
        /// The kind of channel.
        kind: ChannelKind,
        /// The channel names.
        names: Args<'a>,
    },
    /// Executes a script that takes longer than the timeout of a normal call.
    RunLong(SlotOperation<'a>),
    /// Adds a script to the script cache.
    KeepScript {
        /// The script's source.
        text: Raw<'a>,
    },
    /// Looks up the source of a script.
    FindScript {
        /// The SHA-1 hash of the source.
        sha: [u8; 20],
    },
    /// Empties the script cache.
    FlushScripts,
    /// Stops the running script.
    KillScripts,
    /// Reads the receiver's key event log from a position on. The flag says that clients of the
    /// sender cache keys, so that writes must wait until it has their events.
    Events(EventCursor, bool),
    /// Waits until a blocked command can proceed on one of these keys.
    #[serde(borrow)]
    Await(WaitRequest<'a>),
    /// Removes the blocked command with this ticket from the slot's wait queues.
    Leave(Slot, Ticket),
    /// Executes requests of a transaction.
    Round(Round, LastReading),
    /// Acquires locks, waiting until they are free.
    WaitForLock {
        /// The transaction.
        id: TransactionId,
        /// The slot of the keys.
        slot: Slot,
        /// The keys.
        request: LockRequest,
    },
    /// Waits for the response to an earlier request that was answered by `Parked` with this ticket
    /// number.
    Collect(u64),
    /// Reports that the slot's primary is unresponsive. The receiver answers once it has taken over
    /// or decided not to.
    Failover(Slot),
    /// Merges entries into the receiver's registry, and compares the two copies.
    Registry {
        /// The entries that the receiver may lack.
        entries: Vec<RegistryEntry>,
        /// The digest of the sender's registry.
        digest: u64,
    },
    /// Asks the receiver to write its snapshot file.
    Snapshot {
        /// The ticket of an earlier request whose result is awaited; `None` for a new request.
        ticket: Option<u64>,
    },
    /// Asks for the description of a function that is running, as `FUNCTION STATS` shows it.
    RunningFunction {
        /// Whether to encode it in RESP3.
        resp3: bool,
    },
    /// Deletes the matching keys of one page of a key scan, and waits for the replicas. Returns the
    /// number of deleted keys.
    DeleteKeys(KeysRequest<'a>),
    /// Asks for the summary of the receiver's subscriptions, and for a lease on it.
    Summary {
        /// The version that the sender has.
        known: Option<SummaryVersion>,
    },
    /// Announces new entries of the sender's summary to the holder of a lease.
    Subscribed(Vec<SummaryEntry>),
    /// A `Replicate` whose items are a `wire::compressed` payload.
    ReplicateCompressed(Raw<'a>),
    /// Asks for the receiver's usage by prefix, or for its hot keys.
    Usage(UsageQuery),
    /// Executes an operation that has a context, or a script.
    Execute {
        /// The data that accompanies the command.
        context: OperationContext,
        /// Whether it is a script that takes longer than the timeout of a normal call.
        is_long: bool,
        /// The command.
        slot_op: SlotOperation<'a>,
    },
    /// Like `RunAll`, and stores receipts.
    RunAllOnce(Raw<'a>, BundleReceipts),
    /// Asks for the eviction of entries, because the sender is short of memory.
    Nominate(Vec<Nominee>),
    /// Asks for a page of the use counts of slots.
    UseCounts {
        /// The remaining slots.
        slots: SlotSet,
        /// The key hash at which to resume in the first slot.
        from: u64,
    },
    /// Asks for a lease under which the sender may read its copies of the receiver's slots.
    ReadLease(LeaseRequest),
    /// Reports reads that the sender has served under a lease.
    Reads(Vec<ReportedRead>),
    /// Asks the primary to hand over these slots. The sender is in sync in all of them.
    Handover {
        /// The slots.
        slots: SlotSet,
        /// The time since which the sender has removed no expired keys.
        paused_at: WallMillis,
    },
    /// A request about the receiver's clients.
    Clients(ClientRequest),
    /// Counts the clients that would receive a message.
    Receivers {
        /// The kind of channel.
        kind: ChannelKind,
        /// The channel name.
        channel: Raw<'a>,
    },
    /// Reports that a cluster client was shown the receiver as the master of these slots.
    Mapped(SlotSet),
    /// Runs programs in one of the receiver's group commits.
    Forward(ForwardRequest),
    /// Refuses the commit that was proposed with this ticket.
    Withdraw(u64),
    /// Counts the keys of a database in the receiver's primary slots.
    CountKeys(Db),
    /// Asks for the entries of the ranges whose digests differ.
    Compare(CompareRequest),
    /// Asks for a random key of the receiver's primary slots, and for their number of keys.
    RandomKey(Db),
    /// Like `Keys`, with other contents in place of the names.
    Scan(Listing, KeysRequest<'a>),
    /// A `Replicate` in the form of `wire::abridged`. A receiver that lacks a value applies
    /// nothing, and answers `Unsupported`.
    ReplicateAbridged {
        /// The encoded references.
        references: Raw<'a>,
        /// The items without the values.
        rest: Raw<'a>,
        /// Whether `rest` is a `wire::compressed` payload.
        is_compressed: bool,
    },
    /// Compares or changes the stored users.
    Users(Box<UserRequest>),
    /// Asks for the sizes of the receiver's copies.
    CopySizes,
    /// Asks the receiver to store the floors of a flush beside its snapshot.
    LogFlush {
        /// One database; `None` for all.
        db: Option<Db>,
        /// The flushed slots.
        slots: SlotSet,
    },
    /// Asks for the floors that a flush has set in the receiver's in-sync copies.
    Floors {
        /// One database; `None` for all.
        db: Option<Db>,
        /// The flushed slots.
        slots: SlotSet,
    },
    /// Waits briefly until the receiver's report of its losses differs from this one.
    Losses(Option<LossReport>),
    /// Asks for the turn to change the users or the libraries, or ends it.
    Turn {
        /// The state to change.
        topic: TurnTopic,
        /// The command.
        ticket: Ticket,
        /// The request.
        step: TurnStep,
    },
    /// Takes part in the agreement on the roster.
    Roster(Box<RosterRequest>),
    /// Asks a voter to let no claim pass over the sender for a while. The sender has this roster.
    QuorumLease(RosterId),
    /// Reserves keys, and runs operations of one connection.
    #[serde(borrow)]
    Leg(Leg<'a>),
    /// Asks which of these reservations the receiver still needs.
    Reservations(Vec<ReservationId>),
    /// Takes or releases the receiver's lock of the whole keyspace.
    LockKeyspace(ReservationId, KeyspaceStep),
}

/// The request for the receipts of a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleReceipts {
    /// The bundle's id.
    pub call: CallId,
    /// The ascending positions of the operations that need a receipt even if they write nothing.
    pub chained: Vec<u16>,
}

/// News in a request for a slot report. The sender includes it because the receiver might not ask
/// for the sender's report for a long time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoundNotice {
    /// The sender has seen a change or a problem, so the receiver must return to full rounds.
    Alarm,
    /// The sender's statistics have changed.
    Stats(Box<NodeStats>),
}

/// The version up to which a flush has deleted the entries of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotFloor {
    /// The slot.
    pub slot: Slot,
    /// One database; `None` for all.
    pub db: Option<Db>,
    /// The version.
    pub version: Version,
}

/// The state of a flush on a node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlushLogged {
    /// The node keeps no snapshot.
    Unneeded,
    /// Not written yet. Ask again.
    Pending,
    /// Written.
    Written,
    /// Not written, for this reason. The node keeps trying.
    Failed(String),
}

/// The state of a requested snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotProgress {
    /// Not written yet. Ask again with this ticket.
    Pending(u64),
    /// Written.
    Written,
    /// Not written, for this reason.
    Failed(String),
}

/// The position of a blocked command in the wait queues. Tickets sort by arrival at the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticket {
    /// The time of arrival.
    pub since: WallMillis,
    /// The coordinator.
    pub node: NodeId,
    /// The sequence number at the coordinator.
    pub number: u64,
}

impl Ticket {
    /// The ticket that sorts before all others.
    pub const FIRST: Self = Self { since: WallMillis(0), node: NodeId(0), number: 0 };
}

/// The keys on which a command is blocked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitRequest<'a> {
    /// The command's position in the wait queues.
    pub ticket: Ticket,
    /// The slot of the keys.
    pub slot: Slot,
    /// The value type that the command consumes, as its `Kind::number`. The number 0
    /// waits for a value of any type, and consumes nothing.
    pub kind: u8,
    /// The stored keys.
    #[serde(borrow)]
    pub keys: Args<'a>,
    /// The condition awaited for each key, as `command::blocking` encodes it.
    #[serde(borrow)]
    pub marks: Args<'a>,
}

/// A position in a node's key event log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventCursor {
    /// The id of the log; 0 for none.
    pub log: u64,
    /// The number of events before this position.
    pub position: u64,
}

/// One node's share of a scan over the keys of a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysRequest<'a> {
    /// The database.
    pub db: Db,
    /// The slots to scan.
    pub slots: SlotSet,
    /// The key hash at which to resume, for each partly scanned slot.
    pub resume_at: BTreeMap<Slot, u64>,
    /// Whether the primary is unresponsive, so that an in-sync replica may answer.
    pub failover: bool,
    /// The filter for the key names to return; `None` to count the keys only.
    #[serde(borrow)]
    pub names: Option<KeyNameFilter<'a>>,
}

/// The contents of the strings on a page of a key scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listing {
    /// The name of one key.
    Names,
    /// A run of `DUMPSCAN` records. The limit and the count are in bytes, and no filter applies.
    Records,
    /// One byte for each database that has keys.
    Databases,
}

/// The filter and the limit of a key scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyNameFilter<'a> {
    /// The approximate number of keys to visit, whether they match or not.
    pub visit_limit: u32,
    /// The pattern that the names must match.
    #[serde(borrow)]
    pub pattern: Raw<'a>,
    /// The value type as its `Kind::number`, with 0 for strings; `None` for any type.
    pub kind: Option<u8>,
}

/// The node status that accompanies every answer to a slot report request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportExtras {
    /// The responder's wall time, from the node's own clock. That clock does not jump when the
    /// system clock is set.
    pub wall: WallMillis,
    /// The milliseconds by which the responder's system clock is ahead of `wall`.
    pub lead: i64,
    /// The responder's alive and suspect members, if they differ from the requester's.
    pub heard: Vec<NodeId>,
    /// The responder's primary slots in which a replica still lacks writes. Sent only to a
    /// requester that has no report from the responder yet.
    pub lagging: SlotSet,
    /// The responder's statistics.
    pub stats: NodeStats,
    /// The responder's roster, and its part in it.
    pub roster: RosterStatus,
    /// Whether the requester answers neither the responder nor its witnesses. It then stays out of
    /// sync, because each listing would hold up writes until the next strike.
    pub finds_unreachable: bool,
}

/// The terms under which a node holds slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The copy of each requested slot, in order. `None` if the responder has no copy, or one that
    /// is out of sync.
    pub held: Vec<Option<CopyDescription>>,
    /// The requested slots for which the responder is the primary, or that are being handed over to
    /// it. All of them, if a node that was not asked may still read under a lease.
    pub taken: SlotSet,
    /// The floors that the responder has stored for the slots beside its snapshot.
    pub floors: Vec<SlotFloor>,
    /// The highest term that the responder knows for a slot without a description.
    pub remembered: Option<Term>,
    /// The responder's roster; `None` if it is in no cluster yet, and so routes no command.
    pub roster: Option<RosterId>,
    /// The keys in the slots that the responder's commands in flight have reserved, or may have
    /// used.
    pub reserved: Vec<ReservedKey>,
}

/// The description of a slot copy that is in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyDescription {
    /// The term that the copy follows.
    pub term: Term,
    /// The digest of the slot.
    pub digest: u64,
}

/// The primary of a slot, as far as the answering node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryHint {
    /// The primary.
    pub node: NodeId,
    /// The counter of its term; 0 if that is not known.
    pub term: u16,
    /// Its peer address.
    pub peer: Option<SocketAddr>,
}

/// The result of applying a replication item at a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplyOutcome {
    /// Applied, or already present, at an in-sync replica.
    InSync,
    /// Applied by a replica that is still syncing the slot. Does not count as an acknowledgement.
    OutOfSync,
    /// The replica has a newer version.
    Superseded {
        /// Whether the newer version has the same origin as the item's version. If so, the same
        /// node has overwritten its own write, and the answer counts as an acknowledgement.
        same_origin: bool,
    },
    /// The replica knows a higher term: the sender is not the primary any more.
    Deposed {
        /// The higher term.
        term: Term,
        /// The current primary, if known.
        primary: Option<PrimaryHint>,
    },
    /// Not applied: the node dropped the slot, or never had it, and is not syncing it.
    Unwanted,
    /// Not applied: the replica lacks the base version of the change.
    MissingBase,
    /// Applied by an in-sync replica that has missed the preceding write.
    Gap,
    /// The replica has at most some parts of a large collection. Does not count as an
    /// acknowledgement.
    Partial,
    /// Not applied: the replica answers no write now, or the sender is no holder in its roster.
    Refused,
}

/// A node's report of its own roles and copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotReport {
    /// The generation of the reporting node.
    pub generation: Generation,
    /// The revision, incremented on every change.
    pub revision: u64,
    /// The slots for which the node is the primary.
    pub primary: SlotSet,
    /// The slots in which the node is in sync.
    pub in_sync: SlotSet,
    /// Whether the node is fenced: it takes no role until a quorum has confirmed its roster.
    pub fenced: bool,
    /// The slots in which the node is in sync, but may have missed writes while it was fenced.
    pub doubtful: SlotSet,
    /// Whether the node has copies from its snapshot that it does not serve with yet.
    pub is_recovering: bool,
    /// The whole copies that are not current, and from which a slot could start again.
    pub old_copies: RankedCopies,
    /// The id of the placement in the node's view: a hash of the inputs from which it was computed.
    pub placement: u64,
}

/// The state that passes to the next primary of a slot in a handover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotHandover {
    /// The slot.
    pub slot: Slot,
    /// The term that ended.
    pub term: Term,
    /// The clock of the primary that hands the slot over. The next primary issues higher versions.
    pub clock: u64,
    /// The replica watermarks that the old primary tracked.
    pub watermarks: Vec<(NodeId, u64)>,
    /// The other holders, each with whether it has received all earlier writes.
    pub holders: Vec<(NodeId, bool)>,
    /// The reserved keys.
    pub reserved: Vec<ReservedKey>,
}

/// The state of key events that passes to the next primary in a handover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventHandover {
    /// Whether any node reads the old primary's event log.
    pub has_readers: bool,
    /// The state of each slot.
    pub slots: BTreeMap<Slot, SlotEvents>,
}

/// The state in which a primary's key events have left a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotEvents {
    /// All expiries before this time were reported, and no others.
    pub reported_until: WallMillis,
    /// The number of keys that were live at that time; 0 if they were not counted.
    pub live_keys: u32,
}

/// One node's copy of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOfKey {
    /// Whether a live value exists.
    pub present: bool,
    /// The version, which a tombstone also has.
    pub version: Option<Version>,
    /// The expiry time.
    pub expires_at: Option<WallMillis>,
    /// The size of the value.
    pub bytes: u64,
}

/// One page of a key scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysPage<'a> {
    /// The key names that match the filter, without the database prefix. It also includes names
    /// that were too costly to match, which the coordinator must check.
    #[serde(borrow)]
    pub names: Args<'a>,
    /// The number of keys visited or counted.
    pub count: u64,
    /// The slot and key hash at which to resume, if the scan is incomplete.
    pub next: Option<(Slot, u64)>,
    /// The slots that the responder does not serve.
    pub refused: SlotSet,
}

/// A key hash, its version, and whether it is a tombstone.
pub type ListedEntry = (u64, Version, bool);

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response<'a> {
    /// The encoded reply for the client.
    #[serde(borrow)]
    Reply(Raw<'a>),
    /// A reply with the counter of the primary's term, for a coordinator that did not know it.
    ReplyUnder(u16, Raw<'a>),
    /// The response to each operation of a `RunAll`: a `wire::bundle`.
    All(Raw<'a>),
    /// Not executed: another node is the primary, or none is known.
    NotPrimary(Option<PrimaryHint>),
    /// Not executed: other commands hold the memory that it needs on this node. Retry later.
    MemoryBusy,
    /// The outcome of each item; empty if an in-sync replica applied all of them.
    Replicated(Vec<ApplyOutcome>),
    /// The node's slot report.
    SlotReport(SlotReport, ReportExtras),
    /// The requester's revision of the slot report is current.
    Unchanged(ReportExtras),
    /// A page of keys.
    Keys(KeysPage<'a>),
    /// The slots that the responder flushed as their primary, and whose flush was acknowledged in
    /// time.
    Flushed(SlotSet),
    /// The copy of a key.
    Explained(CopyOfKey),
    /// The digest and term of each requested slot that is in sync at the responder.
    Digests(Vec<(Slot, u64, Term)>),
    /// Records in the encoding of `wire::snapshot`.
    Fetched(Raw<'a>),
    /// A membership answer.
    Member(MemberAnswer),
    /// The request is unknown to this release, or malformed.
    Unsupported,
    /// A yes or no, or a plain acknowledgement. For `Present` and `Probe`, whether the node is
    /// reachable. For `Await`, whether the blocked command can proceed.
    Present(bool),
    /// The terms of slots.
    Terms(Terms),
    /// The number of subscribers of each channel, or of receivers of the message.
    Listeners(Vec<u64>),
    /// Channel names.
    Names(Args<'a>),
    /// The source of a script, if the responder has it.
    Script(Option<Raw<'a>>),
    /// Not executed yet: the script takes longer than a normal call. Resend it with `is_long`.
    Long,
    /// A page of the key event log.
    Events {
        /// The position at which to resume.
        next: EventCursor,
        /// Whether no event is missing since the requested position.
        is_whole: bool,
        /// A `wire::bundle` with the `Event::number` and the stored key of each event. The number 0
        /// begins a marker, which a reader that does not know it takes for a gap.
        events: Raw<'a>,
    },
    /// One response for each request in a `Round`, which is one step of a transaction.
    Round(Vec<SlotResponse>, LastReading),
    /// The request is waiting for locks. Use `Collect` with this ticket to get its response.
    Parked(u64),
    /// The responder's registry.
    Registry(RegistryAnswer),
    /// The state of a requested snapshot.
    Snapshot(SnapshotProgress),
    /// The summary of the responder's subscriptions. It grants a lease.
    Summary(SummaryUpdate),
    /// A `Fetched` whose records are a `wire::compressed` payload.
    FetchedCompressed(Raw<'a>),
    /// The responder's usage by prefix, or its hot keys.
    Usage(UsageReport),
    /// The reply to an `Execute`.
    Executed {
        /// The counter of the primary's term if the coordinator did not know it, and otherwise 0.
        term: u16,
        /// The data that accompanies the reply.
        details: ReplyDetails,
        /// The encoded reply for the client.
        reply: Raw<'a>,
    },
    /// The operations of a `RunAllOnce` or a `Forward` have run, but may not survive. The
    /// coordinator must ask the current primaries.
    Unconfirmed,
    /// For each nominee, whether the primary no longer has it.
    Evicted(Vec<bool>),
    /// The counts of the used entries, and the slot and key hash at which to resume.
    UseCounts(Vec<UseCount>, Option<(Slot, u64)>),
    /// A read lease.
    ReadLease(ReadLease),
    /// The slots that were handed over, and the state of their key events. A requested slot is
    /// missing if the responder was not its primary, or could not hand it over.
    HandedOver(Vec<SlotHandover>, EventHandover, RosterId),
    /// The answer about the responder's clients.
    Clients(ClientAnswer),
    /// The state of forwarded programs.
    Forwarded(ForwardAnswer),
    /// The answer to `CountKeys`.
    KeyCount {
        /// The number of keys.
        keys: u64,
        /// The wrapping sum of the hashes of the counted slots.
        slots: u64,
    },
    /// The answer to `Compare`.
    Compared(CompareAnswer),
    /// The answer to `Users`.
    Users(Box<UserAnswer>),
    /// The answer to `CopySizes`.
    CopySizes(CopySizes),
    /// The answer to `LogFlush`.
    FlushLogged(FlushLogged),
    /// The answer to `Floors`.
    Floors(Vec<SlotFloor>),
    /// The answer to `Losses`.
    Losses {
        /// The messages that may not have reached the caller.
        report: LossReport,
        /// The present time on the responder's clock.
        now: Duration,
    },
    /// The answer to `Roster`.
    Roster(RosterAnswer),
    /// Not executed: an operation of a leg would have to wait for its keys.
    Locked,
    /// The reservations that are still needed.
    Reservations(Vec<ReservationId>),
}

impl Request<'_> {
    /// Encodes the request.
    pub fn encode(&self) -> Bytes {
        // With enough capacity, the arguments behind a large value do not make the buffer move.
        let arguments = match self {
            Self::Run(slot_op) | Self::RunLong(slot_op) | Self::Execute { slot_op, .. } => {
                slot_op.part_len()
            }
            _ => 0,
        };
        encode(self, arguments)
    }
}

impl<'a> Request<'a> {
    /// Returns whether an encoded request is a leg.
    pub fn is_leg(bytes: &[u8]) -> bool {
        bytes.first() == Some(&LEG)
    }

    /// Decodes a request; `None` if it is unknown or malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

impl Response<'_> {
    /// Encodes the response.
    pub fn encode(&self) -> Bytes {
        encode(self, 0)
    }
}

impl<'a> Response<'a> {
    /// Decodes a response; `None` if it is unknown or malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// The bytes to reserve before a payload, so that a message can be built in place without copying
/// the payload.
pub const HEAD_MAX: usize = 9;

impl Request<'_> {
    /// Turns the items after the reserved bytes into a `Replicate`. Returns the offset of the
    /// message.
    pub fn replicate_in_place(bytes: &mut [u8]) -> usize {
        put_head(bytes, [1])
    }

    /// Turns the bundle after the reserved bytes into a `RunAll`. Returns the offset of the
    /// message.
    pub fn run_all_in_place(bytes: &mut [u8]) -> usize {
        put_head(bytes, [RUN_ALL.into()])
    }

    /// Returns the bundle of a `RunAll`. Any other request is not decoded.
    #[inline]
    pub fn decode_run_all(bytes: &[u8]) -> Option<&[u8]> {
        take_bytes(&mut bytes.strip_prefix(&[RUN_ALL])?)
    }

    /// Returns the fields of a `RunAllOnce`. Any other request is not decoded.
    pub fn decode_run_all_once(bytes: &[u8]) -> Option<(&[u8], BundleReceipts)> {
        let rest = &mut bytes.strip_prefix(&[RUN_ALL_ONCE])?;
        let bundle = take_bytes(rest)?;
        let call = CallId {
            series: take_varint(rest)?,
            number: take_varint(rest)?,
            lag: take_varint(rest)?,
        };
        let mut chained = Vec::new();
        for _ in 0..take_varint::<usize>(rest)? {
            chained.push(take_varint(rest)?);
        }
        Some((bundle, BundleReceipts { call, chained }))
    }

    /// Like [`Self::run_all_in_place`], for a `RunAllOnce`.
    pub fn run_all_once_in_place(bytes: &mut Vec<u8>, receipts: &BundleReceipts) -> usize {
        let start = put_head(bytes, [RUN_ALL_ONCE.into()]);
        let BundleReceipts { call, chained } = receipts;
        for field in [call.series, call.number, call.lag.into(), chained.len() as u64] {
            put_varint(bytes, field);
        }
        for position in chained {
            put_varint(bytes, u64::from(*position));
        }
        start
    }
}

impl Response<'_> {
    /// Turns the reply after the reserved bytes into a `Reply`, or a `ReplyUnder` if `term` is not
    /// 0. Returns the offset of the message.
    pub(crate) fn reply_in_place(term: u16, bytes: &mut [u8]) -> usize {
        match term {
            0 => put_head(bytes, [0]),
            _ => put_head(bytes, [1, term]),
        }
    }

    /// Turns the bundle after the reserved bytes into an `All`. Returns the offset of the message.
    pub fn all_in_place(bytes: &mut [u8]) -> usize {
        put_head(bytes, [ALL.into()])
    }
}

/// Writes `fields` and the length directly before the payload. Returns their offset.
#[inline]
fn put_head<const N: usize>(bytes: &mut [u8], fields: [u16; N]) -> usize {
    // This fits, because no payload reaches 2^35 bytes.
    let length = bytes.len().saturating_sub(HEAD_MAX);
    let start = put_varint_before(bytes, HEAD_MAX, length as u64);
    fields.into_iter().rfold(start, |end, field| put_varint_before(bytes, end, field.into()))
}

/// Encodes a message whose payload is known to have at least about `bytes` bytes.
fn encode(message: &impl Serialize, bytes: usize) -> Bytes {
    let mut out = Vec::with_capacity(bytes.saturating_add(128));
    // Serialising plain data into memory cannot fail; an empty payload would read as unsupported.
    append(&mut out, message).map(|()| out.into()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn run<'a>(args: &[&'a [u8]]) -> Request<'a> {
        Request::Run(SlotOperation {
            command: 7,
            db: Db::default(),
            resp3: true,
            failover: false,
            term: 3,
            slot: Slot::new(12_182).unwrap(),
            reply_limit: 1024,
            args: Args::Own(args.iter().copied().collect()),
        })
    }

    #[test]
    fn a_run_round_trips() {
        let bytes = run(&[b"SET", b"foo", b"bar"]).encode();
        let back = Request::decode(&bytes).unwrap();
        assert_eq!(back, run(&[b"SET", b"foo", b"bar"]));
        assert_ne!(back, run(&[b"SET", b"foo", b"baz"]));
    }

    /// The keys of a nonexistent database would collide with those of another database in the
    /// store.
    #[test]
    fn a_run_in_a_nonexistent_database_is_rejected() {
        let mut bytes = run(&[b"SET", b"foo", b"bar"]).encode().to_vec();
        let db = bytes.get_mut(2).unwrap();
        assert_eq!(*db, Db::default().get());
        *db = Db::MAX_COUNT;
        assert_eq!(Request::decode(&bytes), None);
    }

    #[test]
    fn the_first_key_of_a_run_is_read_without_the_rest() {
        let slot = Slot::new(12_182).unwrap();
        let db = Db::default();
        let read = |request: Request<'_>| SlotOperation::first_key(&request.encode()).is_some();
        let set = run(&[b"SET", b"foo", b"bar"]).encode();
        assert_eq!(SlotOperation::first_key(&set), Some((slot, db, &b"foo"[..])));
        assert!(!read(run(&[b"SET"])) && !read(Request::Present));
        assert!(!read(Request::Replicate(Raw(&set))));
        let context = OperationContext::plain(true);
        assert!(matches!(run(&[b"GET", b"foo"]), Request::Run(slot_op)
            if read(Request::Execute { context, is_long: false, slot_op: slot_op.clone() })));
    }

    #[test]
    fn messages_begin_with_the_number_of_their_variant() {
        assert_eq!(
            run(&[b"GET", b"foo"]).encode().as_ref(),
            b"\x00\x07\x00\x01\x00\x03\x96\x5f\x80\x08\x02\x03GET\x03foo"
        );
        assert_eq!(Request::Present.encode().as_ref(), b"\x0a");
        assert_eq!(Response::Reply(Raw(b"+OK\r\n")).encode().as_ref(), b"\x00\x05+OK\r\n");
        assert_eq!(Response::Unsupported.encode().as_ref(), b"\x0e");
    }

    #[test]
    fn a_message_that_is_made_in_place_is_the_same() {
        for length in [0, 1, 127, 128, 70_000, 3_000_000] {
            let content = vec![b'x'; length];
            let mut bytes = [&[0; HEAD_MAX][..], &content].concat();
            let start = Request::replicate_in_place(&mut bytes);
            assert_eq!(
                bytes.get(start..).unwrap_or_default(),
                Request::Replicate(Raw(&content)).encode()
            );
            let start = Request::run_all_in_place(&mut bytes);
            assert_eq!(
                bytes.get(start..).unwrap_or_default(),
                Request::RunAll(Raw(&content)).encode()
            );
            let start = Response::all_in_place(&mut bytes);
            assert_eq!(
                bytes.get(start..).unwrap_or_default(),
                Response::All(Raw(&content)).encode()
            );
            let start = Response::reply_in_place(0, &mut bytes);
            assert_eq!(
                bytes.get(start..).unwrap_or_default(),
                Response::Reply(Raw(&content)).encode()
            );
            let start = Response::reply_in_place(u16::MAX, &mut bytes);
            assert_eq!(
                bytes.get(start..).unwrap_or_default(),
                Response::ReplyUnder(u16::MAX, Raw(&content)).encode()
            );
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = Request::decode(&bytes);
            let _ = Response::decode(&bytes);
        }
    }
}
