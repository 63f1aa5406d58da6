//! The encoding of items within a block. Each *text*, an arbitrary byte string, is prefixed by its
//! length.

/// A length byte that announces a four-byte length.
const LONG: u8 = u8::MAX;
/// A byte in place of a hash value's length byte. It announces an expiry, which is followed by the
/// value with its own length. A text of `TIMED` bytes therefore uses the `LONG` form.
const TIMED: u8 = LONG - 1;
/// Bytes of an expiry.
const TIME: usize = 8;
/// Bytes of a score.
pub(super) const SCORE: usize = 8;

/// The fields of an item, in their encoded order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// A text: an element of a list, a member of a set.
    Text,
    /// A field and its value.
    Pair,
    /// A member and its score.
    Scored,
    /// A score and its member, the order in which sorted sets compare them.
    Ranked,
}

/// A decoded item, borrowed from its block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Item<'a> {
    /// The text, the field or the member.
    pub(super) name: &'a [u8],
    /// The value or the score; empty if the item has neither.
    pub(super) payload: &'a [u8],
    /// The expiry of the value, in milliseconds since 1970; 0 for none.
    pub(super) ends_at: u64,
    /// The encoded length in bytes.
    pub(super) len: usize,
}

impl Layout {
    /// Decodes the first item of `bytes`. Returns `None` if they are empty or corrupt.
    #[inline]
    pub(super) fn first(self, bytes: &[u8]) -> Option<Item<'_>> {
        let none = &[][..];
        let (before, rest) = match self {
            Self::Ranked => bytes.split_at_checked(SCORE)?,
            Self::Text | Self::Pair | Self::Scored => (none, bytes),
        };
        let (name, mut rest) = text(rest)?;
        let mut ends_at = 0;
        if self == Self::Pair && rest.first() == Some(&TIMED) {
            let (time, behind) = rest.get(1..)?.split_first_chunk::<TIME>()?;
            (ends_at, rest) = (u64::from_le_bytes(*time), behind);
        }
        let (other, rest) = match self {
            Self::Text => (none, rest),
            Self::Pair => text(rest)?,
            Self::Scored => rest.split_at_checked(SCORE)?,
            Self::Ranked => (before, rest),
        };
        Some(Item { name, payload: other, ends_at, len: bytes.len() - rest.len() })
    }

    /// Iterates over the items in `bytes`.
    pub(super) fn items(self, mut bytes: &[u8]) -> impl Iterator<Item = Item<'_>> {
        std::iter::from_fn(move || {
            let item = self.first(bytes)?;
            bytes = bytes.get(item.len..)?;
            Some(item)
        })
    }

    /// Returns the offset and the item with this name.
    pub(super) fn find<'a>(self, bytes: &'a [u8], name: &[u8]) -> Option<(usize, Item<'a>)> {
        // The search visits dozens of items, so it is specialized for each layout.
        let at = match self {
            Self::Text => self.search(bytes, name, |at| Self::Text.end(bytes, at)),
            Self::Pair => self.search(bytes, name, |at| Self::Pair.end(bytes, at)),
            Self::Scored => self.search(bytes, name, |at| Self::Scored.end(bytes, at)),
            Self::Ranked => self.search(bytes, name, |at| Self::Ranked.end(bytes, at)),
        }?;
        Some((at, self.first(&bytes[at..])?))
    }

    /// Returns the offset of the item with this name. Names often differ only at their ends, so
    /// their last two bytes are compared first.
    fn search(
        self,
        bytes: &[u8],
        name: &[u8],
        end: impl Fn(usize) -> Option<usize>,
    ) -> Option<usize> {
        let before = if self == Self::Ranked { SCORE } else { 0 };
        let length_len = if name.len() < usize::from(TIMED) { 1 } else { 5 };
        let last = name.last_chunk::<2>();
        let last_at = before + length_len + name.len().saturating_sub(2);
        let mut at = 0;
        while at < bytes.len() {
            let may_be = last.is_none() || bytes.get(at + last_at..)?.first_chunk() == last;
            if may_be && self.first(&bytes[at..])?.name == name {
                return Some(at);
            }
            at = end(at)?;
        }
        None
    }

    /// Returns the end offset of the item at `at` without decoding it, since most items are only
    /// skipped.
    #[inline]
    pub(super) fn end(self, bytes: &[u8], at: usize) -> Option<usize> {
        let behind = |at: usize| match bytes.get(at) {
            Some(&(TIMED..=LONG)) | None => None,
            Some(length) => Some(at + 1 + usize::from(*length)),
        };
        let end = match self {
            Self::Text => behind(at),
            Self::Pair => behind(at).and_then(behind),
            Self::Scored => behind(at).map(|end| end + SCORE),
            Self::Ranked => behind(at + SCORE),
        };
        end.or_else(|| self.end_of_long(bytes, at))
    }

    #[cold]
    fn end_of_long(self, bytes: &[u8], at: usize) -> Option<usize> {
        Some(at + self.first(bytes.get(at..)?)?.len)
    }

    /// Returns the size of an item if `bytes` are `count` texts of equal length, as in a queue of
    /// ids. Checking that is several times faster than stepping from item to item, where each read
    /// depends on the previous one.
    pub(super) fn common_size(self, bytes: &[u8], count: usize) -> Option<usize> {
        let length = *bytes.first().filter(|length| self == Self::Text && **length < TIMED)?;
        let size = 1 + usize::from(length);
        (size * count == bytes.len() && bytes.chunks_exact(size).all(|item| item[0] == length))
            .then_some(size)
    }

    /// Returns the offsets of all items.
    pub(super) fn starts(self, bytes: &[u8]) -> Vec<usize> {
        let mut starts = Vec::with_capacity(64);
        let mut at = 0;
        while at < bytes.len()
            && let Some(end) = self.end(bytes, at).filter(|end| *end <= bytes.len())
        {
            starts.push(at);
            at = end;
        }
        starts
    }

    /// Skips up to `count` items. Returns the offset reached and the number skipped.
    pub(super) fn skip(self, bytes: &[u8], count: usize) -> (usize, usize) {
        match self {
            Self::Text => walk(bytes.len(), count, |at| Self::Text.end(bytes, at)),
            Self::Ranked => walk(bytes.len(), count, |at| Self::Ranked.end(bytes, at)),
            Self::Pair | Self::Scored => walk(bytes.len(), count, |at| self.end(bytes, at)),
        }
    }

    /// Encodes a hash field and its value. `ends_at` is the expiry, or 0 for none.
    pub(super) fn field(self, name: &[u8], value: &[u8], ends_at: u64) -> Vec<u8> {
        if ends_at == 0 {
            return self.item(name, value);
        }
        let mut out = Vec::with_capacity(name.len() + value.len() + 20);
        put_text(&mut out, name);
        out.push(TIMED);
        out.extend_from_slice(&ends_at.to_le_bytes());
        put_text(&mut out, value);
        out
    }

    /// Encodes an item.
    pub(super) fn item(self, name: &[u8], payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(name.len() + payload.len() + 10);
        self.put(&mut out, name, payload);
        out
    }

    /// Appends an encoded item.
    pub(super) fn put(self, out: &mut Vec<u8>, name: &[u8], payload: &[u8]) {
        if self == Self::Ranked {
            out.extend_from_slice(payload);
        }
        put_text(out, name);
        match self {
            Self::Text | Self::Ranked => {}
            Self::Pair => put_text(out, payload),
            Self::Scored => out.extend_from_slice(payload),
        }
    }
}

