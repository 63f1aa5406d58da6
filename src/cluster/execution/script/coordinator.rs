//! The coordinator's side of a script: finds its source code and the slots of its keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use chickadee_base::resp::{Proto, errors};
use chickadee_base::ring::slot_of;
use chickadee_command::{CommandSpec, Id, OwnedCommand};
use chickadee_peer::wire::operation::{OperationContext, OperationReply, needs_many_slots};
use chickadee_script::Sha;

use super::ScriptCatalog;
use super::function_call::check_arguments;
use crate::execution::program::history::History;
use crate::execution::program::runner::{Pace, RunResult, Scope};
use crate::execution::program::scripts::{EvalArgs, SCRIPTS_BUSY, is_by_hash};
use crate::execution::program::steps::is_function_call;
use crate::routing::call::operation::Operation;
use crate::routing::call::owned_call::OwnedCall;
use crate::routing::call::plan::KeySpan;
use crate::routing::call::{CommandCall, error_reply, operation_of};

/// The source of a script, as far as this node has it.
pub(crate) enum SourceLookup<'a> {
    /// The command carries it.
    Inline(&'a [u8]),
    Cached(Bytes),
    /// Another member may have it: it may have been loaded before this node joined.
    Missing,
}

/// The result of looking for the keys of a script.
pub(crate) enum ScriptProbe {
    /// The slots of the declared keys or, without any, of the first key that the script touched.
    Keys(KeySpan),
    /// The script has ended before it touched a key.
    Ended(OperationReply),
    /// The same, and these messages have to be published before the reply.
    Publishing(OperationReply, Vec<OwnedCommand>),
}

