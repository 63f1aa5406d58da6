//! Client passwords, stored as digests and compared in constant time.

use chickadee_base::types::text_file;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use thiserror::Error;

use crate::limits::PASSWORDS_MAX;

/// The digest of a password. Comparing digests leaks neither the length of a password nor a common
/// prefix through timing.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PasswordHash([u8; SHA256_OUTPUT_LEN]);

impl PasswordHash {
    /// Hashes a password as a client sends it.
    pub(crate) fn of(password: &[u8]) -> Self {
        let mut hash = [0; SHA256_OUTPUT_LEN];
        hash.copy_from_slice(digest(&SHA256, password).as_ref());
        Self(hash)
    }

    /// Parses 64 lowercase hex digits, the format of ACL files.
    pub(crate) fn from_hex(text: &str) -> Option<Self> {
        let mut hash = [0; SHA256_OUTPUT_LEN];
        hex::decode_to_slice(text, &mut hash).ok()?;
        (!text.contains(char::is_uppercase)).then_some(Self(hash))
    }

    /// Returns the digest as 64 hex digits.
    pub(crate) fn to_hex(&self) -> String {
        hex::encode(self.0)
    }

    /// Returns whether the digest is in `known`. Always compares all of them, in constant time.
    pub(crate) fn is_among(&self, known: &[Self]) -> bool {
        let differing =
            |known: &Self| self.0.iter().zip(known.0).fold(0, |bits, (a, b)| bits | (a ^ b));
        let found = known
            .iter()
            .fold(false, |found, one| found | (std::hint::black_box(differing(one)) == 0));
        std::hint::black_box(found)
    }
}

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hash(hidden)")
    }
}

/// The passwords of a password file. Each of them is accepted.
#[derive(Clone, Debug)]
pub struct Passwords(pub(crate) Vec<PasswordHash>);

/// An error in a password file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PasswordsError {
    /// The file has no password, so nobody could log in.
    #[error(
        "holds no password: write one on a line of its own; a line that begins with # is a comment"
    )]
    Empty,
    /// The file has more than `PASSWORDS_MAX` passwords. That limit leaves enough room for old and
    /// new passwords while they are being changed.
    #[error("holds more than {PASSWORDS_MAX} passwords: take the old ones out")]
    TooMany,
}

impl Passwords {
    /// Parses a password file. Each line that is neither blank nor a comment is a password. The
    /// line ending (LF, CRLF or CR) is not part of it, but spaces are.
    pub fn from_lines(text: &str) -> Result<Self, PasswordsError> {
        let lines = text_file::entries(text).take(PASSWORDS_MAX + 1);
        let passwords: Vec<PasswordHash> =
            lines.map(|(_, line)| PasswordHash::of(line.as_bytes())).collect();
        match passwords.len() {
            0 => Err(PasswordsError::Empty),
            1..=PASSWORDS_MAX => Ok(Self(passwords)),
            _ => Err(PasswordsError::TooMany),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(passwords: &Passwords, given: &[u8]) -> bool {
        PasswordHash::of(given).is_among(&passwords.0)
    }

    #[test]
    fn every_line_of_a_file_is_a_password() {
        let one = Passwords::from_lines("secret\r\n").unwrap();
        assert!(accepts(&one, b"secret"));
        assert!(!accepts(&one, b"secre") && !accepts(&one, b"") && !accepts(&one, b"secret\n"));
        let several = Passwords::from_lines("\nnew one\n\n  \nold\n").unwrap();
        assert!(accepts(&several, b"new one") && accepts(&several, b"old"));
        assert!(!accepts(&several, b"new") && !accepts(&several, b"") && !accepts(&several, b"  "));
        assert_eq!(Passwords::from_lines("\n\r\n").unwrap_err(), PasswordsError::Empty);
        let many = "x\n".repeat(PASSWORDS_MAX + 1);
        assert_eq!(Passwords::from_lines(&many).unwrap_err(), PasswordsError::TooMany);
        assert!(!format!("{several:?}").contains("old"));
    }

    #[test]
    fn a_digest_is_written_and_read_in_hex() {
        let hash = PasswordHash::of(b"secret");
        let hex = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
        assert_eq!(hash.to_hex(), hex);
        assert_eq!(PasswordHash::from_hex(hex), Some(hash));
        for wrong in ["", &hex[1..], &hex.to_uppercase(), &format!("{hex}0"), &"é".repeat(32)] {
            assert_eq!(PasswordHash::from_hex(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_comment_or_a_byte_order_mark_is_no_password() {
        let text = "\u{feff}\r\n# the cache\n#old\n  # indented\n\u{feff}se#cret\n";
        let passwords = Passwords::from_lines(text).unwrap();
        assert_eq!(passwords.0, [PasswordHash::of(b"se#cret")]);
        for none in ["\u{feff}", "# only this\n", "\u{feff}# only this\n"] {
            assert_eq!(Passwords::from_lines(none).unwrap_err(), PasswordsError::Empty);
        }
    }
}
