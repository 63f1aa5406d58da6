//! Dispatches a client's command by the kind of execution that the command table specifies, and
//! carries out the plan for its keys.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, Slot};
use chickadee_command::rights::Rights;
use chickadee_command::table::parse::{has_one_key, keys};
use chickadee_command::table::spec::Group;
use chickadee_command::transaction::has_script;
use chickadee_command::{Id, Runs, blocking};
use chickadee_peer::wire::operation::{
    NO_CONTEXT, OperationContext, OperationReply, ReplyDetails, ReplyForm,
};
use chickadee_store::{Access, KeyPlace};
use chickadee_system::runtime::tasks::BoxFuture;

use super::Dispatcher;
use super::rerun::{Rerun, SlotRun, with_source};
use crate::execution::program::scripts::travels_by_hash;
use crate::execution::script::coordinator::{ScriptProbe, SourceLookup, spec_with_text};
use crate::routing::call::operation::ReplyTo;
use crate::routing::call::outcome::run_to_reply;
use crate::routing::call::owned_call::OwnedCall;
use crate::routing::call::plan::{KeySpan, Plan, plan};
use crate::routing::call::{CommandCall, StartResult, args_len, error_reply};
use crate::routing::transient_memory::MEMORY_BUSY;

/// The interval at which a waiting command checks for free memory.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[inline]
pub(super) fn slot_of_only_key(call: &CommandCall<'_>, name: &[u8]) -> Slot {
    let place = call.place.filter(|place| place.is_of(call.db, name));
    place.map_or_else(|| slot_of(name), KeyPlace::slot)
}

