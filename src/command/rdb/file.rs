//! Reads an RDB file incrementally, as its bytes arrive.

use chickadee_base::types::WallMillis;

use super::crc64::crc64;
use super::error::{Error, Fault};
use super::format::{self, STRING_MAX, VERSION_CHECKSUM, VERSION_MAX, VERSION_VALKEY};
use super::input::Input;
use super::item::{Item, ModuleName, ValueKind};
use super::value::ValueReader;

/// One part of a file.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Record<'a> {
    /// A fact about the server that wrote the file, such as `redis-ver`.
    Aux {
        /// The name.
        name: &'a [u8],
        /// The value.
        value: &'a [u8],
    },
    /// The source of a function library.
    Library(&'a [u8]),
    /// A module's global data, which is not part of any key. Only the module's name is reported,
    /// and the data is skipped.
    ModuleData(ModuleName),
    /// The start of a key. Its items and [`KeyEnd`](Self::KeyEnd) follow.
    Key(KeyHead<'a>),
    /// A part of the current key's value.
    Item(Item<'a>),
    /// The end of the current key's value.
    KeyEnd,
}

/// What precedes the value of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHead<'a> {
    /// The number of the database.
    pub db: u64,
    /// The key.
    pub name: &'a [u8],
    /// The expiry, which may have passed.
    pub expires_at: Option<WallMillis>,
    /// The type of the value.
    pub kind: ValueKind,
    /// The number of the value's encoding.
    pub type_byte: u8,
    /// The offset at which the encoded value starts. The value ends at the reader's offset after
    /// the `read` call that yields `KeyEnd`.
    pub value_offset: u64,
    /// Whether modules have attached metadata to the key. The metadata is skipped.
    pub has_metadata: bool,
}

/// The result of [`FileReader::read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The step has consumed this many bytes, possibly none.
    Read(usize),
    /// The input ends within the step. Nothing was consumed or visited.
    Incomplete,
}

/// An incremental parser of one file. It keeps its position, but buffers no input.
///
/// Call [`read`](Self::read) with the unconsumed input until [`is_finished`](Self::is_finished).
/// The checksum is verified in the last step, so all records have been visited before a mismatch is
/// detected.
#[derive(Debug, Default)]
pub struct FileReader {
    state: State,
    version: u16,
    offset: u64,
    crc: u64,
    db: u64,
    /// The next key's expiry and whether it has metadata, from the opcodes that precede the key.
    expires_at: Option<WallMillis>,
    has_metadata: bool,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Header,
    Record,
    Value(ValueReader),
    ModuleData(ValueReader),
    Checksum,
    Finished,
}

impl FileReader {
    /// Returns whether the whole file has been read, and its checksum verified if it has one.
    pub fn is_finished(&self) -> bool {
        matches!(self.state, State::Finished)
    }

