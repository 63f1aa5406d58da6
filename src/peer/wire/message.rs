//! The meaning of a call's payload: requests and responses between nodes.
//!
//! postcard is positional: an appended field would be silently misread. A message that changes is a
//! new variant at the end; an unknown one is answered [`Response::Unsupported`] and the connection
//! lives.
//!
//! | request | from → to | answered by |
//! |---|---|---|
//! | `Run` | coordinator → primary or replica | `Reply`, `ReplyUnder`, `NotPrimary`, `Crowded`, `Long`, `Parked` |
//! | `Replicate` | primary → replica | `Replicated` |
//! | `SlotReport` | any → any | `SlotReport`, `Unchanged` |
//! | `Handover` | next primary → primary | `HandedOver` |
//! | `Keys`, `Flush` | coordinator → every node | `Keys`, `Flushed` |
//! | `Explain` | any → any | `Explained` |
//! | `Digests`, `List`, `Fetch` | primary → replica | `Digests`, `Listed`, `Fetched` |
//! | `Member` | any → any | `Member` |
//! | `Terms` | a node that was fenced or claims slots → any | `Terms` |
//! | `Publish`, `Listeners` | coordinator → every node | `Listeners` |
//! | `ChannelNames` | coordinator → every node | `Names` |
//! | `RunLong` | coordinator → primary | as `Run` |
//! | `KeepScript`, `FlushScripts`, `KillScripts` | any → every node | `Present` |
//! | `FindScript` | coordinator → every node | `Script` |
//! | `Await` | coordinator → primary | `Present`, `NotPrimary`, `Crowded` |
//! | `Leave` | coordinator → primary | `Present` |
//! | `Round` | coordinator → primary | `Round` |
//! | `WaitForLock` | coordinator → primary | `Round`, `Parked`, `Crowded` |
//! | `Collect` | coordinator → primary | as the request that waits |
//! | `Failover` | coordinator → replica | `Present` |
//! | `Present`, `Probe` | replica in a failover → the primary, a witness | `Present` |

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::channel::ChannelKind;
use crate::types::{Db, Figures, Generation, NodeId, Slot, SlotSet, Term, Version, WallMillis};

use super::member::{MemberAnswer, MemberRequest};
use super::raw::{Args, Raw};
use super::transaction::{LockRequest, Round, SlotResponse, TransactionId};

/// An operation on one slot: a command as the client sent it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run<'a> {
    /// The command's stable number in the command table.
    pub command: u16,
    /// The database of the client's connection.
    pub db: Db,
    /// Whether the reply is wanted in RESP3.
    pub resp3: bool,
    /// The primary does not answer. A replica that is in sync may answer a read. It takes the
    /// primary's role for a write if the primary does not answer it either.
    pub failover: bool,
    /// The counter of the term under which the coordinator knows the asked node as the primary.
    /// That node runs the operation under this term only. 0 if the coordinator does not know it.
    pub term: u16,
    /// The slot of all its keys.
    pub slot: Slot,
    /// Bytes that the reply may have: what the client may still be sent.
    pub room: u64,
    /// The command's name and arguments.
    #[serde(borrow)]
    pub args: Args<'a>,
}

impl Run<'_> {
    /// The slot of an encoded request to run a command, its database and its first argument, which
    /// is a key of most commands. `None` for any other request.
    pub fn first_key(request: &[u8]) -> Option<(Slot, Db, &[u8])> {
        type Start<'s> = ((u8, u16, Db, bool), (bool, u16, Slot, u64), (u32, Raw<'s>, Raw<'s>));
        let (start, _): (Start<'_>, _) = postcard::take_from_bytes(request).ok()?;
        let ((kind, _, db, _), (_, _, slot, _), (count, _, key)) = start;
        (kind == 0 && count > 1).then_some((slot, db, key.0))
    }
}

/// The number of [`Request::RunAll`] on the wire.
pub(super) const RUN_ALL: u8 = 2;

