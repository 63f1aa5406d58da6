//! The base library: global functions such as `pairs`, `pcall` and `tostring`.

use std::rc::Rc;

use super::error::Error;
use super::heap;
use super::library::{Library, MetaEvent};
use super::table::Table;
use super::value::{Native, NativeFn, Value};
use super::vm::{self, Arguments, Outcome, Vm};

/// Maximum arguments and results of `unpack` together, as in the reference implementation.
const UNPACKED_MAX: usize = 8_000;
/// Maximum bytes of a chunk name in error messages.
const NAME_MAX: usize = 60;

/// Registers the functions in the global table.
pub(super) fn add(library: &Library) {
    let functions: [(&'static str, NativeFn); 19] = [
        ("assert", assert),
        ("collectgarbage", collect_garbage),
        ("error", error),
        ("gcinfo", gc_info),
        ("getmetatable", get_metatable),
        ("load", load),
        ("loadstring", load_string),
        ("next", next),
        ("pcall", pcall),
        ("rawequal", raw_equal),
        ("rawget", raw_get),
        ("rawset", raw_set),
        ("select", select),
        ("setmetatable", set_metatable),
        ("tonumber", to_number),
        ("tostring", to_string),
        ("type", kind),
        ("unpack", unpack),
        ("xpcall", xpcall),
    ];
    let globals = &library.globals;
    for (name, run) in functions {
        globals.define(name, Value::Native(Native::new(name, run)));
    }
    let next = globals.get(&Value::from("next"));
    globals.define("pairs", Value::Native(Native::with_upvalues("pairs", pairs, vec![next])));
    let each = Value::Native(Native::new("ipairs", next_of_array));
    globals.define("ipairs", Value::Native(Native::with_upvalues("ipairs", ipairs, vec![each])));
    globals.define("_VERSION", "Lua 5.1");
    globals.define("_G", Value::Table(Rc::clone(globals)));
}

fn assert(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if vm.any(arguments, 0)?.is_true() {
        let all = vm.arguments(arguments, 0);
        vm.results.extend(all);
        return Ok(());
    }
    match vm.argument(arguments, 1) {
        Value::Nil => Err(vm.error("assertion failed!")),
        message => match message.to_text() {
            Some(text) => Err(vm.error(&String::from_utf8_lossy(&text))),
            None => Err(vm.wrong_type(arguments, 1, "string")),
        },
    }
}

fn collect_garbage(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let option = match vm.argument(arguments, 0) {
        Value::Nil => "collect".into(),
        _ => vm.text(arguments, 0)?,
    };
    match &*option {
        b"count" => vm.push_result(kilobytes()),
        b"collect" | b"stop" | b"restart" | b"step" | b"setpause" | b"setstepmul" => {
            vm.push_result(0.0);
        }
        other => {
            let option = String::from_utf8_lossy(other);
            return Err(vm.bad_argument(0, &format!("invalid option '{option}'")));
        }
    }
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "memory is far below 2^53 bytes")]
fn kilobytes() -> f64 {
    heap::used() as f64 / 1024.0
}

fn gc_info(vm: &mut Vm<'_>, _: Arguments<'_>) -> Outcome {
    vm.push_result(kilobytes().floor());
    Ok(())
}

fn error(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let level = usize::try_from(vm.integer_or(arguments, 1, 1)?).unwrap_or(0);
    let value = vm.argument(arguments, 0);
    Err(match value.to_text().filter(|_| level > 0) {
        Some(text) => {
            let place = vm.location(level);
            Error::Raised(Value::from([place.as_bytes(), &text].concat()))
        }
        None => Error::Raised(value),
    })
}

fn get_metatable(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let value = vm.any(arguments, 0)?;
    let shown = vm.metamethod(&value, MetaEvent::Metatable);
    let metatable = match &value {
        _ if !shown.is_nil() => shown,
        Value::Table(table) => table.metatable().map_or(Value::Nil, Value::Table),
        Value::Text(_) => Value::Table(Rc::clone(&vm.library.string_metatable)),
        _ => Value::Nil,
    };
    vm.push_result(metatable);
    Ok(())
}

fn set_metatable(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let metatable = match vm.argument(arguments, 1) {
        Value::Nil if arguments.count > 1 => None,
        Value::Table(metatable) => Some(metatable),
        _ => return Err(vm.bad_argument(1, "nil or table expected")),
    };
    if !vm.metamethod(&Value::Table(Rc::clone(&table)), MetaEvent::Metatable).is_nil() {
        return Err(vm.error("cannot change a protected metatable"));
    }
    if table.is_read_only() {
        return Err(vm.runtime_error("Attempt to modify a readonly table"));
    }
    table.set_metatable(metatable);
    vm.push_result(Value::Table(table));
    Ok(())
}

