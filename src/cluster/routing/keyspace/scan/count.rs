//! Counts the keys of the cluster without naming a slot.
//!
//! Each node counts the keys of its primary slots, and adds up a hash of each such slot. The sum
//! over all nodes shows whether every slot was counted exactly once. During a handover or a
//! failover it may not be, and the coordinator then asks for the slots by name.

use chickadee_base::types::Db;
use chickadee_peer::Answer;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_store::KeyCount;

use crate::routing::call::plan::Port;
use crate::routing::keyspace::KeyspaceCommands;

impl KeyspaceCommands {
    /// Answers a peer's `CountKeys`.
    pub(crate) fn answer_count(&self, db: Db) -> Response<'static> {
        let KeyCount { keys, slots } = self.own_count(db);
        Response::KeyCount { keys, slots }
    }

    pub(super) fn own_count(&self, db: Db) -> KeyCount {
        self.context.store.count_primary_keys(db, self.roles.reports().revision())
    }

    /// Returns the sum of the ring members' counts, if they cover each slot once. On the cluster
    /// port, only this node counts.
    pub(super) async fn add_up_counts(&self, db: Db, port: Port) -> Option<u64> {
        let mut count = self.own_count(db);
        if port == Port::Cluster {
            return Some(count.keys);
        }
        if let Some(total) = count.total() {
            return Some(total);
        }
        for answer in self.ask_ring(&Request::CountKeys(db)).await {
            if let Ok(Some(Response::KeyCount { keys, slots })) =
                answer.as_deref().map(Response::decode)
            {
                count.add(KeyCount { keys, slots });
            }
        }
        count.total()
    }

    /// Sends a request to the other responsive members of the ring, and returns their answers.
    pub(super) async fn ask_ring(&self, request: &Request<'_>) -> Vec<Answer> {
        let view = self.context.view();
        let request = request.encode();
        let timeout = self.context.options.call_timeout;
        let members = view.placement.members().iter().map(|member| member.node);
        let asked =
            members.filter(|node| *node != view.me && self.links.is_answering(&view, *node));
        let calls: Vec<_> = asked
            .map(|node| (node, self.calls.peers.call(node, request.clone(), timeout)))
            .collect();
        let mut answers = Vec::new();
        for (node, call) in calls {
            let answer = call.await;
            self.roles.note_answer(node, &answer);
            answers.push(answer);
        }
        answers
    }
}
