//! Recognizes the ways in which a list, a prefix or a path is usually miswritten.
//!
//! Almost any text is a valid prefix or path, so a mistake would pass in silence, and
//! `memory.protect` would protect nothing. A text that was probably meant otherwise is therefore
//! refused. Inside `literal(…)`, it is taken as it is.

use chickadee_base::types::text_file::hidden_character;
use toml::de::{DeTable, DeValue};

const LITERAL: &str = "literal(";
const QUOTES: [char; 9] = ['"', '\'', '`', '“', '”', '„', '‘', '’', '«'];
/// Words that turn something on or off elsewhere.
const SWITCHES: [&str; 8] = ["true", "false", "all", "none", "null", "nil", "on", "off"];

/// An item of a list.
pub(super) struct Item {
    pub(super) text: String,
    /// Whether it was a string of a TOML list, so that a space in it is no separator.
    pub(super) is_quoted: bool,
}

/// Returns the strings of a TOML value, or `None` for a type that no setting takes.
pub(super) fn strings_of(value: &DeValue<'_>) -> Option<Vec<String>> {
    let one = |value: &DeValue<'_>| match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(on) => Some(on.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    };
    match value {
        DeValue::Array(list) => list.iter().map(|value| one(value.get_ref())).collect(),
        single => one(single).map(|text| vec![text]),
    }
}

/// Splits a TOML list, or a text with commas. Items are trimmed, and may be empty.
pub(super) fn items(text: &str) -> Vec<Item> {
    let listed = text.trim_start().starts_with('[').then(|| toml_list(text.trim())).flatten();
    let is_quoted = listed.is_some();
    let texts = listed.unwrap_or_else(|| vec![text.to_owned()]);
    let parts = texts.iter().flat_map(|text| split(text));
    parts.map(|text| Item { text: text.to_owned(), is_quoted }).collect()
}

fn toml_list(text: &str) -> Option<Vec<String>> {
    let line = format!("list = {text}");
    let document = DeTable::parse(&line).ok().filter(|it| it.get_ref().len() == 1)?;
    strings_of(document.get_ref().values().next()?.get_ref())
}

/// Splits a text at the commas outside `literal(…)`.
fn split(mut text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    loop {
        let is_end = |part: &str| !part.starts_with(LITERAL) || part.ends_with(')');
        let mut cuts = text.match_indices(',').map(|(at, _)| text.split_at(at));
        let Some((part, rest)) = cuts.find(|(part, _)| is_end(part.trim())) else { break };
        parts.push(part.trim());
        text = rest.strip_prefix(',').unwrap_or(rest);
    }
    parts.push(text.trim());
    parts
}

fn literal(text: &str) -> Option<&str> {
    text.strip_prefix(LITERAL)?.strip_suffix(')').filter(|inner| !inner.is_empty())
}

/// Describes what the source of a value of any kind has probably left in it.
pub(super) fn remnant(text: &str) -> Option<&'static str> {
    let has_comment = text.starts_with('#') || text.contains(" #") || text.contains("\t#");
    let is_variable = |rest: &str| {
        rest.starts_with(|next: char| next.is_ascii_alphabetic() || matches!(next, '{' | '(' | '_'))
    };
    if has_comment {
        Some("it has a comment, which needs a line of its own")
    } else if text.starts_with(QUOTES) || text.ends_with(QUOTES) {
        Some("it has quotes, which its source has kept: leave them out")
    } else if text.split('$').skip(1).any(is_variable) {
        Some("it names a variable, which nothing has expanded")
    } else if text.contains('\n') {
        Some("it has several lines")
    } else if text.contains(char::REPLACEMENT_CHARACTER) {
        Some("it is not UTF-8")
    } else {
        hidden_character(text)
    }
}

fn refusal(text: &str, cause: &str) -> String {
    format!("{text:?}: {cause}; if it is meant exactly so, write {LITERAL}…) around it")
}

fn prefix_mistake(text: &str, is_quoted: bool) -> Option<&'static str> {
    let mut words = text.split(' ').rev().skip(1);
    let has_separating_space =
        words.any(|word| !is_quoted || !word.ends_with(char::is_alphanumeric));
    // `{a,b}` is a list in Helm and in shells, but a prefix may end within a hash tag.
    let closes_list = text.ends_with('}') && !text.contains('{');
    if let Some(cause) = remnant(text) {
        Some(cause)
    } else if text.contains(['*', '?'])
        || text.starts_with(['^', '~'])
        || text.ends_with(['%', '$'])
    {
        Some("it is a pattern: write the prefix without `*` or other wildcards")
    } else if text.contains(['[', ']']) || text.starts_with(['(', '=']) || closes_list {
        Some(r#"it looks like part of a list or a pattern: write a:,b: or ["a:", "b:"]"#)
    } else if has_separating_space || text.contains(['\t', ';', '|', '，', '、', '；']) {
        Some("it looks like several prefixes: separate them with commas")
    } else if SWITCHES.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        Some("it is no switch: list prefixes, or leave it empty")
    } else {
        text.starts_with(LITERAL).then_some("its parentheses are empty or not closed")
    }
}

/// Checks a prefix, and returns its one spelling that is accepted from every source.
pub(super) fn parse_prefix(Item { text, is_quoted }: &Item) -> Result<String, String> {
    let exact = match (literal(text), prefix_mistake(text, *is_quoted)) {
        (Some(exact), _) => exact,
        (None, None) => text,
        (None, Some(cause)) => return Err(refusal(text, cause)),
    };
    let is_usual = prefix_mistake(exact, false).is_none() && !exact.contains(',');
    Ok(if is_usual { exact.to_owned() } else { format!("{LITERAL}{exact})") })
}

/// Returns the prefixes that a setting such as `memory.protect` lists.
pub fn exact_prefixes(setting: &[String]) -> Vec<String> {
    let mut parts: Vec<Item> = setting.iter().flat_map(|text| items(text)).collect();
    if parts.len() > 1 {
        parts.retain(|item| !item.text.is_empty());
    }
    parts.iter().map(|Item { text, .. }| literal(text).unwrap_or(text).to_owned()).collect()
}

fn path_mistake(text: &str) -> Option<&'static str> {
    if let Some(cause) = remnant(text) {
        Some(cause)
    } else if text.strip_prefix('~').is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
    {
        Some("only `~/` stands for a home folder: write the whole path")
    } else if text.starts_with('%') {
        Some("it has a specifier or a variable, which nothing has expanded")
    } else if text.starts_with('[') || text.contains(",/") || text.contains(", /") {
        Some("it looks like a list, but the setting takes one path")
    } else if text.contains("://") || text.starts_with("unix:") {
        Some("it is a URL: write only the path")
    } else if text.contains('*') {
        Some("it is a pattern: name one file or folder")
    } else {
        text.starts_with(LITERAL).then_some("its parentheses are empty or not closed")
    }
}

/// Returns the path that a text names.
pub(super) fn parse_path(text: &str) -> Result<&str, String> {
    match (literal(text), path_mistake(text)) {
        (Some(exact), _) => Ok(exact),
        (None, None) => Ok(text),
        // A URL may have a password.
        (None, Some(cause)) if text.contains("://") => Err(cause.to_owned()),
        (None, Some(cause)) => Err(refusal(text, cause)),
    }
}

/// Returns the text that names a path.
pub(super) fn spell_path(path: &str) -> String {
    let is_usual = path_mistake(path).is_none() && path.trim() == path;
    if is_usual { path.to_owned() } else { format!("{LITERAL}{path})") }
}
