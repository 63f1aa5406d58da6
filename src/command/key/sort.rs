//! `SORT` and `SORT_RO`.
//!
//! The patterns of `BY` and `GET` can name keys of any slot. They are refused, as in a Redis
//! Cluster, unless the command runs on a `Keyspace` that gives access to all slots.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use chickadee_base::types::{BlocksMut, Kind, OwnBlocks};

use crate::call::{Args, Call, CommandResult};
use crate::collections::{HashRef, ListMut, ListRef, SetRef, SortedRef};
use crate::error::CommandError;
use crate::keyspace::{Keyspace, Value};
use crate::limits::SLOT_REPLY_MAX;
use crate::number::parse_integer;
use crate::sorted_set::score::parse_score;
use crate::table::Id;

const NOT_A_NUMBER: CommandError =
    CommandError::Refused("ERR One or more scores can't be converted into double");
const BY_DENIED: CommandError =
    CommandError::Refused("ERR BY option of SORT denied in cluster mode.");
const GET_DENIED: CommandError =
    CommandError::Refused("ERR GET option of SORT denied in cluster mode.");

/// The pattern of `GET` that stands for the element itself.
const ITSELF: &[u8] = b"#";

/// The options of `SORT`.
#[derive(Default)]
struct SortOptions<'a> {
    descends: bool,
    by_text: bool,
    /// Whether sorting is skipped, because the pattern of `BY` has no `*`.
    keeps_order: bool,
    /// The pattern of the keys that hold the weights.
    weights: Option<&'a [u8]>,
    limit: Option<(i64, i64)>,
    /// The patterns of `GET`.
    columns: Vec<&'a [u8]>,
    target: Option<&'a [u8]>,
}

