//! Why RDB data cannot be read.

/// An error in reading RDB data, and its offset. The reader that returned it cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at offset {offset}: {fault}")]
pub struct Error {
    /// The start of the record or item that has the fault, in bytes from the start of the data.
    pub offset: u64,
    /// What is wrong.
    pub fault: Fault,
}

/// A defect of RDB data, or a feature that the readers do not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The data ends within a record.
    #[error("the data is cut off")]
    Truncated,
    /// The file does not begin with a header of Redis or Valkey.
    #[error("not an RDB file of Redis or Valkey")]
    NotRdb,
    /// The version is one that neither Redis nor Valkey uses.
    #[error("unknown RDB version {0}")]
    Version(u16),
    /// The checksum does not match: any of the bytes before it may be wrong.
    #[error("the checksum does not match, so the data is damaged")]
    Checksum,
    /// A value or record has an unknown type. Its length is unknown too, so it cannot be skipped.
    #[error("unknown type {0}: the data is damaged, or from a newer server")]
    UnknownType(u8),
    /// A string exceeds the reader's limit.
    #[error("a string of {length} bytes exceeds the limit of {max}")]
    TooLong {
        /// The length that the data declares.
        length: u64,
        /// The limit.
        max: usize,
    },
    /// The compressed strings of a value together exceed the reader's limit.
    #[error("the value is too large when it is decompressed")]
    TooLarge,
    /// The named structure breaks the rules of the format.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// Valkey saved the file while it was receiving slots, whose keys are therefore incomplete.
    #[error("the server was importing slots; wait until the migration has ended")]
    SlotImport,
    /// The caller's visitor stopped the reader.
    #[error("reading was cancelled")]
    Cancelled,
}
