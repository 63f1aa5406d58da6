//! The last step of a flush: each node with a snapshot collects the new floors of all slots, and
//! stores them in its flush log (`roles::flush_log`).
//!
//! The coordinator waits for all those nodes, but succeeds if one has written its log. After a
//! power cut, that one tells the others. So one failing disk does not make every flush fail.

use std::time::Duration;

use chickadee_base::resp::errors;
use chickadee_base::types::{Db, NodeId, SlotSet};
use chickadee_peer::wire::message::{FlushLogged, Request, Response};

use super::KeyspaceCommands;
use crate::failover::roles::flush_log::floors_in;

impl KeyspaceCommands {
    /// Has all nodes log a flush. The error is the text of the reply.
    pub(super) async fn log_flush_everywhere(
        &self,
        db: Option<Db>,
        slots: &SlotSet,
    ) -> Result<(), String> {
        let deadline = self.context.clock.now() + self.context.options.op_timeout;
        loop {
            let mut answers = self.ask_to_log_flush(db, slots).await;
            answers.retain(|(_, answer)| *answer != FlushLogged::Unneeded);
            let has = |state| answers.iter().any(|(_, answer)| *answer == state);
            if answers.is_empty() || has(FlushLogged::Written) {
                return Ok(());
            }
            if !has(FlushLogged::Pending) || self.context.clock.now() >= deadline {
                return Err(self.unlogged_flush(&answers));
            }
        }
    }

    /// Returns the answers of this node, and of the peers that give one.
    async fn ask_to_log_flush(
        &self,
        db: Option<Db>,
        slots: &SlotSet,
    ) -> Vec<(NodeId, FlushLogged)> {
        let view = self.context.view();
        let timeout = self.context.options.op_timeout;
        let request = Request::LogFlush { db, slots: slots.clone() }.encode();
        let answering = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let calls = self.calls.call_each(answering, &request, timeout);
        let mut answers = vec![(view.me, self.log_flush(db, slots, timeout).await)];
        for (node, call) in calls {
            let answer = call.await;
            self.roles.note_answer(node, &answer);
            if let Ok(Some(Response::FlushLogged(state))) = answer.as_deref().map(Response::decode)
            {
                answers.push((node, state));
            }
        }
        answers
    }

    /// Counts a flush that no disk has, and returns its error.
    fn unlogged_flush(&self, answers: &[(NodeId, FlushLogged)]) -> String {
        let cause = |(node, answer): &(NodeId, FlushLogged)| match answer {
            FlushLogged::Failed(cause) => format!("{}: {cause}", self.context.name(*node)),
            FlushLogged::Pending | FlushLogged::Unneeded | FlushLogged::Written => {
                format!("{}: its disk has stalled", self.context.name(*node))
            }
        };
        let causes = answers.iter().map(cause).collect::<Vec<_>>().join("; ");
        self.context.metrics.cluster.outcome_unknown.increment(1);
        errors::outcome_unknown(&format!(
            "the keys are flushed, but a crash could bring them back from a snapshot ({causes})"
        ))
    }

    /// Logs a flush on this node, if it has a snapshot. Returns well within `timeout`.
    pub(crate) async fn log_flush(
        &self,
        db: Option<Db>,
        slots: &SlotSet,
        timeout: Duration,
    ) -> FlushLogged {
        let log = &self.roles.flush_log;
        if !log.is_needed() {
            return FlushLogged::Unneeded;
        }
        let deadline = self.context.clock.now() + timeout / 4 * 3;
        let view = self.context.view();
        let request = Request::Floors { db, slots: slots.clone() }.encode();
        let answering = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let calls = self.calls.call_each(answering, &request, timeout / 2);
        let mut floors = floors_in(&self.context.store, slots, |it| db == Some(it));
        // The floors of a peer that does not answer come from the other copies of its slots.
        for (_, call) in calls {
            let answer = call.await;
            if let Ok(Some(Response::Floors(theirs))) = answer.as_deref().map(Response::decode) {
                floors.extend(theirs);
            }
        }
        log.add(&floors);
        log.written(deadline.saturating_since(self.context.clock.now())).await
    }
}
