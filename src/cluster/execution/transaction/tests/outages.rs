//! Scenarios in which members are absent or struck.

use chickadee_base::types::MemberState;
use chickadee_peer::wire::message::PrimaryHint;
use chickadee_peer::wire::transaction::SlotResponse;
use chickadee_peer::wire::users::{StoredUser, UserId, UserTable};

use super::*;
use crate::UserExchange;
use crate::execution::transaction::rounds::Messenger;

const REPLICA: usize = HOME + TO_REPLICA;

impl Cluster {
    /// Makes the coordinator take these nodes for dead.
    fn declare_dead(&self, nodes: &[usize]) {
        let mut table = Arc::unwrap_or_clone(Arc::clone(&self.nodes[0].view().table));
        for node in nodes {
            table.members[*node].state = MemberState::Dead;
        }
        self.nodes[0].state.publish(table.into());
    }

    /// Returns the simulated time after which a command fails.
    async fn time_to_fail(&self, command: &[&str]) -> Duration {
        let clock = &self.nodes[0].state.context.clock;
        let began = clock.now();
        let reply = self.run(0, command).await;
        assert!(reply.starts_with(b"-TRYAGAIN"), "{command:?}: {reply:?}");
        clock.now().saturating_since(began)
    }
}

#[tokio::test(start_paused = true)]
async fn commands_fail_at_once_when_all_copies_have_been_away_for_a_timeout() {
    let cluster = Cluster::new();
    let state = &cluster.nodes[0].state;
    let timeout = state.context.options.op_timeout;
    cluster.filter(|_, to, _| lost_if(to == HOME || to == REPLICA));
    cluster.declare_dead(&[HOME, REPLICA]);
    let end_round = || state.roles.set_blocked([cluster.slot(HOME)].into_iter().collect());
    end_round();
    assert!(cluster.time_to_fail(&["get", "A"]).await >= timeout);
    end_round();
    for command in [&["get", "A"][..], &["incr", "A"], &["mget", "A", "B"], &["rename", "B", "A"]] {
        assert!(cluster.time_to_fail(command).await < timeout / 100, "{command:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_follows_no_hint_to_a_dead_node() {
    let cluster = Cluster::new();
    let slot = cluster.slot(HOME);
    let [primary, replica] = [HOME, REPLICA].map(|node| NodeId(node as u128));
    cluster.declare_dead(&[HOME]);
    let mut messenger = Messenger::new(&cluster.nodes[0].services.transactor);
    let hint = PrimaryHint { node: primary, term: 1, peer: None };
    messenger.note(slot, replica, &SlotResponse::NotPrimary(Some(hint)));
    assert_eq!(messenger.locate(&[slot]).await, [replica]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_resigned_accepts_no_write_and_no_role() {
    let cluster = Cluster::new();
    let node = &cluster.nodes[HOME].state;
    node.resign();
    chickadee_system::runtime::clock::within(MOMENT, cluster.run(0, &["set", "A", "1"])).await;
    cluster.increment_and_crash(MOMENT).await;
    let slot = cluster.slot(HOME);
    assert!(!node.context.store.lock(slot).header(slot).has_entries());
    assert!(!node.roles.fence().allows_role(node.roles.fence_count()));
}

/// The struck primary has a write that was never acknowledged, and does not know of its strike.
#[tokio::test(start_paused = true)]
async fn a_repair_fetches_nothing_from_a_struck_node() {
    let cluster = Cluster::new();
    let old = NodeId(HOME as u128);
    cluster.filter(|from, _, _| lost_if(from == HOME));
    assert!(cluster.run(HOME, &["set", "A", "1", "nx"]).await.starts_with(b"-"));
    tokio::time::sleep(LONG).await;
    let primary = &cluster.nodes[REPLICA];
    primary.state.ownership.amend(&[strike(old)]);
    cluster.set_primary(REPLICA, HOME, 2);
    primary.state.roles.reports().changed();
    cluster.heal();
    let slot = cluster.slot(HOME);
    primary.services.transfer.repair_with(old, &[slot].into_iter().collect()).await.unwrap();
    assert_eq!(primary.state.context.store.lock(slot).header(slot).keys(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_of_users_names_the_members_that_return_between_its_round_trips() {
    let cluster = Cluster::new();
    let user = StoredUser { name: "app".to_owned(), epoch: 1, revision: 1, rules: String::new() };
    let users = [(UserId { creator: 1, number: 1 }, user)].into();
    let table = UserTable { users, seen: [(1, 1)].into(), epoch: 1, ..UserTable::default() };
    let others = &cluster.nodes[1..];
    for node in others {
        node.state.registry().users().restore(&table);
    }
    let exchange = UserExchange(Arc::clone(&cluster.nodes[0].services.registry_exchange));
    let names = ["app".to_owned()].into();

    cluster.filter(|from, _, _| lost_if(from == 0));
    // The second attempt reaches all members in both round trips.
    for expected in [(0, others.len()), (1, 0)] {
        let survey = exchange.survey_users(&names).await.unwrap();
        cluster.filter(|_, _, _| Fate::Delivered);
        let (change, deleted) = exchange.delete_users(&survey, &names);
        let confirmation = exchange.spread_change(survey, change).await;
        assert_eq!((deleted.len(), confirmation.missed.len()), expected);
    }
}
