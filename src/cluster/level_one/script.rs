//! Scripts at cluster level 1 that access keys of several slots, or the whole keyspace with
//! commands such as `KEYS` or `SCAN`.
//!
//! Their data is on several nodes, so, unlike other scripts, they cannot run atomically at one
//! slot. Each command runs as if the client had sent it, and other clients may write in between.
//! However, the keys that a script has read before its first write must be unchanged at that write,
//! or the script restarts. That comparison is atomic with the write only for the keys in the
//! written slot, and only if the write has a single slot. All other keys are compared just before
//! the write. A script that is stopped keeps its earlier writes.
//!
//! A script does not hold its thread while a command is in flight. Instead it is *replayed* after
//! each reply: it runs again from its start, and its earlier commands get their recorded replies.
//! After many commands, replaying costs more than waiting, so the script then does hold its thread:
//! it waits briefly for each reply, for a bounded time slice in total.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::SemaphorePermit;

use crate::cluster::call::outcome::finish;
use crate::cluster::call::owned_call::OwnedCall;
use crate::cluster::call::{CommandCall, ReplyOptions, args_len, error_reply};
use crate::cluster::coordinator::watch::{WatchedKey, watches};
use crate::cluster::program::runner::{answer_plainly, selected};
use crate::cluster::program::scripts::{
    self, CounterGuard, EvalArgs, NODE_STOPPING, SCRIPTS_BUSY, ScriptLimits, Scripts, is_read_only,
};
use crate::command::table::parse::keys;
use crate::command::{
    CommandSpec, Flags, Id, OwnedCommand, Runs, WatchedState, table, transaction,
};
use crate::peer::wire::legacy::outcome_of;
use crate::peer::wire::operation::{NO_CONTEXT, OperationOutcome};
use crate::resp::{Encoder, Proto, elements, errors, is_null};
use crate::ring::slot_of;
use crate::runtime::clock::within;
use crate::script::{self, Call, Commands, Stop};
use crate::types::{Db, Instant, Slot};

use super::{LevelOne, StartFn};

/// The error for a script that had too many conflicts.
const TOO_MANY_CONFLICTS: &str = "others kept changing what the script had read";
/// The maximum number of restarts after conflicts.
const TRIES_MAX: usize = 16;
/// The number of commands after which a script waits for replies instead of being replayed.
const REPLAYED_COMMANDS_MAX: usize = 32;
/// How long a script waits for one reply. A reply that takes longer is used in the next replay.
const REPLY_TIMEOUT: Duration = Duration::from_millis(20);
/// How long a script may keep waiting for replies before it releases the thread.
const TIME_SLICE: Duration = Duration::from_millis(100);

/// Returns the error for a stopped script, whose earlier writes remain stored.
const fn stop_error(stop: Stop) -> &'static str {
    match stop {
        Stop::Time => {
            "ERR the script took longer than `script.time_limit` and was stopped; what it wrote before \
             is stored"
        }
        Stop::Memory => {
            "ERR the script took too much memory and was stopped; what it wrote before is stored"
        }
        Stop::Killed | Stop::Restart => scripts::stop_error(stop),
    }
}

/// A command that the script has issued, and its reply.
struct ScriptStep {
    command: OwnedCommand,
    proto: Proto,
    reply: Bytes,
}

/// The state of one replay of a script.
struct Replayer<'s> {
    level_one: &'s LevelOne,
    steps: &'s [ScriptStep],
    next: usize,
    db: Db,
    channel: StepChannel,
    /// The time at which this run first considered waiting for a reply.
    since: Option<Instant>,
    /// Whether a requested reply has not arrived. The rest of this run is then discarded.
    is_reply_pending: bool,
    limits: ScriptLimits,
    work: usize,
    /// The memory that the script's commands may still use, in bytes. The arguments and reply of
    /// each command reduce it. The script is stopped if a command's arguments exceed it.
    left: usize,
}

/// The channel on which a script sends commands and receives their replies, one at a time.
struct StepChannel {
    steps: tokio::sync::mpsc::Sender<ScriptStep>,
    replies: mpsc::Receiver<Bytes>,
}

