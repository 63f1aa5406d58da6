//! A large string in a write buffer, of which only the chunks that commands touch are copied.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use chickadee_base::types::{Blocks, WallMillis};
use chickadee_command::OwnedEntry;

use super::base::{BaseValue, CHUNK, StringCopy};

/// A stored string, with the changes of a write buffer.
pub(super) struct StringLayer {
    base: Arc<BaseValue>,
    len: usize,
    /// The chunks that were read or written, by index. Each is padded with zeros to `CHUNK` bytes.
    chunks: BTreeMap<usize, Vec<u8>>,
    is_changed: bool,
    /// The number of calls of [`Self::copy`].
    copies: usize,
}

impl StringLayer {
    pub(super) fn over(base: Arc<BaseValue>) -> Self {
        Self { len: base.bytes(), base, chunks: BTreeMap::new(), is_changed: false, copies: 0 }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the bytes that the write buffer is charged: those copied and those added, and at
    /// most [`Self::len`].
    pub(super) fn charged(&self) -> usize {
        self.len.min(self.chunks.len() * CHUNK + (self.len - self.base.bytes()))
    }

    /// Returns the bytes of a range, as far as the string reaches.
    pub(super) fn read(&mut self, range: Range<usize>) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.visit(range.start..range.end.min(self.len), |piece| bytes.extend_from_slice(piece));
        bytes
    }

    /// Writes `part` at an offset. A gap before it reads as zeros.
    pub(super) fn write(&mut self, at: usize, mut part: &[u8]) {
        if part.is_empty() {
            return;
        }
        self.is_changed = true;
        self.len = self.len.max(at + part.len());
        self.visit(at..at + part.len(), |piece| {
            let (next, rest) = part.split_at(piece.len());
            piece.copy_from_slice(next);
            part = rest;
        });
    }

    /// Returns a copy of the whole string; `None` if it equals the stored one.
    pub(super) fn changed_value(&self, expires_at: Option<WallMillis>) -> Option<OwnedEntry> {
        self.is_changed.then(|| {
            let mut whole = OwnedEntry::string(self.base.block(0), expires_at);
            self.apply_to(&mut whole);
            whole
        })
    }

    /// Returns a copy of the whole string, for one command.
    pub(super) fn copy(&mut self) -> StringCopy {
        self.copies += 1;
        let mut copy = self.base.copy_string();
        self.apply_to(&mut copy.value);
        copy
    }

    pub(super) const fn copies(&self) -> usize {
        self.copies
    }

    fn apply_to(&self, whole: &mut OwnedEntry) {
        for (index, chunk) in &self.chunks {
            let at = index * CHUNK;
            whole.overwrite((at, &chunk[..CHUNK.min(self.len - at)]));
        }
    }

    /// Calls `visit` with the bytes of a range, chunk by chunk.
    fn visit(&mut self, mut range: Range<usize>, mut visit: impl FnMut(&mut [u8])) {
        while !range.is_empty() {
            let chunk = self.chunks.entry(range.start / CHUNK).or_insert_with_key(|index| {
                let mut chunk = self.base.chunk(*index).to_vec();
                chunk.resize(CHUNK, 0);
                chunk
            });
            let offset = range.start % CHUNK;
            let length = range.len().min(CHUNK - offset);
            visit(&mut chunk[offset..offset + length]);
            range.start += length;
        }
    }
}
