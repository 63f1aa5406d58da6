//! Conversion of command replies to Lua values, and of a script's result to a reply.

use chickadee_base::resp::Encoder;

use crate::lua::{Error, Stop, Table, Value, Vm};

/// The maximum nesting depth of a reply, to a script or from it.
const DEPTH_MAX: usize = 100;

/// Converts an encoded reply to a Lua value; `None` if it is malformed.
pub(super) fn value_of(vm: &mut Vm<'_>, mut reply: &[u8]) -> Option<Value> {
    read(vm, &mut reply, 0)
}

/// Converts the reply at the start of `rest`, and removes it.
fn read(vm: &mut Vm<'_>, rest: &mut &[u8], depth: usize) -> Option<Value> {
    let end = rest.iter().position(|byte| *byte == b'\n')?.checked_sub(1)?;
    let (&kind, text) = take_line(rest, end)?.split_first()?;
    Some(match (kind, text) {
        // As in Redis, a null reply becomes `nil` with RESP3, and `false` with RESP2.
        (b'$' | b'*', [b'-', b'1']) | (b'_', _) => {
            if vm.host().is_resp3() {
                Value::Nil
            } else {
                Value::Boolean(false)
            }
        }
        (b'$', _) => Value::from(take_line(rest, parse_length(text)?)?),
        (b':', [b'-', digits @ ..]) => Value::Number(-parse_magnitude(digits)?),
        (b':', _) => Value::Number(parse_magnitude(text)?),
        (b'+', _) => field(vm, "ok", text),
        (b'-', _) => error_of(vm, text.to_vec()),
        (b'*' | b'>', _) if depth < DEPTH_MAX => {
            let count = parse_length(text)?;
            let table = vm.table(count.min(rest.len()));
            for at in 0..count {
                table.define_at(at, read(vm, rest, depth + 1)?);
            }
            Value::Table(table)
        }
        (b'%' | b'~', _) if depth < DEPTH_MAX => {
            let is_map = kind == b'%';
            let table = vm.table(0);
            for _ in 0..parse_length(text)? {
                let key = read(vm, rest, depth + 1)?;
                let value = if is_map { read(vm, rest, depth + 1)? } else { Value::Boolean(true) };
                set(&table, key, value);
            }
            field(vm, if is_map { "map" } else { "set" }, Value::Table(table))
        }
        (b',', _) => field(vm, "double", str::from_utf8(text).ok()?.parse::<f64>().ok()?),
        (b'#', [letter @ (b't' | b'f')]) => Value::Boolean(*letter == b't'),
        (b'(', _) => field(vm, "big_number", text),
        (b'=', _) => {
            let (format, string) = take_line(rest, parse_length(text)?)?.split_at_checked(3)?;
            let table = vm.table(0);
            set(&table, "format".into(), Value::from(format));
            set(&table, "string".into(), Value::from(string.strip_prefix(b":")?));
            field(vm, "verbatim_string", Value::Table(table))
        }
        _ => return None,
    })
}

/// Removes `length` bytes and a line break from the start of `rest`, and returns those bytes.
fn take_line<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (line, after) = rest.split_at_checked(length)?;
    *rest = after.strip_prefix(b"\r\n")?;
    Some(line)
}

fn parse_digits(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0_u64, |number, digit| {
        number.checked_mul(10)?.checked_add(u64::from(char::from(*digit).to_digit(10)?))
    })
}

fn parse_length(digits: &[u8]) -> Option<usize> {
    usize::try_from(parse_digits(digits)?).ok()
}

#[expect(clippy::cast_precision_loss, reason = "Lua has no other numbers")]
fn parse_magnitude(digits: &[u8]) -> Option<f64> {
    Some(parse_digits(digits)? as f64)
}

/// Creates an error table, as `redis.pcall` returns it.
pub(super) fn error_of(vm: &mut Vm<'_>, text: Vec<u8>) -> Value {
    let error = field(vm, "err", text);
    if let Value::Table(table) = &error {
        set(table, "ignore_error_stats_update".into(), Value::Boolean(true));
    }
    error
}

/// Creates a table with one field.
pub(super) fn field(vm: &mut Vm<'_>, name: &str, value: impl Into<Value>) -> Value {
    let table = vm.table(0);
    set(&table, name.into(), value.into());
    Value::Table(table)
}

