//! The `cjson` library: JSON encoding and decoding. Error messages match lua-cjson.

use std::fmt::Write;
use std::rc::Rc;

use super::json_settings::{self as settings, Setting, Settings};
use crate::lua::{
    Arguments, Error, Library, Native, NativeFn, Outcome, Table, Value, Vm, write_with,
};

/// The maximum nesting depth of arrays and objects. It applies even if a script sets a higher depth
/// in the `cjson` settings.
const DEPTH_MAX: usize = 1_000;
/// The maximum number of characters that the decoder reads as one number.
const NUMBER_MAX: usize = 400;
/// The work that `cjson.new` adds to the interpreter's count of executed steps.
const INSTANCE_WORK: usize = 200;

const FUNCTIONS: [(&str, NativeFn); 10] = [
    ("decode", decode),
    ("decode_invalid_numbers", settings::decode_invalid_numbers),
    ("decode_max_depth", settings::decode_max_depth),
    ("encode", encode),
    ("encode_invalid_numbers", settings::encode_invalid_numbers),
    ("encode_keep_buffer", settings::encode_keep_buffer),
    ("encode_max_depth", settings::encode_max_depth),
    ("encode_number_precision", settings::encode_number_precision),
    ("encode_sparse_array", settings::encode_sparse_array),
    ("new", new),
];

/// Registers the library. Returns the table of its settings.
pub(super) fn add(library: &Library) -> Rc<Table> {
    define_instance(&library.add("cjson", &[]))
}

/// Fills `table` with the `cjson` functions, which share a new table of settings. Returns that
/// table of settings.
fn define_instance(table: &Table) -> Rc<Table> {
    let settings = Table::new(0);
    for (name, run) in FUNCTIONS {
        let upvalues = vec![Value::Table(Rc::clone(&settings))];
        table.define(name, Value::Native(Native::with_upvalues(name, run, upvalues)));
    }
    table.define("null", Value::Null);
    table.define("_NAME", "cjson");
    table.define("_VERSION", "2.1.0");
    settings
}

fn new(vm: &mut Vm<'_>, _: Arguments<'_>) -> Outcome {
    vm.charge(INSTANCE_WORK)?;
    let table = vm.table(0);
    define_instance(&table);
    vm.push_result(Value::Table(table));
    Ok(())
}

fn encode(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.count != 1 {
        return Err(vm.bad_argument(0, "expected 1 argument"));
    }
    let value = vm.argument(arguments, 0);
    let mut writer = Writer { settings: Settings::of(arguments), out: Vec::new() };
    writer.value(vm, &value, 0)?;
    vm.push_result(writer.out);
    Ok(())
}

fn encode_error(vm: &Vm<'_>, kind: &str, why: &str) -> Error {
    vm.error(&format!("Cannot serialise {kind}: {why}"))
}

struct Writer {
    settings: Settings,
    out: Vec<u8>,
}

impl Writer {
    fn value(&mut self, vm: &mut Vm<'_>, value: &Value, depth: usize) -> Outcome {
        match value {
            Value::Nil | Value::Null => self.out.extend_from_slice(b"null"),
            Value::Boolean(is) => self.out.extend_from_slice(if *is { b"true" } else { b"false" }),
            Value::Number(number) => self.out.extend(self.number(vm, *number)?.bytes()),
            Value::Text(text) => self.string(vm, text)?,
            Value::Table(table) => {
                if depth >= self.settings.get(Setting::EncodeDepth).min(DEPTH_MAX) {
                    let text = format!("Cannot serialise, excessive nesting ({})", depth + 1);
                    return Err(vm.error(&text));
                }
                vm.charge(1)?;
                vm.charge_gaps(table)?;
                match self.array_length(vm, table)? {
                    Some(length) if length > 0 => {
                        for index in 1..=length {
                            // Check the memory limit here, because the settings may allow a huge
                            // array that consists almost entirely of gaps.
                            vm.reserve_append(self.out.len(), 0)?;
                            self.out.push(if index == 1 { b'[' } else { b',' });
                            self.value(vm, &table.get_at(index), depth + 1)?;
                        }
                        self.out.push(b']');
                    }
                    _ => self.object(vm, table, depth)?,
                }
            }
            other => return Err(encode_error(vm, other.type_name(), "type not supported")),
        }
        Ok(())
    }

