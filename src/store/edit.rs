//! Changes a part of a value, or its expiry, without copying the rest.
//!
//! Small values are stored in their entries, in a shard's buffers (*pages*), and are rewritten in
//! full. Large values are stored outside the pages (*outside values*), and are changed in place.

use chickadee_base::types::{
    BLOCK, Blocks, BlocksMut, BlocksRef, BodyRef, ChangeRef, Kind, RecordRef, Slot, Splices,
    Version, WallMillis,
};

use super::digest::db_of;
use super::entry::{EntryRef, Shape, head};
use super::handle::Handle;
use super::large_values::{self, OutsideRef, OutsideValue};
use super::place::KeyPlace;
use super::queue::Target;
use super::shard::{MergeOutcome, Shard};
use super::slabs::Extent;

/// Bytes reserved before a change to a large collection: a few blocks.
const CHANGE_RESERVATION: usize = 4 * BLOCK;
/// The largest gap that a splice may leave: in blocks after the last block, and in bytes after the
/// end of the block that it changes.
const SPLICE_GAP_MAX: usize = 8;

/// A partial overwrite of a string.
#[derive(Clone, Copy, Debug)]
pub struct Edit<'a> {
    /// The offset of `part`. A gap after the end of the value is filled with zeros.
    pub at: usize,
    /// The bytes to write; empty if only the expiry changes.
    pub part: &'a [u8],
    /// The new expiry; `None` for a persistent value.
    pub expires_at: Option<WallMillis>,
}

/// The outcome of an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditOutcome {
    /// The edit succeeded. Holds the old and the new version.
    Done(Version, Version),
    /// The key has no value, or a value of a type that the edit does not apply to.
    Absent,
    /// This many bytes could not be reserved. Nothing was changed.
    Short(usize),
}

/// The entry fields of a value that is stored outside the pages, and the eviction queue that its
/// entry is appended to.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) kind: Option<Kind>,
    pub(super) is_plain: bool,
    pub(super) target: Target,
    pub(super) uses: u8,
    pub(super) version: Version,
    pub(super) expires_at: Option<WallMillis>,
}

/// A key and its current entry.
#[derive(Clone, Copy)]
struct ExistingEntry<'a> {
    place: &'a KeyPlace,
    handle: Handle,
    /// Whether the value is a plain string after the edit.
    stays_plain: bool,
}

impl Edit<'_> {
    /// Returns the length that a value of `length` bytes has after the edit.
    pub const fn length(&self, length: usize) -> usize {
        let end = self.at + self.part.len();
        if self.part.is_empty() || end < length { length } else { end }
    }

    fn copy(&self, value: &[u8]) -> Vec<u8> {
        let mut edited = vec![0; self.length(value.len())];
        edited[..value.len()].copy_from_slice(value);
        if !self.part.is_empty() {
            edited[self.at..self.at + self.part.len()].copy_from_slice(self.part);
        }
        edited
    }
}