/// What a node asks another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request<'a> {
    /// Execute an operation.
    #[serde(borrow)]
    Run(Run<'a>),
    /// Apply what happened at the primary: items of `wire::replication`.
    Replicate(Raw<'a>),
    /// Execute these operations, one after the other: a `wire::bundle`.
    RunAll(Raw<'a>),
    /// Which slots do you have, and of which are you the primary? Answered `Unchanged` if that is
    /// still revision `known` of this generation.
    SlotReport {
        /// The revision that the asking node knows.
        known: Option<(Generation, u64)>,
        /// A number that two nodes share when they hear the same members.
        heard: u64,
    },
    /// Hand over the primary's role of these slots; the asking node is in sync in each.
    Handover {
        /// The slots.
        slots: SlotSet,
    },
    /// The keys of slots, in the order of their hashes, or how many there are.
    Keys(KeysAsked<'a>),
    /// Forget everything in those of the slots whose primary the asked node is.
    Flush {
        /// One database; `None` for all.
        db: Option<Db>,
        /// The slots.
        slots: SlotSet,
    },
    /// What do you hold of this key?
    Explain {
        /// Its slot.
        slot: Slot,
        /// The stored key.
        key: Raw<'a>,
    },
    /// The digests of these slots.
    Digests {
        /// The slots.
        slots: SlotSet,
    },
    /// Key hashes and versions of one slot from a hash on.
    List {
        /// The slot.
        slot: Slot,
        /// The first hash wanted.
        from: u64,
    },
    /// The records of these key hashes.
    Fetch {
        /// The slot.
        slot: Slot,
        /// Hashes of stored keys.
        hashes: Vec<u64>,
    },
    /// About membership.
    Member(MemberRequest),
    /// Are you there?
    Present,
    /// Does this node answer you?
    Probe {
        /// The node.
        node: NodeId,
    },
    /// Under which terms do you have these slots?
    Terms {
        /// The slots.
        slots: SlotSet,
        /// If the asking node claims them, the tags of all nodes that it asks: it is about to take
        /// the primary's role of each slot that has none.
        claims: Option<Vec<u32>>,
    },
    /// Tell a message to the clients that listen.
    Publish {
        /// What the channel is.
        kind: ChannelKind,
        /// Its name.
        channel: Raw<'a>,
        /// The message.
        message: Raw<'a>,
    },
    /// To which names does anyone listen?
    ChannelNames {
        /// Those of this kind.
        kind: ChannelKind,
        /// Which of them; `None` for all.
        pattern: Option<Raw<'a>>,
    },
    /// How many clients listen to each of these names?
    Listeners {
        /// What the names are.
        kind: ChannelKind,
        /// The names.
        names: Args<'a>,
    },
    /// Execute a script that takes longer than a call does.
    RunLong(Run<'a>),
    /// Keep the text of a script.
    KeepScript {
        /// The text.
        text: Raw<'a>,
    },
    /// What is the text of this hash?
    FindScript {
        /// The hash.
        sha: [u8; 20],
    },
    /// Forget the texts of all scripts.
    FlushScripts,
    /// Stop the script that runs.
    KillScripts,
    /// What happened to keys since?
    Events(EventsFrom),
    /// Answer when there is something to take under one of these keys.
    #[serde(borrow)]
    Await(AwaitedKeys<'a>),
    /// Who waits at this slot with this ticket is gone.
    Leave(Slot, Ticket),
    /// Execute these requests of a transaction. Needs cluster level 2, like all that follow.
    Round(Round),
    /// Grant these locks when they are free.
    WaitForLock {
        /// The transaction.
        id: TransactionId,
        /// The slot of the keys.
        slot: Slot,
        /// The keys.
        request: LockRequest,
    },
    /// Answer with the response for which this ticket was given.
    Collect(u64),
    /// The primary of this slot does not answer. Answer when you have taken over, or will not.
    Failover(Slot),
}

/// The place of a command among those that wait: in the order in which they came to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ticket {
    /// When it came.
    pub since: WallMillis,
    /// To which node.
    pub node: NodeId,
    /// Its number there.
    pub number: u64,
}

impl Ticket {
    /// Before all others.
    pub const FIRST: Self = Self { since: WallMillis(0), node: NodeId(0), number: 0 };
}

/// For what a command waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedKeys<'a> {
    /// Its place.
    pub ticket: Ticket,
    /// The slot of the keys.
    pub slot: Slot,
    /// The number of the type of value that it takes.
    pub kind: u8,
    /// The stored keys.
    #[serde(borrow)]
    pub keys: Args<'a>,
    /// What is awaited under each: see `command::waiting::mark`.
    #[serde(borrow)]
    pub marks: Args<'a>,
}

/// A place in a node's log of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventsFrom {
    /// The number of the log; 0 is none.
    pub log: u64,
    /// How many events were before it.
    pub place: u64,
}

/// What one node is asked of a walk over the keys of a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysAsked<'a> {
    /// The database.
    pub db: Db,
    /// The slots wanted.
    pub slots: SlotSet,
    /// Where to go on in those of them that were begun: a key hash.
    pub begun: BTreeMap<Slot, u64>,
    /// The primary does not answer: an in-sync replica may.
    pub failover: bool,
    /// Which names are wanted; `None`: only their number.
    #[serde(borrow)]
    pub names: Option<NamesAsked<'a>>,
}

/// Which names are wanted of a walk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamesAsked<'a> {
    /// Stop after about so many keys, whether they match or not.
    pub look_at: u32,
    /// The pattern that they match.
    #[serde(borrow)]
    pub pattern: Raw<'a>,
    /// The type of their values: 0 for strings, else the number of another one. `None` for any.
    pub kind: Option<u8>,
}

