//! Tests of whole nodes that start with an old, damaged or foreign snapshot.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{ByteSize, WallMillis};
use chickadee_overview::Verdict;
use chickadee_peer::wire::hello::Protocols;
use chickadee_system::config::Config;
use chickadee_system::runtime::clock::{Clock, SimulatedClock, within};
use chickadee_system::runtime::net::Net;

use crate::persist::{MemoryStorage, NodeFile, SnapshotReader, SnapshotWriter, Storage};
use crate::{Error, Node, Seams};
use chickadee_server::backend::{Port, SaveMode};

const KEYS: usize = 200;
const MINUTE: i64 = 60_000;
const WEEKEND: i64 = 3 * 24 * 60 * MINUTE;
const RING_GRACE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Only a failing test waits this long.
const DEADLINE: Duration = Duration::from_mins(2);

/// Returns whether a condition became true before the deadline.
async fn comes_true(mut holds: impl FnMut() -> bool) -> bool {
    let wait = async {
        while !holds() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within(DEADLINE, wait).await.is_some()
}

async fn until(what: &str, holds: impl FnMut() -> bool) {
    assert!(comes_true(holds).await, "never happened: {what}");
}

/// Repeats a command until it succeeds: on a busy machine a slot can be without a primary.
async fn command(node: &Node, args: &[&[u8]]) -> Reply {
    let deadline = node.inner.clock.now() + DEADLINE;
    loop {
        match node.cache().command(args).await {
            Ok(reply) => return reply,
            Err(error) => assert!(node.inner.clock.now() < deadline, "{error}"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Nodes on this runtime that keep their files and addresses over restarts.
struct Fleet {
    config: Config,
    /// The folder of the admin sockets.
    sockets: tempfile::TempDir,
    clock: SimulatedClock,
    /// The milliseconds that are added to the wall clock of a starting node, to simulate time in
    /// which all nodes were stopped.
    skipped: i64,
    storages: Vec<MemoryStorage>,
    addresses: Vec<String>,
    nodes: Vec<Option<Node>>,
}

impl Fleet {
    async fn new(size: usize) -> Self {
        Self::with(size, |_| {}).await
    }

    /// Starts a cluster and writes the keys `0` to `KEYS - 1`.
    async fn with(size: usize, configure: impl FnOnce(&mut Config)) -> Self {
        let sockets = tempfile::tempdir().unwrap();
        let mut config = Config::on_loopback("n".parse().unwrap(), sockets.path());
        config.cluster.ring_grace = RING_GRACE;
        configure(&mut config);
        let mut fleet = Self {
            config,
            sockets,
            clock: SimulatedClock::new(WallMillis(1_795_000_000_000)),
            skipped: 0,
            storages: (0..size).map(|_| MemoryStorage::default()).collect(),
            addresses: Vec::new(),
            nodes: (0..size).map(|_| None).collect(),
        };
        for number in 0..size {
            fleet.start(&[number]).await;
            fleet.addresses.push(fleet.node(number).addresses().peer.to_string());
            fleet.ready().await;
        }
        for key in 0..KEYS {
            command(fleet.node(0), &[b"SET", key.to_string().as_bytes(), b"value"]).await;
        }
        let knows_all = |storage: &MemoryStorage| {
            let file = NodeFile::read(storage).unwrap().unwrap();
            file.facts.is_some() && file.members.len() == size - 1
        };
        until("the node files name all members", || fleet.storages.iter().all(knows_all)).await;
        fleet
    }

    fn node(&self, number: usize) -> &Node {
        self.nodes[number].as_ref().unwrap()
    }

    /// Starts nodes in this order. If no node is running, the first one forms the cluster.
    async fn start(&mut self, numbers: &[usize]) {
        for &number in numbers {
            let mut config = self.config.clone();
            config.node.name = format!("n{number}").parse().unwrap();
            config.admin.socket = self.sockets.path().join(format!("n{number}.sock"));
            if let Some(own) = self.addresses.get(number) {
                config.peer.listen = own.parse().unwrap();
            }
            let running = self.nodes.iter().flatten();
            config.cluster.join = running.map(|it| it.addresses().peer.to_string()).collect();
            let node = self.bind(&config, number).await;
            until("the node is a member", || node.cluster().view().table.formed).await;
            self.nodes[number] = Some(node);
        }
    }

    async fn bind(&self, config: &Config, number: usize) -> Node {
        let now = self.clock.wall().0.checked_add_signed(self.skipped).unwrap();
        let clock = Arc::new(SimulatedClock::new(WallMillis(now)));
        let bind = async {
            loop {
                let seams = Seams {
                    net: Net::Os,
                    clock: Arc::clone(&clock) as _,
                    rng: Randomness::from_system(),
                    storage: Arc::new(self.storages[number].clone()),
                    protocols: Protocols::OWN,
                };
                match Box::pin(Node::start_in(config.clone(), seams)).await {
                    // The previous run of this node has not closed its port yet.
                    Err(Error::Transport(_)) => tokio::time::sleep(Duration::from_millis(10)).await,
                    started => return started.unwrap(),
                }
            }
        };
        within(DEADLINE, bind).await.expect("the port becomes free")
    }

    /// Waits until every slot has a primary and all its copies.
    async fn ready(&self) {
        let nodes = || self.nodes.iter().flatten();
        let slots = |node: &Node| node.cluster().health_input().slots;
        let is_ready = || {
            nodes().all(|node| node.reasons().is_empty())
                && nodes().map(slots).all(|slots| slots.unserved == 0 && slots.short == 0)
        };
        let state = || nodes().map(|node| (node.reasons(), slots(node))).collect::<Vec<_>>();
        assert!(comes_true(is_ready).await, "never ready: {:?}", state());
    }

    async fn stop(&mut self, numbers: &[usize]) {
        for &number in numbers {
            self.nodes[number].take().unwrap().shutdown().await;
        }
    }

    /// Has every node write a snapshot, as `SAVE` does.
    async fn save(&self) {
        let cluster = self.node(0).inner.control.clone();
        cluster.save_snapshots(Port::Client, SaveMode::Foreground).await.unwrap();
    }

    /// Restarts nodes with the snapshot files that a crash would have left.
    async fn crash_for(&mut self, millis: i64, numbers: &[usize]) {
        for &number in numbers {
            let file = self.file(number, "snapshot").expect("the saved file is still there");
            self.stop(&[number]).await;
            self.storages[number].write("snapshot", &file).unwrap();
        }
        self.skipped += millis;
        self.start(numbers).await;
        self.ready().await;
    }

    async fn restart_after(&mut self, millis: i64, numbers: &[usize]) {
        self.stop(numbers).await;
        self.skipped += millis;
        self.start(numbers).await;
        self.ready().await;
    }

    /// Waits until a node has run for twice `RING_GRACE`. A node whose snapshot is not outdated
    /// stops waiting for its former members within that time.
    async fn outlast_ring_grace(&self, number: usize) {
        let inner = &self.node(number).inner;
        let has_run = || inner.clock.now().saturating_since(inner.startup.time) > 2 * RING_GRACE;
        until("the time has passed", has_run).await;
    }

    /// Returns the keys that a client finds.
    async fn keys(&self) -> Vec<usize> {
        let node = self.nodes.iter().flatten().next().unwrap();
        let mut found = Vec::new();
        for key in 0..KEYS {
            if let Reply::Bulk(_) = command(node, &[b"GET", key.to_string().as_bytes()]).await {
                found.push(key);
            }
        }
        found
    }

    fn file(&self, number: usize, name: &str) -> Option<Vec<u8>> {
        self.storages[number].read(name).unwrap()
    }

    async fn verdict(&self, number: usize, says: &str) -> Verdict {
        let overviews = self.node(number).inner.overviews();
        let verdict = || overviews.borrow().overview.present.verdict.clone();
        let is_said = comes_true(|| verdict().said.contains(says)).await;
        assert!(is_said, "expected {says:?}, found {:?}", verdict());
        verdict()
    }

    /// Stops node 0 of two. Node 1 deletes the first half of the keys, and is restarted with its
    /// clock 50 minutes ahead. Then this waits until the tombstones are gone. Returns the snapshot
    /// of node 0.
    async fn go_on_without_the_first(&mut self) -> Vec<u8> {
        self.stop(&[0]).await;
        for key in 0..KEYS / 2 {
            command(self.node(1), &[b"DEL", key.to_string().as_bytes()]).await;
        }
        // Tombstones stay for an hour while a voter is missing.
        let restart_wait = std::mem::replace(&mut self.config.cluster.restart_wait, RING_GRACE);
        for _ in 0..2 {
            self.restart_after(35 * MINUTE, &[1]).await;
        }
        self.config.cluster.restart_wait = restart_wait;
        let has_forgotten =
            |node: &Node| node.cluster().store().totals(node.inner.clock.wall()).tombstones == 0;
        until("no tombstone is left", || self.nodes.iter().flatten().all(has_forgotten)).await;
        self.file(0, "snapshot").unwrap()
    }
}

fn all_keys() -> Vec<usize> {
    (0..KEYS).collect()
}

fn second_half() -> Vec<usize> {
    (KEYS / 2..KEYS).collect()
}

#[tokio::test]
async fn a_single_node_uses_its_snapshot_of_any_time() {
    let mut fleet = Fleet::new(1).await;
    for skipped in [WEEKEND, -2 * WEEKEND] {
        fleet.restart_after(skipped, &[0]).await;
        assert_eq!(fleet.keys().await, all_keys());
        fleet.verdict(0, "All well").await;
    }
}

/// The first node is alone for longer than `ring_grace`, and is even restarted meanwhile.
#[tokio::test]
async fn a_cluster_that_was_off_for_a_weekend_comes_back_with_all_keys() {
    let mut fleet = Fleet::new(3).await;
    fleet.stop(&[0, 1, 2]).await;
    fleet.skipped += WEEKEND;
    fleet.start(&[0]).await;
    fleet.outlast_ring_grace(0).await;
    fleet.stop(&[0]).await;
    fleet.start(&[0]).await;
    fleet.outlast_ring_grace(0).await;
    fleet.start(&[2, 1]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, all_keys());
    fleet.stop(&[0, 1, 2]).await;
    fleet.skipped += WEEKEND;
    fleet.start(&[2, 0, 1]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, all_keys());
    fleet.verdict(0, "All well").await;
}

#[tokio::test]
async fn an_outdated_snapshot_brings_nothing_to_a_running_cluster() {
    let mut fleet = Fleet::new(2).await;
    fleet.go_on_without_the_first().await;
    fleet.restart_after(50 * MINUTE, &[1]).await;
    fleet.start(&[0]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, second_half());
    until("the file is removed", || fleet.file(0, "snapshot").is_none()).await;
    fleet.verdict(0, "All well").await;
}

/// The node with the oldest snapshot starts first, and the other comes late.
#[tokio::test]
async fn an_outdated_snapshot_gives_way_to_a_later_one() {
    let mut fleet = Fleet::new(2).await;
    fleet.go_on_without_the_first().await;
    fleet.stop(&[1]).await;
    fleet.skipped += WEEKEND;
    fleet.start(&[0]).await;
    fleet.outlast_ring_grace(0).await;
    fleet.start(&[1]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, second_half());
    fleet.verdict(0, "All well").await;
}

#[tokio::test]
async fn an_outdated_snapshot_is_not_used_if_the_other_node_wrote_on_and_crashed() {
    let mut fleet = Fleet::new(2).await;
    let snapshot = fleet.go_on_without_the_first().await;
    let mark = |fleet: &Fleet| NodeFile::read(&fleet.storages[1]).unwrap().unwrap().clock_high;
    command(fleet.node(1), &[b"SET", b"later", b"value"]).await;
    let written = fleet.node(1).cluster().newest_stamp();
    until("the node file has the write's clock", || mark(&fleet) >= written).await;
    fleet.stop(&[1]).await;
    fleet.storages[1].remove("snapshot").unwrap();
    fleet.skipped += WEEKEND;
    fleet.start(&[0, 1]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, [0; 0]);
    assert_eq!(fleet.file(0, "snapshot-unused-1"), Some(snapshot));
    fleet.verdict(0, "has set aside").await;
}

#[tokio::test]
async fn an_outdated_snapshot_is_used_beside_a_node_that_crashed_at_its_time() {
    let mut fleet = Fleet::new(2).await;
    fleet.stop(&[0, 1]).await;
    fleet.storages[0].remove("snapshot").unwrap();
    fleet.skipped += WEEKEND;
    fleet.start(&[0, 1]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, all_keys());
    fleet.verdict(0, "All well").await;
}

#[tokio::test]
async fn without_the_member_that_outlived_it_a_node_waits_until_form_restores_its_keys() {
    let short_wait = |config: &mut Config| config.cluster.restart_wait = RING_GRACE;
    let mut fleet = Fleet::with(2, short_wait).await;
    fleet.stop(&[0, 1]).await;
    fleet.skipped += WEEKEND;
    fleet.start(&[0]).await;
    fleet.outlast_ring_grace(0).await;
    assert!(fleet.node(0).cluster().tally().0.is_lost);
    assert_eq!(fleet.node(0).cluster().form().await.unwrap().given_up, ["n1"]);
    fleet.ready().await;
    assert_eq!(fleet.keys().await, all_keys());
    let is_alone = || NodeFile::read(&fleet.storages[0]).unwrap().unwrap().members.is_empty();
    until("the node file forgets the missing member", is_alone).await;
    fleet.restart_after(0, &[0]).await;
    assert_eq!(fleet.keys().await, all_keys());
}

/// After the flush, the snapshot of node 1 has slots with floors but no entries. Node 1 must report
/// them as copies loaded from its snapshot too. Otherwise the older copies of node 0 win.
#[tokio::test]
async fn a_flush_outlives_the_snapshot_of_a_node_that_stopped_before_it() {
    let mut fleet = Fleet::new(2).await;
    fleet.stop(&[0]).await;
    command(fleet.node(1), &[b"FLUSHALL"]).await;
    fleet.stop(&[1]).await;
    fleet.start(&[0, 1]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, [0; 0]);
}

#[tokio::test]
async fn a_snapshot_outlives_a_start_only_once_a_client_has_asked_for_one() {
    let mut fleet = Fleet::new(1).await;
    fleet.restart_after(0, &[0]).await;
    until("the file of the stop is removed", || fleet.file(0, "snapshot").is_none()).await;
    fleet.save().await;
    let saved_at = fleet.node(0).inner.snapshot_facts().written_at.unwrap();
    for skipped in [MINUTE, WEEKEND] {
        fleet.crash_for(skipped, &[0]).await;
        assert_eq!(fleet.keys().await, all_keys());
        assert_eq!(fleet.node(0).inner.snapshot_facts().written_at, Some(saved_at));
    }
    fleet.restart_after(0, &[0]).await;
    fleet.crash_for(0, &[0]).await;
    assert_eq!(fleet.keys().await, all_keys());
}

#[tokio::test]
async fn a_kept_snapshot_revives_no_key_beside_a_running_node_or_a_newer_file() {
    let mut fleet = Fleet::new(2).await;
    fleet.save().await;
    let snapshot = fleet.go_on_without_the_first().await;
    fleet.restart_after(50 * MINUTE, &[1]).await;
    fleet.start(&[0]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, second_half());
    assert_eq!(fleet.file(0, "snapshot"), Some(snapshot));
    for key in second_half() {
        command(fleet.node(0), &[b"SET", key.to_string().as_bytes(), b"later"]).await;
    }
    fleet.crash_for(WEEKEND, &[0, 1]).await;
    assert_eq!(fleet.keys().await, second_half());
}

#[tokio::test]
async fn saved_keys_survive_a_power_cut_after_one_node_has_written_a_newer_file() {
    let mut fleet = Fleet::new(3).await;
    fleet.save().await;
    fleet.crash_for(WEEKEND, &[0, 1, 2]).await;
    fleet.restart_after(0, &[2]).await;
    fleet.crash_for(0, &[0, 1, 2]).await;
    assert_eq!(fleet.keys().await, all_keys());
}

/// Writes a snapshot file again, after `change` has edited its *pieces*: the blocks of records that
/// follow the file's head.
fn rewrite(storage: &MemoryStorage, change: impl FnOnce(&mut Vec<Vec<u8>>)) {
    let mut reader = SnapshotReader::open(storage).unwrap().unwrap();
    let mut pieces = std::iter::from_fn(|| reader.next_body().unwrap()).collect();
    change(&mut pieces);
    let mut writer = SnapshotWriter::begin(storage, reader.head).unwrap();
    pieces.iter().try_for_each(|piece| writer.put(piece)).unwrap();
    writer.commit().unwrap();
}

fn edit(storage: &MemoryStorage, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = storage.read("snapshot").unwrap().unwrap();
    change(&mut bytes);
    storage.write("snapshot", &bytes).unwrap();
}

/// Restarts a single node after `spoil` has changed its folder or settings. Checks that the
/// snapshot file is kept under another name and reported, and returns how many keys were loaded.
async fn keys_after(mut fleet: Fleet, spoil: impl FnOnce(&MemoryStorage, &mut Config)) -> usize {
    fleet.stop(&[0]).await;
    spoil(&fleet.storages[0], &mut fleet.config);
    let spoiled = fleet.file(0, "snapshot");
    fleet.start(&[0]).await;
    fleet.ready().await;
    let keys = fleet.keys().await.len();
    assert!(fleet.file(0, "snapshot-unused-1") == spoiled, "the file is set aside");
    // The report of the loss expires meanwhile.
    fleet.restart_after(20 * MINUTE, &[0]).await;
    assert!(fleet.file(0, "snapshot-unused-1") == spoiled, "the file survives a restart");
    assert!(fleet.node(0).metrics().contains("snapshot_files_unused 1"));
    fleet.verdict(0, "n0 has set aside a snapshot file").await;
    fleet.storages[0].remove("snapshot-unused-1").unwrap();
    fleet.verdict(0, "All well").await;
    keys
}

/// The offset of the head in a snapshot file, and that of the first piece.
const HEAD: usize = 12;
const FIRST_PIECE: usize = HEAD + 40 + 12;
/// The offset of the first record in a piece without floors.
const FIRST_RECORD: usize = 11;

#[tokio::test]
async fn a_damaged_piece_costs_only_its_own_keys() {
    let flip = |it: &MemoryStorage, _: &mut Config| edit(it, |bytes| bytes[FIRST_PIECE + 20] ^= 1);
    assert_eq!(keys_after(Fleet::new(1).await, flip).await, KEYS - 1);
}

#[tokio::test]
async fn a_torn_snapshot_is_loaded_up_to_its_end() {
    let tear = |it: &MemoryStorage, _: &mut Config| edit(it, |it| it.truncate(it.len() - 10));
    assert_eq!(keys_after(Fleet::new(1).await, tear).await, KEYS - 1);
}

#[tokio::test]
async fn a_snapshot_of_a_later_version_is_set_aside() {
    let raise_version = |bytes: &mut Vec<u8>| {
        bytes[HEAD + 7] = b'2';
        let checksum = xxhash_rust::xxh3::xxh3_64(&bytes[HEAD..HEAD + 40]);
        bytes[4..HEAD].copy_from_slice(&checksum.to_le_bytes());
    };
    assert_eq!(keys_after(Fleet::new(1).await, |it, _| edit(it, raise_version)).await, 0);
}

#[tokio::test]
async fn the_snapshot_of_another_node_is_set_aside() {
    assert_eq!(keys_after(Fleet::new(1).await, |it, _| it.remove("node").unwrap()).await, 0);
}

#[tokio::test]
async fn the_records_behind_an_unknown_one_are_loaded() {
    let insert_unknown = |pieces: &mut Vec<Vec<u8>>| {
        for piece in pieces.iter_mut() {
            let known = piece[FIRST_RECORD..].to_vec();
            piece[FIRST_RECORD] = 0xe0;
            piece.extend(known);
        }
        pieces.insert(0, vec![0xff; 30]);
    };
    assert_eq!(keys_after(Fleet::new(1).await, |it, _| rewrite(it, insert_unknown)).await, KEYS);
}

#[tokio::test]
async fn a_snapshot_beyond_the_memory_limit_is_set_aside() {
    let fleet = Fleet::new(1).await;
    for key in 0..KEYS {
        command(fleet.node(0), &[b"SET", key.to_string().as_bytes(), &vec![b'x'; 150_000]]).await;
    }
    let keys = keys_after(fleet, |_, config| config.memory.limit = ByteSize(16 << 20)).await;
    assert!((1..KEYS).contains(&keys), "{keys}");
}

#[tokio::test]
async fn a_snapshot_that_does_not_fit_needs_no_operator_while_the_others_serve() {
    let mut fleet = Fleet::new(2).await;
    for key in 0..KEYS {
        command(fleet.node(0), &[b"SET", key.to_string().as_bytes(), &vec![b'x'; 150_000]]).await;
    }
    fleet.stop(&[1]).await;
    fleet.config.memory.limit = ByteSize(16 << 20);
    fleet.start(&[1]).await;
    until("the file is renamed", || fleet.file(1, "snapshot").is_none()).await;
    assert!(fleet.file(1, "snapshot-superseded").is_some());
    until("it is counted", || fleet.node(1).metrics().contains("snapshots_superseded_total 1"))
        .await;
    assert!(fleet.file(1, "snapshot-unused-1").is_none());
}

#[tokio::test]
async fn unused_snapshots_are_bounded_and_prevent_no_snapshot() {
    let mut fleet = Fleet::new(1).await;
    for number in 1..=4 {
        fleet.stop(&[0]).await;
        assert!(fleet.file(0, "snapshot").is_some());
        fleet.storages[0].write("snapshot", &[number]).unwrap();
        fleet.start(&[0]).await;
        fleet.ready().await;
    }
    fleet.verdict(0, "3 snapshot files").await;
    let files = [1, 2, 3, 4].map(|number| fleet.file(0, &format!("snapshot-unused-{number}")));
    assert_eq!(files, [Some(vec![1]), Some(vec![2]), Some(vec![4]), None]);
}

#[tokio::test]
async fn a_snapshot_stays_in_place_while_its_node_waits() {
    let mut fleet = Fleet::new(2).await;
    fleet.stop(&[0, 1]).await;
    fleet.start(&[0]).await;
    fleet.outlast_ring_grace(0).await;
    fleet.verdict(0, "n0 has no quorum").await;
    assert!(fleet.file(0, "snapshot").is_some());
    fleet.start(&[1]).await;
    fleet.ready().await;
    assert_eq!(fleet.keys().await, all_keys());
}

#[tokio::test]
async fn a_snapshot_from_before_a_run_without_snapshots_is_not_used_later() {
    let mut fleet = Fleet::new(1).await;
    fleet.config.snapshot.enabled = false;
    fleet.restart_after(0, &[0]).await;
    fleet.config.snapshot.enabled = true;
    fleet.restart_after(0, &[0]).await;
    assert_eq!(fleet.keys().await, [0; 0]);
    assert!(fleet.file(0, "snapshot-superseded").is_some());
    fleet.verdict(0, "100 % of the keys were lost").await;
}
