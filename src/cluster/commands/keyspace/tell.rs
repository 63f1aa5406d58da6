//! Tells what happens to a key: to the log of events, and to the clients that wait for the key.

use crate::cluster::ends::is_there;
use crate::command::{self, Id, waiting};
use crate::store::EntryRef;
use crate::types::Event;

use super::SlotKeyspace;

impl SlotKeyspace<'_> {
    /// Tells whoever wants to know what happened to a key, and who waits for something under it.
    pub(super) fn tell(&self, event: Event, name: &[u8]) {
        self.note_event(event, name);
        self.call_waiting(name);
    }

    /// Tells who waits for something under a key.
    fn call_waiting(&self, name: &[u8]) {
        if self.shared.waits.are_any() {
            let there = self.live(name).and_then(EntryRef::kind);
            // Its consumers are told, all of them.
            let there = there.filter(|_| self.command != Id::XGroupDestroy);
            let row = command::table::by_wire(self.command.wire());
            let is_taken = row.is_some_and(|row| waiting::awaited(row).is_some());
            self.shared.waits.happened(self.place(name).stored(), there, is_taken);
        }
    }

    /// Tells that the present command has written a value.
    pub(super) fn tell_written(&self, name: &[u8]) {
        if self.shared.events.are_wanted() || self.shared.waits.are_any() {
            match self.written_event() {
                Some(event) => self.tell(event, name),
                // The next consumer has its turn.
                None if self.command == Id::XReadGroup => self.call_waiting(name),
                None => {}
            }
        }
    }

    pub(super) fn note_written(&self, name: &[u8]) {
        if let Some(event) = self.written_event().filter(|_| self.shared.events.are_wanted()) {
            self.note_event(event, name);
        }
    }

    /// Tells of a value whose time is over, before a write takes it away. The sweep will not find
    /// it any more, and clients may still keep it.
    pub(super) fn note_ended(&self, name: &[u8]) {
        if self.shared.events.are_wanted()
            && let Some(entry) = self.look(name)
            && !entry.is_tombstone()
            && !is_there(entry, self.now)
        {
            // Else it is a hash whose last field has ended.
            let event = if entry.is_expired(self.now) { Event::Expired } else { Event::Del };
            self.note_event(event, name);
        }
    }

    fn note_event(&self, event: Event, name: &[u8]) {
        if self.shared.events.are_wanted() {
            self.shared.events.note(event, self.place(name).stored());
        }
    }

    /// The event of a value that the present command writes. Nobody is told who has which entry of
    /// a stream.
    fn written_event(&self) -> Option<Event> {
        Some(match self.command {
            Id::XReadGroup | Id::XAck | Id::XClaim | Id::XAutoClaim => return None,
            Id::HPExpire | Id::HExpireAt | Id::HPExpireAt => Event::HExpire,
            Id::XGroupCreate => Event::XGroupCreate,
            Id::XGroupSetId => Event::XGroupSetId,
            Id::XGroupDestroy => Event::XGroupDestroy,
            Id::XGroupCreateConsumer => Event::XGroupCreateConsumer,
            Id::XGroupDelConsumer => Event::XGroupDelConsumer,
            Id::Incr | Id::Decr | Id::IncrBy | Id::DecrBy => Event::IncrBy,
            Id::IncrByFloat => Event::IncrByFloat,
            Id::Append => Event::Append,
            Id::SetRange => Event::SetRange,
            Id::ZIncrBy => Event::ZIncr,
            Id::Sort => Event::SortStore,
            Id::Rename | Id::RenameNx => Event::RenameTo,
            Id::Copy => Event::CopyTo,
            Id::HMSet | Id::HSetNx => Event::HSet,
            Id::SMove => Event::SAdd,
            Id::BitField => Event::SetBit,
            Id::PfMerge => Event::PfAdd,
            Id::GeoAdd => Event::ZAdd,
            Id::GeoRadius | Id::GeoRadiusByMember => Event::GeoSearchStore,
            command => command.event(),
        })
    }
}
