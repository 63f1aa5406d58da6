//! Union, intersection and difference of sorted sets.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::BTreeMap;

use crate::collections::{SetRef, SortedRef};
use crate::command::call::{Args, Call, CommandResult};
use crate::command::error::CommandError;
use crate::command::keyspace::Value;
use crate::command::number::{counted_keys, parse_integer, refuse_repeats};
use crate::command::set::limit_of;
use crate::command::sorted_set::answer_pairs;
use crate::command::sorted_set::range::store;
use crate::command::sorted_set::score::parse_score;
use crate::command::table::Id;
use crate::resp::Proto;
use crate::types::Kind;

/// The operation that combines several sorted sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetOperation {
    Inter,
    Union,
    Diff,
}

/// The `AGGREGATE` option: the function that combines the scores of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

/// The parsed keys and options.
struct CombineQuery<'a> {
    keys: Args<'a>,
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
}

impl SetOperation {
    const fn of(id: Id) -> Self {
        match id {
            Id::ZUnion | Id::ZUnionStore => Self::Union,
            Id::ZDiff | Id::ZDiffStore => Self::Diff,
            _ => Self::Inter,
        }
    }
}

impl Aggregate {
    fn join(self, one: f64, other: f64) -> f64 {
        let joined = match self {
            Self::Sum => one + other,
            Self::Min => one.min(other),
            Self::Max => one.max(other),
        };
        // The sum of opposite infinities is NaN, which counts as 0.
        if joined.is_nan() { 0.0 } else { joined }
    }
}

/// Splits `numkeys key... rest...` into the keys and the rest.
fn input_keys(id: Id, args: Args<'_>) -> Result<(Args<'_>, Args<'_>), CommandError> {
    if args.first().map(|count| parse_integer(count)).transpose()?.is_some_and(|count| count < 1) {
        let text = format!("ERR at least 1 input key is needed for '{}' command", id.row().name);
        return Err(CommandError::Quoting(text.into_bytes()));
    }
    counted_keys(args)
}

impl<'a> CombineQuery<'a> {
    fn parse(id: Id, args: Args<'a>) -> Result<Self, CommandError> {
        let (keys, mut rest) = input_keys(id, args)?;
        refuse_repeats(keys)?;
        let weights = vec![1.0; keys.len()];
        let aggregate = Aggregate::Sum;
        let mut query = Self { keys, weights, aggregate, with_scores: false };
        let stores = matches!(id, Id::ZUnionStore | Id::ZInterStore | Id::ZDiffStore);
        let joins = SetOperation::of(id) != SetOperation::Diff;
        while let Some((option, tail)) = rest.split_first() {
            rest = tail;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"weights", _) if joins && rest.len() >= keys.len() => {
                    let (given, tail) = rest.split_at(keys.len());
                    let weights = given.iter().map(|weight| parse_score(weight));
                    query.weights = weights
                        .collect::<Result<_, _>>()
                        .map_err(|_| CommandError::Refused("ERR weight value is not a float"))?;
                    rest = tail;
                }
                (b"aggregate", [name, tail @ ..]) if joins => {
                    query.aggregate = match name.to_ascii_lowercase().as_slice() {
                        b"sum" => Aggregate::Sum,
                        b"min" => Aggregate::Min,
                        b"max" => Aggregate::Max,
                        _ => return Err(CommandError::Syntax),
                    };
                    rest = tail;
                }
                (b"withscores", _) if !stores => query.with_scores = true,
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(query)
    }
}

/// Returns the members and scores at a key. The members of a plain set have the score 1.
fn scored(call: &mut Call<'_, '_>, key: &[u8]) -> Result<BTreeMap<Vec<u8>, f64>, CommandError> {
    let seed = call.keyspace.seed();
    match call.keyspace.get(key).map(|entry| entry.value) {
        None => Ok(BTreeMap::new()),
        Some(Value::Collection(Kind::Sorted, blocks)) => {
            let members = SortedRef::new(blocks, seed).from(0);
            Ok(members.map(|(member, score)| (member.to_vec(), score)).collect())
        }
        Some(Value::Collection(Kind::Set, blocks)) => {
            let members = SetRef::new(blocks, seed);
            Ok(members.iter().map(|member| (member.to_vec(), 1.0)).collect())
        }
        Some(_) => Err(CommandError::WrongType),
    }
}

/// Returns the combined members, ordered by score.
fn combined(
    call: &mut Call<'_, '_>,
    query: &CombineQuery<'_>,
    operation: SetOperation,
) -> Result<Vec<(Vec<u8>, f64)>, CommandError> {
    let mut all = BTreeMap::<Vec<u8>, f64>::new();
    let aggregate = query.aggregate;
    for (at, (key, weight)) in query.keys.iter().zip(&query.weights).enumerate() {
        let mut members = scored(call, key)?;
        let weighted =
            |score: f64| if score == 0.0 || *weight == 0.0 { 0.0 } else { score * weight };
        if operation != SetOperation::Diff {
            for score in members.values_mut() {
                *score = weighted(*score);
            }
        }
        match operation {
            _ if at == 0 => all = members,
            SetOperation::Diff => all.retain(|member, _| !members.contains_key(member)),
            SetOperation::Inter => all.retain(|member, score| {
                let other = members.get(member);
                other.inspect(|other| *score = aggregate.join(*score, **other)).is_some()
            }),
            SetOperation::Union => {
                for (member, score) in members {
                    let joined = all.get(&member).map_or(score, |old| aggregate.join(*old, score));
                    all.insert(member, joined);
                }
            }
        }
    }
    let mut all: Vec<(Vec<u8>, f64)> = all.into_iter().collect();
    all.sort_by(|(_, one), (_, other)| one.total_cmp(other));
    Ok(all)
}

/// ZUNION, ZINTER and ZDIFF.
pub(in crate::command) fn combine(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    let query = CombineQuery::parse(call.row.id, args)?;
    let members = combined(call, &query, SetOperation::of(call.row.id))?;
    let nested = query.with_scores && call.reply.proto() == Proto::Resp3;
    let parts = if query.with_scores && !nested { 2 } else { 1 };
    call.reply.array(members.len().saturating_mul(parts));
    if query.with_scores {
        let members = members.iter().map(|(member, score)| (&**member, *score));
        answer_pairs(members, nested, call.reply);
    } else {
        for (member, _) in &members {
            call.reply.bulk(member);
        }
    }
    Ok(())
}

/// Runs `ZUNIONSTORE`, `ZINTERSTORE` and `ZDIFFSTORE`.
pub(in crate::command) fn combine_store(call: &mut Call<'_, '_>) -> CommandResult {
    let ([target], args) = call.first()?;
    let query = CombineQuery::parse(call.row.id, args)?;
    let members = combined(call, &query, SetOperation::of(call.row.id))?;
    let members = members.iter().map(|(member, score)| (&**member, *score));
    let count = store(call, target, members)?;
    call.reply.count(count);
    Ok(())
}

pub(in crate::command) fn inter_card(call: &mut Call<'_, '_>) -> CommandResult {
    let ([], args) = call.first()?;
    let (keys, options) = input_keys(call.row.id, args)?;
    let limit = limit_of(options)?;
    refuse_repeats(keys)?;
    let weights = vec![1.0; keys.len()];
    let query = CombineQuery { keys, weights, aggregate: Aggregate::Sum, with_scores: false };
    let count = combined(call, &query, SetOperation::Inter)?.len();
    call.reply.count(if limit == 0 { count } else { count.min(limit) });
    Ok(())
}
