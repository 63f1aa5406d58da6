//! Changes a part of a value, or when it expires, without a copy of the rest.
//!
//! What stands outside the pages is changed where it is.

use crate::types::{
    BLOCK, Blocks, BlocksMut, BlocksRef, BodyRef, ChangeRef, Kind, RecordRef, Slot, Splices,
    Version, WallMillis,
};

use super::digest::{Share, db_of};
use super::entry::{EntryRef, Shape, head};
use super::handle::Handle;
use super::large_values::{self, Kept, Outer};
use super::place::KeyPlace;
use super::queue::Target;
use super::shard::{Merged, Shard};
use super::slabs::Extent;

/// Bytes that are reserved for a large collection before a change: a few blocks.
const CHANGE_ROOM: usize = 4 * BLOCK;
/// A splice may begin so far behind the end of a block: at a new one.
const BEHIND_MAX: usize = 8;

/// What becomes of a string. The rest of it stays.
#[derive(Clone, Copy, Debug)]
pub struct Edit<'a> {
    /// Where `part` is written. Zeros lie between the end of the value and it.
    pub at: usize,
    /// The bytes that are written; none if only the expiry is new.
    pub part: &'a [u8],
    /// When the value stops being served; `None` for never.
    pub expires_at: Option<WallMillis>,
}

/// What became of an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edited {
    /// It was made: the version that the value had, and the new one.
    Done(Version, Version),
    /// There is no value, or not of the type.
    Absent,
    /// There is no room for so many bytes. Nothing is changed.
    Short(usize),
}

/// What an entry says of a value that stands outside the pages, and where it is appended.
#[derive(Clone, Copy)]
struct Head {
    kind: Option<Kind>,
    target: Target,
    uses: u8,
    version: Version,
    expires_at: Option<WallMillis>,
}

