//! Dispatches a client's command by the kind of execution that the command table specifies, and
//! carries out the plan for its keys.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::cluster::plan::{KeySpan, Plan, plan};
use crate::cluster::primary::eviction::args_len;
use crate::cluster::primary::execute::ReplyTo;
use crate::cluster::script::{ScriptProbe, SourceLookup, row_with_text};
use crate::cluster::transient_memory::MEMORY_BUSY;
use crate::cluster::{ClusterHandle, CommandCall, Port, StartResult, Transaction};
use crate::command::table::parse::{keys, only_key, reads_other_keys};
use crate::command::table::spec::Group;
use crate::command::transaction::has_script;
use crate::command::{Id, Runs, blocking};
use crate::limits::READ_AHEAD_MAX;
use crate::peer::Directory;
use crate::peer::wire::operation::{
    NO_CONTEXT, OperationContext, OperationOutcome, OperationReply, ReplyDetails, ReplyForm,
};
use crate::resp::errors;
use crate::ring::slot_of;
use crate::runtime::tasks::BoxFuture;
use crate::store::{Access, KeyPlace};
use crate::types::{Db, Slot};

use super::call::error_reply;
use super::owned_call::OwnedCall;

impl ClusterHandle {
    /// Starts a command on keys. Its reply is appended to `out` or delivered later, as the returned
    /// `StartResult` says.
    pub fn start(&self, call: &CommandCall<'_>, out: &mut Vec<u8>) -> StartResult {
        self.start_with(call, &NO_CONTEXT, out)
    }

    /// Checks that a command may start now. The error is the text of its reply.
    #[inline]
    fn admit(&self, call: &CommandCall<'_>) -> Result<(), String> {
        call.row.check_level(|| self.shared.level())?;
        if !self.shared.transient_memory.has_capacity(args_len(call.args)) {
            return Err(errors::try_again(MEMORY_BUSY));
        }
        let may_join_bundle = matches!(call.row.runs, Runs::Slot | Runs::FanOut(_));
        if let Some(bundles) = call.bundles.filter(|_| !may_join_bundle) {
            // This command cannot join a bundle. Send the open bundles first, so that its requests
            // do not overtake the earlier commands in them.
            self.send_open(bundles);
        }
        Ok(())
    }

    /// Like [`Self::start`], for a command with a context.
    pub(crate) fn start_with(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
    ) -> StartResult {
        if let Err(error) = self.admit(call) {
            return call.refuse(&error, out);
        }
        if let Some(kind) = blocking::awaited_kind(call.row) {
            return self.start_blocking(call, context, kind, Self::resolve_slot, out);
        }
        match call.row.runs {
            Runs::Slot => self.resolve_slot(call, context, out),
            Runs::FanOut(merge) => self.start_fan_out(call, context, merge, out),
            Runs::Keyspace if call.row.id == Id::DelMatch => self.start_delete_match(call, out),
            Runs::Keyspace => self.start_keyspace_command(call, out),
            Runs::Nodes
                if call.row.name.starts_with("function") && call.row.id != Id::FunctionKill =>
            {
                self.start_function_subcommand(call)
            }
            Runs::Nodes if call.row.group == Group::Scripting => {
                self.start_script_subcommand(call, out)
            }
            Runs::Nodes => self.start_on_all_nodes(call, out),
            Runs::Script => {
                self.resolve_source(call, context, out, &mut ReplyDetails::default()).convert()
            }
            Runs::Connection | Runs::Node | Runs::Transaction => {
                call.refuse("ERR BUG: command does not run on keys", out)
            }
        }
    }

    /// Starts a command on keys that does not fan out. One with a single key needs no plan.
    fn resolve_slot(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
    ) -> StartResult {
        if let Some(name) = only_key(call.row, call.args).filter(|_| call.row.id != Id::SortRo) {
            let place = call.place.filter(|place| place.is_of(call.db, name));
            let slot = place.map_or_else(|| slot_of(name), KeyPlace::slot);
            return self.route_operation(call, context, slot, out.into());
        }
        let mut span = KeySpan::Unbound.with_keys(keys(call.row, call.args));
        if span == KeySpan::Unbound {
            // Without keys any slot will do: the command's handler reports the bad arguments.
            span = KeySpan::OneSlot(slot_of(b""));
        }
        if reads_other_keys(call.row, call.args) {
            span = span.with_patterns();
        }
        self.start_planned(span, call, context, out, &mut ReplyDetails::default())
    }

