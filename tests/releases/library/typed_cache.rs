//! Typed caches, locks, and the loading of settings.

use std::convert::Infallible;
use std::time::Duration;

use chickadee::config::ConfigError;
use chickadee::{Bytes, Config, Db, Error, Node, TypedCache};

use super::node::{Outcome, started};

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test]
async fn a_typed_cache_stores_and_loads_values() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let seeds: TypedCache<u32> =
        node.cache().typed("seeds:", 2 * MINUTE).load_timeout(MINUTE).refresh_after(MINUTE);
    seeds.set("ada", &7).await?;
    assert_eq!(seeds.get("ada").await?, Some(7));
    assert_eq!(seeds.get_or_load("bob", || async { Ok::<_, Infallible>(8) }).await?, 8);
    assert!(seeds.delete("ada").await?);
    assert_eq!(seeds.get_many(["ada", "cyd"]).await?, [None, None]);
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn a_key_serves_as_a_lock() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let cache = node.cache();
    assert!(cache.set_if_absent_for("lock", "ada", MINUTE).await?);
    assert!(cache.expire("lock", 2 * MINUTE).await?);
    assert!(!cache.delete_if_equal("lock", "bob").await?);
    assert_eq!(cache.get("lock").await?, Some(Bytes::from("ada")));
    assert!(cache.delete_if_equal("lock", "ada").await?);
    assert_eq!(node.status().databases, Some(16));
    node.shutdown().await;
    Ok(())
}

#[test]
fn settings_are_read_and_validated() -> Outcome {
    let folder = tempfile::tempdir()?;
    let missing = Config::from_file(folder.path().join("missing.toml"));
    assert!(matches!(missing, Err(ConfigError::Unreadable { .. })));
    let mut config = Config::on_loopback("ada".parse()?, folder.path());
    config.client.databases = Db::MAX_COUNT;
    config.cluster.restart_wait = MINUTE;
    config.validate()?;
    Ok(())
}

#[test]
fn the_added_items_keep_their_names() {
    assert_eq!(Db::from_number(200).map(Db::get), Some(200));
    assert!(!Error::LoadTimedOut.to_string().is_empty());
    assert!(None.map(Config::for_service).is_none());
    assert!(None.map(Node::address_changed).is_none());
}
