//! Tests of the cluster id: which nodes and clusters come together, and which stay apart.

use super::*;

/// A time after which every cluster is established, and all periodic calls have been made.
const LONG: Duration = Duration::from_mins(2);

/// The addresses of the second three nodes that start.
const OTHER_SEEDS: [&str; 3] = ["127.0.0.1:7404", "127.0.0.1:7405", "127.0.0.1:7406"];

fn id(node: &Node) -> Option<ClusterId> {
    node.members.ids().own
}

fn write_keys(nodes: &[Node]) {
    for node in nodes {
        node.has_keys.store(true, Ordering::Relaxed);
    }
}

impl World {
    pub(super) async fn until_one(&self, nodes: &[Node]) {
        let agrees = |node: &Node| id(node).is_some() && id(node) == id(&nodes[0]);
        self.until(60, "one cluster with one id", || converged(nodes) && nodes.iter().all(agrees))
            .await;
    }

    /// Crashes a node, and returns the options for a restart from its data folder.
    pub(super) fn stop(&self, node: &Node, seeds: &[&str]) -> Setup {
        let table = node.members.table();
        self.crash(node);
        Setup {
            name: table.get(node.id).unwrap().name(),
            cluster_id: id(node),
            has_keys: node.has_keys.load(Ordering::Relaxed),
            ancestry: (*node.members.ids().ancestry).clone(),
            facts: Some(table.facts.clone()),
            level: table.level.current,
            last_known: table.last_known().collect(),
            phase: Phase::Returning,
            ..Setup::new(node.id.0, seeds)
        }
    }

    fn set_split(&self, side: &[Node], rest: &[Node], is_split: bool) {
        let sockets: Vec<_> = side.iter().filter(|_| is_split).map(|node| node.gossip).collect();
        self.ether.partition(&sockets);
        let change = if is_split { MemoryNetwork::cut } else { MemoryNetwork::heal };
        for one in side {
            for other in rest {
                change(&self.peers, one.id, other.id);
            }
        }
    }

    /// Crashes a node, and starts an empty one with its name and address.
    fn replace(&self, old: &Node, seeds: &[&str]) -> Node {
        let name = self.stop(old, seeds).name;
        let new = old.id.0 + 10;
        self.peers.pass_address(old.id, NodeId(new));
        self.start(Setup { name, ..Setup::new(new, seeds) })
    }

    /// Starts three nodes, and replaces the first two behind a split. They form a second cluster.
    async fn with_second_cluster(&self) -> [Node; 3] {
        let [a, b, c] = self.three().await;
        let nodes = [self.replace(&a, &SEEDS[..2]), self.replace(&b, &SEEDS[..2]), c];
        self.set_split(&nodes[..2], &nodes[2..], true);
        tokio::time::sleep(LONG).await;
        assert_apart(&nodes[..2], &nodes[2..]);
        write_keys(&nodes[2..]);
        nodes
    }

    /// Starts two clusters. The last node of the second has the address of the first seed of the
    /// first, which has just crashed.
    async fn with_reused_address(&self) -> ([Node; 2], [Node; 3]) {
        let ours = self.three().await;
        write_keys(&ours);
        let [gone, a, b] = ours;
        let others = [4, 5].map(|node| self.start(Setup::new(node, &OTHER_SEEDS[..2])));
        self.until_one(&others).await;
        write_keys(&others);
        self.crash(&gone);
        self.peers.pass_address(gone.id, NodeId(6));
        let [c, d] = others;
        let others = [c, d, self.start(Setup::new(6, &OTHER_SEEDS[..2]))];
        write_keys(&others);
        self.until_one(&others).await;
        ([a, b], others)
    }
}

