//! Text files as editors and shells save them: settings, passwords, users and certificates.
//!
//! These files may hold secrets. So an error names a line by its number and never quotes it.

use thiserror::Error;

/// The byte-order mark that some editors put at the start of a UTF-8 file.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The reason why a file is not text. It must be saved again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The file is in UTF-16, as Windows PowerShell writes it.
    #[error("is in UTF-16: save it as UTF-8")]
    Utf16,
    /// The line with this number, from 1, is in another encoding.
    #[error("is not UTF-8 in line {0}: save it as UTF-8")]
    Line(usize),
}

/// Returns whether a file begins with a byte-order mark of UTF-16.
pub const fn is_utf16(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// Returns the text of a file, without a byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<&str, EncodingError> {
    if is_utf16(bytes) {
        return Err(EncodingError::Utf16);
    }
    let text = str::from_utf8(bytes).map_err(|error| {
        let valid = bytes.get(..error.valid_up_to()).unwrap_or_default();
        EncodingError::Line(valid.split(|byte| *byte == b'\n').count())
    })?;
    Ok(text.trim_start_matches(BYTE_ORDER_MARK))
}

/// Returns the lines with their numbers, from 1. Line breaks are removed, and so are byte-order
/// marks: a file that was joined from several has one at the start of each part.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.split('\n').map(|line| line.trim_end_matches('\r'));
    (1..).zip(lines.map(|line| line.trim_start_matches(BYTE_ORDER_MARK)))
}

/// Returns the [`lines`] that are neither blank nor comments. A comment begins with `#`.
pub fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    lines(text).filter(|(_, line)| line.trim_start().starts_with(|first| first != '#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_encoding_is_named_and_a_byte_order_mark_is_dropped() {
        assert_eq!(decode(b"\xef\xbb\xbfa\n"), Ok("a\n"));
        assert_eq!(decode(b"\xff\xfea\0"), Err(EncodingError::Utf16));
        assert_eq!(decode(b"\xfe\xff\0a"), Err(EncodingError::Utf16));
        assert_eq!(decode(b"a\n# Gr\xf6\xdfe\n"), Err(EncodingError::Line(2)));
    }

    #[test]
    fn entries_skip_blank_lines_and_comments() {
        let text = "\u{feff}\r\n# one\n  #two\n \t\na#b \r\n\u{feff}# three\n\u{feff}c";
        assert_eq!(entries(text).collect::<Vec<_>>(), [(5, "a#b "), (7, "c")]);
    }
}
