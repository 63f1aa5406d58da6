//! The users of the client ports and their rights, in the format of Redis ACL files.
//!
//! ```text
//!   acl file ─► file: one user per line ─► user ─► selector: rule by rule ─► command::rights
//!   password file ─► the user `default`, unless the acl file defines it
//!   ACL SETUSER ─► stored: the users of the cluster, unless a file defines their names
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
mod stored;
mod user;

use std::collections::BTreeMap;
use std::sync::Arc;

use chickadee_cluster::StoredUser;
pub use file::UsersError;
pub(crate) use selector::{CATEGORIES, SelectorRules};
use stored::LazyUser;
pub(crate) use stored::{RuleEdit, storable_name};
pub(crate) use user::DEFAULT;
pub(crate) use user::User;

use crate::auth::password::{PasswordHash, Passwords};

/// All users, by name. The user `default` always exists.
#[derive(Clone, Debug)]
pub struct Users {
    /// The users of the files.
    by_name: Arc<BTreeMap<Arc<str>, Arc<User>>>,
    default: Arc<User>,
    /// The stored users, sorted by name; `None` while the node withholds them.
    stored: Option<Arc<[Arc<LazyUser>]>>,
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
        Self { by_name: Arc::new(by_name), default, stored: Some(Arc::default()) }
    }

    /// Returns these stored users together with the configured users of `files`.
    pub(crate) fn with_files(&self, files: &Self) -> Self {
        Self { stored: self.stored.clone(), ..files.clone() }
    }

    /// Returns these configured users together with `definitions`, which are sorted by name.
    pub(crate) fn with_stored(&self, definitions: Option<&[&StoredUser]>) -> Self {
        let mut known = self.stored().iter().peekable();
        let adopt = |new: &&StoredUser| {
            while known.next_if(|it| it.definition.name < new.name).is_some() {}
            let unchanged = known.next_if(|it| it.definition == **new).cloned();
            unchanged.unwrap_or_else(|| Arc::new(LazyUser::new(StoredUser::clone(new))))
        };
        Self { stored: definitions.map(|all| all.iter().map(adopt).collect()), ..self.clone() }
    }

    fn stored(&self) -> &[Arc<LazyUser>] {
        self.stored.as_deref().unwrap_or_default()
    }

    fn find_stored(&self, name: &str) -> Option<&Arc<LazyUser>> {
        let stored = self.stored();
        stored.get(stored.binary_search_by(|it| it.definition.name.as_str().cmp(name)).ok()?)
    }

    /// Returns whether the name is `default`, or is defined in the ACL file.
    pub(crate) fn is_configured(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// Returns whether a stored user has this name, even if the ACL file hides it.
    pub(crate) fn is_stored(&self, name: &str) -> bool {
        self.find_stored(name).is_some()
    }

    /// Returns whether the node cannot tell yet if this user exists.
    pub(crate) fn is_undecided(&self, name: &[u8]) -> bool {
        self.stored.is_none() && storable_name(name).is_some_and(|it| !self.is_configured(it))
    }

    /// Returns the current definition of a user. Another user that has taken its name is none.
    pub(crate) fn successor_of(&self, user: &User) -> Option<&Arc<User>> {
        self.get(&user.name).filter(|it| it.epoch == user.epoch)
    }

    /// Returns the line of each user, configured or stored, by name.
    pub(crate) fn lines(&self) -> BTreeMap<&str, String> {
        let stored = self.stored().iter().map(|it| &it.definition);
        let mut lines: BTreeMap<_, _> =
            stored.map(|it| (it.name.as_str(), format!("user {} {}", it.name, it.rules))).collect();
        lines.extend(self.all().map(|user| (user.name(), user.line())));
        lines
    }

    /// Returns the user of connections that have not logged in.
    pub(crate) const fn default_user(&self) -> &Arc<User> {
        &self.default
    }

    /// Returns whether a connection needs no login.
    pub fn allows_anonymous(&self) -> bool {
        self.default.is_open()
    }

    /// Returns whether a connection without a login lacks any right. Only `default` decides that:
    /// while it is open to all, no other user's rules protect anything.
    pub(crate) fn restricts_anonymous(&self) -> bool {
        !(self.default.is_open() && self.default.is_unrestricted())
    }

    /// Returns the user with this name.
    pub(crate) fn get(&self, name: &str) -> Option<&Arc<User>> {
        self.by_name.get(name).or_else(|| Some(self.find_stored(name)?.parsed()))
    }

    /// Returns all configured users, sorted by name.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Returns the user that these credentials authenticate. An unknown user, a disabled user and a
    /// wrong password take the same time and cannot be distinguished.
    pub(crate) fn log_in(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let given = PasswordHash::of(password);
        let user = str::from_utf8(name).ok().and_then(|name| self.get(name));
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
