//! Why a script, or a part of it, came to no end.

use super::value::Value;

/// An error on its way through the calls of a script.
#[derive(Clone, Debug)]
pub(crate) enum Error {
    /// The script, or a function that it called, raised this. The script can catch it.
    Raised(Value),
    /// The script was stopped. It cannot catch that.
    Stopped(Stop),
    /// A coroutine is left for a while; no error.
    Yielded,
}

/// Why a script was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It took too long.
    Time,
    /// Its values took more memory than they may.
    Memory,
    /// Somebody asked for it.
    Killed,
    /// It would have to begin anew.
    Again,
}

impl<T: Into<super::text::Text>> From<T> for Error {
    fn from(text: T) -> Self {
        Self::Raised(Value::Text(text.into()))
    }
}
