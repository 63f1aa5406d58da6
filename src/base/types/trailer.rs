//! Optional data after the last field of a file or message whose format is released.
//!
//! postcard is positional, and a decoder ignores the bytes after the fields that it knows. So a
//! message can grow at its very end: an older release skips the addition, and a newer one finds it
//! missing from an older sender. This works only for the last field of the outermost message.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The byte that introduces a trailer.
const MARKER: u8 = 0xe1;

/// The last field of a message. `None` takes no bytes, so the message is then encoded as in the
/// release without the trailer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trailer<T>(pub Option<T>);

impl<T: Serialize> Serialize for Trailer<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(value) => (MARKER, value).serialize(serializer),
            None => serializer.serialize_unit(),
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Trailer<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, TrailerVisitor(PhantomData))
    }
}

struct TrailerVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for TrailerVisitor<T> {
    type Value = Trailer<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a trailer or the end of the message")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        match fields.next_element::<u8>() {
            // Reading one byte fails only at the end of the message.
            Ok(None) | Err(_) => Ok(Trailer(None)),
            Ok(Some(MARKER)) => fields.next_element().map(Trailer),
            Ok(Some(_)) => Err(de::Error::custom("unknown trailer")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Grown = (u16, Trailer<(u8, u8)>);

    #[test]
    fn old_and_new_releases_read_each_others_messages() {
        let released = postcard::to_stdvec(&300_u16).unwrap();
        assert_eq!(postcard::to_stdvec::<Grown>(&(300, Trailer(None))).unwrap(), released);
        assert_eq!(postcard::from_bytes::<Grown>(&released).unwrap(), (300, Trailer(None)));

        let grown: Grown = (300, Trailer(Some((7, 8))));
        let bytes = postcard::to_stdvec(&grown).unwrap();
        assert_eq!(bytes, b"\xac\x02\xe1\x07\x08");
        assert_eq!(postcard::from_bytes::<u16>(&bytes).unwrap(), 300);
        assert_eq!(postcard::from_bytes::<Grown>(&bytes).unwrap(), grown);
    }

    #[test]
    fn a_damaged_trailer_is_an_error() {
        for damaged in [&b"\x01\xe1"[..], b"\x01\xe1\x07", b"\x01\x00\x07\x08"] {
            assert!(postcard::from_bytes::<Grown>(damaged).is_err(), "{damaged:?}");
        }
    }
}
