//! Moves a value to another key of its slot, and replicates the move instead of the value.
//!
//! The primary replicates `Renamed`, with both keys and the value's old and new versions, and a
//! tombstone for the old key in the same write batch. A replica that lacks the old version applies
//! neither, and answers `MissingBase`. It then gets the value whole, because until the last of
//! several parts it would have the value under neither key.
//!
//! A plain rename that a replica has missed is a write with too few copies, like any other.

use chickadee_base::types::{BodyRef, Db, Kind, RenameRef, Version};
use chickadee_command::collections::HashRef;
use chickadee_peer::wire::replication::ReplicationOp;
use chickadee_store::EditOutcome;

use super::SlotKeyspace;

impl SlotKeyspace<'_> {
    /// Moves a live value to a different key. Returns `false`, and changes nothing, if there is no
    /// such value or no memory for the record that the replicas need.
    pub(super) fn move_value(&mut self, old: &[u8], db: Db, new: &[u8]) -> bool {
        let Some(entry) = self.live(old).filter(|_| self.shortage.is_none()) else { return false };
        let length = entry.value_len();
        let is_timed = matches!(entry.body(), BodyRef::Collection(Kind::Hash, blocks)
            if HashRef::new(blocks, 0, self.now).is_timed());
        let sends_whole = self.is_replicated && !self.can_send_delta(length, 0);
        if sends_whole && self.reserve_transient(length).is_err() {
            return false;
        }
        self.shard.trim_tombstones();
        let from = self.place(old);
        let own = std::mem::replace(&mut self.db, db);
        let to = self.place(new);
        self.notify_if_expired(new);
        self.primary.observers.changes.note(from.hash(), &*self.primary.context.clock);
        let stamp = self.stamp(&to);
        match self.shard.rename(&from, &to, stamp) {
            EditOutcome::Done(base, version) if !sends_whole => {
                let rename = RenameRef { from: from.stored(), base, key: to.stored(), version };
                self.record_write(ReplicationOp::Renamed(rename), 0);
                self.items.add_changed_bytes(length);
            }
            _ => self.record_full_value(&to),
        }
        if is_timed {
            let index = &self.primary.observers.ends;
            index.schedule(to.stored(), index.next_check(from.stored()).unwrap_or(self.now));
        }
        self.notify_written(new);
        self.db = own;
        if self.leaves_tombstones() {
            self.write(old, BodyRef::Tombstone, None);
        } else {
            self.shard.remove(self.slot, from.stored(), Version::MAX);
        }
        self.notify(self.command.removal_event(), old);
        true
    }
}
