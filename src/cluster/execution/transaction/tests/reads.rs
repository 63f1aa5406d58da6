//! Tests of transactions that only read.

use chickadee_peer::wire::transaction::LockMode::{Exclusive, Shared};

use super::*;

const READ: &str = "return redis.call('get', KEYS[1]) .. redis.call('get', KEYS[2])";

#[tokio::test(start_paused = true)]
async fn a_read_with_one_slot_at_another_node_waits_for_one_answer() {
    for node in [HOME, PARTICIPANT] {
        let cluster = Cluster::new();
        cluster.increment().await;
        let mut rounds = 0;
        cluster.filter(move |from, _, request| {
            rounds += usize::from(from == node && matches!(request, Request::Round(..)));
            if from == node && rounds > 1 { Fate::Unanswered } else { Fate::Delivered }
        });
        assert_eq!(cluster.run(node, &["eval", READ, "2", "A", "B"]).await, "$2\r\n11\r\n");
        assert!(cluster.has_values(["1", "1"]).await);
    }
}

/// The read locks its own slot, and loses that lock before the other slot grants its lock.
#[tokio::test(start_paused = true)]
async fn a_read_that_loses_its_first_lock_runs_again() {
    let cluster = Cluster::new();
    cluster.increment().await;
    let primary = Arc::clone(&cluster.nodes[HOME].state);
    let slot = cluster.slot(HOME);
    let locks = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&locks);
    cluster.filter(move |_, _, request| {
        let is_lock = has(request, |it| matches!(it, SlotRequest::Lock(_)));
        *lock(&counted) += usize::from(is_lock);
        if is_lock && *lock(&counted) == 1 {
            let copy = SlotCopy::PRIMARY.under(Term { counter: 2, node: 0 });
            primary.context.store.lock(slot).header_mut(slot).copy = copy;
        }
        Fate::Delivered
    });
    assert_eq!(cluster.run(HOME, &["eval", READ, "2", "A", "B"]).await, "$2\r\n11\r\n");
    assert_eq!(*lock(&locks), 2);
}

#[tokio::test(start_paused = true)]
async fn a_script_that_has_read_many_keys_shares_its_locks_until_it_writes() {
    let script = "for i = 1, 40 do redis.call('get', '{' .. KEYS[1] .. '}' .. i) end \
                  return redis.call(ARGV[1], KEYS[2])";
    let cluster = Cluster::new();
    let modes = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&modes);
    cluster.filter(move |_, _, request| {
        if let Request::Round(round, _) = request
            && let Some((_, SlotRequest::Lock(request))) = round.requests.first()
        {
            lock(&seen).push(request.mode);
        }
        Fate::Delivered
    });
    for (command, reply, expected) in [
        ("exists", ":0\r\n", &[Exclusive][..]),
        ("exists", ":0\r\n", &[Shared]),
        ("incr", ":1\r\n", &[Shared, Exclusive]),
        ("incr", ":2\r\n", &[Exclusive]),
    ] {
        assert_eq!(cluster.run(0, &["eval", script, "2", "A", "B", command]).await, reply);
        let mut used = std::mem::take(&mut *lock(&modes));
        used.dedup();
        assert_eq!(used, expected);
        tokio::time::sleep(LONG).await;
    }
}
