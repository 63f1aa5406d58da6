//! The `cmsgpack` library: `MessagePack` encoding and decoding.

use crate::lua::{Arguments, Error, Library, Outcome, Table, Value, Vm};

/// The maximum depth of encoded tables. Deeper ones are encoded as `nil`.
const ENCODE_DEPTH_MAX: usize = 16;
/// The maximum depth of decoded arrays and maps.
const DECODE_DEPTH_MAX: usize = 500;

/// The type bytes of the headers of a string, an array or a map.
struct HeaderFormat {
    /// The type byte for lengths below `fixed_limit`. The length is stored in its low bits.
    fixed: u8,
    fixed_limit: usize,
    /// The type bytes that precede a length of 8, 16 or 32 bits.
    with_u8: Option<u8>,
    with_u16: u8,
    with_u32: u8,
}

const STRING: HeaderFormat = HeaderFormat {
    fixed: 0xa0,
    fixed_limit: 32,
    with_u8: Some(0xd9),
    with_u16: 0xda,
    with_u32: 0xdb,
};
const ARRAY: HeaderFormat =
    HeaderFormat { fixed: 0x90, fixed_limit: 16, with_u8: None, with_u16: 0xdc, with_u32: 0xdd };
const MAP: HeaderFormat =
    HeaderFormat { fixed: 0x80, fixed_limit: 16, with_u8: None, with_u16: 0xde, with_u32: 0xdf };

/// Registers the library.
pub(super) fn add(library: &Library) {
    let table = library.add(
        "cmsgpack",
        &[
            ("pack", pack),
            ("unpack", unpack),
            ("unpack_limit", unpack_limit),
            ("unpack_one", unpack_one),
        ],
    );
    table.define("_NAME", "cmsgpack");
    table.define("_VERSION", "lua-cmsgpack 0.4.0");
}

fn pack(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.count == 0 {
        return Err(vm.error("bad argument #0 to 'pack' (MessagePack pack needs input.)"));
    }
    let mut out = Vec::new();
    for number in 0..arguments.count {
        let value = vm.argument(arguments, number);
        write(vm, &value, 0, &mut out)?;
    }
    vm.push_result(out);
    Ok(())
}

/// Writes the header of a string, array or map in the shortest form that fits `length`.
fn write_head(out: &mut Vec<u8>, format: &HeaderFormat, length: usize) {
    if length < format.fixed_limit {
        out.push(format.fixed | u8::try_from(length).unwrap_or(0));
    } else if let (Some(kind), Ok(length)) = (format.with_u8, u8::try_from(length)) {
        out.extend_from_slice(&[kind, length]);
    } else if let Ok(length) = u16::try_from(length) {
        out.push(format.with_u16);
        out.extend_from_slice(&length.to_be_bytes());
    } else {
        out.push(format.with_u32);
        out.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    }
}

fn write(vm: &mut Vm<'_>, value: &Value, depth: usize, out: &mut Vec<u8>) -> Outcome {
    match value {
        Value::Boolean(is) => out.push(if *is { 0xc3 } else { 0xc2 }),
        Value::Number(number) => write_number(*number, out),
        Value::Text(text) => {
            vm.reserve_append(out.len(), text.len())?;
            write_head(out, &STRING, text.len());
            out.extend_from_slice(text);
        }
        Value::Table(table) if depth < ENCODE_DEPTH_MAX => {
            return write_table(vm, table, depth, out);
        }
        _ => out.push(0xc0),
    }
    Ok(())
}

