//! `TypedCache` in a cluster of embedded nodes.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chickadee::{Cache, Error, LoadError, Node, TypedCache};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join, join_all};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::loaders::{cluster, cluster_of, metric, sendable, until};
use crate::support::resp::Client;
use crate::support::{WAIT_TIMEOUT, wait_for};

const TTL: Duration = Duration::from_hours(1);
const SHORT: Duration = Duration::from_millis(200);

type Loaded = Result<u32, &'static str>;

fn numbers(cache: &Cache) -> TypedCache<u32> {
    cache.typed("n:", TTL).load_timeout(Duration::MAX)
}

fn total(nodes: &[Node], series: &str) -> u64 {
    nodes.iter().map(|node| metric(node, series)).sum()
}

async fn until_no_lease(cache: &Cache) {
    let keys: [&[u8]; 2] = [b"KEYS", b"chickadee:loading:{*"];
    until(async || cache.command(&keys).await.unwrap() == chickadee::Reply::Array(vec![])).await;
}

/// A database whose queries end when the test lets them.
struct Database {
    queries: AtomicUsize,
    answers: Semaphore,
}

impl Database {
    fn new() -> Arc<Self> {
        Arc::new(Self { queries: 0.into(), answers: Semaphore::new(0) })
    }

    fn queries(&self) -> usize {
        self.queries.load(Ordering::SeqCst)
    }

    fn loader(
        self: &Arc<Self>,
        row: Loaded,
    ) -> impl FnOnce() -> BoxFuture<'static, Loaded> + use<> {
        let database = Arc::clone(self);
        move || {
            database.queries.fetch_add(1, Ordering::SeqCst);
            Box::pin(async move {
                database.answers.acquire().await.unwrap().forget();
                row
            })
        }
    }

    /// Reads the value 1 of id 7 at all `caches`, until that has caused a further query.
    async fn begin_refresh(self: &Arc<Self>, caches: &[TypedCache<u32>], row: Loaded) {
        let before = self.queries();
        until(async || {
            for cache in caches {
                assert_eq!(cache.get_or_load(7, self.loader(row)).await.unwrap(), 1);
            }
            self.queries() > before
        })
        .await;
    }
}

