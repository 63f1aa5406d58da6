//! Gives one command in the cluster at a time the *turn* to change the users, or the libraries.
//!
//! Every node has a [`TurnTable`] for each of the two. A command asks all live members in rounds,
//! and has the turn once all that answer grant it in the same round. The oldest ticket goes first.
//! The command then compares its copy with those members, changes it, sends the change, and ends
//! its turn. So it builds on every change that was acknowledged.
//!
//! A turn that is never ended passes on when its node is declared dead, or after [`TURN_LEASE`].
//! Its command may only have stalled. But its change bears the time at which the turn began, so it
//! loses against the next one, and the end of the turn tells it not to report success.
//!
//! # Decision: every node grants the turn
//!
//! Any two majorities share a node, whatever their views, and no role has to fail over. The price:
//! two more round trips for each change.
//!
//! *Rejected:* one node that makes all changes, because nodes disagree on it during a join or a
//! failure. A lock on a key, which is unavailable while its slot is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::resp::errors;
use chickadee_base::types::{Instant, NodeId, WallMillis};
use chickadee_peer::Call;
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::wire::message::{Request, Response, Ticket};
use chickadee_peer::wire::registry::{TurnStep, TurnTopic};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::lock;
use futures_util::future::join_all;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::exchange::RegistryExchange;
use crate::limits::{TURN_LEASE, TURN_WAIT_MAX, USER_COMPARISON_TIMEOUT};

/// The pause between two rounds of a command that waits.
const ROUND_PAUSE: Duration = Duration::from_millis(5);

/// The reason for *outcome unknown* after a turn has passed on before its end.
pub(super) const TURN_LOST: &str = "the change took so long that another one may have replaced it";

/// The commands that have asked one node for the turn.
#[derive(Debug, Default)]
struct TurnTable {
    /// The end of each ticket's lease.
    tickets: BTreeMap<Ticket, Instant>,
    holder: Option<Ticket>,
}

impl TurnTable {
    /// Renews a ticket, and returns whether it has the turn at this node.
    fn ask(&mut self, ticket: Ticket, now: Instant, is_gone: impl Fn(NodeId) -> bool) -> bool {
        // A node asks with one ticket at a time, so its earlier ones have ended.
        let is_replaced = |known: &Ticket| known.node == ticket.node && *known < ticket;
        self.tickets.retain(|known, end| now < *end && !is_gone(known.node) && !is_replaced(known));
        self.tickets.insert(ticket, now + TURN_LEASE);
        // A holder that asks again lacks another node's grant. It must give way to an older ticket,
        // which may have that one.
        self.holder.take_if(|holder| *holder == ticket || !self.tickets.contains_key(holder));
        if self.holder.is_none() && self.tickets.keys().next() == Some(&ticket) {
            self.holder = Some(ticket);
        }
        self.holder == Some(ticket)
    }

    /// Removes a ticket, and returns whether it still had the turn.
    fn end(&mut self, ticket: Ticket) -> bool {
        self.tickets.remove(&ticket);
        self.holder.take_if(|holder| *holder == ticket).is_some()
    }
}

/// One node's state for the turns of one topic.
#[derive(Debug)]
pub(super) struct Turns {
    table: Mutex<TurnTable>,
    /// The queue of this node's own commands. Only the first asks the members.
    queue: Arc<Semaphore>,
    next_number: AtomicU64,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            table: Mutex::default(),
            queue: Arc::new(Semaphore::new(1)),
            next_number: AtomicU64::new(0),
        }
    }
}

/// A command's turn. Dropping it ends the turn without waiting for the members.
pub(super) struct Turn {
    exchange: Arc<RegistryExchange>,
    topic: TurnTopic,
    ticket: Ticket,
    /// The time with which the command's change is stamped.
    pub(super) began: WallMillis,
    /// The other members that have granted the turn.
    pub(super) grantors: BTreeSet<NodeId>,
    /// The other members that were asked, and have not been told of the end.
    asked: BTreeSet<NodeId>,
    _first_in_queue: OwnedSemaphorePermit,
}

