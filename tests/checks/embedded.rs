//! The library API: one node in this process, and every method of its cache.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use chickadee::config::{AcksShortfall, MemoryPolicy};
use chickadee::types::ByteSize;
use chickadee::{Cache, Config, Db, Event, KeyEvent, Node, Outcome, Reply};
use chickadee_base::rng::Randomness;
use chickadee_base::types::WallMillis;
use chickadee_node::Seams;
use chickadee_node::persist::DirectoryStorage;
use chickadee_peer::wire::hello::Protocols;
use chickadee_system::runtime::clock::SimulatedClock;
use chickadee_system::runtime::net::Net;
use futures_util::FutureExt;

async fn started(folder: &tempfile::TempDir) -> Result<Node, chickadee::Error> {
    let name = "lone".parse().expect("a name");
    let node = Node::start(Config::on_loopback(name, folder.path())).await?;
    node.ready().await?;
    Ok(node)
}

#[tokio::test]
async fn a_program_keeps_bytes_numbers_and_values() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let node = started(&folder).await?;
    let cache = node.cache();
    assert_eq!(cache.get("absent").await?, None);
    cache.set(b"\0binary\xff", b"\r\n\0").await?;
    assert_eq!(cache.get(b"\0binary\xff").await?.as_deref(), Some(&b"\r\n\0"[..]));

    assert!(cache.set_if_absent("once", "first").await?);
    assert!(!cache.set_if_absent("once", "second").await?);
    assert_eq!(cache.get("once").await?.as_deref(), Some(&b"first"[..]));

    assert_eq!(cache.increment("count", 5).await?, 5);
    assert_eq!(cache.increment("count", -7).await?, -2);

    assert_eq!(cache.ttl("once").await?, None);
    cache.set_for("soon", "gone", Duration::from_hours(24)).await?;
    let left = cache.ttl("soon").await?;
    assert!(left.is_some_and(|left| left > Duration::from_hours(23)), "{left:?}");

    assert!(cache.exists("once").await? && cache.delete("once").await?);
    assert!(!cache.exists("once").await? && !cache.delete("once").await?);
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn errors_describe_their_cause() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let node = started(&folder).await?;
    let cache = node.cache();
    cache.set("text", "five").await?;
    let error = cache.increment("text", 1).await.expect_err("not a number");
    assert_eq!(error.to_string(), "ERR value is not an integer or out of range");
    assert_eq!(error.outcome(), Outcome::Other);
    assert!(matches!(cache.command(&[b"HELLO"]).await, Err(chickadee::Error::Command(_))));
    node.shutdown().await;
    node.stopped().await;
    Ok(())
}

