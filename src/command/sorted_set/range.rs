//! Commands on ranges of sorted sets: by rank, by score and by member (lexicographically).

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::ops::Range;

use chickadee_base::resp::Proto;
use chickadee_base::types::{BlocksMut, Kind, OwnBlocks};

use crate::call::{Call, CommandResult};
use crate::collections::{Bound, SortedMut, SortedRef};
use crate::error::CommandError;
use crate::list;
use crate::number::parse_integer;
use crate::sorted_set::answer_pairs;
use crate::sorted_set::score::{score_bound, text_bound};
use crate::table::Id;

/// The maximum number of members to preallocate. A corrupt value may claim to have billions.
const RESERVED_MAX: usize = 1024;

/// The property by which members are selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RangeKind {
    Rank,
    Score,
    Member,
}

/// The two ends of a range.
#[derive(Clone, Copy, Debug)]
enum RangeEnds<'a> {
    Ranks(i64, i64),
    Bounds(Bound<'a>, Bound<'a>),
}

/// A range with its options.
#[derive(Clone, Copy, Debug)]
struct RangeQuery<'a> {
    ends: RangeEnds<'a>,
    reversed: bool,
    with_scores: bool,
    skipped: i64,
    max: i64,
}

impl<'a> RangeEnds<'a> {
    fn parse(by: RangeKind, lower: &'a [u8], upper: &'a [u8]) -> Result<Self, CommandError> {
        Ok(match by {
            RangeKind::Rank => Self::Ranks(parse_integer(lower)?, parse_integer(upper)?),
            RangeKind::Score => Self::Bounds(score_bound(lower, true)?, score_bound(upper, false)?),
            RangeKind::Member => Self::Bounds(text_bound(lower, true)?, text_bound(upper, false)?),
        })
    }

    /// Returns the positions of the members in the range. If `reversed`, ranks count from the end.
    fn positions(self, sorted: SortedRef<'_>, reversed: bool) -> Range<usize> {
        let length = sorted.len();
        match self {
            Self::Ranks(start, end) => {
                let range = list::range(start, end, length);
                if !reversed {
                    return range;
                }
                length.saturating_sub(range.end)..length.saturating_sub(range.start)
            }
            Self::Bounds(lower, upper) => {
                let start = sorted.position(lower);
                start..sorted.position(upper).max(start)
            }
        }
    }
}

