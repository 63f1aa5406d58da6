//! Tests of scans over three in-memory nodes, with two copies of each slot.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use chickadee_base::resp::Proto;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Key, Phase, Version};
use chickadee_command::key::scan::Scan;
use chickadee_peer::memory::MemoryNetwork;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::SlotCopy;
use chickadee_system::runtime::clock::within;

use super::*;
use crate::state::{ClusterHandle, ClusterState};
use crate::tests::{handle_beside, node, put, table_of};

/// Returns the reply to `DBSIZE`.
async fn dbsize(handle: &ClusterHandle, db: Db, port: Port) -> String {
    let mut out = Vec::new();
    let mut reply = Encoder::new(&mut out, Proto::Resp2);
    let keyspace = &handle.services.keyspace;
    keyspace.run_keyspace_command(&KeyspaceCommand::DbSize, db, port, &mut reply).await.unwrap();
    String::from_utf8(out).unwrap()
}

/// A peer that serves only requests for keys.
struct KeysServer(ClusterHandle);

impl Serve for KeysServer {
    fn serve(&self, _from: Caller, request: &[u8], _timeout: Duration) -> ServerAnswer {
        let keyspace = &self.0.services.keyspace;
        let Some(Request::CountKeys(db)) = Request::decode(request) else {
            return keyspace.serve_keys(request);
        };
        ServerAnswer::Later(Box::pin(std::future::ready(keyspace.answer_count(db).encode())))
    }

    fn serve_bulk(&self, _from: Caller, _stream: BulkStream) {}
}

/// Three nodes and the names of their keys.
struct World {
    network: MemoryNetwork,
    handles: Vec<ClusterHandle>,
    names: BTreeSet<Vec<u8>>,
}

impl World {
    fn new(names: impl Iterator<Item = String>) -> Self {
        let members = [0, 1, 2].map(|node| (node, Phase::Active));
        let network = MemoryNetwork::new();
        let handle = |(id, _): (u128, Phase)| {
            let table = Arc::new(table_of(NodeId(id), &members));
            let state = node(Arc::clone(&table));
            state.publish(table);
            let peers = network.join(
                NodeId(id),
                Arc::new(KeysServer(handle_beside(Arc::clone(&state), &MemoryNetwork::new()))),
            );
            ClusterHandle::new(state, peers)
        };
        let handles: Vec<ClusterHandle> = members.into_iter().map(handle).collect();
        let world = Self { network, handles, names: names.map(String::into_bytes).collect() };
        world.make_primary(|_| 0);
        for name in &world.names {
            let slot = slot_of(name);
            let key = Key::new(Db::default(), name);
            for member in world.members_of(slot) {
                put(member, slot, key.stored(), Version { term: 1, clock: 5, origin: 1 });
            }
        }
        world
    }

    fn members_of(&self, slot: Slot) -> Vec<&ClusterState> {
        let view = self.handles[0].view();
        let ids = view.replica_set(slot).map(|placed| usize::try_from(placed.node.0).unwrap());
        ids.map(|id| &**self.handles[id].shared()).collect()
    }

    /// Makes member number `nth(slot)` of each replica set the primary.
    fn make_primary(&self, nth: impl Fn(Slot) -> usize) {
        for slot in Slot::all() {
            for (place, member) in self.members_of(slot).into_iter().enumerate() {
                let mut shard = member.context.store.lock(slot);
                let header = shard.header_mut(slot);
                let copy = if place == nth(slot) { SlotCopy::PRIMARY } else { SlotCopy::IN_SYNC };
                header.copy = copy;
                member.roles.reports().changed();
            }
        }
    }

    /// Asserts that `DBSIZE`, `KEYS` and `RANDOMKEY` at one node find the expected keys.
    async fn assert_found_at(&self, handle: &ClusterHandle) {
        let db = Db::default();
        let port = Port::Client;
        assert_eq!(dbsize(handle, db, port).await, format!(":{}\r\n", self.names.len()));
        let mut found =
            handle.services.keyspace.all_keys(db, b"*", port, usize::MAX).await.unwrap();
        found.sort_unstable();
        assert!(found.iter().eq(&self.names), "{} of {}", found.len(), self.names.len());
        let random =
            handle.services.keyspace.random_key(db, port).await.unwrap().expect("there are keys");
        assert!(self.names.contains(&random));
    }
}

/// Runs one `SCAN` call. Returns the next cursor and the names.
async fn step(handle: &ClusterHandle, cursor: u64, count: u64) -> (u64, Vec<Vec<u8>>) {
    let options = Scan { cursor, count, pattern: None, kind: None };
    let found = handle.services.keyspace.scan(Db::default(), &options, Port::Client).await.unwrap();
    (found.cursor, found.names)
}

