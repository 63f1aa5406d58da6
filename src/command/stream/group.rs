//! Consumer groups: `XGROUP`, `XACK`, `XPENDING`, `XCLAIM` and `XAUTOCLAIM`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeMap;

use chickadee_base::resp::errors;

use crate::call::{Args, Call, CommandResult};
use crate::collections::{EntryId, Group, Pending, StreamRef};
use crate::error::CommandError;
use crate::number::parse_integer;
use crate::stream::answer_one;
use crate::stream::id::{parse_end, parse_id, text_of};
use crate::stream::read::GroupConsumer;
use crate::table::Id;

/// The number of entries that `XAUTOCLAIM` examines for each entry that it may claim.
const EXAMINED_PER_CLAIM: usize = 10;

/// The highest `COUNT` of `XAUTOCLAIM` that Redis accepts.
const CLAIM_COUNT_MAX: usize = isize::MAX.unsigned_abs() / 16;

/// Returns the error for a missing key or group.
fn no_key_or_group(key: &[u8], group: &[u8]) -> CommandError {
    let text = [&b"NOGROUP No such key '"[..], key, b"' or consumer group '", group, b"'"];
    CommandError::Quoting(text.concat())
}

/// Returns the error for a missing group of an existing stream.
pub(crate) fn no_group(key: &[u8], group: &[u8]) -> CommandError {
    let text = [&b"NOGROUP No such consumer group '"[..], group, b"' for key name '", key, b"'"];
    CommandError::Quoting(text.concat())
}

/// Returns the error for invalid arguments of a subcommand.
pub(crate) fn wrong_arguments(call: &Call<'_, '_>) -> CommandError {
    let container = call.row.name.split('|').next().unwrap_or_default();
    let subcommand = call.args.get(1).copied().unwrap_or_default();
    CommandError::Quoting(errors::wrong_subcommand_arguments(container, subcommand))
}

/// Parses the argument of `ENTRIESREAD`: the number of entries that a group has read.
fn parse_read(text: &[u8]) -> Result<Option<u64>, CommandError> {
    match parse_integer(text)? {
        -1 => Ok(None),
        read => {
            let text = "ERR value for ENTRIESREAD must be positive or -1";
            u64::try_from(read).map(Some).map_err(|_| CommandError::Refused(text))
        }
    }
}

/// XGROUP CREATE and XGROUP SETID.
pub(crate) fn create(call: &mut Call<'_, '_>) -> CommandResult {
    let ([_, key, name, id], mut options) = call.first()?;
    let creates = call.row.id == Id::XGroupCreate;
    let mut makes_stream = false;
    let mut read = None;
    while let Some((option, rest)) = options.split_first() {
        options = match (option.to_ascii_lowercase().as_slice(), rest) {
            (b"mkstream", _) if creates => {
                makes_stream = true;
                rest
            }
            (b"entriesread", [count, rest @ ..]) => {
                read = parse_read(count)?;
                rest
            }
            _ => return Err(wrong_arguments(call)),
        };
    }
    let stream = call.keyspace.stream(key)?;
    let last = stream.head().last;
    let read = read.map(|read: u64| read.min(stream.head().added));
    let found = stream.group(name);
    if !makes_stream {
        require_key(call, key)?;
    }
    if !creates && found.is_none() {
        return Err(no_group(key, name));
    }
    let id = match id {
        b"$" => last,
        b"-" | b"+" if !creates => parse_end(id, true)?,
        id => parse_id(id, 0)?,
    };
    if creates && found.is_some() {
        return Err(CommandError::Refused("BUSYGROUP Consumer Group name already exists"));
    }
    call.keyspace.change_stream(key, |stream| {
        // Write the stream's metadata, so that a newly created stream is stored even though it has
        // no entries.
        stream.set_head(stream.view().head());
        match found {
            Some(group) => stream.set_group(name, Group { last: id, read, ..group }),
            None => drop(stream.add_group(name, id, read)),
        }
    })?;
    call.reply.ok();
    Ok(())
}

