//! The subcommands of `FUNCTION`. The libraries are in the registry, so every node has them.
//!
//! A Redis Cluster client sends a command that changes the libraries, such as `FUNCTION LOAD`, to
//! every node, although the first node already applies the change to the whole cluster. On the
//! cluster port it is therefore no error to repeat a change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto, errors};
use chickadee_base::types::Instant;
use chickadee_command::function::FunctionInfo;
use chickadee_command::rdb::{self, Fault, Payload};
use chickadee_command::{CommandError, CommandSpec, Id, glob};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::operation::NO_CONTEXT;
use chickadee_peer::wire::raw::Raw;
use chickadee_script::{self as script, Commands, LoadError, Stop};
use chickadee_system::runtime::clock::within;

use super::ScriptCatalog;
use crate::execution::program::Programs;
use crate::execution::program::scripts::{NODE_STOPPING, SCRIPTS_BUSY};
use crate::limits::LIBRARIES_BYTES_MAX;
use crate::registry::libraries::{FunctionLibrary, InstallPolicy, LIBRARIES_TOO_LARGE, Libraries};
use crate::routing::call::owned_call::OwnedCall;
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, StartResult, error_reply};

/// The time that the top-level code of a library may take, as in Redis.
const LOAD_TIMEOUT: Duration = Duration::from_millis(500);
/// The work limit of a library's top-level code. It stops the code even if the clock does not
/// advance, as in a simulation, where `LOAD_TIMEOUT` would never expire.
const LOAD_WORK_MAX: usize = 500_000_000;

/// The limits of a library's top-level code.
struct LoadLimits<'s> {
    programs: &'s Programs,
    deadline: Option<Instant>,
    work: usize,
}

impl Commands for LoadLimits<'_> {
    fn charge_work(&mut self, work: usize) -> Result<(), Stop> {
        let now = self.programs.context.running_clock.now();
        self.work = self.work.saturating_add(work);
        // The deadline is set at the first call of this method, so the time for compiling does not
        // count.
        let deadline = *self.deadline.get_or_insert(now + LOAD_TIMEOUT);
        if now >= deadline || self.work > LOAD_WORK_MAX { Err(Stop::Time) } else { Ok(()) }
    }

    /// A library's top-level code cannot use `redis.call`.
    fn run(
        &mut self,
        _: &'static CommandSpec,
        _: &[&[u8]],
        _: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        Err(Stop::Restart)
    }
}

impl ScriptCatalog {
    /// Starts a subcommand of `FUNCTION`.
    pub(crate) fn start_function_subcommand(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
    ) -> StartResult {
        let catalog = Arc::clone(self);
        let call = OwnedCall::of(call, &NO_CONTEXT);
        StartResult::Waiting(Box::pin(async move {
            let reply = catalog.run_function_subcommand(&call).await;
            reply.unwrap_or_else(|error| error_reply(call.proto, &error))
        }))
    }

