//! Users that are created, changed and deleted during the faults, and scenarios with outdated
//! nodes. A deleted user must not return, and no other may vanish.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::resp::Reply;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::client::Client;
use super::scenario::{BOOT_GAP, WAIT, check, small_cache};
use super::stage::Stage;

const STEP: Duration = Duration::from_millis(400);
/// A rule that only the creation of a user gives. A change after the deletion makes one without it.
const MARK: &str = "~original";

/// The users whose creation was acknowledged.
#[derive(Default)]
struct Leases {
    attempts: usize,
    live: Vec<String>,
    /// The users whose deletion must be repeated.
    revoking: Vec<String>,
    deleted: Vec<String>,
}

impl Leases {
    async fn issue(&mut self, client: &mut Client) {
        self.attempts += 1;
        let name = format!("u{}", self.attempts);
        if let Ok(Reply::Simple(_)) = client.run(&["ACL", "SETUSER", &name, "on", MARK]).await {
            self.live.push(name);
        }
    }

    /// Deletes the oldest user, while `rival` changes it.
    async fn revoke(&mut self, client: &mut Client, rival: &mut Client) {
        let name = self.live.remove(0);
        self.revoking.push(name.clone());
        let names = self.revoking.iter().map(String::as_str);
        let deletion: Vec<_> = ["ACL", "DELUSER"].into_iter().chain(names).collect();
        let change = ["ACL", "SETUSER", &name, "+get"];
        if let (Ok(Reply::Integer(_)), _) = tokio::join!(client.run(&deletion), rival.run(&change))
        {
            self.deleted.append(&mut self.revoking);
        }
    }
}

/// Returns the users with [`MARK`] at a node, if it answers.
async fn marked_users(client: &mut Client) -> Option<BTreeSet<String>> {
    let Ok(Reply::Array(lines)) = client.run(&["ACL", "LIST"]).await else { return None };
    let name = |line: &Reply| {
        let Reply::Bulk(line) = line else { panic!("{line:?} is no user") };
        let line = String::from_utf8_lossy(line);
        line.split(' ').nth(1).filter(|_| line.contains(MARK)).map(str::to_owned)
    };
    Some(lines.iter().filter_map(name).collect())
}

/// Changes users until `over` returns true. Then checks them at the nodes that `settled` returns.
pub(crate) async fn churn(
    seed: u64,
    nodes: Vec<SocketAddr>,
    over: impl Fn() -> bool,
    settled: impl Future<Output = Vec<SocketAddr>>,
) {
    let connect = |node: &SocketAddr| Client::new(vec![*node]);
    let mut rng = StdRng::seed_from_u64(seed);
    let mut clients: Vec<_> = nodes.iter().map(connect).collect();
    let mut leases = Leases::default();
    // The deleted users that each node has been seen without.
    let mut gone = BTreeSet::new();
    while !over() {
        let node = rng.random_range(0..nodes.len());
        let [client, rival] =
            clients.get_disjoint_mut([node, (node + 1) % nodes.len()]).expect("two nodes");
        if let Some(users) = marked_users(client).await {
            for (index, name) in leases.deleted.iter().enumerate() {
                if users.contains(name) {
                    assert!(!gone.contains(&(node, index)), "{name} has returned at n{node}");
                } else {
                    gone.insert((node, index));
                }
            }
            if leases.live.is_empty() || rng.random_ratio(3, 5) {
                leases.issue(client).await;
            } else {
                leases.revoke(client, rival).await;
            }
        }
        tokio::time::sleep(STEP).await;
    }
    let nodes = settled.await;
    let live = leases.live.len();
    leases.issue(&mut connect(&nodes[0])).await;
    assert!(leases.live.len() > live, "a settled cluster refuses a user");
    let mut tables = BTreeSet::new();
    for node in &nodes {
        let users = marked_users(&mut connect(node)).await.expect("the world has settled");
        assert_eq!(leases.deleted.iter().find(|it| users.contains(*it)), None, "back at {node}");
        assert_eq!(leases.live.iter().find(|it| !users.contains(*it)), None, "lost at {node}");
        tables.insert(users);
    }
    assert_eq!(tables.len(), 1, "the nodes have different users: {tables:?}");
    tracing::info!(live, deleted = leases.deleted.len(), "users checked");
}

#[track_caller]
fn expect(stage: &mut Stage, node: usize, command: &str, start: &str) {
    let reply = stage.run(node, vec![command.to_owned()]).remove(0);
    assert!(reply.starts_with(start), "{command:.40} at n{node}: {reply}");
}

fn with_two_users(seed: u64) -> Stage {
    let mut stage = Stage::start(seed, 3, small_cache);
    expect(&mut stage, 0, "ACL SETUSER gone on >pw && ACL SETUSER kept on >pw", "OK");
    stage
}

#[track_caller]
fn expect_only_kept(stage: &mut Stage, nodes: &[usize]) {
    for node in nodes {
        expect(stage, *node, "AUTH gone pw", "-WRONGPASS");
        expect(stage, *node, "AUTH kept pw", "OK");
    }
}

fn await_admission(stage: &mut Stage, node: usize) {
    stage.run_until("users are admitted", |it| !it.node(node).registry().users().is_withheld());
}