/// Returns whether a script's source names a command over the whole keyspace.
fn may_scan_keyspace(text: &[u8]) -> bool {
    let is_quote = |byte: &u8| matches!(byte, b'\'' | b'"');
    let names = || table::ROWS.iter().filter(|row| row.runs == Runs::Keyspace).map(|row| row.name);
    let mut quoted = text.split(is_quote);
    quoted.any(|word| names().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
}

/// Waits until a script may run, and returns `None` if that takes longer than the time limit of
/// scripts. Concurrency is limited, because many concurrent scripts over all keys would not finish
/// in time.
async fn wait_for_permit<'s>(
    scripts: &'s Scripts,
    call: &OwnedCall,
) -> Option<SemaphorePermit<'s>> {
    let [of_all, of_slots] = &scripts.wide;
    let is_of_all = call.command.args.get(1).is_some_and(|text| may_scan_keyspace(text));
    let permits = if is_of_all { of_all } else { of_slots };
    within(scripts.time_limit(), permits.acquire()).await?.ok()
}

impl LevelOne {
    /// Runs a script command by command.
    pub(in crate::cluster) async fn run_by_command(
        self: &Arc<Self>,
        owned: OwnedCall,
        start: StartFn,
    ) -> Bytes {
        let owned = Arc::new(owned);
        let mut steps = Vec::new();
        let Some(_permit) = wait_for_permit(&self.programs.scripts, &owned).await else {
            return error_reply(owned.proto, SCRIPTS_BUSY);
        };
        let limits = self.programs.script_limits();
        let _runs = CounterGuard::on(&self.programs.scripts.running);
        let seed = self.programs.scripts.next_seed();
        let mut left = self.context.transient_memory.limit();
        let mut looked = ReadSet::default();
        let mut tries = 0;
        loop {
            let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
            let (answers, replies) = mpsc::sync_channel(1);
            let there = Arc::clone(self);
            let script = Arc::clone(&owned);
            let run = self.programs.scripts.thread.run("script", async move {
                let line = StepChannel { steps: sender, replies };
                (
                    there.replay_script(
                        &script,
                        Replay { steps: &steps, channel: line },
                        limits,
                        left,
                        seed,
                    ),
                    steps,
                )
            });
            let serve = async {
                let answers = answers;
                let mut new = Vec::new();
                while let Some(mut step) = receiver.recv().await {
                    step.reply = self.run_step(&owned, &start, &step, &mut looked, left).await?;
                    let _it_may_have_stopped_waiting = answers.try_send(step.reply.clone());
                    left = left.saturating_sub(step.bytes());
                    new.push(step);
                }
                Some(new)
            };
            steps = match tokio::join!(biased; run, serve) {
                (None, _) => return error_reply(owned.proto, &errors::try_again(NODE_STOPPING)),
                (Some((Some(reply), _)), _) => return reply,
                (Some((None, mut known)), Some(new)) => {
                    known.extend(new);
                    known
                }
                (Some(_), None) if tries >= TRIES_MAX => {
                    return error_reply(owned.proto, &errors::try_again(TOO_MANY_CONFLICTS));
                }
                (Some(_), None) => {
                    (tries, looked, left) =
                        (tries + 1, ReadSet::default(), self.context.transient_memory.limit());
                    Vec::new()
                }
            };
        }
    }
}

impl ScriptStep {
    /// Returns the size of the arguments and the reply, in bytes.
    fn bytes(&self) -> usize {
        self.command.args.iter().chain([&self.reply]).map(Bytes::len).sum()
    }
}

/// The keys that a script has read before its first write, by slot.
#[derive(Default)]
struct ReadSet {
    by_slot: BTreeMap<Slot, Vec<WatchedKey>>,
    has_written: bool,
}

