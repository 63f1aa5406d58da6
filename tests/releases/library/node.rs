//! Starts, inspects and stops a node, and runs commands at it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chickadee::config::{Acks, AcksShortfall, GossipProfile, LogFormat, MemoryPolicy};
use chickadee::types::{ByteSize, MemberState, Phase, Weight};
use chickadee::{
    Addresses, Cache, Config, Db, Error, LoadError, Member, Node, NodeName, Reply, Stats, Status,
};

pub(super) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const MINUTE: Duration = Duration::from_mins(1);

/// Starts a node that is alone, and waits until it is ready.
pub(super) async fn started(folder: &Path) -> Outcome<Node> {
    let node = Node::start(Config::on_loopback("ada".parse()?, folder)).await?;
    tokio::time::timeout(MINUTE, node.ready()).await??;
    Ok(node)
}

fn configured(name: NodeName, folder: &Path) -> Outcome<Config> {
    let mut config = Config::on_loopback(name.clone(), folder);
    let any: SocketAddr = "127.0.0.1:0".parse()?;
    config.node.name = name;
    config.node.zone = Some("north".parse()?);
    config.node.weight = Weight::DEFAULT;
    config.node.threads = 1;
    config.node.data_dir = folder.into();
    config.cluster.name = "flock".parse()?;
    config.cluster.join = Vec::<String>::new();
    config.cluster.form = true;
    config.cluster.replicas = 2;
    config.cluster.acks = Acks::All;
    config.cluster.acks_shortfall = AcksShortfall::Accept;
    config.cluster.virtual_nodes = 64;
    config.cluster.ring_grace = MINUTE;
    config.cluster.tombstone_grace = 60 * MINUTE;
    config.cluster.leave_timeout = MINUTE;
    config.gossip.listen = any;
    config.gossip.advertise = None::<SocketAddr>;
    config.gossip.profile = GossipProfile::Lan;
    config.gossip.probe_interval = None::<Duration>;
    config.peer.listen = any;
    config.peer.advertise = None::<SocketAddr>;
    config.peer.call_timeout = Duration::from_secs(5);
    config.peer.lanes = 2;
    config.peer.max_mtu = 1400;
    config.peer.disable_gso = true;
    config.peer.sync_rate = ByteSize(64 << 20);
    config.admin.listen = vec![any];
    config.admin.socket = folder.join("admin.sock");
    config.memory.limit = ByteSize(32 << 20);
    config.memory.policy = MemoryPolicy::Refuse;
    config.snapshot.enabled = true;
    config.snapshot.interval = Duration::ZERO;
    config.log.level = "info".into();
    config.log.format = LogFormat::Json;
    configure_clients(&mut config, any);
    Ok(config)
}

fn configure_clients(config: &mut Config, any: SocketAddr) {
    let (client, security) = (&mut config.client, &mut config.security);
    client.listen = vec![any];
    client.cluster_listen = vec![any];
    client.advertise = None::<SocketAddr>;
    client.cluster_advertise = None::<SocketAddr>;
    client.tls_listen = Vec::<SocketAddr>::new();
    client.cluster_tls_listen = Vec::<SocketAddr>::new();
    client.op_timeout = Duration::from_secs(20);
    client.max_clients = 100;
    client.idle_timeout = MINUTE;
    client.output_buffer_limit = ByteSize(4 << 20);
    client.max_value_size = ByteSize(1 << 20);
    client.danger_allow_anonymous = false;
    for file in [
        &mut client.tls_cert_file,
        &mut client.tls_key_file,
        &mut client.tls_client_ca_file,
        &mut client.password_file,
        &mut client.acl_file,
        &mut security.secret_file,
        &mut security.cert_file,
        &mut security.key_file,
        &mut security.ca_file,
    ] {
        *file = None::<PathBuf>;
    }
}

#[expect(clippy::large_types_passed_by_value, reason = "programs may copy `Addresses`")]
fn check_status(status: &Status, addresses: Addresses) {
    assert_eq!((status.node.name.as_str(), status.node.zone.as_deref()), ("ada", Some("north")));
    assert!(status.node.id.len() == 32 && !status.node.version.is_empty());
    assert!(status.node.protocol >= 1 && status.uptime_seconds >= 0.0);
    assert_eq!((status.cluster.as_str(), status.ready), ("flock", true));
    assert_eq!((status.phase, status.fenced.as_deref()), (Phase::Active, None));
    let members = status.members;
    assert_eq!([members.alive, members.suspect, members.dead, members.left], [1_u32, 0, 0, 0]);
    let ring = &status.ring;
    assert_eq!((ring.placement_id.len(), ring.nodes, ring.slots_replica), (16, 1_u32, 0_u32));
    assert!(ring.slots_under_replicated <= 16_384);
    let store = status.store;
    assert_eq!([store.keys, store.tombstones, store.limit_bytes], [0_u64, 0, 32 << 20]);
    assert!(store.used_bytes < store.limit_bytes);
    assert_eq!(status.addresses, addresses);
    let Addresses { client, cluster, gossip, peer, admin, .. } = addresses;
    assert!([client, cluster, gossip, peer].iter().all(|address| address.port() != 0));
    assert!(admin.is_some() && addresses.client_tls.or(addresses.cluster_tls).is_none());
}

fn check_member(member: &Member, status: &Status) {
    let addresses = status.addresses;
    assert_eq!((&member.id, &member.name), (&status.node.id, &status.node.name));
    assert_eq!((member.state, member.phase), (MemberState::Alive, Phase::Active));
    assert!(member.is_self && member.since.0.0 > 0 && member.generation > 0);
    assert_eq!((member.gossip, member.peer), (addresses.gossip, Some(addresses.peer)));
    assert_eq!((member.client, member.cluster), (Some(addresses.client), Some(addresses.cluster)));
    assert_eq!((member.admin, member.weight), (addresses.admin, 1_u8));
    assert_eq!((&member.zone, member.rtt_seconds), (&status.node.zone, None::<f64>));
    assert_eq!(member.version.as_ref(), Some(&status.node.version));
}

