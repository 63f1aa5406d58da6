//! A script at the primary of its keys: it runs on a draft, which becomes a transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::SemaphorePermit;

use crate::clock::within;
use crate::cluster::commands::call::{error_reply, proto_of};
use crate::cluster::commands::execute::{Executed, Operation, ReplyTo};
use crate::cluster::{Cache, CommandCall, Shared, Started};
use crate::command::transaction::Step;
use crate::command::{Id, table};
use crate::limits::{REPLY_ROOM_MIN, SCRIPTS_WAITING_MAX, SLOT_REPLY_MAX};
use crate::resp::{Encoder, errors};
use crate::tasks;
use crate::types::{Instant, Slot, WallMillis};
use crate::wire::message::{Request, Run};
use crate::wire::raw::Args;

use super::draft::{Draft, Draws, Message};
use super::{
    BRIEF_MEMORY, Counted, Drafted, Limits, OTHERS_RUN, OTHERS_WRITE, Outcome, Pace, TRIES_MAX,
    steps,
};

impl Cache {
    /// Runs a script for whose slot this node is the primary, if that takes a moment.
    pub(in crate::cluster) fn run_script(
        &self,
        operation: Operation<'_, '_>,
        ReplyTo { out, .. }: ReplyTo<'_>,
    ) -> Executed {
        let Operation { row, run, now, .. } = operation;
        let elsewhere = {
            let shard = self.shared.store.lock(run.slot);
            self.shared.elsewhere(shard.header(run.slot), row, run)
        };
        if let Some(elsewhere) = elsewhere {
            return elsewhere;
        }
        let Ok(turn) = self.shared.scripts.group(run.slot).try_acquire() else {
            return Executed::Long;
        };
        for _ in 0..TRIES_MAX {
            let drafted = self.shared.draft((run, Some(run.slot)), now, Pace::Brief);
            if let Some(executed) = self.conclude(run, drafted, &turn, out) {
                return executed;
            }
        }
        Executed::Long
    }

    /// Runs a script that takes longer, or has to wait for others; `is_patient` if that may last.
    pub(in crate::cluster) async fn run_script_patiently(
        &self,
        request: Bytes,
        is_patient: bool,
    ) -> (Executed, Vec<u8>) {
        let scripts = &self.shared.scripts;
        if scripts.waiting.load(Ordering::Relaxed) >= SCRIPTS_WAITING_MAX {
            return (Executed::Crowded, Vec::new());
        }
        let _waits = Counted::on(&scripts.waiting);
        let Some((slot, proto)) = run_in(&request).map(|run| (run.slot, proto_of(&run))) else {
            return (Executed::NotPrimary(None), Vec::new());
        };
        // Who asked waits no longer than that.
        let patience =
            if is_patient { scripts.time_limit } else { self.shared.options.call_timeout / 4 };
        let turns = async {
            // One that takes long keeps others from its keys only while it runs.
            let thread = if is_patient { scripts.turn.acquire().await.ok() } else { None };
            scripts.group(slot).acquire().await.map(|turn| (thread, turn))
        };
        let Some(Ok((_thread, turn))) = within(patience, turns).await else {
            let why = error_reply(proto, &errors::try_again(OTHERS_RUN)).to_vec();
            return if is_patient { (Executed::Done, why) } else { (Executed::Long, Vec::new()) };
        };
        let until = self.shared.clock.now() + patience;
        for _ in 0..TRIES_MAX {
            let Some(run) = run_in(&request) else { break };
            let now = self.shared.clock.wall();
            let mut drafted = self.shared.draft((&run, Some(slot)), now, Pace::Brief);
            if is_patient && matches!(drafted, Drafted::Long) {
                drafted = self.draft_long(&request, Some(slot), until).await;
            }
            let mut out = Vec::new();
            if let Some(executed) = self.conclude(&run, drafted, &turn, &mut out) {
                return (executed, out);
            }
        }
        (Executed::Done, error_reply(proto, &errors::try_again(OTHERS_WRITE)).to_vec())
    }

    /// Drafts on the thread of scripts, for a slot or for none.
    pub(super) async fn draft_long(
        &self,
        request: &Bytes,
        slot: Option<Slot>,
        until: Instant,
    ) -> Drafted {
        let (there, request) = (Arc::clone(&self.shared), request.clone());
        let long = async move {
            let scripts = &there.scripts;
            let _runs = Counted::on(&scripts.running);
            let pace = Pace::Long(Limits { kills: scripts.kills.load(Ordering::Relaxed), until });
            let Some(run) = run_in(&request) else { return Drafted::Elsewhere };
            there.draft((&run, slot), there.clock.wall(), pace)
        };
        self.shared.scripts.thread.run("script", long).await.unwrap_or(Drafted::Elsewhere)
    }

    /// How long the answer to a script may take: it may wait for others as long as it may run.
    pub(in crate::cluster) fn longest_script(&self) -> Duration {
        2 * self.shared.scripts.time_limit + self.shared.options.op_timeout
    }

