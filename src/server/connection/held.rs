//! Keeps the commands of later waves, and starts them when their wave is due.

use std::mem;
use std::sync::Arc;

use chickadee_base::resp::{Encoder, Proto, errors};
use chickadee_cluster::{GROUP_PROGRAMS_MAX, plan_waves};
use chickadee_command::OwnedCommand;
use chickadee_command::deletion::WriteOrder;
use chickadee_peer::limits::BATCH_TIME;

use crate::backend::{OperationContext, ReadScope};
use crate::clients::Client;
use crate::connection::replies::Replies;
use crate::connection::timing::{ShownRequest, Stopwatch};
use crate::limits::{BATCH_REPLY_BYTES, WAVES_PER_GROUP_COMMIT};
use crate::slow_log::ShownArgs;
use crate::{Backend, Bundles, CommandCall, ConnectionState, Port, Server, StartResult};

/// A command that has not started, with the state that its connection had when it arrived.
struct HeldCommand {
    command: OwnedCommand,
    context: OperationContext,
    proto: Proto,
    /// Its wave, once they are planned.
    wave: Option<usize>,
    /// The index of its place among the deferred replies.
    reply: usize,
}

/// The held commands of a batch, in request order.
#[derive(Default)]
pub(super) struct HeldCommands {
    commands: Vec<HeldCommand>,
    /// The number of their arguments, which bounds the parts that a wave has in flight.
    args: usize,
}

/// The parts of a connection that start its held commands.
pub(super) struct WaveStarter<'p, B> {
    pub(super) server: &'p Server,
    pub(super) backend: &'p B,
    pub(super) client: &'p Client,
    pub(super) port: Port,
    pub(super) shared: &'p Arc<ConnectionState>,
    pub(super) bundles: &'p Bundles,
    pub(super) replies: &'p mut Replies,
    /// The number of times that the node had stalled before the connection was made.
    pub(super) stalls: u64,
}

impl HeldCommands {
    pub(super) const fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) const fn arg_count(&self) -> usize {
        self.args
    }

    /// Holds a command for a later wave. Its place is the last of the deferred `replies`.
    pub(super) fn push(
        &mut self,
        call: &CommandCall<'_>,
        context: OperationContext,
        replies: &Replies,
    ) {
        let command = OwnedCommand::copy(call.spec, call.db, call.args);
        let reply = replies.deferred_count() - 1;
        self.args += call.args.len();
        self.commands.push(HeldCommand { command, context, proto: call.proto, wave: None, reply });
    }
}

impl<B: Backend> WaveStarter<'_, B> {
    /// Starts the next wave. If there are too many, it passes them all to the backlog, which keeps
    /// the same order. All commands that have started must have finished. A wave whose immediate
    /// replies fill a batch starts in parts.
    pub(super) async fn start_next(mut self, held: &mut HeldCommands, write_order: WriteOrder) {
        let mut commands = mem::take(held).commands;
        let mut is_chain = false;
        if commands.iter().any(|it| it.wave.is_none()) {
            let planned: Vec<_> = commands.iter().map(|it| &it.command).collect();
            let plan = plan_waves(&planned, write_order, self.server.clock.wall());
            let waves_max = WAVES_PER_GROUP_COMMIT * commands.len().div_ceil(GROUP_PROGRAMS_MAX);
            for (command, wave) in commands.iter_mut().zip(plan) {
                command.wave = Some(wave);
                is_chain |= wave >= waves_max;
            }
        }
        let shared = self.shared;
        // Only the client port uses group commits, and their writes do not keep a tracking
        // client's tag.
        if self.port == Port::Client
            && is_chain
            && commands.iter().all(|it| it.context.writer.is_none())
        {
            return shared.with_backlog(|| {
                for command in &commands {
                    self.start_command(command);
                }
            });
        }
        let wave = commands.iter().map(|it| it.wave).min();
        let mut bytes = 0;
        let mut began = self.server.clock.roughly();
        for command in commands {
            if Some(command.wave) != wave || bytes + shared.partial_bytes() >= BATCH_REPLY_BYTES {
                held.commands.push(command);
                continue;
            }
            bytes += self.start_command(&command);
            if self.server.clock.roughly() >= began + BATCH_TIME {
                tokio::task::yield_now().await;
                began = self.server.clock.roughly();
            }
        }
    }

    /// Starts the first held command ahead of its wave. All earlier commands must have finished.
    pub(super) fn start_first(mut self, held: &mut HeldCommands) {
        held.commands = mem::take(held).commands;
        self.start_command(&held.commands.remove(0));
    }

    /// Starts a command, and measures it for the slow log. Returns the size of its immediate reply.
    fn start_command(&mut self, held: &HeldCommand) -> usize {
        self.shared.set_read_scope(ReadScope::Primary);
        let call = CommandCall {
            spec: held.command.spec,
            args: &held.command.borrowed_args(),
            db: held.command.db,
            proto: held.proto,
            port: self.port,
            reply_limit: self.server.reply_limit(self.replies.ready.len()),
            now: self.server.clock.wall(),
            connection: self.shared,
            place: None,
            bundles: Some(self.bundles),
        };
        let began = self.server.clock.roughly();
        let mut out = Vec::new();
        let started = if self.backend.stall_count(self.server.clock.now()) == self.stalls {
            self.backend.start(&call, &held.context, (&mut out).into())
        } else {
            Encoder::new(&mut out, held.proto).error(errors::NODE_STALLED);
            StartResult::Done
        };
        let took = self.server.clock.roughly().saturating_sub(began);
        if matches!(started, StartResult::Waiting(_)) {
            let shown = ShownRequest::Command(ShownArgs::of(call.args));
            self.replies.time(held.reply, || Stopwatch::new(shown, began));
        } else if self.server.slow.is_slow(took) {
            self.server.log_slow(&ShownArgs::of(call.args), took, self.client);
        }
        let length = out.len();
        self.replies.fill_held(held.reply, started, out);
        length
    }
}
