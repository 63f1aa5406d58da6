//! Reads a value of Redis's stream type from RDB data, step by step.
//!
//! ```text
//! stream    nodes │ counters │ groups │ records for idempotent XADD (from type 26)
//! node      base id │ listpack: live, deleted, shared names, 0, entries
//! entry     flags │ id relative to the base │ values, or a count and pairs │ number of elements
//! group     name, position │ deliveries │ consumers │ ids released by XNACK (from type 27)
//! consumer  name, times │ ids of its deliveries
//! ```
//!
//! "From type 26" means that a part is present if the value's RDB type byte is 26 or higher.
//!
//! A *node* here is a run of stream entries. Its listpack starts with the numbers of live and
//! deleted entries, and with field names that its entries may share. An entry that shares them
//! stores only its values.
//!
//! A *group* here is a consumer group, and its *position* is the last delivered id. A *delivery* is
//! an entry of a group's pending entries list. A group lists its deliveries before the consumers
//! that own them, so the reader keeps the deliveries of one group in memory.

use chickadee_base::limits::REQUEST_ARGS_MAX;
use chickadee_base::types::WallMillis;

use super::error::Fault;
use super::format::{TYPE_STREAM_2, TYPE_STREAM_3, TYPE_STREAM_4, TYPE_STREAM_5};
use super::input::{Input, Text};
use super::item::{Item, StreamId, Visitor};
use super::packed::{Element, Elements, Packing};

const BAD_NODE: Fault = Fault::Malformed("stream node");
const BAD_PENDING: Fault = Fault::Malformed("pending entry of a stream");

/// The flags of an entry.
const DELETED: i64 = 1;
const SHARES_NAMES: i64 = 2;

/// The reader's position within a stream. Each step reads all of its input before it changes the
/// position, so that a step whose input was incomplete can be repeated.
#[derive(Debug)]
pub(super) struct StreamReader {
    type_byte: u8,
    phase: Phase,
    /// The number of live entries so far, and the id of the last.
    length: u64,
    top: StreamId,
    groups_left: u64,
    /// The deliveries of the current group, in ascending order.
    deliveries: Vec<Delivery>,
}

/// The part of the stream that is read next. `left` is the number of remaining repetitions of that
/// phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Nodes { left: u64 },
    Group,
    Deliveries { left: u64 },
    Consumers { left: u64 },
    Owned { left: u64, consumers: u64 },
    Released { left: u64 },
    Producers { left: u64 },
    ProducerIds { left: u64, producers: u64 },
    Finished,
}

#[derive(Debug)]
struct Delivery {
    id: StreamId,
    at: WallMillis,
    count: u64,
    has_owner: bool,
}

