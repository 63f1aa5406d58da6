//! Byte strings that pass through serde as one piece, not byte by byte.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

/// The most arguments for which space is reserved on the word of a message's length field.
const RESERVED_ARGS_MAX: usize = 1024;

/// Borrowed bytes inside a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raw<'a>(pub &'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Raw<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl<'de> Visitor<'de> for Bytes {
            type Value = &'de [u8];

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("borrowed bytes")
            }

            fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<&'de [u8], E> {
                Ok(bytes)
            }
        }
        deserializer.deserialize_bytes(Bytes).map(Raw)
    }
}

/// The arguments of a command, the command's name first.
#[derive(Clone, Debug, Eq)]
pub enum Args<'a> {
    /// A list borrowed from a client's request.
    Borrowed(&'a [&'a [u8]]),
    /// An owned list of borrowed arguments.
    Own(SmallVec<[&'a [u8]; 6]>),
}

impl<'a> Deref for Args<'a> {
    type Target = [&'a [u8]];

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Borrowed(args) => args,
            Self::Own(args) => args,
        }
    }
}

impl PartialEq for Args<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Serialize for Args<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        for arg in self.iter() {
            list.serialize_element(&Raw(arg))?;
        }
        list.end()
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Args<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct List<'a>(PhantomData<Args<'a>>);
        impl<'de: 'a, 'a> Visitor<'de> for List<'a> {
            type Value = Args<'a>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of byte strings")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Args<'a>, A::Error> {
                let mut args =
                    SmallVec::with_capacity(list.size_hint().unwrap_or(0).min(RESERVED_ARGS_MAX));
                while let Some(Raw(arg)) = list.next_element()? {
                    args.push(arg);
                }
                Ok(Args::Own(args))
            }
        }
        deserializer.deserialize_seq(List(PhantomData))
    }
}
