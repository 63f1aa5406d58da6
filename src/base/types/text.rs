//! Sanitizing of untrusted text that people will read: in the log, in `/readyz`, on a terminal.
//!
//! Text from another node is sanitized when it is received, so that code which displays it later
//! need not do so.

use std::fmt;

use serde::{Deserialize, Deserializer};

/// The maximum number of characters kept of a text from another node.
const REMOTE_TEXT_MAX: usize = 300;

/// Escapes control characters and bidirectional formatting characters, so that the text stays on
/// one line and cannot control a terminal.
pub fn escaped(text: &str) -> String {
    let is_special = |c: char| {
        c.is_control()
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let escape = |c: char| if is_special(c) { c.escape_default().to_string() } else { c.into() };
    text.chars().map(escape).collect()
}

/// Escapes and truncates a text from another node.
pub fn escape_and_truncate(words: &impl fmt::Display) -> String {
    let escaped = escaped(&words.to_string());
    match escaped.char_indices().nth(REMOTE_TEXT_MAX) {
        Some((end, _)) => format!("{}…", escaped.get(..end).unwrap_or_default()),
        None => escaped,
    }
}

/// Deserializes a text from another node and sanitizes it with [`escape_and_truncate`].
pub(crate) fn deserialize_heard<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    String::deserialize(from).map(|words| escape_and_truncate(&words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_text_is_escaped_and_truncated() {
        assert_eq!(
            escape_and_truncate(&"no\nready\x1b[2J\u{202e}é"),
            "no\\nready\\u{1b}[2J\\u{202e}é"
        );
        let long = escape_and_truncate(&"é".repeat(5000));
        assert_eq!(long.chars().count(), REMOTE_TEXT_MAX + 1);
        assert!(long.ends_with('…'));
    }
}
