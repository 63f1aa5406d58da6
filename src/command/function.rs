//! The description of a function that a library registers. The description is stored and sent with
//! the library.

use serde::{Deserialize, Serialize};

/// The flags of scripts and functions, in the order of their bits. The first two have an effect.
pub const FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// A registered function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionInfo {
    /// The name, as it was registered. Calls ignore its case.
    pub name: String,
    /// The text that `FUNCTION LIST` shows.
    pub description: Option<Vec<u8>>,
    /// One bit for each of [`FLAGS`].
    pub flags: u8,
}

impl FunctionInfo {
    /// Returns whether the function has declared that it does not write.
    pub const fn is_read_only(&self) -> bool {
        self.flags & 1 != 0
    }

    /// Returns whether the function has declared that it may write when the memory is full.
    pub const fn allows_oom(&self) -> bool {
        self.flags & 2 != 0
    }

    /// Returns the names of the flags that are set.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> + Clone {
        let flags = self.flags;
        FLAGS.into_iter().zip(0..).filter(move |(_, bit)| flags >> bit & 1 != 0).map(|it| it.0)
    }
}
