//! Commands on hashes. `field_expiry` has the `HEXPIRE` family, and `with_expiry` has `HGETDEL`,
//! `HGETEX` and `HSETEX`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

pub(super) mod field_expiry;
pub(super) mod with_expiry;

use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::items::{self, RandomSelection};
use crate::number::{parse_cursor, parse_integer};
use crate::string::float::Number;
use crate::table::Id;

const NOT_AN_INTEGER: CommandError = CommandError::Refused("ERR hash value is not an integer");
const NOT_A_FLOAT: CommandError = CommandError::Refused("ERR hash value is not a float");

/// HSET and HMSET.
pub(super) fn set(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], pairs) = call.first()?;
    let (pairs, []) = pairs.as_chunks::<2>() else {
        return Err(CommandError::WrongArity(call.row.name));
    };
    let new = call.keyspace.change_hash(key, |hash| {
        pairs.iter().filter(|[field, value]| hash.put(field, value)).count()
    })?;
    if call.row.id == Id::HMSet {
        call.reply.ok();
    } else {
        call.reply.count(new);
    }
    Ok(())
}

pub(super) fn set_nx(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, field, value] = call.all()?;
    let is_new = call.keyspace.change_hash(key, |hash| {
        let is_new = hash.view().get(field).is_none();
        is_new && hash.put(field, value)
    })?;
    call.reply.integer(i64::from(is_new));
    Ok(())
}

pub(super) fn get(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, field] = call.all()?;
    call.reply.optional(call.keyspace.hash(key)?.get(field));
    Ok(())
}

pub(super) fn mget(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], fields) = call.first()?;
    let hash = call.keyspace.hash(key)?;
    call.reply.array(fields.len());
    for field in fields {
        call.reply.optional(hash.get(field));
    }
    Ok(())
}

pub(super) fn get_all(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let hash = call.keyspace.hash(key)?;
    call.reply.map(hash.len());
    for (field, value) in hash.iter() {
        call.reply.bulk(field);
        call.reply.bulk(value);
    }
    Ok(())
}

pub(super) fn keys(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let hash = call.keyspace.hash(key)?;
    call.reply.array(hash.len());
    hash.iter().for_each(|(field, _)| call.reply.bulk(field));
    Ok(())
}

pub(super) fn values(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let hash = call.keyspace.hash(key)?;
    call.reply.array(hash.len());
    hash.iter().for_each(|(_, value)| call.reply.bulk(value));
    Ok(())
}

pub(super) fn del(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], fields) = call.first()?;
    let deleted = call
        .keyspace
        .change_hash(key, |hash| fields.iter().filter(|field| hash.remove(field)).count())?;
    call.reply.count(deleted);
    Ok(())
}

pub(super) fn len(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    call.reply.count(call.keyspace.hash(key)?.len());
    Ok(())
}

pub(super) fn str_len(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, field] = call.all()?;
    call.reply.count(call.keyspace.hash(key)?.get(field).map_or(0, <[u8]>::len));
    Ok(())
}

pub(super) fn exists(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, field] = call.all()?;
    call.reply.integer(i64::from(call.keyspace.hash(key)?.get(field).is_some()));
    Ok(())
}

pub(super) fn incr_by(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, field, by] = call.all()?;
    let by = parse_integer(by)?;
    let old = match call.keyspace.hash(key)?.get(field) {
        Some(value) => parse_integer(value).map_err(|_| NOT_AN_INTEGER)?,
        None => 0,
    };
    let value = old.checked_add(by).ok_or(CommandError::Overflow)?;
    let text = itoa::Buffer::new().format(value).to_owned();
    call.keyspace.change_hash(key, |hash| hash.edit(field, text.as_bytes()))?;
    call.reply.integer(value);
    Ok(())
}

pub(super) fn incr_by_float(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, field, by] = call.all()?;
    let by = Number::parse(by)?;
    if by == Number::Infinite {
        return Err(CommandError::Refused("ERR value is NaN or Infinity"));
    }
    let old = match call.keyspace.hash(key)?.get(field) {
        Some(value) => Number::parse(value).map_err(|_| NOT_A_FLOAT)?,
        None => Number::parse(b"0")?,
    };
    let text = old.plus(by)?.to_text();
    call.keyspace.change_hash(key, |hash| hash.edit(field, text.as_bytes()))?;
    call.reply.bulk(text);
    Ok(())
}

pub(super) fn rand_field(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], options) = call.first()?;
    let selection = RandomSelection::parse(options, Some("WITHVALUES"))?;
    let random = call.keyspace.random();
    selection.reply(call.keyspace.hash(key)?, random, call.reply)
}

pub(super) fn scan(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key, cursor], options) = call.first()?;
    let cursor = parse_cursor(cursor)?;
    items::scan(call.keyspace.hash(key)?, cursor, options, true, call.reply)
}
