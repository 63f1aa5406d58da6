//! Writes each value in the oldest encoding that can represent it, so that as many servers as
//! possible can read the result: Redis from 7.0, and Valkey.
//!
//! A value is its type, the number of its items, and the items. The `put_` functions append a
//! single number or item to a buffer, so a caller can write a value of any size in pieces. `stream`
//! writes streams, which are made of `listpack`s.

mod listpack;
mod stream;

use chickadee_base::types::WallMillis;
pub use listpack::SizeEncoding;
pub use stream::{ConsumerState, Delivery, GroupState, StreamCounters, StreamWriter};

use crate::rdb::format::{
    TYPE_HASH, TYPE_HASH_EXPIRING, TYPE_VALKEY_HASH_EXPIRING, VERSION_VALKEY,
};

/// The size of a file header in bytes.
pub const HEADER_LEN: usize = 9;

/// The highest expiry time of a field that Redis accepts, which is in the year 10889.
const FIELD_EXPIRY_MAX: u64 = (1 << 48) - 1;

/// A variant of the format. They differ only in hashes whose fields expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The format of Redis 7.0, which has no field expiry.
    Common,
    /// The format of Redis 7.4, which Valkey does not read.
    Redis,
    /// The format of Valkey 9, which Redis does not read.
    Valkey,
}

impl Dialect {
    /// Returns the RDB version number, as a `DUMP` payload states it.
    pub const fn version(self) -> u16 {
        match self {
            Self::Common => 10,
            Self::Redis => 12,
            Self::Valkey => VERSION_VALKEY,
        }
    }

    /// Returns the type byte with which this dialect stores a hash.
    pub const fn hash_type(self) -> u8 {
        match self {
            Self::Common => TYPE_HASH,
            Self::Redis => TYPE_HASH_EXPIRING,
            Self::Valkey => TYPE_VALKEY_HASH_EXPIRING,
        }
    }

    /// Appends the bytes that precede a hash's field count. Only `Self::Redis` has any: the base
    /// time of the expiries.
    pub fn put_hash_head(self, out: &mut Vec<u8>) {
        if self == Self::Redis {
            // Each expiry is stored as `expiry - base + 1`. With a base of 1, the stored number is
            // the expiry itself, so the earliest expiry need not be known in advance.
            out.extend_from_slice(&1_u64.to_le_bytes());
        }
    }

    /// Appends a field of a hash. [`Self::Common`] omits the expiry.
    pub fn put_field(
        self,
        out: &mut Vec<u8>,
        name: &[u8],
        value: &[u8],
        expires_at: Option<WallMillis>,
    ) {
        if self == Self::Redis {
            put_length(out, expires_at.map_or(0, |at| at.0.min(FIELD_EXPIRY_MAX)));
        }
        put_string(out, name);
        put_string(out, value);
        if self == Self::Valkey {
            out.extend_from_slice(&expires_at.map_or(u64::MAX, |at| at.0).to_le_bytes());
        }
    }
}

/// Returns the header of a file.
pub fn header(version: u16) -> String {
    if version < VERSION_VALKEY {
        format!("REDIS{version:04}")
    } else {
        format!("VALKEY{version:03}")
    }
}

/// Appends a length or a count, in its shortest form.
pub fn put_length(out: &mut Vec<u8>, length: u64) {
    let [.., a, b, c, d] = length.to_be_bytes();
    match length {
        0..0x40 => out.push(d),
        0x40..0x4000 => out.extend_from_slice(&[0x40 | c, d]),
        0x4000..0x1_0000_0000 => out.extend_from_slice(&[0x80, a, b, c, d]),
        _ => out.extend_from_slice(&wide_length(length)),
    }
}

/// Encodes a count in the 9-byte form, which fits any count. A writer can reserve these bytes, and
/// fill them in after it has written the items.
pub fn wide_length(length: u64) -> [u8; 9] {
    let mut bytes = [0x81; 9];
    let [_, number @ ..] = &mut bytes;
    *number = length.to_be_bytes();
    bytes
}

/// Appends a string. As in Redis, the text of a 32-bit integer is stored as a number.
pub fn put_string(out: &mut Vec<u8>, text: &[u8]) {
    let Some(number) = integer_of(text) else {
        put_length(out, text.len() as u64);
        return out.extend_from_slice(text);
    };
    let [a, b, c, d] = number.to_le_bytes();
    match number {
        -0x80..0x80 => out.extend_from_slice(&[0xC0, a]),
        -0x8000..0x8000 => out.extend_from_slice(&[0xC1, a, b]),
        _ => out.extend_from_slice(&[0xC2, a, b, c, d]),
    }
}

/// Appends a member of a sorted set.
pub fn put_scored(out: &mut Vec<u8>, member: &[u8], score: f64) {
    put_string(out, member);
    out.extend_from_slice(&score.to_le_bytes());
}

/// Returns the integer whose canonical text is `text`.
fn integer_of(text: &[u8]) -> Option<i32> {
    if text.len() > "-2147483648".len() {
        return None;
    }
    let number: i32 = str::from_utf8(text).ok()?.parse().ok()?;
    (itoa::Buffer::new().format(number).as_bytes() == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_text_of_an_integer_is_stored_as_a_number() {
        let encoded = |text: &str| {
            let mut out = Vec::new();
            put_string(&mut out, text.as_bytes());
            out
        };
        assert_eq!(encoded("-128"), [0xC0, 0x80]);
        assert_eq!(encoded("128"), [0xC1, 0x80, 0]);
        assert_eq!(encoded("32768"), [0xC2, 0, 0x80, 0, 0]);
        for text in ["", "+1", "01", "-0", " 1", "2147483648"] {
            assert_eq!(encoded(text).split_off(1), text.as_bytes());
        }
    }
}
