//! The library API that release 0.3.0 (commit 948f281) offers to a program that embeds a node, and
//! that release 0.2.0 lacks.

use std::time::Duration;

use chickadee::config::{ClusterEvents, ReadPolicy, StopPolicy};
use chickadee::types::eviction::{Nominee, NomineeState, UseCount};
use chickadee::types::{CallId, Receipt, WriteId};
use chickadee::{Config, Error, Event, LoadError, Node};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::both::{Outcome, started};

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test]
async fn a_node_starts_with_the_added_settings() -> Outcome {
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("clients");
    let mut config = Config::on_loopback("ada".parse()?, folder.path());
    config.client.unix_socket = Some(socket.clone());
    config.client.unix_socket_mode = 0o600_u32;
    [config.cluster.on_stop, _] = [StopPolicy::Pause, StopPolicy::Leave];
    [config.client.reads, _] = [ReadPolicy::Primary, ReadPolicy::Nearest];
    [config.client.cluster_events, _] = [ClusterEvents::Own, ClusterEvents::All];
    let node = Node::start(config).await?;
    timeout(MINUTE, node.ready()).await??;
    UnixStream::connect(socket).await?;
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn many_keys_are_written_and_read_at_once() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    node.cache().set_many([("bird", "tit"), ("tree", "oak")], Some(MINUTE * 60)).await?;
    let values = node.cache().get_many(["tree", "missing", "bird"]).await?;
    assert_eq!(values, [Some("oak".into()), None, Some("tit".into())]);
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn a_missing_value_is_loaded_once() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let cache = node.cache();
    let load = |result: Result<&'static str, u8>| {
        cache.get_or_load("bird", MINUTE * 60, move || async move { result })
    };
    assert!(matches!(load(Err(7)).await, Err(LoadError::Loader(7))));
    assert_eq!(load(Ok("tit")).await?, "tit");
    assert_eq!(load(Ok("jay")).await?, "tit");
    assert!(matches!(LoadError::<u8>::from(Error::Stopped), LoadError::Cache(Error::Stopped)));
    node.shutdown().await;
    Ok(())
}

#[test]
fn the_added_types_keep_their_names() {
    let call = |it: CallId| (it.series, it.number, it.lag, it.watermark());
    let write = |it: WriteId| (call(it.call), it.index);
    assert_eq!(None.map(|it: Receipt<'static>| (write(it.id), it.reply)), None);
    assert_eq!(None.map(|it: Nominee| (it.slot, it.hash, it.version, it.state)), None);
    assert_eq!(None.map(|it: UseCount| (it.slot, it.hash, it.uses)), None);
    assert!(![NomineeState::Held, NomineeState::Unconfirmed].contains(&NomineeState::Dropped));
    assert_eq!(Event::HExpired.name(), "hexpired");
}