#[tokio::test]
async fn a_node_is_configured_watched_and_stopped() -> Outcome {
    let folder = tempfile::tempdir()?;
    let config = configured("ada".parse()?, folder.path())?;
    let node = Node::start(config.clone()).await?;
    tokio::time::timeout(MINUTE, node.ready()).await??;
    assert_eq!(node.reasons(), Vec::<String>::new());
    let status: Status = node.status();
    check_status(&status, node.addresses());
    let members: Vec<Member> = node.members();
    check_member(&members[0], &status);
    assert_eq!(serde_json::from_value::<Status>(serde_json::to_value(&status)?)?, status);
    node.reload(&config)?;
    assert!(node.metrics().contains("chickadee_ready 1"));
    node.cache().set("key", "value").await?;
    assert!(!node.is_stopping());
    node.shutdown().await;
    node.stopped().await;
    assert!(node.is_stopping());
    Ok(())
}

#[tokio::test]
async fn keys_are_written_and_read() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let cache: Cache = node.cache();
    cache.set("bird", b"tit").await?;
    assert_eq!(cache.get("bird").await?.as_deref(), Some(&b"tit"[..]));
    assert!(!cache.set_if_absent("bird", "jay").await? && cache.exists("bird").await?);
    cache.set_for("seed", "sunflower", 60 * MINUTE).await?;
    assert!(cache.ttl("seed").await?.is_some() && cache.delete("seed").await?);
    assert_eq!(cache.increment("count", -3).await?, -3);
    assert!(matches!(cache.increment("bird", 1).await, Err(Error::Command(_))));

    cache.set_many([("a", "1"), ("b", "2")], None).await?;
    assert_eq!(cache.get_many(["a", "none"]).await?, [Some("1".into()), None]);
    assert!(cache.delete("a").await? && cache.delete("b").await?);

    let last = Db::new(Db::COUNT - 1).ok_or("there are sixteen databases")?;
    assert_eq!((Db::all().last(), Db::default().get()), (Some(last), 0));
    assert_eq!(cache.in_database(last).get("bird").await?, None);
    let reply = cache.command(&[b"MGET", b"bird", b"seed"]).await?;
    assert_eq!(reply, Reply::Array(vec![Reply::bulk("tit"), Reply::Null]));

    let Stats { keys, used_bytes, limit_bytes, hits, misses, expired, evicted, clients, .. } =
        node.stats();
    assert_eq!((keys, expired, evicted, clients), (2_u64, 0_u64, 0_u64, 0_usize));
    assert!(hits > 0 && misses > 0 && used_bytes < limit_bytes);

    let failed = cache.get_or_load("c", MINUTE, || async { Err::<String, _>("down") }).await;
    assert!(matches!(failed, Err(LoadError::Loader("down"))));
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn a_node_is_joined_and_left() -> Outcome {
    let (first_folder, second_folder) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let config = Config::on_loopback("ada".parse()?, first_folder.path());
    let first = Node::start(config).await?;
    let name: NodeName = "bob".parse()?;
    assert_eq!(name.as_str(), name.to_string());
    let mut config = Config::on_loopback(name, second_folder.path());
    config.cluster.join = vec![first.addresses().peer.to_string()];
    let second = Node::start(config).await?;
    tokio::time::timeout(MINUTE, second.ready()).await??;
    second.cache().set("bird", "tit").await?;
    assert_eq!(second.leave().await, 0_usize);
    assert!(first.cache().exists("bird").await?);
    first.shutdown().await;
    Ok(())
}

#[test]
fn replies_are_decoded() -> Outcome {
    let one = || Reply::Integer(1);
    for (bytes, reply) in [
        ("+OK\r\n", Reply::ok()),
        ("+a\r\n", Reply::Simple(b"a".to_vec())),
        ("-a\r\n", Reply::Error(b"a".to_vec())),
        ("$1\r\na\r\n", Reply::Bulk(b"a".to_vec())),
        ("*-1\r\n", Reply::NullArray),
        ("%1\r\n:1\r\n:1\r\n", Reply::Map(vec![(one(), one())])),
        ("~1\r\n:1\r\n", Reply::Set(vec![one()])),
        (">1\r\n:1\r\n", Reply::Push(vec![one()])),
        (",1.5\r\n", Reply::Double(1.5)),
        ("#t\r\n", Reply::Boolean(true)),
        ("(12\r\n", Reply::BigNumber("12".to_owned())),
        ("=5\r\ntxt:a\r\n", Reply::Verbatim { format: *b"txt", text: b"a".to_vec() }),
    ] {
        assert_eq!(Reply::decode(bytes.as_bytes())?, Some((reply, bytes.len())));
    }
    assert_eq!(Reply::error("ERR no").as_error().as_deref(), Some("ERR no"));
    Ok(())
}

#[tokio::test]
async fn errors_are_told_apart() -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut config = Config::on_loopback("ada".parse()?, folder.path());
    config.security.secret_file = Some(folder.path().join("missing"));
    let cause = match Node::start(config).await.err().ok_or("the node has no secret")? {
        Error::Secret(_) => "secret",
        Error::Settings(_) | Error::Users(_) | Error::Pem(_) => "settings",
        Error::Storage(_) | Error::NodeFile(_) => "files",
        Error::Bind { .. } | Error::Transport(_) | Error::Admin(_) => "network",
        Error::Thread(_) | Error::Stopped => "threads",
        _ => "other",
    };
    assert_eq!(cause, "secret");
    Ok(())
}
