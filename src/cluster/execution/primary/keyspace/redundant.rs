//! Skips *redundant* edits, which store what is already there, while a copy of the slot is away.
//!
//! A value has one version, and travels whole. A new version without new data would replace the
//! other side's changes after a split, and make a returning node copy the value. The edit still
//! sends its event. While all copies are present it is stored, and so aborts a `WATCH` as in Redis.
//!
//! `SET`, `DEL` and other commands that replace a whole value are never redundant: they also say
//! that whatever another copy has is outdated.

use chickadee_base::types::{BodyRef, WallMillis};
use chickadee_command::table::spec::Group;
use chickadee_command::{Id, Property};
use chickadee_store::Edit;

use super::SlotKeyspace;

impl SlotKeyspace<'_> {
    /// Returns whether another copy of the slot is missing its writes.
    #[inline]
    pub(super) fn skips_redundant_edits(&self) -> bool {
        self.view.is_some_and(|view| view.has_absent_copy(self.slot))
    }

    /// Returns whether to skip an edit of a string's bytes, or of any value's expiry.
    pub(super) fn skips_edit(&self, name: &[u8], edit: &Edit<'_>) -> bool {
        self.skips_redundant_edits()
            && self.live(name).is_some_and(|entry| {
                let stored = match entry.body() {
                    BodyRef::String(value) => value,
                    BodyRef::Collection(..) | BodyRef::Tombstone => &[],
                };
                entry.expires_at() == edit.expires_at
                    && stored.get(edit.at..).is_some_and(|rest| rest.starts_with(edit.part))
            })
    }

    /// Returns whether to skip storing a string, such as the result of `INCRBY` with 0.
    #[inline]
    pub(super) fn skips_set(
        &self,
        name: &[u8],
        value: &[u8],
        expires_at: Option<WallMillis>,
    ) -> bool {
        !self.command.has(Property::StoresPlain)
            && !self.command.has(Property::ReplacesValue)
            && self.skips_result(name, value, expires_at)
    }

    #[inline(never)]
    fn skips_result(&self, name: &[u8], value: &[u8], expires_at: Option<WallMillis>) -> bool {
        self.skips_redundant_edits()
            && !replaces_value(self.command)
            && self.live(name).is_some_and(|entry| {
                entry.body() == BodyRef::String(value) && entry.expires_at() == expires_at
            })
    }
}

/// Returns whether any other command stores a string regardless of the old one.
fn replaces_value(command: Id) -> bool {
    let spec = command.spec();
    spec.keys.access == ["OW", "update"] || spec.group == Group::Generic
}
