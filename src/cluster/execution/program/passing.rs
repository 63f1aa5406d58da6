//! The large strings that a write buffer reads whole without keeping them. It has a copy of one at
//! a time, so a transaction can count or combine more bitmaps than fit in its memory.
//!
//! This applies beyond 8 MiB of such strings. Each is then copied only for the command that reads
//! it.

use chickadee_command::OwnedEntry;

use super::string_layer::StringLayer;
use crate::limits::{
    WRITE_BUFFER_REREAD_STRINGS_MAX, WRITE_BUFFER_REREADS_MAX, WRITE_BUFFER_STRINGS_MAX,
};

/// The state of a write buffer in which a copy is valid.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct CopyTag {
    /// The position of the string's entry.
    pub(super) position: usize,
    /// The write buffer's number of changes.
    pub(super) changes: usize,
}

/// The copy of the string that was last read.
#[derive(Default)]
pub(super) struct PassingString {
    tag: Option<CopyTag>,
    value: OwnedEntry,
    /// The bytes of all such strings that other nodes must send. They stay until the attempt ends.
    fetched: usize,
}

impl PassingString {
    /// Copies a string, unless the copy is current. Returns `false` instead if a write buffer of
    /// `bytes` bytes should keep the string.
    pub(super) fn load(&mut self, layer: &mut StringLayer, tag: CopyTag, bytes: usize) -> bool {
        if self.tag == Some(tag) {
            return true;
        }
        let is_reread = layer.copies() >= WRITE_BUFFER_REREADS_MAX;
        let limit =
            if is_reread { WRITE_BUFFER_REREAD_STRINGS_MAX } else { WRITE_BUFFER_STRINGS_MAX };
        if bytes + layer.len() <= limit {
            return false;
        }
        // Free the old copy first.
        self.value = OwnedEntry::default();
        let copy = layer.copy();
        if !copy.is_local && layer.copies() == 1 {
            self.fetched += layer.len();
        }
        self.value = copy.value;
        self.tag = Some(tag);
        true
    }

    pub(super) const fn value(&self) -> &OwnedEntry {
        &self.value
    }

    pub(super) const fn fetched(&self) -> usize {
        self.fetched
    }
}
