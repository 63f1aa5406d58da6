//! The `redis` table that scripts see, and `os.clock`.

use std::rc::Rc;

use chickadee_base::log;
use chickadee_base::resp::{Args, double_text};
use chickadee_command::REDIS_VERSION;

use super::replies::{error_of, field, value_of};
use super::texts::Sha;
use crate::lua::{Arguments, Error, Library, Native, Outcome, Table, Text, Value, Vm};

/// The work that a command adds to the interpreter's count of executed steps.
const COMMAND_WORK: usize = 100;
/// The initial size of the buffer for a reply, which most replies fit.
const REPLY_CAPACITY: usize = 256;
/// Maximum bytes of a line that a script logs.
const LINE_MAX: usize = 1_024;

/// Registers the table, and the handler for access to undefined globals.
pub(super) fn add(library: &Library) {
    let table = library.add(
        "redis",
        &[
            ("acl_check_cmd", may_run),
            ("breakpoint", debugger_stub),
            ("call", call),
            ("debug", debugger_stub),
            ("error_reply", error_reply),
            ("log", log),
            ("pcall", pcall),
            ("replicate_commands", replicate_commands),
            ("set_repl", set_replication),
            ("setresp", set_protocol),
            ("sha1hex", sha1hex),
            ("status_reply", status_reply),
        ],
    );
    for (name, number) in [
        ("REPL_NONE", 0.0),
        ("REPL_AOF", 1.0),
        ("REPL_SLAVE", 2.0),
        ("REPL_REPLICA", 2.0),
        ("REPL_ALL", 3.0),
    ] {
        table.define(name, number);
    }
    complete(library, &table);
    library.add("os", &[("clock", clock)]);
}

/// Registers the `redis` table that the top-level code of a function library sees. The table has
/// only constants; the caller adds its functions.
pub(super) fn add_for_loading(library: &Library) -> Rc<Table> {
    let table = library.add("redis", &[]);
    complete(library, &table);
    table.set_metatable(library.globals.metatable());
    table
}

/// Adds what both scripts and the top-level code of function libraries see: constants, the global
/// `server` (Valkey's name for the `redis` table), and the handler for undefined globals.
fn complete(library: &Library, table: &Rc<Table>) {
    for (name, number) in [
        ("LOG_DEBUG", 0.0),
        ("LOG_VERBOSE", 1.0),
        ("LOG_NOTICE", 2.0),
        ("LOG_WARNING", 3.0),
        ("REDIS_VERSION_NUM", version_number()),
        ("VALKEY_VERSION_NUM", version_number()),
    ] {
        table.define(name, number);
    }
    table.define("REDIS_VERSION", REDIS_VERSION);
    // Scripts for Valkey read these. They agree with the reply to `HELLO`.
    table.define("VALKEY_VERSION", REDIS_VERSION);
    table.define("SERVER_NAME", "redis");
    library.globals.define("server", Value::Table(Rc::clone(table)));
    let metatable = Table::new(0);
    metatable.define("__index", Value::Native(Native::new("__index", undefined_global)));
    library.globals.set_metatable(Some(metatable));
}

/// Implements `os.clock`. Only the difference of two readings has a meaning.
fn clock(vm: &mut Vm<'_>, _: Arguments<'_>) -> Outcome {
    let seconds = vm.host().clock();
    vm.push_result(seconds);
    Ok(())
}

/// Returns the Redis version as a number with one byte per component.
fn version_number() -> f64 {
    let parts = REDIS_VERSION.split('.').map(|part| part.parse::<u8>().unwrap_or(0));
    parts.fold(0.0, |number, part| number * 256.0 + f64::from(part))
}

/// Raises the error for access to an undefined global.
fn undefined_global(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let name = vm.argument(arguments, 1);
    let name = vm.text_of(&name)?;
    let name = String::from_utf8_lossy(&name);
    let text = format!("Script attempted to access nonexistent global variable '{name}'");
    Err(format!("{}{text}", vm.location(2)).into())
}

/// Creates a Lua error whose value is a Redis error reply: a table with `text` in its field `err`.
pub(super) fn redis_error(vm: &mut Vm<'_>, text: &str) -> Error {
    Error::Raised(error_of(vm, text.as_bytes().to_vec()))
}

/// Returns the message of the error with which a script ended.
pub(super) fn text_of_error(vm: &mut Vm<'_>, value: &Value) -> Vec<u8> {
    let text = match value {
        Value::Table(table) => match table.get_named("err").to_text() {
            Some(text) => text.to_vec(),
            None => b"ERR unknown error".to_vec(),
        },
        other => {
            let text = vm.text_of(other).unwrap_or_else(|_| "unknown error".into());
            [b"ERR ", &*text].concat()
        }
    };
    text.into_iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }).collect()
}

/// Converts the arguments to the words of a command, or returns the error message.
fn words_of(vm: &Vm<'_>, arguments: Arguments<'_>) -> Result<Vec<Text>, &'static str> {
    if arguments.count == 0 {
        return Err("ERR Please specify at least one argument for this redis lib call");
    }
    let mut words = Vec::with_capacity(arguments.count);
    for number in 0..arguments.count {
        words.push(match vm.argument(arguments, number) {
            Value::Text(text) => text,
            // Adding 0 turns -0 into 0.
            Value::Number(number) => double_text(number + 0.0).into(),
            _ => return Err("ERR Lua redis lib command arguments must be strings or integers"),
        });
    }
    Ok(words)
}

