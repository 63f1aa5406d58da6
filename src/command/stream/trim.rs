//! Removal of the oldest entries: `XTRIM`, and the same options of `XADD`.

use crate::call::{Args, Call, CommandResult};
use crate::collections::{EntryId, StreamMut, StreamRef};
use crate::error::CommandError;
use crate::number::parse_integer;
use crate::stream::delete::{Groups, References};
use crate::stream::id::parse_id;
use crate::table::Id;

/// The maximum number of entries in a stream node of Redis: `stream-node-max-entries`.
const NODE_ENTRIES: usize = 100;
/// The size in bytes at which Redis starts a new stream node: `stream-node-max-bytes`.
const NODE_BYTES: usize = 4096;
/// The default `LIMIT` of a trim with `~`, as in Redis.
const DEFAULT_LIMIT: usize = 100 * NODE_ENTRIES;

const fn refused<T>(text: &'static str) -> Result<T, CommandError> {
    Err(CommandError::Refused(text))
}

/// The criterion of a trim.
#[derive(Clone, Copy, Debug)]
enum Threshold {
    /// `MAXLEN`: remove the oldest entries beyond this length.
    Above(usize),
    /// `MINID`: remove the entries before this id.
    Before(EntryId),
}

/// The options of `XTRIM` or `XADD`, as parsed. `TrimOptions::trim` validates their combination.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TrimOptions {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    references: Option<References>,
    /// `NOMKSTREAM`.
    pub(super) must_exist: bool,
}

/// A removal of entries from the beginning of a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trim {
    threshold: Threshold,
    /// The maximum number of entries to remove.
    limit: usize,
    references: References,
}

impl TrimOptions {
    /// Parses the options after the key. Also returns the remaining arguments, starting at the
    /// first one that is not an option.
    pub(super) fn parse(command: Id, mut args: Args<'_>) -> Result<(Self, Args<'_>), CommandError> {
        let mut options = Self::default();
        while let Some((option, tail)) = args.split_first() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            args = match tail {
                [_, ..] if is("MAXLEN") || is("MINID") => options.take_threshold(option, tail)?,
                [count, tail @ ..] if is("LIMIT") => {
                    let Ok(count) = usize::try_from(parse_integer(count)?) else {
                        return refused("ERR The LIMIT argument must be >= 0.");
                    };
                    options.limit = Some(count);
                    tail
                }
                _ if command == Id::XAdd && is("NOMKSTREAM") => {
                    options.must_exist = true;
                    tail
                }
                _ if options.references.is_none() && References::named(option).is_some() => {
                    options.references = References::named(option);
                    tail
                }
                _ => break,
            };
        }
        Ok((options, args))
    }

    /// Consumes the arguments of `MAXLEN` or `MINID`, and returns the remaining arguments.
    fn take_threshold<'a>(
        &mut self,
        name: &[u8],
        args: Args<'a>,
    ) -> Result<Args<'a>, CommandError> {
        if self.threshold.is_some() {
            return refused(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            );
        }
        self.is_approximate = matches!(args, [b"~", _, ..]);
        let ([b"~" | b"=", text, rest @ ..] | [text, rest @ ..]) = args else {
            return Err(CommandError::Syntax);
        };
        self.threshold = Some(if name.eq_ignore_ascii_case(b"MAXLEN") {
            let Ok(max) = usize::try_from(parse_integer(text)?) else {
                return refused("ERR The MAXLEN argument must be >= 0.");
            };
            Threshold::Above(max)
        } else {
            Threshold::Before(parse_id(text, 0)?)
        });
        Ok(rest)
    }

    /// Returns the trim that the options ask for, if any.
    pub(super) fn trim(self) -> Result<Option<Trim>, CommandError> {
        let limit = match self.limit {
            Some(1..) if self.threshold.is_none() => {
                return refused(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
                );
            }
            Some(_) if !self.is_approximate => {
                return refused(
                    "ERR syntax error, LIMIT cannot be used without the special ~ option",
                );
            }
            Some(limit @ 1..) => limit,
            None if self.is_approximate => DEFAULT_LIMIT,
            Some(0) | None => usize::MAX,
        };
        let references = self.references.unwrap_or_default();
        Ok(self.threshold.map(|threshold| Trim { threshold, limit, references }))
    }
}

impl Trim {
    /// Removes the entries, and returns their number.
    pub(super) fn apply(self, stream: &mut StreamMut<'_>) -> usize {
        if self.references == References::Respect {
            return self.remove_acknowledged(stream);
        }
        let count = self.count(stream.view());
        if self.references == References::Delete {
            let groups = Groups::of(stream.view());
            let entries = stream.view().from(EntryId::FIRST).take(count);
            for id in entries.map(|(id, _)| id).collect::<Vec<_>>() {
                groups.acknowledge(stream, id);
            }
        }
        if count > 0 {
            stream.remove_first(count);
        }
        count
    }

    /// Removes only entries that every consumer group has read and that none has pending. This may
    /// leave gaps in the stream.
    fn remove_acknowledged(self, stream: &mut StreamMut<'_>) -> usize {
        let view = stream.view();
        let head = view.head();
        let groups = Groups::of(view);
        let ids: Vec<EntryId> = view
            .from(EntryId::FIRST)
            .map(|(id, _)| id)
            .take_while(|id| groups.have_read(*id))
            .filter(|id| !groups.have_pending(view, *id))
            .take(self.count(view))
            .filter(|id| !matches!(self.threshold, Threshold::Before(first) if *id >= first))
            .collect();
        for id in &ids {
            stream.remove(*id);
        }
        if !ids.is_empty() {
            // `remove` has raised the highest deleted id, which a trim must not change. Restore it.
            stream.set_head(head);
        }
        ids.len()
    }

    /// Returns the number of entries to remove from the start.
    fn count(self, stream: StreamRef<'_>) -> usize {
        let due = match self.threshold {
            Threshold::Above(max) => stream.len().saturating_sub(max),
            Threshold::Before(id) => {
                let before = stream.from(EntryId::FIRST).take_while(|(other, _)| *other < id);
                before.take(self.limit.saturating_add(1)).count()
            }
        };
        if due <= self.limit { due } else { in_whole_nodes(stream, self.limit) }
    }
}

/// Returns how many of the first `limit` entries would fill whole stream nodes in Redis. With a
/// limit, Redis removes only whole stream nodes.
fn in_whole_nodes(stream: StreamRef<'_>, limit: usize) -> usize {
    let mut whole = 0_usize;
    let mut bytes = 0_usize;
    for (count, (_, entry)) in (1..=limit).zip(stream.from(EntryId::FIRST)) {
        bytes = bytes.saturating_add(entry.len());
        if count.saturating_sub(whole) == NODE_ENTRIES || bytes >= NODE_BYTES {
            (whole, bytes) = (count, 0);
        }
    }
    whole
}

pub(crate) fn trim(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], args) = call.first()?;
    let (options, []) = TrimOptions::parse(Id::XTrim, args)? else {
        return Err(CommandError::Syntax);
    };
    let text = "ERR syntax error, XTRIM must be called with a trimming strategy";
    if options.threshold.is_none() && options.limit.is_none_or(|limit| limit == 0) {
        return refused(text);
    }
    let trim = options.trim()?.ok_or(CommandError::Refused(text))?;
    let mut removed = 0;
    if trim.count(call.keyspace.stream(key)?) > 0 {
        removed = call.keyspace.change_stream(key, |stream| trim.apply(stream))?;
    }
    call.reply.count(removed);
    Ok(())
}