    /// Returns the number of bytes consumed.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the version of the format, or 0 before the header.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Reads one *step* from the start of `input`: the next piece of the file that must be decoded
    /// as a whole. Calls `visit` for each record in that piece.
    pub fn read(&mut self, input: &[u8], visit: &mut dyn FnMut(Record<'_>)) -> Result<Step, Error> {
        let mut cursor = Input::new(input, STRING_MAX);
        match self.step(&mut cursor, visit) {
            Ok(()) => {
                let (consumed, _) = input.split_at(input.len() - cursor.rest().len());
                self.crc = crc64(self.crc, consumed);
                self.offset += consumed.len() as u64;
                Ok(Step::Read(consumed.len()))
            }
            Err(Fault::Truncated) => Ok(Step::Incomplete),
            Err(fault) => Err(Error { offset: self.offset, fault }),
        }
    }

    fn step(
        &mut self,
        input: &mut Input<'_>,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Fault> {
        match &mut self.state {
            State::Header => {
                self.version = version_of(input.array()?)?;
                self.state = State::Record;
            }
            State::Record => self.read_record(input, visit)?,
            State::Value(value) if value.is_finished() => {
                visit(Record::KeyEnd);
                self.state = State::Record;
            }
            State::ModuleData(data) if data.is_finished() => self.state = State::Record,
            State::Value(value) | State::ModuleData(value) => value.step(input, &mut |item| {
                visit(Record::Item(item));
                Ok(())
            })?,
            State::Checksum => {
                // A server with `rdbchecksum no` writes zero.
                let stored = u64::from_le_bytes(input.array()?);
                if stored != 0 && stored != self.crc {
                    return Err(Fault::Checksum);
                }
                self.state = State::Finished;
            }
            State::Finished => {}
        }
        Ok(())
    }

    fn read_record(
        &mut self,
        input: &mut Input<'_>,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Fault> {
        let available = input.rest().len();
        match input.byte()? {
            format::OP_END if self.version < VERSION_CHECKSUM => self.state = State::Finished,
            format::OP_END => self.state = State::Checksum,
            format::OP_DATABASE => self.db = input.length()?,
            format::OP_EXPIRY_MILLIS => self.expires_at = Some(input.time()?),
            format::OP_EXPIRY_SECONDS => {
                let seconds = u32::from_le_bytes(input.array()?);
                self.expires_at = Some(WallMillis(u64::from(seconds) * 1000));
            }
            format::OP_IDLE => input.skip_lengths(1)?,
            format::OP_SIZES => input.skip_lengths(2)?,
            format::OP_SLOT_SIZES => input.skip_lengths(3)?,
            format::OP_FREQUENCY => input.byte().map(drop)?,
            format::OP_AUX => {
                let name = input.string()?;
                let value = input.string()?;
                visit(Record::Aux { name: &name.decode()?, value: &value.decode()? });
            }
            format::OP_FUNCTION => visit(Record::Library(&input.string()?.decode()?)),
            format::OP_MODULE_DATA => {
                visit(Record::ModuleData(ModuleName(input.length()?)));
                self.state = State::ModuleData(ValueReader::module());
            }
            format::OP_KEY_METADATA if self.version >= VERSION_VALKEY => {
                return Err(Fault::SlotImport);
            }
            format::OP_KEY_METADATA => {
                input.skip_key_metadata()?;
                self.has_metadata = true;
            }
            type_byte => {
                let name = input.string()?;
                let value_offset = self.offset + (available - input.rest().len()) as u64;
                let (kind, value) = ValueReader::open(type_byte, self.version, input)?;
                visit(Record::Key(KeyHead {
                    db: self.db,
                    name: &name.decode()?,
                    expires_at: self.expires_at.take(),
                    kind,
                    type_byte,
                    value_offset,
                    has_metadata: std::mem::take(&mut self.has_metadata),
                }));
                self.state = State::Value(value);
            }
        }
        Ok(())
    }
}

/// Parses a header: `REDIS` and four digits, or `VALKEY` and three.
fn version_of(header: [u8; 9]) -> Result<u16, Fault> {
    let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
    let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_digit));
    let version = digits
        .ok_or(Fault::NotRdb)?
        .iter()
        .fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
    if (1..=VERSION_MAX).contains(&version) { Ok(version) } else { Err(Fault::Version(version)) }
}

/// Reads a whole file from memory.
pub fn read_file(mut bytes: &[u8], visit: &mut dyn FnMut(Record<'_>)) -> Result<(), Error> {
    let mut reader = FileReader::default();
    while !reader.is_finished() {
        match reader.read(bytes, visit)? {
            Step::Read(count) => bytes = bytes.split_at(count).1,
            Step::Incomplete => {
                return Err(Error { offset: reader.offset, fault: Fault::Truncated });
            }
        }
    }
    if bytes.is_empty() {
        return Ok(());
    }
    Err(Error { offset: reader.offset, fault: Fault::Malformed("end: more bytes follow it") })
}
