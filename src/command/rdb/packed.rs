//! The encodings that hold many elements in one string.
//!
//! ```text
//! listpack  size (4) │ count (2) │ elements, each followed by its size │ 255
//! ziplist   size (4) │ tail (4) │ count (2) │ elements, each after the previous one's size │ 255
//! zipmap    count (1) │ pairs of a name and a padded value │ 255
//! intset    width (4) │ count (4) │ integers
//! ```

use super::error::Fault;
use super::input::{Input, Text};

const END: u8 = 0xFF;
/// The value of the count field of a listpack or ziplist whose number of elements does not fit in
/// that field.
const UNCOUNTED: u16 = u16::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    Listpack,
    Ziplist,
    Zipmap,
    Intset,
}

impl Packing {
    fn malformed(self) -> Fault {
        Fault::Malformed(match self {
            Self::Listpack => "listpack",
            Self::Ziplist => "ziplist",
            Self::Zipmap => "zipmap",
            Self::Intset => "intset",
        })
    }
}

#[derive(Clone, Copy)]
pub(super) enum Element<'a> {
    Bytes(&'a [u8]),
    Integer(i64),
}

impl<'a> Element<'a> {
    pub(super) fn text(self) -> Text<'a> {
        match self {
            Self::Bytes(bytes) => Text::Borrowed(bytes),
            Self::Integer(number) => Text::of_integer(number),
        }
    }
}

/// A cursor over the elements of a packed string.
pub(super) struct Elements<'a> {
    packing: Packing,
    /// The elements, without the header and the end marker.
    input: Input<'a>,
    /// The number of elements that the header declares, if it does.
    declared: Option<u64>,
    count: u64,
    /// The size of each integer of an intset.
    width: usize,
}

impl<'a> Elements<'a> {
    pub(super) fn new(packing: Packing, bytes: &'a [u8]) -> Result<Self, Fault> {
        Self::open(packing, bytes).map_err(|_| packing.malformed())
    }

    fn open(packing: Packing, bytes: &'a [u8]) -> Result<Self, Fault> {
        let body =
            if packing == Packing::Intset { Some(bytes) } else { bytes.strip_suffix(&[END]) };
        let mut input = Input::new(body.ok_or(Fault::Truncated)?, usize::MAX);
        let mut width = 0;
        let declared = match packing {
            Packing::Listpack | Packing::Ziplist => {
                if long_size(&mut input)? != bytes.len() {
                    return Err(packing.malformed());
                }
                if packing == Packing::Ziplist {
                    input.bytes(4)?;
                }
                let count = u16::from_le_bytes(input.array()?);
                (count != UNCOUNTED).then_some(count.into())
            }
            Packing::Zipmap => Some(2 * u64::from(input.byte()?)).filter(|count| *count < 2 * 254),
            Packing::Intset => {
                width = long_size(&mut input)?;
                if !matches!(width, 2 | 4 | 8) {
                    return Err(packing.malformed());
                }
                Some(u32::from_le_bytes(input.array()?).into())
            }
        };
        Ok(Self { packing, input, declared, count: 0, width })
    }

    /// Returns the next element, or `None` after the last.
    pub(super) fn next(&mut self) -> Result<Option<Element<'a>>, Fault> {
        if self.input.rest().is_empty() {
            let is_complete = self.declared.is_none_or(|declared| declared == self.count);
            return if is_complete { Ok(None) } else { Err(self.packing.malformed()) };
        }
        let element = match self.packing {
            Packing::Listpack => listpack_element(&mut self.input),
            Packing::Ziplist => ziplist_element(&mut self.input),
            Packing::Zipmap => zipmap_element(&mut self.input, self.count % 2 == 1),
            Packing::Intset => integer(&mut self.input, self.width),
        };
        self.count += 1;
        // The whole packed string is in memory, so a truncated element means corrupt data, not that
        // more input is needed.
        element.map(Some).map_err(|_| self.packing.malformed())
    }

    /// Returns the next element, which must exist.
    pub(super) fn required(&mut self) -> Result<Element<'a>, Fault> {
        self.next()?.ok_or_else(|| self.packing.malformed())
    }

    /// Returns the next element, which must be an integer.
    pub(super) fn integer(&mut self) -> Result<i64, Fault> {
        match self.required()? {
            Element::Integer(number) => Ok(number),
            Element::Bytes(_) => Err(self.packing.malformed()),
        }
    }
}

