//! Tests that the cost of a command follows its work, not the size of its value.
//!
//! Commands run at a node without a copy. The tests count the bytes between the nodes, and the
//! reads of stored blocks.

mod keyspace;
mod redundant;
mod renames;
mod scripts;
mod streams;
mod table;
mod uses;
mod write_buffers;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{BLOCK, ByteSize, NodeId, Phase, Slot, SlotSet, Term};
use chickadee_command::table::parse::resolve;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::wire::message::SlotReport;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::{BLOCK_READS, SlotCopy};

use crate::peers::serve::PeerService;
use crate::routing::call::CommandCall;
use crate::state::ClusterHandle;
use crate::tests::{FixedMembers, clock, hear_report, node_with, table_of};

/// The numbers of items in the values.
const SMALL: usize = 600;
const LARGE: usize = 16 * SMALL;
/// The length of an item. Long items make many leaves, and so long tables.
const ITEM: usize = 700;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Direct,
    TwoSlots,
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    bytes: usize,
    blocks: usize,
}

/// A node's server, which counts the bytes of requests and answers.
struct Meter {
    service: OnceLock<Arc<PeerService>>,
    bytes: Arc<AtomicUsize>,
}

impl Serve for Meter {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        let bytes = Arc::clone(&self.bytes);
        bytes.fetch_add(request.len(), Ordering::Relaxed);
        let answer = self.service.get().unwrap().serve(from, request, timeout);
        ServerAnswer::Later(Box::pin(async move {
            let answer = answer.ready().await;
            bytes.fetch_add(answer.len(), Ordering::Relaxed);
            answer
        }))
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

/// Three nodes. Node 0 coordinates, node 1 is the primary of two slots, and node 2 their replica.
struct Cluster {
    nodes: Vec<ClusterHandle>,
    /// The hash tags of the two slots.
    tags: Vec<String>,
    bytes: Arc<AtomicUsize>,
}

fn item(number: usize) -> String {
    format!("{number:06}{}", "x".repeat(ITEM))
}

impl Cluster {
    fn new() -> Self {
        let network = MemoryNetwork::new();
        let clock = clock();
        let bytes = Arc::default();
        let members = [0, 1, 2].map(|node| (node, Phase::Active));
        let start = |(node, _): (u128, Phase)| {
            let table = Arc::new(table_of(NodeId(node), &members));
            let state = node_with(Arc::clone(&clock), Arc::clone(&table), |options| {
                options.max_value = ByteSize(16 << 20);
            });
            state.context.store.set_limit(ByteSize(512 << 20));
            state.publish(table);
            for (other, _) in members {
                let report = SlotReport { in_sync: SlotSet::full(), ..SlotReport::default() };
                hear_report(&state, NodeId(other), report);
            }
            let meter = Arc::new(Meter { service: OnceLock::new(), bytes: Arc::clone(&bytes) });
            let peers = network.join(NodeId(node), Arc::clone(&meter) as _);
            let handle = ClusterHandle::new(state, peers);
            meter
                .service
                .get_or_init(|| PeerService::new(handle.clone(), Arc::new(FixedMembers)).into());
            handle
        };
        let nodes = Vec::from(members.map(start));
        let view = nodes[0].view();
        let fits = |tag: &String| {
            view.placement.replica_set(slot_of(tag.as_bytes())).eq([NodeId(1), NodeId(2)])
        };
        let tags: Vec<_> = (0..).map(|it| format!("{{{it}}}")).filter(fits).take(2).collect();
        for slot in Slot::all() {
            let set: Vec<NodeId> = view.placement.replica_set(slot).collect();
            for (node, copy) in set.iter().zip([SlotCopy::PRIMARY, SlotCopy::IN_SYNC]) {
                let store = &nodes[usize::try_from(node.0).unwrap()].state.context.store;
                store.lock(slot).header_mut(slot).copy = copy.under(Term { counter: 1, node: 0 });
            }
            for node in &nodes {
                node.state.roles.reports().changed();
                node.state.roles.hints().set(slot, set[0], 1);
            }
        }
        Self { nodes, tags, bytes }
    }

    /// Splits a command into words. `$name` is a key in the first slot, and `%name` a key that a
    /// transaction has in another slot. `#N` is the item with the number N.
    fn words(&self, line: &str, way: Way) -> Vec<String> {
        let other = &self.tags[usize::from(way == Way::TwoSlots)];
        let word = |word: &str| match (word.split_at(1), word.split_once('#')) {
            (("$", name), _) => format!("{}{name}", self.tags[0]),
            (("%", name), _) => format!("{other}other-{name}"),
            (_, Some((start, number))) => format!("{start}{}", item(number.parse().unwrap())),
            _ => word.to_owned(),
        };
        line.split_whitespace().map(word).collect()
    }

    async fn call(&self, node: usize, words: &[String]) -> Bytes {
        let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        let handle = &self.nodes[node];
        let order = Arc::default();
        let mut out = Vec::new();
        let call =
            CommandCall::standalone(resolve(&args).unwrap(), &args, &order, handle.state.wall());
        let started = handle.start_standalone(&call, &mut out);
        handle.finish(started, out, Proto::Resp2).await
    }

    /// Runs a command at the primary.
    async fn prepare(&self, line: &str) {
        let reply = self.call(1, &self.words(line, Way::Direct)).await;
        assert!(!reply.starts_with(b"-"), "{reply:?}");
    }

    /// Runs a command at node 0, and returns its reply and its cost.
    async fn measure(&self, words: &[String]) -> (Bytes, Cost) {
        self.bytes.store(0, Ordering::Relaxed);
        BLOCK_READS.set(0);
        let reply = self.call(0, words).await;
        (reply, Cost { bytes: self.bytes.load(Ordering::Relaxed), blocks: BLOCK_READS.get() })
    }

    /// Measures a command, alone or in a script that also writes to another slot.
    async fn run(&self, line: &str, way: Way) -> (Bytes, Cost) {
        let mut words = self.words(line, way);
        if way == Way::TwoSlots {
            let script = "redis.call('incr', KEYS[2]) return redis.call(unpack(ARGV))";
            let start = ["eval", script, "2", &self.tags[0], &self.tags[1]];
            words.splice(..0, start.map(str::to_owned));
        }
        self.measure(&words).await
    }
}