fn set(table: &Table, key: Value, value: Value) {
    let _new_table_is_writable = table.set(key, value);
}

/// Appends a script's result as a reply.
pub(super) fn encode(vm: &mut Vm<'_>, value: &Value, reply: &mut Encoder<'_>) -> Result<(), Stop> {
    match write(vm, value, reply, 0) {
        Err(Error::Stopped(stop)) => Err(stop),
        _ => Ok(()),
    }
}

fn write(
    vm: &mut Vm<'_>,
    value: &Value,
    reply: &mut Encoder<'_>,
    depth: usize,
) -> Result<(), Error> {
    if reply.is_over() {
        return Ok(());
    }
    vm.charge(1)?;
    match value {
        Value::Text(text) => reply.bulk(&**text),
        Value::Boolean(is) if vm.host().is_resp3() => reply.boolean(*is),
        Value::Boolean(true) => reply.integer(1),
        Value::Number(number) => reply.integer(integer(*number)),
        Value::Table(_) if depth >= DEPTH_MAX => reply.encoded(b"-ERR reached lua stack limit\r\n"),
        Value::Table(table) => return write_table(vm, table, reply, depth),
        _ => reply.null(),
    }
    Ok(())
}

/// Truncates a number to an integer. Returns `i64::MIN` if it is out of range or NaN, as a cast in
/// C does on x86-64.
#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
fn integer(number: f64) -> i64 {
    if number.abs() < 2_f64.powi(63) { number as i64 } else { i64::MIN }
}

fn write_table(
    vm: &mut Vm<'_>,
    table: &Table,
    reply: &mut Encoder<'_>,
    depth: usize,
) -> Result<(), Error> {
    let part = |name: &str| table.get_named(name);
    let line = |text: &[u8]| -> Vec<u8> {
        text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect()
    };
    if let Value::Text(text) = part("err") {
        if depth == 0 {
            reply.error(line(&text));
        } else {
            // `Encoder::error` ignores the size limit, and a table can repeat one long error.
            reply.encoded(&[b"-".as_slice(), line(&text).as_slice(), b"\r\n".as_slice()].concat());
        }
        return Ok(());
    }
    if let Value::Text(text) = part("ok") {
        reply.simple(&String::from_utf8_lossy(&line(&text)));
        return Ok(());
    }
    if let Value::Number(number) = part("double") {
        reply.double(number);
        return Ok(());
    }
    if let Value::Table(pairs) = part("map") {
        return write_keys(vm, &pairs, reply, depth, true);
    }
    if let Value::Table(members) = part("set") {
        return write_keys(vm, &members, reply, depth, false);
    }
    if let Value::Text(digits) = part("big_number") {
        reply.big_number(&String::from_utf8_lossy(&line(&digits)));
        return Ok(());
    }
    if let Value::Table(text) = part("verbatim_string")
        && let (Value::Text(format), Value::Text(text)) =
            (text.get(&Value::from("format")), text.get(&Value::from("string")))
        && let Ok(format) = (&*format).try_into()
    {
        reply.verbatim(format, &*text);
        return Ok(());
    }
    // The array ends at the first nil.
    let mut length = table.array().iter().take_while(|value| !value.is_nil()).count();
    while !table.get_at(length + 1).is_nil() {
        length += 1;
    }
    vm.charge(length)?;
    reply.array(length);
    for index in 1..=length {
        write(vm, &table.get_at(index), reply, depth + 1)?;
    }
    Ok(())
}

/// Appends the keys of a table, with their values if it is a map.
fn write_keys(
    vm: &mut Vm<'_>,
    table: &Table,
    reply: &mut Encoder<'_>,
    depth: usize,
    is_map: bool,
) -> Result<(), Error> {
    vm.charge_gaps(table)?;
    let count = table.pairs().count();
    vm.charge(count)?;
    if is_map {
        reply.map(count);
    } else {
        reply.set(count);
    }
    for (key, value) in table.pairs() {
        write(vm, &key, reply, depth + 1)?;
        if is_map {
            write(vm, &value, reply, depth + 1)?;
        }
    }
    Ok(())
}
