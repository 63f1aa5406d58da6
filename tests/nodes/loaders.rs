//! `get_or_load`, `get_many` and `set_many` in a cluster of embedded nodes.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::cell::Cell;
use std::future::{pending, ready};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use chickadee::types::ByteSize;
use chickadee::{Cache, Config, Db, KeyEvent, LoadError, Node, Reply};
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join, join_all};
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::support::WAIT_TIMEOUT;

const TTL: Duration = Duration::from_hours(1);

/// A value beyond the memory limit of these nodes.
static TOO_LARGE: LazyLock<String> = LazyLock::new(|| "x".repeat(20 << 20));

type Loaded = Result<&'static str, &'static str>;
type Call<'a> = LocalBoxFuture<'a, Result<Bytes, LoadError<&'static str>>>;

pub(crate) async fn cluster() -> (TempDir, Vec<Node>, [Cache; 3]) {
    cluster_of().await
}

pub(crate) async fn cluster_of<const N: usize>() -> (TempDir, Vec<Node>, [Cache; N]) {
    let folder = tempfile::tempdir().unwrap();
    let mut nodes: Vec<Node> = Vec::new();
    for name in &["a", "b", "c"][..N] {
        let mut config = Config::on_loopback(name.parse().unwrap(), folder.path().join(name));
        config.node.threads = 2;
        config.memory.limit = ByteSize(16 << 20);
        config.cluster.join.extend(nodes.first().map(|seed| seed.addresses().peer.to_string()));
        nodes.push(Node::start(config).await.unwrap());
    }
    let is_settled = |node: &Node| {
        let ring = node.status().ring;
        node.reasons().is_empty()
            && ring.nodes as usize == N
            && ring.slots_primary == ring.slots_preferred
            && (ring.slots_under_replicated == 0 || N == 1)
    };
    until(async || nodes.iter().all(is_settled)).await;
    let caches = std::array::from_fn(|number| nodes[number].cache());
    (folder, nodes, caches)
}

/// Shows that a multi-threaded runtime can run `call`.
pub(crate) fn sendable<F: Send>(call: F) -> F {
    call
}

pub(crate) async fn until(condition: impl AsyncFn() -> bool) {
    let met = async {
        while !condition().await {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT_TIMEOUT, met.boxed_local()).await.unwrap();
}

/// Calls `get_or_load` with a loader that returns `value` at once.
async fn load(cache: &Cache, key: &str, value: &'static str) -> Bytes {
    let call = cache.get_or_load(key, TTL, || ready(Loaded::Ok(value)));
    timeout(WAIT_TIMEOUT, call).await.unwrap().unwrap()
}

/// Runs `get_or_load` until its loader has begun. Awaiting the returned call runs `rest`.
async fn begin<'a>(
    cache: &'a Cache,
    key: &'a str,
    rest: impl Future<Output = Loaded> + 'a,
) -> Call<'a> {
    let (begin, begun) = oneshot::channel();
    let (resume, resumed) = oneshot::channel();
    let loader = move || async move {
        begin.send(()).unwrap();
        resumed.await.unwrap();
        rest.await
    };
    let mut call = cache.get_or_load(key, TTL, loader).boxed_local();
    tokio::select! {
        biased;
        result = &mut call => unreachable!("the loader did not run: {result:?}"),
        _ = begun => resume.send(()).unwrap(),
    }
    call
}

#[tokio::test]
async fn one_loader_serves_the_callers_at_all_nodes() {
    let (_folder, _nodes, caches) = cluster().await;
    for key in ["plain", "{tag}a", "{tag}b", "a{}b", "}", ""] {
        let runs = Cell::new(0);
        let loader = || async {
            runs.set(runs.get() + 1);
            Loaded::Ok(key)
        };
        let calls = caches.iter().cycle().take(300).map(|it| it.get_or_load(key, TTL, loader));
        assert!(join_all(calls).await.into_iter().all(|value| value.unwrap() == key));
        assert_eq!(runs.get(), 1, "{key}");
        assert!(caches[0].ttl(key).await.unwrap().is_some_and(|ttl| ttl > TTL / 2));
    }
    assert_eq!(caches[0].command(&[b"DBSIZE"]).await.unwrap(), Reply::Integer(6), "no lease stays");
    let _unfinished = begin(&caches[0], "key", pending()).await;
    assert_eq!(load(&caches[0].in_database(Db::new(1).unwrap()), "key", "one").await, "one");
}