/// Fails if the key does not exist.
fn require_key(call: &mut Call<'_, '_>, key: &[u8]) -> CommandResult {
    if call.keyspace.peek(key).is_some() {
        return Ok(());
    }
    let text = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may \
                want to use the MKSTREAM option to create an empty stream automatically.";
    Err(CommandError::Refused(text))
}

pub(crate) fn destroy(call: &mut Call<'_, '_>) -> CommandResult {
    let [_, key, name] = call.all()?;
    let is_group = call.keyspace.stream(key)?.group(name).is_some();
    require_key(call, key)?;
    if is_group {
        call.keyspace.change_stream(key, |stream| stream.remove_group(name))?;
    }
    call.reply.integer(i64::from(is_group));
    Ok(())
}

/// XGROUP CREATECONSUMER and XGROUP DELCONSUMER.
pub(crate) fn consumer(call: &mut Call<'_, '_>) -> CommandResult {
    let [_, key, name, consumer] = call.all()?;
    let group = call.keyspace.stream(key)?.group(name);
    require_key(call, key)?;
    let mut group = group.ok_or_else(|| no_group(key, name))?;
    let is_known = call.keyspace.stream(key)?.consumer(group.number, consumer).is_some();
    let creates = call.row.id == Id::XGroupCreateConsumer;
    let now = call.keyspace.now().0;
    let count = match (creates, is_known) {
        (true, false) => {
            call.keyspace.change_stream(key, |stream| {
                stream.note_seen((name, &mut group), consumer, now, false);
            })?;
            1
        }
        (false, true) => call
            .keyspace
            .change_stream(key, |stream| stream.remove_consumer(group.number, consumer))?,
        _ => 0,
    };
    call.reply.count(count);
    Ok(())
}

pub(crate) fn ack(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, name], ids) = call.first()?;
    let Some(group) = call.keyspace.stream(key)?.group(name) else {
        call.reply.integer(0);
        return Ok(());
    };
    let ids = ids.iter().map(|id| parse_id(id, 0)).collect::<Result<Vec<_>, _>>()?;
    let done = call.keyspace.change_stream(key, |stream| {
        ids.iter().filter(|id| stream.done(group.number, **id)).count()
    })?;
    call.reply.count(done);
    Ok(())
}

/// The filter of the extended form of `XPENDING`.
struct Filter<'a> {
    idle: u64,
    start: EntryId,
    end: EntryId,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    fn parse(options: Args<'a>) -> Result<Option<Self>, CommandError> {
        let (idle, range) = match options {
            [] => return Ok(None),
            [option, idle, range @ ..] if option.eq_ignore_ascii_case(b"IDLE") => {
                (u64::try_from(parse_integer(idle)?).unwrap_or(0), range)
            }
            _ => (0, options),
        };
        let ([start, end, count], consumer) = match range {
            [start, end, count] => ([start, end, count], None),
            [start, end, count, consumer] => ([start, end, count], Some(*consumer)),
            _ => return Err(CommandError::Syntax),
        };
        let count = usize::try_from(parse_integer(count)?).unwrap_or(0);
        let start = parse_end(start, true)?;
        let end = parse_end(end, false)?;
        Ok(Some(Self { idle, start, end, count, consumer }))
    }
}

/// Returns the names of a group's consumers, by consumer number.
fn names(stream: StreamRef<'_>, group: u32) -> BTreeMap<u32, &[u8]> {
    stream.consumers(group).map(|(name, consumer)| (consumer.number, name)).collect()
}

