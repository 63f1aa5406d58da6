//! Writes a listpack: many elements in one string, readable from both ends.
//!
//! ```text
//! listpack  size (4) │ number of elements (2) │ elements │ 255
//! element   tag and data │ their size, in groups of 7 bits
//! ```

use super::put_length;

/// The bytes of a listpack that are not elements.
const FRAME: usize = 7;

/// The sizes of an element that fill their last group of 7 bits, and on which servers disagree.
const DISPUTED_SIZES: [usize; 3] = [0x3FFF, 0x1F_FFFF, 0xFFF_FFFF];

/// The size of the tag of a long text.
const LONG_TAG: usize = 5;

/// How the size of an element is written if it is one of `DISPUTED_SIZES`. A server reads only its
/// own encoding, and may crash on the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SizeEncoding {
    /// With an additional group of zeros.
    #[default]
    Padded,
    /// In the fewest groups, as Redis 8.8 and Valkey 9.1 expect.
    Compact,
}

impl SizeEncoding {
    /// Returns whether the encodings differ for an element with this text.
    pub fn matters_for(text: &[u8]) -> bool {
        DISPUTED_SIZES.contains(&(text.len() + LONG_TAG))
    }
}

/// The elements of a listpack that is being written.
#[derive(Debug)]
pub(super) struct Listpack {
    sizes: SizeEncoding,
    elements: Vec<u8>,
    count: usize,
}

impl Listpack {
    pub(super) const fn new(sizes: SizeEncoding) -> Self {
        Self { sizes, elements: Vec::new(), count: 0 }
    }

    /// Returns the size of the elements in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.elements.len()
    }

    pub(super) fn push_integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        let [low, high, ..] = bytes;
        let (tag, width) = match number {
            0..0x80 => return self.push(&[low], &[]),
            -0x1000..0x1000 => return self.push(&[0xC0 | high & 0x1F, low], &[]),
            -0x8000..0x8000 => (0xF1, 2),
            -0x8000_0000..0x8000_0000 => (0xF3, 4),
            _ => (0xF4, 8),
        };
        self.push(&[tag], bytes.split_at(width).0);
    }

    pub(super) fn push_count(&mut self, count: usize) {
        self.push_integer(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(super) fn push_text(&mut self, text: &[u8]) {
        let [a, b, c, d, ..] = (text.len() as u64).to_le_bytes();
        match text.len() {
            0..0x40 => self.push(&[0x80 | a], text),
            0x40..0x1000 => self.push(&[0xE0 | b, a], text),
            _ => self.push(&[0xF0, a, b, c, d], text),
        }
    }

    fn push(&mut self, tag: &[u8], data: &[u8]) {
        self.elements.extend_from_slice(tag);
        self.elements.extend_from_slice(data);
        let size = tag.len() + data.len();
        let is_padded = self.sizes == SizeEncoding::Padded && DISPUTED_SIZES.contains(&size);
        let groups = size.ilog2() / 7 + 1 + u32::from(is_padded);
        for group in (0..groups).rev() {
            let [bits, ..] = (size >> (7 * group) & 0x7F).to_le_bytes();
            self.elements.push(if group + 1 == groups { bits } else { bits | 0x80 });
        }
        self.count += 1;
    }

    /// Appends one listpack to `out` as a string. The listpack has the elements of `self`, and then
    /// those of `rest`.
    pub(super) fn put_with(&self, rest: &Self, out: &mut Vec<u8>) {
        let size = FRAME + self.bytes() + rest.bytes();
        put_length(out, size as u64);
        out.extend_from_slice(&u32::try_from(size).unwrap_or(u32::MAX).to_le_bytes());
        // A count of `u16::MAX` means that a reader has to count the elements.
        let count = u16::try_from(self.count + rest.count).unwrap_or(u16::MAX);
        out.extend_from_slice(&count.to_le_bytes());
        out.extend_from_slice(&self.elements);
        out.extend_from_slice(&rest.elements);
        out.push(0xFF);
    }
}
