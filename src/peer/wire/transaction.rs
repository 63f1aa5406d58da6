//! The messages of transactions over several slots, and the records of a slot's intent table.
//!
//! The intent table is part of the snapshot, so its encoding is also a file format, which later
//! releases must be able to read.

use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Key, Slot, Version, WallMillis, WriteId, intent_index};
use serde::{Deserialize, Serialize};

use super::message::PrimaryHint;
use super::raw::Raw;

/// The identity of one attempt of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransactionId {
    /// A random number that the coordinator chooses at startup.
    pub origin: u64,
    /// The number of the attempt at that coordinator.
    pub number: u64,
}

/// The latest `TIME` that a script has read, as far as the sender knows, in microseconds.
pub type LastReading = Option<u64>;

/// The requests of one transaction to one node. They are executed in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The transaction.
    pub id: TransactionId,
    /// The requests, each with its slot. A slot may have two: a `Lock`, and the request that needs
    /// the lock.
    pub requests: Vec<(Slot, SlotRequest)>,
}

/// A request to the primary of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotRequest {
    /// Locks keys without waiting. Answered by `Granted`, `Busy` or `Contended`.
    Lock(LockRequest),
    /// Reads more blocks of a locked value. Answered by `Blocks`.
    Fetch(Box<FetchRequest>),
    /// Extends the lease, and confirms that the locks are still held.
    Renew,
    /// Releases the locks, and confirms that they were still held.
    Release,
    /// Stores an intent in the intent table.
    Prepare {
        /// The slot that decides the outcome.
        home: Slot,
        /// Encoded [`Writes`].
        writes: Bytes,
    },
    /// Commits the transaction at its home slot. Without other participants the writes are applied
    /// at once; otherwise they become an intent, next to the commit record.
    Commit {
        /// The other slots that have an intent.
        participants: Vec<Slot>,
        /// Encoded [`Writes`].
        writes: Bytes,
    },
    /// Applies the intent and releases the locks.
    Finish,
    /// Discards the intent and releases the locks.
    Abort,
    /// Asks the home slot for the outcome; if the transaction has not committed yet, this prevents
    /// it from ever committing. Answered by `Outcome`.
    Resolve,
    /// Removes the commit record.
    Forget,
    /// Like `Commit`, and stores a receipt in the same write batch.
    CommitOnce {
        /// The other slots that have an intent.
        participants: Vec<Slot>,
        /// Encoded [`Writes`].
        writes: Bytes,
        /// The id for the receipt.
        id: WriteId,
        /// The reply for the receipt; empty if the node that may ask has it already.
        reply: Bytes,
    },
    /// Asks whether a write has run; if not, this prevents it from ever running. Answered by
    /// `Receipt`, or by `Lost` if the primary cannot tell.
    Inquire(Inquiry),
    /// Like `Renew`, and stores tombstones for locked keys that are missing. That changes no data
    /// at the primary, so it does not wait for the outcome.
    Tombstones {
        /// Encoded [`Writes`], which only remove those keys.
        writes: Bytes,
    },
    /// Like `Forget`, for this transaction instead of the round's.
    ForgetEarlier(TransactionId),
}

/// A question about a write that was not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inquiry {
    /// The write.
    pub id: WriteId,
    /// The time since it was sent.
    pub age: Duration,
    /// The keys that it may have changed at a deposed primary.
    pub keys: Vec<Key>,
}

/// Whether a lock excludes other readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    /// Other transactions may lock the key for reading too. The transaction must not write.
    Shared,
    /// The transaction may write.
    Exclusive,
}

/// A request for the locks of some keys of one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// The mode of all locks of the transaction.
    pub mode: LockMode,
    /// Whether the transaction already holds locks in the slot.
    pub extends: bool,
    /// Whether the coordinator has a copy of the slot, from which it can read large values.
    pub has_copy: bool,
    /// The keys.
    pub keys: Vec<KeyRequest>,
}

/// One key of a [`LockRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRequest {
    /// The key.
    pub key: Key,
    /// `false` if the transaction only replaces or removes the value.
    pub wants_value: bool,
}

/// A request for blocks of a locked value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The key.
    pub key: Key,
    /// The version that was locked.
    pub version: Version,
    /// The wall-clock time at which the transaction's commands run.
    pub now: WallMillis,
    /// The numbers of the requested blocks. A string is block 0. Number N is also the Nth KiB of a
    /// string above 64 KiB. The numbers after a collection's blocks are chunks of its tables.
    pub wanted: Vec<u32>,
    /// The numbers of the blocks that the coordinator has.
    pub known: Vec<u32>,
    /// Commands in the encoding of `command::transaction`. The blocks that they read are also
    /// requested. A random choice has its random number in place of its name.
    pub commands: Vec<Bytes>,
}