impl LevelOne {
    /// Runs a command of a script. Returns `None` if a key that the script read before its first
    /// write has changed. In that case nothing was written.
    async fn run_step(
        &self,
        script: &OwnedCall,
        start: &StartFn,
        step: &ScriptStep,
        looked: &mut ReadSet,
        room: usize,
    ) -> Option<Bytes> {
        let OwnedCommand { row, db, .. } = step.command;
        let names: Vec<Bytes> = {
            let args = step.command.borrowed_args();
            keys(row, &args).map(Bytes::copy_from_slice).collect()
        };
        let mut slots = names.iter().map(|name| slot_of(name));
        let slot = slots.next().filter(|slot| slots.all(|other| other == *slot));
        let is_at_slots = matches!(row.runs, Runs::Slot | Runs::FanOut(_));
        let slot = slot.filter(|_| is_at_slots && !looked.has_written);
        let options = ReplyOptions { proto: step.proto, port: script.port, reply_limit: room };
        let mut args = transaction::begin();
        if row.is_write() && !looked.has_written {
            for (other, watched) in &looked.by_slot {
                if Some(*other) == slot {
                    args = watches(watched);
                } else {
                    // If the comparison cannot be made, the keys count as changed.
                    let args = watches(watched);
                    let coordinator = &self.coordinator;
                    let check = coordinator.run_at(Id::Exec, *other, Db::default(), &args, options);
                    elements(&check.await)?;
                }
            }
        }
        let Some(slot) = slot else {
            looked.has_written |= row.is_write();
            if is_at_slots && !looked.has_written {
                // Watch the keys before reading them, so that a change in between restarts the
                // script.
                let seen = self.coordinator.watch(script.port, db, step.proto, names);
                for key in within(self.programs.scripts.time_limit(), seen).await?.ok()? {
                    looked.by_slot.entry(slot_of(&key.key)).or_default().push(key);
                }
            }
            return Some(self.run_anywhere(script, start, step, room).await);
        };
        transaction::put(&mut args, row, db, step.command.args.iter().cloned());
        for name in names.iter().filter(|_| !row.is_write()) {
            transaction::put_watch(&mut args, db, name.clone(), None);
        }
        let reply = self.coordinator.run_at(Id::Exec, slot, Db::default(), &args, options).await;
        if is_null(&reply) {
            return None;
        }
        looked.has_written = outcome_of(&reply) == OperationOutcome::Unknown;
        let Some(replies) = elements(&reply) else { return Some(reply) };
        let (reply, seen) = replies.split_first()?;
        looked.has_written = row.is_write() && !reply.starts_with(b"-");
        let watched = looked.by_slot.entry(slot).or_default();
        for (key, seen) in names.into_iter().zip(seen) {
            let Some(seen) = WatchedState::from_reply(seen) else { continue };
            match watched.iter().find(|known| known.db == db && known.key == key) {
                // Two watches of a missing key differ if the level has risen meanwhile.
                Some(known) if known.seen != seen && (known.seen.is_live || seen.is_live) => {
                    return None;
                }
                Some(_) => {}
                None => watched.push(WatchedKey { db, key, seen }),
            }
        }
        Some(reply.clone())
    }

    /// Runs a script's command as an ordinary client command, without comparing watched keys. This
    /// is used for a command on several slots, all keys or none, and for every command after the
    /// script's first write.
    async fn run_anywhere(
        &self,
        script: &OwnedCall,
        start: &StartFn,
        step: &ScriptStep,
        room: usize,
    ) -> Bytes {
        let args = step.command.borrowed_args();
        let mut out = Vec::new();
        if !matches!(
            step.command.row.runs,
            Runs::Slot | Runs::FanOut(_) | Runs::Keyspace | Runs::Nodes
        ) {
            let mut reply = Encoder::new(&mut out, step.proto);
            answer_plainly(&self.programs, step.command.row, &args, &mut reply);
            return out.into();
        }
        let now = self.context.clock.wall();
        // The script's reads are watched, so only primaries may answer them.
        script.order.set_watching(true);
        let alone = CommandCall::standalone(step.command.row, &args, &script.order, now);
        let call = CommandCall {
            db: step.command.db,
            proto: step.proto,
            port: script.port,
            reply_limit: room,
            ..alone
        };
        let started = start(&call, &NO_CONTEXT, &mut out);
        if step.command.row.flags.has(Flags::BLOCKING) {
            // A script never waits for data: the command makes one attempt, and then times out.
            script.order.unblock();
        }
        finish(&self.context, started, out, step.proto).await
    }
}

/// The inputs with which a script runs again.
struct Replay<'s> {
    /// The commands that it has run so far.
    steps: &'s [ScriptStep],
    /// The channel for its further commands.
    channel: StepChannel,
}

impl LevelOne {
    /// Replays a script and returns its reply. Returns `None` if the script issued a new command
    /// and did not get the reply in this run, because it did not wait or the wait failed.
    fn replay_script(
        &self,
        script: &OwnedCall,
        replay: Replay<'_>,
        limits: ScriptLimits,
        left: usize,
        random_seed: u64,
    ) -> Option<Bytes> {
        let Replay { steps, channel: line } = replay;
        let args = script.command.borrowed_args();
        let (Ok(EvalArgs { keys, arguments }), Some(text)) = (EvalArgs::of(&args), args.get(1))
        else {
            return Some(error_reply(script.proto, errors::SYNTAX));
        };
        let is_read_only = is_read_only(script.command.row);
        let memory = self.context.transient_memory.limit();
        let rights = script.context.rights_of(0);
        let call = Call {
            text,
            function: None,
            keys,
            arguments,
            is_read_only,
            rights,
            memory,
            random_seed,
        };
        let mut again = Replayer {
            level_one: self,
            steps,
            next: 0,
            db: script.command.db,
            channel: line,
            since: None,
            is_reply_pending: false,
            limits,
            work: 0,
            left,
        };
        let mut out = Vec::new();
        let mut reply = Encoder::within(&mut out, script.proto, script.reply_limit);
        let ended = script::run(&call, &mut again, &mut reply);
        let is_too_long = reply.take_back();
        match ended {
            _ if again.is_reply_pending => None,
            Ok(()) if is_too_long => Some(error_reply(script.proto, errors::REPLY_TOO_LONG)),
            Ok(()) => Some(out.into()),
            Err(stop) => Some(error_reply(script.proto, stop_error(stop))),
        }
    }
}

