//! The task that represents a set of blocked clients at the primary of their keys.
//!
//! It waits under the ticket of the oldest client, and does not tell the primary when that client
//! leaves. If it is then woken, another node may have an older client than the set's. So it
//! *passes*: it joins the queue under the right ticket, and gives up the turn.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::Kind;
use chickadee_command::{Id, blocking};
use chickadee_peer::wire::message::Ticket;
use futures_util::future::join;
use tokio::sync::oneshot;

use super::Dispatcher;
use super::wait_request::{QueuePlace, WaitResult};
use crate::events::observers::waiter_sets::{Awaited, WaiterSet, Wakeup};
use crate::routing::call::ReplyOptions;
use crate::routing::call::plan::Port;

/// The most clients that may have left the front of a waiter set since its last turn, for the set
/// to pass. Where clients come and go all the time, every node would pass again and again.
const DEPARTURES_MAX: u64 = 8;

/// A turn that the set has received, and the clients that get it. None do if the set passes.
struct Turn {
    place: Option<QueuePlace>,
    clients: Vec<oneshot::Sender<Wakeup>>,
}

impl Dispatcher {
    /// Wakes the clients of a waiter set when their keys have data, until no client is left.
    pub(super) async fn represent(self: Arc<Self>, set: Arc<WaiterSet>) {
        tokio::select! {
            biased;
            () = self.watch_absence(&set) => {}
            () = self.wake_clients(&set) => {}
        }
    }

    async fn wake_clients(self: &Arc<Self>, set: &WaiterSet) {
        let awaited = &set.awaited;
        let blocked = &self.observers.blocked;
        let only_read = awaited.kind == Kind::Stream
            && awaited.keys.iter().all(|(_, mark)| blocking::group_of(mark).is_empty());
        let at_once = if only_read { usize::MAX } else { 1 };
        let mut turn = None;
        let mut departures_at_turn = 0;
        while let Some(ticket) = blocked.first_or_remove(set) {
            // The next client joins the queue before the turn is used, so that it keeps its place.
            let grant = async { Turn::grant(turn.take(), awaited) };
            let (Some(place), ()) = join(self.wait_for_turn(set, ticket), grant).await else {
                continue;
            };
            let has_churn = set.departures() - departures_at_turn > DEPARTURES_MAX;
            let mut clients = Vec::new();
            if only_read || has_churn || blocked.first(set) <= Some(ticket) {
                clients.extend(std::iter::from_fn(|| blocked.take_first(set)).take(at_once));
                departures_at_turn = set.departures();
            }
            turn = Some(Turn { place: Some(place), clients });
        }
        Turn::grant(turn, awaited);
    }

    /// Waits once under `ticket`. Gives up if the set becomes empty, or gets an older client.
    async fn wait_for_turn(
        self: &Arc<Self>,
        set: &WaiterSet,
        ticket: Ticket,
    ) -> Option<QueuePlace> {
        let outdated = async {
            while self.observers.blocked.first(set) >= Some(ticket) {
                set.changed.notified().await;
            }
        };
        let result = tokio::select! {
            biased;
            result = self.wait_at_primary(&set.awaited, Some(set.awaited.kind), ticket) => result,
            () = outdated => return None,
        };
        match result {
            WaitResult::Woken(place) => return Some(place),
            WaitResult::TimedOut => {}
            WaitResult::Failed(pause) => tokio::time::sleep(pause).await,
        }
        None
    }

    /// Keeps track of whether the set's keys are absent, so that commands on several slots can
    /// skip them. A place in the queue does not show that: others may be having their turns.
    async fn watch_absence(self: &Arc<Self>, set: &WaiterSet) {
        loop {
            set.absence_wanted.notified().await;
            Box::pin(self.wait_for_creation(set)).await;
            set.set_absent(false);
        }
    }

    /// Marks the set's keys as absent if they are, and waits until one may exist.
    async fn wait_for_creation(self: &Arc<Self>, set: &WaiterSet) {
        let Awaited { slot, keys, .. } = &set.awaited;
        let Some((first, _)) = keys.first() else { return };
        let ticket = self.next_ticket();
        let created = async {
            while matches!(
                self.wait_at_primary(&set.awaited, None, ticket).await,
                WaitResult::TimedOut
            ) {}
        };
        let checked = async {
            let names = keys.iter().map(|(key, _)| Bytes::copy_from_slice(key.name()));
            let args: Vec<Bytes> = std::iter::once("exists".into()).chain(names).collect();
            let options = ReplyOptions { proto: Proto::Resp2, port: Port::Client, reply_limit: 0 };
            let reply =
                self.coordinator.run_at(Id::Exists, *slot, first.db(), &args, options).await;
            if reply == ":0\r\n" {
                set.set_absent(true);
                pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = created => {}
            () = checked => {}
        }
    }

    /// Returns the ticket for a wait that begins now.
    pub(super) fn next_ticket(&self) -> Ticket {
        let number = self.observers.waits.next_ticket_number();
        Ticket { since: self.context.clock.wall(), node: self.context.options.me, number }
    }
}

impl Turn {
    /// Wakes the clients. The turn ends when they have run their commands, or have gone.
    fn grant(turn: Option<Self>, awaited: &Awaited) {
        let Some(Self { place, clients }) = turn else { return };
        let place = Arc::new(place);
        for client in clients {
            drop(client.send(Wakeup { slot: awaited.slot, _turn: Box::new(Arc::clone(&place)) }));
        }
    }
}