pub(crate) fn pending(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, name], options) = call.first()?;
    let filter = Filter::parse(options)?;
    let now = call.keyspace.now().0;
    let stream = call.keyspace.stream(key)?;
    let group = stream.group(name).ok_or_else(|| no_key_or_group(key, name))?.number;
    let names = names(stream, group);
    let name_of = |number: u32| names.get(&number).copied().unwrap_or_default();
    let reply = &mut *call.reply;
    let Some(Filter { idle, start, end, count, consumer }) = filter else {
        let counts = stream.pending_counts(group).into_iter();
        let counts: BTreeMap<_, _> =
            counts.map(|(number, count)| (name_of(number), count)).collect();
        let first = stream.pending(group, EntryId::default()).next().map(|(id, _)| id);
        let last = stream.last_pending(group);
        reply.array(4);
        reply.count(counts.values().sum());
        reply.optional(first.map(text_of).as_deref().map(str::as_bytes));
        reply.optional(last.map(text_of).as_deref().map(str::as_bytes));
        if counts.is_empty() {
            reply.null_array();
            return Ok(());
        }
        reply.array(counts.len());
        for (name, count) in counts {
            reply.array(2);
            reply.bulk(name);
            reply.bulk(itoa::Buffer::new().format(count));
        }
        return Ok(());
    };
    let entries: Box<dyn Iterator<Item = _>> = match consumer.map(|it| stream.consumer(group, it)) {
        None => Box::new(stream.pending(group, start)),
        Some(Some(consumer)) => stream.pending_of(group, consumer.number, start),
        Some(None) => Box::new(std::iter::empty()),
    };
    let is_idle = |(_, pending): &(EntryId, Pending)| now.saturating_sub(pending.since) >= idle;
    let found = entries.take_while(|(id, _)| *id <= end).filter(is_idle);
    let found: Vec<_> = found.take(count).collect();
    reply.array(found.len());
    for (id, pending) in found {
        reply.array(4);
        reply.bulk(text_of(id));
        reply.bulk(name_of(pending.consumer));
        reply.integer(now.saturating_sub(pending.since).cast_signed());
        reply.integer(i64::from(pending.count));
    }
    Ok(())
}

/// The options of `XCLAIM` and `XAUTOCLAIM`.
#[derive(Clone, Copy, Debug, Default)]
struct Claim {
    /// The minimum time since an entry was delivered, in milliseconds.
    idle: u64,
    /// The delivery time to record, or `None` for the current time.
    since: Option<u64>,
    /// The delivery count to record, or `None` to increment it.
    count: Option<u32>,
    /// Whether to claim entries that are not pending.
    forces: bool,
    /// Whether to reply with ids only. The delivery count is then not incremented.
    only_ids: bool,
    /// The id to which the group's last delivered id is raised.
    last: EntryId,
}

/// The entries that `XCLAIM` or `XAUTOCLAIM` has selected.
#[derive(Debug, Default)]
struct ClaimResult {
    ids: Vec<(EntryId, u32)>,
    /// Pending entries that are no longer in the stream.
    deleted: Vec<EntryId>,
}

impl Claim {
    /// Parses the minimum idle time.
    fn parse_idle(text: &[u8], error: &'static str) -> Result<u64, CommandError> {
        let idle = parse_integer(text).map_err(|_| CommandError::Refused(error))?;
        Ok(u64::try_from(idle).unwrap_or(0))
    }

