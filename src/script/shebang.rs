//! The optional first line of a script that declares its flags: `#!lua flags=no-writes`.

use chickadee_command::function::FLAGS;

/// The flags of a script that have an effect.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScriptFlags {
    pub(super) no_writes: bool,
    pub(super) allow_oom: bool,
}

/// Returns the flags that a script declares.
///
/// # Errors
/// Returns the error reply for an invalid first line.
pub(super) fn flags(text: &[u8]) -> Result<ScriptFlags, String> {
    if !text.starts_with(b"#!") {
        return Ok(ScriptFlags::default());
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
    let mut declared = ScriptFlags::default();
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}"));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            if !FLAGS.contains(&flag) {
                return Err(format!("ERR Unexpected flag in script shebang: {flag}"));
            }
            declared.no_writes |= flag == "no-writes";
            declared.allow_oom |= flag == "allow-oom";
        }
    }
    Ok(declared)
}

/// Returns the script without its shebang. The line break is kept, so line numbers do not change.
pub(super) fn strip(text: &[u8]) -> &[u8] {
    if !text.starts_with(b"#!") {
        return text;
    }
    let end = text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len());
    text.get(end..).unwrap_or_default()
}
