//! Edits a collection in place, and records the edits for the replicas.

use chickadee_base::types::{BLOCK, BlocksMut, BlocksRef, ChangeRef, Kind, Splice, Splices};
use chickadee_command::{CommandError, Property, collections};
use chickadee_peer::wire::replication::ReplicationOp;
use chickadee_store::{EditOutcome, EntryRef, KeyPlace, Shard};

use super::{DELTA_VALUE_MIN, SlotKeyspace};
use crate::events::observers::field_expiry::is_visible;

/// A wrapper that records the edits to a collection.
pub(crate) struct SpliceRecorder<'n> {
    blocks: &'n mut dyn BlocksMut,
    /// The encoded edits, if they are to be replicated.
    splices: Option<&'n mut Vec<u8>>,
    is_expiring: bool,
    causes: Causes,
    /// Whether edits that store the same bytes are left out. They still count as causes.
    skips_redundant: bool,
    is_changed: bool,
}

/// The causes of the edits to a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Causes {
    pub(crate) command: bool,
    /// Whether expired fields were removed.
    pub(crate) expiry: bool,
}

impl<'n> SpliceRecorder<'n> {
    pub(crate) fn new(blocks: &'n mut dyn BlocksMut, splices: Option<&'n mut Vec<u8>>) -> Self {
        Self {
            blocks,
            splices,
            is_expiring: false,
            causes: Causes::default(),
            skips_redundant: false,
            is_changed: false,
        }
    }

    pub(crate) const fn causes(&self) -> Causes {
        self.causes
    }
}

impl BlocksMut for SpliceRecorder<'_> {
    fn view(&self) -> BlocksRef<'_> {
        self.blocks.view()
    }

    fn splice(&mut self, splice: Splice<'_>) {
        self.causes.command |= !self.is_expiring;
        self.causes.expiry |= self.is_expiring;
        let Splice { block, at, removed, part } = splice;
        if self.skips_redundant
            && self.view().block(block).get(at..at.saturating_add(removed)) == Some(part)
        {
            return;
        }
        if let Some(splices) = &mut self.splices {
            Splices::put(splices, &splice);
        }
        self.is_changed = true;
        self.blocks.splice(splice);
    }

    fn set_expiring(&mut self, is_expiring: bool) {
        self.is_expiring = is_expiring;
    }
}

impl SlotKeyspace<'_> {
    /// Returns the live entry of a key, and counts a use.
    fn find_for_write(&mut self, place: &KeyPlace) -> Option<EntryRef<'_>> {
        self.uses.settle_other(self.shard, place);
        let entry = self.shard.look(place).filter(|entry| is_visible(*entry, self.now))?;
        self.uses.note(place, entry.uses());
        self.primary.usage.use_times.note(place.hash(), self.now);
        Some(entry)
    }

    /// Edits the live collection under a key.
    pub(super) fn edit_collection(
        &mut self,
        place: &KeyPlace,
        kind: Kind,
        change: &mut dyn FnMut(&mut dyn BlocksMut),
    ) -> Result<ChangeOutcome, CommandError> {
        let Some(entry) = self.find_for_write(place) else { return Ok(ChangeOutcome::Absent) };
        if entry.kind() != Some(kind) {
            return Err(CommandError::WrongType);
        }
        let length = entry.value_len();
        let expires_at = entry.expires_at();
        let sends_whole = self.is_replicated && !self.can_send_delta(length, 0);
        if sends_whole {
            self.reserve_transient(length)?;
        }
        let mut splices = Vec::new();
        let mut is_empty = false;
        let mut causes = Causes::default();
        let notes = self.is_replicated && !sends_whole;
        let skips_redundant = self.skips_redundant_edits();
        let mut noting = |blocks: &mut dyn BlocksMut| {
            let mut noting = SpliceRecorder::new(blocks, notes.then_some(&mut splices));
            noting.skips_redundant = skips_redundant;
            change(&mut noting);
            causes = noting.causes;
            is_empty = noting.is_changed && collections::is_empty(noting.blocks.view());
            noting.is_changed
        };
        // A command is not refused for lack of memory if it has no `DENYOOM` flag (for example, a
        // command that removes data), if its operation has already written something, or if
        // `may_exceed_limit` allows it.
        let command = self.command;
        let may_pass = self.wrote || self.may_exceed_limit(0);
        let takes = || !command.spec().needs_memory();
        let stamp = self.stamp(place);
        let make_room = |shard: &mut Shard, need| shard.reserve(need) || may_pass || takes();
        let outcome = self.shard.change(place, expires_at, &mut noting, make_room, stamp);
        if command.has(Property::Silent)
            && let EditOutcome::Done(base, version) = outcome
        {
            self.shard.extend_span(place, base, version);
        }
        match outcome {
            EditOutcome::Absent => return Ok(ChangeOutcome::Absent),
            EditOutcome::Short(bytes) => return Err(self.out_of_memory(bytes)),
            EditOutcome::Done(base, version) if base == version => {}
            EditOutcome::Done(..) if is_empty => return Ok(ChangeOutcome::Emptied(causes)),
            EditOutcome::Done(..) if !self.is_replicated => {
                self.wrote = true;
                self.written += length.min(BLOCK);
            }
            EditOutcome::Done(base, version) => {
                let length = self.shard.look(place).map_or(0, EntryRef::value_len);
                let is_small = splices.len() <= length / 2;
                if notes && is_small && length >= DELTA_VALUE_MIN {
                    let (key, part) = (place.stored(), &splices[..]);
                    let change = ChangeRef { key, base, version, expires_at, at: 0, part };
                    self.record_write(ReplicationOp::Changed(change), part.len());
                    self.items.add_changed_bytes(length);
                } else {
                    self.record_full_value(place);
                }
            }
        }
        Ok(ChangeOutcome::Done(causes))
    }
}

/// The outcome of editing a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeOutcome {
    /// The edits are made. Without a cause, there were none.
    Done(Causes),

    /// No items are left.
    Emptied(Causes),
    /// The key has no live value.
    Absent,
}
