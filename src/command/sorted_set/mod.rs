//! Commands on sorted sets.
//!
//! This file has the commands on single members, and the pops. `score` parses scores and bounds,
//! `range` selects ranges, and `combine` has unions, intersections and differences. `geo` and
//! `geo_search` have the geospatial commands, which store positions in sorted sets.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

pub(super) mod combine;
pub(super) mod geo;
pub(super) mod geo_search;
pub(super) mod range;
pub(super) mod score;

use chickadee_base::resp::{Encoder, Proto};

use crate::blocking::parse_timeout;
use crate::call::{Args, Call, CommandResult};
use crate::collections::SortedRef;
use crate::error::CommandError;
use crate::items::{self, RandomSelection};
use crate::number::{counted_keys, parse_count, parse_cursor, parse_integer};
use crate::sorted_set::score::parse_score;
use crate::table::Id;

const NAN: CommandError = CommandError::Refused("ERR resulting score is not a number (NaN)");

/// The options of ZADD.
#[derive(Clone, Copy, Debug, Default)]
struct Options {
    absent: bool,
    present: bool,
    greater: bool,
    less: bool,
    changed: bool,
    increments: bool,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<(Self, Args<'_>), CommandError> {
        let mut options = Self::default();
        let mut rest = args;
        while let Some((option, tail)) = rest.split_first()
            && option.first().is_some_and(u8::is_ascii_alphabetic)
        {
            match option.to_ascii_lowercase().as_slice() {
                b"nx" => options.absent = true,
                b"xx" => options.present = true,
                b"gt" => options.greater = true,
                b"lt" => options.less = true,
                b"ch" => options.changed = true,
                b"incr" => options.increments = true,
                _ => break,
            }
            rest = tail;
        }
        if rest.is_empty() || !rest.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        let refused = |text| Err(CommandError::Refused(text));
        if options.absent && options.present {
            return refused("ERR XX and NX options at the same time are not compatible");
        }
        if options.greater && options.less || options.absent && (options.greater || options.less) {
            return refused("ERR GT, LT, and/or NX options at the same time are not compatible");
        }
        if options.increments && rest.len() > 2 {
            return refused("ERR INCR option supports a single increment-element pair");
        }
        Ok((options, rest))
    }

    /// Returns whether the options allow a member's score to change from `old` to `new`.
    fn allow(self, old: Option<f64>, new: f64) -> bool {
        match old {
            None => !self.present,
            Some(old) => !(self.absent || self.greater && new <= old || self.less && new >= old),
        }
    }
}

/// ZADD and ZINCRBY.
pub(super) fn add(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], args) = call.first()?;
    let (options, pairs) = match (call.row.id, args) {
        (Id::ZIncrBy, [_, _]) => (Options { increments: true, ..Options::default() }, args),
        _ => Options::parse(args)?,
    };
    let pairs = pairs.as_chunks::<2>().0.iter();
    let pairs = pairs.map(|[score, member]| Ok((parse_score(score)?, *member)));
    let pairs = pairs.collect::<Result<Vec<(f64, &[u8])>, CommandError>>()?;
    if options.increments {
        let (by, member) = pairs.first().copied().unwrap_or_default();
        return increment(call, key, options, by, member);
    }
    if options.present && call.keyspace.sorted(key)?.is_empty() {
        call.reply.integer(0);
        return Ok(());
    }
    let mut added = 0_usize;
    let mut changed = 0_usize;
    call.keyspace.change_sorted(key, |sorted| {
        for (score, member) in pairs {
            let old = sorted.put_if(member, score, |old| options.allow(old, score));
            if options.allow(old, score) {
                added = added.saturating_add(usize::from(old.is_none()));
                let is_other = old
                    .is_some_and(|old| old.partial_cmp(&score) != Some(std::cmp::Ordering::Equal));
                changed = changed.saturating_add(usize::from(is_other));
            }
        }
    })?;
    call.reply.count(if options.changed { added.saturating_add(changed) } else { added });
    Ok(())
}

