//! The registry of open connections, used for statistics and to close those of a dead or silent
//! member. It is unrelated to the cluster's *registry* of settings and function libraries.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Generation, Instant, NodeId};
use quinn::{ConnectionStats, VarInt};
use tokio::sync::Notify;

use super::driver::Connection;
use super::endpoint::close;
use super::silence::SilenceDetector;
use crate::Caller;

/// The side that dialled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// The peer.
    In,
    /// This node.
    Out,
}

/// All connections that have completed the *hello*, the exchange of identities after the TLS
/// handshake.
#[derive(Default)]
pub(super) struct Connections {
    registry: Arc<Mutex<Registry>>,
    /// Notified when an incoming connection is registered.
    arrived: Notify,
}

#[derive(Default)]
struct Registry {
    next: u64,
    open: BTreeMap<u64, Entry>,
    /// The traffic of closed connections that has not been collected yet.
    by_closed: Traffic,
}

struct Entry {
    node: NodeId,
    generation: Generation,
    direction: Direction,
    connection: Connection,
    collected: Traffic,
    silence: SilenceDetector,
}

/// Cumulative traffic counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) lost_packets: u64,
    pub(super) congestion_events: u64,
    pub(super) bytes_sent: u64,
    pub(super) bytes_received: u64,
}

impl Traffic {
    const fn of(stats: &ConnectionStats) -> Self {
        Self {
            lost_packets: stats.path.lost_packets,
            congestion_events: stats.path.congestion_events,
            bytes_sent: stats.udp_tx.bytes,
            bytes_received: stats.udp_rx.bytes,
        }
    }

    /// Adds the increase from `before` to `now`. A counter that has decreased adds nothing: quinn
    /// resets counters when a connection's network path changes.
    fn add(&mut self, now: Self, before: Self) {
        self.lost_packets += now.lost_packets.saturating_sub(before.lost_packets);
        self.congestion_events += now.congestion_events.saturating_sub(before.congestion_events);
        self.bytes_sent += now.bytes_sent.saturating_sub(before.bytes_sent);
        self.bytes_received += now.bytes_received.saturating_sub(before.bytes_received);
    }
}

/// The totals of the open connections with one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) connections: usize,
    pub(super) rtt: Option<Duration>,
    pub(super) lost_packets: u64,
}

/// A registered connection. Dropping it removes the connection from the registry.
pub(super) struct RegisteredConnection {
    number: u64,
    connection: Connection,
    registry: Arc<Mutex<Registry>>,
}

fn lock(registry: &Mutex<Registry>) -> MutexGuard<'_, Registry> {
    registry.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Connections {
    pub(super) fn register(
        &self,
        Caller { node, generation }: Caller,
        direction: Direction,
        connection: Connection,
    ) -> RegisteredConnection {
        let mut registry = lock(&self.registry);
        let number = registry.next;
        registry.next += 1;
        let entry = Entry {
            node,
            generation,
            direction,
            connection: connection.clone(),
            collected: Traffic::default(),
            silence: SilenceDetector::default(),
        };
        registry.open.insert(number, entry);
        if direction == Direction::In {
            self.arrived.notify_waiters();
        }
        RegisteredConnection { number, connection, registry: Arc::clone(&self.registry) }
    }

    /// Returns the number that the next connection will get.
    pub(super) fn next(&self) -> u64 {
        lock(&self.registry).next
    }

    /// Waits for an incoming connection from `node` that is numbered `first` or higher.
    pub(super) async fn arrival(&self, node: NodeId, first: u64) {
        let is_its = |entry: &Entry| entry.node == node && entry.direction == Direction::In;
        loop {
            let mut arrived = pin!(self.arrived.notified());
            // Enable before the check, so that no notification is missed.
            arrived.as_mut().enable();
            if lock(&self.registry).open.range(first..).any(|(_, entry)| is_its(entry)) {
                return;
            }
            arrived.await;
        }
    }

    /// Returns the number of open connections.
    pub(super) fn len(&self) -> usize {
        lock(&self.registry).open.len()
    }

    /// Closes the connections with `node`.
    pub(super) fn close(&self, node: NodeId, code: VarInt, reason: &[u8]) {
        for entry in lock(&self.registry).open.values().filter(|entry| entry.node == node) {
            entry.connection.close(code, reason);
        }
    }

    /// Closes all connections.
    pub(super) fn close_all(&self, code: VarInt, reason: &[u8]) {
        for entry in lock(&self.registry).open.values() {
            entry.connection.close(code, reason);
        }
    }

    /// Closes the connections with the generations of `node` before `generation`.
    pub(super) fn close_older(&self, node: NodeId, generation: Generation, code: VarInt) {
        let registry = lock(&self.registry);
        for entry in registry.open.values().filter(|e| e.node == node && e.generation < generation)
        {
            log::debug!(%node, "connection to an earlier generation closed");
            entry.connection.close(code, b"started again");
        }
    }

    /// Returns the totals by peer. Round-trip times come from outgoing connections only.
    pub(super) fn summaries(&self) -> BTreeMap<NodeId, Summary> {
        let mut summaries: BTreeMap<NodeId, Summary> = BTreeMap::new();
        for entry in lock(&self.registry).open.values() {
            let summary = summaries.entry(entry.node).or_default();
            summary.connections += 1;
            summary.lost_packets += entry.connection.stats().path.lost_packets;
            if entry.direction == Direction::Out {
                let rtt = entry.connection.rtt();
                summary.rtt = Some(summary.rtt.map_or(rtt, |known| known.min(rtt)));
            }
        }
        summaries
    }

    /// Returns the traffic since the previous call, and closes the *silent* connections: those on
    /// which this node has sent data and then received nothing for several seconds.
    /// A connection stays if `is_busy` says that either end is too busy to read it.
    pub(super) fn collect(&self, now: Instant, is_busy: impl Fn(NodeId) -> bool) -> Traffic {
        let mut registry = lock(&self.registry);
        let mut traffic = std::mem::take(&mut registry.by_closed);
        for entry in registry.open.values_mut() {
            let stats = entry.connection.stats();
            let sent = stats.frame_tx.stream + stats.frame_tx.ping;
            let is_silent = entry.silence.is_silent(now, sent, stats.udp_rx.datagrams);
            let is_excused = entry.silence.is_waiting() && is_busy(entry.node);
            if is_silent && !is_excused {
                log::debug!(node = %entry.node, "silent connection closed");
                entry.connection.close(close::DONE, b"no acknowledgement");
            }
            let total = Traffic::of(&stats);
            traffic.add(total, entry.collected);
            entry.collected = total;
        }
        traffic
    }
}

impl RegisteredConnection {
    pub(super) const fn connection(&self) -> &Connection {
        &self.connection
    }
}

impl Drop for RegisteredConnection {
    fn drop(&mut self) {
        let mut registry = lock(&self.registry);
        if let Some(entry) = registry.open.remove(&self.number) {
            registry.by_closed.add(Traffic::of(&entry.connection.stats()), entry.collected);
        }
    }
}
