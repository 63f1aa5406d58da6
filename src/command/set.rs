//! Commands on sets.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use chickadee_base::types::{BlocksMut, Kind, OwnBlocks};
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::call::{Args, Call, CommandResult};
use crate::collections::SetMut;
use crate::error::CommandError;
use crate::items::{self, RandomSelection};
use crate::number::{counted_keys, parse_count, parse_cursor, refuse_repeats};
use crate::sampling::Sampler;
use crate::table::Id;

pub(super) fn add(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], members) = call.first()?;
    let new = call
        .keyspace
        .change_set(key, |set| members.iter().filter(|member| set.add(member)).count())?;
    call.reply.count(new);
    Ok(())
}

pub(super) fn rem(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], members) = call.first()?;
    let removed = call
        .keyspace
        .change_set(key, |set| members.iter().filter(|member| set.remove(member)).count())?;
    call.reply.count(removed);
    Ok(())
}

pub(super) fn card(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.reply.count(call.keyspace.members(key)?.len());
    Ok(())
}

pub(super) fn is_member(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, member] = call.all()?;
    call.reply.integer(i64::from(call.keyspace.members(key)?.has(member)));
    Ok(())
}

pub(super) fn are_members(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], members) = call.first()?;
    let set = call.keyspace.members(key)?;
    call.reply.array(members.len());
    for member in members {
        call.reply.integer(i64::from(set.has(member)));
    }
    Ok(())
}

pub(super) fn members(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let set = call.keyspace.members(key)?;
    call.reply.set(set.len());
    set.iter().for_each(|member| call.reply.bulk(member));
    Ok(())
}

/// Runs `SPOP`. A script can be interrupted and run again from its beginning, for example to lock
/// another key, and must then pop the same members. A transaction over several slots repeats its
/// random numbers. Elsewhere the choice depends only on the key, the set and the command's time.
pub(super) fn pop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let count = match options {
        [] => None,
        [count] => Some(parse_count(count)?),
        _ => return Err(CommandError::Syntax),
    };
    let mut sampler = Sampler::new(call.keyspace.random());
    let set = call.keyspace.members(key)?;
    let length = set.len();
    let wanted = count.unwrap_or(1);
    let removed: Vec<Vec<u8>> = if wanted >= length {
        set.iter().map(<[u8]>::to_vec).collect()
    } else {
        let drawn = items::draw_distinct(set, &mut sampler, wanted);
        drawn.into_iter().map(|(member, ())| member.to_vec()).collect()
    };
    match count {
        Some(_) => {
            call.reply.set(removed.len());
            for member in &removed {
                call.reply.bulk(member);
            }
        }
        None => call.reply.optional(removed.first().map(Vec::as_slice)),
    }
    call.ensure_reply_fits()?;
    if removed.len() == length && length > 0 {
        call.keyspace.remove(key)?;
    } else if !removed.is_empty() {
        call.keyspace.change_set(key, |set| {
            for member in &removed {
                set.remove(member);
            }
        })?;
    }
    Ok(())
}

pub(super) fn rand_member(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let selection = RandomSelection::parse(options, None)?;
    let random = call.keyspace.random();
    selection.reply(call.keyspace.members(key)?, random, call.reply)
}

pub(super) fn scan(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, cursor], options) = call.first()?;
    let cursor = parse_cursor(cursor)?;
    items::scan(call.keyspace.members(key)?, cursor, options, false, call.reply)
}

pub(super) fn transfer(call: &mut Call<'_, '_>) -> CommandResult {
    let [source, target, member] = call.all()?;
    let (is_present, is_empty) = {
        let set = call.keyspace.members(source)?;
        (set.has(member), set.is_empty())
    };
    if !is_empty {
        call.keyspace.members(target)?;
    }
    if is_present && source != target {
        call.keyspace.change_set(target, |set| set.add(member))?;
        call.keyspace.begins(Id::SRem);
        call.keyspace.change_set(source, |set| set.remove(member))?;
    }
    call.reply.integer(i64::from(is_present));
    Ok(())
}

/// The operation that combines several sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetOperation {
    Inter,
    Union,
    Diff,
}

impl SetOperation {
    const fn of(id: Id) -> Self {
        match id {
            Id::SInter | Id::SInterStore | Id::SInterCard => Self::Inter,
            Id::SUnion | Id::SUnionStore => Self::Union,
            _ => Self::Diff,
        }
    }
}

