//! Enters an operation's writes into the journal of a node that serves without a majority.

use chickadee_command::{Id, Property};

use crate::execution::primary::keyspace::SlotKeyspace;

impl SlotKeyspace<'_> {
    /// Lists a key that the current command has set or removed, unless the result depends on the
    /// key's earlier state. A conditional `SET` runs as `SETNX`.
    #[inline]
    pub(super) fn list_if_provisional(&mut self, name: &[u8]) {
        if self.primary.roles.provisional.is_open() {
            self.list_provisional(name);
        }
    }

    #[cold]
    fn list_provisional(&mut self, name: &[u8]) {
        if self.command.has(Property::CarriedOver) && self.shortage.is_none() {
            let store = &self.primary.context.store;
            self.primary.roles.provisional.list(store, self.slot, self.db, name);
            self.is_listed = true;
        }
    }

    /// Counts an operation that has listed no key. A change of an intent table alone runs as
    /// `EXEC`.
    #[inline]
    pub(super) fn count_if_provisional(&self) {
        let journal = &self.primary.roles.provisional;
        if journal.is_open() && !self.is_listed && self.command != Id::Exec {
            journal.count_unlisted(self.slot);
        }
    }
}
