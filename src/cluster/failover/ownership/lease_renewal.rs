//! Renews this node's lease from a quorum while reads need it. `roles::quorum_lease` has the rules.
//!
//! A renewal asks as few voters as it can, and the others only if those refuse or are slow.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::types::NodeId;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::Stop;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::Reconciler;
use crate::limits::QUORUM_LEASE;

/// The interval between renewals. A lease outlasts the loss of one.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(125);
/// The renewals that follow the last read, so that occasional reads do not wait.
const IDLE_RENEWALS: u32 = 16;
/// The time without an answer after which a renewal asks all voters.
const SLOW_ANSWER: Duration = Duration::from_millis(40);
/// The pause after a renewal that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Renews the lease until the task group stops.
pub(crate) async fn run(reconciler: Arc<Reconciler>, mut stop: Stop) {
    let lease = &reconciler.roles.lease;
    let renewals = async {
        let mut granters = Vec::new();
        let mut renewals_left = 0;
        loop {
            if lease.take_use() || lease.is_awaited() {
                renewals_left = IDLE_RENEWALS;
            } else if renewals_left == 0 {
                lease.wanted.notified().await;
                continue;
            }
            renewals_left -= 1;
            let began = reconciler.context.clock.now();
            if !reconciler.renew_lease(&mut granters).await {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            let took = reconciler.context.clock.now().saturating_since(began);
            let awaited = async {
                while !lease.is_awaited() {
                    lease.wanted.notified().await;
                }
            };
            within(RENEWAL_INTERVAL.saturating_sub(took), awaited).await;
        }
    };
    stop.until(renewals).await;
}

impl Reconciler {
    /// Asks the voters for a lease, those in `granters` first. Returns whether a quorum has granted
    /// it, and leaves those that have in `granters`.
    async fn renew_lease(&self, granters: &mut Vec<NodeId>) -> bool {
        let clock = &self.context.clock;
        let renewal = self.roles.lease.begin_renewal(clock.roughly());
        // The lock keeps this node from naming a roster whose strikes it has not applied.
        let view = {
            let _applied = self.roles.lock_view();
            self.context.view()
        };
        let roster = &view.roster;
        let mut voters: Vec<NodeId> = roster.voter_ids().filter(|it| *it != view.me).collect();
        // Each node begins with its successors, which spreads the requests.
        voters.sort_by_key(|it| (!granters.contains(it), *it < view.me, *it));
        granters.clear();
        granters.extend(self.roles.grant_lease(view.me, roster.id).then_some(view.me));
        let mut asked = granters.clone();
        let mut voters = voters.into_iter();
        let mut answers = FuturesUnordered::new();
        let request = Request::QuorumLease(roster.id).encode();
        let mut asks_all = false;
        while !roster.is_quorum(|it| granters.contains(&it)) && !roster.voters.is_empty() {
            while (asks_all || !roster.is_quorum(|it| asked.contains(&it)))
                && let Some(voter) = voters.next()
            {
                asked.push(voter);
                let call = self.calls.peers.call(voter, request.clone(), QUORUM_LEASE);
                answers.push(async move { (voter, call.await) });
            }
            // A busy voter keeps its call open, while one that has refused may grant the next.
            let timeout = if asks_all { QUORUM_LEASE * 2 } else { SLOW_ANSWER };
            match within(timeout, answers.next()).await {
                Some(Some((voter, Ok(answer))))
                    if Response::decode(&answer) == Some(Response::Present(true)) =>
                {
                    granters.push(voter);
                }
                Some(None) | None if asks_all => return false,
                _ => asks_all = true,
            }
        }
        self.roles.lease.end_renewal(renewal, clock.roughly());
        true
    }
}
