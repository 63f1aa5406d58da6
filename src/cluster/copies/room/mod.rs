//! Decides whether the other nodes have *room* for the copies of an absent member.
//!
//! A member that leaves the ring has its copies replaced. If those do not fit, their receivers
//! evict keys, and so give up last copies to make second ones. Such a member therefore keeps its
//! place for a while. Each node judges that by itself, and the first removal applies to all.
//!
//! - This file: the *survey*, which asks all nodes for the sizes of their copies.
//! - `forecast`: the memory that each node would need without some members.
//! - `wait`: the absent members that need not keep their places.

pub(crate) mod forecast;
#[cfg(test)]
mod tests;
pub(crate) mod wait;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::NodeId;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::sizes::{CopySize, CopySizes};
use chickadee_system::config::AcksShortfall;
use forecast::Survey;

use crate::context::NodeContext;
use crate::failover::roles::Roles;
use crate::peers::links::Links;
use crate::peers::peer_calls::PeerCalls;

/// How long a survey waits for a peer.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// Collects the sizes of all copies.
pub(crate) struct RoomSurveyor {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) links: Arc<Links>,
    pub(crate) roles: Arc<Roles>,
    pub(crate) calls: Arc<PeerCalls>,
}

impl RoomSurveyor {
    /// Asks every member that is not gone. The sizes of one that does not answer are estimated.
    pub(crate) async fn survey(&self) -> Survey {
        let view = self.context.view();
        let answering = view.peers().filter(|node| self.links.is_answering(&view, *node));
        let calls = self.calls.call_each(answering, &Request::CopySizes.encode(), SURVEY_TIMEOUT);
        let mut nodes = BTreeMap::from([(view.me, self.own_sizes())]);
        for (node, call) in calls {
            let answer = call.await;
            if let Ok(Some(Response::CopySizes(sizes))) = answer.as_deref().map(Response::decode) {
                nodes.insert(node, sizes);
            }
        }
        let silent = view.peers().filter(|node| !nodes.contains_key(node));
        let estimates: Vec<_> = silent.filter_map(|it| Some((it, self.estimate(it)?))).collect();
        nodes.extend(estimates);
        let limit = |node| Some((node, self.roles.stats.limit_bytes(node)?));
        let options = &self.context.options;
        let copies_needed = match options.acks_shortfall {
            AcksShortfall::Accept => 1,
            AcksShortfall::Error => options.acks.needed(view.table.facts.replicas),
        };
        Survey {
            nodes,
            last_limits: view
                .table
                .members
                .iter()
                .filter_map(|it| limit(it.identity.node))
                .collect(),
            copies_needed: copies_needed.into(),
            has_quorum: !self.roles.lacks_quorum(),
            view,
        }
    }

    /// Returns the sizes of this node's copies.
    pub(crate) fn own_sizes(&self) -> CopySizes {
        let store = &self.context.store;
        let totals = store.totals(self.context.wall());
        let table_bytes_per_key = totals.memory.tables / totals.keys.max(1);
        let mut copies = Vec::new();
        store.each_header(|slot, header| {
            if let keys @ 1.. = u64::from(header.keys()) {
                let bytes = header.bytes() as u64 + keys * table_bytes_per_key;
                copies.push((slot, CopySize { bytes, keys }));
            }
        });
        CopySizes { limit: totals.limit_bytes, in_sync: self.roles.own_report().in_sync, copies }
    }

    /// Spreads the memory that a peer has last reported evenly over its copies.
    fn estimate(&self, node: NodeId) -> Option<CopySizes> {
        let limit = self.roles.stats.limit_bytes(node)?;
        self.roles.reports().known(node)?;
        let in_sync = self.roles.reports().last_in_sync(node);
        let bytes = self.roles.stats.used_bytes(node) / in_sync.len().max(1) as u64;
        let copies = in_sync.iter().map(|slot| (slot, CopySize { bytes, keys: 0 })).collect();
        Some(CopySizes { limit, in_sync, copies })
    }
}
