//! A request at the admin port that would tell of keys, and its refusal.

use std::net::SocketAddr;

use super::key::Db;

/// The keys that an answer tells of.
#[derive(Clone, Copy, Debug)]
pub enum KeyScope<'a> {
    /// The nodes of the key with this name, in any database.
    Location(&'a [u8]),
    /// The existence, size and expiry of one key.
    Key(Db, &'a [u8]),
    /// All keys of all databases.
    All,
}

/// A caller's request for facts about keys. It holds a password, so it has no `Debug`.
#[derive(Clone, Copy)]
pub struct KeyAccess<'a> {
    /// The caller's address.
    pub from: SocketAddr,
    /// The caller's user name and password, if it has sent any. An empty name means `default`.
    pub login: Option<(&'a [u8], &'a [u8])>,
    /// The keys.
    pub scope: KeyScope<'a>,
}

/// The reason why a [`KeyAccess`] is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRefusal {
    /// The caller must log in.
    NoLogin,
    /// The password is wrong, or the user is unknown or disabled.
    WrongLogin {
        /// Whether the caller's host has failed so often that the answer must be delayed.
        is_guess: bool,
    },
    /// The node cannot tell yet whether the user exists. The caller may try again.
    Undecided(&'static str),
    /// The caller lacks the right, as the text explains.
    Forbidden(&'static str),
}