    /// Makes last what a script wrote, if it came to its end. `None` if it has to begin anew: what
    /// it read is not there any more.
    fn conclude(
        &self,
        run: &Run<'_>,
        drafted: Drafted,
        _turn: &SemaphorePermit<'_>,
        out: &mut Vec<u8>,
    ) -> Option<Executed> {
        let Outcome { now, reply, steps, messages } = match drafted {
            Drafted::Done(outcome) => outcome,
            Drafted::Stale => return None,
            Drafted::Elsewhere => return Some(Executed::NotPrimary(self.shared.hint(run.slot))),
            Drafted::Touched(_) | Drafted::Long => return Some(Executed::Long),
        };
        if steps.is_empty() {
            out.extend_from_slice(&reply);
            self.publish(messages);
            return Some(Executed::Done);
        }
        let row = Id::Exec.row();
        let args = Args::Own(steps.iter().map(|step| &**step).collect());
        let command = row.id.wire();
        let run = Run { command, resp3: false, room: u64::MAX, args, ..*run };
        let mut replies = Vec::new();
        let operation = Operation { row, run: &run, now, place: None };
        let executed = self.execute_here(operation, (&mut replies).into());
        if !matches!(executed, Executed::Done | Executed::Waiting(_)) {
            return Some(executed);
        }
        if replies == b"*-1\r\n" {
            return None;
        }
        // A command that ran before finds no room now, or the whole transaction does not.
        let replies = Bytes::from(replies);
        let failed = match crate::resp::elements(&replies) {
            Some(replies) => replies.into_iter().find(|reply| reply.starts_with(b"-")),
            None => Some(replies),
        };
        out.extend_from_slice(failed.as_deref().unwrap_or(&reply));
        self.publish(messages);
        Some(executed)
    }

    /// Tells what a script published. It is sent at once, in its order; the answers do not matter.
    pub(super) fn publish(&self, messages: Vec<Message>) {
        for Message { row, args } in messages {
            let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
            let (turns, now) = (&Arc::default(), self.shared.clock.wall());
            let alone = CommandCall::alone(row, &args, turns, now);
            let call = CommandCall { room: 64, ..alone };
            if let Started::Waiting(answers) = self.start_at_all(&call, &mut Vec::new()) {
                tasks::spawn("publish", async move { drop(answers.await) });
            }
        }
    }
}

impl Shared {
    /// Runs a script on a draft of a slot, or of none: then it ends where it touches a key.
    pub(super) fn draft(
        &self,
        (run, slot): (&Run<'_>, Option<Slot>),
        now: WallMillis,
        pace: Pace,
    ) -> Drafted {
        let Some(row) = table::by_wire(run.command) else { return Drafted::Elsewhere };
        let memory = match pace {
            Pace::Brief => BRIEF_MEMORY,
            Pace::Long(_) => self.workspace.limit(),
        };
        let longest = self.options.max_value().saturating_add(REPLY_ROOM_MIN).max(SLOT_REPLY_MAX);
        let room = usize::try_from(run.room).unwrap_or(usize::MAX).min(longest);
        let mut draft = Draft::new(self, (run, slot), Draws { now, pace, memory });
        let mut reply = Vec::new();
        let mut encoder = Encoder::within(&mut reply, proto_of(run), room);
        let ended = steps::run(&mut draft, Step { row, db: run.db, args: &run.args }, &mut encoder);
        let is_too_long = encoder.take_back();
        draft.end(ended, (!is_too_long).then_some(reply))
    }
}

/// The operation that a request asks for.
fn run_in(request: &[u8]) -> Option<Run<'_>> {
    let (Request::Run(run) | Request::RunLong(run)) = Request::decode(request)? else {
        return None;
    };
    Some(run)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{cache_beside, node, put, table};
    use crate::peers::memory::MemoryNetwork;
    use crate::ring::slot_of;
    use crate::store::SlotCopy;
    use crate::types::{Db, Phase, Term, Version};

    fn run<'a>(slot: Slot, args: &[&'a [u8]]) -> Run<'a> {
        Run {
            command: Id::Eval.wire(),
            db: Db::default(),
            resp3: false,
            failover: false,
            term: 0,
            slot,
            room: 1024,
            args: Args::Own(args.iter().copied().collect()),
        }
    }

    /// What is read and written must be one moment to all others.
    #[tokio::test]
    async fn a_script_writes_nothing_once_another_has_changed_what_it_read() {
        let shared = node(table(&[(0, Phase::Active)]));
        let cache = cache_beside(Arc::clone(&shared), &MemoryNetwork::new());
        let slot = slot_of(b"n");
        {
            let mut shard = shared.store.lock(slot);
            let header = shard.header_mut(slot);
            header.copy = SlotCopy::PRIMARY.under(Term { counter: 1, node: 0 });
        }
        let value = || {
            let shard = shared.store.lock(slot);
            let found = shard.look(&shard.place(slot, Db::default(), b"n"));
            found.and_then(|entry| entry.value().map(<[u8]>::to_vec))
        };
        let count = run(slot, &[b"eval", b"return redis.call('incr', KEYS[1])", b"1", b"n"]);
        let turn = shared.scripts.group(slot).acquire().await.expect("nobody else runs");
        let draft = || match shared.draft((&count, Some(slot)), shared.clock.wall(), Pace::Brief) {
            Drafted::Done(outcome) => outcome,
            _ => panic!("it takes a moment"),
        };
        let outcome = draft();
        let reply = outcome.reply.as_slice();
        assert_eq!((reply, value()), (&b":1\r\n"[..], None), "nothing lasts yet");
        put(&shared, slot, b"\0n", Version { term: 1, clock: 9, origin: 0 });
        let make_last = |outcome| {
            let mut out = Vec::new();
            let executed = cache.conclude(&count, Drafted::Done(outcome), &turn, &mut out);
            (executed.is_some(), out)
        };
        assert_eq!(make_last(outcome), (false, Vec::new()));
        assert_eq!(value().as_deref(), Some(&b"value"[..]), "the other's write stays");
        assert!(
            draft().reply.starts_with(b"-ERR value is not an integer"),
            "it sees the new value"
        );
        shared.store.lock(slot).remove(slot, b"\0n", Version::MAX);
        assert_eq!(make_last(draft()), (true, b":1\r\n".to_vec()));
        assert_eq!(value().as_deref(), Some(&b"1"[..]));
    }
}