#[tokio::test]
async fn a_caller_that_finds_the_value_after_its_miss_leaves_no_lease() {
    let (_folder, _nodes, [a, b, _]) = cluster().await;
    for number in 0..200 {
        let key = format!("key:{number}");
        let mut call = load(&a, &key, "value").boxed_local();
        if (&mut call).now_or_never().is_none() {
            // Lets the call's own read arrive before the write.
            a.get(&key).await.unwrap();
            b.set(&key, "value").await.unwrap();
            assert_eq!(call.await, "value");
        }
        assert_eq!(b.command(&[b"DBSIZE"]).await.unwrap(), Reply::Integer(number + 1));
    }
}

#[tokio::test]
async fn a_slow_loader_of_an_expired_key_keeps_its_lease_in_a_full_cache() {
    let (_folder, nodes, [a, b, c]) = cluster().await;
    a.set_for("key", "old", Duration::from_millis(1)).await.unwrap();
    until(async || !a.exists("key").await.unwrap()).await;
    // It takes longer than a lease lasts, and writes more than the nodes can hold.
    let slow = async {
        let value = vec![0; 10_000];
        for round in 0..60 {
            let entries = (0..80).map(|number| (format!("{round}:{number}"), &value));
            c.set_many(entries, None).await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        Ok("slow")
    };
    let (own, other) = join(begin(&a, "key", slow).await, load(&b, "key", "second")).await;
    assert_eq!([own.unwrap(), other], ["slow", "slow"]);
    assert!(nodes[0].stats().keys < 2_000);
}

#[tokio::test]
async fn another_caller_loads_after_a_failure_a_panic_a_cancellation_or_a_crash() {
    let (_folder, mut nodes, [a, b, _]) = cluster().await;
    for next in [&a, &b] {
        let call = begin(&a, "fails", ready(Err("broken"))).await;
        let (value, failed) = join(load(next, "fails", "next"), call).await;
        assert!(value == "next" && matches!(failed, Err(LoadError::Loader("broken"))));

        let call = begin(&a, "panics", async { resume_unwind(Box::new(())) }).await;
        assert!(AssertUnwindSafe(call).catch_unwind().await.is_err());
        assert_eq!(load(next, "panics", "next").await, "next");

        drop(begin(&a, "cancelled", pending()).await);
        assert_eq!(load(next, "cancelled", "next").await, "next");
        a.command(&[b"DEL", b"fails", b"panics", b"cancelled"]).await.unwrap();
    }
    let keys = ["1", "2", "3", "4", "5", "6"];
    let calls = join_all(keys.map(|key| begin(&a, key, ready(Ok("dead"))))).await;
    drop(nodes.remove(0));
    assert_eq!(join_all(keys.map(|key| load(&b, key, "next"))).await, ["next"; 6]);
    for result in join_all(calls).await {
        assert_eq!(result.unwrap(), "dead");
    }
}

#[tokio::test]
async fn a_loader_undoes_no_newer_write_or_deletion() {
    let (_folder, _nodes, [a, b, _]) = cluster().await;
    let call = begin(&a, "set", ready(Ok("stale"))).await;
    b.set("set", "new").await.unwrap();
    assert_eq!(call.await.unwrap(), "new");
    assert_eq!(b.get("set").await.unwrap().unwrap(), "new");

    let call = begin(&a, "brief", ready(Ok("stale"))).await;
    b.set("brief", "new").await.unwrap();
    b.command(&[b"DEL", b"brief"]).await.unwrap();
    assert_eq!(call.await.unwrap(), "stale");
    assert_eq!(b.get("brief").await.unwrap(), None);

    let call = begin(&a, "deleted", ready(Ok("stale"))).await;
    assert!(!b.delete("deleted").await.unwrap());
    let (later, own) = join(load(&a, "deleted", "new"), call).await;
    assert_eq!([own.unwrap(), later], ["stale", "new"]);

    let unstorable = a.get_or_load("key", TTL, || ready(Loaded::Ok(&TOO_LARGE))).await;
    assert!(unstorable.unwrap() == *TOO_LARGE);
    assert_eq!(load(&b, "key", "next").await, "next");
}

#[tokio::test]
async fn many_keys_are_set_and_read_in_one_call() {
    let (_folder, _nodes, [a, b, _]) = cluster().await;
    let keys: Vec<String> = (0..2_500).map(|number| number.to_string()).collect();
    for ttl in [Some(TTL), None] {
        sendable(a.set_many(keys.iter().zip(&keys), ttl)).await.unwrap();
        let values = sendable(b.get_many(&keys)).await.unwrap();
        assert_eq!(values.into_iter().flatten().collect::<Vec<_>>(), keys);
        assert_eq!(b.ttl("7").await.unwrap().is_some(), ttl.is_some());
        a.set_many([("twice", "first"), ("twice", "last")], ttl).await.unwrap();
        assert_eq!(b.get_many(["absent", "twice"]).await.unwrap(), [None, Some("last".into())]);
        a.set_many([("", ""); 0], ttl).await.unwrap();
    }
    assert!(b.get_many([""; 0]).await.unwrap().is_empty());
    assert!(a.set_many([("key", &*TOO_LARGE)], Some(TTL)).await.is_err());
}

#[tokio::test]
async fn callers_share_failures_and_values_that_cannot_be_stored() {
    let (_folder, _nodes, caches) = cluster().await;
    for (key, outcome) in [("fails", Err("down")), ("unstorable", Ok(TOO_LARGE.as_str()))] {
        let runs = Cell::new(0);
        let loader = || async {
            runs.set(runs.get() + 1);
            sleep(Duration::from_millis(200)).await;
            outcome
        };
        let callers = caches.iter().cycle().take(150);
        for result in join_all(callers.map(|it| it.get_or_load(key, TTL, loader))).await {
            let result = result.map_err(|error| match error {
                LoadError::Loader(_) | LoadError::Cache(chickadee::Error::LoadFailed) => "down",
                LoadError::Cache(error) => unreachable!("{error}"),
            });
            assert!(result == outcome.map(|it| Bytes::from(it.to_owned())), "{key}");
        }
        // A node loads at most twice for the callers that arrive together. Some may arrive late.
        assert!(runs.get() <= 15, "{key}: {runs:?}");
        assert_eq!(load(&caches[0], key, "later").await, "later");
    }
    let local_error = || async { Err::<&str, _>(std::rc::Rc::new(())) };
    assert!(sendable(caches[0].get_or_load("other", TTL, local_error)).await.is_err());
}

/// Returns the value of a series whose name continues `chickadee_library_`.
pub(crate) fn metric(node: &Node, series: &str) -> u64 {
    let start = format!("chickadee_library_{series} ");
    node.metrics().lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse().unwrap()
}

/// Runs a call for long enough to join the waiting callers, and checks that it does not end.
async fn waiting<F: Future + Unpin>(mut call: F) -> F {
    assert!(timeout(Duration::from_millis(300), &mut call).await.is_err(), "it did not wait");
    call
}

#[tokio::test]
async fn the_newest_caller_loads_after_a_cancellation() {
    let (_folder, nodes, [a, b, _]) = cluster().await;
    for (key, next) in [("same node", &a), ("other node", &b)] {
        let hung = begin(&a, key, pending()).await;
        let oldest = waiting(load(next, key, "oldest").boxed_local()).await;
        let newest = waiting(load(next, key, "newest").boxed_local()).await;
        drop(hung);
        assert_eq!(join_all([oldest, newest]).await, ["newest"; 2]);
    }
    assert_eq!(metric(&nodes[0], r#"loads_total{result="cancelled"}"#), 2);
    assert_eq!(metric(&nodes[1], r#"loads_total{result="ok"}"#), 1);
    assert_eq!(metric(&nodes[1], "load_waits_total"), 1);
}

#[tokio::test]
async fn a_write_or_a_deletion_ends_the_wait_for_a_hung_loader() {
    let (_folder, _nodes, [a, b, c]) = cluster().await;
    let changes: [(&[&[u8]], &str); 2] =
        [(&[b"SET", b"key", b"written"], "written"), (&[b"DEL", b"key"], "loaded")];
    for (change, expected) in changes {
        for next in [&a, &b] {
            let _hung = begin(&a, "key", pending()).await;
            let waiter = waiting(load(next, "key", "loaded").boxed_local()).await;
            c.command(change).await.unwrap();
            assert_eq!(waiter.await, expected);
            assert!(c.delete("key").await.unwrap());
        }
    }
}

#[tokio::test]
async fn a_node_that_leaves_releases_its_leases() {
    let (_folder, nodes, [a, b, _]) = cluster().await;
    let _hung = begin(&a, "{7}a", pending()).await;
    assert!(b.exists("chickadee:loading:{7}{7}a").await.unwrap());
    nodes[0].leave().await;
    assert!(!b.exists("chickadee:loading:{7}{7}a").await.unwrap());
}

#[tokio::test]
async fn leases_appear_in_neither_hits_nor_events() {
    let (_folder, nodes, [a, ..]) = cluster().await;
    let mut events = a.events();
    for _ in &nodes {
        assert_eq!(events.next().await, Some(KeyEvent::Missed));
    }
    assert!(a.get_or_load("key", TTL, || ready(Loaded::Err("down"))).await.is_err());
    load(&a, "key", "value").await;
    let event = events.next().await;
    assert!(matches!(&event, Some(KeyEvent::Happened { key, .. }) if key == "key"), "{event:?}");
    assert_eq!(nodes.iter().map(|node| node.stats().hits).sum::<u64>(), 0);
    assert_eq!(nodes.iter().map(|node| node.stats().misses).sum::<u64>(), 2);
}

#[tokio::test]
async fn a_ttl_that_is_too_long_means_no_expiry() {
    let (_folder, _nodes, [a]) = cluster_of().await;
    for ttl in [Duration::MAX, Duration::from_millis(u64::MAX / 2)] {
        a.get_or_load("1", ttl, || ready(Loaded::Ok(""))).await.unwrap();
        a.set_for("2", "", ttl).await.unwrap();
        a.set_many([("3", "")], Some(ttl)).await.unwrap();
        a.typed::<u8>("", ttl).set("4", &4).await.unwrap();
        assert!(a.set_if_absent_for("5", "", ttl).await.unwrap());
        a.set_for("6", "", TTL).await.unwrap();
        for key in ["5", "6", "missing"] {
            assert_eq!(a.expire(key, ttl).await.unwrap(), key != "missing");
        }
        for key in ["1", "2", "3", "4", "5", "6"] {
            assert!(a.ttl(key).await.unwrap().is_none() && a.delete(key).await.unwrap(), "{key}");
        }
    }
}

#[tokio::test]
async fn a_lock_is_taken_extended_and_released() {
    let (_folder, _nodes, [a, b, _]) = cluster().await;
    assert!(sendable(a.set_if_absent_for("lock", "a", TTL)).await.unwrap());
    assert!(!b.set_if_absent_for("lock", "b", 3 * TTL).await.unwrap());
    assert!(b.ttl("lock").await.unwrap().unwrap() < 2 * TTL);
    assert!(sendable(a.expire("lock", 3 * TTL)).await.unwrap());
    assert!(b.ttl("lock").await.unwrap().unwrap() > 2 * TTL);
    assert!(!sendable(b.delete_if_equal("lock", "b")).await.unwrap());
    assert!(a.delete_if_equal("lock", "a").await.unwrap());
    assert!(!a.expire("lock", TTL).await.unwrap());
    assert!(b.set_if_absent_for("lock", "b", TTL).await.unwrap());
    assert!(b.expire("lock", Duration::ZERO).await.unwrap() && !b.exists("lock").await.unwrap());
}
