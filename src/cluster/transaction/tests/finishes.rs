//! The steps after the commit, which share the messages of later transactions.

use super::*;
use crate::limits::FORGET_DELAY;
use crate::locks::ledger;

impl Cluster {
    /// Returns the number of records in the home's ledger, at its primary and at its replica.
    fn home_records(&self) -> [usize; 2] {
        let slot = self.slot(HOME);
        [HOME, HOME + TO_REPLICA].map(|node| {
            let shard = self.nodes[node].shared.context.store.lock(slot);
            ledger::records(ledger::value(&shard, slot)).len()
        })
    }

    /// Counts the calls from one node to another from now on.
    fn count_calls(&self, sender: usize, receiver: usize) -> Arc<Mutex<usize>> {
        let calls = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&calls);
        self.filter(move |from, to, _| {
            *lock(&counted) += usize::from((from, to) == (sender, receiver));
            Fate::Delivered
        });
        calls
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_takes_the_forget_of_the_previous_one_along() {
    // Each transaction locks, commits and finishes. At level 4, a forget is a call of its own.
    for (level, expected) in [(4, 5 * 3 + 4), (5, 5 * 3)] {
        let cluster = Cluster::at_level(level);
        let calls = cluster.count_calls(0, HOME);
        for value in 1..=5 {
            assert_eq!(cluster.increment().await, format!(":{value}\r\n"));
            assert_eq!(cluster.home_records(), [1, 1]);
        }
        assert_eq!(*lock(&calls), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_coordinator_forgets_within_the_lease_and_a_stop_waits_for_that() {
    for level in [4, 5] {
        let cluster = Cluster::at_level(level);
        cluster.increment().await;
        assert_eq!(cluster.nodes[0].shared.running_transactions(), 1);
        tokio::time::sleep(4 * FORGET_DELAY).await;
        assert_eq!(cluster.home_records(), [0, 0]);
        assert_eq!(cluster.nodes[0].shared.running_transactions(), 0);
    }
}

/// A repair could bring such a value back after the next primary has aborted the transaction.
#[tokio::test(start_paused = true)]
async fn a_commit_that_is_not_replicated_leaves_no_value_at_the_home() {
    let cluster = Cluster::at_level(5);
    cluster.filter(|from, to, _| lost_if((from, to) == (HOME, HOME + TO_REPLICA)));
    cluster.increment_and_crash(MOMENT).await;
    assert_eq!(cluster.home_records(), [1, 0]);
    let slot = cluster.slot(HOME);
    assert_eq!(cluster.nodes[HOME].shared.context.store.lock(slot).header(slot).keys(), 0);
}
