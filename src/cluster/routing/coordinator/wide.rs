//! Runs a command with too many keys or bytes for a wave: reserves all its keys, runs it slot by
//! slot, and releases them.
//!
//! So many keys are rarely all free at once. As a transaction does, the command therefore reserves
//! in the order of the slots. If one is taken, it keeps only the lower ones, and tries again from
//! there. That rules out deadlocks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::errors;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{NodeId, Slot};
use chickadee_command::Runs;
use chickadee_command::blocking::tolerance;
use chickadee_command::table::parse::keys;
use chickadee_peer::wire::leg::{Leg, LegKind, Refusal, ReservationId, ReserveMode, WantedKey};
use chickadee_peer::wire::operation::OperationContext;
use chickadee_peer::wire::raw::Raw;
use chickadee_system::runtime::tasks;
use tokio::sync::oneshot;

use super::Coordinator;
use super::leg::SentLeg;
use crate::execution::executor::queue::LOCKED;
use crate::execution::locks::table::{Access, lock_hash};
use crate::execution::primary::eviction::memory_for;
use crate::execution::transaction::group_commit::STALLED;
use crate::limits::FAN_OUT_STEP;
use crate::routing::call::connection::ConnectionState;
use crate::routing::call::outcome::finish;
use crate::routing::call::program::Program;
use crate::routing::call::{CommandCall, StartResult, args_len, error_reply};

/// The pause before a slot that was taken is tried again.
const TAKEN_PAUSE: Duration = Duration::from_millis(1);
/// The same for a slot without a primary.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(20);
/// The number of keys in the first round after a refusal. Each further round has four times as
/// many.
const RETRY_KEYS: usize = 64;

/// The keys of a command, by ascending slot.
struct WideKeys<'a> {
    keys: Vec<(Slot, &'a [u8])>,
    /// Their database, and how they are reserved.
    wanted: WantedKey<'a>,
    /// The memory that each key needs, on average.
    bytes: usize,
    id: ReservationId,
}

impl Coordinator {
    /// Runs a command whose replies are merged, and returns its reply.
    pub(super) async fn run_wide(
        self: &Arc<Self>,
        program: Program,
        connection: &Arc<ConnectionState>,
    ) -> Bytes {
        // The parts must not wait for the command itself in its connection's order.
        let connection =
            if connection.is_empty() { Arc::clone(connection) } else { Arc::default() };
        let (result, ended) = oneshot::channel();
        let coordinator = Arc::clone(self);
        let proto = program.proto;
        // A task of its own, so that the command ends even if its client has gone.
        tasks::spawn("wide command", async move {
            drop(result.send(coordinator.reserve_and_run(&program, &connection).await));
        });
        let stopped = |_| error_reply(proto, &errors::outcome_unknown("the node is stopping"));
        ended.await.unwrap_or_else(stopped)
    }

    async fn reserve_and_run(
        self: &Arc<Self>,
        program: &Program,
        connection: &Arc<ConnectionState>,
    ) -> Bytes {
        let _running = self.transactions.count_running();
        let Program { command, proto, reply_limit, .. } = program;
        // It waits while it holds keys, so a keyspace lock must pause it as a transaction.
        let Some(_permit) =
            self.transactions.permit_within(self.transactions.transaction_timeout()).await
        else {
            return error_reply(*proto, &errors::try_again(LOCKED));
        };
        let spec = command.spec;
        let Runs::FanOut(merge) = spec.runs else {
            return error_reply(*proto, "ERR BUG: the command cannot be split");
        };
        let args = command.borrowed_args();
        let permit = self.context.transient_memory.charge(args_len(&args));
        let (access, mode) = if spec.is_write() {
            (Access::Write, ReserveMode::Exclusive)
        } else {
            (Access::Read, ReserveMode::Shared)
        };
        let mut keys: Vec<_> = keys(spec, &args).map(|name| (slot_of(name), name)).collect();
        keys.sort_unstable_by_key(|(slot, _)| *slot);
        let hashed =
            |(slot, name): &(Slot, &[u8])| (*slot, lock_hash(&self.context.store, name), access);
        let open = self.executor.key_locks.waves.open(keys.iter().map(hashed).collect());
        let key = &[command.db.get()];
        let wide = WideKeys {
            wanted: WantedKey { slot: Slot::FIRST, mode, tolerance: tolerance(spec, &args), key },
            bytes: if spec.needs_memory() { memory_for(&args) / keys.len() } else { 0 },
            keys,
            id: open.id,
        };
        let stalls = self.roles.stalls();
        let mut reply = match self.reserve_all(&wide).await {
            Ok(()) => {
                drop(permit);
                let context =
                    OperationContext { reservation: Some(open.id), ..program.context.clone() };
                let alone = CommandCall::standalone(spec, &args, connection, self.context.wall());
                let call = CommandCall {
                    db: command.db,
                    proto: *proto,
                    reply_limit: *reply_limit,
                    ..alone
                };
                let mut out = Vec::new();
                let started: StartResult = self.start_fan_out(&call, &context, merge, &mut out);
                finish(&self.context, started, out, *proto).await
            }
            Err(error) => error_reply(*proto, &error),
        };
        self.release_slots(open.id, wide.keys.iter().map(|(slot, _)| *slot));
        // The primaries drop the reservations of a node that does not answer.
        if !spec.is_write() && self.transactor.has_stalled_since(stalls) {
            reply = error_reply(*proto, &errors::try_again(STALLED));
        }
        reply
    }

