//! Reads the file of the cluster secret.
//!
//! `keygen` writes 32 random bytes as 64 hex digits and a newline. A file that contains only pairs
//! of hex digits is decoded. Any other file is used as raw bytes, without surrounding white space,
//! so the output of other tools (base64, raw bytes) works too. Either way at least 32 bytes are
//! required, because HKDF cannot add entropy. `rotation` defines a third form, with a marker.

use std::io::ErrorKind;
use std::path::Path;

use zeroize::Zeroizing;

use super::rotation;
use super::secret::{FILE_MAX, FORBIDDEN_MODE, SECRET_MIN, Secret, SecretError, from_hex};
use crate::runtime::input_file::{InputFile, ReadError};

impl Secret {
    /// Reads a secret file. Fails if its group can write it, or if other users have any access to
    /// it.
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        let file = InputFile::read(path, rotation::FILE_MAX).map_err(|error| match error {
            ReadError::Io(error) if error.kind() == ErrorKind::NotFound => {
                SecretError::Missing { path: path.to_owned() }
            }
            ReadError::Io(source) => SecretError::Read { path: path.to_owned(), source },
            ReadError::TooLarge(_) => SecretError::TooLong,
        })?;
        let mode = file.mode();
        if mode & FORBIDDEN_MODE != 0 {
            return Err(SecretError::Exposed { path: path.to_owned(), mode });
        }
        Self::parse(file.bytes())
    }

    /// Parses the contents of a secret file.
    pub fn parse(contents: &[u8]) -> Result<Self, SecretError> {
        if rotation::has_marker(contents) {
            return rotation::decode(contents).ok_or(SecretError::Damaged);
        }
        if contents.len() > FILE_MAX {
            return Err(SecretError::TooLong);
        }
        let trimmed = contents.trim_ascii();
        let bytes = from_hex(trimmed).unwrap_or_else(|| Zeroizing::new(trimmed.to_vec()));
        if bytes.len() < SECRET_MIN {
            return Err(SecretError::TooShort(bytes.len()));
        }
        Ok(Self::of(&bytes))
    }
}