fn increment(
    call: &mut Call<'_, '_>,
    key: &[u8],
    options: Options,
    by: f64,
    member: &[u8],
) -> CommandResult {
    let old = call.keyspace.sorted(key)?.score(member);
    let score = old.unwrap_or(0.0) + by;
    if !options.allow(old, score) {
        call.reply.null();
        return Ok(());
    }
    if score.is_nan() {
        return Err(NAN);
    }
    // `ZADD` with `INCR` sends the keyspace notification of `ZINCRBY`.
    call.keyspace.begins(Id::ZIncrBy);
    call.keyspace.change_sorted(key, |sorted| sorted.put(member, score))?;
    call.reply.double(score);
    Ok(())
}

pub(super) fn rem(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], members) = call.first()?;
    let removed = call.keyspace.change_sorted(key, |sorted| {
        members.iter().filter(|member| sorted.remove(member).is_some()).count()
    })?;
    call.reply.count(removed);
    Ok(())
}

pub(super) fn card(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.reply.count(call.keyspace.sorted(key)?.len());
    Ok(())
}

fn answer_score(score: Option<f64>, reply: &mut Encoder<'_>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

pub(super) fn score(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, member] = call.all()?;
    answer_score(call.keyspace.sorted(key)?.score(member), call.reply);
    Ok(())
}

pub(super) fn scores(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], members) = call.first()?;
    let sorted = call.keyspace.sorted(key)?;
    call.reply.array(members.len());
    for member in members {
        answer_score(sorted.score(member), call.reply);
    }
    Ok(())
}

/// ZRANK and ZREVRANK.
pub(super) fn rank(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, member], options) = call.first()?;
    let with_score = match options {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"WITHSCORE") => true,
        [_] => return Err(CommandError::Syntax),
        _ => return Err(CommandError::WrongArity(call.row.name)),
    };
    let sorted = call.keyspace.sorted(key)?;
    let Some(rank) = sorted.rank(member) else {
        if with_score {
            call.reply.null_array();
        } else {
            call.reply.null();
        }
        return Ok(());
    };
    let reverse_rank = sorted.len().saturating_sub(rank).saturating_sub(1);
    if with_score {
        call.reply.array(2);
    }
    call.reply.count(if call.row.id == Id::ZRevRank { reverse_rank } else { rank });
    if with_score {
        answer_score(sorted.score(member), call.reply);
    }
    Ok(())
}

/// Writes members with their scores. If `nested`, each pair is an array of its own.
pub(super) fn answer_pairs<'m>(
    pairs: impl Iterator<Item = (&'m [u8], f64)>,
    nested: bool,
    reply: &mut Encoder<'_>,
) {
    for (member, score) in pairs {
        if nested {
            reply.array(2);
        }
        reply.bulk(member);
        reply.double(score);
    }
}

/// Returns up to `count` members with the lowest or highest scores.
fn ends(sorted: SortedRef<'_>, count: usize, highest: bool) -> Vec<(Vec<u8>, f64)> {
    let owned = |(member, score): (&[u8], f64)| (member.to_vec(), score);
    if highest {
        sorted.before(sorted.len()).take(count).map(owned).collect()
    } else {
        sorted.from(0).take(count).map(owned).collect()
    }
}

fn take(call: &mut Call<'_, '_>, key: &[u8], removed: &[(Vec<u8>, f64)]) -> CommandResult {
    call.ensure_reply_fits()?;
    if !removed.is_empty() {
        call.keyspace.change_sorted(key, |sorted| {
            for (member, _) in removed {
                sorted.remove(member);
            }
        })?;
    }
    Ok(())
}

fn borrowed(pairs: &[(Vec<u8>, f64)]) -> impl Iterator<Item = (&[u8], f64)> {
    pairs.iter().map(|(member, score)| (&**member, *score))
}

