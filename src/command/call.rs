//! One command as its function sees it.

use crate::command::error::CommandError;
use crate::command::keyspace::Keyspace;
use crate::command::table::spec::Row;
use crate::resp::Encoder;

/// What a command came to. It has replied, or it failed before it changed anything.
pub(crate) type Done = Result<(), CommandError>;

/// Arguments, as they lie in the request.
pub(crate) type Args<'c> = &'c [&'c [u8]];

/// What a command does at the slot of its keys.
pub(crate) type Function = fn(&mut Call<'_, '_>) -> Done;

/// A command that runs, with its keys' slot and the place for its reply.
pub struct Call<'c, 'e> {
    /// Its row of the table.
    pub row: &'c Row,
    /// Its name and arguments: of a subcommand both names.
    pub args: Args<'c>,
    /// The slot of its keys.
    pub keyspace: &'c mut dyn Keyspace,
    /// Where it replies.
    pub reply: &'c mut Encoder<'e>,
}

impl<'c> Call<'c, '_> {
    /// Ends a command whose answer did not fit: nothing is changed then.
    pub(super) const fn answered(&self) -> Done {
        if self.reply.is_over() { Err(CommandError::ReplyTooLong) } else { Ok(()) }
    }

    /// All arguments behind the name.
    ///
    /// # Errors
    /// There are more, or fewer.
    pub fn all<const N: usize>(&self) -> Result<[&'c [u8]; N], CommandError> {
        let args = self.args.get(1..).and_then(|args| args.try_into().ok());
        args.ok_or(CommandError::WrongArity(self.row.name))
    }

    /// The first arguments behind the name, and the rest.
    ///
    /// # Errors
    /// There are fewer.
    pub fn first<const N: usize>(&self) -> Result<([&'c [u8]; N], Args<'c>), CommandError> {
        let args = self.args.get(1..).and_then(<[_]>::split_first_chunk);
        let (first, rest) = args.ok_or(CommandError::WrongArity(self.row.name))?;
        Ok((*first, rest))
    }
}