/// The answer to a [`SlotRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotResponse {
    /// The request was executed, and acknowledged by the replicas if it wrote.
    Done,
    /// Blocks with their numbers.
    Blocks(Vec<(u32, Bytes)>),
    /// The outcome of the transaction.
    Outcome {
        /// Whether the home slot has a commit record.
        is_committed: bool,
    },
    /// Not executed: the request has to wait for another transaction, or for a repair.
    Busy,
    /// Not executed: the locks, or a locked value, no longer exist.
    Lost,
    /// Not executed: another node is the primary, or none is known.
    NotPrimary(Option<PrimaryHint>),
    /// Not executed, with the error for the client.
    Refused(String),
    /// The request may have been executed, and may or may not survive a failover.
    Unconfirmed,
    /// The answer to an inquiry.
    Receipt {
        /// The reply in the write's receipt; `None` if the write has not run.
        reply: Option<Bytes>,
        /// The answer holds only for a write that was sent less than this long ago.
        horizon: Duration,
    },
    /// Like `Busy`, if another coordinator has locked a key for writing.
    Contended,
    /// The locks were granted. One value for each key of the request.
    Granted(Vec<LockedValue>),
}

/// The stored state of a key, with its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedValue {
    /// The state.
    pub stored: StoredValue,
    /// The version after which the key has had only silent writes; `None` for the stored version.
    pub last_change: Option<Version>,
}

impl From<StoredValue> for LockedValue {
    fn from(stored: StoredValue) -> Self {
        Self { stored, last_change: None }
    }
}

/// The stored state of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredValue {
    /// The version, which a tombstone also has; [`Version::ZERO`] if nothing is stored.
    pub version: Version,
    /// The value; `None` if the key is missing, deleted or expired.
    pub value: Option<ValueHead>,
}

/// The description of a live value, with its first blocks. A string is one block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueHead {
    /// The number of its type; 0 for a string.
    pub kind: u8,
    /// The expiry time.
    pub expires_at: Option<WallMillis>,
    /// The number of its blocks.
    pub count: u32,
    /// The total size of its blocks.
    pub bytes: u64,
    /// Its first blocks: all of them if the value is small.
    pub first: Vec<Bytes>,
}

/// The writes of a transaction to one slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writes<'a> {
    /// The wall-clock time at which the transaction's commands ran.
    pub now: WallMillis,
    /// Whether the writes are refused when the memory is full. If not, those that add data may use
    /// the overdraft.
    pub needs_memory: bool,
    /// The written keys.
    #[serde(borrow)]
    pub keys: Vec<WrittenKey<'a>>,
    /// Encoded [`Effect`]s, one after the other.
    pub effects: Raw<'a>,
}

/// One key of [`Writes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenKey<'a> {
    /// The stored key.
    #[serde(borrow)]
    pub key: Raw<'a>,
    /// The version of the key that the transaction read; [`Version::MAX`] if it ran without looking
    /// the key up.
    pub base: Version,
    /// Whether the effects modify the value of version `base`, rather than replace it.
    pub needs_base: bool,
}

/// One change that a command made to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect<'a> {
    /// The position of the key in [`Writes::keys`].
    pub key: u32,
    /// The numeric id of the command that made the change. It determines the keyspace event.
    pub command: u16,
    /// The change.
    #[serde(borrow)]
    pub change: Change<'a>,
}

/// A recorded call of one of the writing methods of `command::Keyspace`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change<'a> {
    /// Stores a string.
    Set {
        /// The string.
        #[serde(borrow)]
        value: Raw<'a>,
        /// The key's expiry.
        expires_at: Option<WallMillis>,
    },
    /// Stores a collection, given as encoded blocks.
    Put {
        /// The type of the collection.
        kind: u8,
        /// Its blocks.
        blocks: Raw<'a>,
        /// The key's expiry.
        expires_at: Option<WallMillis>,
    },
    /// Applies encoded splices to the stored collection.
    Splice {
        /// The type of the collection.
        kind: u8,
        /// The changes to its blocks.
        splices: Raw<'a>,
    },
    /// Overwrites a part of the stored string.
    Overwrite {
        /// The offset in bytes.
        at: u32,
        /// The new bytes.
        part: Raw<'a>,
        /// The key's expiry.
        expires_at: Option<WallMillis>,
    },
    /// Changes the expiry.
    Expire(Option<WallMillis>),
    /// Records that a field of the hash expires at this time.
    FieldExpiry(WallMillis),
    /// Removes the value.
    Remove,
    /// Changes nothing, but sends the keyspace notification of the effect's command.
    Announce,
    /// Changes nothing, but reports that fields of the hash have expired.
    FieldsExpired,
    /// Sets the `WriterTag` for the events of all later effects.
    Writer(Option<u64>),
    /// Takes over the value of this stored key.
    Rename {
        /// The key that has the value.
        from: Raw<'a>,
    },
}