fn write_number(number: f64, out: &mut Vec<u8>) {
    #[expect(clippy::cast_possible_truncation, reason = "a truncated value fails the comparison")]
    #[expect(clippy::float_cmp, clippy::cast_precision_loss, reason = "an exact round-trip check")]
    let integer = Some(number as i64).filter(|it| *it as f64 == number && *it != i64::MAX);
    let Some(integer) = integer else {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "a truncated value fails the comparison"
        )]
        let short = number as f32;
        #[expect(clippy::float_cmp, reason = "only if nothing is lost")]
        if f64::from(short) == number {
            out.push(0xca);
            out.extend_from_slice(&short.to_be_bytes());
        } else {
            out.push(0xcb);
            out.extend_from_slice(&number.to_be_bytes());
        }
        return;
    };
    let bytes = integer.to_be_bytes();
    let (kind, length) = match integer {
        -32..=0x7f => (None, 1),
        0x80..=0xff => (Some(0xcc), 1),
        0x100..=0xffff => (Some(0xcd), 2),
        0x1_0000..=0xffff_ffff => (Some(0xce), 4),
        0x1_0000_0000.. => (Some(0xcf), 8),
        -0x80..=-33 => (Some(0xd0), 1),
        -0x8000..=-0x81 => (Some(0xd1), 2),
        -0x8000_0000..=-0x8001 => (Some(0xd2), 4),
        _ => (Some(0xd3), 8),
    };
    out.extend(kind);
    out.extend_from_slice(bytes.get(8 - length..).unwrap_or_default());
}

fn write_table(vm: &mut Vm<'_>, table: &Table, depth: usize, out: &mut Vec<u8>) -> Outcome {
    vm.reserve_append(out.len(), 0)?;
    vm.charge_gaps(table)?;
    let mut count = 0_usize;
    let mut is_array = true;
    for (key, _) in table.pairs() {
        count += 1;
        is_array &= key.raw_equals(&Value::from(count));
    }
    vm.charge(count)?;
    write_head(out, if is_array { &ARRAY } else { &MAP }, count);
    for (key, value) in table.pairs() {
        if !is_array {
            write(vm, &key, depth + 1, out)?;
        }
        write(vm, &value, depth + 1, out)?;
    }
    Ok(())
}

fn unpack(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    read_some(vm, arguments, 0, 0)
}

fn unpack_one(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let from = vm.integer_or(arguments, 1, 0)?;
    read_some(vm, arguments, 1, from)
}

fn unpack_limit(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let limit = vm.integer(arguments, 1)?;
    let from = vm.integer_or(arguments, 2, 0)?;
    read_some(vm, arguments, limit, from)
}

/// Decodes values starting at offset `from`. If `limit` is 0, returns all values. Otherwise returns
/// the next offset (-1 at the end) and at most `limit` values.
fn read_some(vm: &mut Vm<'_>, arguments: Arguments<'_>, limit: i64, from: i64) -> Outcome {
    let text = vm.text(arguments, 0)?;
    let length = text.len();
    if from < 0 || limit < 0 {
        return Err(vm.error(&format!(
            "Invalid request to unpack with offset of {from} and limit of {length}."
        )));
    }
    let Some(at) = usize::try_from(from).ok().filter(|from| *from <= length) else {
        return Err(vm.error(&format!("Start offset {from} greater than input length {length}.")));
    };
    let mut reader = Reader { text: &text, at };
    let mut values = Vec::new();
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    while reader.at < length && (limit == 0 || values.len() < limit) {
        // The memory limit counts neither this list nor its copy among the results.
        vm.reserve_append(2 * values.len() * size_of::<Value>(), 0)?;
        values.push(reader.value(vm, 0)?);
    }
    if limit > 0 {
        if reader.at >= length {
            vm.push_result(-1.0);
        } else {
            vm.push_result(reader.at);
        }
    }
    for value in values {
        vm.push_result(value);
    }
    Ok(())
}

struct Reader<'t> {
    text: &'t [u8],
    at: usize,
}

