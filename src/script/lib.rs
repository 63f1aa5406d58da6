//! Script execution for `EVAL` and related commands: Lua, and the libraries that Redis adds to it.
//!
//! This crate is internal to `chickadee`, and promises no interface. It may use `base` and
//! `command`. Start reading at [`run`].
//!
//! [`run`] runs a script against the [`Commands`] that its caller provides. It knows nothing of
//! slots or nodes. Messages, conversions and edge cases match Redis 7.0.15; `tests/nodes/oracle`
//! compares the two.
//!
//! - `lua`: the interpreter.
//! - `shebang`: the flags in a script's first line.
//! - `functions`: function libraries, and the environment in which they load.
//! - `redis`: `redis.call` and the rest of the `redis` table.
//! - `replies`: conversion between replies and Lua values.
//! - `json`, `msgpack`, `structs`, `bits`: the libraries that Redis bundles. `json_settings` has
//!   the settings of `cjson`.
//! - `texts`: the cache of scripts that clients call by hash.

#![warn(clippy::indexing_slicing)]
#![expect(clippy::unnecessary_wraps, reason = "all native functions share one signature")]

mod bits;
mod functions;
mod json;
mod json_settings;
pub mod lua;
mod msgpack;
mod redis;
mod replies;
mod shebang;
mod structs;
#[cfg(test)]
mod tests;
mod texts;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use chickadee_base::resp::{Encoder, Proto};
use chickadee_base::rng::Randomness;
use chickadee_command::CommandSpec;
use chickadee_command::function::FunctionInfo;
use chickadee_command::rights::{AclDenial, Rights};
use chickadee_command::table::parse;
pub use functions::library_name;
use functions::{LoadedLibraries, Loader};
pub use texts::{Sha, SourceCache};

pub use crate::lua::Stop;
use crate::lua::{Error, Host, KeptObjects, Library, Table, Text, Value, Vm, load};

/// Maximum source bytes of the compiled scripts that a thread caches. The compiled form is about
/// twenty times as large.
const COMPILED_MAX: usize = 512 * 1024;
/// The overhead in bytes that is charged for each cached script.
const ENTRY_OVERHEAD: usize = 256;
/// The name of a script's code in error messages.
const CHUNK_NAME: &str = "user_script";
/// Maximum bytes of a script or a library.
pub(crate) const TEXT_MAX: usize = 1024 * 1024;
/// Maximum bytes of a script that compiles quickly enough for a shard thread. A longer one is
/// compiled on a thread for long scripts.
pub const SHORT_MAX: usize = 64 * 1024;

/// One invocation of a script.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The source code.
    pub text: &'a [u8],
    /// The function to call, if `text` is a library. It gets the keys and the arguments as tables.
    pub function: Option<&'a [u8]>,
    /// The table `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// The table `ARGV`.
    pub arguments: &'a [&'a [u8]],
    /// Whether the script may only read.
    pub is_read_only: bool,
    /// The encoded rights of the script's user; `None` if unrestricted.
    pub rights: Option<&'a [u8]>,
    /// The memory limit for the script's values, in bytes.
    pub memory: usize,
    /// The seed of `math.random`.
    pub random_seed: u64,
}

/// The executor of a script's commands.
pub trait Commands {
    /// Records that the script has done `work` more units of work, and checks whether it may
    /// continue. A thousand units correspond to about ten microseconds of running time.
    ///
    /// # Errors
    /// Returns the reason why the script must stop.
    fn charge_work(&mut self, work: usize) -> Result<(), Stop>;

    /// Runs a command and appends its reply.
    ///
    /// # Errors
    /// Returns the reason why the script must stop.
    fn run(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop>;

    /// Like [`Self::run`], for a command whose reply matters only if it is an error.
    ///
    /// # Errors
    /// Returns the reason why the script must stop.
    fn run_for_effect(
        &mut self,
        spec: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        self.run(spec, args, reply)
    }

    /// Lets the script write although the memory is full.
    fn allow_oom(&mut self) {}

    /// Returns the reading of a monotonic clock, for `os.clock`.
    fn clock(&self) -> Duration {
        Duration::ZERO
    }
}

/// The reason why a library was not accepted.
#[derive(Debug)]
pub enum LoadError {
    /// Its code is wrong. The text is the error reply.
    Invalid(String),
    /// Its top-level code exceeded a limit.
    Stopped(Stop),
}

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::new(Engine::new());
}

