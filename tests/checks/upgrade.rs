//! Nodes of two releases work together in one cluster if they share a protocol version.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chickadee::{Config, Db, Node};
use chickadee_base::rng::Randomness;
use chickadee_node::Seams;
use chickadee_node::persist::DirectoryStorage;
use chickadee_peer::wire::hello::Protocols;
use chickadee_system::runtime::clock::SystemClock;
use chickadee_system::runtime::net::Net;

const KEYS: usize = 200;
/// The timeout of every wait.
const TIMEOUT: Duration = Duration::from_mins(1);

const OLD: Protocols = Protocols { oldest: 8, newest: 8 };
const BOTH: Protocols = Protocols { oldest: 8, newest: 9 };
const NEW: Protocols = Protocols { oldest: 9, newest: 9 };
const OTHER: Protocols = Protocols { oldest: 10, newest: 10 };

/// Starts a node that supports the given protocol versions.
async fn started(
    name: &str,
    folder: &Path,
    protocols: Protocols,
    seeds: Vec<String>,
) -> Result<Node, Box<dyn Error>> {
    started_with(name, folder, protocols, seeds, |_| {}).await
}

async fn started_with(
    name: &str,
    folder: &Path,
    protocols: Protocols,
    seeds: Vec<String>,
    change: impl FnOnce(&mut Config),
) -> Result<Node, Box<dyn Error>> {
    let mut config = Config::on_loopback(name.parse()?, folder.join(name));
    config.cluster.join = seeds;
    change(&mut config);
    let seams = Seams {
        net: Net::Os,
        clock: Arc::new(SystemClock::new()),
        rng: Randomness::from_system(),
        storage: Arc::new(DirectoryStorage::open(&config.node.data_dir)?),
        protocols,
    };
    Ok(Node::start_in(config, seams).await?)
}

fn level(node: &Node) -> u16 {
    node.status().level.map_or(0, |level| level.current)
}

async fn until(holds: impl Fn() -> bool) -> Result<(), Box<dyn Error>> {
    let held = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    Ok(tokio::time::timeout(TIMEOUT, held).await?)
}

fn seed(node: &Node) -> Vec<String> {
    vec![node.addresses().peer.to_string()]
}

async fn ready(nodes: &[Node]) -> Result<(), Box<dyn Error>> {
    for node in nodes {
        tokio::time::timeout(TIMEOUT, node.ready()).await??;
    }
    Ok(())
}

/// Checks that every node finds every key and increments the shared counter.
async fn serve(nodes: &[Node], counted: &mut i64) -> Result<(), Box<dyn Error>> {
    for node in nodes {
        for key in 0..KEYS {
            let found = node.cache().get(format!("key:{key}")).await?;
            assert_eq!(found.as_deref(), Some(key.to_string().as_bytes()));
        }
        *counted += 1;
        assert_eq!(node.cache().increment("count", 1).await?, *counted);
    }
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
async fn a_cluster_goes_from_one_protocol_to_the_next_node_by_node() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mut nodes = vec![started("ada", folder.path(), OLD, Vec::new()).await?];
    for name in ["bob", "cyd"] {
        nodes.push(started(name, folder.path(), OLD, seed(&nodes[0])).await?);
    }
    ready(&nodes).await?;
    let cache = nodes[0].cache();
    let mut counted = 0;
    for key in 0..KEYS {
        cache.set(format!("key:{key}"), key.to_string()).await?;
    }
    serve(&nodes, &mut counted).await?;

    // Restart each node as the next release.
    for name in ["ada", "bob", "cyd"] {
        nodes.remove(0).shutdown().await;
        nodes.push(started(name, folder.path(), BOTH, seed(&nodes[0])).await?);
        ready(&nodes).await?;
        serve(&nodes, &mut counted).await?;
    }
    assert!(nodes.iter().all(|node| node.status().node.protocol == 9));

    assert!(nodes.iter().all(|node| level(node) == 8), "a rollback is still possible");

    // One more restart, without the grace period for rollbacks, so that the cluster level rises.
    nodes.remove(0).shutdown().await;
    let hasty = |config: &mut Config| config.cluster.upgrade_grace = Duration::ZERO;
    nodes.push(started_with("ada", folder.path(), BOTH, seed(&nodes[0]), hasty).await?);
    ready(&nodes).await?;
    until(|| nodes.iter().all(|node| level(node) == 9)).await?;

    // At cluster level 9, a node that has dropped the older protocol version can join.
    nodes.push(started("dee", folder.path(), NEW, seed(&nodes[0])).await?);
    ready(&nodes).await?;
    serve(&nodes, &mut counted).await?;
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

#[tokio::test]
async fn a_node_without_a_common_protocol_is_refused() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mut nodes = vec![started("ada", folder.path(), OLD, Vec::new()).await?];
    nodes.push(started("bob", folder.path(), BOTH, seed(&nodes[0])).await?);
    ready(&nodes).await?;
    // This node is configured to form a cluster if it finds none.
    let forms = |config: &mut Config| config.cluster.form = true;
    let stranger = started_with("eve", folder.path(), OTHER, seed(&nodes[0]), forms).await?;
    let refused = |node: &Node| {
        let metrics = node.metrics();
        let line =
            metrics.lines().find(|line| line.contains("handshakes_total{result=\"refused\"}"));
        line.is_some_and(|line| !line.ends_with(" 0"))
    };
    until(|| refused(&nodes[0])).await?;
    until(|| stranger.status().verdict.cost.contains("no common protocol version")).await?;
    assert!(!stranger.status().ready);
    assert!(nodes.iter().all(|node| node.members().len() == 2 && node.status().ready));
    stranger.shutdown().await;
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

#[tokio::test]
async fn a_database_above_15_needs_the_setting() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let db = Db::from_number(16).ok_or("no database 16")?;
    assert_eq!((Db::new(16), Db::from_number(Db::MAX_COUNT)), (None, None));
    let node = started("ada", folder.path(), Protocols::OWN, Vec::new()).await?;
    node.ready().await?;
    let zero = node.cache();
    zero.set("key", "zero").await?;
    let cache = zero.in_database(db);
    for refusal in [
        cache.set("key", "sixteen").await.err(),
        cache.get("key").await.err(),
        zero.command(&[b"MOVE", b"key", b"16"]).await.err(),
        zero.command(&[b"COPY", b"key", b"other", b"DB", b"16"]).await.err(),
        zero.command(&[b"EVAL", b"return redis.call('SELECT', 16)", b"0"]).await.err(),
    ] {
        assert!(format!("{refusal:?}").contains("out of range"), "{refusal:?}");
    }
    let mut config = Config::on_loopback("ada".parse()?, folder.path().join("ada"));
    config.client.databases = 17;
    node.reload(&config)?;
    cache.set("key", "sixteen").await?;
    assert_eq!(cache.get("key").await?.as_deref(), Some(&b"sixteen"[..]));
    assert_eq!(node.cache().get("key").await?.as_deref(), Some(&b"zero"[..]));
    node.shutdown().await;
    Ok(())
}
