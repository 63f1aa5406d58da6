//! `XREAD` and `XREADGROUP`: reading the entries after an id, or those not yet delivered to a
//! consumer group.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeSet;
use std::time::Duration;

use chickadee_base::resp::Proto;

use crate::call::{Args, Call, CommandResult};
use crate::collections::{EntryId, Group, Pending, StreamRef};
use crate::error::CommandError;
use crate::number::parse_integer;
use crate::poll_times::ConsumerId;
use crate::stream::id::parse_id;
use crate::stream::{answer, answer_one};
use crate::table::Id;
use crate::table::parse::streams;
use crate::table::spec::CommandSpec;

/// The maximum timeout in milliseconds: about nine thousand years.
const TIMEOUT_MAX_MILLIS: u64 = 1 << 48;

const GROUP_IN_XREAD: &str =
    "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.";
const NOACK_IN_XREAD: &str =
    "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.";

const fn refused<T>(text: &'static str) -> Result<T, CommandError> {
    Err(CommandError::Refused(text))
}

/// The arguments of XREAD and XREADGROUP.
pub(crate) struct ReadOptions<'a> {
    /// The time to wait for entries: zero without `BLOCK`, and `None` to wait indefinitely.
    pub(crate) timeout: Option<Duration>,
    /// The maximum number of entries from each stream.
    count: usize,
    /// The group and its consumer.
    pub(crate) member: Option<GroupConsumer<'a>>,
    /// Whether delivered entries count as acknowledged at once: `NOACK`.
    no_ack: bool,
    pub(crate) keys: Args<'a>,
    pub(crate) ids: Args<'a>,
    /// The arguments that determine the fields above.
    pub(crate) given: OptionArgs<'a>,
}

/// The last occurrence of each option, with its values. An absent option is empty.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OptionArgs<'a> {
    pub(crate) group: Args<'a>,
    pub(crate) count: Args<'a>,
    pub(crate) block: Args<'a>,
    pub(crate) no_ack: Args<'a>,
    pub(crate) streams: Args<'a>,
}

/// The entries to read from a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntrySelection {
    /// The entries after an id. With a group, only those pending for the consumer.
    After(EntryId),
    /// The entries that were never delivered to the group.
    New,
}

