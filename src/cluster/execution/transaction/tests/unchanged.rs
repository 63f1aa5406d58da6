//! Tests of transactions with a write that changes nothing.

use super::*;

/// Increments the key at the home, and runs a command on the other key.
fn increment_with(cluster: &Cluster, command: &str) -> impl Future<Output = Bytes> + use<> {
    let script = "redis.call(unpack(ARGV)) return redis.call('incr', KEYS[1])";
    let words = ["eval", script, "2", "A", "B"].into_iter().chain(command.split(' '));
    cluster.run(0, &words.collect::<Vec<_>>())
}

#[tokio::test(start_paused = true)]
async fn a_write_that_changes_nothing_needs_no_intent() {
    let mut with_intent = Vec::new();
    for (setup, commands) in [
        ("get B", "del B,unlink B,getdel B,expire B 9,lpop B,set B 1 xx,sunionstore B B"),
        ("set B 1", "setnx B 2,persist B,expire B 9 xx"),
        ("sadd B a", "sadd B a,srem B b"),
        ("hset B f 1", "hsetnx B f 2,hdel B g"),
        ("rpush B a", "lrem B 0 b,linsert B before b c"),
        ("zadd B 1 a", "zadd B 1 a,zrem B b,zremrangebyscore B 5 6"),
        ("xadd B 1 f v", "xtrim B maxlen 9,xdel B 2"),
        ("pfadd B a", "pfadd B a"),
    ] {
        let cluster = Cluster::new();
        cluster.run(0, &setup.split(' ').collect::<Vec<_>>()).await;
        for command in commands.split(',') {
            let has_intent = Arc::new(Mutex::new(false));
            let seen = Arc::clone(&has_intent);
            cluster.filter(move |_, _, request| {
                *lock(&seen) |= has(request, |it| matches!(it, SlotRequest::Prepare { .. }));
                Fate::Delivered
            });
            assert!(increment_with(&cluster, command).await.starts_with(b":"), "{command}");
            with_intent.extend(lock(&has_intent).then_some(command));
        }
    }
    assert!(with_intent.is_empty(), "{with_intent:?}");
}

#[tokio::test(start_paused = true)]
async fn deleting_a_missing_key_overrules_a_value_that_only_the_replica_has() {
    let cluster = Cluster::new();
    cluster.run(0, &["set", "B", "old"]).await;
    let slot = cluster.slot(PARTICIPANT);
    let key = Key::new(Db::default(), cluster.keys[1].as_bytes());
    let store = &cluster.nodes[PARTICIPANT].state.context.store;
    store.lock(slot).remove(slot, key.stored(), Version::MAX);
    assert_eq!(increment_with(&cluster, "del B").await, ":1\r\n");
    cluster.fail_over(PARTICIPANT);
    assert!(cluster.has_values(["1", ""]).await);
}

#[tokio::test(start_paused = true)]
async fn a_live_key_is_deleted_only_by_the_commit() {
    let cluster = Cluster::new();
    cluster.run(0, &["set", "B", "7"]).await;
    cluster.filter(|_, _, request| lost_if(is_commit(request)));
    chickadee_system::runtime::clock::within(MOMENT, increment_with(&cluster, "del B")).await;
    assert!(cluster.has_values(["", "7"]).await);
}

#[tokio::test(start_paused = true)]
async fn a_watched_key_keeps_its_version_until_the_commit() {
    let cluster = Cluster::new();
    let node = &cluster.nodes[0];
    let db = Db::default();
    let [counter, missing] = cluster.keys.clone().map(Bytes::from);
    let watch = || node.watch(Port::Client, db, Proto::Resp2, vec![missing.clone()]);
    let queued = |id: Id, key| Queued::Command {
        spec: id.spec(),
        db,
        args: vec![id.spec().name.into(), key],
    };
    let transaction = Transaction {
        commands: vec![queued(Id::Del, missing.clone()), queued(Id::Incr, counter)],
        watched: watch().await.unwrap(),
        proto: Proto::Resp2,
        port: Port::Client,
        reply_limit: usize::MAX,
        connection: Arc::default(),
    };
    cluster.filter(|_, _, request| lost_if(is_commit(request)));
    chickadee_system::runtime::clock::within(MOMENT, node.transact(transaction, BTreeMap::new()))
        .await;
    assert!(cluster.has_values(["", ""]).await);
    let slot = cluster.slot(PARTICIPANT);
    let store = &cluster.nodes[PARTICIPANT].state.context.store;
    assert!(store.lock(slot).find(slot, Key::new(db, &missing).stored()).is_none());
}
