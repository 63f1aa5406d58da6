//! The `string` library, whose functions are also the methods of strings.

use std::ops::Range;
use std::rc::Rc;

use super::error::Error;
use super::format;
use super::library::Library;
use super::pattern::{Matcher, PatternCapture};
use super::text::Text;
use super::value::{Native, Value};
use super::vm::{Arguments, Outcome, Vm};

/// `string.byte` fails if it would return this many values or more.
const BYTES_MAX: usize = 7_990;
/// The characters that have a special meaning in a pattern.
const SPECIAL_CHARACTERS: &[u8] = b"^$*+?.([%-";

/// Registers the library.
pub(super) fn add(library: &Library) {
    let table = library.add(
        "string",
        &[
            ("byte", byte),
            ("char", char),
            ("dump", dump),
            ("find", find),
            ("format", format::format),
            ("gfind", gmatch),
            ("gmatch", gmatch),
            ("gsub", replace),
            ("len", length),
            ("lower", lower),
            ("match", first_match),
            ("rep", repeat),
            ("reverse", reverse),
            ("sub", substring),
            ("upper", upper),
        ],
    );
    library.string_metatable.define("__index", Value::Table(Rc::clone(&table)));
}

/// Converts inclusive Lua positions to a byte range. 1 is the first byte, and -1 the last.
fn range(length: usize, from: i64, to: i64) -> Range<usize> {
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let place = |at: i64| if at < 0 { at.saturating_add(length).saturating_add(1) } else { at };
    let from = place(from).max(1);
    let to = place(to).min(length);
    if from > to {
        return 0..0;
    }
    usize::try_from(from - 1).unwrap_or(0)..usize::try_from(to).unwrap_or(0)
}

fn byte(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let from = vm.integer_or(arguments, 1, 1)?;
    let to = vm.integer_or(arguments, 2, from)?;
    let bytes = text.get(range(text.len(), from, to)).unwrap_or_default();
    if bytes.len() >= BYTES_MAX {
        return Err(vm.error("string slice too long"));
    }
    vm.results.extend(bytes.iter().map(|byte| Value::Number(f64::from(*byte))));
    Ok(())
}

fn char(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let mut text = Vec::with_capacity(arguments.count);
    for number in 0..arguments.count {
        let byte = u8::try_from(vm.integer(arguments, number)?);
        text.push(byte.map_err(|_| vm.bad_argument(number, "invalid value"))?);
    }
    vm.push_result(text);
    Ok(())
}

fn dump(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    vm.function_at(arguments, 0)?;
    Err(vm.error("unable to dump given function"))
}

fn length(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let length = vm.text(arguments, 0)?.len();
    vm.push_result(length);
    Ok(())
}

fn transform(vm: &mut Vm<'_>, arguments: Arguments<'_>, change: fn(&[u8]) -> Vec<u8>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    vm.reserve(text.len())?;
    vm.push_result(change(&text));
    Ok(())
}

fn lower(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    transform(vm, arguments, <[u8]>::to_ascii_lowercase)
}

fn upper(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    transform(vm, arguments, <[u8]>::to_ascii_uppercase)
}

fn reverse(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    transform(vm, arguments, |text| text.iter().rev().copied().collect())
}

fn repeat(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let times = usize::try_from(vm.integer(arguments, 1)?).unwrap_or(0);
    vm.reserve(text.len().saturating_mul(times))?;
    vm.push_result(text.repeat(if text.is_empty() { 0 } else { times }));
    Ok(())
}

fn substring(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let from = vm.integer(arguments, 1)?;
    let to = vm.integer_or(arguments, 2, -1)?;
    let part = text.get(range(text.len(), from, to)).unwrap_or_default();
    vm.reserve(part.len())?;
    vm.push_result(part);
    Ok(())
}

