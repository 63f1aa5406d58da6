//! Deletion of stream entries with regard to consumer groups: `XDELEX` and `XACKDEL`. In this file,
//! *entry* means an entry of a stream, and *group* a consumer group.

use crate::call::{Args, Call, CommandResult};
use crate::collections::{EntryId, Group, StreamMut, StreamRef};
use crate::error::CommandError;
use crate::number::parse_integer;
use crate::stream::id::parse_id;
use crate::table::Id;

/// Reply code: there is no such entry, or it is not pending in the group.
const NOT_FOUND: i64 = -1;
/// Reply code: the entry is deleted. `XACKDEL` also returns it for a pending entry that had been
/// deleted before.
const DELETED: i64 = 1;
/// Reply code: the entry stays, because a group still needs it.
const STILL_NEEDED: i64 = 2;

/// How a deletion treats an entry that consumer groups still refer to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum References {
    /// `KEEPREF`: the entry is deleted, and stays in the pending lists.
    #[default]
    Keep,
    /// `DELREF`: the entry is also removed from the pending lists.
    Delete,
    /// `ACKED`: the entry stays until every group has read and acknowledged it.
    Respect,
}

impl References {
    pub(super) fn named(option: &[u8]) -> Option<Self> {
        [("KEEPREF", Self::Keep), ("DELREF", Self::Delete), ("ACKED", Self::Respect)]
            .into_iter()
            .find_map(|(name, it)| option.eq_ignore_ascii_case(name.as_bytes()).then_some(it))
    }
}

/// The consumer groups of a stream.
pub(super) struct Groups(Vec<Group>);

impl Groups {
    pub(super) fn of(stream: StreamRef<'_>) -> Self {
        Self(stream.groups().map(|(_, group)| group).collect())
    }

    /// Returns whether an entry was delivered to every group.
    pub(super) fn have_read(&self, id: EntryId) -> bool {
        self.0.iter().all(|group| id <= group.last)
    }

    /// Returns whether an entry is pending in any group.
    pub(super) fn have_pending(&self, stream: StreamRef<'_>, id: EntryId) -> bool {
        self.0.iter().any(|group| stream.pending_at(group.number, id).is_some())
    }

    /// Removes an entry from the pending lists of all groups.
    pub(super) fn acknowledge(&self, stream: &mut StreamMut<'_>, id: EntryId) {
        for group in &self.0 {
            stream.done(group.number, id);
        }
    }
}

/// Parses `[KEEPREF | DELREF | ACKED] IDS numids id...`, in any order.
fn parse_options(mut rest: Args<'_>) -> Result<(References, Args<'_>), CommandError> {
    let mut references = None;
    let mut ids = None;
    while let Some((option, tail)) = rest.split_first() {
        rest = match tail {
            _ if references.is_none() && References::named(option).is_some() => {
                references = References::named(option);
                tail
            }
            [count, tail @ ..] if option.eq_ignore_ascii_case(b"IDS") => {
                let count = parse_integer(count).ok().and_then(|it| usize::try_from(it).ok());
                let text = "ERR Number of IDs must be a positive integer";
                let count = count.filter(|it| *it > 0).ok_or(CommandError::Refused(text))?;
                let text = "ERR The `numids` parameter must match the number of arguments";
                let (named, tail) =
                    tail.split_at_checked(count).ok_or(CommandError::Refused(text))?;
                ids = Some(named);
                tail
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    let ids = ids.ok_or(CommandError::Refused("ERR IDS option is required"))?;
    Ok((references.unwrap_or_default(), ids))
}

/// XDELEX and XACKDEL.
pub(crate) fn delete(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], rest) = call.first()?;
    let (group_name, options) = match rest {
        [name, options @ ..] if call.row.id == Id::XAckDel => (Some(*name), options),
        _ => (None, rest),
    };
    let exists = call.keyspace.peek(key).is_some();
    let stream = call.keyspace.stream(key)?;
    let (references, ids) = parse_options(options)?;
    let group = group_name.and_then(|name| stream.group(name));
    call.reply.array(ids.len());
    if !exists || group_name.is_some() && group.is_none() {
        (0..ids.len()).for_each(|_| call.reply.integer(NOT_FOUND));
        return Ok(());
    }
    let ids = ids.iter().map(|id| parse_id(id, 0)).collect::<Result<Vec<_>, _>>()?;
    let groups = Groups::of(stream);
    let mut has_deleted = false;
    let mut delete_one = |stream: &mut StreamMut<'_>, id| {
        if group.is_some_and(|group| !stream.done(group.number, id)) {
            return NOT_FOUND;
        }
        match references {
            References::Respect
                if !groups.have_read(id) || groups.have_pending(stream.view(), id) =>
            {
                return STILL_NEEDED;
            }
            References::Delete => groups.acknowledge(stream, id),
            References::Keep | References::Respect => {}
        }
        let was_there = stream.remove(id);
        has_deleted |= was_there;
        if was_there || group.is_some() { DELETED } else { NOT_FOUND }
    };
    // A change that affects only the pending lists must send no keyspace notification. So the
    // change runs as `XACK`, which has none, and the event of `XDEL` is added if an entry was
    // deleted.
    call.keyspace.begins(Id::XAck);
    let codes: Vec<i64> = call
        .keyspace
        .change_stream(key, |stream| ids.iter().map(|id| delete_one(stream, *id)).collect())?;
    if has_deleted {
        call.also_notify(Id::XDel, key);
    }
    for code in codes {
        call.reply.integer(code);
    }
    Ok(())
}
