//! Stream metadata: `XINFO` and `XSETID`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeMap;

use chickadee_base::resp::Encoder;

use crate::call::{Call, CommandResult};
use crate::collections::{EntryId, Group, Pending, Progress, StreamHead, StreamRef};
use crate::error::CommandError;
use crate::number::parse_integer;
use crate::poll_times::ConsumerId;
use crate::stream::group::{no_group, wrong_arguments};
use crate::stream::id::{parse_id, text_of};
use crate::stream::{answer, answer_one};

/// The default `COUNT` of `XINFO STREAM FULL`, for entries and for each group's pending entries.
const DEFAULT_COUNT: usize = 10;

const NO_KEY: CommandError = CommandError::Refused("ERR no such key");

fn refused<T>(text: &'static str) -> Result<T, CommandError> {
    Err(CommandError::Refused(text))
}

/// Writes an entry with its id, or null.
fn optional_entry(entry: Option<(EntryId, &[u8])>, reply: &mut Encoder<'_>) {
    match entry {
        Some((id, entry)) => answer_one(id, Some(entry), reply),
        None => reply.null(),
    }
}

fn optional_number(number: Option<i64>, reply: &mut Encoder<'_>) {
    match number {
        Some(number) => reply.integer(number),
        None => reply.null(),
    }
}

/// Returns the groups of a stream, ordered by name.
fn groups(stream: StreamRef<'_>) -> BTreeMap<&[u8], Group> {
    stream.groups().collect()
}

/// Writes a group's last delivered id, read count and lag.
fn progress_of(group: &Group, progress: &Progress, reply: &mut Encoder<'_>) {
    reply.bulk("last-delivered-id");
    reply.bulk(text_of(group.last));
    reply.bulk("entries-read");
    optional_number(group.read.map(u64::cast_signed), reply);
    reply.bulk("lag");
    optional_number(progress.lag(group), reply);
}

pub(crate) fn stream(call: &mut Call<'_, '_>) -> CommandResult {
    let ([_, key], options) = call.first()?;
    let shown = match options {
        [] => None,
        [full] if full.eq_ignore_ascii_case(b"FULL") => Some(DEFAULT_COUNT),
        [full, count, number]
            if full.eq_ignore_ascii_case(b"FULL") && count.eq_ignore_ascii_case(b"COUNT") =>
        {
            let count = usize::try_from(parse_integer(number)?).unwrap_or(DEFAULT_COUNT);
            Some(if count == 0 { usize::MAX } else { count })
        }
        _ => return Err(wrong_arguments(call)),
    };
    if call.keyspace.peek(key).is_none() {
        return Err(NO_KEY);
    }
    let last_poll = last_polls(call, key);
    let stream = call.keyspace.stream(key)?;
    let reply = &mut *call.reply;
    let head = stream.head();
    let length = stream.len();
    let leaves = stream.leaves();
    let first = stream.from(EntryId::default()).next();
    reply.map(if shown.is_some() { 9 } else { 10 });
    for (name, number) in [
        ("length", length),
        // Streams are stored in blocks here, not in a radix tree, so both fields are derived from
        // the number of leaves.
        ("radix-tree-keys", leaves),
        ("radix-tree-nodes", leaves.saturating_add(1)),
    ] {
        reply.bulk(name);
        reply.count(number);
    }
    for (name, id) in [("last-generated-id", head.last), ("max-deleted-entry-id", head.removed)] {
        reply.bulk(name);
        reply.bulk(text_of(id));
    }
    reply.bulk("entries-added");
    reply.integer(head.added.cast_signed());
    reply.bulk("recorded-first-entry-id");
    reply.bulk(text_of(first.map(|(id, _)| id).unwrap_or_default()));
    if let Some(shown) = shown {
        reply.bulk("entries");
        answer(stream.from(EntryId::default()).take(shown), reply);
        reply.bulk("groups");
        show_groups(stream, shown, last_poll, reply);
    } else {
        reply.bulk("groups");
        reply.count(stream.groups().count());
        reply.bulk("first-entry");
        optional_entry(first, reply);
        reply.bulk("last-entry");
        optional_entry(stream.up_to(EntryId::LAST).next(), reply);
    }
    Ok(())
}

/// Returns a function from a group and its consumer to the time of that consumer's last empty read.
fn last_polls<'k>(call: &Call<'_, '_>, stream: &'k [u8]) -> impl Fn(&[u8], &[u8]) -> u64 + use<'k> {
    let times = call.keyspace.poll_times();
    let db = call.keyspace.db();
    move |group, name| {
        times.as_ref().map_or(0, |it| it.latest(ConsumerId { db, stream, group, name }))
    }
}