impl Replayer<'_> {
    /// Returns whether to wait for the reply to the next command. Waiting is allowed only if
    /// scripts have a thread of their own, which they lack in a simulation: blocking a shared
    /// thread would keep the reply from arriving.
    fn should_wait(&mut self) -> bool {
        let now = self.level_one.context.clock.now();
        self.next > REPLAYED_COMMANDS_MAX
            && self.level_one.programs.scripts.has_own_thread()
            && now.saturating_since(*self.since.get_or_insert(now)) < TIME_SLICE
    }
}

impl Commands for Replayer<'_> {
    fn clock(&self) -> Duration {
        self.level_one.context.clock.now().saturating_since(Instant::default())
    }

    fn charge_work(&mut self, work: usize) -> Result<(), Stop> {
        self.work = self.work.saturating_add(work);
        self.level_one.programs.check_script_limits(self.work, self.limits)
    }

    fn run(
        &mut self,
        row: &'static CommandSpec,
        args: &[&[u8]],
        reply: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        self.next += 1;
        if let Some(step) = self.steps.get(self.next - 1) {
            let is_same = step.command.args.iter().map(|arg| &**arg).eq(args.iter().copied());
            if is_same {
                self.db = selected(row, args).unwrap_or(self.db);
                reply.encoded(&step.reply);
            } else {
                reply.error("ERR the script does not do the same when it runs once more");
            }
            return Ok(());
        }
        if args_len(args) > self.left {
            return Err(Stop::Memory);
        }
        self.charge_work(0)?;
        if std::mem::replace(&mut self.is_reply_pending, true) {
            return Err(Stop::Restart);
        }
        let command = OwnedCommand::copy(row, self.db, args);
        let step = ScriptStep { command, proto: reply.proto(), reply: Bytes::new() };
        // The receiver is dropped if the client has disconnected.
        self.channel.steps.try_send(step).map_err(|_| Stop::Restart)?;
        let received =
            self.should_wait().then(|| self.channel.replies.recv_timeout(REPLY_TIMEOUT).ok());
        let received = received.flatten().ok_or(Stop::Restart)?;
        self.is_reply_pending = false;
        self.left = self.left.saturating_sub(args_len(args) + received.len());
        self.db = selected(row, args).unwrap_or(self.db);
        reply.encoded(&received);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{cache_beside, node, table};
    use crate::command::table::parse::resolve;
    use crate::peer::memory::MemoryNetwork;
    use crate::store::SlotCopy;
    use crate::types::Phase;

    /// Runs a script that writes keys of two slots and then calls `command`.
    async fn reply_after_writes(command: &str) -> Option<Bytes> {
        let cache = cache_beside(node(table(&[(0, Phase::Active)])), &MemoryNetwork::new());
        for slot in Slot::all() {
            cache.shared.context.store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY;
        }
        let writes = "redis.call('set', 'a', 1) redis.call('rpush', 'full', 'x')";
        let text = format!("{writes} return redis.call({command})");
        let args = [b"eval", text.as_bytes(), b"0"];
        let order = Arc::default();
        let now = cache.shared.context.clock.wall();
        let call = CommandCall::standalone(resolve(&args).unwrap(), &args, &order, now);
        let script = cache.services.level_one.run_by_command(
            OwnedCall::of(&call, &NO_CONTEXT),
            cache.services.dispatcher.start_fn(),
        );
        within(Duration::from_mins(1), script).await
    }

    #[tokio::test(start_paused = true)]
    async fn blocking_commands_return_at_once() {
        for command in [
            "'blmpop', 0, 1, 'empty', 'left'",
            "'blpop', 'empty', 'absent', 0",
            "'xread', 'block', 0, 'streams', 'empty', '$'",
        ] {
            assert_eq!(reply_after_writes(command).await.unwrap(), "$-1\r\n", "{command}");
        }
        let popped = reply_after_writes("'blpop', 'empty', 'full', 0").await;
        assert_eq!(popped.unwrap(), "*2\r\n$4\r\nfull\r\n$1\r\nx\r\n");
    }
}