/// The per-thread state that is reused between scripts.
struct Engine {
    library: Library,
    loader: Loader,
    /// The settings of the global `cjson`.
    json_settings: Rc<Table>,
    /// The names `KEYS` and `ARGV`.
    names: [Text; 2],
    compiled: CompileCache,
    loaded: LoadedLibraries,
}

/// A cache of compiled scripts, keyed by source. It is a tree, because hashing a short source takes
/// longer than comparing it with a few others.
#[derive(Default)]
struct CompileCache {
    functions: BTreeMap<Box<[u8]>, Value>,
    bytes: usize,
}

/// The interface between a running script and the node.
struct Session<'c> {
    commands: &'c mut dyn Commands,
    proto: Proto,
    is_read_only: bool,
    rights: Option<Rights>,
}

/// Runs a script and appends its reply.
///
/// # Errors
/// Returns the reason why the script was stopped. Nothing is appended in that case.
pub fn run(
    call: &Call<'_>,
    commands: &mut dyn Commands,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    ENGINE.with_borrow_mut(|engine| engine.run(call, commands, reply))
}

/// Checks that `text` is a valid script.
///
/// # Errors
/// Returns the error reply that describes the problem.
pub fn check(text: &[u8]) -> Result<(), String> {
    shebang::flags(text)?;
    ENGINE.with_borrow_mut(|engine| engine.compiled.script(text).map(drop))
}

/// Runs the top-level code of a library, and returns the functions that it registers. The running
/// code and the descriptions of the functions may each use up to `memory` bytes.
pub fn inspect(
    code: &[u8],
    memory: usize,
    limits: &mut dyn Commands,
) -> Result<Vec<FunctionInfo>, LoadError> {
    ENGINE.with_borrow_mut(|Engine { loader, compiled, .. }| {
        let chunk = compiled.library(code).map_err(LoadError::Invalid)?;
        let mut session =
            Session { commands: limits, proto: Proto::Resp2, is_read_only: true, rights: None };
        let mut vm = Vm::new(&loader.environment, &mut session, memory);
        let result = match loader.load(&mut vm, &chunk) {
            Ok(found) if found.text_bytes() > memory => Err(LoadError::Stopped(Stop::Memory)),
            Ok(found) => Some(found.all())
                .filter(|functions| !functions.is_empty())
                .ok_or_else(|| LoadError::Invalid("ERR No functions registered".to_owned())),
            Err(Error::Raised(value)) => {
                let text = redis::text_of_error(&mut vm, &value);
                let text = String::from_utf8_lossy(&text);
                Err(LoadError::Invalid(format!("ERR Error registering functions: {text}")))
            }
            Err(Error::Stopped(stop)) => Err(LoadError::Stopped(stop)),
            Err(Error::Yielded) => Err(LoadError::Stopped(Stop::Restart)),
        };
        vm.end();
        result
    })
}

impl CompileCache {
    fn script(&mut self, text: &[u8]) -> Result<Value, String> {
        self.compile(text, CHUNK_NAME)
            .map_err(|error| format!("ERR Error compiling script (new function): {error}"))
    }

    /// Compiles a library. It can share the cache with scripts, because no text is valid as both:
    /// the first line of a library has a `name=` option, which a script must not have.
    fn library(&mut self, text: &[u8]) -> Result<Value, String> {
        self.compile(text, functions::CHUNK_NAME)
            .map_err(|error| format!("ERR Error compiling function: {error}"))
    }

    fn compile(&mut self, text: &[u8], name: &str) -> Result<Value, String> {
        if text.len() > TEXT_MAX {
            return Err("it has more than 1 MiB".into());
        }
        if let Some(function) = self.functions.get(text) {
            return Ok(function.clone());
        }
        let function = load(shebang::strip(text), name)?;
        self.bytes += text.len() + ENTRY_OVERHEAD;
        if self.bytes > COMPILED_MAX {
            *self = Self { bytes: text.len() + ENTRY_OVERHEAD, ..Self::default() };
        }
        self.functions.insert(text.into(), function.clone());
        Ok(function)
    }
}

