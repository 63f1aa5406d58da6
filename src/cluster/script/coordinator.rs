//! The coordinator's side of a script: finds its source code, and sends the script to the primary
//! of its keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::cluster::coordinator::call::{StartFn, error_reply, operation_of};
use crate::cluster::coordinator::owned_call::OwnedCall;
use crate::cluster::transaction::{Pace, Program, RunResult, Scope};
use crate::cluster::{ClusterHandle, CommandCall, Port, StartResult};
use crate::command::{CommandSpec, Id};
use crate::resp::{Proto, errors};
use crate::ring::slot_of;
use crate::script::Sha;
use crate::types::Slot;

use super::function_call::{check_arguments, is_function_call};
use super::{EvalArgs, NEEDS_MANY_SLOTS, is_by_hash, needs_many_slots};

impl ClusterHandle {
    /// Starts `EVAL`, `EVALSHA`, `FCALL`, or one of their read-only variants.
    ///
    /// At cluster level 1, a script over several slots starts each of its commands with `start`.
    pub(in crate::cluster) fn start_script(
        &self,
        call: &CommandCall<'_>,
        start: StartFn,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let text = call.args.get(1).copied().unwrap_or_default();
        if is_function_call(call.row) {
            return self.start_function_call(call, start, out);
        }
        if let Err(error) = EvalArgs::of(call.args) {
            return call.refuse(error, out);
        }
        if !is_by_hash(call.row) {
            self.shared.scripts.keep_text(text);
            return self.start_with_source(call, text, start, out);
        }
        let Some(sha) = Sha::parse(text) else {
            return call.refuse(errors::NOSCRIPT, out);
        };
        if let Some(text) = self.shared.scripts.known_text(sha) {
            return self.start_with_source(call, &text, start, out);
        }
        // Ask the other members: the script may have been loaded before this node joined.
        let cache = self.clone();
        let owned = OwnedCall::of(call);
        StartResult::Waiting(Box::pin(async move {
            let Some(text) = cache.find_text(sha).await else {
                return error_reply(owned.proto, errors::NOSCRIPT);
            };
            let args: Vec<&[u8]> = owned.args.iter().map(|arg| &**arg).collect();
            let mut out = Vec::new();
            let started =
                cache.start_with_source(&owned.call(&args, &cache.shared), &text, start, &mut out);
            cache.finish(started, out, owned.proto).await
        }))
    }

    fn start_function_call(
        &self,
        call: &CommandCall<'_>,
        start: StartFn,
        out: &mut Vec<u8>,
    ) -> StartResult {
        if let Some(callee) = call.args.get(1).and_then(|name| self.known_function(name)) {
            return match check_arguments(call.args) {
                Ok(()) => self.start_with_source(call, &callee.with_code(), start, out),
                Err(error) => call.refuse(error, out),
            };
        }
        let cluster = self.clone();
        let owned = OwnedCall::of(call);
        StartResult::Waiting(Box::pin(async move {
            let args: Vec<&[u8]> = owned.args.iter().map(|arg| &**arg).collect();
            let found = cluster.find_function(args.get(1).copied().unwrap_or_default()).await;
            let text = match found.and_then(|callee| check_arguments(&args).map(|()| callee)) {
                Ok(callee) => callee.with_code(),
                Err(error) => return error_reply(owned.proto, error),
            };
            let mut out = Vec::new();
            let started = cluster.start_with_source(
                &owned.call(&args, &cluster.shared),
                &text,
                start,
                &mut out,
            );
            cluster.finish(started, out, owned.proto).await
        }))
    }

    /// Prepares a script command inside a transaction, so that the node that runs it needs no
    /// cached source. Replaces a script's hash by its source, and adds the library's code to a
    /// function's name. `expanded` has the hashes of the sources that earlier calls have inserted
    /// for the same transaction. Such a source is not inserted again, but named by its hash.
    ///
    /// Returns the command to run with the resulting arguments, such as `EVAL` in place of
    /// `EVALSHA`.
    pub(in crate::cluster) async fn expand_script(
        &self,
        row: &'static CommandSpec,
        args: &mut [Bytes],
        expanded: &mut BTreeSet<Sha>,
    ) -> Result<&'static CommandSpec, &'static str> {
        if is_function_call(row) {
            let callee = self.find_function(args.get(1).ok_or(errors::SYNTAX)?).await?;
            check_arguments(&args.iter().map(|arg| &**arg).collect::<Vec<_>>())?;
            let sha = Sha::of(&callee.code);
            *args.get_mut(1).ok_or(errors::SYNTAX)? =
                if expanded.insert(sha) { callee.with_code() } else { callee.with_hash(sha) };
            return Ok(row);
        }
        EvalArgs::of(&args.iter().map(|arg| &**arg).collect::<Vec<_>>())?;
        let text = args.get_mut(1).ok_or(errors::SYNTAX)?;
        if is_by_hash(row) {
            let sha = Sha::parse(text).ok_or(errors::NOSCRIPT)?;
            if expanded.contains(&sha) {
                return Ok(row);
            }
            *text = self.find_text(sha).await.ok_or(errors::NOSCRIPT)?;
            expanded.insert(sha);
        } else {
            self.shared.scripts.keep_text(text);
        }
        Ok(row_with_text(row))
    }