/// Returns the intersection, union or difference of sets, without duplicates.
fn combined(
    call: &mut Call<'_, '_>,
    keys: Args<'_>,
    operation: SetOperation,
) -> Result<Vec<Vec<u8>>, CommandError> {
    refuse_repeats(keys)?;
    let mut lengths = Vec::with_capacity(keys.len());
    for key in keys {
        lengths.push(call.keyspace.members(key)?.len());
    }
    let owned =
        |set: crate::collections::SetRef<'_>| set.iter().map(<[u8]>::to_vec).collect::<Vec<_>>();
    if operation == SetOperation::Union {
        return union(call, keys);
    }
    // An intersection starts from the smallest set, which bounds the size of the result.
    let shortest = (0..keys.len()).min_by_key(|at| lengths.get(*at).copied()).unwrap_or(0);
    let first = if operation == SetOperation::Inter { shortest } else { 0 };
    let is_filled = |at: usize| lengths.get(at).is_some_and(|length| *length > 0);
    let Some(key) = keys.get(first).filter(|_| is_filled(first)) else { return Ok(Vec::new()) };
    call.keyspace.expect_reads(key, Id::SMembers, &mut std::iter::empty());
    let mut left = owned(call.keyspace.members(key)?);
    for (at, key) in keys.iter().enumerate().filter(|(at, _)| *at != first) {
        if left.is_empty() {
            break;
        }
        if is_filled(at) {
            call.keyspace.expect_reads(key, Id::SMIsMember, &mut left.iter().map(Vec::as_slice));
            let set = call.keyspace.members(key)?;
            left.retain(|member| set.has(member) == (operation == SetOperation::Inter));
        }
    }
    Ok(left)
}

/// Returns the members of several sets, in the order of their first occurrence.
fn union(call: &mut Call<'_, '_>, keys: Args<'_>) -> Result<Vec<Vec<u8>>, CommandError> {
    let seed = call.keyspace.seed();
    let mut all: Vec<Vec<u8>> = Vec::new();
    // The hash of each member, and its position in `all`.
    let mut known = HashTable::<(u64, usize)>::new();
    for key in keys {
        for member in call.keyspace.members(key)?.iter() {
            let hash = xxh3_64_with_seed(member, seed);
            let is_same = |(_, at): &(u64, usize)| all.get(*at).is_some_and(|it| it == member);
            if known.find(hash, is_same).is_none() {
                known.insert_unique(hash, (hash, all.len()), |(hash, _)| *hash);
                all.push(member.to_vec());
            }
        }
    }
    Ok(all)
}

/// Runs `SINTER`, `SUNION` and `SDIFF`.
pub(super) fn combine(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], keys) = call.first()?;
    let members = combined(call, keys, SetOperation::of(call.row.id))?;
    call.reply.set(members.len());
    for member in &members {
        call.reply.bulk(member);
    }
    Ok(())
}

/// Runs `SINTERSTORE`, `SUNIONSTORE` and `SDIFFSTORE`.
pub(super) fn combine_store(call: &mut Call<'_, '_>) -> CommandResult {
    let ([target], keys) = call.first()?;
    let members = combined(call, keys, SetOperation::of(call.row.id))?;
    if members.is_empty() {
        if call.keyspace.peek(target).is_some() {
            call.keyspace.remove(target)?;
        }
    } else {
        let mut blocks = OwnBlocks::default();
        SetMut::new(&mut blocks, call.keyspace.seed()).fill(members.iter().map(Vec::as_slice));
        call.keyspace.put(target, (Kind::Set, blocks.view()), None)?;
    }
    call.reply.count(members.len());
    Ok(())
}

pub(super) fn inter_card(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    let too_many = "ERR Number of keys can't be greater than number of args";
    let (keys, options) = counted_keys(args).map_err(|error| match error {
        CommandError::Syntax => CommandError::Refused(too_many),
        other => other,
    })?;
    let limit = limit_of(options)?;
    let members = combined(call, keys, SetOperation::Inter)?.len();
    call.reply.count(if limit == 0 { members } else { members.min(limit) });
    Ok(())
}

/// Parses the `LIMIT` option of `SINTERCARD` and `ZINTERCARD`. 0 means no limit.
pub(super) fn limit_of(options: Args<'_>) -> Result<usize, CommandError> {
    match options {
        [] => Ok(0),
        [name, limit] if name.eq_ignore_ascii_case(b"LIMIT") => {
            let limit = crate::number::parse_integer(limit)
                .ok()
                .and_then(|limit| usize::try_from(limit).ok());
            limit.ok_or(CommandError::Refused("ERR LIMIT can't be negative"))
        }
        _ => Err(CommandError::Syntax),
    }
}
