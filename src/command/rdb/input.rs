//! The primitives of the RDB format: lengths, strings and times.

use std::ops::Deref;

use chickadee_base::types::WallMillis;

use super::error::Fault;
use super::lzf;

/// The length of the longest `i64` as text.
const DIGITS_MAX: usize = 20;

/// A cursor over the bytes that have arrived. Reading past them is [`Fault::Truncated`].
pub(super) struct Input<'a> {
    rest: &'a [u8],
    string_max: usize,
    /// The number of bytes that further compressed strings may still decompress to.
    expansion_left: usize,
}

/// A string as it is stored. The reader works in steps, and repeats a step whose input was
/// incomplete. A string is decoded only when the step's whole input has arrived, so that it is not
/// decompressed again at each repetition.
#[derive(Clone, Copy)]
pub(super) enum Stored<'a> {
    Plain(&'a [u8]),
    Integer(i64),
    Compressed { bytes: &'a [u8], length: usize },
}

/// The bytes of a decoded string.
pub(super) enum Text<'a> {
    Borrowed(&'a [u8]),
    Digits { digits: [u8; DIGITS_MAX], length: usize },
    Owned(Vec<u8>),
}

impl<'a> Stored<'a> {
    pub(super) fn decode(self) -> Result<Text<'a>, Fault> {
        match self {
            Self::Plain(bytes) => Ok(Text::Borrowed(bytes)),
            Self::Integer(number) => Ok(Text::of_integer(number)),
            Self::Compressed { bytes, length } => lzf::decompress(bytes, length)
                .map(Text::Owned)
                .ok_or(Fault::Malformed("compressed string")),
        }
    }
}

impl Text<'_> {
    pub(super) fn of_integer(number: i64) -> Self {
        let mut buffer = itoa::Buffer::new();
        let text = buffer.format(number);
        let mut digits = [0; DIGITS_MAX];
        digits.iter_mut().zip(text.bytes()).for_each(|(digit, byte)| *digit = byte);
        Self::Digits { digits, length: text.len() }
    }
}

impl Deref for Text<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Digits { digits, length } => digits.get(..*length).unwrap_or_default(),
            Self::Owned(bytes) => bytes,
        }
    }
}

impl<'a> Input<'a> {
    pub(super) fn new(bytes: &'a [u8], string_max: usize) -> Self {
        Self { rest: bytes, string_max, expansion_left: usize::MAX }
    }

    /// Limits the total length of the compressed strings, when decompressed.
    pub(super) fn limit_expansion(&mut self, max: usize) {
        self.expansion_left = max;
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(super) fn bytes(&mut self, count: usize) -> Result<&'a [u8], Fault> {
        self.rest.split_off(..count).ok_or(Fault::Truncated)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(Fault::Truncated)?;
        self.rest = rest;
        Ok(*array)
    }

    pub(super) fn byte(&mut self) -> Result<u8, Fault> {
        self.rest.split_off_first().copied().ok_or(Fault::Truncated)
    }

    /// Reads a number of 6, 14, 32 or 64 bits, whose first byte tells the width.
    pub(super) fn length(&mut self) -> Result<u64, Fault> {
        let first = self.byte()?;
        self.length_after(first)
    }

    fn length_after(&mut self, first: u8) -> Result<u64, Fault> {
        match first {
            0x00..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3F, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(Fault::Malformed("length")),
        }
    }

    pub(super) fn skip_lengths(&mut self, count: usize) -> Result<(), Fault> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    fn bounded(&self, length: u64) -> Result<usize, Fault> {
        let max = self.string_max;
        usize::try_from(length).ok().filter(|n| *n <= max).ok_or(Fault::TooLong { length, max })
    }

    pub(super) fn string(&mut self) -> Result<Stored<'a>, Fault> {
        Ok(match self.byte()? {
            0xC0 => Stored::Integer(i8::from_le_bytes(self.array()?).into()),
            0xC1 => Stored::Integer(i16::from_le_bytes(self.array()?).into()),
            0xC2 => Stored::Integer(i32::from_le_bytes(self.array()?).into()),
            0xC3 => {
                let compressed = self.length()?;
                let length = self.length()?;
                let length = self.bounded(length)?;
                self.expansion_left =
                    self.expansion_left.checked_sub(length).ok_or(Fault::TooLarge)?;
                Stored::Compressed { bytes: self.bytes(self.bounded(compressed)?)?, length }
            }
            first => {
                let length = self.length_after(first)?;
                Stored::Plain(self.bytes(self.bounded(length)?)?)
            }
        })
    }

    /// Reads a time in milliseconds. A time before 1970 becomes 1970.
    pub(super) fn time(&mut self) -> Result<WallMillis, Fault> {
        Ok(WallMillis(u64::try_from(i64::from_le_bytes(self.array()?)).unwrap_or(0)))
    }

    /// Skips one tagged datum of a module. Returns false at the tag that ends the module's data.
    pub(super) fn skip_module_datum(&mut self) -> Result<bool, Fault> {
        match self.length()? {
            0 => return Ok(false),
            1 | 2 => self.skip_lengths(1),
            3 => self.bytes(4).map(drop),
            4 => self.bytes(8).map(drop),
            5 => self.string().map(drop),
            _ => Err(Fault::Malformed("module data")),
        }?;
        Ok(true)
    }

    /// Skips the metadata that modules have attached to a key.
    pub(super) fn skip_key_metadata(&mut self) -> Result<(), Fault> {
        let before = self.rest.len();
        for _ in 0..self.length()? {
            self.bytes(4)?;
            while self.skip_module_datum()? {
                self.bounded((before - self.rest.len()) as u64)?;
            }
            self.bounded((before - self.rest.len()) as u64)?;
        }
        Ok(())
    }
}
