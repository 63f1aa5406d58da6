//! Scripts: `EVAL` and its like, with what Redis gives a script beside Lua itself.
//!
//! [`run`] runs a script against whatever [`Commands`] its caller has. It knows neither slots nor
//! nodes. Texts, conversions and edges are those of Redis 7.0.15; `tests/nodes/oracle` asks both.
//!
//! - `redis` has `redis.call` and the rest of that table, `replies` turns replies into values and
//!   back.
//! - `json`, `msgpack`, `structs` and `bits` are the libraries that Redis brings along.
//! - `texts` keeps the scripts that clients call by their hash.

#![warn(clippy::indexing_slicing)]
#![expect(clippy::unnecessary_wraps, reason = "all functions that scripts call have one shape")]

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

use crate::command::rights::{Denied, Rights};
use crate::command::table::parse;
use crate::command::{Flags, Row};
use crate::resp::{Encoder, Proto};
use crate::runtime::rng::Randomness;
use crate::script::lua::{Error, Host, Library, Value, Vm, load};

pub use crate::script::lua::Stop;
pub(crate) use texts::{Sha, Texts};

/// Bytes of the texts of which a thread keeps what it compiled: some twenty times as many.
const COMPILED_MAX: usize = 512 * 1024;
/// Bytes that a text takes beside its own.
const HEAD: usize = 256;
/// Bytes of a script.
pub(crate) const TEXT_MAX: usize = 1024 * 1024;
/// Bytes of a script that is compiled in a moment.
pub(crate) const SHORT_MAX: usize = 64 * 1024;

/// A script as it is called.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Its text.
    pub text: &'a [u8],
    /// The table `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// The table `ARGV`.
    pub arguments: &'a [&'a [u8]],
    /// Whether it may only read.
    pub is_read_only: bool,
    /// The encoded rights of its user; `None` if it may do everything.
    pub rights: Option<&'a [u8]>,
    /// Bytes that its values may take.
    pub memory: usize,
    /// The seed of `math.random`.
    pub random_seed: u64,
}

/// Where the commands of a script run.
pub trait Commands {
    /// Whether the script may go on that has done so much more work: a thousand is about ten
    /// microseconds.
    ///
    /// # Errors
    /// Why it is stopped.
    fn look(&mut self, work: usize) -> Result<(), Stop>;

    /// Runs a command and appends its reply.
    ///
    /// # Errors
    /// The script cannot go on here.
    fn run(
        &mut self,
        row: &'static Row,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop>;
}

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::new(Engine::new());
}

/// What a thread keeps from script to script.
struct Engine {
    library: Library,
    compiled: Compiled,
}

/// Scripts that were compiled, by their texts, and the bytes of those. To hash a short text takes
/// longer than to compare it with a few others.
#[derive(Default)]
struct Compiled {
    functions: BTreeMap<Box<[u8]>, Value>,
    bytes: usize,
}

/// What a script sees of the node.
struct Session<'c> {
    commands: &'c mut dyn Commands,
    proto: Proto,
    is_read_only: bool,
    rights: Option<Rights>,
}

/// Runs a script and appends its reply.
///
/// # Errors
/// Why it was stopped. Then nothing is appended.
pub fn run(
    call: &Call<'_>,
    commands: &mut dyn Commands,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    ENGINE.with_borrow_mut(|engine| engine.run(call, commands, reply))
}

/// Whether a text is a script.
///
/// # Errors
/// The error reply that says what is wrong with it.
pub(crate) fn check(text: &[u8]) -> Result<(), String> {
    shebang::is_read_only(text)?;
    ENGINE.with_borrow_mut(|engine| engine.compiled.function(text).map(drop))
}

impl Compiled {
    fn function(&mut self, text: &[u8]) -> Result<Value, String> {
        if text.len() > TEXT_MAX {
            return Err("ERR Error compiling script (new function): it has more than 1 MiB".into());
        }
        if let Some(function) = self.functions.get(text) {
            return Ok(function.clone());
        }
        let function = load(shebang::behind(text), "user_script")
            .map_err(|error| format!("ERR Error compiling script (new function): {error}"))?;
        self.bytes += text.len() + HEAD;
        if self.bytes > COMPILED_MAX {
            *self = Self { bytes: text.len() + HEAD, ..Self::default() };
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
        Self { library, compiled: Compiled::default() }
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
                let _a_new_table_takes_it = table.set(Value::from(index), Value::from(*word));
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
    fn denial(&self, row: &Row, words: &[&[u8]]) -> Option<&'static str> {
        Some(match self.rights.as_ref()?.check(row, words).err()? {
            Denied::Command => {
                "ERR The user executing the script can't run this command or subcommand"
            }
            Denied::Key => {
                "ERR The user executing the script can't access at least one of the keys mentioned \
                 in the command arguments"
            }
            Denied::Channel => {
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

    fn look(&mut self, work: usize) -> Result<(), Stop> {
        self.commands.look(work)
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
