//! Builds a value from a `DUMP` payload in the format of Redis or Valkey.

use chickadee_base::types::{Kind, OwnBlocks, WallMillis};

use crate::collections::{
    EntryId, Group, HashMut, ListMut, Pending, SetMut, SortedMut, StreamHead, StreamMut,
};
use crate::error::CommandError;
use crate::limits::RESTORE_SIZE_FACTOR;
use crate::memory_keyspace::OwnedEntry;
use crate::rdb::{self, Fault, Item, Payload, StreamId, ValueKind};

const DAMAGED: CommandError =
    CommandError::Refused("ERR DUMP payload version or checksum are wrong");
const MALFORMED: CommandError = CommandError::Refused("ERR Bad data format");
const TOO_LARGE: CommandError = CommandError::Refused(
    "ERR the restored value would exceed four times client.max_value_size: send it in pieces",
);

/// The bytes that each item counts towards the size limit of the restored value, in addition to its
/// strings.
const ITEM_OVERHEAD: usize = 8;

/// A value that is being built from its items.
struct ValueBuilder {
    blocks: OwnBlocks,
    seed: u64,
    now: WallMillis,
    /// The number of bytes that are still available for further items.
    capacity: usize,
    has_items: bool,
    /// The name and state of the latest consumer group.
    group: Option<(Vec<u8>, Group)>,
    /// The id, within that group, of its latest consumer.
    consumer: u32,
}

/// The reason why reading a payload stopped.
struct Refusal(CommandError);

impl From<rdb::Error> for Refusal {
    fn from(error: rdb::Error) -> Self {
        Self(match error.fault {
            Fault::TooLong { .. } => CommandError::VALUE_SIZE,
            Fault::TooLarge => TOO_LARGE,
            _ => MALFORMED,
        })
    }
}

/// Decodes a payload. The value has no expiry. A hash whose fields have all expired is returned as
/// an empty value.
pub(super) fn decode(
    payload: &[u8],
    seed: u64,
    now: WallMillis,
    max_value_size: usize,
) -> Result<OwnedEntry, CommandError> {
    let payload = Payload::open(payload).map_err(|_| DAMAGED)?;
    let kind = match payload.kind().map_err(|_| MALFORMED)? {
        ValueKind::String => None,
        ValueKind::List => Some(Kind::List),
        ValueKind::Set => Some(Kind::Set),
        ValueKind::Sorted => Some(Kind::Sorted),
        ValueKind::Hash => Some(Kind::Hash),
        ValueKind::Stream => Some(Kind::Stream),
        other @ (ValueKind::Array | ValueKind::Module(_)) => {
            let text = format!("ERR Bad data format: {other} is not supported");
            return Err(CommandError::Quoting(text.into_bytes()));
        }
    };
    let capacity = max_value_size.saturating_mul(RESTORE_SIZE_FACTOR);
    let mut builder = ValueBuilder {
        blocks: OwnBlocks::default(),
        seed,
        now,
        capacity,
        has_items: false,
        group: None,
        consumer: 0,
    };
    let read =
        payload.try_read(max_value_size, capacity, &mut |item| builder.add(item).map_err(Refusal));
    read.map_err(|Refusal(error)| error)?;
    if !builder.has_items {
        return Err(MALFORMED);
    }
    Ok(OwnedEntry { kind, blocks: builder.blocks, expires_at: None })
}

impl ValueBuilder {
    fn add(&mut self, item: Item<'_>) -> Result<(), CommandError> {
        self.capacity = self.capacity.checked_sub(size_of_item(item)).ok_or(TOO_LARGE)?;
        self.has_items = true;
        self.insert(item).ok_or(MALFORMED)
    }

    /// Inserts an item. Returns `None` for a duplicate member, field or consumer group, and for a
    /// consumer or pending entry that precedes every group.
    fn insert(&mut self, item: Item<'_>) -> Option<()> {
        let blocks = &mut self.blocks;
        match item {
            Item::String(text) => *blocks = OwnBlocks(vec![text.to_vec()]),
            Item::Element(element) => ListMut::new(blocks).push_back(element),
            Item::Member(member) => SetMut::new(blocks, self.seed).add(member).then_some(())?,
            Item::Scored { member, score } => {
                SortedMut::new(blocks, self.seed).put(member, score).is_none().then_some(())?;
            }
            Item::Field { expires_at: Some(at), .. } if at < self.now => {}
            Item::Field { name, value, expires_at } => {
                let mut hash = HashMut::new(blocks, self.seed, self.now);
                hash.put(name, value).then_some(())?;
                if expires_at.is_some() {
                    hash.set_end(name, expires_at);
                }
            }
            Item::Entry { id, fields } => StreamMut::new(blocks).push(entry_id(id), fields),
            Item::StreamState { last, added, removed } => {
                let last = entry_id(last);
                let head = StreamHead { last, added, removed: entry_id(removed), groups: 0 };
                StreamMut::new(blocks).set_head(head);
            }
            Item::Group { name, last, read } => {
                let group = StreamMut::new(blocks).add_group(name, entry_id(last), read)?;
                self.group = Some((name.to_vec(), group));
            }
            Item::Consumer { name, seen_at } => {
                let (group_name, group) = self.group.as_mut()?;
                self.consumer = StreamMut::new(blocks).see((group_name, group), name, seen_at.0);
            }
            Item::Pending { id, delivered_at, deliveries } => {
                let (_, group) = self.group.as_ref()?;
                let count = u32::try_from(deliveries).unwrap_or(u32::MAX);
                let pending = Pending { consumer: self.consumer, since: delivered_at.0, count };
                StreamMut::new(blocks).set_pending(group.number, entry_id(id), pending);
            }
            // A stream's producers are dropped: Redis needs them only for idempotent `XADD`.
            Item::Producers(_) => {}
        }
        Some(())
    }
}

fn size_of_item(item: Item<'_>) -> usize {
    let bytes = match item {
        Item::String(text)
        | Item::Element(text)
        | Item::Member(text)
        | Item::Scored { member: text, .. }
        | Item::Group { name: text, .. }
        | Item::Consumer { name: text, .. } => text.len(),
        Item::Field { name, value, .. } => name.len().saturating_add(value.len()),
        Item::Entry { fields, .. } => fields.iter().map(|text| text.len().saturating_add(1)).sum(),
        Item::StreamState { .. } | Item::Pending { .. } | Item::Producers(_) => 0,
    };
    bytes.saturating_add(ITEM_OVERHEAD)
}

const fn entry_id(id: StreamId) -> EntryId {
    EntryId { millis: id.millis, number: id.number }
}
