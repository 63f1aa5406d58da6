//! Tests of nodes whose data folder, or whose cluster, is at a level below this release's range.

use super::*;

const RETIRED: u16 = OLDEST - 1;

impl World {
    /// Crashes a node, and returns the options for a restart from a folder at a retired level.
    pub(super) fn stop_at_retired_level(&self, node: &Node, seeds: &[&str]) -> Setup {
        Setup {
            level: RETIRED,
            cluster_id: None,
            ancestry: Ancestry::default(),
            ..self.stop(node, seeds)
        }
    }

    /// Starts three nodes of the previous release that have not raised their level yet.
    async fn older_cluster(&self) -> [Node; 3] {
        let setup =
            |id| Setup { level: RETIRED, levels: PREVIOUS_RELEASE, ..Setup::new(id, &SEEDS) };
        let nodes = [1, 2, 3].map(|id| self.start(setup(id)));
        self.until(20, "three nodes are one cluster", || converged(&nodes)).await;
        nodes
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_stays_out_of_its_older_cluster_until_all_nodes_have_stopped() {
    for seeds in [&SEEDS[..], &[]] {
        let world = World::new();
        let [a, b, c] = world.older_cluster().await;
        let new = world.start(Setup { form: true, ..world.stop_at_retired_level(&a, seeds) });
        tokio::time::sleep(Duration::from_mins(1)).await;
        let table = new.members.table();
        assert!(!table.formed && table.level.mismatch.is_some(), "{table:?}");
        assert!(matches!(new.members.form().await, Err(FormError::Refused(_))));
        assert_eq!((level(&b), state(&b, &new)), (RETIRED, Some(MemberState::Dead)));

        // One of the old nodes never returns.
        world.crash(&c);
        let nodes = [new, world.start(world.stop_at_retired_level(&b, &SEEDS))];
        world.until_one(&nodes).await;
        assert_eq!(nodes.each_ref().map(level), [OLDEST; 2]);
    }
}

/// From level 4, a folder has the id of its cluster.
#[tokio::test(start_paused = true)]
async fn a_cluster_keeps_its_id_when_it_leaves_a_retired_level() {
    let world = World::new();
    let older = world.older_cluster().await;
    let setups = older.each_ref().map(|node| Setup { level: RETIRED, ..world.stop(node, &SEEDS) });
    let id = setups[0].cluster_id;
    let nodes = setups.map(|setup| world.start(setup));
    world.until_one(&nodes).await;
    assert_eq!(nodes.each_ref().map(level), [OLDEST; 3]);
    assert!(id.is_some() && nodes.iter().all(|node| world.stop(node, &SEEDS).cluster_id == id));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_seed_meets_an_older_cluster_waits_too() {
    let world = World::new();
    let _older = world.older_cluster().await;
    let seed = world.start(Setup::new(9, &SEEDS));
    let other = world.start(Setup::new(8, &["127.0.0.1:7405", "127.0.0.1:7404"]));
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert!(!seed.members.table().formed && !other.members.table().formed);
}

#[tokio::test(start_paused = true)]
async fn a_node_joins_no_new_seed_while_its_older_cluster_runs() {
    let world = World::new();
    let older = world.older_cluster().await;
    let seed = world.start(Setup::new(9, &[]));
    let node = world.start(world.stop_at_retired_level(&older[0], &["127.0.0.1:7404"]));
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert!(!node.members.table().formed);
    assert_eq!(state(&seed, &node), None);
}
