//! Tests of `WATCH` where versions alone give the wrong answer.

use super::*;
use crate::routing::coordinator::watch::WatchedKey;

/// The results of [`Cluster::commits`].
const COMMITTED: [bool; 3] = [true; 3];
const ABORTED: [bool; 3] = [false; 3];

impl Cluster {
    async fn watch(&self, names: Vec<Bytes>) -> Vec<WatchedKey> {
        self.nodes[0].watch(Port::Client, Db::default(), Proto::Resp2, names).await.unwrap()
    }

    /// Watches the key `B`.
    async fn watch_key(&self) -> Vec<WatchedKey> {
        self.watch(vec![self.keys[1].clone().into()]).await
    }

    /// Runs commands that are separated by commas.
    async fn run_all(&self, commands: &str) {
        for command in commands.split(',') {
            let reply = self.run(0, &command.split(' ').collect::<Vec<_>>()).await;
            assert!(!reply.starts_with(b"-"), "{command}: {reply:?}");
        }
    }

    /// Returns the name of another key in the slot of `B`.
    fn neighbour(&self, number: usize) -> String {
        format!("{{{}}}{number}", self.keys[1])
    }

    /// Removes a key from both copies without a tombstone, as its expiry does.
    fn vanish(&self, name: &str) {
        let slot = self.slot(PARTICIPANT);
        let key = Key::new(Db::default(), name.as_bytes());
        for node in [PARTICIPANT, PARTICIPANT + TO_REPLICA] {
            let store = &self.nodes[node].state.context.store;
            assert!(store.lock(slot).remove(slot, key.stored(), Version::MAX));
        }
    }

    /// Watches enough other keys that the primary forgets the span of `B`.
    async fn displace_span(&self) {
        self.watch((0..1_000).map(|number| self.neighbour(number).into()).collect()).await;
    }

    /// Returns whether a transaction commits in one slot, with a script, and over two slots.
    async fn commits(&self, watched: &[WatchedKey]) -> [bool; 3] {
        let [other, key] = self.keys.each_ref().map(String::as_str);
        [
            self.exec(watched, &["type", key]).await,
            self.exec(watched, &["eval", "return 1", "1", key]).await,
            self.exec(watched, &["incr", other]).await,
        ]
    }

