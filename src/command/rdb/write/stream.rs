//! Writes a stream in the encoding of Redis 7.0. `rdb/stream` shows its layout.

use chickadee_base::types::WallMillis;

use super::listpack::{Listpack, SizeEncoding};
use super::{put_length, put_string};
use crate::rdb::StreamId;

/// A stream node (a group of entries in one listpack) is closed when it reaches either
/// `NODE_ENTRIES` entries or `NODE_BYTES` bytes. Both are Redis's defaults.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

/// The flag of an entry that has the field names of its node's first entry.
const SHARES_NAMES: i64 = 2;

/// The counters of a stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamCounters {
    /// The last id that was assigned.
    pub last: StreamId,
    /// The number of entries ever added.
    pub added: u64,
    /// The highest id that was deleted individually.
    pub removed: StreamId,
}

/// A consumer group.
#[derive(Debug)]
pub struct GroupState {
    /// The group's name.
    pub name: Vec<u8>,
    /// The last entry that was delivered.
    pub last: StreamId,
    /// Redis's `entries-read`: the number of entries ever added up to `last`, if known.
    pub read: Option<u64>,
    /// Its consumers.
    pub consumers: Vec<ConsumerState>,
}

/// A member of a consumer group.
#[derive(Debug)]
pub struct ConsumerState {
    /// The consumer's name.
    pub name: Vec<u8>,
    /// The time of its last command.
    pub seen_at: WallMillis,
    /// The entries that it has not acknowledged, in ascending order.
    pub pending: Vec<Delivery>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// The entry's id.
    pub id: StreamId,
    /// The time of the last delivery.
    pub at: WallMillis,
    /// The number of deliveries.
    pub count: u64,
}

/// A writer of a stream's encoding, except for its first field, the number of stream nodes, which
/// the caller must write.
///
/// Call [`push`](Self::push) for each entry, then [`finish`](Self::finish), which returns the
/// number of stream nodes. The caller may empty the buffer `out` between calls.
#[derive(Debug, Default)]
pub struct StreamWriter {
    sizes: SizeEncoding,
    open: Option<Node>,
    nodes: u64,
    length: u64,
    first: Option<StreamId>,
}

/// The entries that share one listpack.
#[derive(Debug)]
struct Node {
    base: StreamId,
    names: Vec<Vec<u8>>,
    count: usize,
    entries: Listpack,
}

impl StreamWriter {
    /// Returns a writer without entries.
    pub fn new(sizes: SizeEncoding) -> Self {
        Self { sizes, ..Self::default() }
    }

    /// Adds an entry with a higher id than all before. `fields` are alternating names and values.
    pub fn push(&mut self, out: &mut Vec<u8>, id: StreamId, fields: &[&[u8]]) {
        let (pairs, _) = fields.as_chunks::<2>();
        let node = self.open.get_or_insert_with(|| Node {
            base: id,
            names: pairs.iter().map(|[name, _]| name.to_vec()).collect(),
            count: 0,
            entries: Listpack::new(self.sizes),
        });
        node.push(id, pairs);
        if node.count == NODE_ENTRIES || node.entries.bytes() >= NODE_BYTES {
            self.close_node(out);
        }
        self.first = self.first.or(Some(id));
        self.length += 1;
    }

    /// Appends the rest of the stream. Returns the number of stream nodes.
    pub fn finish(
        mut self,
        out: &mut Vec<u8>,
        counters: StreamCounters,
        groups: &[GroupState],
    ) -> u64 {
        self.close_node(out);
        put_length(out, self.length);
        for id in [counters.last, self.first.unwrap_or_default(), counters.removed] {
            put_id(out, id);
        }
        put_length(out, counters.added);
        put_length(out, groups.len() as u64);
        for group in groups {
            put_group(out, group);
        }
        self.nodes
    }

    fn close_node(&mut self, out: &mut Vec<u8>) {
        let Some(node) = self.open.take() else { return };
        let mut head = Listpack::new(self.sizes);
        let deleted = 0;
        for count in [node.count, deleted, node.names.len()] {
            head.push_count(count);
        }
        for name in &node.names {
            head.push_text(name);
        }
        head.push_integer(0);
        let base = binary_id(node.base);
        put_length(out, base.len() as u64);
        out.extend_from_slice(&base);
        head.put_with(&node.entries, out);
        self.nodes += 1;
    }
}

impl Node {
    fn push(&mut self, id: StreamId, pairs: &[[&[u8]; 2]]) {
        let names = pairs.iter().map(|[name, _]| *name);
        let shares_names = names.eq(self.names.iter().map(Vec::as_slice));
        let entries = &mut self.entries;
        entries.push_integer(if shares_names { SHARES_NAMES } else { 0 });
        entries.push_integer(id.millis.wrapping_sub(self.base.millis).cast_signed());
        entries.push_integer(id.number.wrapping_sub(self.base.number).cast_signed());
        if !shares_names {
            entries.push_count(pairs.len());
        }
        for [name, value] in pairs {
            if !shares_names {
                entries.push_text(name);
            }
            entries.push_text(value);
        }
        // The number of listpack elements that this entry has written, which lets a reader step
        // backwards.
        entries.push_count(3 + if shares_names { pairs.len() } else { 2 * pairs.len() + 1 });
        self.count += 1;
    }
}

fn put_group(out: &mut Vec<u8>, group: &GroupState) {
    put_string(out, &group.name);
    put_id(out, group.last);
    put_length(out, group.read.unwrap_or(u64::MAX));
    let mut pending: Vec<&Delivery> = group.consumers.iter().flat_map(|it| &it.pending).collect();
    pending.sort_by_key(|delivery| delivery.id);
    put_length(out, pending.len() as u64);
    for delivery in pending {
        out.extend_from_slice(&binary_id(delivery.id));
        out.extend_from_slice(&delivery.at.0.to_le_bytes());
        put_length(out, delivery.count);
    }
    put_length(out, group.consumers.len() as u64);
    for consumer in &group.consumers {
        put_string(out, &consumer.name);
        out.extend_from_slice(&consumer.seen_at.0.to_le_bytes());
        put_length(out, consumer.pending.len() as u64);
        for delivery in &consumer.pending {
            out.extend_from_slice(&binary_id(delivery.id));
        }
    }
}

fn put_id(out: &mut Vec<u8>, id: StreamId) {
    put_length(out, id.millis);
    put_length(out, id.number);
}

fn binary_id(id: StreamId) -> [u8; 16] {
    (u128::from(id.millis) << u64::BITS | u128::from(id.number)).to_be_bytes()
}