    async fn run_function_subcommand(&self, call: &OwnedCall) -> Result<Bytes, String> {
        self.registry_exchange.wait_for_registry().await?;
        let may_repeat = call.port == Port::Cluster;
        let append = if may_repeat { InstallPolicy::Repeat } else { InstallPolicy::Append };
        let args = call.command.args.get(2..).unwrap_or_default();
        match (call.command.spec.id, args) {
            (Id::FunctionLoad, [options @ .., code]) => {
                if let Some(option) = options.iter().find(|it| !it.eq_ignore_ascii_case(b"replace"))
                {
                    return Err(format!("ERR Unknown option given: {}", text(option)));
                }
                let policy = if options.is_empty() { append } else { InstallPolicy::Replace };
                let name = script::library_name(code)?;
                self.registry.libraries().check_name(&name, code, policy)?;
                let code = code.clone();
                self.install(move || Ok(vec![code]), policy).await?;
                return encode(call, |reply| reply.bulk(name));
            }
            (Id::FunctionRestore, [payload, options @ ..]) if options.len() <= 1 => {
                let policy = restore_policy(options.first(), append)?;
                let payload = payload.clone();
                self.install(move || sources_in(&payload), policy).await?;
            }
            (Id::FunctionDelete, [name]) => {
                self.registry_exchange
                    .change_libraries(|all| all.plan_delete(&text(name), may_repeat))
                    .await?;
            }
            (Id::FunctionFlush, [] | [_]) => {
                let is_mode = |it: &Bytes| matches!(&*it.to_ascii_lowercase(), b"sync" | b"async");
                if !args.iter().all(is_mode) {
                    return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".to_owned());
                }
                self.registry_exchange
                    .change_libraries(|all| all.plan_install(&[], InstallPolicy::Flush))
                    .await?;
            }
            (Id::FunctionList, _) => return list(&self.registry.libraries(), args, call),
            (Id::FunctionDump, _) => {
                let libraries = self.registry.libraries();
                let payload = rdb::libraries_payload(libraries.iter().map(|it| &*it.code));
                return encode(call, |reply| reply.bulk(payload));
            }
            (Id::FunctionStats, _) => return self.function_stats(call).await,
            _ => {
                let name = call.command.args.get(1).map_or(&[][..], |name| &**name);
                return Err(text(&errors::wrong_subcommand_arguments("function", name)));
            }
        }
        Ok(Bytes::from_static(b"+OK\r\n"))
    }

    /// Compiles libraries on a script thread, and installs all of them or none.
    async fn install(
        &self,
        sources: impl FnOnce() -> Result<Vec<Bytes>, String> + Send + 'static,
        policy: InstallPolicy,
    ) -> Result<(), String> {
        let scripts = &self.programs.scripts;
        let thread = within(scripts.time_limit(), scripts.wait_for_any_thread()).await;
        let thread = thread.ok_or(SCRIPTS_BUSY)?;
        let compiled =
            thread.run_unlisted(&self.programs, |programs| compile(programs, &sources()?)).await;
        let libraries = compiled.ok_or_else(|| errors::try_again(NODE_STOPPING))??;
        self.registry_exchange.change_libraries(|all| all.plan_install(&libraries, policy)).await
    }

