//! Lua strings: immutable, reference-counted byte strings.

use std::cell::Cell;
use std::fmt;
use std::ops::Deref;
use std::rc::Rc;

use super::heap;

/// The overhead in bytes that a string adds to the interpreter's memory use, besides its bytes.
const STRING_OVERHEAD: usize = 48;

/// A Lua string.
#[derive(Clone)]
pub(crate) struct Text(Rc<TextData>);

struct TextData {
    /// The cached hash; 0 until it is first computed.
    hash: Cell<u64>,
    bytes: Box<[u8]>,
}

impl Text {
    /// Creates a string, and adds its size to the interpreter's memory use.
    pub(crate) fn new(bytes: impl Into<Box<[u8]>>) -> Self {
        let bytes = bytes.into();
        heap::charge(STRING_OVERHEAD + bytes.len());
        Self(Rc::new(TextData { hash: Cell::new(0), bytes }))
    }

    /// Returns the hash of a string with these bytes. It is never 0.
    pub(super) fn hash_of(bytes: &[u8]) -> u64 {
        heap::hash(bytes) | 1
    }

    pub(super) fn hash(&self) -> u64 {
        let known = self.0.hash.get();
        if known != 0 {
            return known;
        }
        let hash = Self::hash_of(&self.0.bytes);
        self.0.hash.set(hash);
        hash
    }
}

impl Drop for TextData {
    fn drop(&mut self) {
        heap::release(STRING_OVERHEAD + self.bytes.len());
    }
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0) || **self == **other
    }
}

impl Eq for Text {}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self::new(text.as_bytes())
    }
}

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Self {
        Self::new(bytes)
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self::new(text.into_bytes())
    }
}

impl From<Vec<u8>> for Text {
    fn from(bytes: Vec<u8>) -> Self {
        Self::new(bytes)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(self))
    }
}
