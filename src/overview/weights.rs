//! Finds the weights that would use the memory of all nodes.

use std::collections::BTreeMap;

use chickadee_base::types::StatId;

use super::health_input::{HealthInput, Member};
use super::words::names;

/// The largest accepted memory per unit of weight, as a percentage of the smallest.
const ACCEPTED_PERCENT: u128 = 120;
/// The same percentage for advised weights.
const ADVISED_PERCENT: u128 = 110;
/// The highest value of `node.weight`.
const WEIGHT_MAX: u64 = 100;

/// The memory limit and the weight of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeCapacity<'a> {
    /// The node's name.
    pub name: &'a str,
    /// Its memory limit in bytes.
    pub limit: u64,
    /// Its weight on the ring.
    pub weight: u64,
}

/// Returns the settings that would use all memory, as an instruction in lower case; `None` if the
/// present ones do. `is_fully_copied` means that every node holds every slot, whatever its weight.
pub fn memory_advice(nodes: &[NodeCapacity<'_>], is_fully_copied: bool) -> Option<String> {
    if is_fully_copied {
        let is_even = is_within(ACCEPTED_PERCENT, nodes, |_| 1);
        return (!is_even).then(|| "give all nodes the same `memory.limit`".to_owned());
    }
    if is_within(ACCEPTED_PERCENT, nodes, |node| node.weight) {
        return None;
    }
    let largest = u128::from(nodes.iter().map(|node| node.limit).max()?);
    let scaled = |node: &NodeCapacity<'_>, top: u64| {
        let rounded = (u128::from(node.limit) * u128::from(top) + largest / 2) / largest;
        u64::try_from(rounded).unwrap_or(top).max(1)
    };
    let fits = |top: &u64| is_within(ADVISED_PERCENT, nodes, |node| scaled(node, *top));
    let top = (1..WEIGHT_MAX).find(fits).unwrap_or(WEIGHT_MAX);
    let mut by_weight: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        by_weight.entry(scaled(node, top)).or_default().push(node.name);
    }
    let settings = by_weight.into_iter().rev().map(|(to, on)| format!("{to} on {}", names(on)));
    Some(format!("set `node.weight` to {}", settings.collect::<Vec<_>>().join(", to ")))
}

/// Returns the advice for a cluster, if all its working members have reported their stats.
pub(super) fn memory_advice_for(input: &HealthInput) -> Option<String> {
    fn capacity(member: &Member) -> Option<NodeCapacity<'_>> {
        let stats = member.figures.as_ref()?;
        let weight = stats.get(StatId::WEIGHT)?;
        Some(NodeCapacity { name: &member.name, limit: stats.limit_bytes, weight })
    }
    let working = input.members.iter().filter(|member| member.is_well() && !member.only_votes);
    let nodes: Vec<_> = working.map(capacity).collect::<Option<_>>()?;
    memory_advice(&nodes, nodes.len() <= input.replicas.into())
}

/// Returns whether the largest memory per unit of weight is within `percent` of the smallest.
fn is_within(
    percent: u128,
    nodes: &[NodeCapacity<'_>],
    weight: impl Fn(&NodeCapacity<'_>) -> u64,
) -> bool {
    let shares = || nodes.iter().map(|node| u128::from(node.limit / weight(node).max(1)));
    shares().max().unwrap_or(0) * 100 <= shares().min().unwrap_or(0) * percent
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(sizes: &[(u64, u64)]) -> Option<String> {
        let node = |(name, &(mib, weight))| NodeCapacity { name, limit: mib << 20_u8, weight };
        let nodes: Vec<_> = ["a", "b", "c"].into_iter().zip(sizes).map(node).collect();
        memory_advice(&nodes, nodes.len() <= 2)
    }

    #[test]
    fn the_advised_weights_are_the_smallest_that_follow_the_memory() {
        let halved = advice(&[(48, 1), (47, 1), (24, 1)]);
        assert_eq!(halved.unwrap(), "set `node.weight` to 2 on a and b, to 1 on c");
        let mixed = advice(&[(64, 1), (48, 1), (32, 1)]);
        assert_eq!(mixed.unwrap(), "set `node.weight` to 4 on a, to 3 on b, to 2 on c");
        assert_eq!(advice(&[(48, 2), (47, 2), (24, 1)]), None);
    }

    #[test]
    fn weights_are_no_remedy_if_every_node_holds_every_slot() {
        assert_eq!(advice(&[(48, 2), (24, 1)]).unwrap(), "give all nodes the same `memory.limit`");
        assert_eq!(advice(&[(48, 2), (48, 1)]), None);
    }
}
