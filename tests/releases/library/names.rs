//! The remaining settings, parts of the status, and variants.

use std::path::PathBuf;
use std::time::Duration;

use chickadee::admin::AdminError;
use chickadee::admin::status::{
    Activity, ActivityKind, ClusterLevel, MemberCounts, NodeStatus, RingStatus, StalledIntent,
    Stamp, StoreStatus, WorkProgress,
};
use chickadee::config::{
    Acks, AcksShortfall, AdminConfig, ClientConfig, ClusterCommands, ClusterConfig, ClusterEvents,
    Compression, GossipConfig, GossipProfile, LogConfig, LogFormat, MemoryConfig, MemoryPolicy,
    MinorityPolicy, NodeConfig, PeerConfig, ReadPolicy, ScriptConfig, SecurityConfig,
    SentinelConfig, SnapshotConfig, StopPolicy,
};
use chickadee::overview::{Level, Verdict};
use chickadee::types::{ByteSize, ClusterName, Notices, Zone};
use chickadee::{Config, Error, Status};

use super::node::{Outcome, started};

const MINUTE: Duration = Duration::from_mins(1);

fn configure_clients(client: &mut ClientConfig) {
    client.unix_socket = None::<PathBuf>;
    client.unix_socket_mode = 0o660;
    client.tcp_keepalive = MINUTE;
    client.notices = Notices::default();
    client.buffers_limit = ByteSize(2 * client.max_value_size.0);
    client.ordered_writes = true;
    client.moving_address = true;
    [client.reads, _] = [ReadPolicy::Nearest, ReadPolicy::Primary];
    [client.cluster_events, _] = [ClusterEvents::All, ClusterEvents::Own];
    [client.cluster_commands, ..] =
        [ClusterCommands::Never, ClusterCommands::Auto, ClusterCommands::Always];
}

fn configure_cluster(cluster: &mut ClusterConfig) {
    cluster.repair_interval = MINUTE;
    cluster.upgrade_grace = MINUTE;
    [cluster.acks, ..] = [Acks::One, Acks::Quorum, Acks::All];
    [cluster.acks_shortfall, _] = [AcksShortfall::Accept, AcksShortfall::Error];
    [cluster.minority, _] = [MinorityPolicy::Refuse, MinorityPolicy::Serve];
    [cluster.on_stop, _] = [StopPolicy::Leave, StopPolicy::Pause];
}

#[test]
fn every_section_is_configured() -> Outcome {
    let mut config = Config::on_loopback("ada".parse()?, "data");
    configure_clients(&mut config.client);
    configure_cluster(&mut config.cluster);
    config.cluster.name = "flock".parse::<ClusterName>()?;
    let NodeConfig { zone, network, .. } = &mut config.node;
    *zone = Some("north".parse::<Zone>()?);
    *network = None;
    let GossipConfig { profile, .. } = &mut config.gossip;
    [*profile, _] = [GossipProfile::Wan, GossipProfile::Lan];
    let PeerConfig { compression, .. } = &mut config.peer;
    [*compression, ..] = [Compression::Lz4, Compression::Auto, Compression::Off];
    let AdminConfig { hosts, metric_prefixes, .. } = &mut config.admin;
    hosts.push("cache1.example.com".to_owned());
    metric_prefixes.push("page:".to_owned());
    let MemoryConfig { policy, protect, .. } = &mut config.memory;
    [*policy, ..] = [MemoryPolicy::Evict, MemoryPolicy::EvictVolatile, MemoryPolicy::Refuse];
    protect.push("queue:".to_owned());
    let LogConfig { format, .. } = &mut config.log;
    [*format, ..] = [LogFormat::Auto, LogFormat::Text, LogFormat::Json, LogFormat::Journald];
    let ScriptConfig { time_limit, .. } = &mut config.script;
    *time_limit = Duration::from_secs(1);
    let SnapshotConfig { interval, .. } = &mut config.snapshot;
    *interval = MINUTE;
    config.security = SecurityConfig::default();
    config.sentinel = SentinelConfig::default();
    config.sentinel.name = Some("flock".to_owned());
    config.sentinel.listen = vec!["127.0.0.1:0".parse()?];
    config.sentinel.tls_listen = Vec::new();
    Ok(config.validate()?)
}

#[tokio::test]
async fn every_part_of_the_status_is_read() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let Status {
        node: own, verdict, level, progress, members, ring, store, stalled_intent, ..
    } = node.status();
    let NodeStatus { socket, .. } = own;
    assert!(socket.is_some_and(|socket| socket.ends_with("admin.sock")));
    let Verdict { level: health, said, cost, advice, .. } = verdict;
    let is_served = [Level::Well, Level::Busy, Level::Care, Level::Soft].contains(&health);
    assert!(is_served && health != Level::Bad, "{said} {cost} {advice}");
    let ClusterLevel { current, supported, pending, waiting_for, raise_at, .. } =
        level.ok_or("the node reports its level")?;
    assert!(current == supported && !pending && waiting_for.is_empty());
    assert_eq!(raise_at, None::<Stamp>);
    let WorkProgress { steps: _, activities, .. } = progress.ok_or("the node reports its work")?;
    let kinds = [ActivityKind::Saving, ActivityKind::Loading, ActivityKind::HandingOver];
    for Activity { kind, done, total, .. } in activities {
        assert!(kinds.contains(&kind) && done <= total);
    }
    let RingStatus { slots_preferred, slots_primary, slots_out_of_sync, .. } = ring;
    assert_eq!([slots_preferred, slots_primary, slots_out_of_sync], [16_384_u32, 16_384, 0]);
    let (MemberCounts { alive, .. }, StoreStatus { keys, .. }) = (members, store);
    assert_eq!((alive, keys), (1, 0));
    let describe = |StalledIntent { slot, home_slot, home_nodes, age_seconds, .. }| {
        format!("{slot} {home_slot} {home_nodes:?} {age_seconds}")
    };
    assert_eq!(stalled_intent.map(describe), None);
    assert_eq!([node.addresses().sentinel, node.addresses().sentinel_tls], [None, None]);
    assert!(node.members()[0].supported_level.is_some());
    node.shutdown().await;
    Ok(())
}

#[test]
fn errors_tell_whether_to_retry() {
    use chickadee::Outcome::{NotExecuted, Other, OutOfMemory, Unknown};

    let outcome = |text: &str| Error::Command(text.to_owned()).outcome();
    let outcomes = ["TRYAGAIN later", "ERR outcome unknown", "OOM full", "WRONGTYPE"].map(outcome);
    assert_eq!(outcomes, [NotExecuted, Unknown, OutOfMemory, Other]);
    let is_about_ports = |error: &Error| {
        matches!(error, Error::NoAddress(_) | Error::UnixSocket { .. } | Error::Admin(_))
    };
    assert!(!is_about_ports(&Error::LoadFailed));
    assert!(None::<AdminError>.map(Error::from).is_none());
}