    /// Starts a script whose source is known, at the primary of its keys. If the script came
    /// through the client port and needs several slots, it runs as a transaction instead, or
    /// command by command at cluster level 1.
    fn start_with_source(
        &self,
        call: &CommandCall<'_>,
        text: &[u8],
        start: StartFn,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let from = out.len();
        let started = self.start_single_slot(call, text, out);
        let is_settled = match &started {
            StartResult::Done => out.get(from..).is_none_or(|reply| !needs_many_slots(reply)),
            StartResult::Waiting(_) => false,
            StartResult::Written(_) | StartResult::Bundled(_) => true,
        };
        if call.port != Port::Client || is_settled {
            return started;
        }
        let cache = self.clone();
        let mut owned = OwnedCall::of(call);
        if let Some(place) = owned.args.get_mut(1) {
            *place = Bytes::copy_from_slice(text);
        }
        let first = if let StartResult::Waiting(reply) = started {
            Some(reply)
        } else {
            out.truncate(from);
            None
        };
        StartResult::Waiting(Box::pin(async move {
            if let Some(reply) = first {
                let reply = reply.await;
                if !needs_many_slots(&reply) {
                    return reply;
                }
            }
            if !cache.shared.has_transactions() {
                return Box::pin(cache.run_by_command(owned, start)).await;
            }
            let OwnedCall { row, db, args, proto, reply_limit: room, order: turns, .. } = owned;
            let program = Program { row: row_with_text(row), db, args, proto, reply_limit: room };
            cache.run_transaction(program, &turns).await
        }))
    }

    /// Starts a script on a single slot. Every script is tried this way first. A script that
    /// declares keys in several slots is refused. On the client port the error is
    /// `NEEDS_MANY_SLOTS`, which `start_with_source` intercepts.
    fn start_single_slot(
        &self,
        call: &CommandCall<'_>,
        text: &[u8],
        out: &mut Vec<u8>,
    ) -> StartResult {
        let Ok(parts) = EvalArgs::of(call.args) else {
            return call.refuse(errors::SYNTAX, out);
        };
        let mut args: SmallVec<[&[u8]; 8]> = call.args.iter().copied().collect();
        if let Some(place) = args.get_mut(1) {
            *place = text;
        }
        let call = CommandCall { row: row_with_text(call.row), args: &args, place: None, ..*call };
        let mut slots = parts.keys.iter().map(|key| slot_of(key));
        let slot = match slots.next() {
            Some(slot) if slots.all(|other| other == slot) => slot,
            Some(_) => {
                let error =
                    if call.port == Port::Client { NEEDS_MANY_SLOTS } else { errors::CROSSSLOT };
                return call.refuse(error, out);
            }
            None => {
                let run = operation_of(&call, slot_of(b""));
                let result = self.shared.run_unlocked(call.row, &run, Scope::NoKeys, Pace::Brief);
                match result.map(|result| self.end_without_keys(result, call.proto)) {
                    Ok(Some(Ok(slot))) => slot,
                    Ok(Some(Err(reply))) => {
                        out.extend_from_slice(&reply);
                        return StartResult::Done;
                    }
                    Ok(None) | Err(_) => {
                        let cache = self.clone();
                        let owned = OwnedCall::of(&call);
                        return StartResult::Waiting(Box::pin(async move {
                            cache.run_without_keys(owned).await
                        }));
                    }
                }
            }
        };
        self.route_operation(&call, operation_of(&call, slot), out)
    }

    /// Uses a script thread to run a script that declares no keys and did not finish quickly. If
    /// the script touches a key, it starts again at the primary of that key's slot.
    async fn run_without_keys(&self, owned: OwnedCall) -> Bytes {
        let args: Vec<&[u8]> = owned.args.iter().map(|arg| &**arg).collect();
        let call = owned.call(&args, &self.shared);
        let run = operation_of(&call, slot_of(b""));
        let result = self.run_on_thread(call.row, &run, Scope::NoKeys).await;
        match result.ok().and_then(|result| self.end_without_keys(result, call.proto)) {
            Some(Ok(slot)) => {
                let call = owned.call(&args, &self.shared);
                let mut out = Vec::new();
                let started = self.route_operation(&call, operation_of(&call, slot), &mut out);
                self.finish(started, out, call.proto).await
            }
            Some(Err(reply)) => reply,
            None => error_reply(call.proto, super::SCRIPTS_BUSY),
        }
    }

    /// Interprets the result of a script that declares no keys: returns the slot of the first key
    /// that it touched, or its reply if it touched none. Returns `None` if the script needs more
    /// time.
    fn end_without_keys(&self, result: RunResult, proto: Proto) -> Option<Result<Slot, Bytes>> {
        Some(match result {
            RunResult::Complete(completion) => {
                self.publish(completion.messages);
                Err(completion.reply.into())
            }
            RunResult::OutOfScope(Some(slot)) => Ok(slot),
            RunResult::OutOfScope(None) | RunResult::NeedsHistory => {
                Err(error_reply(proto, NEEDS_MANY_SLOTS))
            }
            RunResult::Failed(error) => Err(error_reply(proto, error)),
            RunResult::Long | RunResult::Incomplete(_) => return None,
        })
    }
}

/// Returns the variant of a script command that carries the source instead of the hash.
fn row_with_text(row: &CommandSpec) -> &'static CommandSpec {
    let id = match row.id {
        Id::EvalSha => Id::Eval,
        Id::EvalShaRo => Id::EvalRo,
        Id::EvalShaLimited => Id::EvalLimited,
        Id::EvalShaRoLimited => Id::EvalRoLimited,
        with_text => with_text,
    };
    id.row()
}