impl<'a> ReadOptions<'a> {
    pub(crate) fn parse(spec: &CommandSpec, args: Args<'a>) -> Result<Self, CommandError> {
        let is_group = spec.id == Id::XReadGroup;
        let mut reads = Self {
            timeout: Some(Duration::ZERO),
            count: usize::MAX,
            member: None,
            no_ack: false,
            keys: &[],
            ids: &[],
            given: OptionArgs::default(),
        };
        let mut rest = args.get(1..).unwrap_or_default();
        loop {
            let (option, tail) = rest.split_first().ok_or(CommandError::Syntax)?;
            rest = match (option.to_ascii_lowercase().as_slice(), tail) {
                (b"block", [time, tail @ ..]) => {
                    reads.timeout = parse_millis(time)?;
                    reads.given.block = rest.get(..2).unwrap_or_default();
                    tail
                }
                (b"count", [count, tail @ ..]) => {
                    let count = usize::try_from(parse_integer(count)?).unwrap_or(0);
                    reads.count = if count == 0 { usize::MAX } else { count };
                    reads.given.count = rest.get(..2).unwrap_or_default();
                    tail
                }
                (b"streams", [_, ..]) => {
                    // Use the same function as routing and ACL checks, so that all see the same
                    // keys.
                    (reads.keys, reads.ids) =
                        streams(spec, args).ok_or_else(|| unbalanced(spec))?;
                    reads.given.streams = rest;
                    break;
                }
                (b"group", [_, _, ..]) if !is_group => return refused(GROUP_IN_XREAD),
                (b"group", [group, consumer, tail @ ..]) => {
                    reads.member = Some(GroupConsumer { group, name: consumer });
                    reads.given.group = rest.get(..3).unwrap_or_default();
                    tail
                }
                (b"noack", _) if !is_group => return refused(NOACK_IN_XREAD),
                (b"noack", _) => {
                    reads.no_ack = true;
                    reads.given.no_ack = rest.get(..1).unwrap_or_default();
                    tail
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        if is_group && reads.member.is_none() {
            return refused("ERR Missing GROUP option for XREADGROUP");
        }
        Ok(reads)
    }

    /// Parses the id argument for one stream.
    fn selection(&self, id: &[u8], stream: StreamRef<'_>) -> Result<EntrySelection, CommandError> {
        match (id, self.member) {
            (b"$", None) => Ok(EntrySelection::After(stream.head().last)),
            (b"+", None) => {
                // Start just before the last entry that still exists, so that it is read.
                let last = stream.up_to(EntryId::LAST).next().and_then(|(id, _)| id.previous());
                Ok(EntrySelection::After(last.unwrap_or_default()))
            }
            (b"$", Some(_)) => refused(
                "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the \
                 history of this consumer by specifying a proper ID, or use the > ID to get new \
                 messages. The $ ID would just return an empty result set.",
            ),
            (b">", Some(_)) => Ok(EntrySelection::New),
            (b">", None) => refused(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP \
                 <group> <consumer> option.",
            ),
            (id, _) => parse_id(id, 0).map(EntrySelection::After),
        }
    }
}

/// Returns the error for a different number of keys and ids.
fn unbalanced(spec: &CommandSpec) -> CommandError {
    let ids = if spec.id == Id::XReadGroup { "an ID or '>'" } else { "an ID, '+', or '$'" };
    let name = spec.name;
    let text = format!(
        "ERR Unbalanced '{name}' list of streams: for each stream key {ids} must be specified."
    );
    CommandError::Quoting(text.into_bytes())
}

/// Parses a timeout in milliseconds. 0 means no timeout.
fn parse_millis(text: &[u8]) -> Result<Option<Duration>, CommandError> {
    let Ok(millis) = parse_integer(text) else {
        return refused("ERR timeout is not an integer or out of range");
    };
    match u64::try_from(millis) {
        Ok(0) => Ok(None),
        // A deadline this late could overflow the clock.
        Ok(millis) if millis > TIMEOUT_MAX_MILLIS => refused("ERR timeout is out of range"),
        Ok(millis) => Ok(Some(Duration::from_millis(millis))),
        Err(_) => refused("ERR timeout is negative"),
    }
}

/// Returns the entries after an id.
pub(crate) fn entries_after(
    stream: StreamRef<'_>,
    id: EntryId,
) -> impl Iterator<Item = (EntryId, &[u8])> {
    id.next().into_iter().flat_map(move |next| stream.from(next))
}

/// A consumer of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupConsumer<'a> {
    pub(crate) group: &'a [u8],
    pub(crate) name: &'a [u8],
}

impl GroupConsumer<'_> {
    /// Creates the consumer, with the notification of `XGROUP CREATECONSUMER`.
    pub(crate) fn create(self, call: &mut Call<'_, '_>, key: &[u8]) -> CommandResult {
        let now = call.keyspace.now().0;
        call.keyspace.change_stream(key, |stream| {
            if let Some(mut group) = stream.view().group(self.group) {
                stream.note_seen((self.group, &mut group), self.name, now, false);
            }
        })?;
        call.also_notify(Id::XGroupCreateConsumer, key);
        Ok(())
    }

    /// Resets the idle time of a consumer that may have got nothing, without a write.
    pub(crate) fn note_poll(self, call: &Call<'_, '_>, stream: &[u8]) {
        if let Some(times) = call.keyspace.poll_times() {
            let Self { group, name } = self;
            times.record(
                ConsumerId { db: call.keyspace.db(), stream, group, name },
                call.keyspace.now(),
            );
        }
    }
}

/// A read of one stream.
struct StreamRead<'a> {
    key: &'a [u8],
    selection: EntrySelection,
    /// The group and its consumer.
    group: Option<(Group, GroupConsumer<'a>)>,
}

impl<'a> StreamRead<'a> {
    /// Prepares the read of one stream. Returns `None` if there is nothing to reply with. Adds the
    /// key to `joined` if the consumer is new to the group.
    fn of(
        call: &mut Call<'_, '_>,
        reads: &ReadOptions<'a>,
        key: &'a [u8],
        id: &[u8],
        joined: &mut BTreeSet<&'a [u8]>,
    ) -> Result<Option<Self>, CommandError> {
        let stream = call.keyspace.stream(key)?;
        let group = match reads.member {
            Some(member) => {
                let group =
                    stream.group(member.group).ok_or_else(|| no_group(key, member.group))?;
                if stream.consumer(group.number, member.name).is_none() {
                    joined.insert(key);
                }
                Some((group, member))
            }
            None => None,
        };
        let selection = reads.selection(id, stream)?;
        let last = match (selection, &group) {
            // A read of a consumer's pending entries always replies, even if there are none.
            (EntrySelection::After(_), Some(_)) => None,
            (EntrySelection::After(id), None) => Some(id),
            (EntrySelection::New, group) => group.as_ref().map(|(group, _)| group.last),
        };
        let has_some = last.is_none_or(|last| entries_after(stream, last).next().is_some());
        Ok(has_some.then_some(Self { key, selection, group }))
    }