    /// Starts a program in the way that [`plan`] chooses for its keys. The program is a command, a
    /// script with its source, or an `EXEC` with the commands that run as one.
    #[inline(never)]
    pub(in crate::cluster) fn start_planned<R: ReplyForm>(
        &self,
        span: KeySpan,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<R> {
        // The plan for one slot is the same at every level, which saves reading the level.
        let level = if matches!(span, KeySpan::OneSlot(_)) { 0 } else { self.shared.level() };
        match plan(span, call.port, level) {
            Plan::OneSlot(slot) if has_script(call.row, call.args) => {
                let from = out.len();
                let started =
                    self.route_operation(call, context, slot, ReplyTo::detailed(out, details));
                if let StartResult::Waiting(first) = started {
                    return self.await_one_slot(first, OwnedCall::of(call, context));
                }
                if !self.must_widen(details, call.port) {
                    return started.convert();
                }
                out.truncate(from);
                self.start_planned(KeySpan::ManySlots, call, context, out, details)
            }
            Plan::OneSlot(slot) => {
                self.route_operation(call, context, slot, ReplyTo::detailed(out, details))
            }
            Plan::Locked => self.start_transaction(call, context),
            Plan::LevelOne if call.row.runs == Runs::Script => {
                let cache = self.clone();
                let owned = OwnedCall::of(call, context);
                StartResult::Waiting(Box::pin(async move {
                    cache.run_by_command(owned, Self::start_with).await.into()
                }))
            }
            Plan::LevelOne if let Some(started) = self.start_gathered(call) => started.convert(),
            Plan::LevelOne | Plan::CrossSlot => call.refuse(errors::CROSSSLOT, out),
        }
    }

    /// Runs a whole `MULTI` in the way that [`plan`] chooses. With key locks, that is `in_pieces`,
    /// which plans each piece again. `is_restricted` says whether a script has limited rights.
    pub(in crate::cluster) fn run_multi(
        &self,
        transaction: Transaction,
        is_restricted: bool,
        in_pieces: impl FnOnce(Transaction) -> BoxFuture<'static, Bytes>,
    ) -> BoxFuture<'static, Bytes> {
        // Keys in one slot do not tie a `MULTI` to it: it may have commands on all keys or nodes.
        let is_spread =
            transaction.port == Port::Cluster && transaction.key_span() == KeySpan::ManySlots;
        let span = if is_spread { KeySpan::ManySlots } else { KeySpan::Unbound };
        let error = match plan(span, transaction.port, self.shared.level()) {
            Plan::OneSlot(_) | Plan::Locked => return in_pieces(transaction),
            Plan::LevelOne if is_restricted => "NOPERM this cluster level cannot limit a script",
            Plan::LevelOne => return self.transact_by_slot(transaction, Self::start_with),
            Plan::CrossSlot => errors::CROSSSLOT,
        };
        Box::pin(std::future::ready(error_reply(transaction.proto, error)))
    }

    /// Returns whether a script has turned out to need several slots, and may have them.
    fn must_widen(&self, details: &ReplyDetails, port: Port) -> bool {
        details.outcome == OperationOutcome::NeedsManySlots
            && plan(KeySpan::ManySlots, port, self.shared.level()) != Plan::CrossSlot
    }

    /// Waits for a script's run at one slot, and starts it again if it needs several.
    fn await_one_slot<R: ReplyForm>(
        &self,
        first: BoxFuture<'static, OperationReply>,
        owned: OwnedCall,
    ) -> StartResult<R> {
        let cache = self.clone();
        StartResult::Waiting(Box::pin(async move {
            let reply = first.await;
            if !cache.must_widen(&reply.details, owned.port) {
                return reply.into();
            }
            Box::pin(cache.resume_script(owned, ScriptProbe::Keys(KeySpan::ManySlots))).await.into()
        }))
    }

