//! Function libraries: their first line, and the code that registers their functions.
//!
//! A library's top-level code sees only `redis.register_function`, `redis.log` and a few constants,
//! so it has the same result wherever it runs. A thread keeps the library loaded until a call
//! changes one of its variables or tables, and then runs that code again. A function therefore
//! keeps no state between calls, and can run at any node and be repeated like a script.

use std::collections::BTreeMap;
use std::rc::Rc;

use chickadee_base::resp::split_words;
use chickadee_command::function::{FLAGS, FunctionInfo};

use super::redis;
use crate::lua::{
    Arguments, Error, KeptObjects, Library, Native, Outcome, Table, Text, Value, Vm, memory_used,
};

/// The name of a library's code in error messages.
pub(super) const CHUNK_NAME: &str = "user_function";
/// Maximum bytes of the name of a library or a function.
const NAME_MAX: usize = 1_024;
/// The maximum length of a function's list of flags. The list may name a flag several times.
const FLAGS_MAX: usize = 64;
/// The work units that a registration adds to the interpreter's count of executed steps.
const REGISTRATION_WORK: usize = 20;
/// Maximum bytes of the libraries that a thread keeps loaded.
const LOADED_MAX: usize = 16 * 1024 * 1024;
/// The size of compiled code, as a multiple of that of its source.
const CODE_FACTOR: usize = 20;
const INVALID_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) \
                            and must be at least one character long";

/// Returns the name in the first line of a library: `#!lua name=NAME`.
///
/// # Errors
/// Returns the error reply for an invalid first line.
pub fn library_name(code: &[u8]) -> Result<String, String> {
    let rest = code.strip_prefix(b"#!").ok_or("ERR Missing library metadata")?;
    let line = rest.iter().position(|byte| *byte == b'\n').and_then(|end| code.get(..end + 2));
    let words = line.filter(|line| line.len() <= super::TEXT_MAX).and_then(split_words);
    let words = words.ok_or("ERR Invalid library metadata")?;
    let mut words = words.iter().map(|word| String::from_utf8_lossy(word));
    let engine = words.next().unwrap_or_default();
    let mut name = None;
    for word in words {
        let value = word.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"));
        let (_, value) =
            value.ok_or_else(|| format!("ERR Invalid metadata value given: {word}"))?;
        if name.replace(value.to_owned()).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    check_name(name.as_bytes())?;
    match engine.trim_start_matches("#!") {
        engine if engine.eq_ignore_ascii_case("lua") => Ok(name),
        engine => Err(format!("ERR Engine '{engine}' not found")),
    }
}

fn check_name(name: &[u8]) -> Result<(), &'static str> {
    if name.len() > NAME_MAX {
        return Err("ERR The name of a library or function may have 1024 bytes");
    }
    let is_valid = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    if !name.is_empty() && name.iter().all(is_valid) { Ok(()) } else { Err(INVALID_NAME) }
}

/// The environment in which libraries register their functions.
pub(super) struct Loader {
    pub(super) environment: Library,
    /// `redis.register_function`. While a library loads, its upvalue is the table of registrations.
    register: Rc<Native>,
    /// `redis.log`. Its upvalue suppresses the output while a library's top-level code runs again
    /// before a call.
    log: Rc<Native>,
}

/// The functions that a library has registered, by their names in lower case.
pub(super) struct Registrations(Rc<Table>);

/// A library whose top-level code has run.
pub(super) struct LoadedLibrary {
    pub(super) functions: Registrations,
    /// The values of that run; `None` if they end with the current call.
    objects: Option<KeptObjects>,
    bytes: usize,
}

/// The libraries that no call has changed since they were loaded, by their source.
#[derive(Default)]
pub(super) struct LoadedLibraries {
    by_text: BTreeMap<Box<[u8]>, Rc<LoadedLibrary>>,
    bytes: usize,
}

impl LoadedLibraries {
    pub(super) fn get(&self, text: &[u8]) -> Option<Rc<LoadedLibrary>> {
        self.by_text.get(text).cloned()
    }