#[tokio::test]
async fn a_write_with_too_few_copies_is_not_executed() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mut config = Config::on_loopback("lone".parse()?, folder.path());
    config.cluster.acks_shortfall = AcksShortfall::Error;
    let node = Node::start(config).await?;
    node.ready().await?;
    let error = node.cache().set("key", "value").await.expect_err("there is no replica");
    assert_eq!(error.outcome(), Outcome::NotExecuted, "{error}");
    assert_eq!(node.cache().get("key").await?, None);
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn a_write_beyond_the_budget_is_out_of_memory() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mut config = Config::on_loopback("lone".parse()?, folder.path());
    config.memory.limit = ByteSize(16 << 20);
    config.memory.policy = MemoryPolicy::Refuse;
    let node = Node::start(config).await?;
    node.ready().await?;
    let value = vec![b'x'; 100_000];
    let mut refusal = None;
    for key in 0..1_000 {
        refusal = node.cache().set(key.to_string(), &value).await.err();
        if refusal.is_some() {
            break;
        }
    }
    let error = refusal.expect("the values exceed the budget");
    assert_eq!(error.outcome(), Outcome::OutOfMemory, "{error}");
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn a_program_receives_key_events() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let node = started(&folder).await?;
    let cache = node.cache();
    let mut events = node.cache().events();
    assert_eq!(events.next().await, Some(KeyEvent::Missed), "the first event is `Missed`");
    cache.set("a", "1").await?;
    cache.in_database(Db::new(3).expect("a valid database")).increment("n", 1).await?;
    cache.delete("a").await?;
    cache.set_for("soon", "gone", Duration::from_millis(30)).await?;
    let expected = [
        (Event::Set, 0, "a"),
        (Event::IncrBy, 3, "n"),
        (Event::Del, 0, "a"),
        (Event::Set, 0, "soon"),
        (Event::Expire, 0, "soon"),
        (Event::Expired, 0, "soon"),
    ];
    for (event, db, key) in expected {
        let db = Db::new(db).expect("a valid database");
        let expected = KeyEvent::Happened { event, db, key: key.into() };
        assert_eq!(events.next().await, Some(expected));
    }
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn databases_are_separate_and_stats_count_reads() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let node = started(&folder).await?;
    let (zero, one): (Cache, Cache) =
        (node.cache(), node.cache().in_database(Db::new(1).ok_or("no database 1")?));
    zero.set("key", "zero").await?;
    one.set("key", "one").await?;
    assert_eq!(zero.get("key").await?.as_deref(), Some(&b"zero"[..]));
    assert_eq!(one.command(&[b"DBSIZE"]).await?, Reply::Integer(1));
    let before = node.stats();
    assert_eq!((before.keys, before.clients), (2, 0));
    zero.get("key").await?;
    zero.get("absent").await?;
    let after = node.stats();
    assert_eq!((after.hits - before.hits, after.misses - before.misses), (1, 1));
    assert!(after.used_bytes > 0 && after.limit_bytes == 64 << 20);
    assert_eq!(node.status().node.name, "lone");
    assert!(node.metrics().contains("chickadee_reads_total"));
    node.shutdown().await;
    Ok(())
}

/// If each check waited for a periodic task, these would take many minutes, and a healthy node
/// would miss a short watchdog.
#[tokio::test]
async fn the_liveness_check_waits_for_no_timer() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let node = started(&folder).await?;
    let checks = async {
        for _ in 0..500 {
            assert_eq!(node.pulse(Duration::from_secs(20)).await, Ok(()));
        }
    };
    Ok(tokio::time::timeout(Duration::from_mins(1), checks).await?)
}

/// `Node::pulse` must detect a lock of the store that is never released. The systemd watchdog
/// relies on this check to restart a node that hangs.
#[tokio::test]
async fn the_liveness_check_takes_every_lock() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let node = started(&folder).await?;
    assert_eq!(node.pulse(Duration::from_secs(20)).await, Ok(()));
    let held = std::sync::mpsc::channel::<()>();
    let release = std::sync::mpsc::channel::<()>();
    let shared = Arc::clone(node.cluster());
    let holder = std::thread::spawn(move || {
        let last = shared.store().shards() - 1;
        let lock = shared.store().lock_shard(last);
        held.0.send(()).expect("the test waits");
        let _released_or_over = release.1.recv();
        drop(lock);
    });
    held.1.recv()?;
    let stuck = node.pulse(Duration::from_millis(300)).await;
    assert!(stuck.is_err_and(|part| part.to_string().contains("lock of the store")));
    release.0.send(())?;
    holder.join().expect("the thread releases the lock");
    assert_eq!(node.pulse(Duration::from_secs(20)).await, Ok(()));
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn the_first_command_after_a_stall_waits_for_the_fence() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let clock = Arc::new(SimulatedClock::new(WallMillis(1_700_000_000_000)));
    let seams = Seams {
        net: Net::Os,
        clock: Arc::<SimulatedClock>::clone(&clock),
        rng: Randomness::from_system(),
        storage: Arc::new(DirectoryStorage::open(folder.path())?),
        protocols: Protocols::OWN,
    };
    let node = Node::start_in(Config::on_loopback("lone".parse()?, folder.path()), seams).await?;
    node.ready().await?;
    let cache = node.cache();
    cache.set("key", "value").await?;

    clock.skip(Duration::from_secs(5));
    assert!(cache.get("key").now_or_never().is_none());
    assert!(node.cluster().fenced().is_some());
    assert_eq!(cache.get("key").await?.as_deref(), Some(&b"value"[..]));
    node.shutdown().await;
    Ok(())
}
