//! Text files as editors and shells save them: settings, passwords, users and certificates.
//!
//! These files may hold secrets. So an error names a line by its number and never quotes it.

use thiserror::Error;

/// A file that is not text. The number is that of the first such line, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("is not UTF-8 in line {0}: save it as UTF-8")]
pub struct EncodingError(usize);

/// Returns the text of a file, without a byte-order mark. The file is in UTF-8, or in UTF-16 with a
/// byte-order mark, as Windows PowerShell writes it.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // A line that was appended in UTF-8 is valid UTF-16 too, and would vanish into the last one.
    if encoding == encoding_rs::UTF_16LE && bytes.ends_with(b"\n") {
        return Err(EncodingError(text.lines().count()));
    }
    // A password file would take a line with a zero byte for a password.
    let is_wrong = |it| it == '\0' || has_errors && it == char::REPLACEMENT_CHARACTER;
    match text.split('\n').position(|line| line.contains(is_wrong)) {
        Some(index) => Err(EncodingError(index + 1)),
        None => Ok(text.into_owned()),
    }
}

/// Like [`decode`], but replaces what is not text.
pub fn decode_lossy(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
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
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r'));
    (1..).zip(lines.map(|line| line.trim_start_matches('\u{feff}')))
}

/// Returns the lines that are neither blank nor comments. A comment begins with `#`.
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
    fn a_line_that_was_appended_to_utf_16_in_utf_8_is_refused() {
        let start = utf16("\u{feff}user app on\n# more", u16::to_le_bytes);
        let mixed = [&start[..], b"\nuser default off\n"].concat();
        assert_eq!(decode(&mixed), Err(EncodingError(2)));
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
    fn another_encoding_is_refused_with_its_line() {
        for bytes in [
            &utf16("pw\n", u16::to_le_bytes)[..],
            &utf16("pw\n", u16::to_be_bytes),
            b"\xff\xfea\0b",
            b"\xff\xfe\0\xd8a\0",
            b"\xff\xfe\0\0a\0\0\0",
        ] {
            assert_eq!(decode(bytes), Err(EncodingError(1)), "{bytes:?}");
        }
        assert_eq!(decode(b"a\n# Gr\xf6\xdfe\n"), Err(EncodingError(2)));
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