/// Formats the name of a loaded chunk for error messages.
fn name_of_script(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(name);
    if let Some(name) = text.strip_prefix(['=', '@']) {
        return name.chars().take(NAME_MAX - 1).collect();
    }
    let line = text.lines().next().unwrap_or_default();
    let capacity = NAME_MAX - "[string \"...\"]".len() - 1;
    if line.len() < text.len() || line.len() > capacity {
        let start: String = line.chars().take(capacity).collect();
        return format!("[string \"{start}...\"]");
    }
    format!("[string \"{line}\"]")
}

fn load_text(vm: &mut Vm<'_>, source: &[u8], name: &[u8]) -> Outcome {
    vm.reserve(source.len().saturating_mul(8))?;
    match vm::load(source, &name_of_script(name)) {
        Ok(function) => vm.push_result(function),
        Err(text) => {
            vm.push_result(Value::Nil);
            vm.push_result(text);
        }
    }
    Ok(())
}

fn load_string(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let source = vm.text(arguments, 0)?;
    let name = match vm.argument(arguments, 1) {
        Value::Nil => source.clone(),
        _ => vm.text(arguments, 1)?,
    };
    load_text(vm, &source, &name)
}

fn load(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let reader = vm.function_at(arguments, 0)?;
    let name = match vm.argument(arguments, 1) {
        Value::Nil => "=(load)".into(),
        _ => vm.text(arguments, 1)?,
    };
    let mut source = Vec::new();
    loop {
        match vm.call_for_one(&reader, &[])? {
            Value::Nil => break,
            Value::Text(part) if part.is_empty() => break,
            Value::Text(part) => {
                vm.reserve(source.len() + part.len())?;
                source.extend_from_slice(&part);
            }
            _ => {
                vm.push_result(Value::Nil);
                vm.push_result("reader function must return a string");
                return Ok(());
            }
        }
    }
    load_text(vm, &source, &name)
}

fn next(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let mut gaps = 0;
    let Some((key, value)) = table.next_counting_gaps(&vm.argument(arguments, 1), &mut gaps) else {
        return Err(vm.runtime_error("invalid key to 'next'"));
    };
    vm.charge_skipped(gaps)?;
    if key.is_nil() {
        vm.push_result(Value::Nil);
    } else {
        vm.push_result(key);
        vm.push_result(value);
    }
    Ok(())
}

/// Returns the first upvalue of the called function.
fn first_upvalue(arguments: Arguments<'_>) -> Value {
    arguments.native.upvalues.borrow().first().cloned().unwrap_or_default()
}

fn pairs(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    vm.push_result(first_upvalue(arguments));
    vm.push_result(Value::Table(table));
    vm.push_result(Value::Nil);
    Ok(())
}

fn ipairs(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    vm.push_result(first_upvalue(arguments));
    vm.push_result(Value::Table(table));
    vm.push_result(0.0);
    Ok(())
}

fn next_of_array(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let index = usize::try_from(vm.integer(arguments, 1)?).unwrap_or(0) + 1;
    let value = table.get_at(index);
    if !value.is_nil() {
        vm.push_result(index);
    }
    vm.push_result(value);
    Ok(())
}

fn pcall(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let function = vm.any(arguments, 0)?;
    let call_arguments = vm.arguments(arguments, 1);
    match vm.call(&function, &call_arguments) {
        Ok(results) => {
            vm.push_result(true);
            vm.results.extend(results);
        }
        Err(Error::Raised(value)) => {
            vm.failed_at = None;
            // If the error is a table with a message in its `err` field, as for a failed Redis
            // command, return the message instead of the table.
            let text = match &value {
                Value::Table(table) => table.get(&Value::from("err")),
                _ => Value::Nil,
            };
            vm.push_result(false);
            vm.push_result(if text.to_text().is_some() { text } else { value });
        }
        Err(stopped) => return Err(stopped),
    }
    Ok(())
}

