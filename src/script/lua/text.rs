//! Lua strings: immutable, reference-counted byte strings.

use std::cell::Cell;
use std::fmt;
use std::ops::Deref;
use std::rc::Rc;

use super::heap;

/// The overhead in bytes that a string adds to the interpreter's memory use, besides its bytes.
const STRING_OVERHEAD: usize = 48;
/// The longest string that needs no allocation for its bytes.
const INLINE_MAX: usize = 22;

/// A Lua string.
#[derive(Clone)]
pub(crate) struct Text(Rc<TextData>);

struct TextData {
    /// The cached hash; 0 until it is first computed.
    hash: Cell<u64>,
    bytes: TextBytes,
}

enum TextBytes {
    Inline { len: u8, bytes: [u8; INLINE_MAX] },
    Boxed(Box<[u8]>),
}

impl TextBytes {
    fn copy(source: &[u8]) -> Self {
        let mut bytes = [0_u8; INLINE_MAX];
        let (Ok(len), Some(used)) = (u8::try_from(source.len()), bytes.get_mut(..source.len()))
        else {
            return Self::Boxed(source.into());
        };
        used.copy_from_slice(source);
        Self::Inline { len, bytes }
    }

    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Self::Boxed(bytes) => bytes,
        }
    }
}

impl Text {
    /// Creates a string, and adds its size to the interpreter's memory use.
    fn new(bytes: TextBytes) -> Self {
        heap::charge(STRING_OVERHEAD + bytes.as_slice().len());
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
        let hash = Self::hash_of(self.0.bytes.as_slice());
        self.0.hash.set(hash);
        hash
    }
}

impl Drop for TextData {
    fn drop(&mut self) {
        heap::release(STRING_OVERHEAD + self.bytes.as_slice().len());
    }
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0.bytes.as_slice()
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
        Self::from(text.as_bytes())
    }
}

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Self {
        Self::new(TextBytes::copy(bytes))
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self::from(text.into_bytes())
    }
}

impl From<Vec<u8>> for Text {
    fn from(bytes: Vec<u8>) -> Self {
        Self::new(TextBytes::Boxed(bytes.into_boxed_slice()))
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copied_string_equals_a_moved_one() {
        for length in [0, INLINE_MAX, INLINE_MAX + 1, 256] {
            let bytes = vec![b'x'; length];
            let copied = Text::from(bytes.as_slice());
            let moved = Text::from(bytes);
            assert_eq!(copied, moved);
            assert_eq!(copied.hash(), moved.hash());
        }
    }
}