fn some_names() -> impl Iterator<Item = String> {
    (0..600).map(|number| format!("key:{number}"))
}

#[tokio::test(start_paused = true)]
async fn every_key_is_found_once_at_every_node() {
    let world = World::new(some_names());
    for handle in &world.handles {
        world.assert_found_at(handle).await;
        let mut cursor = 0;
        let mut found = Vec::new();
        loop {
            let (next, names) = step(handle, cursor, 7).await;
            found.extend(names);
            // Clients in JavaScript keep cursors as doubles.
            assert!(next < 1 << 53);
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        found.sort_unstable();
        assert!(found.iter().eq(&world.names), "{} of {}", found.len(), world.names.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_for_rare_keys_takes_few_calls_and_one_for_common_keys_has_short_pages() {
    let world = World::new((0..5_000).map(|number| format!("key:{number}")));
    let keyspace = &world.handles[0].services.keyspace;
    for (pattern, keys, expected_calls) in [("key:*00", 49, 1..50), ("key:*", 5_000, 250..1_000)] {
        let mut options =
            Scan { cursor: 0, count: 10, pattern: Some(pattern.as_bytes()), kind: None };
        let mut pages = Vec::new();
        while pages.is_empty() || options.cursor != 0 {
            let found = keyspace.scan(Db::default(), &options, Port::Client).await.unwrap();
            options.cursor = found.cursor;
            pages.push(found.names);
        }
        assert!(expected_calls.contains(&pages.len()), "{pattern}: {} calls", pages.len());
        let mut names = pages.concat();
        names.sort_unstable();
        assert!(names.len() == keys && names.is_sorted_by(|one, next| one < next));
    }
}

/// `KEYS` on an empty cluster must not need a long series of calls.
#[tokio::test(start_paused = true)]
async fn an_empty_cluster_is_walked_in_one_step() {
    let world = World::new(std::iter::empty());
    let handle = &world.handles[0];
    let db = Db::default();
    let port = Port::Client;
    assert_eq!(step(handle, 0, 10).await, (0, Vec::new()));
    assert_eq!(handle.services.keyspace.all_keys(db, b"*", port, usize::MAX).await, Ok(Vec::new()));
    assert_eq!(handle.services.keyspace.random_key(db, port).await, Ok(None));
    let mut walk = KeyScan::new(&handle.services.keyspace, db, port, SlotSet::full());
    assert_eq!(walk.round(None).await.unwrap().len(), 3);
    assert!(walk.remaining.is_empty());
}

/// A node that is asked for slots that it has just handed over refuses them. The scan must then ask
/// another node.
#[tokio::test(start_paused = true)]
async fn a_slot_that_another_node_serves_now_is_found_there() {
    let world = World::new(some_names());
    let handle = &world.handles[0];
    world.assert_found_at(handle).await;
    world.make_primary(|slot| usize::from(slot.get() % 3 == 0));
    world.assert_found_at(handle).await;
    Slot::all().for_each(|slot| handle.state.roles.hints().set(slot, NodeId(2), 0));
    world.assert_found_at(handle).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_answers_while_a_slot_has_no_primary_or_a_dead_one() {
    let world = World::new(some_names());
    world.make_primary(|slot| if slot.get() % 3 == 0 { usize::MAX } else { 0 });
    let handle = &world.handles[0];
    world.assert_found_at(handle).await;
    world.network.cut(NodeId(0), NodeId(1));
    world.assert_found_at(handle).await;
    // The dead node is not asked any more.
    let found = within(Duration::from_millis(20), dbsize(handle, Db::default(), Port::Client));
    assert_eq!(found.await, Some(":600\r\n".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_scan_misses_nothing_while_slots_change_hands() {
    let world = World::new(some_names());
    let mut cursor = 0;
    let mut found = BTreeSet::new();
    let mut steps = 0;
    loop {
        let (next, names) = step(&world.handles[steps % 3], cursor, 20).await;
        found.extend(names);
        (cursor, steps) = (next, steps + 1);
        if cursor == 0 {
            break;
        }
        world.make_primary(|slot| (usize::from(slot.get()) + steps) % 3);
    }
    assert_eq!(found, world.names);
}

#[tokio::test(start_paused = true)]
async fn records_are_complete_while_slots_change_hands_and_only_primaries_give_values() {
    let world = World::new(some_names().chain((0..300).map(|number| format!("{{tag}}{number}"))));
    let mut options = Scan { cursor: 0, count: 3_000, pattern: None, kind: None };
    let mut found = Vec::new();
    for step in 0..100 {
        // The third member does not exist, so a third of the slots have no primary.
        let nth = |slot: Slot| (slot.index() + step) % 3;
        world.make_primary(nth);
        let keyspace = &world.handles[step % 3].services.keyspace;
        let page = keyspace.advance(Db::default(), &options, Port::Client, Listing::Records);
        let page = page.await.unwrap();
        let records = page.names.concat();
        assert!(records.len() < 4 * 3_000, "{}", records.len());
        let mut run = records.as_slice();
        while let Some((record, rest)) = DumpRecord::split_first(run) {
            let has_primary = nth(slot_of(record.name)) < 2;
            assert!(
                record.payload.is_empty() || has_primary && record.payload == b"\0\x05value\n\0"
            );
            found.push(record.name.to_vec());
            run = rest;
        }
        options.cursor = page.cursor;
        if page.cursor == 0 {
            break;
        }
    }
    found.sort_unstable();
    assert!(found.iter().eq(&world.names), "{} of {}", found.len(), world.names.len());
}

#[tokio::test(start_paused = true)]
async fn a_database_is_listed_although_the_primary_of_its_only_key_is_dead() {
    let world = World::new(std::iter::empty());
    let key = Key::new(Db::from_number(200).unwrap(), b"key");
    let members = world.members_of(slot_of(b"key"));
    for member in &members {
        put(member, slot_of(b"key"), key.stored(), Version { term: 1, clock: 5, origin: 1 });
    }
    let primary = members[0].context.options.me;
    let handle = world.handles.iter().find(|handle| handle.view().me != primary).unwrap();
    world.network.cut(handle.view().me, primary);
    assert_eq!(handle.services.keyspace.used_databases(Port::Client).await, Ok([200].into()));
}

/// A `SCAN` call stops at the first slot that no node serves. It must not return the keys of the
/// slots after that one, because a later call returns them.
#[tokio::test(start_paused = true)]
async fn a_scan_returns_no_key_twice_after_a_slot_was_not_served() {
    let world = World::new(some_names());
    // The first node is made the primary of every slot except `gap`, and cannot reach the nodes
    // that hold `gap`. So all keys that the scan finds come from the first node.
    let handle = &world.handles[0];
    let gap = Slot::all().skip(200).find(|slot| !handle.view().placement.holds(NodeId(0), *slot));
    world.network.cut(NodeId(0), NodeId(1));
    world.network.cut(NodeId(0), NodeId(2));
    for slot in Slot::all().filter(|slot| Some(*slot) != gap) {
        handle.state.context.store.lock(slot).header_mut(slot).copy = SlotCopy::PRIMARY;
        handle.state.roles.hints().set(slot, NodeId(0), 0);
    }
    let (cursor, names) = step(handle, 0, 1_000).await;
    let next = Cursor::from_number(Db::default(), cursor).unwrap();
    assert_eq!(Some(next.slot), gap);
    assert!(names.iter().all(|name| slot_of(name) < next.slot), "{} names", names.len());
}

/// Returns a future's output, and how often it was polled.
async fn polled<T>(work: impl Future<Output = T>) -> (T, usize) {
    let mut work = pin!(work);
    let mut polls = 0;
    let done = poll_fn(|context| {
        polls += 1;
        work.as_mut().poll(context)
    });
    (done.await, polls)
}

/// Neither many keys nor one long name may let `KEYS` block its thread.
#[tokio::test(start_paused = true)]
async fn scanning_and_matching_yield_to_other_tasks() {
    let world = World::new((0..4_000).map(|number| format!("{{tag}}:{number}")));
    let primary = world.members_of(slot_of(b"tag"))[0].context.options.me;
    let handle = &world.handles[usize::try_from(primary.0).unwrap()];
    let names = Some(KeyNameFilter { visit_limit: u32::MAX, pattern: Raw(b"none*"), kind: None });
    let db = Db::default();
    let slots = SlotSet::full();
    let begun = BTreeMap::new();
    let request = KeysRequest { db, slots, resume_at: begun, failover: false, names };
    let (page, polls) = polled(handle.services.keyspace.keys_page(&request, Listing::Names)).await;
    assert!(page.count == 4_000 && page.names.is_empty() && page.next.is_none());
    assert!((4..=10).contains(&polls), "{polls}");

    let pattern = [b"*", &[b'a'; 500][..], b"b"].concat();
    let (found, polls) = polled(matches(&pattern, &b"a".repeat(20_000), &mut { 1 })).await;
    assert!(!found && (100..=200).contains(&polls), "{polls}");
}

/// Key names can be as large as values.
#[tokio::test(start_paused = true)]
async fn a_page_of_large_names_is_short() {
    let names = (0..40).map(|number| format!("{{tag}}:{number}:{}", "x".repeat(20_000)));
    let world = World::new(names);
    let (_, found) = step(&world.handles[0], 0, 1_000).await;
    assert!((4..=8).contains(&found.len()), "{}", found.len());
    world.assert_found_at(&world.handles[0]).await;
}
