//! Runs a script at the primary of one slot, and runs it again if that was not enough.
//!
//! A run that ends for one of the reasons in [`Rerun`] has no effect, so the client never sees it.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::types::Slot;
use chickadee_peer::wire::operation::{
    OperationContext, OperationOutcome, OperationReply, ReplyDetails, ReplyForm,
};
use smallvec::SmallVec;

use super::Dispatcher;
use crate::execution::program::scripts::asks_for_source;
use crate::execution::script::coordinator::spec_with_text;
use crate::routing::call::operation::ReplyTo;
use crate::routing::call::outcome::run_to_reply;
use crate::routing::call::owned_call::OwnedCall;
use crate::routing::call::plan::{KeySpan, Plan, Port, plan};
use crate::routing::call::split::OwnedArgs;
use crate::routing::call::{CommandCall, StartResult};

/// The reason why a script runs again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rerun {
    /// The primary has got only its hash, and lacks the source.
    NeedsSource,
    /// It uses keys of several slots, and the port allows that.
    NeedsManySlots,
}

impl Rerun {
    /// Returns the reason that the reply of a run gives, if any.
    pub(super) fn of(reply: &[u8], details: &ReplyDetails, port: Port) -> Option<Self> {
        if details.outcome == OperationOutcome::NeedsManySlots {
            (plan(KeySpan::ManySlots, port) != Plan::CrossSlot).then_some(Self::NeedsManySlots)
        } else {
            asks_for_source(reply).then_some(Self::NeedsSource)
        }
    }
}

/// The run of a script at one slot.
pub(super) struct SlotRun {
    pub(super) slot: Slot,
    /// The source, if the call has only its hash.
    pub(super) withheld_source: Option<Bytes>,
}

/// The run that follows it.
struct SecondRun {
    span: KeySpan,
    withheld_source: Option<Bytes>,
}

impl SlotRun {
    /// Returns the run that must follow this reply, if any.
    fn successor(self, reply: &[u8], details: &ReplyDetails, port: Port) -> Option<SecondRun> {
        let Self { slot, withheld_source } = self;
        let span = match Rerun::of(reply, details, port)? {
            Rerun::NeedsSource if withheld_source.is_some() => KeySpan::OneSlot(slot),
            // The script itself has returned that error.
            Rerun::NeedsSource => return None,
            Rerun::NeedsManySlots => KeySpan::ManySlots,
        };
        Some(SecondRun { span, withheld_source })
    }
}

/// Returns the arguments of a script, with `source` in place of the one that names it.
pub(super) fn with_source<'a>(args: &[&'a [u8]], source: &'a [u8]) -> SmallVec<[&'a [u8]; 8]> {
    args.iter().enumerate().map(|(at, arg)| if at == 1 { source } else { *arg }).collect()
}

/// Copies a script's call for a second run. That is rare, so its arguments are split only then.
fn keep_for_rerun(
    call: &CommandCall<'_>,
    context: &OperationContext,
) -> impl FnOnce() -> OwnedCall + use<> {
    let args = OwnedArgs::of(call.args);
    let mut owned = OwnedCall::of(&CommandCall { args: &[], ..*call }, context);
    move || {
        owned.command.args = args.into_args();
        owned
    }
}

impl Dispatcher {
    /// Starts a script, or an `EXEC` with one, at the primary of a slot.
    pub(super) fn start_at_slot<R: ReplyForm>(
        self: &Arc<Self>,
        run: SlotRun,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<R> {
        let from = out.len();
        let port = call.port;
        let reply = ReplyTo::detailed(out, details);
        let started = self.coordinator.route_operation(call, context, run.slot, reply);
        let StartResult::<OperationReply>::Waiting(first) = started else {
            let Some(next) = run.successor(&out[from..], details, port) else {
                return started.convert();
            };
            out.truncate(from);
            *details = ReplyDetails::default();
            return self.rerun(next, call, context, out, details);
        };
        let kept_call = keep_for_rerun(call, context);
        let dispatcher = Arc::clone(self);
        StartResult::Waiting(Box::pin(async move {
            let reply = first.await;
            let Some(next) = run.successor(&reply.bytes, &reply.details, port) else {
                return reply.into();
            };
            let owned = kept_call();
            let second = run_to_reply(&dispatcher.context, owned.proto, |out, details| {
                let args = owned.command.borrowed_args();
                let call = owned.call(&args, &dispatcher.context);
                dispatcher.rerun(next, &call, &owned.context, out, details)
            });
            Box::pin(second).await.into()
        }))
    }

    /// Starts a call again, with its source.
    #[cold]
    fn rerun<R: ReplyForm>(
        self: &Arc<Self>,
        SecondRun { span, withheld_source }: SecondRun,
        call: &CommandCall<'_>,
        context: &OperationContext,
        out: &mut Vec<u8>,
        details: &mut ReplyDetails,
    ) -> StartResult<R> {
        let Some(source) = withheld_source else {
            return self.start_planned(span, call, context, out, details);
        };
        let args = with_source(call.args, &source);
        let call = CommandCall { spec: spec_with_text(call.spec), args: &args, ..*call };
        self.start_planned(span, &call, context, out, details)
    }
}
