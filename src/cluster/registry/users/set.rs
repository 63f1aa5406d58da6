//! The stored users as an observed-remove set.
//!
//! Each process numbers the users that it creates, and a table records how far it has seen each
//! series. So a user that a table lacks is deleted if the table has seen its id, and otherwise new.
//! A change keeps the id, so it loses against a deletion that it has not seen. Commands take turns,
//! and of two changes the one whose turn began later wins.
//!
//! Two nodes may create the same name, as when a client repeats a command of unknown outcome. Both
//! users stay, the greater definition applies, and later commands cover both. One of them may be
//! only on an absent node when the name is deleted. For that case alone, the latest deletions leave
//! *tombstones*, which remove the name's users of earlier *epochs*.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::WallMillis;
use chickadee_peer::wire::users::{StoredUser, UserChange, UserId, UserTable};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::limits::{STORED_USERS_BYTES_MAX, STORED_USERS_MAX, USER_TOMBSTONES_MAX};

/// One node's table. Plan a change, and apply it here before planning the next.
pub(super) struct UserSet {
    table: UserTable,
    tombstones_max: usize,
    /// A counter that grows whenever the table changes.
    revision: u64,
    /// A revision, and the digest of the whole table at it.
    last_digest: Cell<Option<(u64, u64)>>,
}

impl Default for UserSet {
    fn default() -> Self {
        Self::new(USER_TOMBSTONES_MAX)
    }
}

fn hash_of(value: &impl Serialize) -> u64 {
    xxh3_64(&postcard::to_stdvec(value).expect("plain fields can be encoded"))
}

fn has_seen(table: &UserTable, id: UserId) -> bool {
    id.number <= table.seen.get(&id.creator).copied().unwrap_or(0)
}

/// Raises `own` to `other`, and returns the number of changes that this made.
fn raise<T: Ord + Clone>(own: &mut T, other: &T) -> u64 {
    let is_lower = *own < *other;
    if is_lower {
        own.clone_from(other);
    }
    is_lower.into()
}

impl UserSet {
    pub(super) fn new(tombstones_max: usize) -> Self {
        Self {
            table: UserTable::default(),
            tombstones_max,
            revision: 0,
            last_digest: Cell::new(None),
        }
    }

    pub(super) const fn table(&self) -> &UserTable {
        &self.table
    }

    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Forgets the whole table, including what it has seen.
    pub(super) fn clear(&mut self) {
        self.revision += u64::from(std::mem::take(&mut self.table) != UserTable::default());
    }

    /// Returns the definitions that apply, sorted by name.
    pub(super) fn definitions(&self) -> Vec<&StoredUser> {
        let mut users: Vec<_> = self.table.users.values().collect();
        users.sort_unstable_by(|one, other| one.name.cmp(&other.name).then_with(|| other.cmp(one)));
        users.dedup_by(|one, other| one.name == other.name);
        users
    }

    /// Returns a hash of the users with these names, or of the whole table.
    pub(super) fn digest(&self, names: Option<&BTreeSet<String>>) -> u64 {
        if let Some(names) = names {
            return hash_of(&self.named(|name| names.contains(name)));
        }
        let known = self.last_digest.get().filter(|(revision, _)| *revision == self.revision);
        let digest = known.map_or_else(|| hash_of(&self.table), |(_, digest)| digest);
        self.last_digest.set(Some((self.revision, digest)));
        digest
    }