    /// Appends a quoted string. A control byte takes up to six bytes, and any other up to two.
    fn string(&mut self, vm: &mut Vm<'_>, text: &[u8]) -> Outcome {
        let controls = text.iter().filter(|byte| byte.is_ascii_control()).count();
        vm.reserve_append(self.out.len(), 2 * text.len() + 4 * controls)?;
        quote(text, &mut self.out);
        Ok(())
    }

    fn number(&self, vm: &Vm<'_>, number: f64) -> Result<String, Error> {
        match self.settings.get(Setting::EncodeInvalid) {
            0 if !number.is_finite() => Err(encode_error(vm, "number", "must not be NaN or Inf")),
            2 if !number.is_finite() => Ok("null".to_owned()),
            _ if number.is_nan() => Ok("nan".to_owned()),
            _ => Ok(write_with(number, self.settings.get(Setting::Precision))),
        }
    }

    /// Returns the length of an array; `None` if the table is encoded as an object.
    fn array_length(&self, vm: &mut Vm<'_>, table: &Table) -> Result<Option<usize>, Error> {
        let mut greatest = 0;
        let mut count = 0_usize;
        let mut key = Value::Nil;
        while let Some((next, _)) = table.next(&key).filter(|(next, _)| !next.is_nil()) {
            let Value::Number(number) = next else { return Ok(None) };
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "checked below"
            )]
            let index = number as usize;
            if index == 0 || !Value::from(index).raw_equals(&next) {
                return Ok(None);
            }
            greatest = greatest.max(index);
            count += 1;
            key = next;
            vm.charge(1)?;
        }
        let ratio = self.settings.get(Setting::SparseRatio);
        let is_sparse = ratio > 0
            && greatest > self.settings.get(Setting::SparseSafe)
            && greatest > count.saturating_mul(ratio);
        if is_sparse && self.settings.get(Setting::SparseConvert) == 0 {
            return Err(encode_error(vm, "table", "excessively sparse array"));
        }
        Ok((!is_sparse).then_some(greatest))
    }

    fn object(&mut self, vm: &mut Vm<'_>, table: &Table, depth: usize) -> Outcome {
        self.out.push(b'{');
        let mut key = Value::Nil;
        while let Some((next, value)) = table.next(&key).filter(|(next, _)| !next.is_nil()) {
            if !key.is_nil() {
                self.out.push(b',');
            }
            match &next {
                Value::Number(number) => {
                    let name = self.number(vm, *number)?;
                    self.string(vm, name.as_bytes())?;
                }
                Value::Text(name) => self.string(vm, name)?,
                key => {
                    let why = "table key must be a number or string";
                    return Err(encode_error(vm, key.type_name(), why));
                }
            }
            self.out.push(b':');
            self.value(vm, &value, depth + 1)?;
            key = next;
        }
        self.out.push(b'}');
        Ok(())
    }
}

fn quote(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend_from_slice(&[b'\\', *byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\n' => out.extend_from_slice(b"\\n"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\r' => out.extend_from_slice(b"\\r"),
            0..0x20 | 0x7f => {
                let mut code = String::new();
                let _never_fails = write!(code, "\\u{byte:04x}");
                out.extend_from_slice(code.as_bytes());
            }
            byte => out.push(*byte),
        }
    }
    out.push(b'"');
}

