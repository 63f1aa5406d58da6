//! The cache of script sources by hash, for `EVALSHA`.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::TEXT_MAX;

/// Maximum bytes of the loaded sources, and separately of all others that a node caches.
const TEXTS_MAX: usize = 16 * 1024 * 1024;
/// The overhead in bytes that is charged for each source.
const ENTRY_OVERHEAD: usize = 128;

/// The SHA-1 of a script's source, by which clients call it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sha([u8; 20]);

impl Sha {
    /// Computes the hash of a source.
    pub fn of(text: &[u8]) -> Self {
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, text);
        Self(hash.as_ref().try_into().unwrap_or_default())
    }

    /// Returns the bytes of the hash, as sent between nodes.
    pub const fn bytes(self) -> [u8; 20] {
        self.0
    }

    /// Wraps a hash that was received from another node.
    pub const fn from_bytes(bytes: [u8; 20]) -> Self {
        Self(bytes)
    }

    /// Parses exactly 40 hexadecimal digits.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = <&[u8; 40]>::try_from(text).ok()?;
        // Loops without an early exit are vectorized.
        let is_hex = text.iter().fold(true, |all, digit| all & digit.is_ascii_hexdigit());
        // Only letters have bit 6, and their low bits count from 1.
        let value = |digit: u8| (digit & 0xf) + 9 * (digit >> 6);
        let mut bytes = [0_u8; 20];
        for (byte, [high, low]) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
            *byte = (value(*high) << 4) | value(*low);
        }
        is_hex.then_some(Self(bytes))
    }
}

impl fmt::Display for Sha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A node's cache of script sources. Those of `SCRIPT LOAD` stay. Of the others, the least recently
/// used one is evicted first.
#[derive(Debug, Default)]
pub struct SourceCache {
    loaded: BTreeMap<Sha, Bytes>,
    loaded_bytes: usize,
    known: BTreeMap<Sha, (Bytes, u64)>,
    /// The hashes, ordered by the time of their last use.
    uses: BTreeMap<u64, Sha>,
    now: u64,
    bytes: usize,
}

impl SourceCache {
    /// Keeps a source until [`Self::clear`]. Returns false if that would exceed the limit.
    pub fn load(&mut self, sha: Sha, text: &[u8]) -> bool {
        if self.loaded.contains_key(&sha) {
            return true;
        }
        let size = text.len() + ENTRY_OVERHEAD;
        if text.len() > TEXT_MAX || self.loaded_bytes + size > TEXTS_MAX {
            return false;
        }
        if let Some((cached, used)) = self.known.remove(&sha) {
            self.uses.remove(&used);
            self.bytes -= cached.len() + ENTRY_OVERHEAD;
        }
        self.loaded.insert(sha, Bytes::copy_from_slice(text));
        self.loaded_bytes += size;
        true
    }

    /// Caches a source under its hash, unless it exceeds the size limit of a script.
    pub fn insert(&mut self, sha: Sha, text: &[u8]) {
        if text.len() <= TEXT_MAX && self.find(sha).is_none() {
            self.bytes += text.len() + ENTRY_OVERHEAD;
            self.known.insert(sha, (Bytes::copy_from_slice(text), self.now));
            self.uses.insert(self.now, sha);
            while self.bytes > TEXTS_MAX
                && self.known.len() > 1
                && let Some((_, oldest)) = self.uses.pop_first()
                && let Some((text, _)) = self.known.remove(&oldest)
            {
                self.bytes -= text.len() + ENTRY_OVERHEAD;
            }
        }
    }

    /// Returns the source with this hash, and marks it as used.
    pub fn find(&mut self, sha: Sha) -> Option<Bytes> {
        if let Some(text) = self.loaded.get(&sha) {
            return Some(text.clone());
        }
        self.now += 1;
        let (text, used) = self.known.get_mut(&sha)?;
        self.uses.remove(used);
        self.uses.insert(self.now, sha);
        *used = self.now;
        Some(text.clone())
    }

    /// Returns whether the source with this hash is cached.
    #[cfg(test)]
    pub(crate) fn contains(&self, sha: Sha) -> bool {
        self.known.contains_key(&sha)
    }

    /// Returns the number of cached sources and their size in bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.known.len() + self.loaded.len(), self.bytes + self.loaded_bytes)
    }

    /// Removes all sources.
    pub fn clear(&mut self) {
        *self = Self { now: self.now, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_by_its_hash() {
        let mut texts = SourceCache::default();
        let sha = Sha::of(b"return 1");
        texts.insert(sha, b"return 1");
        assert_eq!(sha.to_string(), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        assert_eq!(Sha::parse(b"E0E1F9FABFC9D4800C877A703B823AC0578FF8DB"), Some(sha));
        assert_eq!(Sha::parse(b"e0"), None);
        for byte in 0..=u8::MAX {
            let first = Sha::parse(&[byte; 40]).map(|sha| u32::from(sha.bytes()[0]));
            assert_eq!(first, char::from(byte).to_digit(16).map(|digit| digit * 0x11));
        }
        assert_eq!(texts.find(sha).as_deref(), Some(&b"return 1"[..]));
        texts.clear();
        assert!(!texts.contains(sha));
    }

    #[test]
    fn a_recently_used_source_survives_eviction() {
        let mut texts = SourceCache::default();
        let used = Sha::of(b"return 0");
        texts.insert(used, b"return 0");
        let mut last = used;
        for number in 0..40 {
            last = Sha::of(&vec![number; 1 << 20]);
            texts.insert(last, &vec![number; 1 << 20]);
            assert!(texts.find(used).is_some());
        }
        assert!(texts.contains(last) && texts.bytes <= TEXTS_MAX);
        assert!(!texts.contains(Sha::of(&vec![0; 1 << 20])));
    }

    #[test]
    fn a_source_that_is_cached_and_loaded_counts_once() {
        let mut texts = SourceCache::default();
        let sha = Sha::of(b"return 1");
        for _ in 0..2 {
            texts.insert(sha, b"return 1");
            assert!(texts.load(sha, b"return 1"));
        }
        assert_eq!(texts.size(), (1, 8 + ENTRY_OVERHEAD));
    }
}