    /// Reserves all keys. The error is the reply for the client.
    async fn reserve_all(&self, wide: &WideKeys<'_>) -> Result<(), String> {
        let clock = &self.context.clock;
        let mut progressed_at = clock.now();
        let mut start = 0;
        let mut count = FAN_OUT_STEP;
        let mut admitted = Vec::new();
        while start < wide.keys.len() {
            let end = wide.keys.len().min(start + count);
            let refused = self.reserve_round(wide, start..end, &mut admitted).await;
            let Some((position, refusal)) = refused else {
                (start, count, progressed_at) = (end, (count * 4).min(FAN_OUT_STEP), clock.now());
                tokio::task::yield_now().await;
                continue;
            };
            let slot = wide.keys[position].0;
            let first = wide.keys.partition_point(|(it, _)| *it < slot);
            self.release_slots(wide.id, wide.keys[first..end].iter().map(|(slot, _)| *slot));
            if first > start {
                progressed_at = clock.now();
            }
            (start, count) = (first, RETRY_KEYS);
            let (pause, timeout, why) = match refusal {
                Refusal::Error(error) => return Err(error),
                Refusal::NotPrimary(_) => {
                    self.await_failover(slot).await;
                    let why = format!("slot {slot} has no primary at the moment");
                    (UNAVAILABLE_PAUSE, self.context.options.op_timeout, why)
                }
                Refusal::Taken | Refusal::Turn | Refusal::Exists => {
                    (TAKEN_PAUSE, self.transactions.transaction_timeout(), LOCKED.to_owned())
                }
            };
            if clock.now().saturating_since(progressed_at) >= timeout {
                return Err(errors::try_again(&why));
            }
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Reserves the keys at these positions. Returns the first that is refused, and the reason.
    /// `admitted` has the nodes that have made space for all their keys.
    async fn reserve_round(
        &self,
        wide: &WideKeys<'_>,
        positions: std::ops::Range<usize>,
        admitted: &mut Vec<NodeId>,
    ) -> Option<(usize, Refusal)> {
        let view = self.context.view();
        let mut refused = None;
        let mut shares: Vec<(NodeId, Vec<usize>, Vec<u8>)> = Vec::new();
        for position in positions {
            let (slot, name) = wide.keys[position];
            let Some(node) = self.answering_primary(&view, slot) else {
                refused = Some((position, Refusal::NotPrimary(None)));
                break;
            };
            if shares.iter().all(|(known, ..)| *known != node) {
                shares.push((node, Vec::new(), Vec::new()));
            }
            let (_, own, wanted) = shares.iter_mut().find(|(known, ..)| *known == node)?;
            own.push(position);
            WantedKey { slot, ..wide.wanted }.put(name, wanted);
        }
        let send = |(node, _, wanted): &(NodeId, Vec<usize>, Vec<u8>)| {
            let mut leg =
                Leg { reserve: Raw(wanted), ..Leg::empty(LegKind::Ordered, Some(wide.id)) };
            if wide.bytes > 0 && !admitted.contains(node) {
                let is_own =
                    |(slot, _): &&(Slot, _)| self.answering_primary(&view, *slot) == Some(*node);
                leg.bytes = (wide.keys.iter().filter(is_own).count() * wide.bytes) as u64;
                admitted.push(*node);
            }
            self.send_keys(*node, leg)
        };
        let mut legs: Vec<SentLeg> = shares.iter().map(send).collect();
        for (leg, (node, own, _)) in legs.iter_mut().zip(&shares) {
            leg.answered(self).await;
            if let Some((index, refusal)) = Self::read_keys(leg)
                && let Some(&position) = own.get(index)
                && refused.as_ref().is_none_or(|(first, _)| position < *first)
            {
                if let Refusal::NotPrimary(hint) = refusal {
                    self.note_other_primary(wide.keys[position].0, *node, hint);
                }
                refused = Some((position, refusal));
            }
        }
        refused
    }
}