/// What is told with every slot report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aside {
    /// The answering node's time of day.
    pub wall: WallMillis,
    /// Milliseconds by which its system's clock is ahead of that.
    pub lead: i64,
    /// Whom the answering node hears, if these are not those whom the asking node hears.
    pub heard: Vec<NodeId>,
    /// Slots of which the answering node is the primary, and a replica still misses writes.
    /// Only told to a node that says that it knows no report of this one.
    pub lagging: SlotSet,
    /// How the answering node is. It must stay the last field of a response: it ends in a trailer.
    pub figures: Figures,
}

/// Under which terms a node has slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The copy of each slot asked about, in their order. `None` where the answering node has none,
    /// or one that is out of sync and not stale.
    pub held: Vec<Option<HeldCopy>>,
    /// Those of them whose primary the answering node is, or that are being handed over to it.
    pub taken: SlotSet,
}

/// A copy in sync, or a stale one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldCopy {
    /// The term that it follows; of a stale one the highest term that its node knows.
    pub term: Term,
    /// The digest of the slot.
    pub digest: u64,
    /// How many writes it has had.
    pub writes: u32,
    /// Whether it is stale.
    pub is_stale: bool,
}

/// The primary of a slot, as far as the answering node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryHint {
    /// The node.
    pub node: NodeId,
    /// The counter of its term; 0 if that is not known.
    pub term: u16,
    /// Where it is reached.
    pub peer: Option<SocketAddr>,
}

/// What became of a replicated item at a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// Applied, or equal to what was there, by a replica that is in sync.
    InSync,
    /// Applied by a replica that is still syncing the slot: counts for no acknowledgement.
    OutOfSync,
    /// The replica has a newer version.
    Superseded {
        /// Whether the newer version comes from the same node: then the replica has everything.
        same_origin: bool,
    },
    /// The replica knows a higher term: the sender is not the primary any more.
    Deposed {
        /// The higher term.
        term: Term,
        /// The present primary, if known.
        primary: Option<PrimaryHint>,
    },
    /// Not applied: the node dropped the slot, or never had it, and is not syncing it.
    Unwanted,
    /// Not applied: the replica has not the version that was changed.
    Lacks,
    /// Applied by a replica in sync that has not got the write before it.
    Gap,
    /// The replica has at most some parts of a large collection: counts for no acknowledgement.
    Partial,
}

/// A slot report: what a node says of its own roles and copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotReport {
    /// The generation that says so.
    pub generation: Generation,
    /// Raised with every change.
    pub revision: u64,
    /// Slots whose primary it is.
    pub primary: SlotSet,
    /// Slots in which it is in sync.
    pub in_sync: SlotSet,
    /// Whether it is fenced: it is primary of no slot, and not sure of which its copies are in
    /// sync.
    pub fenced: bool,
    /// Slots in which it is in sync, but may have missed writes while it was fenced.
    pub doubtful: SlotSet,
    /// The clock up to which its kept copies go: those that are out of sync because the node was
    /// restarted. The highest clock while it is finding out. Without such copies it is the clock of
    /// the node's last run until every slot has a primary, and then 0.
    pub kept: u64,
    /// Slots of which it has such copies.
    pub kept_slots: SlotSet,
    /// Its placement id.
    pub placement: u64,
}

