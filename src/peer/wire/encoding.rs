//! The elements of postcard's format. The headers of bundles use them directly, because serde
//! costs more there than the rest of the encoding.

use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// The bit that is set in each byte of a varint but the last.
const CONTINUES: u8 = 0x80;

/// The position of the bits that each byte of a varint holds. Loops over it are unrolled.
const SHIFTS: [u32; 10] = [0, 7, 14, 21, 28, 35, 42, 49, 56, 63];

/// A destination for postcard that needs no `memcpy` for a small integer.
struct Appender<'a>(&'a mut Vec<u8>);

impl Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Appends the encoding of a value.
#[inline]
pub(super) fn append(out: &mut Vec<u8>, value: &impl Serialize) -> postcard::Result<()> {
    postcard::serialize_with_flavor(value, Appender(out))
}

const fn low_byte(value: u64) -> u8 {
    value.to_le_bytes()[0]
}

/// Appends a varint.
#[inline]
pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= u64::from(CONTINUES) {
        out.push(low_byte(value) | CONTINUES);
        value >>= 7;
    }
    out.push(low_byte(value));
}

/// Writes a varint that ends at offset `end`, and returns its start. It must fit there.
#[inline]
pub(super) fn put_varint_before(bytes: &mut [u8], end: usize, mut value: u64) -> usize {
    let start = end.saturating_sub(1).saturating_sub((value | 1).ilog2() as usize / 7);
    if let Some([first @ .., last]) = bytes.get_mut(start..end) {
        for byte in first {
            *byte = low_byte(value) | CONTINUES;
            value >>= 7;
        }
        *last = low_byte(value);
    }
    start
}

/// Takes a varint from the start of `rest`; `None` if it is truncated, or too large for `T`.
#[inline]
pub(super) fn take_varint<T: TryFrom<u64>>(rest: &mut &[u8]) -> Option<T> {
    let mut value = 0;
    for (at, &shift) in SHIFTS.iter().enumerate() {
        let byte = *rest.get(at)?;
        value |= u64::from(byte & !CONTINUES).wrapping_shl(shift);
        if byte < CONTINUES {
            *rest = rest.get(at.wrapping_add(1)..)?;
            return T::try_from(value).ok().filter(|_| shift < 63 || byte <= 1);
        }
    }
    None
}

/// Takes a byte string with its length from the start of `rest`.
#[inline]
pub(super) fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length: usize = take_varint(rest)?;
    rest.split_off(..length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_varint_is_written_as_by_postcard(bits: u64, shift in 0..64_u32) {
            let value = bits.wrapping_shr(shift);
            let expected = postcard::to_stdvec(&value).unwrap();
            let mut out = Vec::new();
            put_varint(&mut out, value);
            prop_assert_eq!(&out, &expected);
            let mut head = [0; 10];
            let start = put_varint_before(&mut head, 10, value);
            prop_assert_eq!(head.get(start..), Some(&*expected));
        }

        #[test]
        fn a_varint_is_read_as_by_postcard(
            mut bytes in proptest::collection::vec(CONTINUES..=u8::MAX, 0..12), last: u8
        ) {
            bytes.push(last);
            prop_assert_eq!(take_varint(&mut &*bytes), postcard::from_bytes::<u64>(&bytes).ok());
        }
    }
}
