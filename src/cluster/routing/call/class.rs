//! Classifies a client's request by its plan. The *class* decides what may be in flight with the
//! request: the connection's barrier and its backlog both read it.
//!
//! A script, an `EXEC`, a message and a non-blocking command under key locks wait for all earlier
//! commands. Requests behind them wait in the connection's *backlog*, and may run as a transaction
//! group commit. Consecutive messages of up to 4 KiB share a lane instead.

use chickadee_base::resp::Args;
use chickadee_command::pubsub::{is_message, subscribes};
use chickadee_command::table::parse::has_one_key;
use chickadee_command::{CommandSpec, Flags, Id, Runs};

use super::plan::{KeySpan, Plan, Port, plan};
use crate::limits::SMALL_MESSAGE_MAX;

/// The way in which a request is ordered among the others of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// A request that concerns only the connection or the node. It waits for nothing.
    Immediate,
    /// A subscription. Later requests wait, because they may cause a message that it must receive.
    Subscription,
    /// A command that runs slot by slot, or may block. The command order covers consecutive ones.
    Command,
    /// A small message. The lanes keep consecutive ones in order.
    Message,
    /// A script, an `EXEC`, a command under key locks, or a large message. It is in flight alone,
    /// or as part of a group commit, and later requests wait in the backlog.
    Program,
    /// A request that concerns all keys, all nodes or the watched keys. It is in flight alone.
    Global,
}

impl RequestClass {
    /// Classifies a request. `args` returns its arguments, the name first; most need none.
    #[inline]
    pub fn of<'a, A: Iterator<Item = &'a [u8]>>(
        spec: &CommandSpec,
        port: Port,
        args: impl FnOnce() -> A,
    ) -> Self {
        match spec.runs {
            Runs::Slot if has_one_key(spec) || spec.flags.has(Flags::BLOCKING) => Self::Command,
            Runs::Slot => Self::of_planned(spec, port, args()),
            Runs::FanOut(_) => Self::Command,
            Runs::Nodes if is_message(spec) => {
                if keeps_order(args()) {
                    Self::Message
                } else {
                    Self::Program
                }
            }
            Runs::Script => Self::Program,
            Runs::Transaction if spec.id == Id::Exec => Self::Program,
            Runs::Transaction if spec.id == Id::Multi => Self::Immediate,
            Runs::Keyspace | Runs::Nodes | Runs::Transaction => Self::Global,
            Runs::Connection | Runs::Node if spec.waits_for_nodes() => Self::Global,
            Runs::Connection | Runs::Node if subscribes(spec) => Self::Subscription,
            Runs::Connection | Runs::Node => Self::Immediate,
        }
    }

    /// Classifies a command by its plan.
    #[inline(never)]
    fn of_planned<'a>(
        spec: &CommandSpec,
        port: Port,
        args: impl Iterator<Item = &'a [u8]>,
    ) -> Self {
        match plan(KeySpan::of_command(spec, &args.collect::<Args<'_>>()), port) {
            Plan::Locked => Self::Program,
            Plan::OneSlot(_) | Plan::CrossSlot => Self::Command,
        }
    }
}

/// Returns whether a message is small enough to be in flight together with others.
pub(crate) fn keeps_order<'a>(args: impl Iterator<Item = &'a [u8]>) -> bool {
    args.map(<[u8]>::len).sum::<usize>() <= SMALL_MESSAGE_MAX
}