    /// Reports a function that is running on a script thread. A request on the client port covers
    /// all nodes, and one on the cluster port covers only this node.
    async fn function_stats(&self, call: &OwnedCall) -> Result<Bytes, String> {
        let mut running =
            self.programs.scripts.describe_function(call.proto, self.context.clock.now());
        if running.is_none() && call.port == Port::Client {
            let request = Request::RunningFunction { resp3: call.proto == Proto::Resp3 };
            let answers = self.ask_members(&request).await;
            running = answers.iter().find_map(|answer| match Response::decode(answer) {
                Some(Response::Reply(Raw(description))) => Some(description.to_vec()),
                _ => None,
            });
        }
        let libraries: Arc<Libraries> = self.registry.libraries();
        encode(call, |reply| {
            reply.map(2);
            reply.bulk("running_script");
            match running {
                Some(description) => reply.encoded(&description),
                None => reply.null(),
            }
            reply.bulk("engines");
            reply.map(1);
            reply.bulk("LUA");
            reply.map(2);
            reply.bulk("libraries_count");
            reply.count(libraries.iter().count());
            reply.bulk("functions_count");
            reply.count(libraries.iter().map(|library| library.functions.len()).sum());
        })
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Encodes a reply within the client's limit.
fn encode(call: &OwnedCall, write: impl FnOnce(&mut Encoder<'_>)) -> Result<Bytes, String> {
    let mut out = Vec::new();
    let mut reply = Encoder::within(&mut out, call.proto, call.reply_limit);
    write(&mut reply);
    if reply.take_back() { Err(CommandError::ReplyTooLong.to_string()) } else { Ok(out.into()) }
}

fn restore_policy(word: Option<&Bytes>, append: InstallPolicy) -> Result<InstallPolicy, String> {
    match word.map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some(b"append") => Ok(append),
        Some(b"replace") => Ok(InstallPolicy::Replace),
        Some(b"flush") => Ok(InstallPolicy::Flush),
        Some(_) => Err("ERR Wrong restore policy given, value should be either FLUSH, APPEND or \
                        REPLACE."
            .to_owned()),
    }
}

/// Returns the code of each library in a payload of `FUNCTION DUMP`.
fn sources_in(payload: &[u8]) -> Result<Vec<Bytes>, String> {
    let payload =
        Payload::open(payload).map_err(|_| "ERR DUMP payload version or checksum are wrong")?;
    match payload.libraries_within(LIBRARIES_BYTES_MAX) {
        Ok(sources) => Ok(sources.into_iter().map(Bytes::from).collect()),
        Err(error) => Err(match error.fault {
            Fault::UnknownType(_) => "ERR given type is not a function".to_owned(),
            Fault::TooLong { .. } => LIBRARIES_TOO_LARGE.to_owned(),
            _ => format!("ERR the payload is damaged {error}"),
        }),
    }
}

/// Runs the top-level code of each source, to learn its functions.
fn compile(programs: &Programs, sources: &[Bytes]) -> Result<Vec<FunctionLibrary>, String> {
    let mut libraries = Vec::new();
    let mut bytes = 0;
    for code in sources {
        let name = script::library_name(code)?;
        let mut limits = LoadLimits { programs, deadline: None, work: 0 };
        let functions = script::inspect(code, LIBRARIES_BYTES_MAX, &mut limits);
        let functions = functions.map_err(|error| match error {
            LoadError::Invalid(text) => text,
            LoadError::Stopped(Stop::Memory) => LIBRARIES_TOO_LARGE.to_owned(),
            LoadError::Stopped(_) => {
                "ERR Error registering functions: ERR FUNCTION LOAD timeout".to_owned()
            }
        })?;
        bytes += libraries.push_mut(FunctionLibrary::new(name, functions, code.clone())).bytes();
        if bytes > LIBRARIES_BYTES_MAX {
            return Err(LIBRARIES_TOO_LARGE.to_owned());
        }
    }
    Ok(libraries)
}

/// Runs `FUNCTION LIST`.
fn list(libraries: &Libraries, options: &[Bytes], call: &OwnedCall) -> Result<Bytes, String> {
    let mut with_code = false;
    let mut pattern = None;
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if !with_code && option.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            let given = options.next().ok_or("ERR library name argument was not given")?;
            glob::check_length(&[&**given]).map_err(|error| error.to_string())?;
            pattern = Some(given.to_ascii_lowercase());
        } else {
            return Err(format!("ERR Unknown argument {}", text(option)));
        }
    }
    let is_asked = |library: &&FunctionLibrary| {
        let name = library.name.to_ascii_lowercase();
        pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, name.as_bytes()))
    };
    let asked: Vec<_> = libraries.iter().filter(is_asked).collect();
    encode(call, |reply| {
        reply.array(asked.len());
        for library in asked {
            reply.map(3 + usize::from(with_code));
            for word in ["library_name", &library.name, "engine", "LUA", "functions"] {
                reply.bulk(word);
            }
            reply.array(library.functions.len());
            library.functions.iter().for_each(|function| describe(function, reply));
            if with_code {
                reply.bulk("library_code");
                reply.bulk(&library.code);
            }
        }
    })
}

fn describe(function: &FunctionInfo, reply: &mut Encoder<'_>) {
    reply.map(3);
    reply.bulk("name");
    reply.bulk(&function.name);
    reply.bulk("description");
    reply.optional(function.description.as_deref());
    reply.bulk("flags");
    reply.set(function.flag_names().count());
    function.flag_names().for_each(|flag| reply.simple(flag));
}