    /// Keeps a library after a call, or drops it if the call has changed it.
    pub(super) fn end_call(&mut self, text: &[u8], library: Rc<LoadedLibrary>, is_changed: bool) {
        if is_changed {
            self.bytes -= self.by_text.remove(text).map_or(0, |library| library.bytes);
        } else if library.objects.is_some()
            && library.bytes <= LOADED_MAX
            && !self.by_text.contains_key(text)
        {
            if self.bytes + library.bytes > LOADED_MAX {
                *self = Self::default();
            }
            self.bytes += library.bytes;
            self.by_text.insert(text.into(), library);
        }
    }
}

/// The arguments of `redis.register_function`.
#[derive(Default)]
struct Registration {
    name: Option<Text>,
    callback: Value,
    description: Option<Text>,
    flags: u8,
}

impl Loader {
    pub(super) fn new(library: &Library) -> Self {
        let environment = library.without_globals();
        let register = Native::with_upvalues("register_function", register, vec![Value::Nil]);
        let table = redis::add_for_loading(&environment);
        table.define("register_function", Value::Native(Rc::clone(&register)));
        let log = Native::with_upvalues("log", redis::log, vec![Value::Nil]);
        table.define("log", Value::Native(Rc::clone(&log)));
        environment.globals.define("_G", Value::Table(Rc::clone(&environment.globals)));
        environment.protect();
        Self { environment, register, log }
    }

    /// Like [`Self::load`], but suppresses `redis.log`, because the library's top-level code has
    /// already run and logged once. `vm` must have created no object yet.
    pub(super) fn reload(
        &self,
        vm: &mut Vm<'_>,
        text: &[u8],
        chunk: &Value,
    ) -> Result<LoadedLibrary, Error> {
        let used = memory_used();
        self.log.upvalues.borrow_mut().fill(Value::Boolean(true));
        let loaded = self.load(vm, chunk);
        self.log.upvalues.borrow_mut().fill(Value::Nil);
        let functions = loaded?;
        let bytes = memory_used().saturating_sub(used) + CODE_FACTOR * text.len();
        Ok(LoadedLibrary { functions, objects: vm.keep_objects(), bytes })
    }

    /// Runs a library's top-level code. `vm` must use [`Self::environment`].
    pub(super) fn load(&self, vm: &mut Vm<'_>, chunk: &Value) -> Result<Registrations, Error> {
        let table = vm.table(0);
        self.register.upvalues.borrow_mut().fill(Value::Table(Rc::clone(&table)));
        let ended = vm.call_for_one(chunk, &[]);
        self.register.upvalues.borrow_mut().fill(Value::Nil);
        ended.map(|_| Registrations(table))
    }
}

impl Registrations {
    /// Returns the `FunctionInfo` and the callback of the function with this name.
    pub(super) fn find(&self, name: &[u8]) -> Option<(FunctionInfo, Value)> {
        decode(&self.0.get(&name.to_ascii_lowercase().into()))
    }

    pub(super) fn all(&self) -> Vec<FunctionInfo> {
        let mut all = Vec::new();
        let mut key = Value::Nil;
        while let Some((next, record)) = self.0.next(&key).filter(|(next, _)| !next.is_nil()) {
            all.extend(decode(&record).map(|(info, _)| info));
            key = next;
        }
        all
    }

    /// Returns the bytes of all names and descriptions. A description that several functions share
    /// counts once for each, because `all` copies it for each.
    pub(super) fn text_bytes(&self) -> usize {
        let mut bytes = 0;
        let mut key = Value::Nil;
        while let Some((next, Value::Table(record))) = self.0.next(&key) {
            let texts = [1, 4].into_iter().filter_map(|index| record.get_at(index).to_text());
            bytes += texts.map(|text| text.len()).sum::<usize>();
            key = next;
        }
        bytes
    }
}

/// Reads one value of `Registrations`: a Lua array of a function's name, callback, flags and
/// description.
fn decode(record: &Value) -> Option<(FunctionInfo, Value)> {
    let Value::Table(record) = record else { return None };
    let info = FunctionInfo {
        name: String::from_utf8_lossy(&record.get_at(1).to_text()?).into_owned(),
        description: record.get_at(4).to_text().map(|text| text.to_vec()),
        flags: *record.get_at(3).to_text()?.first()?,
    };
    Some((info, record.get_at(2)))
}

