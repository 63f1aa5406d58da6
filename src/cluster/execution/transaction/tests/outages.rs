//! Scenarios in which members are excluded.

use chickadee_peer::wire::message::PrimaryHint;
use chickadee_peer::wire::split::{ExclusionNotice, Severity};
use chickadee_peer::wire::transaction::SlotResponse;
use chickadee_peer::wire::users::{StoredUser, UserId, UserTable};

use super::*;
use crate::UserExchange;
use crate::execution::transaction::rounds::Messenger;

const REPLICA: usize = HOME + TO_REPLICA;

impl Cluster {
    fn exclude(&self, node: usize) {
        let absent = [(NodeId(node as u128), Severity::Outvoted)].into();
        self.nodes[0].state.roles.exclude(&absent, NodeId(0));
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
    for node in [PARTICIPANT, PARTICIPANT + TO_REPLICA] {
        state.roles.reports().record(NodeId(node as u128), Some(SlotReport::default()), false);
    }
    cluster.exclude(HOME);
    tokio::time::sleep(timeout).await;
    assert!(!state.roles.has_no_live_copy(cluster.slot(HOME)));
    cluster.exclude(REPLICA);
    assert!(cluster.time_to_fail(&["get", "A"]).await >= timeout);
    for command in [&["get", "A"][..], &["incr", "A"], &["mget", "A", "B"], &["rename", "B", "A"]] {
        assert!(cluster.time_to_fail(command).await < timeout / 100, "{command:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_follows_no_hint_to_an_excluded_node() {
    let cluster = Cluster::new();
    let slot = cluster.slot(HOME);
    let [primary, replica] = [HOME, REPLICA].map(|node| NodeId(node as u128));
    cluster.exclude(HOME);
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

#[tokio::test(start_paused = true)]
async fn a_repair_fetches_nothing_from_an_outvoted_node_until_its_fence_is_lifted() {
    // Only a majority is certain to have all acknowledged writes.
    for (severity, fetched) in [(Severity::Outvoted, 0), (Severity::Bypassed, 1)] {
        let cluster = Cluster::new();
        let [old, new] = [HOME, REPLICA].map(|node| NodeId(node as u128));
        cluster.filter(|from, _, _| lost_if(from == HOME));
        assert!(cluster.run(HOME, &["set", "A", "1", "nx"]).await.starts_with(b"-"));
        tokio::time::sleep(LONG).await;
        cluster.set_primary(REPLICA, HOME, 2);
        let [deposed, primary] = [HOME, REPLICA].map(|node| &cluster.nodes[node]);
        deposed.state.roles.reports().changed();
        primary.state.roles.reports().changed();
        let notice = ExclusionNotice { age: LONG, duration: LONG, severity, by: [new].into() };
        assert!(deposed.state.roles.handle_exclusion(new, &notice));

        // The notice of the new term would make the copy stale, but the comparison can overtake it.
        cluster.filter(|_, _, request| {
            lost_if(!matches!(
                request,
                Request::Digests { .. } | Request::Compare(_) | Request::Fetch { .. }
            ))
        });
        let slot = cluster.slot(HOME);
        let slots = [slot].into_iter().collect();
        primary.services.transfer.repair_with(old, &slots).await.unwrap();
        assert_eq!(primary.state.context.store.lock(slot).header(slot).keys(), fetched);

        assert!(deposed.state.roles.fence().lift(deposed.state.roles.fence_count()));
        assert!(!deposed.state.roles.defers_repair());
    }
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
