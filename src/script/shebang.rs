//! The optional first line of a script that declares its flags: `#!lua flags=no-writes`.

use crate::command::function::FLAGS;

/// Returns whether a script declares that it does not write.
///
/// # Errors
/// Returns the error reply for an invalid first line.
pub(super) fn is_read_only(text: &[u8]) -> Result<bool, String> {
    if !text.starts_with(b"#!") {
        return Ok(false);
    }
    let Some(end) = text.iter().position(|byte| *byte == b'\n') else {
        return Err("ERR Invalid script shebang".to_owned());
    };
    let line = String::from_utf8_lossy(text.get(..end).unwrap_or_default());
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    let mut is_read_only = false;
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}"));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            if !FLAGS.contains(&flag) {
                return Err(format!("ERR Unexpected flag in script shebang: {flag}"));
            }
            is_read_only |= flag == "no-writes";
        }
    }
    Ok(is_read_only)
}

/// Returns the script without its shebang. The line break is kept, so line numbers do not change.
pub(super) fn strip(text: &[u8]) -> &[u8] {
    if !text.starts_with(b"#!") {
        return text;
    }
    let end = text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len());
    text.get(end..).unwrap_or_default()
}