/// Implements `redis.register_function`.
fn register(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let registered = try_register(vm, arguments);
    registered.map_err(|text| redis::redis_error(vm, text))?;
    vm.charge(REGISTRATION_WORK)
}

fn try_register(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Result<(), &'static str> {
    let table = arguments.native.upvalues.borrow().first().cloned();
    let Some(Value::Table(table)) = table else {
        return Err("ERR redis.register_function can only be called on FUNCTION LOAD command");
    };
    let Registration { name, callback, description, flags } =
        Registration::parse(&vm.arguments(arguments, 0))?;
    let name = name.ok_or("ERR redis.register_function must get a function name argument")?;
    if callback.is_nil() {
        return Err("ERR redis.register_function must get a callback argument");
    }
    check_name(&name)?;
    let key = Value::from(name.to_ascii_lowercase());
    if !table.get(&key).is_nil() {
        return Err("ERR Function already exists in the library");
    }
    let record = vm.table(4);
    let description = description.map_or(Value::Nil, Value::Text);
    let fields = [Value::Text(name), callback, vec![flags].into(), description];
    for (index, field) in (1_usize..).zip(fields) {
        let _new_table_is_writable = record.set(Value::from(index), field);
    }
    let _new_table_is_writable = table.set(key, Value::Table(record));
    Ok(())
}

const fn is_function(value: &Value) -> bool {
    matches!(value, Value::Function(_) | Value::Native(_))
}

impl Registration {
    fn parse(arguments: &[Value]) -> Result<Self, &'static str> {
        match arguments {
            [Value::Table(named)] => Self::parse_named(named),
            [_] => Err("ERR calling redis.register_function with a single argument is only \
                        applicable to Lua table (representing named arguments)."),
            [name, _] if name.to_text().is_none() => {
                Err("ERR first argument to redis.register_function must be a string")
            }
            [name, callback] if is_function(callback) => {
                Ok(Self { name: name.to_text(), callback: callback.clone(), ..Self::default() })
            }
            [_, _] => Err("ERR second argument to redis.register_function must be a function"),
            _ => Err("ERR wrong number of arguments to redis.register_function"),
        }
    }

    fn parse_named(named: &Table) -> Result<Self, &'static str> {
        let mut parsed = Self::default();
        let mut key = Value::Nil;
        while let Some((next, value)) = named.next(&key).filter(|(next, _)| !next.is_nil()) {
            let name = next.to_text();
            let name = name
                .ok_or("ERR named argument key given to redis.register_function is not a string")?;
            match name.to_ascii_lowercase().as_slice() {
                b"function_name" => {
                    parsed.name = Some(value.to_text().ok_or(
                        "ERR function_name argument given to redis.register_function must be a string",
                    )?);
                }
                b"description" => {
                    parsed.description = Some(value.to_text().ok_or(
                        "ERR description argument given to redis.register_function must be a string",
                    )?);
                }
                b"callback" if is_function(&value) => parsed.callback = value,
                b"callback" => {
                    return Err(
                        "ERR callback argument given to redis.register_function must be a function",
                    );
                }
                b"flags" => parsed.flags = parse_flags(&value)?,
                _ => return Err("ERR unknown argument given to redis.register_function"),
            }
            key = next;
        }
        Ok(parsed)
    }
}

fn parse_flags(value: &Value) -> Result<u8, &'static str> {
    let Value::Table(list) = value else {
        return Err("ERR flags argument to redis.register_function must be a table representing \
                    function flags");
    };
    if list.len() > FLAGS_MAX {
        return Err("ERR too many flags given");
    }
    let mut flags = 0;
    for flag in (1..=FLAGS_MAX).map(|index| list.get_at(index)).take_while(|flag| !flag.is_nil()) {
        let is_it =
            |name: &&str| flag.to_text().is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        flags |= 1 << FLAGS.iter().position(is_it).ok_or("ERR unknown flag given")?;
    }
    Ok(flags)
}