impl Shard {
    /// Edits the string of a key, if `reserve` grants the additional bytes. For other types only
    /// the expiry can be changed. `stamp` receives the old version and returns the new one, as for
    /// [`Shard::write`].
    pub fn edit(
        &mut self,
        place: &KeyPlace,
        edit: &Edit<'_>,
        mut reserve: impl FnMut(&mut Self, usize) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> EditOutcome {
        let Some(old) = self.find_at(place) else { return EditOutcome::Absent };
        self.end_span(place.hash());
        let entry = self.log.entry(old);
        let base = entry.version();
        let expires_at = edit.expires_at;
        let value = match entry.body() {
            BodyRef::String(value) => value,
            BodyRef::Collection(..) if edit.part.is_empty() => {
                return self.change(place, expires_at, &mut |_| true, reserve, stamp);
            }
            BodyRef::Collection(..) | BodyRef::Tombstone => return EditOutcome::Absent,
        };
        let length = edit.length(value.len());
        let stays_plain = entry.is_plain() && edit.part.is_empty();
        let existing = ExistingEntry { place, handle: old, stays_plain };
        if !self.log.is_outside(place.stored().len(), length) {
            let value = edit.copy(value);
            let body = BodyRef::String(&value);
            return self.rewrite(existing, body, expires_at, reserve, stamp);
        }
        let (target, need) = self.plan_edit(existing, edit, length);
        let uses = entry.uses() + 1;
        if need > 0 && !reserve(self, need) {
            return EditOutcome::Short(need);
        }
        let Some(value) = self.detach_string(place, old) else { return EditOutcome::Absent };
        let version = self.stamp_at(place, base, stamp);
        let value = large_values::edit(&self.budget.pool(), value, length, edit.at, edit.part);
        self.insert_outside(
            place,
            OutsideValue::Whole(value),
            Head { kind: None, is_plain: stays_plain, target, uses, version, expires_at },
        );
        EditOutcome::Done(base, version)
    }

    /// Changes the blocks of a collection. `change` returns whether it changed anything; if not,
    /// the value keeps its version and expiry.
    pub fn change(
        &mut self,
        place: &KeyPlace,
        expires_at: Option<WallMillis>,
        change: &mut dyn FnMut(&mut dyn BlocksMut) -> bool,
        mut reserve: impl FnMut(&mut Self, usize) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> EditOutcome {
        let Some(old) = self.find_at(place) else { return EditOutcome::Absent };
        let is_large = matches!(self.log.entry(old).outside(), Some(OutsideRef::Blocks(_)));
        if is_large && !reserve(self, CHANGE_RESERVATION) {
            return EditOutcome::Short(CHANGE_RESERVATION);
        }
        let entry = self.log.entry(old);
        let Some(kind) = entry.kind() else { return EditOutcome::Absent };
        let existing = ExistingEntry { place, handle: old, stays_plain: false };
        if !is_large {
            let base = entry.version();
            let mut scratch = std::mem::take(&mut self.scratch);
            scratch.begin(entry.body().whole().unwrap_or_default());
            let mut edited = EditOutcome::Done(base, base);
            if change(&mut scratch) {
                let body = BodyRef::Collection(kind, scratch.view());
                edited = self.rewrite(existing, body, expires_at, reserve, stamp);
            }
            if scratch.is_small() {
                self.scratch = scratch;
            }
            return edited;
        }
        self.change_large(existing, kind, expires_at, change, stamp)
    }

    /// Changes a multi-block collection in place. Its entry also stays in place if possible.
    fn change_large(
        &mut self,
        existing: ExistingEntry<'_>,
        kind: Kind,
        expires_at: Option<WallMillis>,
        change: &mut dyn FnMut(&mut dyn BlocksMut) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> EditOutcome {
        let ExistingEntry { place, handle: old, .. } = existing;
        let (slot, hash) = place.spot();
        let entry = self.log.entry(old);
        let base = entry.version();
        let expiry = entry.expires_at();
        let uses = entry.uses() + 1;
        let (old_length, old_bytes) = (entry.value_len(), entry.charged());
        let is_changed = self.log.change_outside(old, change);
        let entry = self.log.entry(old);
        let (new_length, new_bytes) = (entry.value_len(), entry.charged());
        let is_large =
            matches!(entry.outside(), Some(OutsideRef::Blocks(blocks)) if blocks.count() > 1);
        let (version, expires_at) = if is_changed {
            (self.stamp_at(place, base, stamp), expires_at)
        } else if (new_length, new_bytes) == (old_length, old_bytes) {
            self.log.touch(old);
            return EditOutcome::Done(base, base);
        } else {
            // `change` reported no change, but the size differs: it applied some splices and then
            // met an invalid one. The value keeps its version and expiry.
            (base, expiry)
        };
        let shape = self.log.head_shape(Some(kind), version, expires_at, 0);
        let queue = self.queue_at(place, Some(old), shape);
        let stays =
            is_large && self.log.queue_of(old) == queue && self.log.entry(old).has_head(shape);
        let old_share = self.seeds.share_with(hash, base, expiry, Some((Some(kind), old_length)));
        let new_share = if stays {
            self.sweep.note(expires_at);
            self.log.overwrite(old, &head(Some(kind), version, expires_at), shape);
            self.seeds.share_with(hash, version, expires_at, Some((Some(kind), new_length)))
        } else {
            self.seeds.share_of(hash, self.log.entry(old))
        };
        let header = self.header_mut(slot);
        let db = db_of(place.stored());
        header.subtract(db, &old_share, old_bytes);
        header.add(db, &new_share, new_bytes);
        if stays {
            self.charge();
            return EditOutcome::Done(base, version);
        }
        let Some(OutsideValue::Blocks(collection)) = self.take_value(slot, hash, old) else {
            return EditOutcome::Absent;
        };
        let target = Target::End(queue);
        if collection.count() > 1 {
            let head =
                Head { kind: Some(kind), is_plain: false, target, uses, version, expires_at };
            self.insert_outside(place, OutsideValue::Blocks(collection), head);
        } else {
            let body = BodyRef::Collection(kind, BlocksRef::One(collection.block(0)));
            let record =
                RecordRef { key: place.stored(), version, expires_at, body, is_plain: false };
            self.store(&self.plan(slot, hash, None, &record), &record);
            self.log.free_value(OutsideValue::Blocks(collection));
            self.charge();
        }
        EditOutcome::Done(base, version)
    }

    /// Rewrites an existing value in full, if `reserve` grants the bytes.
    fn rewrite(
        &mut self,
        existing: ExistingEntry<'_>,
        body: BodyRef<'_>,
        expires_at: Option<WallMillis>,
        mut reserve: impl FnMut(&mut Self, usize) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> EditOutcome {
        let ExistingEntry { place, handle: old, stays_plain: is_plain } = existing;
        let slot = place.slot();
        let hash = place.hash();
        let base = self.log.entry(old).version();
        let version = self.stamp_at(place, base, stamp);
        let record = RecordRef { key: place.stored(), version, expires_at, body, is_plain };
        let plan = self.plan(slot, hash, Some(old), &record);
        let need = self.bytes_needed(&plan);
        if need > 0 && !reserve(self, need) {
            return EditOutcome::Short(need);
        }
        self.store(&plan, &record);
        EditOutcome::Done(base, version)
    }

    /// Removes a string's entry and returns the string as an outside value, copying it if needed.
    fn detach_string(&mut self, place: &KeyPlace, old: Handle) -> Option<Extent> {
        let (slot, hash) = place.spot();
        let entry = self.log.entry(old);
        if entry.outside().is_some() {
            let Some(OutsideValue::Whole(value)) = self.take_value(slot, hash, old) else {
                return None;
            };
            return Some(value);
        }
        let copy = large_values::copy_to_extent(&self.budget.pool(), &entry.record());
        self.take_value(slot, hash, old);
        Some(copy)
    }

    /// Stores an outside value under the key, version and expiry of `record`.
    pub(super) fn adopt(&mut self, slot: Slot, record: &RecordRef<'_>, kept: OutsideValue) {
        let RecordRef { key, version, expires_at, body, .. } = *record;
        let place = self.place(slot, db_of(key), key.get(1..).unwrap_or_default());
        let kind = body.kind();
        let shape = self.log.head_shape(kind, version, expires_at, kept.charged());
        let old = self.find_at(&place);
        let target = Target::End(self.queue_at(&place, old, shape));
        if let Some(old) = old {
            self.remove_entry(slot, place.hash(), old);
        }
        self.end_span(place.hash());
        let head = Head { kind, is_plain: false, target, uses: 0, version, expires_at };
        self.insert_outside(&place, kept, head);
    }

    /// Appends and indexes the entry of an outside value.
    pub(super) fn insert_outside(&mut self, place: &KeyPlace, kept: OutsideValue, fields: Head) {
        let slot = place.slot();
        let hash = place.hash();
        let Head { kind, is_plain, target, uses, version, expires_at } = fields;
        let length = kept.view().value_len();
        let share = self.seeds.share_with(hash, version, expires_at, Some((kind, length)));
        let shape =
            self.log.head_shape(kind, version, expires_at, kept.charged()).plain_if(is_plain);
        self.sweep.note(expires_at);
        let db = db_of(place.stored());
        self.header_mut(slot).add(db, &share, shape.charged());
        self.tally_keys(slot, db, hash, 1);
        self.note_queue(slot, target.queue());
        self.open_for(target, shape.len);
        let new =
            self.log.append_value(target, &head(kind, version, expires_at), shape, uses, kept);
        self.insert(slot, hash, new);
        self.charge();
    }

    /// Returns where to append the entry of an edited outside value, and an upper bound of the
    /// bytes that the edit adds.
    fn plan_edit(
        &self,
        ExistingEntry { place, handle: old, stays_plain: is_plain }: ExistingEntry<'_>,
        edit: &Edit<'_>,
        length: usize,
    ) -> (Target, usize) {
        let record =
            RecordRef { expires_at: edit.expires_at, is_plain, ..self.log.entry(old).record() };
        // Assume the longest entry header, because the version is not known yet.
        let head = Shape::of(&record, 0, false);
        let target = Target::End(self.queue_at(place, Some(old), head));
        // If the value moves, its old allocation is freed under the same shard lock, so only the
        // growth must be reserved.
        let outside = self.log.entry(old).outside();
        let freed = outside.map_or(0, OutsideRef::charged);
        let growth =
            large_values::charged_after_edit(&record, outside, length).saturating_sub(freed);
        (target, growth + self.page_for(target, head.len))
    }

    /// Returns `true` if a change needs no full value from its sender: this shard has the change's
    /// base version, the change is obsolete, or its base version is still arriving in chunks.
    pub fn has_base(&self, slot: Slot, change: &ChangeRef<'_>) -> bool {
        let is_base = |entry: EntryRef<'_>| entry.version() == change.base && !entry.is_tombstone();
        let is_there = |entry: EntryRef<'_>| is_base(entry) || entry.version() >= change.version;
        change.version <= self.header(slot).floor(db_of(change.key))
            || self.find(slot, change.key).is_some_and(is_there)
            || self.is_arriving(change)
    }

    /// Merges a change from another node. The change is applied only if the stored version equals
    /// its base version.
    pub fn merge_change(&mut self, slot: Slot, change: &ChangeRef<'_>) -> MergeOutcome {
        let ChangeRef { key, base, version, expires_at, at, part } = *change;
        if version <= self.header(slot).floor(db_of(key)) {
            return MergeOutcome::Older;
        }
        let place = self.place(slot, db_of(key), key.get(1..).unwrap_or_default());
        match self.look(&place).map(EntryRef::version) {
            Some(stored) if stored == version => MergeOutcome::Equal,
            Some(stored) if stored > version => MergeOutcome::Older,
            Some(stored) if stored == base => {
                let is_collection = self.look(&place).is_some_and(|entry| entry.kind().is_some());
                let reserved = |_: &mut Self, _| true;
                let stamp = |_: &mut Self, _| version;
                let edited = if is_collection {
                    let mut apply =
                        |blocks: &mut dyn BlocksMut| apply(blocks, Splices(part), usize::MAX);
                    self.change(&place, expires_at, &mut apply, reserved, stamp)
                } else {
                    self.edit(&place, &Edit { at, part, expires_at }, reserved, stamp)
                };
                match edited {
                    EditOutcome::Done(_, now) if now == version => MergeOutcome::Applied,
                    EditOutcome::Done(..) | EditOutcome::Absent | EditOutcome::Short(_) => {
                        MergeOutcome::Lacks
                    }
                }
            }
            _ => MergeOutcome::Lacks,
        }
    }
}

/// Applies splices from another node to the blocks whose index is below `end`, and skips the other
/// splices. Returns `false` if one is malformed, or begins more than `SPLICE_GAP_MAX` past the
/// existing blocks or bytes. Gaps are padded, so without that limit a short message could allocate
/// arbitrary amounts of memory.
pub(super) fn apply(blocks: &mut dyn BlocksMut, splices: Splices<'_>, end: usize) -> bool {
    splices.iter().filter(|splice| !splice.is_ok_and(|it| it.block >= end)).all(|splice| {
        let sound = splice.ok().filter(|splice| {
            let view = blocks.view();
            splice.block <= view.count() + SPLICE_GAP_MAX
                && splice.at <= view.block(splice.block).len() + SPLICE_GAP_MAX
        });
        sound.is_some_and(|splice| {
            blocks.splice(splice);
            true
        })
    })
}