fn long_size(input: &mut Input<'_>) -> Result<usize, Fault> {
    Ok(u32::from_le_bytes(input.array()?) as usize)
}

/// Reads a signed little-endian integer of 1 to 8 bytes.
fn integer<'a>(input: &mut Input<'a>, width: usize) -> Result<Element<'a>, Fault> {
    let high_aligned =
        input.bytes(width)?.iter().fold(0, |number, byte| number >> 8 | u64::from(*byte) << 56);
    Ok(Element::Integer(high_aligned.cast_signed() >> (64 - 8 * width)))
}

fn string<'a>(input: &mut Input<'a>, length: usize) -> Result<Element<'a>, Fault> {
    input.bytes(length).map(Element::Bytes)
}

fn listpack_element<'a>(input: &mut Input<'a>) -> Result<Element<'a>, Fault> {
    let before = input.rest().len();
    let first = input.byte()?;
    let element = match first {
        0x00..0x80 => Element::Integer(first.into()),
        0x80..0xC0 => string(input, usize::from(first & 0x3F))?,
        // 13 bits with a sign.
        0xC0..0xE0 => {
            Element::Integer((i16::from_be_bytes([first, input.byte()?]) << 3 >> 3).into())
        }
        0xE0..0xF0 => {
            let length = u16::from_be_bytes([first & 0x0F, input.byte()?]);
            string(input, length.into())?
        }
        0xF0 => {
            let length = long_size(input)?;
            string(input, length)?
        }
        0xF1 => integer(input, 2)?,
        0xF2 => integer(input, 3)?,
        0xF3 => integer(input, 4)?,
        0xF4 => integer(input, 8)?,
        _ => return Err(Packing::Listpack.malformed()),
    };
    // The element's size follows it, in groups of 7 bits. At three boundary sizes, some Redis
    // releases write one extra group, which is zero and comes first.
    let size = before - input.rest().len();
    let groups = size.ilog2() as usize / 7 + 1;
    let is_padded = input.rest().first() == Some(&0);
    let stored = input.bytes(groups + usize::from(is_padded))?;
    if stored.iter().fold(0, |size, byte| size << 7 | u64::from(byte & 0x7F)) != size as u64 {
        return Err(Packing::Listpack.malformed());
    }
    Ok(element)
}

fn ziplist_element<'a>(input: &mut Input<'a>) -> Result<Element<'a>, Fault> {
    if input.byte()? == 0xFE {
        input.bytes(4)?;
    }
    let first = input.byte()?;
    match first {
        0x00..0x40 => string(input, first.into()),
        0x40..0x80 => {
            let length = u16::from_be_bytes([first & 0x3F, input.byte()?]);
            string(input, length.into())
        }
        0x80..0xC0 => {
            let length = u32::from_be_bytes(input.array()?);
            string(input, length as usize)
        }
        0xC0 => integer(input, 2),
        0xD0 => integer(input, 4),
        0xE0 => integer(input, 8),
        0xF0 => integer(input, 3),
        0xFE => integer(input, 1),
        0xF1..0xFE => Ok(Element::Integer((first - 0xF1).into())),
        _ => Err(Packing::Ziplist.malformed()),
    }
}

fn zipmap_element<'a>(input: &mut Input<'a>, is_value: bool) -> Result<Element<'a>, Fault> {
    let length = match input.byte()? {
        0xFE => long_size(input)?,
        END => return Err(Packing::Zipmap.malformed()),
        short => short.into(),
    };
    let padding = if is_value { input.byte()? } else { 0 };
    let element = string(input, length)?;
    input.bytes(padding.into())?;
    Ok(element)
}