impl RegistryExchange {
    /// Waits for the turn. The error is the text of the reply.
    pub(super) async fn take_turn(self: &Arc<Self>, topic: TurnTopic) -> Result<Turn, String> {
        let turns = self.registry.turns(topic);
        let taken = within(TURN_WAIT_MAX, async {
            let permit = Arc::clone(&turns.queue).acquire_owned().await.ok()?;
            let since = self.context.clock.wall();
            let number = turns.next_number.fetch_add(1, Ordering::Relaxed);
            let mut turn = Turn {
                exchange: Arc::clone(self),
                topic,
                ticket: Ticket { since, node: self.context.options.me, number },
                began: since,
                grantors: BTreeSet::new(),
                asked: BTreeSet::new(),
                _first_in_queue: permit,
            };
            while !turn.ask_members().await {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
            Some(turn)
        });
        let busy = || errors::try_again("too many other changes are ahead of this one");
        taken.await.flatten().ok_or_else(busy)
    }

    /// Takes a step of a command at this node, and returns whether the command has the turn here.
    pub(crate) fn serve_turn(&self, topic: TurnTopic, ticket: Ticket, step: TurnStep) -> bool {
        let view = self.context.view();
        let is_gone = |node| view.table.get(node).is_some_and(MemberInfo::is_gone);
        let mut table = lock(&self.registry.turns(topic).table);
        match step {
            TurnStep::Ask => table.ask(ticket, self.context.clock.now(), is_gone),
            TurnStep::End => table.end(ticket),
        }
    }
}

impl Turn {
    /// Runs one round, and returns whether the turn has begun.
    async fn ask_members(&mut self) -> bool {
        self.began = self.exchange.context.clock.wall();
        let peers: BTreeSet<_> = self.exchange.context.view().peers().collect();
        self.asked.extend(&peers);
        let is_granted_here = self.exchange.serve_turn(self.topic, self.ticket, TurnStep::Ask);
        let answers = self.send(&peers, TurnStep::Ask).await;
        self.grantors = answers.keys().copied().collect();
        is_granted_here && answers.into_values().all(|is_granted| is_granted)
    }

    /// Ends the turn. Returns `false` if a member has passed it on meanwhile.
    pub(super) async fn end(mut self) -> bool {
        let has_lasted_here = self.exchange.serve_turn(self.topic, self.ticket, TurnStep::End);
        let answers = self.send(&self.grantors, TurnStep::End).await;
        self.asked.retain(|node| !answers.contains_key(node));
        has_lasted_here && answers.into_values().all(|has_lasted| has_lasted)
    }

    fn start_calls(&self, nodes: &BTreeSet<NodeId>, step: TurnStep) -> Vec<(NodeId, Call)> {
        let request = Request::Turn { topic: self.topic, ticket: self.ticket, step }.encode();
        self.exchange.calls.call_each(nodes.iter().copied(), &request, USER_COMPARISON_TIMEOUT)
    }

    /// Sends a step to members, and returns the answers that arrive in time.
    async fn send(&self, nodes: &BTreeSet<NodeId>, step: TurnStep) -> BTreeMap<NodeId, bool> {
        let answers = self.start_calls(nodes, step).into_iter().map(|(node, call)| async move {
            let bytes = within(USER_COMPARISON_TIMEOUT, call).await?.ok()?;
            let Response::Present(has_turn) = Response::decode(&bytes)? else { return None };
            Some((node, has_turn))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.exchange.serve_turn(self.topic, self.ticket, TurnStep::End);
        // A call goes on without its caller. If it is lost, the lease ends the turn.
        drop(self.start_calls(&self.asked, TurnStep::End));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(node: u64) -> Ticket {
        Ticket { since: WallMillis(node), node: NodeId(node.into()), number: 0 }
    }

    fn ask(table: &mut TurnTable, node: u64) -> bool {
        table.ask(ticket(node), Instant::default(), |_| false)
    }

    #[test]
    fn a_holder_keeps_the_turn_and_the_oldest_ticket_is_next() {
        let mut table = TurnTable::default();
        assert_eq!([3, 2, 1].map(|node| ask(&mut table, node)), [true, false, false]);
        assert!(table.end(ticket(3)));
        assert_eq!([2, 1].map(|node| ask(&mut table, node)), [false, true]);
    }

    #[test]
    fn grants_that_are_split_go_to_the_older_ticket() {
        let [mut first, mut second] = <[TurnTable; 2]>::default();
        assert!(ask(&mut first, 1) && ask(&mut second, 2));
        assert!(!ask(&mut first, 2) && !ask(&mut second, 1));
        assert!(!ask(&mut first, 2) && !ask(&mut second, 2));
        assert!(ask(&mut first, 1) && ask(&mut second, 1));
    }

    #[test]
    fn a_turn_passes_on_at_a_death_or_after_its_lease_and_its_holder_learns_that() {
        let start = Instant::default();
        for (now, dead) in [(start, NodeId(1)), (start + TURN_LEASE, NodeId(9))] {
            let mut table = TurnTable::default();
            assert!(ask(&mut table, 1));
            assert!(table.ask(ticket(2), now, |node| node == dead));
            assert!(!table.end(ticket(1)) && table.end(ticket(2)));
        }
    }
}