impl Engine {
    fn new() -> Self {
        let library = Library::new(Randomness::from_system().next_u64());
        bits::add(&library);
        let json_settings = json::add(&library);
        msgpack::add(&library);
        structs::add(&library);
        redis::add(&library);
        library.protect();
        let loader = Loader::new(&library);
        Self {
            library,
            loader,
            json_settings,
            names: ["KEYS", "ARGV"].map(Text::from),
            compiled: CompileCache::default(),
            loaded: LoadedLibraries::default(),
        }
    }

    fn run(
        &mut self,
        call: &Call<'_>,
        commands: &mut dyn Commands,
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        let Self { library, loader, json_settings, names, compiled, loaded } = self;
        let prepared = match call.function {
            Some(_) => {
                compiled.library(call.text).map(|chunk| (chunk, shebang::ScriptFlags::default()))
            }
            None => {
                shebang::flags(call.text).and_then(|flags| Ok((compiled.script(call.text)?, flags)))
            }
        };
        let (chunk, flags) = match prepared {
            Ok(prepared) => prepared,
            Err(text) => {
                reply.error(text);
                return Ok(());
            }
        };
        let Ok(rights) = call.rights.map(|bytes| Rights::decode(bytes).ok_or(())).transpose()
        else {
            reply.error("NOPERM the rights of the user could not be read at the script's node");
            return Ok(());
        };
        if flags.allow_oom {
            commands.allow_oom();
        }
        let is_read_only = flags.no_writes || call.is_read_only;
        let mut session = Session { commands, proto: Proto::Resp2, is_read_only, rights };
        library.seed_random(call.random_seed);
        let mut vm = Vm::new(library, &mut session, call.memory);
        let stopped = if let Some(name) = call.function {
            vm.set_library(&loader.environment);
            let reload = || loader.reload(&mut vm, call.text, &chunk).map(Rc::new);
            let found = loaded.get(call.text).map_or_else(reload, Ok);
            vm.set_library(library);
            match found {
                Ok(found) => {
                    let tables = tables_of(&mut vm, call);
                    let function = found.functions.find(name);
                    let (stopped, is_changed) = KeptObjects::watch(|| {
                        call_function(&mut vm, call, function, &tables, reply)
                    });
                    loaded.end_call(call.text, found, is_changed);
                    stopped
                }
                Err(error) => encode_result(&mut vm, call, Err(error), reply),
            }
        } else {
            call_script(&mut vm, call, library, names, &chunk, reply)
        };
        vm.end();
        json_settings::reset(json_settings);
        stopped
    }
}

/// Runs a compiled script with the globals `KEYS` and `ARGV`, and appends its reply.
fn call_script(
    vm: &mut Vm<'_>,
    call: &Call<'_>,
    library: &Library,
    names: &[Text; 2],
    chunk: &Value,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    for (name, table) in names.iter().zip(tables_of(vm, call)) {
        library.globals.define_text(name.clone(), table);
    }
    let ended = vm.call_for_one(chunk, &[]);
    let stopped = encode_result(vm, call, ended, reply);
    for name in names {
        library.globals.define_text(name.clone(), Value::Nil);
    }
    stopped
}

/// Returns the tables of a call's keys and arguments.
fn tables_of(vm: &mut Vm<'_>, call: &Call<'_>) -> [Value; 2] {
    [call.keys, call.arguments].map(|words| table_of(vm, words))
}

fn table_of(vm: &mut Vm<'_>, words: &[&[u8]]) -> Value {
    let table = vm.table(words.len());
    for (at, word) in words.iter().enumerate() {
        table.define_at(at, Value::from(*word));
    }
    Value::Table(table)
}