/// ZPOPMIN and ZPOPMAX.
pub(super) fn pop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let count = match options {
        [] => None,
        [count] => Some(parse_count(count)?),
        _ => return Err(CommandError::Syntax),
    };
    let highest = call.row.id == Id::ZPopMax;
    let removed = ends(call.keyspace.sorted(key)?, count.unwrap_or(1), highest);
    let nested = count.is_some() && call.reply.proto() == Proto::Resp3;
    call.reply.array(removed.len().saturating_mul(if nested { 1 } else { 2 }));
    answer_pairs(borrowed(&removed), nested, call.reply);
    take(call, key, &removed)
}

/// Returns the single-key pop whose keyspace notification `ZMPOP` or `BZMPOP` sends. Only the pop
/// of a blocking command ends the turn of a woken client.
const fn pop_command(command: Id, highest: bool) -> Id {
    match (command, highest) {
        (Id::BZMPop, false) => Id::BZPopMin,
        (Id::BZMPop, true) => Id::BZPopMax,
        (_, false) => Id::ZPopMin,
        (_, true) => Id::ZPopMax,
    }
}

/// ZMPOP and BZMPOP.
fn pop_first(call: &mut Call<'_, '_>, args: Args<'_>) -> CommandResult {
    let (keys, options) = counted_keys(args)?;
    let Some((end, options)) = options.split_first() else { return Err(CommandError::Syntax) };
    let highest = match end.to_ascii_lowercase().as_slice() {
        b"min" => false,
        b"max" => true,
        _ => return Err(CommandError::Syntax),
    };
    let count = match options {
        [] => 1,
        [name, count] if name.eq_ignore_ascii_case(b"COUNT") => {
            let count = parse_integer(count).ok().and_then(|count| usize::try_from(count).ok());
            let refused = CommandError::Refused("ERR count should be greater than 0");
            count.filter(|count| *count > 0).ok_or(refused)?
        }
        _ => return Err(CommandError::Syntax),
    };
    for key in keys {
        let removed = ends(call.keyspace.sorted(key)?, count, highest);
        if !removed.is_empty() {
            call.reply.array(2);
            call.reply.bulk(key);
            call.reply.array(removed.len());
            answer_pairs(borrowed(&removed), true, call.reply);
            call.keyspace.begins(pop_command(call.row.id, highest));
            return take(call, key, &removed);
        }
    }
    call.reply.null_array();
    Ok(())
}

pub(super) fn mpop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    pop_first(call, args)
}

pub(super) fn blocking_mpop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([timeout], args) = call.first()?;
    parse_timeout(timeout)?;
    pop_first(call, args)
}

/// Runs `BZPOPMIN` and `BZPOPMAX`: pops from the first non-empty sorted set. If all are empty, the
/// reply is null, and the cluster makes the client wait.
pub(super) fn blocking_pop(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    let Some((timeout, keys)) = args.split_last() else {
        return Err(CommandError::WrongArity(call.row.name));
    };
    parse_timeout(timeout)?;
    for key in keys {
        let removed = ends(call.keyspace.sorted(key)?, 1, call.row.id == Id::BZPopMax);
        if !removed.is_empty() {
            call.reply.array(3);
            call.reply.bulk(key);
            answer_pairs(borrowed(&removed), false, call.reply);
            return take(call, key, &removed);
        }
    }
    call.reply.null_array();
    Ok(())
}

pub(super) fn rand_member(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let selection = RandomSelection::parse(options, Some("WITHSCORES"))?;
    let random = call.keyspace.random();
    selection.reply(call.keyspace.sorted(key)?, random, call.reply)
}

pub(super) fn scan(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, cursor], options) = call.first()?;
    let cursor = parse_cursor(cursor)?;
    items::scan(call.keyspace.sorted(key)?, cursor, options, false, call.reply)
}