impl Edit<'_> {
    /// How long a value of `length` bytes is afterwards.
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
    /// Changes the string at a place, if `reserve` grants the bytes that this takes more.
    /// Values of other types may be given another expiry. `stamp` gives the version, as for
    /// [`Shard::write`].
    pub fn edit(
        &mut self,
        place: &KeyPlace,
        edit: &Edit<'_>,
        mut reserve: impl FnMut(&mut Self, usize) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> Edited {
        let Some(old) = self.find_at(place) else { return Edited::Absent };
        let entry = self.log.entry(old);
        let (base, expires_at) = (entry.version(), edit.expires_at);
        let value = match entry.body() {
            BodyRef::String(value) => value,
            BodyRef::Collection(..) if edit.part.is_empty() => {
                return self.change(place, expires_at, &mut |_| true, reserve, stamp);
            }
            BodyRef::Collection(..) | BodyRef::Tombstone => return Edited::Absent,
        };
        let length = edit.length(value.len());
        if !self.log.is_outside(place.stored().len(), length) {
            let value = edit.copy(value);
            let body = BodyRef::String(&value);
            return self.rewrite((place, old), (body, expires_at), reserve, stamp);
        }
        let (target, need) = self.plan_edit(place, old, edit, length);
        let uses = entry.uses() + 1;
        if need > 0 && !reserve(self, need) {
            return Edited::Short(need);
        }
        let Some(value) = self.pick_up(place, old) else { return Edited::Absent };
        let version = self.stamp_at(place, base, stamp);
        let value = large_values::edit(&self.budget.pool(), value, length, (edit.at, edit.part));
        self.put_down(
            place,
            Kept::Whole(value),
            Head { kind: None, target, uses, version, expires_at },
        );
        Edited::Done(base, version)
    }

    /// Changes the blocks of a collection. `change` says whether it did anything: if not, the value
    /// keeps its version and expiry.
    pub fn change(
        &mut self,
        place: &KeyPlace,
        expires_at: Option<WallMillis>,
        change: &mut dyn FnMut(&mut dyn BlocksMut) -> bool,
        mut reserve: impl FnMut(&mut Self, usize) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> Edited {
        let Some(old) = self.find_at(place) else { return Edited::Absent };
        let is_large = matches!(self.log.entry(old).outside(), Some(Outer::Blocks(_)));
        if is_large && !reserve(self, CHANGE_ROOM) {
            return Edited::Short(CHANGE_ROOM);
        }
        let entry = self.log.entry(old);
        let Some(kind) = entry.kind() else { return Edited::Absent };
        if !is_large {
            let (base, mut draft) = (entry.version(), std::mem::take(&mut self.draft));
            draft.begin(entry.body().whole().unwrap_or_default());
            let mut edited = Edited::Done(base, base);
            if change(&mut draft) {
                let body = BodyRef::Collection(kind, draft.view());
                edited = self.rewrite((place, old), (body, expires_at), reserve, stamp);
            }
            if draft.is_small() {
                self.draft = draft;
            }
            return edited;
        }
        self.change_large((place, old), (kind, expires_at), change, stamp)
    }

    /// Changes a collection of several blocks where it is. Its entry stays too, if it can.
    fn change_large(
        &mut self,
        (place, old): (&KeyPlace, Handle),
        (kind, expires_at): (Kind, Option<WallMillis>),
        change: &mut dyn FnMut(&mut dyn BlocksMut) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> Edited {
        let ((slot, hash), entry) = (place.spot(), self.log.entry(old));
        let (base, expiry, uses) = (entry.version(), entry.expires_at(), entry.uses() + 1);
        let (before, length) = (self.counted(hash, old), entry.value_len());
        let (version, expires_at) = if self.log.change_outside(old, change) {
            (self.stamp_at(place, base, stamp), expires_at)
        } else if (self.log.entry(old).value_len(), self.log.entry(old).charged())
            == (length, before.1)
        {
            self.log.touch(old);
            return Edited::Done(base, base);
        } else {
            // Damaged splices were made in part.
            (base, expiry)
        };
        let shape = self.log.head_shape(Some(kind), (version, expires_at), 0);
        let (queue, entry) = (self.queue_at(place, Some(old), shape), self.log.entry(old));
        let stays = self.log.queue_of(old) == queue
            && entry.has_head(shape)
            && matches!(entry.outside(), Some(Outer::Blocks(blocks)) if blocks.count() > 1);
        if stays {
            self.sweep.note(expires_at);
            self.log.overwrite(old, &head(Some(kind), version, expires_at), shape);
        }
        let (after, header) = (self.counted(hash, old), self.header_mut(slot));
        header.subtract(&before.0, before.1);
        header.add(&after.0, after.1);
        if stays {
            self.charge();
            return Edited::Done(base, version);
        }
        let Some(Kept::Blocks(collection)) = self.take_value(slot, hash, old) else {
            return Edited::Absent;
        };
        let target = Target::End(queue);
        if collection.count() > 1 {
            let head = Head { kind: Some(kind), target, uses, version, expires_at };
            self.put_down(place, Kept::Blocks(collection), head);
        } else {
            let body = BodyRef::Collection(kind, BlocksRef::One(collection.block(0)));
            let record = RecordRef { key: place.stored(), version, expires_at, body };
            self.store(&self.plan(slot, hash, None, &record), &record);
            self.log.give_back(Kept::Blocks(collection));
            self.charge();
        }
        Edited::Done(base, version)
    }

    /// What an entry adds to the sums of its slot, and its bytes.
    fn counted(&self, hash: u64, handle: Handle) -> (Share, usize) {
        let entry = self.log.entry(handle);
        (self.seeds.share_of(hash, entry), entry.charged())
    }

    /// Writes all of a value anew that is there, if there is room.
    fn rewrite(
        &mut self,
        (place, old): (&KeyPlace, Handle),
        (body, expires_at): (BodyRef<'_>, Option<WallMillis>),
        mut reserve: impl FnMut(&mut Self, usize) -> bool,
        stamp: impl FnOnce(&mut Self, Version) -> Version,
    ) -> Edited {
        let (slot, hash, base) = (place.slot(), place.hash(), self.log.entry(old).version());
        let version = self.stamp_at(place, base, stamp);
        let record = RecordRef { key: place.stored(), version, expires_at, body };
        let plan = self.plan(slot, hash, Some(old), &record);
        let need = self.need(&plan);
        if need > 0 && !reserve(self, need) {
            return Edited::Short(need);
        }
        self.store(&plan, &record);
        Edited::Done(base, version)
    }

    /// Takes a string out of the table, as one that stands outside the pages.
    fn pick_up(&mut self, place: &KeyPlace, old: Handle) -> Option<Extent> {
        let (slot, hash) = place.spot();
        let entry = self.log.entry(old);
        if entry.outside().is_some() {
            let Some(Kept::Whole(value)) = self.take_value(slot, hash, old) else { return None };
            return Some(value);
        }
        let copy = large_values::of(&self.budget.pool(), &entry.record());
        self.take_away(slot, hash, old);
        Some(copy)
    }

    /// Gives a key a value that stands outside the pages. `record` tells the rest.
    pub(super) fn adopt(&mut self, slot: Slot, record: &RecordRef<'_>, kept: Kept) {
        let RecordRef { key, version, expires_at, body } = *record;
        let (place, kind) =
            (self.place(slot, db_of(key), key.get(1..).unwrap_or_default()), body.kind());
        let shape = self.log.head_shape(kind, (version, expires_at), kept.charged());
        let old = self.find_at(&place);
        let target = Target::End(self.queue_at(&place, old, shape));
        if let Some(old) = old {
            self.take_away(slot, place.hash(), old);
        }
        self.put_down(&place, kept, Head { kind, target, uses: 0, version, expires_at });
    }

    /// Puts a value into the table that stands outside the pages.
    fn put_down(&mut self, place: &KeyPlace, kept: Kept, head: Head) {
        let (slot, hash) = (place.slot(), place.hash());
        let Head { kind, target, uses, version, expires_at } = head;
        let body = match (&kept, kind) {
            (Kept::Blocks(blocks), Some(kind)) => {
                BodyRef::Collection(kind, BlocksRef::Kept(&**blocks))
            }
            (Kept::Whole(extent), _) => BodyRef::String(large_values::parts(extent).1),
            (Kept::Blocks(_), None) => BodyRef::Tombstone,
        };
        let record = RecordRef { key: place.stored(), version, expires_at, body };
        let share = self.seeds.share(hash, &record);
        let shape = self.log.head_shape(kind, (version, expires_at), kept.charged());
        self.sweep.note(expires_at);
        self.header_mut(slot).add(&share, shape.charged());
        self.note_queue(slot, target.queue());
        self.open_for(target, shape.len);
        let new = self.log.append_value(target, (version, expires_at), shape, uses, (kind, kept));
        self.insert(slot, hash, new);
        self.charge();
    }

    /// Where the head of an outside value goes that is edited, and the bytes that this adds to the
    /// budget at most.
    fn plan_edit(
        &self,
        place: &KeyPlace,
        old: Handle,
        edit: &Edit<'_>,
        length: usize,
    ) -> (Target, usize) {
        let record = RecordRef { expires_at: edit.expires_at, ..self.log.entry(old).record() };
        // The longest that it may be: the version is not known yet.
        let head = Shape::of(&record, 0, false);
        let target = Target::End(self.queue_at(place, Some(old), head));
        // If it moves, its old place is freed under the same lock.
        let freed = self.log.entry(old).outside().map_or(0, Outer::charged);
        let growth = large_values::charged(record.key.len(), length).saturating_sub(freed);
        (target, growth + self.page_for(target, head.len))
    }

    /// Whether a change can be taken in, or need not be.
    pub fn has_base(&self, slot: Slot, change: &ChangeRef<'_>) -> bool {
        let is_base = |entry: EntryRef<'_>| entry.version() == change.base && !entry.is_tombstone();
        let is_there = |entry: EntryRef<'_>| is_base(entry) || entry.version() >= change.version;
        change.version <= self.header(slot).floor(db_of(change.key))
            || self.find(slot, change.key).is_some_and(is_there)
            || self.is_arriving(change)
    }

    /// Takes in a change from elsewhere: it is made to one version of the value and to no other.
    pub fn merge_change(&mut self, slot: Slot, change: &ChangeRef<'_>) -> Merged {
        let ChangeRef { key, base, version, expires_at, at, part } = *change;
        if version <= self.header(slot).floor(db_of(key)) {
            return Merged::Older;
        }
        let place = self.place(slot, db_of(key), key.get(1..).unwrap_or_default());
        match self.look(&place).map(EntryRef::version) {
            Some(stored) if stored == version => Merged::Equal,
            Some(stored) if stored > version => Merged::Older,
            Some(stored) if stored == base => {
                let is_collection = self.look(&place).is_some_and(|entry| entry.kind().is_some());
                let (reserved, stamp) = (|_: &mut Self, _| true, |_: &mut Self, _| version);
                let edited = if is_collection {
                    let mut apply =
                        |blocks: &mut dyn BlocksMut| apply(blocks, Splices(part), usize::MAX);
                    self.change(&place, expires_at, &mut apply, reserved, stamp)
                } else {
                    self.edit(&place, &Edit { at, part, expires_at }, reserved, stamp)
                };
                match edited {
                    Edited::Done(_, now) if now == version => Merged::Applied,
                    Edited::Done(..) | Edited::Absent | Edited::Short(_) => Merged::Lacks,
                }
            }
            _ => Merged::Lacks,
        }
    }
}

/// Makes splices that came from elsewhere, in the blocks below `end`. `false` if they are damaged:
/// a few bytes must not ask for any memory.
pub(super) fn apply(blocks: &mut dyn BlocksMut, splices: Splices<'_>, end: usize) -> bool {
    splices.iter().filter(|splice| !splice.is_ok_and(|it| it.block >= end)).all(|splice| {
        let sound = splice.ok().filter(|splice| {
            let view = blocks.view();
            splice.block <= view.count() + BEHIND_MAX
                && splice.at <= view.block(splice.block).len() + BEHIND_MAX
        });
        sound.is_some_and(|splice| {
            blocks.splice(splice);
            true
        })
    })
}