    fn named(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<UserId, &StoredUser> {
        let users = self.table.users.iter().filter(|(_, user)| is_wanted(&user.name));
        users.map(|(id, user)| (*id, user)).collect()
    }

    /// Returns the epoch for a command. The first is the wall time, so that the commands of a
    /// rebuilt cluster win over the file of a host from the old one.
    const fn epoch_at(&self, now: WallMillis) -> u64 {
        if self.table.epoch == 0 { now.0 } else { self.table.epoch }
    }

    /// Plans to create or change a user. `edit` turns its rules, which are empty for a new user,
    /// into the new ones. The error is the text of the reply.
    pub(super) fn plan_definition(
        &self,
        creator: u64,
        name: &str,
        now: WallMillis,
        edit: impl FnOnce(&str) -> Result<String, String>,
    ) -> Result<UserChange, String> {
        let existing = self.named(|it| it == name);
        let current = existing.values().max().copied();
        let user = StoredUser {
            name: name.to_owned(),
            epoch: self.epoch_at(now),
            revision: current.map_or(0, |it| it.revision.saturating_add(1)).max(now.0),
            rules: edit(current.map_or("", |it| &it.rules))?,
        };
        self.check_capacity(current, &user)?;
        let users = if existing.is_empty() {
            let number = self.table.seen.get(&creator).map_or(1, |it| it.saturating_add(1));
            BTreeMap::from([(UserId { creator, number }, user)])
        } else {
            let changed = |old: &StoredUser| StoredUser { epoch: old.epoch, ..user.clone() };
            existing.into_iter().map(|(id, old)| (id, changed(old))).collect()
        };
        Ok(UserChange { users, epoch: self.epoch_at(now), ..UserChange::default() })
    }

    /// Only commands are limited. A merge may exceed the limits, because it must drop no user.
    fn check_capacity(&self, old: Option<&StoredUser>, new: &StoredUser) -> Result<(), String> {
        if old.is_none() && self.table.users.len() >= STORED_USERS_MAX {
            return Err(format!("ERR too many users: at most {STORED_USERS_MAX} can be stored"));
        }
        let size = |user: &StoredUser| user.name.len() + user.rules.len();
        let growth = size(new).saturating_sub(old.map_or(0, size));
        let used: usize = self.table.users.values().map(size).sum();
        if growth > 0 && used + growth > STORED_USERS_BYTES_MAX {
            return Err(format!(
                "ERR too many users or rules: at most {STORED_USERS_BYTES_MAX} bytes can be stored"
            ));
        }
        Ok(())
    }

    /// Plans a deletion, and returns it with the names that exist. A minority leaves no tombstones,
    /// because they would remove users that the majority creates later.
    pub(super) fn plan_deletion(
        &self,
        names: &BTreeSet<String>,
        has_majority: bool,
        now: WallMillis,
    ) -> (UserChange, BTreeSet<String>) {
        let existing = self.named(|name| names.contains(name));
        let found = existing.values().map(|user| user.name.clone()).collect();
        let epoch = self.epoch_at(now).saturating_add(1);
        let tombstones =
            names.iter().filter(|_| has_majority).map(|name| (name.clone(), epoch)).collect();
        let deleted = existing.into_keys().collect();
        (UserChange { users: BTreeMap::new(), deleted, tombstones, epoch }, found)
    }

    /// Applies a change. Returns `false`, and changes nothing, if this table lacks an earlier one.
    pub(super) fn apply(&mut self, change: &UserChange) -> bool {
        let previous = |id: &UserId| UserId { number: id.number.saturating_sub(1), ..*id };
        let mut needed = change.users.keys().map(previous).chain(change.deleted.iter().copied());
        if !needed.all(|id| has_seen(&self.table, id)) {
            return false;
        }
        for id in &change.deleted {
            self.revision += u64::from(self.table.users.remove(id).is_some());
        }
        self.adopt_users(&change.users, change.users.keys().map(|id| (&id.creator, &id.number)));
        self.adopt_tombstones(&change.tombstones);
        self.adopt_epoch(change.epoch);
        true
    }

    /// Merges another node's table into this one.
    pub(super) fn merge(&mut self, theirs: &UserTable) {
        let before = self.table.users.len();
        self.table.users.retain(|id, _| theirs.users.contains_key(id) || !has_seen(theirs, *id));
        self.revision += u64::from(self.table.users.len() < before);
        self.adopt_users(&theirs.users, theirs.seen.iter());
        self.adopt_tombstones(&theirs.tombstones);
        self.adopt_epoch(theirs.epoch);
    }

    pub(super) fn adopt_epoch(&mut self, epoch: u64) {
        self.revision += raise(&mut self.table.epoch, &epoch);
    }

    fn adopt_users<'a>(
        &mut self,
        users: &BTreeMap<UserId, StoredUser>,
        seen: impl Iterator<Item = (&'a u64, &'a u64)>,
    ) {
        for (id, user) in users {
            if let Some(own) = self.table.users.get_mut(id) {
                self.revision += raise(own, user);
            } else if !has_seen(&self.table, *id) {
                self.table.users.insert(*id, user.clone());
            }
        }
        for (creator, number) in seen {
            self.revision += raise(self.table.seen.entry(*creator).or_default(), number);
        }
    }

    /// Adds tombstones, applies all, and drops the oldest. All nodes drop the same ones.
    fn adopt_tombstones(&mut self, new: &BTreeMap<String, u64>) {
        let UserTable { users, tombstones, .. } = &mut self.table;
        for (name, epoch) in new {
            self.revision += raise(tombstones.entry(name.clone()).or_default(), epoch);
        }
        users.retain(|_, user| tombstones.get(&user.name).is_none_or(|it| *it <= user.epoch));
        if let Some(last) = tombstones.len().checked_sub(self.tombstones_max + 1) {
            let mut by_age: Vec<_> = tombstones.iter().map(|(name, it)| (*it, name)).collect();
            let (epoch, name) = *by_age.select_nth_unstable(last).1;
            let name = name.clone();
            tombstones.retain(|other, it| (*it, other) > (epoch, &name));
        }
    }
}
