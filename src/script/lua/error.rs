//! The reasons why a script or a call does not complete.

use super::value::Value;

/// An error that unwinds the calls of a script.
#[derive(Clone, Debug)]
pub(crate) enum Error {
    /// A value raised by the script or by a function that it called. The script can catch it.
    Raised(Value),
    /// The script was stopped. It cannot catch this.
    Stopped(Stop),
    /// A coroutine yielded. This is not a failure.
    Yielded,
}

/// The reason why a script was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It exceeded its time limit.
    Time,
    /// Its values exceeded the memory limit.
    Memory,
    /// It was killed on request.
    Killed,
    /// The code that executes its Redis commands has interrupted this run, for example because a
    /// key is not locked yet. To get a result, the caller must run the script again from the
    /// beginning.
    Restart,
}

impl<T: Into<super::text::Text>> From<T> for Error {
    fn from(text: T) -> Self {
        Self::Raised(Value::Text(text.into()))
    }
}