impl<'t> Reader<'t> {
    fn take(&mut self, vm: &Vm<'_>, length: usize) -> Result<&'t [u8], Error> {
        let rest = self.text.get(self.at..).unwrap_or_default();
        let taken = rest.get(..length).ok_or_else(|| vm.error("Missing bytes in input."))?;
        self.at += length;
        Ok(taken)
    }

    /// Reads an unsigned big-endian integer of up to eight bytes.
    fn integer(&mut self, vm: &Vm<'_>, length: usize) -> Result<u64, Error> {
        let bytes = self.take(vm, length)?;
        Ok(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn length(&mut self, vm: &Vm<'_>, bytes: usize) -> Result<usize, Error> {
        self.integer(vm, bytes).map(|length| usize::try_from(length).unwrap_or(usize::MAX))
    }

    #[expect(clippy::cast_precision_loss, reason = "Lua has no other numbers")]
    fn value(&mut self, vm: &mut Vm<'_>, depth: usize) -> Result<Value, Error> {
        vm.charge(1)?;
        let kind = self.integer(vm, 1)?;
        let number = |number: f64| Ok(Value::Number(number));
        let low = usize::try_from(kind).unwrap_or(0);
        match kind {
            0..=0x7f => number(kind as f64),
            0x80..=0x8f => self.map(vm, low & 15, depth),
            0x90..=0x9f => self.array(vm, low & 15, depth),
            0xa0..=0xbf => self.text(vm, low & 31),
            0xc0 => Ok(Value::Nil),
            0xc2 | 0xc3 => Ok(Value::Boolean(kind == 0xc3)),
            0xca => {
                let bits = u32::try_from(self.integer(vm, 4)?).unwrap_or(0);
                number(f64::from(f32::from_bits(bits)))
            }
            0xcb => number(f64::from_bits(self.integer(vm, 8)?)),
            // As in Redis, the highest bit is treated as a sign.
            0xcf => number(self.integer(vm, 8)?.cast_signed() as f64),
            0xcc..=0xce => number(self.integer(vm, 1 << (kind - 0xcc))? as f64),
            0xd0..=0xd3 => {
                let length = 1 << (kind - 0xd0);
                let free = 64 - 8 * length;
                let bits = self.integer(vm, length)?;
                number(((bits << free).cast_signed() >> free) as f64)
            }
            0xc4..=0xc6 | 0xd9..=0xdb => {
                let first = if kind < 0xd0 { 0xc4 } else { 0xd9 };
                let length = self.length(vm, 1 << (kind - first))?;
                self.text(vm, length)
            }
            0xdc | 0xdd => {
                let length = self.length(vm, if kind == 0xdc { 2 } else { 4 })?;
                self.array(vm, length, depth)
            }
            0xde | 0xdf => {
                let length = self.length(vm, if kind == 0xde { 2 } else { 4 })?;
                self.map(vm, length, depth)
            }
            0xe0..=0xff => number(kind as f64 - 256.0),
            _ => Err(vm.error("Bad data format in input.")),
        }
    }

    fn text(&mut self, vm: &mut Vm<'_>, length: usize) -> Result<Value, Error> {
        let text = self.take(vm, length)?;
        vm.reserve(length)?;
        Ok(Value::from(text))
    }

    fn array(&mut self, vm: &mut Vm<'_>, length: usize, depth: usize) -> Result<Value, Error> {
        check_depth(vm, depth)?;
        let table = vm.table(0);
        for index in 1..=length {
            let value = self.value(vm, depth + 1)?;
            let _new_table_is_writable = table.set(Value::from(index), value);
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, vm: &mut Vm<'_>, length: usize, depth: usize) -> Result<Value, Error> {
        check_depth(vm, depth)?;
        let table = vm.table(0);
        for _ in 0..length {
            let key = self.value(vm, depth + 1)?;
            let value = self.value(vm, depth + 1)?;
            table.set(key, value).map_err(|refused| vm.error(refused.text()))?;
        }
        Ok(Value::Table(table))
    }
}

fn check_depth(vm: &Vm<'_>, depth: usize) -> Outcome {
    if depth < DECODE_DEPTH_MAX { Ok(()) } else { Err(vm.error("Bad data format in input.")) }
}