/// Calls the function that a library has registered, and appends its reply.
fn call_function(
    vm: &mut Vm<'_>,
    call: &Call<'_>,
    found: Option<(FunctionInfo, Value)>,
    arguments: &[Value],
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    match found {
        None => reply.error("ERR Function not found"),
        Some((info, _)) if call.is_read_only && !info.is_read_only() => {
            reply.error("ERR Can not execute a script with write flag using *_ro command.");
        }
        Some((info, callback)) => {
            if info.is_read_only() {
                vm.host().forbid_writes();
            }
            if info.allows_oom() {
                vm.host().allow_oom();
            }
            let ended = vm.call_for_one(&callback, arguments);
            return encode_result(vm, call, ended, reply);
        }
    }
    Ok(())
}

/// Appends the value or the error with which a script has ended.
fn encode_result(
    vm: &mut Vm<'_>,
    call: &Call<'_>,
    ended: Result<Value, Error>,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    match ended {
        Ok(value) => return replies::encode(vm, &value, reply),
        Err(Error::Raised(value)) => {
            let line = vm.failed_at();
            let (name, chunk) = match call.function {
                Some(name) => (String::from_utf8_lossy(name).into_owned(), functions::CHUNK_NAME),
                None => (Sha::of(call.text).to_string(), CHUNK_NAME),
            };
            let place = format!(" script: {name}, on @{chunk}:{line}.");
            reply.error([&*redis::text_of_error(vm, &value), place.as_bytes()].concat());
        }
        Err(Error::Stopped(stop)) => return Err(stop),
        Err(Error::Yielded) => reply.null(),
    }
    Ok(())
}

impl Session<'_> {
    /// Returns the error for a command that the script's user may not run.
    fn denial(&self, spec: &CommandSpec, words: &[&[u8]]) -> Option<&'static str> {
        Some(match self.rights.as_ref()?.check(spec, words).err()? {
            AclDenial::Command => {
                "ERR The user executing the script can't run this command or subcommand"
            }
            AclDenial::Key => {
                "ERR The user executing the script can't access at least one of the keys mentioned \
                 in the command arguments"
            }
            AclDenial::Channel => {
                "ERR The user executing the script can't publish to the channel mentioned in the \
                 command"
            }
            AclDenial::Database => "ERR The user executing the script can't access the database",
        })
    }
}

impl Host for Session<'_> {
    fn may_run(&self, words: &[&[u8]]) -> Option<bool> {
        parse::find(words).ok().map(|spec| self.denial(spec, words).is_none())
    }

    fn charge_work(&mut self, work: usize) -> Result<(), Stop> {
        self.commands.charge_work(work)
    }

    fn command(&mut self, words: &[&[u8]], is_used: bool, reply: &mut Vec<u8>) -> Result<(), Stop> {
        let out = reply;
        let mut reply = Encoder::new(out, self.proto);
        let refusal = match parse::resolve(words) {
            Err(chickadee_command::CommandError::WrongArity(_)) => {
                "ERR Wrong number of args calling Redis command from script"
            }
            Err(_) => "ERR Unknown Redis command called from script",
            Ok(spec) if !spec.is_allowed_in_scripts() => {
                "ERR This Redis command is not allowed from script"
            }
            Ok(spec) if let Some(text) = self.denial(spec, words) => text,
            Ok(spec) if self.is_read_only && spec.is_write() => {
                "ERR Write commands are not allowed from read-only scripts."
            }
            Ok(spec) => {
                if is_used {
                    self.commands.run(spec, words, &mut reply)?;
                } else {
                    self.commands.run_for_effect(spec, words, &mut reply)?;
                }
                if let Some(rights) = &mut self.rights {
                    rights.follow_select(words, out);
                    if let Some(shown) = rights.hide_names(spec, out) {
                        *out = shown;
                    }
                }
                return Ok(());
            }
        };
        reply.error(refusal);
        Ok(())
    }

    fn clock(&self) -> f64 {
        self.commands.clock().as_secs_f64()
    }

    fn allow_oom(&mut self) {
        self.commands.allow_oom();
    }

    fn forbid_writes(&mut self) {
        self.is_read_only = true;
    }

    fn set_resp3(&mut self, is_resp3: bool) {
        self.proto = if is_resp3 { Proto::Resp3 } else { Proto::Resp2 };
    }

    fn is_resp3(&self) -> bool {
        self.proto == Proto::Resp3
    }
}