/// Skips up to `count` items in `length` bytes. Returns the offset reached and the number skipped.
fn walk(length: usize, count: usize, end: impl Fn(usize) -> Option<usize>) -> (usize, usize) {
    let mut at = 0;
    let mut nth = 0;
    while nth < count
        && at < length
        && let Some(end) = end(at).filter(|end| *end <= length)
    {
        (at, nth) = (end, nth + 1);
    }
    (at, nth)
}

/// Splits `bytes` into the text at their start and the remainder.
#[inline]
fn text(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    if *length < TIMED {
        return rest.split_at_checked(usize::from(*length));
    }
    // `TIMED` is valid only before a hash value, where `Layout::first` has already consumed it.
    if *length == TIMED {
        return None;
    }
    let (length, rest) = rest.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

/// Appends a text with its length.
pub(super) fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    match u8::try_from(text.len()) {
        Ok(length) if length < TIMED => out.push(length),
        _ => {
            out.push(LONG);
            out.extend_from_slice(&u32::try_from(text.len()).unwrap_or(u32::MAX).to_le_bytes());
        }
    }
    out.extend_from_slice(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_of_any_length_round_trip() {
        let short = vec![b's'; 253];
        let edge = vec![b'e'; 254];
        let long = vec![b'l'; 70_000];
        for layout in [Layout::Text, Layout::Pair, Layout::Scored, Layout::Ranked] {
            let other = |name: &[u8]| match layout {
                Layout::Text => Vec::new(),
                Layout::Pair => name.to_vec(),
                Layout::Scored | Layout::Ranked => vec![7; SCORE],
            };
            let names = [&short[..], &edge, b"", &long];
            let bytes: Vec<u8> =
                names.iter().flat_map(|name| layout.item(name, &other(name))).collect();
            let back: Vec<_> = layout.items(&bytes).collect();
            assert_eq!(back.iter().map(|item| item.name).collect::<Vec<_>>(), names);
            assert!(back.iter().all(|item| item.payload == other(item.name)));
            assert_eq!(back.iter().map(|item| item.len).sum::<usize>(), bytes.len());
            let (at, found) = layout.find(&bytes, b"").expect("it is there");
            assert_eq!((at, found), (back[0].len + back[1].len, back[2]));
            for cut in [1, 100, 300, bytes.len() - 1] {
                assert!(layout.items(&bytes[..cut]).count() < names.len());
            }
        }
    }
}