impl<'a> RangeQuery<'a> {
    /// Parses the arguments after the key. The names of commands such as `ZREVRANGE` and
    /// `ZRANGEBYSCORE` imply the options that `ZRANGE` takes explicitly.
    fn parse(id: Id, arguments: &[&'a [u8]]) -> Result<Self, CommandError> {
        let [first, second, options @ ..] = arguments else { return Err(CommandError::Syntax) };
        let (mut by, mut reversed, is_new) = match id {
            Id::ZRange | Id::ZRangeStore => (RangeKind::Rank, false, true),
            Id::ZRevRange => (RangeKind::Rank, true, false),
            Id::ZRangeByScore => (RangeKind::Score, false, false),
            Id::ZRevRangeByScore => (RangeKind::Score, true, false),
            Id::ZRangeByLex => (RangeKind::Member, false, false),
            _ => (RangeKind::Member, true, false),
        };
        let mut with_scores = false;
        let mut limit = None;
        let mut rest = options;
        while let Some((option, tail)) = rest.split_first() {
            rest = tail;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"withscores", _) if id != Id::ZRangeStore => with_scores = true,
                (b"limit", [skipped, max, tail @ ..]) => {
                    limit = Some((parse_integer(skipped)?, parse_integer(max)?));
                    rest = tail;
                }
                (b"rev", _) if is_new => reversed = true,
                (b"bylex", _) if is_new => by = RangeKind::Member,
                (b"byscore", _) if is_new => by = RangeKind::Score,
                _ => return Err(CommandError::Syntax),
            }
        }
        // A count of -1 stands for no limit, so a range by rank ignores a `LIMIT` with that count
        // instead of refusing it.
        if by == RangeKind::Rank && limit.take().is_some_and(|(_, max)| max != -1) {
            return Err(CommandError::Refused(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == RangeKind::Member {
            return Err(CommandError::Refused(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        // A reversed range by score or by member names its upper bound first.
        let swapped = reversed && by != RangeKind::Rank;
        let (lower, upper) = if swapped { (second, first) } else { (first, second) };
        let (skipped, max) = limit.unwrap_or((0, -1));
        Ok(Self { ends: RangeEnds::parse(by, lower, upper)?, reversed, with_scores, skipped, max })
    }

    /// Returns the selected members, in reply order.
    fn choose<'s>(&self, sorted: SortedRef<'s>) -> Vec<(&'s [u8], f64)> {
        let range = self.ends.positions(sorted, self.reversed);
        let Ok(skipped) = usize::try_from(self.skipped) else { return Vec::new() };
        let count = range.len().saturating_sub(skipped);
        let count = usize::try_from(self.max).map_or(count, |max| max.min(count));
        let mut chosen = Vec::with_capacity(count.min(RESERVED_MAX));
        if count > 0 && self.reversed {
            chosen.extend(sorted.before(range.end.saturating_sub(skipped)).take(count));
        } else if count > 0 {
            chosen.extend(sorted.from(range.start.saturating_add(skipped)).take(count));
        }
        chosen
    }
}

/// `ZRANGE`, `ZREVRANGE`, and their `BYSCORE` and `BYLEX` variants, such as `ZRANGEBYSCORE`.
pub(crate) fn get(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], arguments) = call.first()?;
    let query = RangeQuery::parse(call.row.id, arguments)?;
    let members = query.choose(call.keyspace.sorted(key)?);
    let nested = query.with_scores && call.reply.proto() == Proto::Resp3;
    let parts = if query.with_scores && !nested { 2 } else { 1 };
    call.reply.array(members.len().saturating_mul(parts));
    if query.with_scores {
        answer_pairs(members.into_iter(), nested, call.reply);
    } else {
        for (member, _) in members {
            call.reply.bulk(member);
        }
    }
    Ok(())
}

/// Replaces the value of `target` with a sorted set of `members`, or removes the key if there are
/// none. Returns the number of members.
pub(crate) fn store<'m>(
    call: &mut Call<'_, '_>,
    target: &[u8],
    members: impl Iterator<Item = (&'m [u8], f64)>,
) -> Result<usize, CommandError> {
    let mut blocks = OwnBlocks::default();
    let mut sorted = SortedMut::new(&mut blocks, call.keyspace.seed());
    sorted.fill(members);
    let count = sorted.view().len();
    if count > 0 {
        call.keyspace.put(target, (Kind::Sorted, blocks.view()), None)?;
    } else if call.keyspace.peek(target).is_some() {
        call.keyspace.remove(target)?;
    }
    Ok(count)
}

pub(crate) fn get_store(call: &mut Call<'_, '_>) -> CommandResult {
    let ([target, source], arguments) = call.first()?;
    let query = RangeQuery::parse(call.row.id, arguments)?;
    let members = query.choose(call.keyspace.sorted(source)?);
    let members: Vec<(Vec<u8>, f64)> =
        members.into_iter().map(|(member, score)| (member.to_vec(), score)).collect();
    let members = members.iter().map(|(member, score)| (&**member, *score));
    let count = store(call, target, members)?;
    call.reply.count(count);
    Ok(())
}

/// ZCOUNT and ZLEXCOUNT.
pub(crate) fn count(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, lower, upper] = call.all()?;
    let by = if call.row.id == Id::ZCount { RangeKind::Score } else { RangeKind::Member };
    let ends = RangeEnds::parse(by, lower, upper)?;
    call.reply.count(ends.positions(call.keyspace.sorted(key)?, false).len());
    Ok(())
}

/// ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.
pub(crate) fn rem(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, lower, upper] = call.all()?;
    let by = match call.row.id {
        Id::ZRemRangeByRank => RangeKind::Rank,
        Id::ZRemRangeByScore => RangeKind::Score,
        _ => RangeKind::Member,
    };
    let ends = RangeEnds::parse(by, lower, upper)?;
    let sorted = call.keyspace.sorted(key)?;
    let range = ends.positions(sorted, false);
    if range.len() == sorted.len() && !range.is_empty() {
        call.keyspace.remove(key)?;
    } else if !range.is_empty() {
        call.keyspace.change_sorted(key, |sorted| sorted.remove_range(range.start, range.len()))?;
    }
    call.reply.count(range.len());
    Ok(())
}