    /// Parses the options of `XCLAIM`.
    fn options(mut self, mut options: Args<'_>, now: u64) -> Result<Self, CommandError> {
        let number =
            |text: &[u8], error| parse_integer(text).map_err(|_| CommandError::Refused(error));
        while let Some((option, rest)) = options.split_first() {
            options = rest;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"force", _) => self.forces = true,
                (b"justid", _) => self.only_ids = true,
                (b"idle", [idle, rest @ ..]) => {
                    let idle = number(idle, "ERR Invalid IDLE option argument for XCLAIM")?;
                    self.since = Some(now.checked_add_signed(idle.saturating_neg()).unwrap_or(now));
                    options = rest;
                }
                (b"time", [time, rest @ ..]) => {
                    let time = number(time, "ERR Invalid TIME option argument for XCLAIM")?;
                    self.since = Some(u64::try_from(time).unwrap_or(now));
                    options = rest;
                }
                (b"retrycount", [count, rest @ ..]) => {
                    let count = number(count, "ERR Invalid RETRYCOUNT option argument for XCLAIM")?;
                    let is_given = count >= 0;
                    self.count = is_given.then(|| u32::try_from(count).unwrap_or(u32::MAX));
                    options = rest;
                }
                (b"lastid", [id, rest @ ..]) => {
                    self.last = parse_id(id, 0)?;
                    options = rest;
                }
                _ => {
                    let text = [b"ERR Unrecognized XCLAIM option '", *option, b"'"].concat();
                    return Err(CommandError::Quoting(text));
                }
            }
        }
        self.since = self.since.map(|since| since.min(now));
        Ok(self)
    }

    /// Adds an entry to `claimed` if it can be claimed or was deleted. Returns `false` if the entry
    /// is skipped.
    fn examine(
        &self,
        stream: StreamRef<'_>,
        id: EntryId,
        pending: Option<Pending>,
        now: u64,
        claimed: &mut ClaimResult,
    ) -> bool {
        let is_early =
            |pending: &Pending| self.idle > 0 && now.saturating_sub(pending.since) < self.idle;
        match (pending, stream.entry(id)) {
            (Some(_), None) => claimed.deleted.push(id),
            (Some(pending), Some(_)) if is_early(&pending) => return false,
            (None, Some(_)) if !self.forces => return false,
            (None, None) => return false,
            (pending, Some(_)) => {
                let before = pending.map_or(1, |pending| pending.count);
                let more = u32::from(!self.only_ids);
                claimed.ids.push((id, self.count.unwrap_or_else(|| before.saturating_add(more))));
            }
        }
        true
    }

    /// Replies with the claimed entries.
    fn answer(&self, call: &mut Call<'_, '_>, key: &[u8], claimed: &ClaimResult) -> CommandResult {
        let stream = call.keyspace.stream(key)?;
        call.reply.array(claimed.ids.len());
        for (id, _) in &claimed.ids {
            if self.only_ids {
                call.reply.bulk(text_of(*id));
            } else {
                answer_one(*id, stream.entry(*id), call.reply);
            }
        }
        call.ensure_reply_fits()
    }

    /// Assigns the claimed entries to the consumer, and drops deleted ones from the pending list.
    fn record(
        &self,
        call: &mut Call<'_, '_>,
        key: &[u8],
        claimant: GroupConsumer<'_>,
        claimed: &ClaimResult,
    ) -> CommandResult {
        let GroupConsumer { group: name, name: consumer } = claimant;
        let now = call.keyspace.now().0;
        let stream = call.keyspace.stream(key)?;
        if stream.group(name).and_then(|group| stream.consumer(group.number, consumer)).is_none()
            && !(claimed.ids.is_empty() && call.keyspace.has_absent_copy(key))
        {
            claimant.create(call, key)?;
        }
        call.keyspace.change_stream(key, |stream| {
            let Some(mut group) = stream.view().group(name) else { return };
            if !claimed.ids.is_empty() {
                let consumer = stream.see((name, &mut group), consumer, now);
                let since = self.since.unwrap_or(now);
                for (id, count) in &claimed.ids {
                    let pending = Pending { consumer, since, count: *count };
                    stream.set_pending(group.number, *id, pending);
                }
            }
            for id in &claimed.deleted {
                stream.done(group.number, *id);
            }
            if self.last > group.last {
                group.last = self.last;
                stream.set_group(name, group);
            }
        })?;
        claimant.note_poll(call, key);
        Ok(())
    }
}

pub(crate) fn claim(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, name, consumer, idle], rest) = call.first()?;
    let now = call.keyspace.now().0;
    let group = call.keyspace.stream(key)?.group(name).ok_or_else(|| no_key_or_group(key, name))?;
    let idle = Claim::parse_idle(idle, "ERR Invalid min-idle-time argument for XCLAIM")?;
    let ids: Vec<EntryId> = rest.iter().map_while(|id| parse_id(id, 0).ok()).collect();
    let options = rest.get(ids.len()..).unwrap_or_default();
    let claim = Claim { idle, ..Claim::default() }.options(options, now)?;
    let stream = call.keyspace.stream(key)?;
    let mut claimed = ClaimResult::default();
    // Claims are recorded only at the end, but a repeated id must see its earlier claim.
    let mut earlier = BTreeMap::new();
    for id in ids {
        let pending = earlier.get(&id).copied().or_else(|| stream.pending_at(group.number, id));
        claim.examine(stream, id, pending, now, &mut claimed);
        if let Some(&(_, count)) = claimed.ids.last().filter(|(last, _)| *last == id) {
            // `examine` ignores the owner.
            earlier.insert(id, Pending { consumer: 0, since: claim.since.unwrap_or(now), count });
        }
    }
    claim.answer(call, key, &claimed)?;
    claim.record(call, key, GroupConsumer { group: name, name: consumer }, &claimed)
}