fn find(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let pattern = vm.text(arguments, 1)?;
    vm.charge(pattern.len() / 16)?;
    let is_plain = vm.argument(arguments, 3).is_true()
        || !pattern.iter().any(|byte| SPECIAL_CHARACTERS.contains(byte));
    let from = start(vm, arguments, &text)?;
    if is_plain {
        let rest = text.get(from..).unwrap_or_default();
        let found = memchr::memmem::find(rest, &pattern);
        vm.charge(found.unwrap_or(rest.len()) / 16)?;
        let found = found.map(|at| from + at);
        if let Some(at) = found {
            vm.push_result(at + 1);
            vm.push_result(at + pattern.len());
        } else {
            vm.push_result(Value::Nil);
        }
        return Ok(());
    }
    let Some(found) = search(vm, &text, &pattern, from)? else {
        vm.push_result(Value::Nil);
        return Ok(());
    };
    vm.push_result(found.whole.start + 1);
    vm.push_result(found.whole.end);
    if found.has_explicit_captures {
        push_captures(vm, &text, &found.captures)?;
    }
    Ok(())
}

fn first_match(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let pattern = vm.text(arguments, 1)?;
    let from = start(vm, arguments, &text)?;
    match search(vm, &text, &pattern, from)? {
        Some(found) => push_captures(vm, &text, &found.captures)?,
        None => vm.push_result(Value::Nil),
    }
    Ok(())
}

/// Returns the offset at which a search starts, from the third argument.
fn start(vm: &Vm<'_>, arguments: Arguments<'_>, text: &[u8]) -> Result<usize, Error> {
    let from = vm.integer_or(arguments, 2, 1)?;
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let from = if from < 0 { from.saturating_add(length) } else { from - 1 };
    Ok(usize::try_from(from).unwrap_or(0).min(text.len()))
}

/// The range and the captures of a match.
struct Match {
    whole: Range<usize>,
    captures: Vec<PatternCapture>,
    has_explicit_captures: bool,
}

/// Returns the match that starts at `at`, if there is one.
fn match_at(
    vm: &mut Vm<'_>,
    text: &[u8],
    pattern: &[u8],
    at: usize,
) -> Result<Option<Match>, Error> {
    let mut matcher = Matcher::new(vm, text, pattern);
    let Some(end) = matcher.matches(at)? else { return Ok(None) };
    let whole = at..end;
    let taken = matcher.captures(&whole)?;
    Ok(Some(Match {
        whole,
        captures: taken,
        has_explicit_captures: !matcher.capture_stack.is_empty(),
    }))
}

/// Returns the first match at or after `from`.
fn search(
    vm: &mut Vm<'_>,
    text: &[u8],
    pattern: &[u8],
    from: usize,
) -> Result<Option<Match>, Error> {
    if let Some(pattern) = pattern.strip_prefix(b"^") {
        return match_at(vm, text, pattern, from);
    }
    for at in from..=text.len() {
        if let Some(found) = match_at(vm, text, pattern, at)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn capture_value(text: &[u8], taken: PatternCapture) -> Value {
    match taken {
        PatternCapture::Range(start, end) => Value::from(text.get(start..end).unwrap_or_default()),
        PatternCapture::Position(at) | PatternCapture::Open(at) => Value::from(at + 1),
    }
}

/// Reserves memory for copies of the captures. Nested captures can be much larger than the text.
fn reserve_captures(vm: &mut Vm<'_>, taken: &[PatternCapture]) -> Outcome {
    let lengths = taken.iter().map(|taken| match *taken {
        PatternCapture::Range(start, end) => end - start,
        PatternCapture::Position(_) | PatternCapture::Open(_) => 0,
    });
    vm.reserve(lengths.sum())
}

fn push_captures(vm: &mut Vm<'_>, text: &[u8], taken: &[PatternCapture]) -> Outcome {
    reserve_captures(vm, taken)?;
    vm.results.extend(taken.iter().map(|taken| capture_value(text, *taken)));
    Ok(())
}

fn gmatch(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let pattern = vm.text(arguments, 1)?;
    let kept = vec![Value::Text(text), Value::Text(pattern), Value::Number(0.0)];
    vm.has_hidden_state = true;
    vm.push_result(Value::Native(Native::with_upvalues("gmatch", next_match, kept)));
    Ok(())
}

fn next_match(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let kept = arguments.native.upvalues.borrow().clone();
    let [Value::Text(text), Value::Text(pattern), Value::Number(from)] = kept.as_slice() else {
        return Ok(());
    };
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the value was an offset"
    )]
    let from = *from as usize;
    // In `gmatch`, a leading `^` is a literal, not an anchor.
    for at in from..=text.len() {
        let Some(found) = match_at(vm, text, pattern, at)? else { continue };
        push_captures(vm, text, &found.captures)?;
        // After an empty match, the next one starts one byte later.
        let end = found.whole.end;
        let next = if end == at { end + 1 } else { end };
        if let Some(place) = arguments.native.upvalues.borrow_mut().last_mut() {
            *place = Value::from(next);
        }
        return Ok(());
    }
    vm.push_result(Value::Nil);
    Ok(())
}

