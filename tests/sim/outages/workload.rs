//! The keys and writes of the stories.
//!
//! Each write has a unique value, which can be found in the bytes of a file. A deletion leaves no
//! lasting trace, so it is followed by a write to a *witness*: a second key in the same slot.

use std::collections::BTreeSet;

/// The number of keys, which is enough for every replica set of five nodes.
pub(super) const KEYS: usize = 96;
/// Each round but the first changes one in this many keys.
const STRIDE: usize = 4;
const PREFIX: &[u8] = b"<write:";
const DIGITS: usize = 6;

/// The number of a write. Later writes to a key have higher numbers.
pub(super) type WriteId = usize;

#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) key: usize,
    pub(super) id: WriteId,
    pub(super) is_deletion: bool,
}

impl Write {
    /// Returns the writes of a round. Round 0 creates all keys.
    pub(super) fn round(round: u32) -> impl Iterator<Item = Self> {
        let round = round as usize;
        let keys = (0..KEYS).filter(move |key| round == 0 || key % STRIDE == round % STRIDE);
        keys.map(move |key| Self {
            key,
            id: round * 1_000 + key,
            is_deletion: round > 0 && (key / STRIDE + round / STRIDE).is_multiple_of(2),
        })
    }

    pub(super) fn commands(self) -> Vec<String> {
        let value = format!("<write:{:0DIGITS$}>", self.id);
        let key = key_name(self.key);
        if self.is_deletion {
            vec![format!("DEL {key}"), format!("SET {} {value}", witness_name(self.key))]
        } else {
            vec![format!("SET {key} {value}")]
        }
    }

    /// Returns what a read finds after this write.
    pub(super) fn value(self) -> Option<WriteId> {
        (!self.is_deletion).then_some(self.id)
    }
}

pub(super) fn key_name(key: usize) -> String {
    format!("{{{key}}}key")
}

pub(super) fn witness_name(key: usize) -> String {
    format!("{{{key}}}witness")
}

/// Returns the write whose value is at the start of `bytes`.
pub(super) fn write_at(bytes: &[u8]) -> Option<WriteId> {
    let digits = bytes.strip_prefix(PREFIX)?.get(..DIGITS)?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns the writes whose values are in a file.
pub(super) fn writes_in(file: &[u8]) -> BTreeSet<WriteId> {
    let starts = (0..file.len()).filter(|at| file[*at] == PREFIX[0]);
    starts.filter_map(|at| write_at(&file[at..])).collect()
}