impl ScriptCatalog {
    /// Looks for the source of a script at this node. The error is the text of the reply.
    pub(crate) fn known_source<'a>(
        &self,
        call: &CommandCall<'a>,
    ) -> Result<SourceLookup<'a>, &'static str> {
        let named = call.args.get(1).copied().unwrap_or_default();
        if is_function_call(call.spec) {
            let Some(code) = self.known_function(named, |it| it.with_code()) else {
                return Ok(SourceLookup::Missing);
            };
            check_arguments(call.args)?;
            return Ok(SourceLookup::Cached(code));
        }
        EvalArgs::of(call.args)?;
        if !is_by_hash(call.spec) {
            self.programs.scripts.keep_text(named);
            return Ok(SourceLookup::Inline(named));
        }
        let sha = Sha::parse(named).ok_or(errors::NOSCRIPT)?;
        Ok(self
            .programs
            .scripts
            .known_text(sha)
            .map_or(SourceLookup::Missing, SourceLookup::Cached))
    }

    /// Asks the other members for a source that is [`SourceLookup::Missing`].
    pub(crate) async fn find_source(
        &self,
        spec: &CommandSpec,
        args: &[&[u8]],
    ) -> Result<Bytes, &'static str> {
        let named = args.get(1).copied().unwrap_or_default();
        if is_function_call(spec) {
            let code = self.find_function(named, |it| it.with_code()).await?;
            return check_arguments(args).map(|()| code);
        }
        self.find_text(Sha::parse(named).ok_or(errors::NOSCRIPT)?).await.ok_or(errors::NOSCRIPT)
    }

    /// Returns the argument that names the source of a client's call to another node; `None` if
    /// the client has sent the source itself.
    pub(crate) fn hash_argument(&self, call: &CommandCall<'_>) -> Option<Bytes> {
        let named = call.args.get(1)?;
        if is_function_call(call.spec) {
            return self.known_function(named, |it| it.with_hash());
        }
        is_by_hash(call.spec).then(|| Bytes::copy_from_slice(named))
    }

    /// Prepares a script command inside a transaction, so that the node that runs it needs no
    /// cached source. Replaces a script's hash by its source, and adds the library's code to a
    /// function's name. `expanded` has the hashes of the sources that earlier calls have inserted
    /// for the same transaction. Such a source is not inserted again, but named by its hash.
    ///
    /// Returns the command to run with the resulting arguments, such as `EVAL` in place of
    /// `EVALSHA`.
    pub(crate) async fn expand_script(
        &self,
        spec: &'static CommandSpec,
        args: &mut [Bytes],
        expanded: &mut BTreeSet<Sha>,
    ) -> Result<&'static CommandSpec, &'static str> {
        if is_function_call(spec) {
            let checked = check_arguments(&args.iter().map(|arg| &**arg).collect::<Vec<_>>());
            let name = args.get_mut(1).ok_or(errors::SYNTAX)?;
            let argument = self.find_function(name, |callee| {
                let is_first = checked.is_ok() && expanded.insert(callee.library_hash());
                if is_first { callee.with_code() } else { callee.with_hash() }
            });
            let argument = argument.await?;
            checked?;
            *name = argument;
            return Ok(spec);
        }
        EvalArgs::of(&args.iter().map(|arg| &**arg).collect::<Vec<_>>())?;
        let text = args.get_mut(1).ok_or(errors::SYNTAX)?;
        if is_by_hash(spec) {
            let sha = Sha::parse(text).ok_or(errors::NOSCRIPT)?;
            if expanded.contains(&sha) {
                return Ok(spec);
            }
            *text = self.find_text(sha).await.ok_or(errors::NOSCRIPT)?;
            expanded.insert(sha);
        } else {
            self.programs.scripts.keep_text(text);
        }
        Ok(spec_with_text(spec))
    }

    /// Finds the keys of a script that carries its source. One that declares none runs here until
    /// it touches a key. Returns `None` if that takes too long for this thread.
    pub(crate) fn probe_briefly(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
    ) -> Option<ScriptProbe> {
        let declared = EvalArgs::of(call.args).map(|parts| parts.keys).unwrap_or_default();
        if !declared.is_empty() {
            return Some(ScriptProbe::Keys(KeySpan::Unbound.with_keys(declared.iter().copied())));
        }
        let slot_op = operation_of(call, slot_of(b""));
        let operation =
            Operation { spec: call.spec, slot_op: &slot_op, context, now: call.now, place: None };
        let result =
            self.executor.run_unlocked(operation, Scope::NoKeys, Pace::Brief, &History::default());
        Self::end_without_keys(result.ok()?, call.proto)
    }

    /// Uses a script thread to run a script that declares no keys, until it touches a key.
    pub(crate) async fn probe_on_thread(&self, owned: &OwnedCall) -> ScriptProbe {
        let args = owned.command.borrowed_args();
        let call = owned.call(&args, &self.programs.context);
        let slot_op = operation_of(&call, slot_of(b""));
        let result =
            self.transactor.run_on_thread(call.spec, &slot_op, &owned.context, Scope::NoKeys).await;
        let probe = result.ok().and_then(|result| Self::end_without_keys(result, call.proto));
        probe.unwrap_or_else(|| ScriptProbe::Ended(error_reply(call.proto, SCRIPTS_BUSY).into()))
    }

    /// Interprets the result of a script that declares no keys. Returns `None` if the script needs
    /// more time.
    fn end_without_keys(result: RunResult, proto: Proto) -> Option<ScriptProbe> {
        Some(ScriptProbe::Ended(match result {
            RunResult::Complete(completion) => {
                let reply =
                    OperationReply { bytes: completion.reply.into(), details: completion.details };
                if !completion.messages.is_empty() {
                    return Some(ScriptProbe::Publishing(reply, completion.messages));
                }
                reply
            }
            RunResult::OutOfScope(Some(slot)) => {
                return Some(ScriptProbe::Keys(KeySpan::OneSlot(slot)));
            }
            RunResult::OutOfScope(None) | RunResult::NeedsKeyspace(_) => needs_many_slots(),
            RunResult::Failed(error) => error_reply(proto, error).into(),
            RunResult::Long | RunResult::Incomplete(_) => return None,
        }))
    }
}

/// Returns the variant of a script command that carries the source instead of the hash.
pub(crate) fn spec_with_text(spec: &CommandSpec) -> &'static CommandSpec {
    let id = match spec.id {
        Id::EvalSha => Id::Eval,
        Id::EvalShaRo => Id::EvalRo,
        with_text => with_text,
    };
    id.spec()
}