fn replace(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let pattern = vm.text(arguments, 1)?;
    let by = match vm.argument(arguments, 2) {
        by @ (Value::Table(_) | Value::Function(_) | Value::Native(_)) => by,
        other => other
            .to_text()
            .map(Value::Text)
            .ok_or_else(|| vm.bad_argument(2, "string/function/table expected"))?,
    };
    let all = i64::try_from(text.len()).unwrap_or(i64::MAX).saturating_add(1);
    let times = vm.integer_or(arguments, 3, all)?;
    let (is_anchored, pattern) = match pattern.strip_prefix(b"^") {
        Some(rest) => (true, rest),
        None => (false, &*pattern),
    };
    let mut replaced = Vec::new();
    let mut count = 0;
    let mut at = 0;
    while count < times {
        let found = match_at(vm, &text, pattern, at)?;
        if let Some(found) = &found {
            count += 1;
            put_replacement(vm, &text, found, &by, &mut replaced)?;
        }
        match found {
            Some(found) if found.whole.end > at => at = found.whole.end,
            _ => match text.get(at) {
                Some(byte) => {
                    replaced.push(*byte);
                    at += 1;
                }
                None => break,
            },
        }
        if is_anchored {
            break;
        }
    }
    replaced.extend_from_slice(text.get(at..).unwrap_or_default());
    vm.reserve(replaced.len())?;
    vm.push_result(replaced);
    #[expect(clippy::cast_precision_loss, reason = "lengths in memory are far below 2^53")]
    vm.push_result(count as f64);
    Ok(())
}

/// Appends the replacement for a match.
fn put_replacement(
    vm: &mut Vm<'_>,
    text: &[u8],
    Match { whole, captures: taken, .. }: &Match,
    by: &Value,
    out: &mut Vec<u8>,
) -> Outcome {
    let original = text.get(whole.clone()).unwrap_or_default();
    let value_of = |number: usize| taken.get(number).map(|taken| capture_value(text, *taken));
    let value = match by {
        Value::Text(template) => {
            return expand_template(vm, template, original, value_of, out);
        }
        Value::Table(_) => vm.index(by, &value_of(0).unwrap_or_default())?,
        function => {
            reserve_captures(vm, taken)?;
            let passed: Vec<Value> =
                taken.iter().map(|taken| capture_value(text, *taken)).collect();
            vm.call_for_one(function, &passed)?
        }
    };
    if !value.is_true() {
        out.extend_from_slice(original);
        return Ok(());
    }
    let Some(text) = value.to_text() else {
        return Err(vm.error(&format!("invalid replacement value (a {})", value.type_name())));
    };
    vm.reserve_append(out.len(), text.len())?;
    out.extend_from_slice(&text);
    Ok(())
}

/// Appends a template in which `%1` to `%9` stand for captures, and `%0` for the whole match.
fn expand_template(
    vm: &mut Vm<'_>,
    template: &Text,
    original: &[u8],
    value_of: impl Fn(usize) -> Option<Value>,
    out: &mut Vec<u8>,
) -> Outcome {
    let mut bytes = template.iter().copied();
    vm.reserve_append(out.len(), template.len())?;
    while let Some(byte) = bytes.next() {
        match (byte, if byte == b'%' { bytes.next() } else { None }) {
            (b'%', Some(b'0')) => {
                vm.reserve_append(out.len(), original.len())?;
                out.extend_from_slice(original);
            }
            (b'%', Some(digit @ b'1'..=b'9')) => {
                let value = value_of(usize::from(digit - b'1'));
                let text = value.and_then(|value| value.to_text());
                let Some(text) = text else { return Err(vm.error("invalid capture index")) };
                vm.reserve_append(out.len(), text.len())?;
                out.extend_from_slice(&text);
            }
            (b'%', other) => out.push(other.unwrap_or(0)),
            (byte, _) => out.push(byte),
        }
    }
    Ok(())
}
