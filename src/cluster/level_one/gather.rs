//! Read-only commands over keys of several slots: fetches the values, and runs the command on them
//! at the coordinator.
//!
//! This makes `SINTER` or `ZUNION` work on any keys on the client port. Each value is consistent in
//! itself, but the values may have been read at different times.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::call::outcome::finish;
use crate::cluster::call::owned_call::OwnedCall;
use crate::cluster::call::{CommandCall, StartResult, error_reply};
use crate::cluster::transient_memory::MEMORY_BUSY;
use crate::command::table::parse::keys;
use crate::command::{self, Id, MemoryKeyspace, OwnedEntries, Runs, transaction};
use crate::limits::FAN_OUT_STEP;
use crate::peer::wire::operation::NO_CONTEXT;
use crate::resp::{Encoder, Proto, Reply, elements, errors};
use crate::ring::slot_of;

use super::LevelOne;

/// The most bytes of values to process on the shard thread that serves the client. Larger inputs
/// are processed on the script thread.
const INLINE_BYTES_MAX: usize = 256 * 1024;

/// A value that is being fetched.
struct PendingFetch {
    key: Bytes,
    started: StartResult,
    out: Vec<u8>,
}

impl LevelOne {
    /// Starts a read-only command whose keys are in several slots. Returns `None` if the command is
    /// a write, has more than `FAN_OUT_STEP` distinct keys, or is a whole transaction.
    pub(in crate::cluster) fn start_gathered(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
    ) -> Option<StartResult> {
        let names: BTreeSet<&[u8]> = keys(call.row, call.args).collect();
        if call.row.runs != Runs::Slot || call.row.is_write() || names.len() > FAN_OUT_STEP {
            return None;
        }
        if let Some(bundles) = call.bundles {
            // The reads must not overtake earlier commands that are still in a bundle.
            self.coordinator.send_open(bundles);
        }
        // All values may arrive before the first is processed, so each gets an equal share of the
        // limit of transient memory.
        let room = self.context.transient_memory.limit() / names.len().max(1);
        let ask = |name: &[u8]| {
            let key = Bytes::copy_from_slice(name);
            let mut args = transaction::begin();
            let words = [Bytes::from_static(b"dump"), key.clone()];
            transaction::put(&mut args, Id::Dump.row(), call.db, words.into_iter());
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            // The read is ordered after the client's earlier commands.
            let one = CommandCall::standalone(Id::Exec.row(), &args, call.order, call.now);
            let one = CommandCall { reply_limit: room, ..one };
            let mut out = Vec::new();
            let started = self.coordinator.route_operation(
                &one,
                &NO_CONTEXT,
                slot_of(name),
                (&mut out).into(),
            );
            PendingFetch { key, started, out }
        };
        let fetches: Vec<PendingFetch> = names.into_iter().map(ask).collect();
        let level_one = Arc::clone(self);
        let owned = OwnedCall::of(call, &NO_CONTEXT);
        Some(StartResult::Waiting(Box::pin(
            async move { level_one.run_gathered(owned, fetches).await },
        )))
    }

    /// Waits for the values, and runs the command on them.
    async fn run_gathered(&self, owned: OwnedCall, fetches: Vec<PendingFetch>) -> Bytes {
        let proto = owned.proto;
        let mut dumps = Vec::new();
        let mut bytes = 0;
        let mut room = self.context.transient_memory.empty_permit();
        for PendingFetch { key, started, out } in fetches {
            let reply = finish(&self.context, started, out, Proto::Resp2).await;
            let Some(dump) = elements(&reply).and_then(|replies| replies.into_iter().next()) else {
                return reply;
            };
            if dump.starts_with(b"-") {
                return dump;
            }
            bytes += dump.len();
            // Reserve twice the size: the value is held both as a dump and in restored form.
            if !room.grow(dump.len() * 2) && bytes > INLINE_BYTES_MAX {
                return error_reply(proto, &errors::try_again(MEMORY_BUSY));
            }
            dumps.push((key, dump));
        }
        let now = self.context.clock.wall();
        let max_value_size = self.context.options.max_value();
        let seed = self.context.store.hash_seed();
        let run = async move {
            let _is_held = room;
            let db = owned.command.db;
            let mut entries = OwnedEntries::new();
            let mut keyspace =
                MemoryKeyspace { entries: &mut entries, db, now, max_value_size, seed };
            for (key, dump) in &dumps {
                if let Ok(Some((Reply::Bulk(dump), _))) = Reply::decode(dump) {
                    let args: [&[u8]; 4] = [b"restore", key, b"0", &dump];
                    let mut out = Vec::new();
                    let mut reply = Encoder::new(&mut out, Proto::Resp2);
                    command::execute(Id::Restore.row(), &args, &mut keyspace, &mut reply);
                    if out.starts_with(b"-") {
                        return out.into();
                    }
                }
            }
            let args = owned.command.borrowed_args();
            let mut out = Vec::new();
            let mut reply = Encoder::within(&mut out, proto, owned.reply_limit);
            command::execute(owned.command.row, &args, &mut keyspace, &mut reply);
            Bytes::from(out)
        };
        if bytes <= INLINE_BYTES_MAX {
            return run.await;
        }
        let done = self.programs.scripts.offload(run).await;
        done.unwrap_or_else(|| error_reply(proto, &errors::try_again("this node is stopping")))
    }
}