/// Writes all groups, each with up to `shown` pending entries.
fn show_groups(
    stream: StreamRef<'_>,
    shown: usize,
    last_poll: impl Fn(&[u8], &[u8]) -> u64,
    reply: &mut Encoder<'_>,
) {
    let groups = groups(stream);
    let progress = stream.progress();
    reply.array(groups.len());
    for (name, group) in groups {
        let consumers: BTreeMap<&[u8], _> = stream.consumers(group.number).collect();
        let names: BTreeMap<u32, &[u8]> =
            consumers.iter().map(|(name, consumer)| (consumer.number, *name)).collect();
        let mut of_consumers: BTreeMap<u32, Vec<(EntryId, Pending)>> = BTreeMap::new();
        for (id, pending) in stream.pending(group.number, EntryId::default()) {
            of_consumers.entry(pending.consumer).or_default().push((id, pending));
        }
        reply.map(7);
        reply.bulk("name");
        reply.bulk(name);
        progress_of(&group, &progress, reply);
        reply.bulk("pel-count");
        reply.count(stream.pending_len(group.number));
        reply.bulk("pending");
        let pending: Vec<_> =
            stream.pending(group.number, EntryId::default()).take(shown).collect();
        reply.array(pending.len());
        for (id, pending) in pending {
            reply.array(4);
            reply.bulk(text_of(id));
            reply.bulk(names.get(&pending.consumer).copied().unwrap_or_default());
            reply.integer(pending.since.cast_signed());
            reply.integer(i64::from(pending.count));
        }
        reply.bulk("consumers");
        reply.array(consumers.len());
        let last_poll = |consumer| last_poll(name, consumer);
        for (name, consumer) in consumers {
            let own = of_consumers.get(&consumer.number).map_or(&[][..], Vec::as_slice);
            reply.map(5);
            reply.bulk("name");
            reply.bulk(name);
            reply.bulk("seen-time");
            reply.integer(consumer.seen.max(last_poll(name)).cast_signed());
            reply.bulk("active-time");
            reply.integer(stream.last_active(group.number, name).map_or(-1, u64::cast_signed));
            reply.bulk("pel-count");
            reply.count(own.len());
            reply.bulk("pending");
            reply.array(own.len().min(shown));
            for (id, pending) in own.iter().take(shown) {
                reply.array(3);
                reply.bulk(text_of(*id));
                reply.integer(pending.since.cast_signed());
                reply.integer(i64::from(pending.count));
            }
        }
    }
}

pub(crate) fn all_groups(call: &mut Call<'_, '_>) -> CommandResult {
    let [_, key] = call.all()?;
    if call.keyspace.peek(key).is_none() {
        return Err(NO_KEY);
    }
    let stream = call.keyspace.stream(key)?;
    let groups = groups(stream);
    let progress = stream.progress();
    call.reply.array(groups.len());
    for (name, group) in groups {
        call.reply.map(6);
        call.reply.bulk("name");
        call.reply.bulk(name);
        call.reply.bulk("consumers");
        call.reply.count(stream.consumers(group.number).count());
        call.reply.bulk("pending");
        call.reply.count(stream.pending_len(group.number));
        progress_of(&group, &progress, call.reply);
    }
    Ok(())
}

pub(crate) fn consumers(call: &mut Call<'_, '_>) -> CommandResult {
    let [_, key, name] = call.all()?;
    if call.keyspace.peek(key).is_none() {
        return Err(NO_KEY);
    }
    let now = call.keyspace.now().0;
    let last_poll = last_polls(call, key);
    let last_poll = |consumer: &[u8]| last_poll(name, consumer);
    let stream = call.keyspace.stream(key)?;
    let group = stream.group(name).ok_or_else(|| no_group(key, name))?.number;
    let counts = stream.pending_counts(group);
    let consumers: BTreeMap<&[u8], _> = stream.consumers(group).collect();
    call.reply.array(consumers.len());
    for (name, consumer) in consumers {
        let since = |time| now.saturating_sub(time).cast_signed();
        call.reply.map(4);
        call.reply.bulk("name");
        call.reply.bulk(name);
        call.reply.bulk("pending");
        call.reply.count(counts.get(&consumer.number).copied().unwrap_or(0));
        call.reply.bulk("idle");
        call.reply.integer(since(consumer.seen.max(last_poll(name))));
        call.reply.bulk("inactive");
        call.reply.integer(stream.last_active(group, name).map_or(-1, since));
    }
    Ok(())
}

pub(crate) fn set_id(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, id], mut options) = call.first()?;
    let id = parse_id(id, 0)?;
    let mut added = None;
    let mut removed = None;
    while let Some((option, rest)) = options.split_first() {
        options = match (option.to_ascii_lowercase().as_slice(), rest) {
            (b"entriesadded", [count, rest @ ..]) => {
                let Ok(count) = u64::try_from(parse_integer(count)?) else {
                    return refused("ERR entries_added must be positive");
                };
                added = Some(count);
                rest
            }
            (b"maxdeletedid", [text, rest @ ..]) => {
                let highest = parse_id(text, 0)?;
                if id < highest {
                    return refused(
                        "ERR The ID specified in XSETID is smaller than the provided \
                         max_deleted_entry_id",
                    );
                }
                removed = Some(highest).filter(|highest| *highest != EntryId::default());
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    if call.keyspace.peek(key).is_none() {
        return Err(NO_KEY);
    }
    let stream = call.keyspace.stream(key)?;
    let mut head = stream.head();
    let length = stream.len() as u64;
    if id < head.removed {
        return refused(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        );
    }
    if stream.up_to(EntryId::LAST).next().is_some_and(|(last, _)| id < last) {
        return refused(
            "ERR The ID specified in XSETID is smaller than the target stream top item",
        );
    }
    if length > 0 && added.is_some_and(|added| length > added) {
        return refused(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        );
    }
    head.last = id;
    head.added = added.unwrap_or(head.added);
    head.removed = removed.unwrap_or(head.removed);
    store_head(call, key, head)?;
    call.reply.ok();
    Ok(())
}

/// Stores the metadata of a stream, and caps each group's read count at the number of entries ever
/// added.
fn store_head(call: &mut Call<'_, '_>, key: &[u8], head: StreamHead) -> CommandResult {
    let stream = call.keyspace.stream(key)?;
    let ahead = stream.groups().filter(|(_, group)| group.read > Some(head.added));
    let ahead: Vec<_> = ahead.map(|(name, group)| (name.to_vec(), group)).collect();
    call.keyspace.change_stream(key, |stream| {
        stream.set_head(head);
        for (name, group) in &ahead {
            stream.set_group(name, Group { read: Some(head.added), ..*group });
        }
    })
}
