//! Conditions on the value of a string, and the commands that are built on them: `DELEX`,
//! `DELIFEQ` and `DIGEST`. `SET` takes the same conditions.

use xxhash_rust::xxh3::xxh3_64;

use crate::call::{Call, CommandResult};
use crate::error::CommandError;
use crate::keyspace::Value;

/// The number of hexadecimal digits in a digest. In this file, a *digest* is the XXH3 hash of one
/// string value, as `DIGEST` returns it.
const DIGEST_LEN: usize = 16;

/// The option that introduces a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operator {
    wants_equal: bool,
    /// Whether the operand is the digest of a value, and not the value.
    is_digest: bool,
}

impl Operator {
    /// Returns the operator for `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE`.
    pub(super) fn named(option: &[u8]) -> Option<Self> {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let wants_equal = is("IFEQ") || is("IFDEQ");
        let is_digest = is("IFDEQ") || is("IFDNE");
        (wants_equal || is_digest || is("IFNE")).then_some(Self { wants_equal, is_digest })
    }
}

/// A condition on the value of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Comparison<'a> {
    pub(super) operator: Operator,
    pub(super) operand: &'a [u8],
}

impl Comparison<'_> {
    /// Returns whether the condition holds. A missing value is unequal to every operand.
    pub(super) fn holds(self, value: Option<&[u8]>) -> Result<bool, CommandError> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.operator.is_digest => value == self.operand,
            Some(_) if self.operand.len() != DIGEST_LEN => {
                return Err(CommandError::Refused("ERR must be exactly 16 hexadecimal characters"));
            }
            Some(value) => digest_of(value).as_bytes().eq_ignore_ascii_case(self.operand),
        };
        Ok(is_equal == self.operator.wants_equal)
    }
}

fn digest_of(value: &[u8]) -> String {
    format!("{:0DIGEST_LEN$x}", xxh3_64(value))
}

pub(crate) fn digest(call: &mut Call<'_, '_>) -> CommandResult {
    let [key] = call.all()?;
    let digest = call.keyspace.string(key)?.map(|string| digest_of(string.value));
    call.reply.optional(digest.as_deref().map(str::as_bytes));
    Ok(())
}

pub(crate) fn del_ex(call: &mut Call<'_, '_>) -> CommandResult {
    let ([key], condition) = call.first()?;
    let is_met = match *condition {
        [] => true,
        [option, operand] => match call.keyspace.peek(key).map(|entry| entry.value) {
            None => false,
            Some(Value::Collection(..)) => {
                let text = "ERR Key should be of string type if conditions are specified";
                return Err(CommandError::Refused(text));
            }
            Some(Value::String(value)) => {
                let text = "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE";
                let operator = Operator::named(option).ok_or(CommandError::Refused(text))?;
                Comparison { operator, operand }.holds(Some(value))?
            }
        },
        _ => return Err(CommandError::WrongArity(call.row.name)),
    };
    delete_if(call, key, is_met)
}

pub(crate) fn del_if_eq(call: &mut Call<'_, '_>) -> CommandResult {
    let [key, expected] = call.all()?;
    let is_equal = call.keyspace.peek_string(key)?.is_some_and(|string| string.value == expected);
    delete_if(call, key, is_equal)
}

fn delete_if(call: &mut Call<'_, '_>, key: &[u8], is_met: bool) -> CommandResult {
    let is_deleted = is_met && call.keyspace.remove(key)?;
    call.reply.integer(i64::from(is_deleted));
    Ok(())
}