fn decode(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.count != 1 {
        return Err(vm.bad_argument(0, "expected 1 argument"));
    }
    let text = vm.text(arguments, 0)?;
    if matches!(&*text, [0, _, ..] | [_, 0, ..]) {
        return Err(vm.error("JSON parser does not support UTF-16 or UTF-32"));
    }
    vm.reserve(text.len())?;
    let mut reader = Reader { settings: Settings::of(arguments), text: &text, at: 0, start: 0 };
    let first = reader.next();
    let value = reader.value(vm, first, 0)?;
    match reader.next() {
        Token::End => {}
        other => return Err(reader.unexpected(vm, "the end", &other)),
    }
    vm.push_result(value);
    Ok(())
}

enum Token {
    Open(u8),
    Close(u8),
    Colon,
    Comma,
    Value(Value),
    End,
    Invalid(&'static str),
}

struct Reader<'t> {
    settings: Settings,
    text: &'t [u8],
    at: usize,
    /// The offset that errors report: the start of the token that was read last, or the position of
    /// an error inside a string.
    start: usize,
}

impl Reader<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn unexpected(&self, vm: &Vm<'_>, wanted: &str, found: &Token) -> Error {
        let found = match found {
            Token::Open(b'{') => "T_OBJ_BEGIN",
            Token::Open(_) => "T_ARR_BEGIN",
            Token::Close(b'}') => "T_OBJ_END",
            Token::Close(_) => "T_ARR_END",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::Value(Value::Text(_)) => "T_STRING",
            Token::Value(Value::Number(_)) => "T_NUMBER",
            Token::Value(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Value(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        let place = self.start + 1;
        vm.error(&format!("Expected {wanted} but found {found} at character {place}"))
    }

    fn next(&mut self) -> Token {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.start = self.at;
        let Some(byte) = self.peek() else { return Token::End };
        self.at += 1;
        match byte {
            b'{' | b'[' => Token::Open(byte),
            b'}' | b']' => Token::Close(byte),
            b':' => Token::Colon,
            b',' => Token::Comma,
            b'"' => self.text().map_or_else(Token::Invalid, |text| Token::Value(text.into())),
            _ => {
                self.at = self.start;
                self.word()
            }
        }
    }

    /// Reads a number or a literal name.
    fn word(&mut self) -> Token {
        let rest = self.text.get(self.at..).unwrap_or_default();
        for (name, value) in [
            ("true", Value::Boolean(true)),
            ("false", Value::Boolean(false)),
            ("null", Value::Null),
        ] {
            if rest.starts_with(name.as_bytes()) {
                self.at += name.len();
                return Token::Value(value);
            }
        }
        if self.settings.get(Setting::DecodeInvalid) == 0 {
            match rest.strip_prefix(b"-").unwrap_or(rest) {
                [b'0', b'0'..=b'9' | b'x' | b'X', ..] => return Token::Invalid("invalid number"),
                [b'0'..=b'9', ..] => {}
                _ if rest.starts_with(b"-") => return Token::Invalid("invalid number"),
                _ => return Token::Invalid("invalid token"),
            }
        }
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let length = rest.iter().take(NUMBER_MAX).take_while(|byte| is_part(byte)).count();
        // Like `strtod`, takes the longest prefix that is a number.
        let number = (1..=length).rev().find_map(|length| {
            let word = Value::from(rest.get(..length)?);
            word.to_number().map(|number| (number, length))
        });
        let is_number = rest.first().is_some_and(|byte| {
            matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'i' | b'I' | b'n' | b'N')
        });
        match number.filter(|_| is_number) {
            Some((number, length)) => {
                self.at += length;
                Token::Value(Value::Number(number))
            }
            None if rest.starts_with(b"-") => Token::Invalid("invalid number"),
            None => Token::Invalid("invalid token"),
        }
    }

    fn text(&mut self) -> Result<Vec<u8>, &'static str> {
        let mut text = Vec::new();
        loop {
            let Some(byte) = self.peek() else {
                self.start = self.at;
                return Err("unexpected end of string");
            };
            self.at += 1;
            match byte {
                b'"' => return Ok(text),
                b'\\' => {
                    let escape = self.peek().ok_or("unexpected end of string")?;
                    self.at += 1;
                    text.push(match escape {
                        b'"' | b'\\' | b'/' => escape,
                        b'b' => 0x08,
                        b'f' => 0x0c,
                        b'n' => b'\n',
                        b'r' => b'\r',
                        b't' => b'\t',
                        b'u' => {
                            let character = self.unicode().ok_or("invalid unicode escape code")?;
                            let mut bytes = [0; 4];
                            text.extend_from_slice(character.encode_utf8(&mut bytes).as_bytes());
                            continue;
                        }
                        _ => {
                            self.start = self.at - 2;
                            return Err("invalid escape code");
                        }
                    });
                }
                byte => text.push(byte),
            }
        }
    }

    /// Reads the hex digits after a `\u`, and the second half of a surrogate pair if there is one.
    fn unicode(&mut self) -> Option<char> {
        let start = self.at - 2;
        let group = |at: usize| {
            let digits = str::from_utf8(self.text.get(at..at + 4)?).ok()?;
            u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
        };
        let found = group(self.at).and_then(|first| {
            if !(0xd800..0xdc00).contains(&first) {
                return char::from_u32(first).map(|character| (character, 4));
            }
            self.text.get(self.at + 4..self.at + 6).filter(|it| *it == b"\\u")?;
            let second = group(self.at + 6).filter(|it| (0xdc00..0xe000).contains(it))?;
            let code = 0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00);
            char::from_u32(code).map(|character| (character, 10))
        });
        if let Some((character, length)) = found {
            self.at += length;
            return Some(character);
        }
        self.start = start;
        None
    }

    fn value(&mut self, vm: &mut Vm<'_>, token: Token, depth: usize) -> Result<Value, Error> {
        vm.charge(1)?;
        let depth_max = self.settings.get(Setting::DecodeDepth).min(DEPTH_MAX);
        if depth >= depth_max && matches!(token, Token::Open(_)) {
            let depth = depth + 1;
            let place = self.at;
            return Err(vm.error(&format!(
                "Found too many nested data structures ({depth}) at character {place}"
            )));
        }
        match token {
            Token::Value(value) => Ok(value),
            Token::Open(b'{') => self.object(vm, depth),
            Token::Open(_) => self.array(vm, depth),
            other => Err(self.unexpected(vm, "value", &other)),
        }
    }

    fn array(&mut self, vm: &mut Vm<'_>, depth: usize) -> Result<Value, Error> {
        let table = vm.table(0);
        let mut token = self.next();
        if matches!(token, Token::Close(b']')) {
            return Ok(Value::Table(table));
        }
        for index in 1.. {
            let value = self.value(vm, token, depth + 1)?;
            set(&table, Value::from(index), value);
            match self.next() {
                Token::Close(b']') => break,
                Token::Comma => token = self.next(),
                other => return Err(self.unexpected(vm, "comma or array end", &other)),
            }
        }
        Ok(Value::Table(table))
    }

    fn object(&mut self, vm: &mut Vm<'_>, depth: usize) -> Result<Value, Error> {
        let table = vm.table(0);
        let mut token = self.next();
        if matches!(token, Token::Close(b'}')) {
            return Ok(Value::Table(table));
        }
        loop {
            let Token::Value(key @ Value::Text(_)) = token else {
                return Err(self.unexpected(vm, "object key string", &token));
            };
            match self.next() {
                Token::Colon => {}
                other => return Err(self.unexpected(vm, "colon", &other)),
            }
            let token_of_value = self.next();
            let value = self.value(vm, token_of_value, depth + 1)?;
            set(&table, key, value);
            match self.next() {
                Token::Close(b'}') => return Ok(Value::Table(table)),
                Token::Comma => token = self.next(),
                other => return Err(self.unexpected(vm, "comma or object end", &other)),
            }
        }
    }
}

fn set(table: &Rc<Table>, key: Value, value: Value) {
    let _new_table_is_writable = table.set(key, value);
}
