//! The arguments and the reply of `DELMATCH cursor pattern [DRYRUN]`, which deletes by pattern.
//!
//! Each call is one step of bounded duration. The cursor is that of `SCAN`.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use chickadee_base::resp::Encoder;

use crate::error::CommandError;
use crate::glob;
use crate::number::parse_cursor;

/// The arguments of `DELMATCH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeleteMatch<'a> {
    /// The position at which to continue.
    pub cursor: u64,
    /// The pattern of the keys to delete.
    pub pattern: &'a [u8],
    /// Whether the keys are only counted.
    pub is_dry_run: bool,
}

impl<'a> DeleteMatch<'a> {
    /// Parses a request, including the command's name.
    pub fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        let [_, cursor, pattern, options @ ..] = args else { return Err(CommandError::Syntax) };
        let is_dry_run = match options {
            [] => false,
            [option] if option.eq_ignore_ascii_case(b"DRYRUN") => true,
            _ => return Err(CommandError::Syntax),
        };
        glob::check_length(&[pattern])?;
        Ok(Self { cursor: parse_cursor(cursor)?, pattern, is_dry_run })
    }
}

/// The result of one `DELMATCH` call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletionStep {
    /// The cursor for the next call, or 0 at the end.
    pub cursor: u64,
    /// The number of keys that were deleted or, in a dry run, found.
    pub keys: u64,
    /// Whether a deletion had an unknown outcome. Its keys are not counted, and may come back if
    /// their primary fails.
    pub is_uncertain: bool,
    /// The number of slots before the cursor, as a measure of progress.
    pub slots_done: u16,
}

impl DeletionStep {
    /// Writes the reply: an array of the four fields.
    pub fn encode(&self, reply: &mut Encoder<'_>) {
        reply.array(4);
        reply.bulk(itoa::Buffer::new().format(self.cursor));
        reply.integer(i64::try_from(self.keys).unwrap_or(i64::MAX));
        reply.integer(i64::from(self.is_uncertain));
        reply.integer(i64::from(self.slots_done));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PATTERN_MAX;

    fn parsed(text: &str) -> Result<DeleteMatch<'_>, CommandError> {
        DeleteMatch::parse(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_are_read() {
        let command = DeleteMatch { cursor: 7, pattern: b"a*", is_dry_run: true };
        assert_eq!(parsed("delmatch 7 a* dryrun"), Ok(command));
        assert_eq!(parsed("delmatch 7 a*"), Ok(DeleteMatch { is_dry_run: false, ..command }));
    }

    /// A misspelt `DRYRUN` must not delete anything.
    #[test]
    fn invalid_arguments_are_refused() {
        assert_eq!(parsed("delmatch 0 a* dry-run"), Err(CommandError::Syntax));
        assert_eq!(parsed("delmatch a* 0").unwrap_err().to_string(), "ERR invalid cursor");
        let long = format!("delmatch 0 {}", "a".repeat(PATTERN_MAX + 1));
        assert_eq!(parsed(&long), Err(CommandError::PatternTooLong));
    }
}
