//! Script execution for `EVAL` and related commands: Lua, and the libraries that Redis adds to it.
//!
//! [`run`] runs a script against the [`Commands`] that its caller provides. It knows nothing of
//! slots or nodes. Messages, conversions and edge cases match Redis 7.0.15; `tests/nodes/oracle`
//! compares the two.
//!
//! - `lua`: the interpreter.
//! - `shebang`: the flags in a script's first line.
//! - `redis`: `redis.call` and the rest of the `redis` table.
//! - `replies`: conversion between replies and Lua values.
//! - `json`, `msgpack`, `structs`, `bits`: the libraries that Redis bundles.
//! - `texts`: the cache of scripts that clients call by hash.

#![warn(clippy::indexing_slicing)]
#![expect(clippy::unnecessary_wraps, reason = "all native functions share one signature")]

mod bits;
mod json;
pub mod lua;
mod msgpack;
mod redis;
mod replies;
mod shebang;
mod structs;
mod texts;

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::command::rights::{AclDenial, Rights};
use crate::command::table::parse;
use crate::command::{CommandSpec, Flags};
use crate::resp::{Encoder, Proto};
use crate::runtime::rng::Randomness;
use crate::script::lua::{Error, Host, Library, Value, Vm, load};

pub use crate::script::lua::Stop;
pub(crate) use texts::{Sha, SourceCache};

/// Maximum source bytes of the compiled scripts that a thread caches. The compiled form is about
/// twenty times as large.
const COMPILED_MAX: usize = 512 * 1024;
/// The overhead in bytes that is charged for each cached script.
const ENTRY_OVERHEAD: usize = 256;
/// Maximum bytes of a script.
pub(crate) const TEXT_MAX: usize = 1024 * 1024;
/// Maximum bytes of a script that still compiles quickly.
pub(crate) const SHORT_MAX: usize = 64 * 1024;

/// One invocation of a script.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The source code.
    pub text: &'a [u8],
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
    /// Charges `work` units to the script, and checks whether it may continue. A thousand units
    /// take about ten microseconds.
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
        row: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop>;
}

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::new(Engine::new());
}

/// The per-thread state that is reused between scripts.
struct Engine {
    library: Library,
    compiled: CompileCache,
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
pub(crate) fn check(text: &[u8]) -> Result<(), String> {
    shebang::is_read_only(text)?;
    ENGINE.with_borrow_mut(|engine| engine.compiled.function(text).map(drop))
}

impl CompileCache {
    fn function(&mut self, text: &[u8]) -> Result<Value, String> {
        if text.len() > TEXT_MAX {
            return Err("ERR Error compiling script (new function): it has more than 1 MiB".into());
        }
        if let Some(function) = self.functions.get(text) {
            return Ok(function.clone());
        }
        let function = load(shebang::strip(text), "user_script")
            .map_err(|error| format!("ERR Error compiling script (new function): {error}"))?;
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
        json::add(&library);
        msgpack::add(&library);
        structs::add(&library);
        redis::add(&library);
        library.protect();
        Self { library, compiled: CompileCache::default() }
    }

    fn run(
        &mut self,
        call: &Call<'_>,
        commands: &mut dyn Commands,
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        let Self { library, compiled } = self;
        let is_read_only = match shebang::is_read_only(call.text) {
            Ok(is_read_only) => is_read_only || call.is_read_only,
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
        let mut session = Session { commands, proto: Proto::Resp2, is_read_only, rights };
        library.seed_random(call.random_seed);
        let mut vm = Vm::new(library, &mut session, call.memory);
        let function = match compiled.function(call.text) {
            Ok(function) => function,
            Err(text) => {
                reply.error(text);
                return Ok(());
            }
        };
        for (name, words) in [("KEYS", call.keys), ("ARGV", call.arguments)] {
            let table = vm.table(words.len());
            for (index, word) in (1_usize..).zip(words) {
                let _new_table_is_writable = table.set(Value::from(index), Value::from(*word));
            }
            library.globals.define(name, Value::Table(table));
        }
        let ended = vm.call_for_one(&function, &[]);
        let line = vm.failed_at();
        let stopped = match ended {
            Ok(value) => replies::encode(&mut vm, &value, reply),
            Err(Error::Raised(value)) => {
                let sha = Sha::of(call.text);
                let text = redis::text_of_error(&mut vm, &value);
                reply.error(
                    [&*text, format!(" script: {sha}, on @user_script:{line}.").as_bytes()]
                        .concat(),
                );
                Ok(())
            }
            Err(Error::Stopped(stop)) => Err(stop),
            Err(Error::Yielded) => {
                reply.null();
                Ok(())
            }
        };
        for name in ["KEYS", "ARGV"] {
            library.globals.define(name, Value::Nil);
        }
        vm.end();
        stopped
    }
}

impl Session<'_> {
    /// Returns the error for a command that the script's user may not run.
    fn denial(&self, row: &CommandSpec, words: &[&[u8]]) -> Option<&'static str> {
        Some(match self.rights.as_ref()?.check(row, words).err()? {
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
        })
    }
}

impl Host for Session<'_> {
    fn may_run(&self, words: &[&[u8]]) -> Option<bool> {
        parse::find(words).ok().map(|row| self.denial(row, words).is_none())
    }

    fn charge_work(&mut self, work: usize) -> Result<(), Stop> {
        self.commands.charge_work(work)
    }

    fn command(&mut self, words: &[&[u8]], reply: &mut Vec<u8>) -> Result<(), Stop> {
        let mut reply = Encoder::new(reply, self.proto);
        let refusal = match parse::resolve(words) {
            Err(crate::command::CommandError::WrongArity(_)) => {
                "ERR Wrong number of args calling Redis command from script"
            }
            Err(_) => "ERR Unknown Redis command called from script",
            Ok(row) if row.flags.has(Flags::NOSCRIPT) => {
                "ERR This Redis command is not allowed from script"
            }
            Ok(row) if let Some(text) = self.denial(row, words) => text,
            Ok(row) if self.is_read_only && row.is_write() => {
                "ERR Write commands are not allowed from read-only scripts."
            }
            Ok(row) => return self.commands.run(row, words, &mut reply),
        };
        reply.error(refusal);
        Ok(())
    }

    fn set_resp3(&mut self, is_resp3: bool) {
        self.proto = if is_resp3 { Proto::Resp3 } else { Proto::Resp2 };
    }

    fn is_resp3(&self) -> bool {
        self.proto == Proto::Resp3
    }
}