/// What is handed over with the role of a slot's primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandedOver {
    /// The slot.
    pub slot: Slot,
    /// The term that ended.
    pub term: Term,
    /// The clock of the old primary: the next one stamps above it.
    pub clock: u64,
    /// The watermarks of all replicas that it kept.
    pub watermarks: Vec<(NodeId, u64)>,
    /// All nodes to which the old primary sent the slot's writes, itself included, and whether all
    /// of the writes arrived. The next primary goes on sending to them.
    pub followers: Vec<(NodeId, bool)>,
}

/// One node's copy of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOfKey {
    /// Whether a live value is there.
    pub present: bool,
    /// The version, of a tombstone too.
    pub version: Option<Version>,
    /// When it expires.
    pub expires_at: Option<WallMillis>,
    /// Bytes of the value.
    pub bytes: u64,
}

/// A page of a walk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysPage<'a> {
    /// Names, without the database, that match or may match.
    #[serde(borrow)]
    pub names: Args<'a>,
    /// Keys that were looked at or counted.
    pub count: u64,
    /// Where to go on, if not all slots were walked to their ends.
    pub next: Option<(Slot, u64)>,
    /// Slots that the answering node does not serve.
    pub refused: SlotSet,
}

/// A key hash, its version, and whether it is a tombstone.
pub(crate) type Listed = (u64, Version, bool);

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response<'a> {
    /// The reply for the client, encoded.
    #[serde(borrow)]
    Reply(Raw<'a>),
    /// The same, with the counter of the primary's term: for a coordinator that did not know it.
    ReplyUnder(u16, Raw<'a>),
    /// What became of each operation of a `RunAll`: a `wire::bundle`.
    All(Raw<'a>),
    /// Not executed: another node is the primary, or none is known.
    NotPrimary(Option<PrimaryHint>),
    /// Not executed: other commands have the memory that it takes at this node. To be tried again.
    Crowded,
    /// For each item what became of it; empty if all were applied by a replica that is in sync.
    Replicated(Vec<Applied>),
    /// The node's slot report.
    SlotReport(SlotReport, Aside),
    /// The revision asked about is the present one.
    Unchanged(Aside),
    /// The slots handed over; the answering node was not the primary of the others.
    HandedOver(Vec<HandedOver>),
    /// Keys.
    Keys(KeysPage<'a>),
    /// Flushed these slots: all whose primary the node surely is.
    Flushed(SlotSet),
    /// The copy of a key.
    Explained(CopyOfKey),
    /// Digest of each slot asked for that is in sync here.
    Digests(Vec<(Slot, u64, Term)>),
    /// Entries of a slot, the hash to go on from, its floors, and its eviction watermark.
    Listed(Vec<Listed>, Option<u64>, Vec<(Option<Db>, Version)>, u64),
    /// Records in the encoding of `wire::snapshot`.
    Fetched(Raw<'a>),
    /// About membership.
    Member(MemberAnswer),
    /// The request was not understood by this version, or is damaged.
    Unsupported,
    /// Whether the node asked about is there.
    Present(bool),
    /// The terms of slots.
    Terms(Terms),
    /// How many clients listen to each name, or heard the message.
    Listeners(Vec<u64>),
    /// Names of channels.
    Names(Args<'a>),
    /// The text of a script, if the answering node has it.
    Script(Option<Raw<'a>>),
    /// Not executed yet: it takes longer than a call does. To be asked by `RunLong`.
    Long,
    /// What happened to keys.
    Events {
        /// Where to go on.
        next: EventsFrom,
        /// Whether nothing is missing since the place that was asked about.
        is_whole: bool,
        /// A `wire::bundle`: of each event its number and the stored key; 0 if anything may have
        /// happened.
        events: Raw<'a>,
    },
    /// One response for each request of a round.
    Round(Vec<SlotResponse>),
    /// The request waits for locks. Its response is to be collected with this ticket.
    Parked(u64),
}

impl Request<'_> {
    /// The bytes of the request.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }
}

impl<'a> Request<'a> {
    /// Reads a request; `None` if it is not understood.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

impl Response<'_> {
    /// The bytes of the response.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }
}

impl<'a> Response<'a> {
    /// Reads a response; `None` if it is not understood.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// Bytes that are left free where a message is to be made in place, without a copy of what it
/// carries.
pub(crate) const HEAD_MAX: usize = 9;

impl Request<'_> {
    /// Makes a `Replicate` out of the items that lie behind the free bytes; says where it begins.
    pub fn replicate_in_place(bytes: &mut [u8]) -> usize {
        let length = bytes.len().saturating_sub(HEAD_MAX);
        put_head(bytes, &(1_u8, length))
    }

    /// The same for `RunAll`.
    pub fn run_all_in_place(bytes: &mut [u8]) -> usize {
        let length = bytes.len().saturating_sub(HEAD_MAX);
        put_head(bytes, &(RUN_ALL, length))
    }
}

impl Response<'_> {
    /// Makes a `Reply`, or a `ReplyUnder` a term that is not 0, out of what lies behind the free
    /// bytes; says where it begins.
    pub fn reply_in_place(term: u16, bytes: &mut [u8]) -> usize {
        let length = bytes.len().saturating_sub(HEAD_MAX);
        match term {
            0 => put_head(bytes, &(0_u8, length)),
            _ => put_head(bytes, &(1_u8, term, length)),
        }
    }

    /// The same for `All`.
    pub fn all_in_place(bytes: &mut [u8]) -> usize {
        let length = bytes.len().saturating_sub(HEAD_MAX);
        put_head(bytes, &(2_u8, length))
    }
}

/// Writes what stands before the content of a message: the number of its variant, and lengths.
fn put_head(bytes: &mut [u8], head: &impl Serialize) -> usize {
    let mut encoded = [0; HEAD_MAX];
    // Fits: no content has 2^35 bytes.
    let head = postcard::to_slice(head, &mut encoded).unwrap_or_default();
    let start = HEAD_MAX.saturating_sub(head.len());
    if let Some(free) = bytes.get_mut(start..HEAD_MAX) {
        free.copy_from_slice(head);
    }
    start
}

fn encode(message: &impl Serialize) -> Bytes {
    // Serialising plain data into memory cannot fail; an empty payload would read as unsupported.
    postcard::to_extend(message, Vec::with_capacity(128)).map(Bytes::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn run<'a>(args: &[&'a [u8]]) -> Request<'a> {
        Request::Run(Run {
            command: 7,
            db: Db::default(),
            resp3: true,
            failover: false,
            term: 3,
            slot: Slot::new(12_182).unwrap(),
            room: 1024,
            args: Args::Own(args.iter().copied().collect()),
        })
    }

    #[test]
    fn a_run_comes_back_borrowed() {
        let bytes = run(&[b"SET", b"foo", b"bar"]).encode();
        let back = Request::decode(&bytes).unwrap();
        assert_eq!(back, run(&[b"SET", b"foo", b"bar"]));
        assert_ne!(back, run(&[b"SET", b"foo", b"baz"]));
    }

    /// It would have keys that belong to another one in the store.
    #[test]
    fn a_run_in_a_database_that_there_is_not_is_not_understood() {
        let mut bytes = run(&[b"SET", b"foo", b"bar"]).encode().to_vec();
        let db = bytes.get_mut(2).unwrap();
        assert_eq!(*db, Db::default().get());
        *db = Db::COUNT;
        assert_eq!(Request::decode(&bytes), None);
    }

    #[test]
    fn the_first_key_of_a_run_is_read_without_the_rest() {
        let (slot, db) = (Slot::new(12_182).unwrap(), Db::default());
        let read = |request: Request<'_>| Run::first_key(&request.encode()).is_some();
        let set = run(&[b"SET", b"foo", b"bar"]).encode();
        assert_eq!(Run::first_key(&set), Some((slot, db, &b"foo"[..])));
        assert!(!read(run(&[b"SET"])) && !read(Request::Present));
        assert!(!read(Request::Replicate(Raw(&set))));
    }

    #[test]
    fn the_bytes_of_version_one_stay_as_they_are() {
        assert_eq!(
            run(&[b"GET", b"foo"]).encode().as_ref(),
            b"\x00\x07\x00\x01\x00\x03\x96\x5f\x80\x08\x02\x03GET\x03foo"
        );
        assert_eq!(Request::Present.encode().as_ref(), b"\x0c");
        assert_eq!(Response::Reply(Raw(b"+OK\r\n")).encode().as_ref(), b"\x00\x05+OK\r\n");
        assert_eq!(Response::Unsupported.encode().as_ref(), b"\x10");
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