#[tokio::test]
async fn values_are_json_and_survive_a_changed_type() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Plan {
        Trial,
        Paid,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Account {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        plan: Plan,
    }
    let (_folder, _nodes, [a]) = cluster_of().await;
    let old = a.typed::<Value>("account:", TTL);
    let new = a.typed::<Option<Account>>("account:", TTL);
    sendable(old.set(1, &json!({ "removed": 0, "plan": "Paid" }))).await.unwrap();
    old.set(2, &json!({ "plan": "Removed" })).await.unwrap();
    new.set(3, &None).await.unwrap();
    let paid = Some(Account { note: None, plan: Plan::Paid });
    new.set("name", &paid).await.unwrap();
    assert_eq!(sendable(new.get_many(1..5)).await.unwrap(), [Some(paid), None, Some(None), None]);
    assert_eq!(sendable(old.get("name")).await.unwrap(), Some(json!({ "plan": "Paid" })));
    assert_eq!(a.get("account:name").await.unwrap().unwrap(), r#"{"plan":"Paid"}"#);
    assert!(a.ttl("account:name").await.unwrap().is_some());
    assert!(sendable(new.delete(1)).await.unwrap() && !new.delete(1).await.unwrap());
}

#[tokio::test]
async fn one_loader_replaces_a_value_that_cannot_be_decoded() {
    let (_folder, nodes, caches) = cluster().await;
    caches[0].set("n:7", "no number").await.unwrap();
    let typed = caches.each_ref().map(numbers);
    let database = Database::new();
    let calls = typed.iter().cycle().take(60).map(|it| it.get_or_load(7, database.loader(Ok(1))));
    let answer = async {
        until(async || total(&nodes, "undecodable_values_total") == 60).await;
        database.answers.add_permits(60);
    };
    let (values, ()) = join(join_all(calls.map(sendable)), answer).await;
    assert!(values.into_iter().all(|value| value.unwrap() == 1));
    assert_eq!(database.queries(), 1);
    assert_eq!(total(&nodes, r#"typed_reads_total{result="miss"}"#), 60);
    assert_eq!(typed[1].get(7).await.unwrap(), Some(1));
}

#[tokio::test]
async fn values_without_a_json_form_block_no_caller() {
    let (_folder, _nodes, [a]) = cluster_of().await;
    let floats = a.typed::<f64>("float:", TTL);
    let calls = (0..20).map(|_| floats.get_or_load(7, || ready(Ok::<_, ()>(f64::NAN))));
    assert!(join_all(calls).await.into_iter().all(|value| value.unwrap().is_nan()));

    let maps = a.typed("map:", TTL);
    let map = BTreeMap::from([((1, 2), 3)]);
    assert!(matches!(maps.set(7, &map).await, Err(Error::Json(_))));
    let loaded = maps.get_or_load(7, || ready(Ok::<_, ()>(map))).await;
    assert!(matches!(loaded, Err(LoadError::Cache(Error::Json(_)))));
}

#[tokio::test]
async fn a_load_survives_its_caller() {
    let (_folder, _nodes, caches) = cluster().await;
    let [a, b, _] = caches.each_ref().map(numbers);
    let database = Database::new();
    tokio::select! {
        biased;
        _ = a.get_or_load(7, database.loader(Ok(1))) => unreachable!("the query has no answer yet"),
        () = until(async || database.queries() == 1) => database.answers.add_permits(2),
    }
    assert_eq!(b.get_or_load(7, database.loader(Ok(2))).await.unwrap(), 1);
}

#[tokio::test]
async fn a_loader_that_hangs_waits_for_itself_or_panics_frees_its_key() {
    let (_folder, nodes, [a]) = cluster_of().await;
    let cache = numbers(&a).load_timeout(SHORT);
    let hung = cache.get_or_load(7, pending::<Loaded>).await;
    assert!(matches!(hung, Err(LoadError::Cache(Error::LoadTimedOut))), "{hung:?}");

    let inner = numbers(&a);
    let recursive = move || async move { inner.get_or_load(7, || ready(Loaded::Ok(1))).await };
    let stuck = cache.get_or_load(7, recursive).await;
    assert!(matches!(stuck, Err(LoadError::Cache(Error::LoadTimedOut))), "{stuck:?}");

    let panics = cache.get_or_load::<(), _>(8, || async { resume_unwind(Box::new(())) });
    assert!(AssertUnwindSafe(panics).catch_unwind().await.is_err());
    assert_eq!(metric(&nodes[0], r#"loads_total{result="failed"}"#), 3);
    for id in [7, 8] {
        assert_eq!(cache.get_or_load(id, || ready(Loaded::Ok(2))).await.unwrap(), 2);
    }
}

#[tokio::test]
async fn a_lease_that_never_ends_is_bypassed() {
    let (_folder, _nodes, [a]) = cluster_of().await;
    a.set("chickadee:loading:{7}n:{7}", "the token of a hung loader").await.unwrap();
    let cache = numbers(&a).load_timeout(SHORT);
    let call = cache.get_or_load("{7}", || ready(Loaded::Ok(1)));
    assert_eq!(timeout(WAIT_TIMEOUT, call).await.unwrap().unwrap(), 1);
    assert_eq!(cache.get("{7}").await.unwrap(), None);
}

#[tokio::test]
async fn loaders_run_without_the_cluster_but_not_after_a_stop() {
    let (_folder, mut nodes, [a, ..]) = cluster().await;
    nodes.truncate(1);
    let cache = numbers(&a);
    let call = |id| cache.get_or_load(id, move || ready(Loaded::Ok(id)));
    assert!(join_all((0..30).map(call)).await.into_iter().map(Result::unwrap).eq(0..30));
    drop(nodes);
    assert!(matches!(call(30).await, Err(LoadError::Cache(Error::Stopped))));
}

#[tokio::test]
async fn a_redis_client_wins_against_a_load_and_a_refresh() {
    let (_folder, nodes, [a, ..]) = cluster().await;
    let mut client = Client::connect(nodes[1].addresses().client);
    let caches = [numbers(&a).refresh_after(SHORT)];
    let changes: [(&[&str], _); 5] = [
        (&["DEL", "n:7"], None),
        (&["UNLINK", "other", "n:7"], None),
        (&["EVAL", "return redis.call('del', unpack(KEYS))", "2", "other", "n:7"], None),
        (&["FLUSHALL"], None),
        (&["SET", "n:7", "1"], Some(1)),
    ];
    for (change, expected) in changes {
        let database = Database::new();
        let overtake = async {
            until(async || database.queries() == 1).await;
            assert!(!client.run(change).is_error());
            database.answers.add_permits(1);
        };
        let (value, ()) = join(caches[0].get_or_load(7, database.loader(Ok(2))), overtake).await;
        assert_eq!(value.unwrap(), expected.unwrap_or(2), "{change:?}");
        assert_eq!(caches[0].get(7).await.unwrap(), expected, "{change:?}");

        caches[0].set(7, &1).await.unwrap();
        database.begin_refresh(&caches, Ok(2)).await;
        assert!(!client.run(change).is_error());
        database.answers.add_permits(1);
        until(async || Arc::strong_count(&database) == 1).await;
        until_no_lease(&a).await;
        assert_eq!(caches[0].get(7).await.unwrap(), expected, "{change:?}");
    }
}

#[tokio::test]
async fn one_caller_refreshes_while_all_get_the_old_value() {
    let (_folder, nodes, caches) = cluster().await;
    let database = Database::new();
    // A value has an age without a TTL too.
    caches[0].set("n:7", "1").await.unwrap();
    for cache in &caches {
        let patient = numbers(cache).refresh_after(TTL / 2);
        assert_eq!(patient.get_or_load(7, database.loader(Ok(0))).await.unwrap(), 1);
    }
    until(async || Arc::strong_count(&database) == 1).await;

    let typed = caches.each_ref().map(|cache| numbers(cache).refresh_after(SHORT));
    // One of the nodes has no copy of the key.
    for one in typed.chunks(1) {
        database.begin_refresh(one, Err("down")).await;
        database.answers.add_permits(1);
        until_no_lease(&caches[0]).await;
    }
    database.begin_refresh(&typed, Ok(2)).await;
    assert!(timeout(3 * SHORT, database.begin_refresh(&typed, Ok(3))).await.is_err());
    database.answers.add_permits(1);
    until(async || typed[0].get(7).await.unwrap() == Some(2)).await;
    assert_eq!(total(&nodes, "refreshes_total"), 4);
}

#[tokio::test]
async fn a_caller_needs_no_runtime_and_its_loader_may_block() {
    fn block_on<F: Future>(call: F) -> F::Output {
        let mut call = pin!(call);
        wait_for("the call ends", || call.as_mut().now_or_never())
    }
    let (_folder, _nodes, [a]) = cluster_of().await;
    let thread = std::thread::spawn(move || {
        let (_database, rows) = std::sync::mpsc::channel();
        let hasty = numbers(&a).load_timeout(SHORT);
        let blocked = block_on(hasty.get_or_load(7, move || ready(rows.recv())));
        assert!(matches!(blocked, Err(LoadError::Cache(Error::LoadTimedOut))), "{blocked:?}");
        assert_eq!(block_on(numbers(&a).get_or_load(7, || ready(Loaded::Ok(1)))).unwrap(), 1);
        assert_eq!(block_on(hasty.get(7)).unwrap(), Some(1));
    });
    thread.join().unwrap();
}

#[tokio::test]
async fn nobody_waits_for_the_refresh_of_an_expired_value() {
    let (_folder, _nodes, [a]) = cluster_of().await;
    let caches = [numbers(&a).refresh_after(SHORT)];
    caches[0].set(7, &1).await.unwrap();
    Database::new().begin_refresh(&caches, Ok(2)).await;
    a.expire("n:7", SHORT).await.unwrap();
    until(async || !a.exists("n:7").await.unwrap()).await;
    let call = caches[0].get_or_load(7, || ready(Loaded::Ok(3)));
    assert_eq!(timeout(WAIT_TIMEOUT, call).await.unwrap().unwrap(), 3);
}

#[tokio::test]
async fn floats_keep_all_their_digits() {
    let (_folder, _nodes, [a]) = cluster_of().await;
    let cache = a.typed::<Vec<f64>>("floats:", TTL);
    let roots: Vec<f64> = (0..1000).map(|number| f64::from(number).sqrt()).collect();
    cache.set(7, &roots).await.unwrap();
    assert_eq!(cache.get(7).await.unwrap(), Some(roots));
}