    /// Writes the requested entries. For a group read, returns the delivery to record.
    fn answer(
        &self,
        call: &mut Call<'_, '_>,
        max: usize,
    ) -> Result<Option<Delivery<'a>>, CommandError> {
        let stream = call.keyspace.stream(self.key)?;
        let Some((group, member)) = self.group else {
            if let EntrySelection::After(id) = self.selection {
                answer(entries_after(stream, id).take(max), call.reply);
            }
            return Ok(None);
        };
        let key = self.key;
        let EntrySelection::After(id) = self.selection else {
            let entries: Vec<_> = entries_after(stream, group.last).take(max).collect();
            let new = entries.iter().map(|(id, _)| *id).collect();
            answer(entries.into_iter(), call.reply);
            return Ok(Some(Delivery { key, member, new, redelivered: Vec::new() }));
        };
        let consumer = stream.consumer(group.number, member.name).map(|it| it.number);
        let own = consumer
            .zip(id.next())
            .into_iter()
            .flat_map(|(consumer, id)| stream.pending_of(group.number, consumer, id));
        let mut redelivered: Vec<_> = own.take(max).collect();
        call.reply.array(redelivered.len());
        for (id, _) in &redelivered {
            answer_one(*id, stream.entry(*id), call.reply);
            if call.reply.is_over() {
                return Ok(None);
            }
        }
        redelivered.retain(|(id, _)| stream.entry(*id).is_some());
        Ok((!redelivered.is_empty()).then_some(Delivery {
            key,
            member,
            new: Vec::new(),
            redelivered,
        }))
    }
}

/// Returns the error for a missing key or group.
fn no_group(key: &[u8], group: &[u8]) -> CommandError {
    let text = [&b"NOGROUP No such key '"[..], key, b"' or consumer group '", group];
    let text = [&text.concat()[..], b"' in XREADGROUP with GROUP option"];
    CommandError::Quoting(text.concat())
}

/// XREAD and XREADGROUP.
pub(crate) fn read(call: &mut Call<'_, '_>) -> CommandResult {
    let reads = ReadOptions::parse(call.row, call.args)?;
    let mut stream_reads = Vec::new();
    let mut joined = BTreeSet::new();
    let mut with_new = BTreeSet::new();
    for (key, id) in reads.keys.iter().zip(reads.ids) {
        let found = StreamRead::of(call, &reads, key, id, &mut joined)?;
        // Deliver new entries only once, even if the request names the stream twice.
        stream_reads.extend(found.filter(|found| {
            found.selection != EntrySelection::New || reads.keys.len() == 1 || with_new.insert(*key)
        }));
    }
    let is_map = call.reply.proto() == Proto::Resp3;
    if stream_reads.is_empty() {
        call.reply.null_array();
    } else if is_map {
        call.reply.map(stream_reads.len());
    } else {
        call.reply.array(stream_reads.len());
    }
    let mut deliveries = Vec::new();
    for stream_read in stream_reads {
        if !is_map {
            call.reply.array(2);
        }
        call.reply.bulk(stream_read.key);
        deliveries.extend(stream_read.answer(call, reads.count)?);
        if call.reply.is_over() {
            break;
        }
    }
    call.ensure_reply_fits()?;
    for delivery in &deliveries {
        // Recording a delivery also creates the consumer if it is new. Then only the notification
        // of `XGROUP CREATECONSUMER` remains to be sent.
        delivery.record(call, reads.no_ack)?;
        if joined.remove(delivery.key) {
            call.also_notify(Id::XGroupCreateConsumer, delivery.key);
        }
    }
    let Some(member) = reads.member else { return Ok(()) };
    // A consumer without entries is not worth the entries that another side may be adding.
    joined.retain(|key| !call.keyspace.has_absent_copy(key));
    joined.into_iter().try_for_each(|key| member.create(call, key))?;
    if deliveries.len() < reads.keys.len() {
        for key in reads.keys {
            member.note_poll(call, key);
        }
    }
    Ok(())
}

/// The entries of one stream that are delivered to a consumer.
struct Delivery<'a> {
    key: &'a [u8],
    member: GroupConsumer<'a>,
    /// Entries delivered to the group for the first time.
    new: Vec<EntryId>,
    /// Pending entries that are delivered to the consumer again.
    redelivered: Vec<(EntryId, Pending)>,
}

impl Delivery<'_> {
    /// Records the delivery in the group's state and pending list.
    fn record(&self, call: &mut Call<'_, '_>, no_ack: bool) -> CommandResult {
        let now = call.keyspace.now().0;
        let Self { key, member, new, redelivered } = self;
        call.keyspace.change_stream(key, |stream| {
            let Some(mut group) = stream.view().group(member.group) else { return };
            let progress = stream.view().progress();
            let is_active = !new.is_empty() && !no_ack;
            let consumer =
                stream.note_seen((member.group, &mut group), member.name, now, is_active);
            for (id, pending) in redelivered {
                let count = pending.count.saturating_add(1);
                stream.set_pending(group.number, *id, Pending { since: now, count, ..*pending });
            }
            for id in new {
                group.read = progress.advance(&group, *id);
                group.last = *id;
                if !no_ack {
                    let pending = Pending { consumer, since: now, count: 1 };
                    stream.set_pending(group.number, *id, pending);
                }
            }
            stream.set_group(member.group, group);
            stream.index_if_long(group.number);
        })
    }
}