fn xpcall(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let function = vm.any(arguments, 0)?;
    let handler = vm.any(arguments, 1)?;
    match vm.call(&function, &[]) {
        Ok(results) => {
            vm.push_result(true);
            vm.results.extend(results);
        }
        Err(Error::Raised(value)) => {
            vm.failed_at = None;
            let handled = match vm.call(&handler, &[value]) {
                Err(Error::Raised(value)) => vec![value],
                other => other?,
            };
            vm.push_result(false);
            vm.results.extend(handled);
        }
        Err(stopped) => return Err(stopped),
    }
    Ok(())
}

fn raw_equal(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let one = vm.any(arguments, 0)?;
    let other = vm.any(arguments, 1)?;
    vm.push_result(one.raw_equals(&other));
    Ok(())
}

fn raw_get(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let key = vm.any(arguments, 1)?;
    vm.push_result(table.get(&key));
    Ok(())
}

fn raw_set(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let key = vm.any(arguments, 1)?;
    let value = vm.any(arguments, 2)?;
    table.set(key, value).map_err(|refused| vm.runtime_error(refused.text()))?;
    vm.push_result(Value::Table(table));
    Ok(())
}

fn select(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let others = arguments.count.saturating_sub(1);
    if matches!(vm.argument(arguments, 0), Value::Text(text) if text.first() == Some(&b'#')) {
        vm.push_result(others);
        return Ok(());
    }
    let number = vm.integer(arguments, 0)?;
    let from = match usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX) {
        0 => None,
        back if number < 0 => others.checked_sub(back).map(|from| from + 1),
        from => Some(from.min(others + 1)),
    };
    let Some(from) = from else { return Err(vm.bad_argument(0, "index out of range")) };
    let all = vm.arguments(arguments, from);
    vm.results.extend(all);
    Ok(())
}

fn to_number(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let value = vm.any(arguments, 0)?;
    let base = vm.integer_or(arguments, 1, 10)?;
    if base == 10 {
        vm.push_result(value.to_number().map_or(Value::Nil, Value::Number));
        return Ok(());
    }
    let text = vm.text(arguments, 0)?;
    let Some(base) = u32::try_from(base).ok().filter(|base| (2..=36).contains(base)) else {
        return Err(vm.bad_argument(1, "base out of range"));
    };
    let number = str::from_utf8(&text).ok().and_then(|text| {
        let text = text.trim_matches([' ', '\t', '\n', '\r', '\u{b}', '\u{c}']);
        let (is_negative, digits) = match text.strip_prefix('-') {
            Some(digits) => (true, digits),
            None => (false, text.strip_prefix('+').unwrap_or(text)),
        };
        let is_hex = base == 16 && digits.len() > 2;
        let prefix = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
        let digits = prefix.filter(|_| is_hex).unwrap_or(digits);
        if digits.starts_with('+') {
            return None;
        }
        let number = match u64::from_str_radix(digits, base) {
            Ok(number) => number,
            Err(error) if *error.kind() == std::num::IntErrorKind::PosOverflow => u64::MAX,
            Err(_) => return None,
        };
        Some(if is_negative { number.wrapping_neg() } else { number })
    });
    #[expect(clippy::cast_precision_loss, reason = "as Lua does")]
    vm.push_result(number.map_or(Value::Nil, |number| Value::Number(number as f64)));
    Ok(())
}

fn to_string(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let value = vm.any(arguments, 0)?;
    let text = vm.text_of(&value)?;
    vm.push_result(text);
    Ok(())
}

fn kind(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let kind = vm.any(arguments, 0)?.type_name();
    vm.push_result(kind);
    Ok(())
}

fn unpack(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let table = vm.table_at(arguments, 0)?;
    let from = vm.integer_or(arguments, 1, 1)?;
    let length = i64::try_from(table.len()).unwrap_or(i64::MAX);
    let to = vm.integer_or(arguments, 2, length)?;
    if from > to {
        return Ok(());
    }
    let span = to.checked_sub(from).and_then(|span| usize::try_from(span).ok());
    if span.is_none_or(|span| span >= UNPACKED_MAX.saturating_sub(arguments.count)) {
        return Err(vm.error("too many results to unpack"));
    }
    vm.charge(usize::try_from(to - from).unwrap_or(0))?;
    let values = (from..=to).map(|index| value_at(&table, index));
    vm.results.extend(values);
    Ok(())
}

/// Returns the value at an integer key.
pub(super) fn value_at(table: &Table, index: i64) -> Value {
    match usize::try_from(index) {
        Ok(index) if index > 0 => table.get_at(index),
        #[expect(clippy::cast_precision_loss, reason = "table keys are floats")]
        _ => table.get(&Value::Number(index as f64)),
    }
}
