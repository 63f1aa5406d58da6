//! The state of a node and its handles after each kind of stop.

use chickadee::{Cache, Config, Error, Node};
use futures_util::{FutureExt, StreamExt};
use tokio::time::timeout;

use super::{TIMEOUT, TestResult, pair, ready, service, without_tokio};

async fn assert_stopped(cache: &Cache) {
    let errors = [
        cache.get("key").await.err(),
        cache.get_many(["key"]).await.err(),
        cache.exists("key").await.err(),
        cache.set("key", "value").await.err(),
        cache.delete("key").await.err(),
        cache.command(&[b"BLPOP", b"jobs", b"0"]).await.err(),
    ];
    assert!(errors.iter().all(|it| matches!(it, Some(Error::Stopped))), "{errors:?}");
    assert_eq!(cache.events().next().await, None);
    assert_eq!(format!("{cache:?}"), "Cache { db: 0, is_stopped: true, .. }");
}

#[tokio::test]
async fn every_kind_of_stop_ends_calls_and_events_and_removes_a_temporary_folder() -> TestResult {
    for kind in ["shutdown", "leave", "drop"] {
        let config = service()?;
        let node = ready(config.clone()).await?;
        let cache = node.cache();
        let events = cache.events();
        let mut blocked = Box::pin(cache.command(&[b"BLPOP", b"jobs", b"0"]));
        assert!((&mut blocked).now_or_never().is_none());
        cache.set("key", "value").await?;
        assert!(config.node.data_dir.exists());
        match kind {
            "shutdown" => node.shutdown().await,
            "leave" => assert!(node.leave().await > 0),
            _ => drop(node),
        }
        let blocked = timeout(TIMEOUT, blocked).await?;
        assert!(matches!(blocked, Err(Error::Stopped)), "{kind}: {blocked:?}");
        timeout(TIMEOUT, events.count()).await?;
        timeout(TIMEOUT, assert_stopped(&cache)).await?;
        assert!(!config.node.data_dir.exists(), "{kind}");
    }
    Ok(())
}

#[tokio::test]
async fn a_successor_gets_the_folder_and_the_ports_while_the_old_handles_exist() -> TestResult {
    let folder = tempfile::tempdir()?;
    let mut config = Config::on_loopback("ada".parse()?, folder.path());
    config.cluster.name = "shop".parse()?;
    config.node.threads = 2;
    // No other test takes ports of this address while they are free.
    let host = if cfg!(target_os = "linux") { "127.0.0.98:0" } else { "127.0.0.1:0" }.parse()?;
    config.client.listen = vec![host];
    config.admin.listen = vec![host];
    let (_peer, stopped) = pair(config.clone()).await?;
    let addresses = stopped.addresses();
    config.peer.listen = addresses.peer;
    config.gossip.listen = addresses.gossip;
    config.client.listen = vec![addresses.client];
    config.client.cluster_listen = vec![addresses.cluster];
    config.admin.listen = addresses.admin.into_iter().collect();
    stopped.cache().set("key", "value").await?;
    stopped.shutdown().await;
    assert!(matches!(stopped.reload(&config), Err(Error::Stopped)));

    let crashed = ready(config.clone()).await?;
    let cache = crashed.cache();
    assert!(cache.exists("key").await?);
    drop(stopped);
    assert!(matches!(Node::start(config.clone()).await, Err(Error::Storage(_))));

    drop(crashed);
    Node::start(config).await?;
    assert_stopped(&cache).await;
    Ok(())
}

#[test]
fn a_node_lives_without_a_runtime_of_its_caller() -> TestResult {
    without_tokio(async {
        let config = service()?;
        let node = Node::start(config.clone()).await?;
        node.ready().await?;
        node.reload(&config)?;
        assert_eq!(node.pulse(TIMEOUT).await, Ok(()));
        assert_eq!(node.cache().increment("count", 1).await?, 1);
        assert!(node.cache().delete("count").await?);
        assert!(format!("{node:?}").contains(&node.status().node.name));
        node.shutdown().await;
        Ok(())
    })
}
