//! The users of the client ports and their rights, in the format of Redis ACL files.
//!
//! ```text
//!   acl file ─► file: one user per line ─► user ─► selector: rule by rule ─► command::rights
//!   password file ─► the user `default`, unless the acl file defines it
//! ```
//!
//! In the diagram's first line, each arrow points to the module that does the next step.
//!
//! [`Users`] is immutable. A reload replaces it, and each connection looks up its user again by
//! name before it runs its next requests. If that user has all rights, the requests skip the
//! permission checks.

mod file;
mod foreign;
mod selector;
mod user;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use file::UsersError;
pub(in crate::server) use selector::{CATEGORIES, SelectorRules};
pub(in crate::server) use user::DEFAULT;
pub(crate) use user::User;

use crate::server::auth::password::{PasswordHash, Passwords};

/// All users, by name. The user `default` always exists.
#[derive(Clone, Debug)]
pub struct Users {
    by_name: BTreeMap<Arc<str>, Arc<User>>,
    default: Arc<User>,
}

impl Users {
    /// Creates only the user `default`, with all rights. If `passwords` is given, a client must log
    /// in with one of them.
    pub fn with_passwords(passwords: Option<Passwords>) -> Self {
        Self::of(Vec::new(), passwords)
    }

    /// Collects `users`, whose names must be distinct, and adds `default` if it is missing.
    fn of(users: Vec<User>, passwords: Option<Passwords>) -> Self {
        let mut by_name: BTreeMap<Arc<str>, Arc<User>> =
            users.into_iter().map(|user| (Arc::clone(&user.name), Arc::new(user))).collect();
        let made = || Arc::new(User::default_with(passwords));
        let default = Arc::clone(by_name.entry(DEFAULT.into()).or_insert_with(made));
        Self { by_name, default }
    }

    /// Returns the user of connections that have not logged in.
    pub(in crate::server) const fn default_user(&self) -> &Arc<User> {
        &self.default
    }

    /// Returns whether a connection needs no login.
    pub(crate) fn allows_anonymous(&self) -> bool {
        self.default.is_open()
    }

    /// Returns the user with this name.
    pub(in crate::server) fn get(&self, name: &str) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// Returns all users, sorted by name.
    pub(in crate::server) fn all(&self) -> impl Iterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Returns the user that these credentials authenticate. An unknown user, a disabled user and a
    /// wrong password take the same time and cannot be distinguished.
    pub(in crate::server) fn log_in(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let given = PasswordHash::of(password);
        let user = str::from_utf8(name).ok().and_then(|name| self.by_name.get(name));
        let known = user.map_or(&self.default.passwords, |user| &user.passwords);
        let is_right = given.is_among(known);
        user.filter(|user| user.is_on && (user.needs_no_password || is_right))
    }
}

impl Default for Users {
    fn default() -> Self {
        Self::with_passwords(None)
    }
}

#[cfg(test)]
mod tests;