impl Dispatcher {
    /// Checks that a command may start now. The error is the text of its reply.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    fn admit(&self, call: &CommandCall<'_>) -> Result<(), String> {
        call.spec.check_level(|| self.context.level())?;
        if self.is_busy() && !self.context.transient_memory.has_capacity(args_len(call.args)) {
            return Err(errors::try_again(MEMORY_BUSY));
        }
        let may_join_bundle = matches!(call.spec.runs, Runs::Slot | Runs::FanOut(_));
        if let Some(bundles) = call.bundles.filter(|_| !may_join_bundle) {
            // This command cannot join a bundle. Send the open bundles first, so that its requests
            // do not overtake the earlier commands in them.
            self.coordinator.send_open(bundles);
        }
        Ok(())
    }

    /// Starts a command on keys. Its reply is appended to `out` or delivered later, as the returned
    /// `StartResult` says.
    pub(crate) fn start(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
    ) -> StartResult {
        if let Err(error) = self.admit(call) {
            return call.refuse(&error, out);
        }
        if let Some(kind) = blocking::awaited_kind(call.spec) {
            return self.start_blocking(call, context, kind, Self::resolve_slot, out);
        }
        match call.spec.runs {
            Runs::Slot => self.resolve_slot(call, context, out),
            Runs::FanOut(merge) => self.coordinator.start_many_keys(call, context, merge, out),
            Runs::Keyspace | Runs::Nodes if let Some(rights) = context.rights_of(0) => {
                self.start_restricted(call, rights, out)
            }
            Runs::Keyspace if call.spec.id == Id::DelMatch => {
                self.coordinator.start_delete_match(call, out)
            }
            Runs::Keyspace if matches!(call.spec.id, Id::DumpScan | Id::DbList) => {
                self.keyspace.start_backup_command(call, out)
            }
            Runs::Keyspace => self.keyspace.start_keyspace_command(call, out),
            Runs::Nodes
                if call.spec.name.starts_with("function") && call.spec.id != Id::FunctionKill =>
            {
                self.catalog.start_function_subcommand(call)
            }
            Runs::Nodes if call.spec.group == Group::Scripting => {
                self.catalog.start_script_subcommand(call, out)
            }
            Runs::Nodes => self.publisher.start_on_all_nodes(call, out),
            Runs::Script => {
                self.resolve_source(call, context, out, &mut ReplyDetails::default()).convert()
            }
            Runs::Connection | Runs::Node | Runs::Transaction => {
                call.refuse("ERR BUG: command does not run on keys", out)
            }
        }
    }

    /// Starts a command whose reply omits the names of keys that the encoded `rights` hide.
    #[inline(never)]
    fn start_restricted(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        rights: &[u8],
        out: &mut Vec<u8>,
    ) -> StartResult {
        let Some(rights) = Rights::decode(rights) else {
            return call.refuse("NOPERM the rights of the user could not be read", out);
        };
        let spec = call.spec;
        let mut reply = Vec::new();
        match self.start(call, &NO_CONTEXT, &mut reply) {
            StartResult::Waiting(reply) => StartResult::Waiting(Box::pin(async move {
                let reply = reply.await;
                rights.hide_names(spec, &reply).map_or(reply, Bytes::from)
            })),
            started => {
                out.extend(rights.hide_names(spec, &reply).unwrap_or(reply));
                started
            }
        }
    }

    /// Starts a command on keys that does not fan out. One with a single key needs no plan.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the usual case is shorter than a call")]
    fn resolve_slot(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
    ) -> StartResult {
        if let Some(name) = call.args.get(1).filter(|_| has_one_key(call.spec)) {
            let slot = slot_of_only_key(call, name);
            return self.coordinator.route_operation(call, context, slot, out.into());
        }
        let span = KeySpan::of_command(call.spec, call.args);
        self.start_planned(span, call, context, out, &mut ReplyDetails::default())
    }

    /// Starts a program in the way that [`plan`] chooses for its keys. The program is a command, a
    /// script with its source, or an `EXEC` with the commands that run as one.
    #[inline(never)]
    pub(super) fn start_planned<R: ReplyForm>(
        self: &Arc<Self>,
        span: KeySpan,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<R> {
        match plan(span, call.port) {
            Plan::OneSlot(slot) if has_script(call.spec, call.args) => {
                let run = SlotRun { slot, withheld_source: None };
                self.start_at_slot(run, call, context, out, details)
            }
            Plan::OneSlot(slot) => self.coordinator.route_operation(
                call,
                context,
                slot,
                ReplyTo::detailed(out, details),
            ),
            Plan::Locked => {
                let reply = ReplyTo::detailed(out, details);
                if call.connection.is_empty()
                    && self.coordinator.executor.run_jointly(call, context, reply)
                {
                    return StartResult::Done;
                }
                self.coordinator.start_transaction(call, context)
            }
            Plan::CrossSlot => call.refuse(errors::CROSSSLOT, out),
        }
    }

    /// Starts `EVAL`, `EVALSHA`, `FCALL`, or one of their read-only variants. If the reply is
    /// appended to `out`, its details are stored in `details`.
    pub(crate) fn start_script(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        if let Err(error) = self.admit(call) {
            ReplyTo::detailed(out, details).put(error_reply(call.proto, &error).into());
            return StartResult::Done;
        }
        self.resolve_source(call, context, out, details)
    }

    /// Finds the source of a script, and starts the script.
    #[inline(never)]
    fn resolve_source(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        match self.catalog.known_source(call) {
            Err(error) => call.refuse(error, out),
            Ok(SourceLookup::Inline(text)) => {
                self.start_with_source(call, context, text, out, details)
            }
            Ok(SourceLookup::Cached(text)) => self.start_by_hash(call, context, text, out, details),
            Ok(SourceLookup::Missing) => {
                let dispatcher = Arc::clone(self);
                let owned = OwnedCall::of(call, context);
                StartResult::Waiting(Box::pin(async move {
                    let args = owned.command.borrowed_args();
                    let text = match dispatcher.catalog.find_source(owned.command.spec, &args).await
                    {
                        Ok(text) => text,
                        Err(error) => return error_reply(owned.proto, error).into(),
                    };
                    let call = owned.call(&args, &dispatcher.context);
                    let reply = run_to_reply(&dispatcher.context, owned.proto, |out, details| {
                        dispatcher.start_by_hash(&call, &owned.context, text, out, details)
                    });
                    reply.await
                }))
            }
        }
    }

    /// Starts a script whose client has not sent its source, `text`. If another node is the primary
    /// of its declared keys, that node gets the source only if it lacks it.
    fn start_by_hash(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        text: Bytes,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        if travels_by_hash(&text)
            && let KeySpan::OneSlot(slot) = KeySpan::Unbound.with_keys(keys(call.spec, call.args))
            && !self.roles.hints().is_own(slot)
            && let Some(hash) = self.catalog.hash_argument(call)
        {
            let args = with_source(call.args, &hash);
            let by_hash = CommandCall { args: &args, place: None, ..*call };
            let run = SlotRun { slot, withheld_source: Some(text) };
            return self.start_at_slot(run, &by_hash, context, out, details);
        }
        self.start_with_source(call, context, &text, out, details)
    }

    /// Finds the keys of a script whose source is `text`, and starts the script.
    fn start_with_source(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        text: &[u8],
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        let args = with_source(call.args, text);
        let call =
            CommandCall { spec: spec_with_text(call.spec), args: &args, place: None, ..*call };
        if let Some(probe) = self.catalog.probe_briefly(&call, context) {
            return self.start_probed(probe, &call, context, out, details);
        }
        let dispatcher = Arc::clone(self);
        let owned = OwnedCall::of(&call, context);
        StartResult::Waiting(Box::pin(async move {
            let probe = dispatcher.catalog.probe_on_thread(&owned).await;
            let reply = run_to_reply(&dispatcher.context, owned.proto, |out, details| {
                let args = owned.command.borrowed_args();
                let call = owned.call(&args, &dispatcher.context);
                dispatcher.start_probed(probe, &call, &owned.context, out, details)
            });
            reply.await
        }))
    }

    fn start_probed(
        self: &Arc<Self>,
        probe: ScriptProbe,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        let span = match probe {
            ScriptProbe::Keys(span) => span,
            ScriptProbe::Ended(reply)
                if Rerun::of(&reply.bytes, &reply.details, call.port)
                    == Some(Rerun::NeedsManySlots) =>
            {
                KeySpan::ManySlots
            }
            ScriptProbe::Publishing(reply, messages) => {
                let publisher = Arc::clone(&self.publisher);
                return StartResult::Waiting(Box::pin(async move {
                    publisher.publish_all(&messages).await;
                    reply
                }));
            }
            ScriptProbe::Ended(reply) => {
                ReplyTo::detailed(out, details).put(reply);
                return StartResult::Done;
            }
        };
        self.start_planned(span, call, context, out, details)
    }

    /// Prefetches into the CPU cache the entries of commands that are about to start. `names` has
    /// each command's first key, if any; the store locations of these keys are appended to
    /// `places`. See [`Store::warm`].
    ///
    /// [`Store::warm`]: chickadee_store::Store::warm
    pub(crate) fn warm<'k>(
        &self,
        (db, access): (Db, Access),
        names: impl Iterator<Item = Option<&'k [u8]>>,
        places: &mut Vec<Option<KeyPlace>>,
    ) {
        let store = &self.context.store;
        places.extend(names.map(|name| name.map(|name| store.place(db, name))));
        self.coordinator.warm(places.iter().flatten(), access);
    }

    /// Returns whether any command holds transient memory.
    pub(crate) fn is_busy(&self) -> bool {
        !self.context.transient_memory.is_empty()
    }

    /// Returns a future that waits until there is memory for a command, or until the command's
    /// timeout. Returns `None` if the memory is available now.
    pub(crate) fn wait_for_memory(
        self: &Arc<Self>,
        args: &[&[u8]],
    ) -> Option<BoxFuture<'static, ()>> {
        let bytes = args_len(args);
        if self.context.transient_memory.has_capacity(bytes) {
            return None;
        }
        let dispatcher = Arc::clone(self);
        let deadline = dispatcher.context.clock.now() + dispatcher.context.op_timeout_for(bytes);
        Some(Box::pin(async move {
            while !dispatcher.context.transient_memory.has_capacity(bytes)
                && dispatcher.context.clock.now() < deadline
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }))
    }
}