impl StreamReader {
    pub(super) fn new(type_byte: u8, nodes: u64) -> Self {
        Self {
            type_byte,
            phase: Phase::Nodes { left: nodes },
            length: 0,
            top: StreamId::default(),
            groups_left: 0,
            deliveries: Vec::new(),
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    pub(super) fn step(
        &mut self,
        input: &mut Input<'_>,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Fault> {
        self.phase = match self.phase {
            Phase::Nodes { left: 0 } => self.read_counters(input, visit)?,
            Phase::Nodes { left } => {
                self.read_node(input, visit)?;
                Phase::Nodes { left: left - 1 }
            }
            Phase::Group if self.groups_left > 0 => self.read_group(input, visit)?,
            Phase::Group if self.type_byte >= TYPE_STREAM_4 => read_producer_count(input, visit)?,
            Phase::Deliveries { left: 0 } => Phase::Consumers { left: input.length()? },
            Phase::Deliveries { left } => {
                self.read_delivery(input)?;
                Phase::Deliveries { left: left - 1 }
            }
            Phase::Consumers { left: 0 } => {
                let left = if self.type_byte >= TYPE_STREAM_5 { input.length()? } else { 0 };
                if left > 0 {
                    visit(Item::Consumer { name: b"", seen_at: WallMillis(0) })?;
                }
                Phase::Released { left }
            }
            Phase::Consumers { left } => {
                Phase::Owned { left: self.read_consumer(input, visit)?, consumers: left - 1 }
            }
            Phase::Owned { left: 0, consumers } => Phase::Consumers { left: consumers },
            Phase::Owned { left, consumers } => {
                self.read_pending(input, visit)?;
                Phase::Owned { left: left - 1, consumers }
            }
            Phase::Released { left: 0 } => {
                if !self.deliveries.drain(..).all(|delivery| delivery.has_owner) {
                    return Err(BAD_PENDING);
                }
                Phase::Group
            }
            Phase::Released { left } => {
                self.read_pending(input, visit)?;
                Phase::Released { left: left - 1 }
            }
            Phase::Producers { left: 0 } => input.skip_lengths(2).map(|()| Phase::Finished)?,
            Phase::Producers { left } => {
                input.string()?;
                Phase::ProducerIds { left: input.length()?, producers: left - 1 }
            }
            Phase::ProducerIds { left: 0, producers } => Phase::Producers { left: producers },
            Phase::ProducerIds { left, producers } => {
                input.string()?;
                input.skip_lengths(2)?;
                Phase::ProducerIds { left: left - 1, producers }
            }
            Phase::Group | Phase::Finished => Phase::Finished,
        };
        Ok(())
    }

    fn read_node(&mut self, input: &mut Input<'_>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
        let base = input.string()?;
        let node = input.string()?.decode()?;
        let base = base.decode()?;
        let base = Some(&*base).filter(|base| base.len() == 16).ok_or(BAD_NODE)?;
        let base = binary_id(&mut Input::new(base, 0))?;
        let mut elements = Elements::new(Packing::Listpack, &node)?;
        let live = elements.integer()?;
        let count = live.checked_add(elements.integer()?).ok_or(BAD_NODE)?;
        let names = (0..field_count(&mut elements)?).map(|_| elements.required());
        let names = names.collect::<Result<Vec<Element<'_>>, Fault>>()?;
        if elements.integer()? != 0 {
            return Err(BAD_NODE);
        }
        let mut texts: Vec<Text<'_>> = Vec::new();
        for _ in 0..count {
            let flags = elements.integer()?;
            let millis = base.millis.wrapping_add_signed(elements.integer()?);
            let id =
                StreamId { millis, number: base.number.wrapping_add_signed(elements.integer()?) };
            texts.clear();
            if flags & SHARES_NAMES == 0 {
                for _ in 0..2 * field_count(&mut elements)? {
                    texts.push(elements.required()?.text());
                }
            } else {
                for name in &names {
                    texts.extend([name.text(), elements.required()?.text()]);
                }
            }
            elements.integer()?;
            if flags & DELETED != 0 {
                continue;
            }
            if id <= self.top {
                return Err(Fault::Malformed("order of stream entries"));
            }
            self.top = id;
            self.length += 1;
            let fields: Vec<&[u8]> = texts.iter().map(|text| &**text).collect();
            visit(Item::Entry { id, fields: &fields })?;
        }
        elements.next()?.map_or(Ok(()), |_| Err(BAD_NODE))
    }

    fn read_counters(
        &mut self,
        input: &mut Input<'_>,
        visit: &mut Visitor<'_>,
    ) -> Result<Phase, Fault> {
        // Redis loads a stream whose stored length is wrong, so only the entries count.
        input.length()?;
        let last = id(input)?;
        let mut removed = StreamId::default();
        let mut added = self.length;
        if self.type_byte >= TYPE_STREAM_2 {
            let _first = id(input)?;
            removed = id(input)?;
            added = input.length()?.max(self.length);
        }
        self.groups_left = input.length()?;
        if last < self.top {
            return Err(Fault::Malformed("stream counters"));
        }
        visit(Item::StreamState { last, added, removed })?;
        Ok(Phase::Group)
    }

    fn read_group(
        &mut self,
        input: &mut Input<'_>,
        visit: &mut Visitor<'_>,
    ) -> Result<Phase, Fault> {
        let name = input.string()?;
        let last = id(input)?;
        let read = if self.type_byte >= TYPE_STREAM_2 { input.length()? } else { u64::MAX };
        let left = input.length()?;
        self.groups_left -= 1;
        visit(Item::Group {
            name: &name.decode()?,
            last,
            read: (read != u64::MAX).then_some(read),
        })?;
        Ok(Phase::Deliveries { left })
    }

    fn read_delivery(&mut self, input: &mut Input<'_>) -> Result<(), Fault> {
        let id = binary_id(input)?;
        let delivery = Delivery { id, at: input.time()?, count: input.length()?, has_owner: false };
        if self.deliveries.last().is_some_and(|previous| previous.id >= id) {
            return Err(BAD_PENDING);
        }
        self.deliveries.push(delivery);
        Ok(())
    }

    /// Reads a consumer. Returns the number of its pending entries.
    fn read_consumer(&self, input: &mut Input<'_>, visit: &mut Visitor<'_>) -> Result<u64, Fault> {
        let name = input.string()?;
        let seen_at = input.time()?;
        if self.type_byte >= TYPE_STREAM_3 {
            let _active_at = input.time()?;
        }
        let pending = input.length()?;
        visit(Item::Consumer { name: &name.decode()?, seen_at })?;
        Ok(pending)
    }

    fn read_pending(
        &mut self,
        input: &mut Input<'_>,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Fault> {
        let id = binary_id(input)?;
        let index = self.deliveries.binary_search_by_key(&id, |delivery| delivery.id).ok();
        let delivery = index.and_then(|index| self.deliveries.get_mut(index));
        let delivery = delivery.filter(|delivery| !delivery.has_owner).ok_or(BAD_PENDING)?;
        delivery.has_owner = true;
        visit(Item::Pending { id, delivered_at: delivery.at, deliveries: delivery.count })
    }
}

fn read_producer_count(input: &mut Input<'_>, visit: &mut Visitor<'_>) -> Result<Phase, Fault> {
    input.skip_lengths(2)?;
    let left = input.length()?;
    if left > 0 {
        visit(Item::Producers(left))?;
    }
    Ok(Phase::Producers { left })
}

/// Reads the number of fields of an entry. The number is limited, because no command could add an
/// entry with more fields.
fn field_count(elements: &mut Elements<'_>) -> Result<usize, Fault> {
    let count = usize::try_from(elements.integer()?).ok();
    count.filter(|count| (1..=REQUEST_ARGS_MAX / 2).contains(count)).ok_or(BAD_NODE)
}

fn id(input: &mut Input<'_>) -> Result<StreamId, Fault> {
    Ok(StreamId { millis: input.length()?, number: input.length()? })
}

fn binary_id(input: &mut Input<'_>) -> Result<StreamId, Fault> {
    let millis = u64::from_be_bytes(input.array()?);
    Ok(StreamId { millis, number: u64::from_be_bytes(input.array()?) })
}
