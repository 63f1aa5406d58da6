//! Text files as editors and shells save them: settings, passwords, users and certificates.
//!
//! These files may hold secrets. So an error names a line by its number and never quotes it.

use thiserror::Error;

/// The byte-order mark that some editors put at the start of a UTF-8 file.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The reason why a file cannot be decoded as text. The user must save the file again as UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The file is in UTF-16 without a byte-order mark, or is damaged UTF-16.
    #[error("is in UTF-16, but damaged or without a byte-order mark: save it as UTF-8")]
    Utf16,
    /// The file is in UTF-32.
    #[error("is in UTF-32: save it as UTF-8")]
    Utf32,
    /// The line with this number, from 1, is not valid UTF-8.
    #[error("is not UTF-8 in line {0}: save it as UTF-8")]
    Line(usize),
}

/// Returns whether a file begins as UTF-16 or UTF-32 does: with a byte-order mark, or with two
/// ASCII characters of two bytes each.
pub const fn is_wide(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xff, 0xfe, ..]
            | [0xfe, 0xff, ..]
            | [0, 0, 0xfe, 0xff, ..]
            | [1..=127, 0, 1..=127, 0, ..]
            | [0, 1..=127, 0, 1..=127, ..]
    )
}

/// Returns the text of a file, without a byte-order mark. The file is in UTF-8, or in UTF-16 with a
/// byte-order mark, as Windows PowerShell writes it.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(EncodingError::Utf32),
        [0xff, 0xfe, units @ ..] => decode_utf16(units, u16::from_le_bytes),
        [0xfe, 0xff, units @ ..] => decode_utf16(units, u16::from_be_bytes),
        // UTF-16 without a byte-order mark may also be valid UTF-8. Read that way, its last line
        // would be a zero byte, which a password file would then accept as a password.
        _ if is_wide(bytes) => Err(EncodingError::Utf16),
        _ => match str::from_utf8(bytes) {
            Ok(text) => Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned()),
            Err(error) => {
                let valid = bytes.get(..error.valid_up_to()).unwrap_or_default();
                Err(EncodingError::Line(valid.split(|byte| *byte == b'\n').count()))
            }
        },
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(EncodingError::Utf16) };
    // A UTF-16 code unit takes at most three bytes in UTF-8. Reserve them all, because reallocation
    // would leave copies of a secret in memory.
    let mut text = String::with_capacity(pairs.len().saturating_mul(3));
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(character.map_err(|_| EncodingError::Utf16)?);
    }
    // `echo >>` in a shell appends single-byte text to a UTF-16 file. Decoding those bytes as
    // UTF-16 would yield wrong characters. Detect this by the last character, which then combines
    // an ASCII byte with a line feed.
    if text.ends_with(|last| matches!(u32::from(last), 0x0a0d | 0x0a20..=0x0a7e)) {
        return Err(EncodingError::Utf16);
    }
    Ok(text)
}

/// Describes a misleading character in a line: one that an editor does not show, or shows as a
/// space or a line break although the parser does not treat it as one.
pub fn hidden_character(line: &str) -> Option<&'static str> {
    line.chars().find_map(|character| match character {
        '\r' => Some("it has a carriage return, which ends no line: save the file with LF or CRLF"),
        '\t' | ' ' => None,
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            Some("it has an invisible character, such as a zero-width space")
        }
        _ if character.is_control() => Some("it has a control character"),
        _ if character.is_whitespace() => Some("it has a special space, such as a no-break space"),
        _ => None,
    })
}

/// Returns the lines with their numbers, from 1. Line breaks are removed, and so are byte-order
/// marks: a file that was joined from several has one at the start of each part.
/// A line ends with LF, CRLF or a bare CR, as editors show it.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r'));
    (1..).zip(lines.map(|line| line.trim_start_matches(BYTE_ORDER_MARK)))
}

/// Returns the [`lines`] that are neither blank nor comments. A comment begins with `#`.
pub fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    lines(text).filter(|(_, line)| line.trim_start().starts_with(|first| first != '#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding_and_is_dropped() {
        let marked = "\u{feff}gr\u{fc}n \u{1f426}\r\n";
        let utf8 = marked.as_bytes().to_vec();
        for bytes in [utf8, utf16(marked, u16::to_le_bytes), utf16(marked, u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).unwrap(), "gr\u{fc}n \u{1f426}\r\n");
        }
    }

    #[test]
    fn another_encoding_is_named() {
        let appended = [utf16("\u{feff}one\r\n", u16::to_le_bytes), b"two\n".to_vec()].concat();
        for bytes in [
            &utf16("pw\n", u16::to_le_bytes)[..],
            &utf16("pw\n", u16::to_be_bytes),
            b"\xff\xfea\0b",
            b"\xff\xfe\0\xd8a\0",
            &appended,
        ] {
            assert_eq!(decode(bytes), Err(EncodingError::Utf16), "{bytes:?}");
        }
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError::Utf32));
        assert_eq!(decode(b"a\n# Gr\xf6\xdfe\n"), Err(EncodingError::Line(2)));
    }

    #[test]
    fn a_bare_carriage_return_ends_a_line() {
        let text = "# users\ra\r\rb\r\r\nc\r";
        assert_eq!(entries(text).collect::<Vec<_>>(), [(2, "a"), (4, "b"), (5, "c")]);
    }

    #[test]
    fn entries_skip_blank_lines_and_comments() {
        let text = "\u{feff}\r\n# one\n  #two\n \t\na#b \r\n\u{feff}# three\n\u{feff}c";
        assert_eq!(entries(text).collect::<Vec<_>>(), [(5, "a#b "), (7, "c")]);
    }
}