impl<'a> SortOptions<'a> {
    fn parse(id: Id, options: Args<'a>, spans_slots: bool) -> Result<Self, CommandError> {
        let mut parsed = Self::default();
        let mut rest = options;
        while let Some((option, tail)) = rest.split_first() {
            rest = tail;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"asc", _) => parsed.descends = false,
                (b"desc", _) => parsed.descends = true,
                (b"alpha", _) => parsed.by_text = true,
                (b"limit", [start, count, tail @ ..]) => {
                    parsed.limit = Some((parse_integer(start)?, parse_integer(count)?));
                    rest = tail;
                }
                (b"store", [target, tail @ ..]) if id == Id::Sort => {
                    parsed.target = Some(target);
                    rest = tail;
                }
                (b"by", [pattern, tail @ ..]) => {
                    if !pattern.contains(&b'*') {
                        parsed.keeps_order = true;
                    } else if spans_slots {
                        parsed.weights = Some(pattern);
                    } else {
                        return Err(BY_DENIED);
                    }
                    rest = tail;
                }
                (b"get", [pattern, tail @ ..]) => {
                    if *pattern != ITSELF && !spans_slots {
                        return Err(GET_DENIED);
                    }
                    parsed.columns.push(pattern);
                    rest = tail;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(parsed)
    }

    /// Returns the start and the count that `LIMIT` selects from `length` elements.
    fn part(&self, length: usize) -> (usize, usize) {
        let (start, count) = self.limit.unwrap_or((0, -1));
        let start = usize::try_from(start).unwrap_or(0).min(length);
        let left = length.saturating_sub(start);
        (start, usize::try_from(count).map_or(left, |count| count.min(left)))
    }

    fn sort(
        &self,
        keyspace: &mut dyn Keyspace,
        elements: &mut Vec<Vec<u8>>,
    ) -> Result<(), CommandError> {
        if !self.by_text {
            let weigh = |element: Vec<u8>| {
                let weight = match self.weights {
                    Some(pattern) => {
                        look_up(keyspace, pattern, &element).map_or(Ok(0.0), |it| weight_of(&it))
                    }
                    None => weight_of(&element),
                };
                Ok((weight?, element))
            };
            let weighed = std::mem::take(elements).into_iter().map(weigh);
            let mut weighed = weighed.collect::<Result<Vec<(f64, Vec<u8>)>, CommandError>>()?;
            weighed
                .sort_by(|one, other| one.0.total_cmp(&other.0).then_with(|| one.1.cmp(&other.1)));
            elements.extend(weighed.into_iter().map(|(_, element)| element));
        } else if let Some(pattern) = self.weights {
            elements.sort_by_cached_key(|element| look_up(keyspace, pattern, element));
        } else {
            elements.sort_unstable();
        }
        if self.descends {
            elements.reverse();
        }
        Ok(())
    }
}

fn weight_of(text: &[u8]) -> Result<f64, CommandError> {
    // Adding 0 makes -0 equal to 0.
    Ok(parse_score(text).map_err(|_| NOT_A_NUMBER)? + 0.0)
}

/// Returns whether a request has a pattern that names other keys.
pub(crate) fn has_patterns(id: Id, args: &[&[u8]]) -> bool {
    let parsed = SortOptions::parse(id, args.get(2..).unwrap_or_default(), false);
    matches!(parsed, Err(error) if error == BY_DENIED || error == GET_DENIED)
}

/// Returns the string that a pattern names for an element. The element replaces the first `*`. A
/// later `->` introduces the field of a hash.
fn look_up(keyspace: &mut dyn Keyspace, pattern: &[u8], element: &[u8]) -> Option<Vec<u8>> {
    if pattern == ITSELF {
        return Some(element.to_vec());
    }
    let (prefix, rest) = pattern.split_at(pattern.iter().position(|byte| *byte == b'*')?);
    let rest = rest.get(1..)?;
    let arrow = rest.windows(2).position(|pair| pair == b"->").map(|at| rest.split_at(at));
    let (suffix, field) = match arrow {
        Some((suffix, [_, _, field @ ..])) if !field.is_empty() => (suffix, Some(field)),
        _ => (rest, None),
    };
    let seed = keyspace.seed();
    let now = keyspace.now();
    match (keyspace.get(&[prefix, element, suffix].concat())?.value, field) {
        (Value::String(value), None) => Some(value.to_vec()),
        (Value::Collection(Kind::Hash, blocks), Some(field)) => {
            HashRef::new(blocks, seed, now).get(field).map(<[u8]>::to_vec)
        }
        _ => None,
    }
}

/// Returns the elements of the list, set or sorted set at `key`, in their stored order. If sorting
/// is skipped, `DESC` reverses a list or a sorted set, and for a set `options` is changed to sort
/// it as text.
fn read_elements(
    keyspace: &mut dyn Keyspace,
    key: &[u8],
    options: &mut SortOptions<'_>,
) -> Result<Vec<Vec<u8>>, CommandError> {
    let seed = keyspace.seed();
    let elements = match keyspace.get(key).map(|entry| entry.value) {
        None => Vec::new(),
        Some(Value::Collection(Kind::List, blocks)) => {
            let mut elements: Vec<_> = ListRef::new(blocks).from(0).map(<[u8]>::to_vec).collect();
            if options.keeps_order && options.descends {
                elements.reverse();
            }
            elements
        }
        Some(Value::Collection(Kind::Set, blocks)) => {
            if options.keeps_order {
                // A set has no order of its own. Sort it anyway, as Redis does in a script or for
                // `STORE`.
                (options.keeps_order, options.by_text, options.weights) = (false, true, None);
            }
            SetRef::new(blocks, seed).iter().map(<[u8]>::to_vec).collect()
        }
        Some(Value::Collection(Kind::Sorted, blocks)) => {
            let members = SortedRef::new(blocks, seed).from(0);
            let mut members: Vec<_> = members.map(|(member, _)| member.to_vec()).collect();
            if options.keeps_order && options.descends {
                members.reverse();
            }
            members
        }
        Some(_) => return Err(CommandError::WrongType),
    };
    Ok(elements)
}

pub(crate) fn sort(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let mut options = SortOptions::parse(call.row.id, options, call.keyspace.spans_slots())?;
    let mut elements = read_elements(call.keyspace, key, &mut options)?;
    if !options.keeps_order {
        options.sort(call.keyspace, &mut elements)?;
    }
    let (start, count) = options.part(elements.len());
    let columns = if options.columns.is_empty() { &[ITSELF][..] } else { &options.columns };
    let wanted = elements.iter().skip(start).take(count);
    let cells = wanted.flat_map(|element| columns.iter().map(move |pattern| (pattern, element)));
    let Some(target) = options.target else {
        call.reply.array(count.saturating_mul(columns.len()));
        for (pattern, element) in cells {
            if call.reply.is_over() {
                break;
            }
            call.reply.optional(look_up(call.keyspace, pattern, element).as_deref());
        }
        return Ok(());
    };
    let mut blocks = OwnBlocks::default();
    let mut bytes = 0_usize;
    let mut list = ListMut::new(&mut blocks);
    for (pattern, element) in cells {
        let value = look_up(call.keyspace, pattern, element).unwrap_or_default();
        // Patterns can name the same long value for every element, so bound the total size.
        bytes = bytes.saturating_add(value.len()).saturating_add(1);
        if !options.columns.is_empty() && bytes > SLOT_REPLY_MAX {
            return Err(CommandError::Refused("ERR the result of SORT is too large to store"));
        }
        list.push_back(&value);
    }
    let length = list.view().len();
    if length > 0 {
        call.keyspace.put(target, (Kind::List, blocks.view()), None)?;
    } else if call.keyspace.peek(target).is_some() {
        call.keyspace.remove(target)?;
    }
    call.reply.count(length);
    Ok(())
}
