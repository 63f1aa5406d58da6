//! The library API that release 0.1.0 (commit 83c2581) offers to a program that embeds a node, and
//! that its first build (commit cc93d0a) lacks.

use std::time::Duration;

use chickadee::admin::status::Role;
use chickadee::overview::Level;
use chickadee::types::{ByteSize, Notices};
use chickadee::{Config, Db, Event, KeyEvent, KeyEvents, Node};
use tokio::time::timeout;

use super::both::{Outcome, started};

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test]
async fn slots_are_counted_as_preferred_primary_and_out_of_sync() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let status = node.status();
    let ring = &status.ring;
    let counts = [ring.slots_preferred, ring.slots_primary, ring.slots_out_of_sync];
    assert_eq!(counts, [16_384_u32, 16_384, 0]);
    assert!(status.node.socket.is_some_and(|socket| socket.ends_with("admin.sock")));
    let verdict = status.verdict;
    assert_ne!(verdict.level, Level::Bad, "{} {} {}", verdict.said, verdict.cost, verdict.advice);

    let cluster = node.cluster();
    let counts = cluster.slot_counts();
    assert_eq!([counts.preferred, counts.primary, counts.out_of_sync], [16_384, 16_384, 0]);
    assert_eq!((cluster.primary_slots().len(), cluster.tallies().synced), (16_384, 0));
    let (slot, replicas) = cluster.locate_key(b"bird");
    assert!(replicas[0].preferred && replicas[0].primary && replicas[0].in_sync);
    assert_eq!(cluster.slot_facts([slot].into_iter())[0].place, Some(0));
    node.shutdown().await;
    Ok(())
}

#[test]
fn a_role_is_primary_or_replica() -> Outcome {
    let is_primary = match serde_json::from_str("\"primary\"")? {
        Role::Primary => true,
        Role::Replica => false,
    };
    assert!(is_primary);
    Ok(())
}

#[tokio::test]
async fn events_of_keys_are_heard() -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut config = Config::on_loopback("ada".parse()?, folder.path());
    config.admin.hosts = vec!["cache1.example.com".to_owned()];
    config.client.tcp_keepalive = MINUTE;
    config.client.notices = Notices::default();
    config.client.buffers_limit = ByteSize(2 * config.client.max_value_size.0);
    config.script.time_limit = Duration::from_secs(1);
    let node = Node::start(config).await?;
    timeout(MINUTE, node.ready()).await??;

    let mut events: KeyEvents = node.cache().events();
    assert_eq!(timeout(MINUTE, events.next()).await?, Some(KeyEvent::Missed));
    node.cache().command(&[b"HSET", b"bird", b"name", b"tit"]).await?;
    node.cache().delete("bird").await?;
    let mut heard = Vec::new();
    while heard.len() < 2 {
        let next = timeout(MINUTE, events.next()).await?.ok_or("the node has stopped")?;
        if let KeyEvent::Happened { event, db, key } = next {
            assert_eq!((db, &key[..]), (Db::try_from(0)?, &b"bird"[..]));
            heard.push(event);
        }
    }
    assert_eq!(heard, [Event::HSet, Event::Del]);
    node.shutdown().await;
    Ok(())
}