/// Runs a command and returns its reply, which may be an error. An unused one may be left out.
fn run(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
    let words = match words_of(vm, arguments) {
        Ok(words) => words,
        Err(text) => return Ok(error_of(vm, text.into())),
    };
    let words: Args<'_> = words.iter().map(|word| &**word).collect();
    vm.charge(COMMAND_WORK + words.iter().map(|word| word.len()).sum::<usize>() / 64)?;
    let mut reply = Vec::with_capacity(REPLY_CAPACITY);
    vm.host().command(&words, arguments.is_used, &mut reply).map_err(Error::Stopped)?;
    vm.reserve(reply.len())?;
    if !arguments.is_used && matches!(reply.first(), Some(b'+' | b':' | b'$' | b'*')) {
        return Ok(Value::Nil);
    }
    let value = value_of(vm, &reply);
    Ok(value
        .unwrap_or_else(|| error_of(vm, b"ERR BUG: the reply of a command is damaged".to_vec())))
}

fn call(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let value = run(vm, arguments)?;
    if let Value::Table(table) = &value
        && !table.get_named("err").is_nil()
    {
        return Err(Error::Raised(value));
    }
    vm.push_result(value);
    Ok(())
}

fn pcall(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let value = run(vm, arguments)?;
    vm.push_result(value);
    Ok(())
}

/// Returns the single string argument of `error_reply` or `status_reply`.
fn only_text(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Result<Vec<u8>, Value> {
    match vm.argument(arguments, 0) {
        Value::Text(text) if arguments.count == 1 => Ok(text.to_vec()),
        _ => Err(error_of(vm, b"ERR wrong number or type of arguments".to_vec())),
    }
}

fn error_reply(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let error = match only_text(vm, arguments) {
        Ok(text) => {
            let text = text.strip_prefix(b"-").unwrap_or(&text);
            // The first word of an error is its code. A text without a space has no code, so it
            // gets `ERR`.
            let prefix: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
            error_of(vm, [prefix, text].concat())
        }
        Err(error) => error,
    };
    vm.push_result(error);
    Ok(())
}

fn status_reply(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let status = match only_text(vm, arguments) {
        Ok(text) => field(vm, "ok", text),
        Err(error) => error,
    };
    vm.push_result(status);
    Ok(())
}

fn sha1hex(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.count != 1 {
        return Err(redis_error(vm, "ERR wrong number of arguments"));
    }
    let text = vm.argument(arguments, 0).to_text();
    vm.charge(text.as_ref().map_or(0, |text| text.len() / 8))?;
    vm.push_result(Sha::of(text.as_deref().unwrap_or_default()).to_string());
    Ok(())
}

/// Implements `redis.log`. It writes nothing while this native function has an upvalue that is
/// `true`. The loader of function libraries uses that upvalue as a mute flag, and sets it while it
/// reruns top-level code that has already logged.
pub(super) fn log(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.count < 2 {
        return Err(redis_error(vm, "ERR redis.log() requires two arguments or more."));
    }
    let Value::Number(level) = vm.argument(arguments, 0) else {
        return Err(redis_error(vm, "ERR First argument must be a number (log level)."));
    };
    let mut line = Vec::new();
    for word in vm.arguments(arguments, 1).iter().filter_map(Value::to_text) {
        if !line.is_empty() {
            line.push(b' ');
        }
        line.extend(word.iter().take(LINE_MAX.saturating_sub(line.len())));
    }
    vm.charge(COMMAND_WORK)?;
    if arguments.native.upvalues.borrow().iter().any(Value::is_true) {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&line).escape_debug().to_string();
    match level {
        0.0 => log::trace!(text, "script logged"),
        1.0 => log::debug!(text, "script logged"),
        2.0 => log::info!(text, "script logged"),
        3.0 => log::warn!(text, "script logged"),
        _ => return Err(redis_error(vm, "ERR Invalid debug level.")),
    }
    Ok(())
}

fn set_protocol(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.count != 1 {
        return Err(redis_error(vm, "ERR redis.setresp() requires one argument."));
    }
    let version = vm.argument(arguments, 0).to_number();
    let is_resp3 = match version {
        Some(2.0) => false,
        Some(3.0) => true,
        _ => return Err(redis_error(vm, "ERR RESP version must be 2 or 3.")),
    };
    vm.host().set_resp3(is_resp3);
    Ok(())
}

/// Implements `redis.set_repl`, which only checks its argument. A script's writes are always
/// replicated together, as the resulting changes and not as the script's text.
fn set_replication(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.count != 1 {
        return Err(redis_error(vm, "ERR redis.set_repl() requires two arguments."));
    }
    if !matches!(vm.integer(arguments, 0)?, 0..=3) {
        let text =
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.";
        return Err(redis_error(vm, text));
    }
    Ok(())
}

fn replicate_commands(vm: &mut Vm<'_>, _: Arguments<'_>) -> Outcome {
    vm.push_result(true);
    Ok(())
}

/// Implements `redis.acl_check_cmd`: returns whether the script's user may run a command.
fn may_run(vm: &mut Vm<'_>, arguments: Arguments<'_>) -> Outcome {
    let words = words_of(vm, arguments).map_err(|text| redis_error(vm, text))?;
    let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
    vm.charge(COMMAND_WORK + words.iter().map(|word| word.len()).sum::<usize>() / 64)?;
    let Some(may) = vm.host().may_run(&words) else {
        return Err(redis_error(vm, "ERR Invalid command passed to redis.acl_check_cmd()"));
    };
    vm.push_result(may);
    Ok(())
}

/// Stands in for the functions of the Redis debugger, which is not supported.
fn debugger_stub(vm: &mut Vm<'_>, _: Arguments<'_>) -> Outcome {
    vm.push_result(false);
    Ok(())
}
