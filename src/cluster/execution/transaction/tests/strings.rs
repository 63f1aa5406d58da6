//! Tests of transactions on a large string of which the coordinator has no copy.

use super::*;

/// Runs a script whose `KEYS[2]` is 512 KiB of `x`. Returns the reply, and the block numbers of
/// each fetch.
async fn fetches_of(script: &str) -> (Bytes, Vec<Vec<u32>>) {
    let cluster = Cluster::new();
    let stored = cluster.run(PARTICIPANT, &["set", "B", &"x".repeat(512 << 10)]).await;
    assert_eq!(stored, "+OK\r\n");
    let fetches = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&fetches);
    cluster.filter(move |_, _, request| {
        if let Request::Round(round, _) = request {
            for (_, request) in &round.requests {
                if let SlotRequest::Fetch(fetch) = request {
                    lock(&seen).push(fetch.wanted.clone());
                }
            }
        }
        Fate::Delivered
    });
    let reply = cluster.run(0, &["eval", script, "2", "A", "B"]).await;
    (reply, lock(&fetches).clone())
}

#[tokio::test(start_paused = true)]
async fn bits_need_only_their_chunks() {
    let script =
        "return redis.call('setbit', KEYS[2], 1, 0) + redis.call('getbit', KEYS[2], 81921)";
    assert_eq!(fetches_of(script).await, (":2\r\n".into(), vec![vec![1, 11]]));
}

#[tokio::test(start_paused = true)]
async fn the_description_of_a_string_needs_no_fetch() {
    let script = "for _, name in ipairs{'exists', 'type', 'ttl', 'touch', 'persist'} do
                      redis.call(name, KEYS[2])
                  end
                  redis.call('expire', KEYS[2], 99) return redis.call('strlen', KEYS[2])";
    assert_eq!(fetches_of(script).await, (":524288\r\n".into(), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_chain_of_reads_ends_with_the_whole_string() {
    for (step, expected) in [(1, &[1, 2, 3, 0][..]), (10, &[1, 11, 21, 31, 41, 51, 61, 71, 0])] {
        let script = format!(
            "for i = 0, 20 do
                 if redis.call('getbit', KEYS[2], i * {step} * 8192 + 1) == 0 then return 0 end
             end return 1"
        );
        let (reply, fetches) = fetches_of(&script).await;
        assert_eq!(reply, ":1\r\n");
        assert_eq!(fetches.concat(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn edits_during_a_sync_send_a_string_once_to_a_copy_that_lacks_it() {
    let cluster = Cluster::new();
    cluster.run(PARTICIPANT, &["set", "B", &"x".repeat(100_000)]).await;
    let slot = cluster.slot(PARTICIPANT);
    let [primary, replica] = [0, TO_REPLICA].map(|it| &cluster.nodes[PARTICIPANT + it].state);
    let key = Key::new(Db::default(), cluster.keys[1].as_bytes());
    replica.context.store.lock(slot).remove(slot, key.stored(), Version::MAX);
    primary.ownership.amend(&[listing(NodeId(0), slot)]);
    hear_report(primary, NodeId(0), SlotReport::default());
    let bytes = Arc::new(Mutex::new(0));
    let seen = Arc::clone(&bytes);
    cluster.filter(move |_, _, request| {
        *lock(&seen) += request.encode().len();
        Fate::Delivered
    });
    let script = "for i = 1, 9 do
                      redis.call('setbit', KEYS[1], i * 8, 1) redis.call('expire', KEYS[1], 999 + i)
                  end";
    assert_eq!(cluster.run(PARTICIPANT, &["eval", script, "1", "B"]).await, "$-1\r\n");
    tokio::time::sleep(LONG).await;
    let bytes = *lock(&bytes);
    assert!((100_000..110_000).contains(&bytes), "{bytes}");
    let [original, copy] = [primary, replica].map(|node| node.context.store.lock(slot));
    let [original, copy] =
        [&original, &copy].map(|it| it.find(slot, key.stored()).unwrap().record());
    assert_eq!(original, copy);
}