#[test]
fn a_deletion_on_either_side_of_a_split_stays() {
    check(|seed| {
        let mut stage = with_two_users(seed);
        expect(&mut stage, 0, "ACL SETUSER other on >pw", "OK");
        stage.set_skew(1, 3_600_000);
        stage.cut_off(&[0]);
        expect(&mut stage, 0, "ACL SETUSER kept off", "-CLUSTERDOWN");
        stage.run_for(BOOT_GAP);
        expect(&mut stage, 0, "ACL DELUSER gone new", "-ERR deleted 1, but users may remain on n1");
        expect(&mut stage, 1, "ACL SETUSER gone +get && ACL SETUSER new on >pw", "OK");
        expect(&mut stage, 2, "ACL DELUSER other", "-ERR deleted 1, but users may remain on n0");
        stage.heal();
        stage.settle();
        expect_only_kept(&mut stage, &[0, 1, 2]);
        expect(&mut stage, 0, "AUTH new pw", "OK");
        expect(&mut stage, 0, "AUTH other pw", "-WRONGPASS");
    });
}

/// Lets each node add rules of its own to one user, all at once. Returns the acknowledged rules.
fn add_rules_at_once(
    stage: &mut Stage,
    round: &str,
    fault: impl FnOnce(&mut Stage),
) -> Vec<String> {
    let rule = |node: usize, number: usize| format!("~{round}{node}{number}");
    let pending = [0, 1, 2].map(|node| {
        let commands = [0, 1, 2].map(|number| format!("ACL SETUSER kept {}", rule(node, number)));
        stage.send(node, &commands)
    });
    fault(stage);
    stage.run_until("all are answered", |_| pending.iter().all(|it| it.borrow().is_some()));
    let mut acknowledged = Vec::new();
    for (node, replies) in pending.iter().enumerate() {
        let replies = replies.take().into_iter().flatten().enumerate();
        acknowledged
            .extend(replies.filter(|(_, it)| *it == Reply::ok()).map(|it| rule(node, it.0)));
    }
    acknowledged
}

#[test]
fn concurrent_changes_of_one_user_all_take_effect_also_if_a_node_fails() {
    check(|seed| {
        let mut stage = with_two_users(seed);
        expect(&mut stage, 0, "ACL SETUSER kept +get", "OK");
        let mut rules = add_rules_at_once(&mut stage, "calm", |_| {});
        assert_eq!(rules.len(), 9);
        let despite_cut = add_rules_at_once(&mut stage, "cut", |stage| {
            stage.run_for(Duration::from_millis(10 + seed % 50));
            stage.cut_off(&[0]);
        });
        assert!(despite_cut.len() >= 6, "the majority is stuck: {despite_cut:?}");
        rules.extend(despite_cut);
        stage.heal();
        stage.settle();
        for node in 0..3 {
            for rule in &rules {
                expect(&mut stage, node, &format!("ACL DRYRUN kept GET {}", &rule[1..]), "OK");
            }
        }
    });
}

#[test]
fn an_outdated_node_that_boots_first_admits_no_deleted_user() {
    check(|seed| {
        let mut stage = with_two_users(seed);
        stage.stop(0);
        expect(&mut stage, 1, "ACL DELUSER gone", "1");
        let names: Vec<_> = (0..2_000).map(|number| number.to_string()).collect();
        expect(&mut stage, 1, &format!("ACL DELUSER {}", names.join(" ")), "0");
        stage.stop_together(&[1, 2]);
        stage.restart(0);
        stage.run_for(BOOT_GAP * 2);
        expect(&mut stage, 0, "AUTH gone pw", "-LOADING");
        stage.restart(1);
        stage.run_for(BOOT_GAP);
        expect_only_kept(&mut stage, &[0, 1]);
        stage.restart(2);
        stage.add_node();
        stage.settle();
        expect_only_kept(&mut stage, &[0, 1, 2, 3]);
    });
}

#[test]
fn an_outdated_majority_waits_for_the_node_that_stopped_last() {
    check(|seed| {
        let mut stage = with_two_users(seed);
        expect(&mut stage, 0, "SET key 1", "OK");
        stage.stop_together(&[0, 1]);
        expect(&mut stage, 2, "ACL DELUSER gone", "1");
        stage.stop(2);
        (0..2).for_each(|node| stage.restart(node));
        stage.run_for(BOOT_GAP * 2);
        expect(&mut stage, 0, "AUTH gone pw", "-LOADING");
        stage.restart(2);
        stage.settle();
        expect_only_kept(&mut stage, &[0, 1, 2]);
    });
}

fn sole_survivor(seed: u64, end_wait: fn(&mut Stage)) {
    let mut stage = with_two_users(seed);
    expect(&mut stage, 1, "ACL DELUSER gone", "1");
    (0..3).for_each(|node| stage.crash(node));
    stage.restart(0);
    stage.run_for(BOOT_GAP * 2);
    expect(&mut stage, 0, "AUTH kept pw", "-LOADING");
    end_wait(&mut stage);
    expect_only_kept(&mut stage, &[0]);
}

#[test]
fn a_minority_withholds_its_users_beyond_the_wait_until_the_operator_acts() {
    check(|seed| {
        sole_survivor(seed, |stage| {
            stage.run_for(WAIT * 2);
            expect(stage, 0, "AUTH kept pw", "-LOADING");
            stage.form(0);
            await_admission(stage, 0);
        });
    });
}

#[test]
fn a_sole_survivor_admits_its_users_on_the_operators_command() {
    check(|seed| {
        sole_survivor(seed, |stage| {
            stage.form(0);
            stage.run_for(BOOT_GAP / 2);
        });
    });
}
