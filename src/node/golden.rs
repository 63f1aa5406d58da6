//! Tests that *pin* the files of the data folder and the keys derived from the secret: they compare
//! them with recorded bytes (see `chickadee_base::golden`). The pieces within a snapshot file are
//! pinned by `cluster::golden`.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::golden::Golden;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{
    ClusterFacts, ClusterId, ClusterName, Generation, Identity, NodeId, Phase, StatId, Trailer,
    WallMillis, Weight,
};
use chickadee_peer::wire::keys::{KeyBytes, KeyRingRecord};
use chickadee_peer::wire::member::Stake;
use chickadee_system::config::Config;
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::tasks::Executor;
use chickadee_system::tls::{FileSeal, Secret};

use crate::lifecycle::start;
use crate::persist::node_file::History;
use crate::persist::stored_ring::{StoredRing, placeholder};
use crate::persist::writers::key_file::KeyFile;
use crate::persist::{
    Files, MemoryStorage, NodeFile, Owner, Seed, SnapshotHead, SnapshotReader, SnapshotWriter,
    Storage,
};

const NODE: NodeId = NodeId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

fn cluster() -> ClusterName {
    "flock".parse().unwrap()
}

fn secret() -> Secret {
    Secret::from_random(*b"thirty-two bytes of a new secret")
}

/// Compares the file `name` of `written` with the recorded bytes that have the label `line`.
/// Returns a storage in which that file has the recorded bytes.
fn check_file(golden: &mut Golden, line: &str, name: &str, written: &dyn Storage) -> MemoryStorage {
    let pinned = MemoryStorage::default();
    pinned.write(name, &golden.check(line, &written.read(name).unwrap().unwrap())).unwrap();
    pinned
}

#[test]
fn the_node_file_keeps_its_bytes() {
    let mut golden = Golden::open("node_file");
    let facts = ClusterFacts {
        name: cluster(),
        replicas: 3,
        virtual_nodes: 300,
        ring_grace: Duration::new(301, 302),
        tombstone_grace: Duration::new(303, 304),
        revision: 305,
        origin: 306,
    };
    let seed = |node, peer: &str| Seed { node: NodeId(node), peer: peer.parse().unwrap() };
    let member = NodeFile {
        node: NODE,
        generation: Generation(307),
        clock_high: 308,
        facts: Some(facts),
        members: vec![seed(309, "10.1.2.3:7401"), seed(310, "[2001:db8::7]:7402")],
        level: 1,
    };
    let new = NodeFile { facts: None, members: Vec::new(), level: 0, ..member.clone() };
    let level_2 = NodeFile { level: 2, ..member.clone() };
    let level_3 = NodeFile { level: 3, ..member.clone() };
    let level_4 = NodeFile { level: 4, ..member.clone() };
    let owner = Owner {
        name: "ada".parse().unwrap(),
        cluster: Some(ClusterId(311)),
        history: Trailer(None),
    };
    let written = MemoryStorage::default();
    level_4.write_with_owner(&written, Some(&owner)).unwrap();
    let pinned = check_file(&mut golden, "level-4", "node", &written);
    assert_eq!(NodeFile::read_with_owner(&pinned).unwrap(), Some((level_4, Some(owner))));
    for (line, file) in
        [("member", member), ("new", new), ("level-2", level_2), ("level-3", level_3)]
    {
        let written = MemoryStorage::default();
        file.write(&written).unwrap();
        let pinned = check_file(&mut golden, line, "node", &written);
        assert_eq!(NodeFile::read(&pinned).unwrap(), Some(file));
    }
    golden.finish();
}

/// The tests of `wire::member` and `wire::golden` pin the messages and trailers of that level.
#[test]
fn the_node_file_and_the_numbers_of_level_five_stay() {
    let mut golden = Golden::open("level_five");
    let pinned = MemoryStorage::default();
    pinned.write("node", &golden.stored("node-file")).unwrap();
    let (file, owner) = NodeFile::read_with_owner(&pinned).unwrap().unwrap();
    let history = owner.as_ref().unwrap().history.0.as_ref().unwrap();
    assert_eq!((file.level, history.reserved), (5, 312));
    let written = MemoryStorage::default();
    file.write_with_owner(&written, owner.as_ref()).unwrap();
    assert_eq!(written.read("node").unwrap(), pinned.read("node").unwrap());

    let stats = [
        StatId::STALE_SLOTS,
        StatId::RECENT_STALE_SLOTS,
        StatId::STALE_SLOTS_AT,
        StatId::USERS_DIGEST,
        StatId::CLOCK_ERROR_MILLIS,
    ];
    golden.check_postcard("figures", &stats);
    golden.check("users-key", secret().users_key(&cluster()).as_slice());
    golden.finish();
}

fn stored_ring() -> StoredRing {
    let identity = Identity {
        node: NodeId(313),
        gossip: "10.1.2.3:7400".parse().unwrap(),
        generation: Generation(314),
        revision: 315,
        phase: Phase::Paused,
        weight: Weight::DEFAULT,
        zone: 316,
    };
    let members = vec![placeholder(&identity, None, true)];
    StoredRing { members, reserved: true, ..StoredRing::default() }
}

