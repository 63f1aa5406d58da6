//! Moves a value to another key of its slot. A value outside the pages is not copied.

use chickadee_base::types::{BodyRef, RecordRef, RenameRef, Slot, Version};

use super::digest::db_of;
use super::edit::{EditOutcome, Head};
use super::large_values::OutsideRef;
use super::place::KeyPlace;
use super::queue::Target;
use super::shard::{MergeOutcome, Shard};

impl Shard {
    /// Moves the value of `from` to the different key `to`, with its expiry. `from` keeps a
    /// tombstone with the value's old version. `stamp` receives the higher version of the two keys,
    /// and returns the new one. No memory is reserved: the store grows by two keys at most.
    pub fn rename(
        &mut self,
        from: &KeyPlace,
        to: &KeyPlace,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> EditOutcome {
        let slot = from.slot();
        let source = self.find_at(from).filter(|it| !self.log.entry(*it).is_tombstone());
        let Some(source) = source else { return EditOutcome::Absent };
        let base = self.log.entry(source).version();
        let replaced = self.look(to).map_or(base, |entry| entry.version().max(base));
        let version = self.stamp_at(to, replaced, stamp);
        let entry = self.log.entry(source);
        let is_large = matches!(entry.outside(), Some(OutsideRef::Blocks(_)))
            || entry.outside().is_some() && self.log.is_outside(0, entry.value_len());
        if is_large {
            let kind = entry.kind();
            let expires_at = entry.expires_at();
            let shape = self.log.head_shape(kind, version, expires_at, 0);
            let target = Target::End(self.queue_at(to, Some(source), shape));
            let head =
                Head { kind, is_plain: false, target, uses: entry.uses() + 1, version, expires_at };
            let Some(mut value) = self.take_value(slot, from.hash(), source) else {
                return EditOutcome::Absent;
            };
            value.set_key(&self.budget.pool(), to.stored());
            if let Some(old) = self.find_at(to).and_then(|it| self.take_value(slot, to.hash(), it))
            {
                self.log.free_value(old);
            }
            self.end_span(to.hash());
            self.insert_outside(to, value, head);
        } else {
            let Some(copy) = entry.record().to_record() else { return EditOutcome::Absent };
            self.merge(
                slot,
                RecordRef { key: to.stored(), version, is_plain: false, ..copy.as_ref() },
            );
        }
        let body = BodyRef::Tombstone;
        self.merge(
            slot,
            RecordRef {
                key: from.stored(),
                version: base,
                expires_at: None,
                body,
                is_plain: false,
            },
        );
        EditOutcome::Done(base, version)
    }

    /// Returns whether the new key of a rename has its version or a higher one already.
    pub fn has_result(&self, slot: Slot, rename: &RenameRef<'_>) -> bool {
        rename.version <= self.header(slot).floor(db_of(rename.key))
            || self.find(slot, rename.key).is_some_and(|it| it.version() >= rename.version)
    }

    /// Returns whether the value that a rename moves is stored.
    pub fn has_source(&self, slot: Slot, rename: &RenameRef<'_>) -> bool {
        let source = self.find(slot, rename.from);
        source.is_some_and(|it| it.version() == rename.base && !it.is_tombstone())
    }

    /// Merges a rename from another node. It is applied only to its base version.
    pub fn merge_rename(&mut self, slot: Slot, rename: &RenameRef<'_>) -> MergeOutcome {
        if self.has_result(slot, rename) {
            let is_equal =
                self.find(slot, rename.key).is_some_and(|it| it.version() == rename.version);
            return if is_equal { MergeOutcome::Equal } else { MergeOutcome::Older };
        }
        if !self.has_source(slot, rename) {
            return MergeOutcome::Lacks;
        }
        let [from, to] = [rename.from, rename.key]
            .map(|key| self.place(slot, db_of(key), key.get(1..).unwrap_or_default()));
        if from == to || from.stored() != rename.from || to.stored() != rename.key {
            return MergeOutcome::Lacks;
        }
        self.rename(&from, &to, |_, _| rename.version);
        MergeOutcome::Applied
    }
}