    /// Returns whether a transaction with one command commits.
    async fn exec(&self, watched: &[WatchedKey], words: &[&str]) -> bool {
        let spec = chickadee_command::table::lookup(words[0].as_bytes()).unwrap();
        let args = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        let transaction = Transaction {
            commands: vec![Queued::Command { spec, db: Db::default(), args }],
            watched: watched.to_vec(),
            proto: Proto::Resp2,
            port: Port::Client,
            reply_limit: usize::MAX,
            connection: Arc::default(),
        };
        let reply = self.nodes[0].transact(transaction, BTreeMap::new()).await.bytes;
        assert!(reply.starts_with(b"*"), "{reply:?}");
        reply != "*-1\r\n"
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_was_created_and_has_vanished_has_changed() {
    for commands in ["set B 1", "set B 1,del B", "rpush B a,lpop B"] {
        let cluster = Cluster::new();
        let earlier = cluster.watch_key().await;
        cluster.run_all(commands).await;
        cluster.vanish(&cluster.keys[1]);
        let later = cluster.watch_key().await;
        let results = async || (cluster.commits(&earlier).await, cluster.commits(&later).await);
        assert_eq!(results().await, (ABORTED, COMMITTED), "{commands}");
        cluster.displace_span().await;
        assert_eq!(results().await, (ABORTED, COMMITTED), "{commands}, without a span");
        cluster.fail_over(PARTICIPANT);
        assert_eq!(results().await, (ABORTED, COMMITTED), "{commands}, after a failover");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_was_synced_after_the_watch_assumes_a_change() {
    let cluster = Cluster::new();
    let watched = cluster.watch_key().await;
    let slot = cluster.slot(PARTICIPANT);
    cluster.fail_over(PARTICIPANT);
    let store = &cluster.nodes[PARTICIPANT + TO_REPLICA].state.context.store;
    store.lock(slot).header_mut(slot).copy.synced(watched[0].seen.version.clock + 1);
    assert_eq!(cluster.commits(&watched).await, ABORTED);
    assert_eq!(cluster.commits(&cluster.watch_key().await).await, COMMITTED);
}

#[tokio::test(start_paused = true)]
async fn silent_writes_stay_silent_among_many_removals() {
    for (setup, silent) in [
        ("get B", "del B,del B"),
        ("xadd B 1 f v,xgroup create B g 0", "xreadgroup group g c streams B >,xack B g 1"),
    ] {
        let cluster = Cluster::new();
        cluster.run_all(setup).await;
        let watched = cluster.watch_key().await;
        cluster.run_all(silent).await;
        for name in (0..5_000).map(|number| cluster.neighbour(number)) {
            cluster.run(PARTICIPANT, &["del", &name]).await;
            cluster.vanish(&name);
        }
        assert_eq!(cluster.commits(&watched).await, COMMITTED, "{silent}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_aborted_attempt_after_a_failover_is_no_change() {
    let cluster = Cluster::new();
    cluster.run_all("rpush B a").await;
    let watched = cluster.watch_key().await;
    cluster.fail_over(PARTICIPANT);
    cluster.filter(|_, _, request| lost_if(is_commit(request)));
    let script = "redis.call('incr', KEYS[1]) return redis.call('expire', KEYS[2], 9)";
    chickadee_system::runtime::clock::within(
        MOMENT,
        cluster.run(0, &["eval", script, "2", "A", "B"]),
    )
    .await;
    cluster.values().await;
    assert_ne!(cluster.watch_key().await[0].seen, watched[0].seen);
    assert_eq!(cluster.commits(&watched).await, COMMITTED);
}

#[tokio::test(start_paused = true)]
async fn a_silent_write_of_the_same_group_is_no_change() {
    for (write, is_change) in [("del", false), ("incr", true)] {
        let cluster = groups::ticking(&[0]).await;
        let watched = cluster.watch_key().await;
        let script = "redis.call('incr', KEYS[1]) redis.call(ARGV[1], KEYS[2])";
        let run = |command| cluster.run(0, &["eval", script, "2", "A", "B", command]);
        let words = ["incr", &cluster.keys[0]];
        let (.., is_committed) =
            tokio::join!(biased; run("get"), run(write), cluster.exec(&watched, &words));
        assert_eq!(is_committed, !is_change, "{write}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_a_repair_has_brought_is_a_change() {
    let cluster = Cluster::new();
    let watched = cluster.watch_key().await;
    let slot = cluster.slot(PARTICIPANT);
    let key = Key::new(Db::default(), cluster.keys[1].as_bytes());
    let version = Version { term: 2, ..watched[0].seen.version };
    let record = RecordRef {
        key: key.stored(),
        version,
        expires_at: None,
        body: BodyRef::String(b"v"),
        is_plain: false,
    };
    for node in [PARTICIPANT, PARTICIPANT + TO_REPLICA] {
        cluster.nodes[node].state.context.store.lock(slot).merge(slot, record);
    }
    cluster.vanish(&cluster.keys[1]);
    assert_eq!(cluster.commits(&watched).await, ABORTED);
}

#[tokio::test(start_paused = true)]
async fn a_watch_does_not_follow_a_wrong_clock() {
    let cluster = Cluster::new();
    let slot = cluster.slot(PARTICIPANT);
    let context = &cluster.nodes[PARTICIPANT].state.context;
    let future = chickadee_base::hlc::reading_at(context.wall().saturating_add(3_600_000));
    context.store.lock(slot).header_mut(slot).forget(future);
    let watched = cluster.watch_key().await;
    assert!(context.store.lock(slot).clock_mut().newest() < future);
    assert_eq!(cluster.commits(&watched).await, COMMITTED);
    cluster.run_all("set B 1,del B").await;
    assert_eq!(cluster.commits(&watched).await, ABORTED);
}

#[tokio::test(start_paused = true)]
async fn a_hash_changes_when_one_of_its_fields_expires() {
    // The large hash has an index of its expiries.
    for fields in [0, 2_000] {
        let cluster = Cluster::new();
        let others: Vec<String> = (0..fields).map(|field| format!(" field{field} value")).collect();
        cluster.run_all(&format!("hset B soon 1 later 2 never 3{}", others.concat())).await;
        cluster.run_all("hpexpire B 10000 fields 1 soon,hpexpire B 60000 fields 1 later").await;
        let watched = cluster.watch_key().await;
        assert_eq!(cluster.commits(&watched).await, COMMITTED, "{fields}");
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(cluster.commits(&watched).await, ABORTED, "{fields}");
        let watched = cluster.watch_key().await;
        assert_eq!(cluster.commits(&watched).await, COMMITTED, "{fields}");
    }
}