/// The tests of `wire::golden` pin the requests and responses of that level.
#[test]
fn the_node_file_the_trailers_and_the_numbers_of_level_six_stay() {
    let mut golden = Golden::open("level_six");
    let file = NodeFile {
        node: NODE,
        generation: Generation(307),
        clock_high: 308,
        facts: None,
        members: Vec::new(),
        level: 6,
    };
    let ring = Trailer(Some(stored_ring()));
    let history = Trailer(Some(History { reserved: 312, ring, ..History::default() }));
    let owner = Owner { name: "ada".parse().unwrap(), cluster: Some(ClusterId(311)), history };
    let pinned = MemoryStorage::default();
    pinned.write("node", &golden.stored("node-file")).unwrap();
    let stored = NodeFile::read_with_owner(&pinned).unwrap();
    assert_eq!(stored, Some((file.clone(), Some(owner.clone()))));
    let file = NodeFile { level: 8, ..file };
    let written = MemoryStorage::default();
    file.write_with_owner(&written, Some(&owner)).unwrap();
    let pinned = check_file(&mut golden, "node-file-of-level-eight", "node", &written);
    assert_eq!(NodeFile::read_with_owner(&pinned).unwrap(), Some((file, Some(owner))));

    // Each field is set in one sample.
    let stakes = [0, 1, 2, 3].map(|field| Stake {
        has_held_keys: field == 0,
        has_data: field == 1,
        is_alone: field == 2,
        is_answer: field == 3,
    });
    golden.check_postcard("stakes", &stakes);

    let stats = [
        StatId::PROGRESS_STEPS,
        StatId::RESTART_WAIT_MILLIS,
        StatId::HAS_HELD_KEYS,
        StatId::UNUSED_SNAPSHOTS,
        StatId::SECRETS,
        StatId::SECRET_STEP,
        StatId::SECRETS_IN_FILE,
        StatId::SECRET_FILE_UNUSABLE,
        StatId::SECRET_FILE_UNVERIFIED,
        StatId::EXPORTED_AT,
        StatId::BACKED_UP_AT,
        StatId::of_setting(0),
    ];
    golden.check_postcard("figures", &stats);
    golden.finish();
}

/// The ring is the last trailer of the node file, so the further fields of that level are skipped.
#[test]
fn the_stored_ring_of_level_seven_is_read() {
    let mut golden = Golden::open("level_seven");
    let ring: StoredRing = postcard::from_bytes(&golden.stored("stored-ring")).unwrap();
    assert_eq!(ring, stored_ring());
    golden.finish();
}

#[test]
fn the_numbers_of_level_eight_stay() {
    let mut golden = Golden::open("level_eight");
    golden.check_postcard("figures", &[StatId::ROSTER_FILE_FAILING, StatId::UNUSED_WRITES]);
    golden.finish();
}

#[test]
fn the_snapshot_file_keeps_its_bytes() {
    let mut golden = Golden::open("snapshot_file");
    let written = MemoryStorage::default();
    let taken_at = WallMillis(0x2122_2324_2526);
    let head = SnapshotHead { node: NODE, taken_at, clock: 0x3132_3334_3536 };
    let mut writer = SnapshotWriter::begin(&written, head).unwrap();
    writer.put(b"one piece").unwrap();
    writer.put(b"another").unwrap();
    writer.commit().unwrap();
    let pinned = check_file(&mut golden, "file", "snapshot", &written);
    let mut reader = SnapshotReader::open(&pinned).unwrap().unwrap();
    assert_eq!(reader.head, head);
    let pieces: Vec<_> = std::iter::from_fn(|| reader.next_body().unwrap()).collect();
    assert_eq!(pieces, [&b"one piece"[..], b"another"]);
    golden.finish();
}

/// The nonce of the file is random. So the test decrypts the written file, and encrypts it again
/// with a fixed nonce.
#[tokio::test]
async fn the_key_ring_file_keeps_its_bytes() {
    let mut golden = Golden::open("key_file");
    let storage = MemoryStorage::default();
    let waiting = Metrics::unregistered().cluster.files_waiting;
    let files = Files::new(Arc::new(storage.clone()), Executor::Caller, waiting);
    let keys = vec![(4, KeyBytes([0x44; 32])), (200, KeyBytes([0x55; 32]))];
    let record = KeyRingRecord { revision: 300, origin: 301, primary: 200, keys };
    let file = KeyFile::new(&secret(), &cluster(), Randomness::from_seed(1));
    file.write(&record, files).await;
    let seal = FileSeal::new(&secret(), b"CHKKEYS1", cluster());
    let plain = seal.open(&storage.read("keys").unwrap().unwrap()).unwrap();
    let plain = golden.check("plain", &plain);
    storage.write("keys", &golden.check("sealed", &seal.seal(*b"twelve bytes", &plain))).unwrap();
    assert_eq!(file.read(&storage, &secret()).unwrap().to_record(), record);
    golden.finish();
}

#[tokio::test]
async fn keys_derived_from_the_secret_keep_their_bytes() {
    let mut golden = Golden::open("secret");
    let text = golden.check("file", secret().to_file_text().as_bytes());
    let secret = Secret::parse(&text).unwrap();
    golden.check("authority", secret.ca_seed(&cluster()).as_slice());
    golden.check("gossip", secret.gossip_key(&cluster()).as_slice());
    golden.check("digest", &secret.digest_seed(&cluster()).to_be_bytes());
    let folder = tempfile::tempdir().unwrap();
    let config = Config::on_loopback("ada".parse().unwrap(), folder.path());
    let node = start::on_threads(config, Arc::new(MemoryStorage::default())).await.unwrap();
    let hash = node.inner.cluster_state.store().key_hash(b"\x03key");
    golden.check("key-hash-without-a-secret", &hash.to_be_bytes());
    golden.finish();
}
