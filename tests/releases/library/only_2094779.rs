//! The library API that release 0.2.0 (commit 2094779) offers to a program that embeds a node, and
//! that release 0.1.0 lacks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chickadee::admin::status::{ClusterLevel, StalledIntent};
use chickadee::cluster::ClusterState;
use chickadee::config::{ClusterCommands, Compression, MinorityPolicy, SentinelConfig};
use chickadee::{Config, Error, Event, KeyEvent, Node};
use tokio::time::timeout;

use super::both::{Outcome, started};

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test]
async fn a_node_starts_with_the_added_settings() -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut config = Config::on_loopback("ada".parse()?, folder.path());
    config.metric_prefixes = vec!["page:".to_owned()];
    config.protected_prefixes = vec!["queue:".to_owned()];
    config.cluster.repair_interval = MINUTE;
    config.cluster.upgrade_grace = MINUTE;
    config.client.moving_address = true;
    [config.cluster.minority, _] = [MinorityPolicy::Refuse, MinorityPolicy::Serve];
    [config.peer.compression, ..] = [Compression::Lz4, Compression::Auto, Compression::Off];
    [config.client.cluster_commands, ..] =
        [ClusterCommands::Never, ClusterCommands::Auto, ClusterCommands::Always];
    config.sentinel = SentinelConfig::default();
    config.sentinel.name = Some("flock".to_owned());
    config.sentinel.listen = vec!["127.0.0.1:0".parse()?];
    config.sentinel.tls_listen = Vec::<SocketAddr>::new();
    let node = Node::start(config).await?;
    timeout(MINUTE, node.ready()).await??;
    assert!(node.addresses().sentinel.is_some_and(|address| address.port() != 0));
    assert_eq!(node.addresses().sentinel_tls, None::<SocketAddr>);
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn the_level_and_the_transactions_are_reported() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let status = node.status();
    let ClusterLevel { current, supported, pending, waiting_for, raise_at, .. } =
        status.level.ok_or("the node reports its level")?;
    assert!(current >= 2_u16 && current == supported && !pending && raise_at.is_none());
    assert_eq!(waiting_for, Vec::<String>::new());
    assert_eq!(node.members()[0].supported_level, Some(supported));
    let fields = |it: StalledIntent| (it.slot, it.home_slot, it.home_nodes, it.age_seconds);
    assert_eq!(status.stalled_intent.map(fields), None::<(u16, u16, Vec<String>, f64)>);

    let cluster: &Arc<ClusterState> = node.cluster();
    assert_eq!(cluster.stalled_intent().map(|it| (it.slot, it.home, it.age)), None);
    assert_eq!([cluster.running_transactions(), cluster.awaited_members()], [0_usize; 2]);
    assert!(cluster.transaction_timeout() > Duration::ZERO);
    assert!(!cluster.has_unproved_copies() && cluster.members_to_remember().len() <= 1);
    assert_eq!(cluster.cached_scripts(), (0_usize, 0_usize));
    node.shutdown().await;
    Ok(())
}

#[test]
fn an_error_has_an_outcome() {
    for (text, outcome) in [
        ("TRYAGAIN later", chickadee::Outcome::NotExecuted),
        ("ERR outcome unknown", chickadee::Outcome::Unknown),
        ("OOM no memory", chickadee::Outcome::OutOfMemory),
        ("ERR syntax error", chickadee::Outcome::Other),
    ] {
        assert_eq!(Error::Command(text.to_owned()).outcome(), outcome);
    }
}

#[tokio::test]
async fn the_events_of_a_move_are_heard() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let mut events = node.cache().events();
    assert_eq!(timeout(MINUTE, events.next()).await?, Some(KeyEvent::Missed));
    node.cache().set("bird", "tit").await?;
    node.cache().command(&[b"MOVE", b"bird", b"1"]).await?;
    let mut heard = Vec::new();
    while heard.len() < 3 {
        let next = timeout(MINUTE, events.next()).await?.ok_or("the node has stopped")?;
        if let KeyEvent::Happened { event, .. } = next {
            heard.push(event);
        }
    }
    assert!(heard.contains(&Event::MoveFrom) && heard.contains(&Event::MoveTo), "{heard:?}");
    node.shutdown().await;
    Ok(())
}
