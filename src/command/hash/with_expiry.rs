//! Commands that read or write fields and change their lifetime in one step: `HGETDEL`, `HGETEX`
//! and `HSETEX`.

use std::collections::BTreeSet;

use chickadee_base::types::WallMillis;

use crate::call::{Args, Call, CommandResult};
use crate::error::CommandError;
use crate::expiry::Expiry;
use crate::hash::field_expiry::{self, NO_POSITIVE_COUNT};
use crate::number::parse_integer;
use crate::table::Id;

const fn refused<T>(text: &'static str) -> Result<T, CommandError> {
    Err(CommandError::Refused(text))
}

/// What a command does to the expiry of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifetime {
    Keep,
    Persist,
    Until(WallMillis),
    /// The fields are deleted.
    Over,
}

/// The options of `HGETEX` and `HSETEX`, which may come in any order.
#[derive(Default)]
struct Options<'a> {
    lifetime: Option<Lifetime>,
    /// `FXX` or `FNX`: `true` if all fields must exist, `false` if none may exist.
    must_exist: Option<bool>,
    /// The fields. For `HSETEX`, each is followed by its value.
    fields: Args<'a>,
}

impl<'a> Options<'a> {
    fn parse(call: &Call<'a, '_>) -> Result<Self, CommandError> {
        let ([_key], mut rest) = call.first()?;
        let sets = call.row.id == Id::HSetEx;
        let (word, lifetime) =
            if sets { ("KEEPTTL", Lifetime::Keep) } else { ("PERSIST", Lifetime::Persist) };
        let mut options = Self::default();
        while let Some((option, tail)) = rest.split_first() {
            rest = tail;
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            let unit = Expiry::named(option);
            if is("FIELDS") {
                rest = options.take_fields(rest, if sets { 2 } else { 1 })?;
            } else if (unit.is_some() || is(word)) && options.lifetime.is_some() {
                let text = "ERR Only one of EX, PX, EXAT, PXAT or";
                let text = format!("{text} {word} arguments can be specified");
                return Err(CommandError::Quoting(text.into_bytes()));
            } else if is(word) {
                options.lifetime = Some(lifetime);
            } else if let Some(unit) = unit {
                let Some((time, tail)) = rest.split_first() else {
                    return refused("ERR missing expire time");
                };
                rest = tail;
                let at = field_expiry::parse_time(call, unit, time)?;
                let is_over = at <= call.keyspace.now();
                options.lifetime = Some(if is_over { Lifetime::Over } else { Lifetime::Until(at) });
            } else if sets && (is("FXX") || is("FNX")) {
                if options.must_exist.replace(is("FXX")).is_some() {
                    return refused("ERR Only one of FXX or FNX arguments can be specified");
                }
            } else {
                return Err(CommandError::Quoting([b"ERR unknown argument: ", *option].concat()));
            }
        }
        if options.fields.is_empty() {
            return refused("ERR missing FIELDS argument");
        }
        Ok(options)
    }

    /// Takes `numfields` and that many fields, each of which consists of `width` arguments. Returns
    /// the remaining arguments.
    fn take_fields(&mut self, args: Args<'a>, width: usize) -> Result<Args<'a>, CommandError> {
        const TOO_FEW: CommandError = CommandError::Refused("ERR wrong number of arguments");
        if !self.fields.is_empty() {
            return refused("ERR FIELDS keyword specified multiple times");
        }
        let (count, rest) = args.split_first().filter(|_| args.len() > 1).ok_or(TOO_FEW)?;
        let count = parse_integer(count).ok().filter(|it| (1..=i64::from(i32::MAX)).contains(it));
        let Some(count) = count.and_then(|count| usize::try_from(count).ok()) else {
            return refused("ERR invalid number of fields");
        };
        let (fields, rest) = rest.split_at_checked(count.saturating_mul(width)).ok_or(TOO_FEW)?;
        self.fields = fields;
        Ok(rest)
    }
}

pub(crate) fn get_del(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], rest) = call.first()?;
    require_hash(call, key)?;
    let fields = field_expiry::fields(rest, NO_POSITIVE_COUNT)?;
    get_and_change(call, key, fields, Lifetime::Over)
}