fn assert_apart(ours: &[Node], others: &[Node]) {
    assert!(converged(ours) && converged(others));
    for one in ours {
        assert!(
            others.iter().all(|other| state(one, other).or_else(|| state(other, one)).is_none())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn clusters_stay_apart_at_a_reused_address_until_an_operator_merges_them() {
    let world = World::new();
    let (ours, others) = world.with_reused_address().await;
    change(&ours[0], KeyChange::Add(GossipKey::new([9; 32]))).await.unwrap();
    tokio::time::sleep(LONG).await;
    assert_apart(&ours, &others);
    assert_eq!(keys(&others[2]).await, (vec![1], 1), "the key ring stays in its cluster");
    let [our_id, other_id] = [&ours[0], &others[0]].map(|node| id(node).unwrap());
    assert_eq!(ours[0].members.ids().foreign, [other_id].into());
    assert_eq!(others[2].members.ids().foreign, [our_id].into());

    // One member of each cluster misses the merge.
    let away = [world.stop(&ours[1], &SEEDS), world.stop(&others[1], &OTHER_SEEDS)];
    assert_eq!(ours[0].members.merge(our_id).await, Err(MergeError::Unknown(our_id)));
    ours[0].members.merge(other_id).await.unwrap();
    let ([a, _], [b, _, c]) = (ours, others);
    let mut all = vec![a, b, c];
    world.until_one(&all).await;
    all.extend(away.map(|setup| world.start(setup)));
    world.until_one(&all).await;
    assert!(all.iter().all(|node| node.members.ids().foreign.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_joins_only_the_cluster_of_most_of_its_seeds() {
    let world = World::new();
    let ([a, b], others) = world.with_reused_address().await;
    let ours = [a, b, world.start(Setup::new(7, &SEEDS))];
    write_keys(&ours);
    tokio::time::sleep(LONG).await;
    assert_apart(&ours, &others);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_restarts_beside_a_foreign_node_at_a_seed_or_a_remembered_address() {
    for (seeds, reported) in [(&SEEDS[..], 1), (&SEEDS[1..], 0)] {
        let world = World::new();
        let (ours, others) = world.with_reused_address().await;
        let ours = ours.map(|node| world.stop(&node, seeds)).map(|setup| world.start(setup));
        tokio::time::sleep(LONG).await;
        assert_apart(&ours, &others);
        assert_eq!(ours[0].members.ids().foreign.len(), reported);
    }
}

#[tokio::test(start_paused = true)]
async fn groups_that_start_together_merge_unless_they_are_established() {
    for split in [Duration::from_secs(30), LONG] {
        let world = World::new();
        let forwards = [SEEDS[0], SEEDS[2]];
        let backwards = [SEEDS[2], SEEDS[0]];
        let seeds = |node| if node <= 2 { &forwards } else { &backwards };
        let nodes = [1, 2, 3, 4].map(|node| world.start(Setup::new(node, seeds(node))));
        let (left, right) = nodes.split_at(2);
        world.set_split(left, right, true);
        tokio::time::sleep(split).await;
        assert_apart(left, right);
        write_keys(&nodes);
        world.set_split(left, right, false);
        if split == LONG {
            tokio::time::sleep(LONG).await;
            assert_apart(left, right);
        } else {
            world.until_one(&nodes).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_keeps_its_id_when_nodes_lose_their_folders() {
    let world = World::new();
    let mut nodes = world.three().await;
    let before = id(&nodes[0]);
    let replace = |old: &Node, new, seeds: &[&str]| {
        world.crash(old);
        world.peers.pass_address(old.id, NodeId(new));
        world.start(Setup::new(new, seeds))
    };
    nodes[0] = replace(&nodes[0], 7, &[]);
    world.until_one(&nodes).await;
    let kept = world.stop(&nodes[2], &SEEDS);
    let nodes = [replace(&nodes[0], 8, &SEEDS), replace(&nodes[1], 9, &SEEDS), world.start(kept)];
    world.until_one(&nodes).await;
    assert_eq!(id(&nodes[0]), before);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_ends_with_one_id_despite_a_split_and_an_absent_member() {
    let world = World::new();
    let mut nodes = world.three().await;
    let [first, mut second, away] =
        nodes.each_ref().map(|node| world.stop_at_retired_level(node, &[]));
    second.facts.as_mut().unwrap().revision += 1;
    world.set_split(&nodes[..1], &nodes[1..], true);
    nodes[0] = world.start(Setup { form: true, ..first });
    nodes[1] = world.start(Setup { form: true, ..second });
    world.until(20, "both sides form", || nodes[..2].iter().all(|it| id(it).is_some())).await;
    assert_ne!(id(&nodes[0]), id(&nodes[1]));
    world.set_split(&nodes[..1], &nodes[1..], false);
    nodes[2] = world.start(away);
    world.until_one(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_seed_that_restarts_cut_off_resumes_its_cluster_and_rejoins_it() {
    for form in [false, true] {
        let world = World::new();
        let mut nodes = world.three().await;
        let setup = Setup { form, ..world.stop(&nodes[0], &SEEDS) };
        world.set_split(&nodes[..1], &nodes[1..], true);
        nodes[0] = world.start(setup);
        tokio::time::sleep(LONG).await;
        assert!(nodes[0].members.table().formed);
        assert_eq!(id(&nodes[0]), id(&nodes[1]));
        world.set_split(&nodes[..1], &nodes[1..], false);
        world.until_one(&nodes).await;

        let [a, b, _] = nodes.map(|node| world.stop(&node, &SEEDS));
        world.until_one(&[world.start(a), world.start(b)]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_refuse_a_copy_that_does_not_know_its_former_name() {
    let world = World::new();
    let nodes = world.three().await;
    let folder = world.stop(&nodes[2], &[]);
    world.peers.pass_address(nodes[2].id, NodeId(9));
    let copy = world.start(Setup { name: "copy".to_owned(), cluster_id: None, ..folder });
    tokio::time::sleep(LONG).await;
    let waits = &copy.members.table().waiting_for;
    assert!(waits.contains("copy of its data folder"), "{waits}");
}

/// A busy seed may admit a node and answer too late. That node then hears the cluster's gossip.
#[tokio::test(start_paused = true)]
async fn a_starter_whose_admission_is_lost_is_admitted_again() {
    let world = World::new();
    let [a, b, c] = world.three().await;
    world.loses_admissions.store(true, Ordering::Relaxed);
    let starter = world.start(Setup::new(4, &SEEDS));
    let knows_seeds = || [&a, &b, &c].iter().all(|seed| state(&starter, seed).is_some());
    world.until(30, "the starter knows its seeds from gossip", knows_seeds).await;
    assert_eq!(id(&starter), None);
    world.loses_admissions.store(false, Ordering::Relaxed);
    world.until_one(&[a, b, c, starter]).await;
}

#[tokio::test(start_paused = true)]
async fn a_repeated_admission_gives_no_place_on_the_ring() {
    let world = World::new();
    let [a, b, c] = world.three().await;
    world.loses_admissions.store(true, Ordering::Relaxed);
    let starter = world.start(Setup { phase: Phase::Returning, ..Setup::new(4, &SEEDS) });
    let is_admitted = || [&a, &b, &c].iter().all(|seed| state(seed, &starter).is_some());
    world.until(30, "the seeds have admitted the starter", is_admitted).await;
    assert!(!a.members.table().get(starter.id).unwrap().is_placed());
    world.loses_admissions.store(false, Ordering::Relaxed);
    let nodes = [a, b, c, starter];
    world.until_one(&nodes).await;
    assert_eq!(phase(&nodes[3]), Phase::Joining);
}

fn start_overs(node: &Node) -> u64 {
    node.members.ids().start_overs
}

#[tokio::test(start_paused = true)]
async fn replaced_seeds_are_found_before_they_form_a_cluster() {
    for seconds_down in 0..20 {
        let world = World::new();
        let [a, b, c] = world.three().await;
        world.crash(&a);
        world.crash(&b);
        tokio::time::sleep(Duration::from_secs(seconds_down)).await;
        let nodes = [world.replace(&a, &SEEDS[..2]), world.replace(&b, &SEEDS[..2]), c];
        world.until_one(&nodes).await;
        assert_eq!(nodes.each_ref().map(start_overs), [0; 3], "after {seconds_down} s");
        for node in &nodes {
            world.crash(node);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_cluster_yields_with_its_facts_and_gossip_keys() {
    for restarted in [0..0, 0..2, 2..3, 0..3] {
        let world = World::new();
        let mut nodes = world.with_second_cluster().await;
        let before = (id(&nodes[2]), nodes[2].members.table().facts.clone());
        let more_copies = FactsChange { replicas: Some(3), ..FactsChange::default() };
        nodes[0].members.set_facts(more_copies).await.unwrap();
        change(&nodes[0], KeyChange::Add(GossipKey::new([9; 32]))).await.unwrap();
        for node in &mut nodes[restarted.clone()] {
            *node = world.start(world.stop(node, &SEEDS[..2]));
        }
        world.set_split(&nodes[..2], &nodes[2..], false);
        world.until_one(&nodes).await;
        assert_eq!((id(&nodes[0]), nodes[0].members.table().facts.clone()), before);
        assert_eq!(nodes.each_ref().map(start_overs), [1, 1, 0], "{restarted:?}");
        assert_eq!(keys(&nodes[0]).await, (vec![1], 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_missed_the_yielding_starts_over_before_it_enters() {
    for is_restarted in [false, true] {
        let world = World::new();
        let [a, b, c] = world.with_second_cluster().await;
        let mut nodes = [world.start(Setup::new(4, &SEEDS[..1])), a, b, c];
        world.set_split(&nodes[..3], &nodes[3..], true);
        world.until_one(&nodes[..3]).await;
        nodes[0].members.set_phase(Phase::Active).await;
        world.set_split(&nodes[..3], &nodes[3..], false);
        world.set_split(&nodes[..1], &nodes[1..], true);
        tokio::time::sleep(LONG).await;
        // Gossip returns first.
        world.ether.partition(&[]);
        tokio::time::sleep(LONG).await;
        assert!(converged(&nodes[1..]) && state(&nodes[3], &nodes[0]).is_none());
        if is_restarted {
            nodes[0] = world.start(world.stop(&nodes[0], &SEEDS[..1]));
        }
        world.set_split(&nodes[..1], &nodes[1..], false);
        world.until_one(&nodes).await;
        assert_eq!(nodes.each_ref().map(start_overs), [1, 1, 1, 0]);
        assert_eq!(phase(&nodes[0]), Phase::Joining);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replacement_at_a_new_address_yields_through_its_own_seeds_and_takes_the_level() {
    for is_restarted in [false, true] {
        let world = World::new();
        let mut nodes = at_oldest_level(&world, PREVIOUS_RELEASE).await;
        world.crash(&nodes[0]);
        let seeds = [OTHER_SEEDS[0], SEEDS[1]];
        nodes[0] = world.start(Setup { name: "n1".to_owned(), ..Setup::new(9, &seeds) });
        world.set_split(&nodes[..1], &nodes[1..], true);
        tokio::time::sleep(LONG).await;
        assert_eq!(level(&nodes[0]), NEWEST);
        if is_restarted {
            // A node that has always been alone stores no id.
            nodes[0] = world.start(Setup { cluster_id: None, ..world.stop(&nodes[0], &seeds) });
        }
        world.set_split(&nodes[..1], &nodes[1..], false);
        world.until_one(&nodes).await;
        assert_eq!(nodes.each_ref().map(start_overs), [1, 0, 0]);
        assert_eq!(nodes.each_ref().map(level), [OLDEST; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_old_node_joins_the_rebuilt_cluster_of_its_seeds() {
    for is_restarted in [false, true] {
        let world = World::new();
        let mut nodes = world.with_second_cluster().await;
        write_keys(&nodes);
        let rebuilt = id(&nodes[0]);
        if is_restarted {
            nodes[2] = world.start(world.stop(&nodes[2], &SEEDS));
        }
        world.set_split(&nodes[..2], &nodes[2..], false);
        world.until_one(&nodes).await;
        assert_eq!(nodes.each_ref().map(start_overs), [0, 0, 1]);
        assert_eq!(id(&nodes[2]), rebuilt);
    }
}

#[tokio::test(start_paused = true)]
async fn members_with_keys_do_not_follow_one_that_has_joined_another_cluster() {
    let world = World::new();
    let nodes = world.three().await;
    let others = [4, 5].map(|node| world.start(Setup::new(node, &OTHER_SEEDS[..2])));
    world.until_one(&others).await;
    write_keys(&nodes);
    write_keys(&others);
    let ([a, b, c], [fourth, fifth]) = (nodes, others);
    let ours = [a, b];
    let others = [fourth, fifth, world.start(world.stop(&c, &OTHER_SEEDS[..2]))];
    world.set_split(&ours, &others, true);
    world.until_one(&others).await;
    world.set_split(&ours, &others, false);
    tokio::time::sleep(LONG).await;
    assert!(converged(&ours) && converged(&others));
    assert_ne!(id(&ours[0]), id(&others[0]));
    assert_eq!(ours.each_ref().map(start_overs), [0; 2]);
    assert_eq!(state(&others[2], &ours[0]), None);
}

#[tokio::test(start_paused = true)]
async fn an_empty_first_seed_leaves_the_forming_to_a_former_member() {
    for seeds in [&SEEDS[..], &[]] {
        let world = World::new();
        let [a, b, c] = world.three().await;
        let before = (id(&b), b.members.table().facts.clone());
        world.crash(&c);
        let folder = world.stop(&b, &SEEDS);
        let nodes = [world.replace(&a, seeds), world.start(folder)];
        world.until_one(&nodes).await;
        assert_eq!((id(&nodes[0]), nodes[0].members.table().facts.clone()), before);
        assert_eq!(nodes.each_ref().map(phase), [Phase::Joining, Phase::Active]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_forms_a_new_cluster_if_the_one_that_it_yields_to_is_gone() {
    let world = World::new();
    let [a, b, c] = world.three().await;
    world.crash(&c);
    let folder = world.stop(&b, &SEEDS);
    let first = world.replace(&a, &[]);
    world.until(1, "it forms", || id(&first).is_some()).await;
    let abandoned = id(&first);
    let starter = world.start(folder);
    world.until(5, "it yields", || start_overs(&first) == 1).await;
    world.crash(&starter);
    world.until(60, "it forms again", || id(&first).is_some()).await;
    assert_ne!(id(&first), abandoned);
}