/// The part of a slot's intent table that belongs to one transaction: an intent, a commit record,
/// or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntentRecord<'a> {
    /// The transaction.
    pub id: TransactionId,
    /// The slot that decides its outcome.
    pub home: Slot,
    /// The hybrid clock of the slot when the record was written.
    pub clock: u64,
    /// The other slots with an intent. Only a commit record has any.
    pub participants: Vec<Slot>,
    /// The intent: encoded [`Writes`] that are not applied yet.
    #[serde(borrow)]
    pub intent: Option<Raw<'a>>,
}

impl IntentRecord<'_> {
    /// Returns whether this is the commit record of its transaction.
    pub const fn is_commit(&self) -> bool {
        !self.participants.is_empty()
    }
}

impl<'a> Writes<'a> {
    /// Returns the encoded writes.
    pub fn encode(&self) -> Bytes {
        let keys: usize = self.keys.iter().map(|key| key.key.0.len().saturating_add(24)).sum();
        append(
            self,
            Vec::with_capacity(self.effects.0.len().saturating_add(keys).saturating_add(24)),
        )
        .into()
    }

    /// Decodes the output of [`Self::encode`]; `None` if it is malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }

    /// Iterates over the effects in order. Stops at a malformed one.
    pub fn effects(&self) -> impl Iterator<Item = Effect<'a>> + use<'a> {
        let mut rest = self.effects.0;
        std::iter::from_fn(move || {
            let (effect, after) = postcard::take_from_bytes(rest).ok()?;
            rest = after;
            Some(effect)
        })
    }
}

impl Effect<'_> {
    /// Appends the encoded effect.
    pub fn put(&self, out: &mut Vec<u8>) {
        let payload = match self.change {
            Change::Set { value: Raw(bytes), .. }
            | Change::Put { blocks: Raw(bytes), .. }
            | Change::Splice { splices: Raw(bytes), .. }
            | Change::Overwrite { part: Raw(bytes), .. }
            | Change::Rename { from: Raw(bytes) } => bytes.len(),
            Change::Expire(_)
            | Change::FieldExpiry(_)
            | Change::Remove
            | Change::Announce
            | Change::FieldsExpired
            | Change::Writer(_) => 0,
        };
        out.reserve(payload.saturating_add(32));
        *out = append(self, std::mem::take(out));
    }
}

/// Returns the keys that the intents of these records write.
pub fn intent_keys<'a>(records: &[IntentRecord<'a>]) -> impl Iterator<Item = WrittenKey<'a>> {
    records.iter().filter_map(|record| Writes::decode(record.intent?.0)).flat_map(|it| it.keys)
}

/// Encodes these records as the value of a slot's intent table.
pub fn encode_intent_table(records: &[IntentRecord<'_>]) -> Vec<u8> {
    encode_indexed(records, intent_keys(records))
}

/// Like [`encode_intent_table`], given the [`intent_keys`] of the records in any order.
pub fn encode_indexed<'a>(
    records: &[IntentRecord<'_>],
    keys: impl Iterator<Item = WrittenKey<'a>>,
) -> Vec<u8> {
    let bytes: usize = records.iter().filter_map(|record| Some(record.intent?.0.len())).sum();
    let spare = records.len().saturating_mul(64).saturating_add(bytes);
    append(&records, intent_index::encode(keys.map(|written| written.key.0), spare))
}

/// Decodes the output of [`encode_intent_table`]; `None` if it is malformed.
pub fn decode_intent_table(bytes: &[u8]) -> Option<Vec<IntentRecord<'_>>> {
    postcard::from_bytes(intent_index::split(bytes)?.1).ok()
}

fn append(value: &impl Serialize, mut out: Vec<u8>) -> Vec<u8> {
    super::encoding::append(&mut out, value).expect("plain values can be written to a vector");
    out
}

/// A step of the lock that a transaction with a command over the whole keyspace takes at all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyspaceStep {
    /// Lets the receiver's running transactions end, and starts no other.
    Pause,
    /// Makes the writes to some keys wait.
    Lock {
        /// The text with which those keys begin.
        prefix: Vec<u8>,
        /// Whether their reads wait too.
        excludes_reads: bool,
    },
    /// Ends both.
    Release,
}