pub(crate) fn get_ex(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], _) = call.first()?;
    require_hash(call, key)?;
    let options = Options::parse(call)?;
    get_and_change(call, key, options.fields, options.lifetime.unwrap_or(Lifetime::Keep))
}

/// Fails if the key has a value that is not a hash. The check does not count as an access to the
/// key, nor as a hit or a miss.
fn require_hash(call: &mut Call<'_, '_>, key: &[u8]) -> CommandResult {
    let is_other = call.keyspace.peek(key).is_some_and(|entry| entry.value.kind() != "hash");
    if is_other { Err(CommandError::WrongType) } else { Ok(()) }
}

/// Replies with the values of fields, and then changes the lifetime of those that exist.
fn get_and_change(
    call: &mut Call<'_, '_>,
    key: &[u8],
    fields: Args<'_>,
    lifetime: Lifetime,
) -> CommandResult {
    let hash = call.keyspace.hash(key)?;
    let mut changed = BTreeSet::new();
    call.reply.array(fields.len());
    for field in fields {
        let is_deleted = lifetime == Lifetime::Over && changed.contains(field);
        let value = hash.get(field).filter(|_| !is_deleted);
        call.reply.optional(value);
        let changes = match lifetime {
            Lifetime::Keep => false,
            Lifetime::Persist => hash.ends_at(field).flatten().is_some(),
            Lifetime::Until(_) | Lifetime::Over => value.is_some(),
        };
        if changes {
            changed.insert(*field);
        }
    }
    call.ensure_reply_fits()?;
    if changed.is_empty() { Ok(()) } else { change_lifetime(call, key, &changed, lifetime) }
}

/// Changes the lifetime of existing fields, and sends the keyspace notification of the equivalent
/// `HPERSIST`, `HEXPIRE` or `HDEL`.
fn change_lifetime(
    call: &mut Call<'_, '_>,
    key: &[u8],
    fields: &BTreeSet<&[u8]>,
    lifetime: Lifetime,
) -> CommandResult {
    let (command, ends_at) = match lifetime {
        Lifetime::Keep => return Ok(()),
        Lifetime::Persist => (Id::HPersist, None),
        Lifetime::Until(at) => (Id::HExpire, Some(at)),
        Lifetime::Over => (Id::HDel, None),
    };
    call.keyspace.begins(command);
    call.keyspace.change_hash(key, |hash| {
        for field in fields {
            if lifetime == Lifetime::Over {
                hash.remove(field);
            } else {
                hash.set_end(field, ends_at);
            }
        }
    })?;
    if let Some(at) = ends_at {
        call.keyspace.ends_in_part(key, at);
    }
    Ok(())
}

pub(crate) fn set_ex(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], _) = call.first()?;
    let options = Options::parse(call)?;
    let pairs = options.fields.as_chunks::<2>().0;
    if let Some(must_exist) = options.must_exist {
        let hash = call.keyspace.hash(key)?;
        if pairs.iter().any(|[field, _]| hash.get(field).is_some() != must_exist) {
            call.reply.integer(0);
            return Ok(());
        }
    }
    let lifetime = options.lifetime.unwrap_or(Lifetime::Persist);
    call.keyspace.change_hash(key, |hash| {
        for [field, value] in pairs {
            match lifetime {
                Lifetime::Keep => hash.edit(field, value),
                Lifetime::Until(at) => hash.write(field, value, Some(at)),
                Lifetime::Persist | Lifetime::Over => hash.put(field, value),
            };
        }
    })?;
    match lifetime {
        Lifetime::Keep | Lifetime::Persist => {}
        Lifetime::Until(at) => {
            call.keyspace.ends_in_part(key, at);
            call.also_notify(Id::HExpire, key);
        }
        Lifetime::Over => {
            let fields = pairs.iter().map(|[field, _]| *field).collect();
            change_lifetime(call, key, &fields, lifetime)?;
        }
    }
    call.reply.integer(1);
    Ok(())
}