    /// Starts `EVAL`, `EVALSHA`, `FCALL`, or one of their read-only variants. If the reply is
    /// appended to `out`, its details are stored in `details`.
    pub(crate) fn start_script(
        &self,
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
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        match self.known_source(call) {
            Err(error) => call.refuse(error, out),
            Ok(SourceLookup::Inline(text)) => {
                self.start_with_source(call, context, text, out, details)
            }
            Ok(SourceLookup::Cached(text)) => {
                self.start_with_source(call, context, &text, out, details)
            }
            Ok(SourceLookup::Missing) => {
                let cache = self.clone();
                let owned = OwnedCall::of(call, context);
                StartResult::Waiting(Box::pin(async move {
                    let args = owned.command.borrowed_args();
                    let text = match cache.find_source(owned.command.row, &args).await {
                        Ok(text) => text,
                        Err(error) => return error_reply(owned.proto, error).into(),
                    };
                    let call = owned.call(&args, &cache.shared);
                    let reply = cache.run_to_reply(owned.proto, |out, details| {
                        cache.start_with_source(&call, &owned.context, &text, out, details)
                    });
                    reply.await
                }))
            }
        }
    }

    /// Finds the keys of a script whose source is `text`, and starts the script.
    fn start_with_source(
        &self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        text: &[u8],
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        let mut args: SmallVec<[&[u8]; 8]> = call.args.iter().copied().collect();
        if let Some(place) = args.get_mut(1) {
            *place = text;
        }
        let call = CommandCall { row: row_with_text(call.row), args: &args, place: None, ..*call };
        if let Some(probe) = self.probe_briefly(&call, context) {
            return self.start_probed(probe, &call, context, out, details);
        }
        let cache = self.clone();
        let owned = OwnedCall::of(&call, context);
        StartResult::Waiting(Box::pin(async move {
            let probe = cache.probe_on_thread(&owned).await;
            cache.resume_script(owned, probe).await
        }))
    }

    fn start_probed(
        &self,
        probe: ScriptProbe,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<OperationReply> {
        let span = match probe {
            ScriptProbe::Keys(span) => span,
            ScriptProbe::Ended(reply) if self.must_widen(&reply.details, call.port) => {
                KeySpan::ManySlots
            }
            ScriptProbe::Ended(reply) => {
                ReplyTo::detailed(out, details).put(reply);
                return StartResult::Done;
            }
        };
        self.start_planned(span, call, context, out, details)
    }

    /// Like [`Self::start_probed`], for a script that has waited. Returns its reply.
    async fn resume_script(&self, owned: OwnedCall, probe: ScriptProbe) -> OperationReply {
        let reply = self.run_to_reply(owned.proto, move |out, details| {
            let args = owned.command.borrowed_args();
            self.start_probed(probe, &owned.call(&args, &self.shared), &owned.context, out, details)
        });
        reply.await
    }

    /// Prefetches into the CPU cache the entries of commands that are about to start. `names` has
    /// each command's first key, if any; the store locations of these keys are appended to
    /// `places`. See [`Store::warm`].
    ///
    /// [`Store::warm`]: crate::store::Store::warm
    pub fn warm<'k>(
        &self,
        (db, access): (Db, Access),
        names: impl Iterator<Item = Option<&'k [u8]>>,
        places: &mut Vec<Option<KeyPlace>>,
    ) {
        let store = &self.shared.store;
        places.extend(names.map(|name| name.map(|name| store.place(db, name))));
        // A key is prefetched only if its slot's last known primary is this node.
        let mut own = [(Slot::from_hash(0), 0); READ_AHEAD_MAX];
        let mut count = 0;
        for place in places.iter().flatten().take(READ_AHEAD_MAX) {
            // Branchless: the processor cannot predict which node is a slot's primary.
            own[count] = place.spot();
            count += usize::from(self.shared.ownership.hints().is_own(place.slot()));
        }
        if count > 0 {
            store.warm(own[..count].iter().copied(), access);
        }
    }
}
