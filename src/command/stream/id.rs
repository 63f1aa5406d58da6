//! The text form of entry ids.

use crate::collections::EntryId;
use crate::error::CommandError;

const NO_ID: CommandError =
    CommandError::Refused("ERR Invalid stream ID specified as stream command argument");

pub(super) fn parse_number(text: &[u8]) -> Result<u64, CommandError> {
    let text = str::from_utf8(text).ok().filter(|text| !text.starts_with('+'));
    text.and_then(|text| text.parse().ok()).ok_or(NO_ID)
}

/// Parses an id. `number` is the sequence number for an id that has only a time.
pub(crate) fn parse_id(text: &[u8], number: u64) -> Result<EntryId, CommandError> {
    match text.iter().position(|byte| *byte == b'-') {
        Some(at) => {
            let (millis, rest) = text.split_at_checked(at).ok_or(NO_ID)?;
            let number = parse_number(rest.get(1..).unwrap_or_default())?;
            Ok(EntryId { millis: parse_number(millis)?, number })
        }
        None => Ok(EntryId { millis: parse_number(text)?, number }),
    }
}

/// Parses a bound of a range. A leading `(` makes it exclusive.
pub(super) fn parse_end(text: &[u8], is_lower: bool) -> Result<EntryId, CommandError> {
    let number = if is_lower { 0 } else { u64::MAX };
    match text {
        b"-" => Ok(EntryId::default()),
        b"+" => Ok(EntryId::LAST),
        [b'(', text @ ..] => {
            let id = parse_id(text, number)?;
            let (beside, error) = if is_lower {
                (id.next(), "ERR invalid start ID for the interval")
            } else {
                (id.previous(), "ERR invalid end ID for the interval")
            };
            beside.ok_or(CommandError::Refused(error))
        }
        _ => parse_id(text, number),
    }
}

pub(super) fn text_of(id: EntryId) -> String {
    [itoa::Buffer::new().format(id.millis), "-", itoa::Buffer::new().format(id.number)].concat()
}
