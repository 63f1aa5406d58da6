//! Commands over many slots of one other node, on the cluster port.

use chickadee_peer::wire::key_list::{KeyList, operations};
use chickadee_peer::wire::raw::Raw;

use super::*;

const SLOT_COUNT: usize = 40;

/// A request of node 0: its receiver, its number of operations, and whether it is a key list.
type Sent = (usize, usize, bool);

/// Returns keys of different slots, of which the home is the primary.
fn keys_at_home(cluster: &Cluster) -> Vec<String> {
    let view = cluster.nodes[0].view();
    let set = [HOME, HOME + TO_REPLICA].map(|node| NodeId(node as u128));
    let mut slots = SlotSet::new();
    let mut keys = Vec::new();
    for key in (0..).map(|number| format!("m{number}")) {
        let slot = slot_of(key.as_bytes());
        if slots.contains(slot) || !view.placement.replica_set(slot).eq(set) {
            continue;
        }
        slots.insert(slot);
        for (node, copy) in [(HOME, SlotCopy::PRIMARY), (HOME + TO_REPLICA, SlotCopy::IN_SYNC)] {
            cluster.nodes[node].state.context.store.lock(slot).header_mut(slot).copy =
                copy.under(Term { counter: 2, node: 0 });
        }
        cluster.nodes[0].state.roles.hints().set(slot, set[0], 2);
        keys.push(key);
        if keys.len() == SLOT_COUNT {
            break;
        }
    }
    keys
}

/// Runs a command at node 0, and returns its reply and the requests that carried it.
async fn observe(cluster: &Cluster, command: &[&str]) -> (Bytes, Vec<Sent>) {
    let sent = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&sent);
    cluster.filter(move |from, to, request| {
        match (from, request) {
            (0, Request::RunAll(Raw(bundle)) | Request::RunAllOnce(Raw(bundle), _)) => {
                lock(&log).push((to, operations(bundle).count(), KeyList::of(bundle).is_some()));
            }
            (0, Request::Run(_) | Request::Execute { .. }) => lock(&log).push((to, 1, false)),
            _ => {}
        }
        Fate::Delivered
    });
    let reply = cluster.run_at(Port::Cluster, 0, command).await;
    (reply, lock(&sent).clone())
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_one_list_and_only_a_refused_slot_is_sent_again() {
    let cluster = Cluster::new();
    let keys = keys_at_home(&cluster);
    let names = || keys.iter().map(String::as_str);
    let mset: Vec<_> = ["mset"].into_iter().chain(names().flat_map(|key| [key, key])).collect();
    let mget: Vec<_> = ["mget"].into_iter().chain(names()).collect();
    let del: Vec<_> = ["del"].into_iter().chain(names()).collect();
    let values: Vec<_> = names().map(|key| format!("${}\r\n{key}\r\n", key.len())).collect();
    let values = format!("*{SLOT_COUNT}\r\n{}", values.concat());
    let count = format!(":{SLOT_COUNT}\r\n");
    for is_refused in [false, true] {
        for (command, expected) in [(&mset, "+OK\r\n"), (&mget, &values), (&del, &count)] {
            let mut requests = vec![(HOME, SLOT_COUNT, true)];
            if is_refused {
                let slot = slot_of(keys[7].as_bytes());
                cluster.nodes[0].state.roles.hints().set(slot, NodeId(HOME as u128), 1);
                requests.push((HOME, 1, false));
            }
            let (reply, sent) = observe(&cluster, command).await;
            assert_eq!(
                (reply, sent),
                (Bytes::from(expected.to_owned()), requests),
                "{}",
                command[0]
            );
        }
    }
}