pub(crate) fn auto_claim(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, name, consumer, idle, start], mut options) = call.first()?;
    let idle = Claim::parse_idle(idle, "ERR Invalid min-idle-time argument for XAUTOCLAIM")?;
    let start = parse_end(start, true)?;
    let now = call.keyspace.now().0;
    let mut claim = Claim { idle, ..Claim::default() };
    let mut count = 100;
    while let Some((option, rest)) = options.split_first() {
        options = match (option.to_ascii_lowercase().as_slice(), rest) {
            (b"justid", _) => {
                claim.only_ids = true;
                rest
            }
            (b"count", [text, rest @ ..]) => {
                let few = CommandError::Refused("ERR COUNT must be > 0");
                let wanted = parse_integer(text).ok().and_then(|count| usize::try_from(count).ok());
                let wanted = wanted.filter(|count| (1..=CLAIM_COUNT_MAX).contains(count));
                count = wanted.ok_or(few)?;
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    let stream = call.keyspace.stream(key)?;
    let group = stream.group(name).ok_or_else(|| no_key_or_group(key, name))?;
    let mut claimed = ClaimResult::default();
    let next = {
        let mut pending = stream.pending(group.number, start);
        for (id, entry) in pending.by_ref().take(count.saturating_mul(EXAMINED_PER_CLAIM)) {
            if claim.examine(stream, id, Some(entry), now, &mut claimed) {
                count = count.saturating_sub(1);
            }
            if count == 0 {
                break;
            }
        }
        pending.next().map_or_else(EntryId::default, |(id, _)| id)
    };
    call.reply.array(3);
    call.reply.bulk(text_of(next));
    claim.answer(call, key, &claimed)?;
    call.reply.array(claimed.deleted.len());
    for id in &claimed.deleted {
        call.reply.bulk(text_of(*id));
    }
    call.ensure_reply_fits()?;
    claim.record(call, key, GroupConsumer { group: name, name: consumer }, &claimed)
}

#[cfg(test)]
mod tests {
    use chickadee_base::resp::{Encoder, Proto};
    use chickadee_base::types::{Db, WallMillis};

    use crate::table::parse::resolve;
    use crate::{MemoryKeyspace, OwnedEntries, execute};

    /// Runs a request and returns the reply, with `~` for each line break.
    fn run(entries: &mut OwnedEntries, line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let db = Db::default();
        let now = WallMillis(1_000_000);
        let mut keyspace = MemoryKeyspace { entries, db, now, max_value_size: 1024, seed: 0 };
        let mut out = Vec::new();
        let spec = resolve(&args).expect("a command");
        execute(spec, &args, &mut keyspace, &mut Encoder::new(&mut out, Proto::Resp2));
        String::from_utf8_lossy(&out).replace("\r\n", "~")
    }

    #[test]
    fn a_repeated_id_sees_its_earlier_claim() {
        for (claim, claimed, pending) in [
            ("1000 1-0 1-0", "*1~", ":0~:2~"),
            ("0 1-0 1-0", "*2~", ":0~:3~"),
            ("1000 1-0 1-0 idle 5000", "*2~", ":5000~:3~"),
        ] {
            let entries = &mut OwnedEntries::new();
            run(entries, "xadd s 1-0 a b");
            run(entries, "xgroup create s g 0");
            run(entries, "xclaim s g c 0 1-0 force idle 5000 retrycount 1");
            assert!(run(entries, &format!("xclaim s g c {claim}")).starts_with(claimed), "{claim}");
            assert_eq!(run(entries, "xpending s g - + 9"), format!("*1~*4~$3~1-0~$1~c~{pending}"));
        }
    }
}
