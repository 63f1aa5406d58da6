//! The payloads of `DUMP` and `FUNCTION DUMP`: a body, a version and a checksum.

use super::crc64::crc64;
use super::error::{Error, Fault};
use super::format::{OP_FUNCTION, OP_KEY_METADATA, STRING_MAX, VERSION_MAX, VERSION_VALKEY};
use super::input::Input;
use super::item::{Item, ValueKind};
use super::value::ValueReader;

/// A payload whose checksum and version are valid.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    body: &'a [u8],
    version: u16,
}

/// Turns `body` into a payload, by appending the version and the checksum.
pub fn seal_payload(body: &mut Vec<u8>, version: u16) {
    body.extend_from_slice(&version.to_le_bytes());
    let crc = crc64(0, body);
    body.extend_from_slice(&crc.to_le_bytes());
}

/// Returns the payload of `FUNCTION DUMP` for the libraries with these source texts, in the format
/// version of Redis 7.0.
pub fn libraries_payload<'s>(sources: impl Iterator<Item = &'s [u8]>) -> Vec<u8> {
    let mut body = Vec::new();
    for source in sources {
        // The 64-bit form of a length is valid for any length.
        body.extend_from_slice(&[OP_FUNCTION, 0x81]);
        body.extend_from_slice(&(source.len() as u64).to_be_bytes());
        body.extend_from_slice(source);
    }
    seal_payload(&mut body, 10);
    body
}

impl<'a> Payload<'a> {
    /// Verifies the checksum and the version, without decoding the body.
    pub fn open(bytes: &'a [u8]) -> Result<Self, Error> {
        let damaged =
            Error { offset: bytes.len().saturating_sub(8) as u64, fault: Fault::Checksum };
        let (checked, crc) = bytes.split_last_chunk().ok_or(damaged)?;
        if u64::from_le_bytes(*crc) != crc64(0, checked) {
            return Err(damaged);
        }
        Self::without_checksum(checked)
    }

    /// Like [`Self::open`], for a payload that ends after its version.
    pub fn without_checksum(bytes: &'a [u8]) -> Result<Self, Error> {
        let damaged = Error { offset: bytes.len() as u64, fault: Fault::Checksum };
        let (body, version) = bytes.split_last_chunk().ok_or(damaged)?;
        let version = u16::from_le_bytes(*version);
        if !(1..=VERSION_MAX).contains(&version) {
            return Err(Error { offset: body.len() as u64, fault: Fault::Version(version) });
        }
        Ok(Self { body, version })
    }

    /// Returns the version of the format.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Returns the payload without its version and checksum.
    pub fn body(&self) -> &'a [u8] {
        self.body
    }

    /// Returns the type of the value.
    pub fn kind(&self) -> Result<ValueKind, Error> {
        let opened = self.open_value(&mut Input::new(self.body, STRING_MAX));
        opened.map(|(kind, _)| kind).map_err(|fault| Error { offset: 0, fault })
    }

    /// Calls `visit` for each item of the value. No string may exceed `string_max` bytes.
    ///
    /// This does not check for duplicates, such as repeated set members or hash fields, and it
    /// accepts an empty collection.
    pub fn read(&self, string_max: usize, visit: &mut dyn FnMut(Item<'_>)) -> Result<(), Error> {
        self.try_read(string_max, usize::MAX, &mut |item| {
            visit(item);
            Ok(())
        })
    }

    /// Like [`read`](Self::read), but stops at the first error of `visit`, and decompresses at most
    /// `expansion_max` bytes. This limit includes data that yields no item, such as deleted stream
    /// entries.
    ///
    /// The items can be far larger than the payload, because of compression and because stream
    /// entries share their field names. A caller that keeps them must limit their total.
    pub(crate) fn try_read<E: From<Error>>(
        &self,
        string_max: usize,
        expansion_max: usize,
        visit: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut input = Input::new(self.body, string_max);
        input.limit_expansion(expansion_max);
        let opened = self.open_value(&mut input);
        let (_, mut value) = opened.map_err(|fault| Error { offset: 0, fault })?;
        while !value.is_finished() {
            let offset = self.offset_of(&input);
            let mut refusal = None;
            let stepped = value.step(&mut input, &mut |item| {
                refusal = visit(item).err();
                if refusal.is_some() { Err(Fault::Cancelled) } else { Ok(()) }
            });
            if let Err(fault) = stepped {
                return Err(refusal.unwrap_or_else(|| Error { offset, fault }.into()));
            }
        }
        if input.rest().is_empty() {
            return Ok(());
        }
        let fault = Fault::Malformed("end: more bytes follow it");
        Err(Error { offset: self.offset_of(&input), fault }.into())
    }

    /// Returns the source of each library in a payload of `FUNCTION DUMP`.
    pub fn libraries(&self) -> Result<Vec<Vec<u8>>, Error> {
        self.libraries_within(STRING_MAX)
    }

    /// Like [`libraries`](Self::libraries), but fails if the sources need more than `budget` bytes
    /// in total, including the size of a `Vec` for each.
    pub fn libraries_within(&self, mut budget: usize) -> Result<Vec<Vec<u8>>, Error> {
        let mut libraries = Vec::new();
        let mut input = Input::new(self.body, budget);
        while !input.rest().is_empty() {
            let offset = self.offset_of(&input);
            input = Input::new(input.rest(), budget);
            let library = read_library(&mut input).map_err(|fault| Error { offset, fault })?;
            budget = budget.checked_sub(library.len() + size_of::<Vec<u8>>()).ok_or(Error {
                offset,
                fault: Fault::TooLong { length: library.len() as u64, max: budget },
            })?;
            libraries.push(library);
        }
        Ok(libraries)
    }

    fn open_value(&self, input: &mut Input<'_>) -> Result<(ValueKind, ValueReader), Fault> {
        let mut type_byte = input.byte()?;
        if type_byte == OP_KEY_METADATA && self.version < VERSION_VALKEY {
            input.skip_key_metadata()?;
            type_byte = input.byte()?;
        }
        ValueReader::open(type_byte, self.version, input)
    }

    fn offset_of(&self, input: &Input<'_>) -> u64 {
        (self.body.len() - input.rest().len()) as u64
    }
}

fn read_library(input: &mut Input<'_>) -> Result<Vec<u8>, Fault> {
    match input.byte()? {
        OP_FUNCTION => Ok(input.string()?.decode()?.to_vec()),
        other => Err(Fault::UnknownType(other)),
    }
}
