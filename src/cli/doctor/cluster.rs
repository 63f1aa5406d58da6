//! Checks of the running node that answered `doctor`'s requests, and of its cluster.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::types::{ByteSize, MemberState};
use chickadee_node::admin::status::{Member, Quorum};
use chickadee_overview::{NodeCapacity, memory_advice};
use chickadee_system::config::keys;
use chickadee_system::config::load::Origin;

use super::Finding;
use super::facts::{Facts, NodeFacts};
use crate::cli::answer::Field;
use crate::cli::inspect;
use crate::cli::output::span;

/// The clock offset to a peer that causes a warning, in seconds. The monitoring alert for clock
/// offsets uses the same value.
const CLOCK_OFFSET_WARN: f64 = 1.0;
/// The clock offset that fails the check, in seconds.
const CLOCK_OFFSET_FAIL: f64 = 5.0;

/// A value causes a warning if it is larger than both [`LARGE_VALUE_MIN`] and the node's memory
/// limit divided by this number.
const LARGE_VALUE_DIVISOR: u64 = 20;
/// See [`LARGE_VALUE_DIVISOR`].
const LARGE_VALUE_MIN: ByteSize = ByteSize(16 << 20);

fn alive(node: &NodeFacts) -> impl Iterator<Item = &Member> {
    node.members.iter().filter(|member| member.state == MemberState::Alive)
}

/// Checks that the node is ready, if one answers.
pub(super) fn node(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "node";
    let Some(node) = &facts.node else {
        let found = "no node answers here: only the machine and the settings were checked";
        return vec![Finding::ok(CHECK, found)];
    };
    let name = &node.status.node.name;
    vec![if node.reasons.is_empty() {
        let up = span(node.status.uptime_seconds);
        Finding::ok(CHECK, format!("{name} is ready, up {up}, asked at {}", node.endpoint))
    } else {
        Finding::fail(
            CHECK,
            format!("{name} is not ready: {}", node.reasons.join("; ")),
            "`chickadee status --wait ready` waits for it; the log has the cause",
        )
    }]
}

/// Checks that the node has a quorum, and that no single failure would end it.
pub(super) fn quorum(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "quorum";
    let Some(node) = &facts.node else { return Vec::new() };
    if node.stats.get("minority").is_some_and(|it| *it > 0.0) {
        let verdict = &node.status.verdict;
        return vec![Finding::fail(CHECK, verdict.said.clone(), verdict.advice.clone())];
    }
    let finding = |quorum: &Quorum| match quorum.risk() {
        Some(risk) => Finding::warn(CHECK, risk.failure, risk.advice),
        None => Finding::ok(CHECK, inspect::voters(Field(&serde_json::json!(quorum)))),
    };
    node.status.quorum.iter().map(finding).collect()
}

/// Checks that no member is suspect or dead, and that every slot has all its copies.
pub(super) fn members(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "members";
    let Some(node) = &facts.node else { return Vec::new() };
    let missing: Vec<String> = node
        .members
        .iter()
        .filter(|member| matches!(member.state, MemberState::Suspect | MemberState::Dead))
        .map(|member| format!("{} is {}", member.name, member.state))
        .collect();
    let mut findings = Vec::new();
    if !missing.is_empty() {
        findings.push(Finding::warn(
            CHECK,
            missing.join(", "),
            "`systemctl status chickadee` there; a host that is permanently gone needs no action, \
             unless `chickadee status` shows a wait for it",
        ));
    }
    let there = node.ring.nodes.len();
    let copies = node.ring.replicas;
    let short = node.status.ring.slots_under_replicated;
    // A node that has not found its cluster has no ring.
    if (1..usize::from(copies)).contains(&there) {
        findings.push(Finding::warn(
            CHECK,
            format!("too few nodes for {copies} copies: {there} on the ring"),
            "add nodes",
        ));
    } else if short > 0 {
        findings.push(Finding::warn(
            CHECK,
            format!("{short} slots lack a copy"),
            "`chickadee status --wait replicated` waits until they are made",
        ));
    }
    if findings.is_empty() {
        let count = alive(node).count();
        findings.push(Finding::ok(CHECK, format!("{count} alive, every slot has its copies")));
    }
    findings
}

/// Reports a transaction that the node cannot resolve.
pub(super) fn transactions(facts: &Facts) -> Vec<Finding> {
    let intent = facts.node.as_ref().and_then(|node| node.status.stalled_intent.as_ref());
    let Some(intent) = intent else { return Vec::new() };
    vec![Finding::fail(
        "transactions",
        format!(
            "an intent in slot {} has been unresolved for {}: commands on its keys fail",
            intent.slot,
            span(intent.age_seconds)
        ),
        format!(
            "its outcome is kept in slot {}: make sure that {} run and can be reached",
            intent.home_slot,
            intent.home_nodes.join(" and ")
        ),
    )]
}

/// Checks that the settings agree with the cluster facts, which take precedence. Settings left at
/// their defaults are not compared, and a node on another machine is not checked.
pub(super) fn facts(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "cluster facts";
    let Some(node) = facts.node_here() else { return Vec::new() };
    let configured = &facts.config().cluster;
    let is_given = |key| facts.loaded.origin(key) != Origin::Default;
    let mut findings = Vec::new();
    let name = configured.name.as_str();
    if is_given(keys::CLUSTER_NAME) && name != node.status.cluster {
        findings.push(Finding::fail(
            CHECK,
            format!("the node is in {}, the settings say {name}", node.status.cluster),
            format!(
                "set {} to the cluster's name, or start the node with another data folder",
                keys::CLUSTER_NAME
            ),
        ));
    }
    let ignored = node.cluster.iter().flat_map(|actual| facts.config().ignored_facts(actual));
    for fact in ignored.filter(|fact| is_given(fact.setting.key)) {
        findings.push(Finding::warn(
            CHECK,
            format!(
                "{} is {}, the settings say {}",
                fact.setting.key, fact.actual, fact.configured
            ),
            format!("run `{}`, or make the settings agree", fact.command()),
        ));
    }
    if findings.is_empty() {
        let cluster = &node.status.cluster;
        let copies = node.ring.replicas;
        findings.push(Finding::ok(CHECK, format!("{cluster}, {copies} copies of each slot")));
    }
    findings
}

/// Reports the settings that should be equal on all nodes, but are not.
pub(super) fn equal_settings(facts: &Facts) -> Vec<Finding> {
    let finding = |(key, members): (&String, &Vec<String>)| {
        Finding::warn(
            "equal settings",
            format!("{key} on {} differs from that on the other nodes", members.join(", ")),
            "give all nodes the same value; then reload them, or restart them if need be",
        )
    };
    facts.node.iter().flat_map(|node| &node.differing_settings).map(finding).collect()
}

/// Compares the system clock with the node's own clock, and with the system clocks of the peers.
/// Applications and a restarted node use the system clock.
pub(super) fn clocks(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "clock";
    let Some(node) = &facts.node else { return Vec::new() };
    let offset = |peer: &chickadee_node::admin::status::Peer| {
        Some((peer.name.clone(), peer.clock_offset_seconds?))
    };
    let offsets: Vec<(String, f64)> = node.peers.iter().filter_map(offset).collect();
    let lead = node.stats.get("system_clock_lead_seconds");
    let own = lead.map(|lead| ("the time that this node keeps".to_owned(), -lead));
    let far = |limit: f64| {
        let far = own.iter().chain(&offsets).filter(move |(_, offset)| offset.abs() >= limit);
        let describe = |(name, offset): &(String, f64)| format!("{name} is {offset:+.3} s off");
        far.map(describe).collect::<Vec<_>>().join(", ")
    };
    let wrong = far(CLOCK_OFFSET_FAIL);
    let off = far(CLOCK_OFFSET_WARN);
    let fix = "`chronyc tracking` or `timedatectl` on the hosts, `chronyc makestep` on a wrong \
               one; the nodes follow a step of most hosts within five minutes";
    let worst = offsets.iter().map(|(_, offset)| offset.abs()).fold(0.0, f64::max);
    let compared = |list: String| format!("compared with this host's system clock, {list}");
    vec![if !wrong.is_empty() {
        Finding::fail(CHECK, compared(wrong), fix)
    } else if !off.is_empty() {
        Finding::warn(CHECK, compared(off), fix)
    } else if offsets.is_empty() {
        return Vec::new();
    } else {
        let peers = match &offsets[..] {
            [(name, _)] => name.clone(),
            all => format!("{} peers", all.len()),
        };
        Finding::ok(CHECK, format!("within {} of {peers}", span(worst)))
    }]
}

/// Checks that the zones allow the copies of each slot to be in different zones.
pub(super) fn zones(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "zones";
    let Some(node) = &facts.node else { return Vec::new() };
    let mut weights: BTreeMap<&str, u32> = BTreeMap::new();
    let named: Vec<_> = node.ring.nodes.iter().filter(|member| member.zone.is_some()).collect();
    if named.is_empty() {
        return vec![Finding::ok(CHECK, "none: any node may hold any copy")];
    }
    let without: Vec<&str> = (node.ring.nodes.iter())
        .filter(|member| member.zone.is_none())
        .map(|member| member.name.as_str())
        .collect();
    if !without.is_empty() {
        return vec![Finding::warn(
            CHECK,
            format!("no zone: {}", without.join(", ")),
            format!("set {} on every node, or on none", keys::ZONE),
        )];
    }
    for member in named {
        let zone = member.zone.as_deref().unwrap_or_default();
        *weights.entry(zone).or_default() += u32::from(member.weight);
    }
    let shown: Vec<String> =
        weights.iter().map(|(zone, weight)| format!("{zone} (weight {weight})")).collect();
    let shown = shown.join(", ");
    let copies = usize::from(node.ring.replicas);
    let sharing = node.stats.get("slots_sharing_zone").copied().unwrap_or(0.0);
    vec![if weights.len() < copies {
        Finding::warn(
            CHECK,
            format!("{copies} copies in {} zones: {shown}", weights.len()),
            "some slots have two copies in one zone and are lost with it: add a node in another zone",
        )
    } else if sharing > 0.0 {
        let least = weights.iter().min_by_key(|(_, weight)| **weight).map_or("", |(zone, _)| zone);
        Finding::warn(
            CHECK,
            format!("{sharing} slots have two copies in one zone: {shown}"),
            format!(
                "zone {least} is too small for its share: add a node there, or raise {}",
                keys::WEIGHT
            ),
        )
    } else {
        Finding::ok(CHECK, shown)
    }]
}

/// Checks the size of the largest value. A value cannot be spread over nodes, so one node bears its
/// memory and the time to copy it.
pub(super) fn largest_value(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "largest value";
    let Some(node) = &facts.node else { return Vec::new() };
    let Some(largest) = &node.largest else { return Vec::new() };
    let bytes = ByteSize(largest.bytes);
    let found = format!("{bytes}: {} in database {}", largest.key, largest.db);
    let is_large = largest.bytes > node.status.store.limit_bytes / LARGE_VALUE_DIVISOR;
    vec![if is_large && largest.bytes > LARGE_VALUE_MIN.0 {
        Finding::warn(
            CHECK,
            found,
            "split it into several keys, which can be spread over the nodes",
        )
    } else {
        Finding::ok(CHECK, found)
    }]
}

/// Checks that memory is proportional to weight. Slots are assigned by weight, so a node with too
/// little memory evicts while others have free memory.
pub(super) fn memory_per_weight(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "memory by weight";
    let Some(node) = &facts.node else { return Vec::new() };
    let mut nodes = Vec::new();
    let holders = || alive(node).filter(|member| member.weight > 0);
    for member in holders() {
        let status = if member.is_self { Some(&node.status) } else { node.others.get(&member.id) };
        let Some(status) = status else { continue };
        let weight = member.weight.into();
        nodes.push(NodeCapacity { name: &member.name, limit: status.store.limit_bytes, weight });
    }
    nodes.sort_by_key(|it| it.limit / it.weight);
    let [least, .., most] = nodes[..] else { return Vec::new() };
    let found = format!(
        "{} has {} for each unit of weight, {} has {} ({} members answered)",
        least.name,
        ByteSize(least.limit / least.weight),
        most.name,
        ByteSize(most.limit / most.weight),
        nodes.len()
    );
    let is_fully_copied = holders().count() <= node.ring.replicas.into();
    vec![if let Some(advice) = memory_advice(&nodes, is_fully_copied) {
        Finding::warn(
            CHECK,
            format!("{found}: keys are evicted while some nodes have free memory"),
            advice,
        )
    } else {
        Finding::ok(CHECK, found)
    }]
}

/// Checks that all alive members run the same release. Releases should differ only during a rolling
/// upgrade.
pub(super) fn versions(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "versions";
    let Some(node) = &facts.node else { return Vec::new() };
    let mut by_version: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for member in alive(node) {
        let Some(version) = member.version.as_deref() else { continue };
        by_version.entry(version).or_default().insert(member.name.as_str());
    }
    let shown: Vec<String> = by_version
        .iter()
        .map(|(version, names)| {
            format!("{version}: {}", names.iter().copied().collect::<Vec<_>>().join(" "))
        })
        .collect();
    vec![if by_version.len() > 1 {
        Finding::warn(CHECK, shown.join("; "), "upgrade the others, one after the other")
    } else {
        Finding::ok(CHECK, by_version.keys().copied().collect::<String>())
    }]
}

/// Reports the cluster level. A pending upgrade is a warning only if a dead member blocks it.
pub(super) fn level(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "level";
    let Some(node) = &facts.node else { return Vec::new() };
    let found = inspect::level(Field(&serde_json::json!(node.status.level)));
    let mut waiting_for = node.status.level.iter().flat_map(|level| &level.waiting_for);
    let is_dead = |name: &&String| {
        node.members.iter().any(|it| it.name == **name && it.state == MemberState::Dead)
    };
    vec![match waiting_for.find(is_dead) {
        Some(name) => Finding::warn(
            CHECK,
            found,
            format!("start {name} with the new release, or run `chickadee forget {name}`"),
        ),
        None => Finding::ok(CHECK, found),
    }]
}

#[cfg(test)]
mod tests {
    use chickadee_node::admin::status::{ClusterLevel, StalledIntent};

    use super::*;
    use crate::cli::doctor::Level::{Fail, Ok, Warn};
    use crate::cli::doctor::facts::{good, good_node, member};

    /// Returns the facts of a healthy node, modified by `change`.
    fn with(change: impl FnOnce(&mut NodeFacts)) -> Facts {
        let mut node = good_node();
        change(&mut node);
        Facts { node: Some(node), ..good() }
    }

    #[test]
    fn a_node_that_is_not_ready_fails_with_its_reasons() {
        let facts = with(|node| node.reasons = vec!["fenced: alone".to_owned()]);
        let found = node(&facts);
        assert_eq!(found[0].level, Fail);
        assert!(found[0].found.contains("fenced: alone"), "{found:?}");
        assert_eq!(node(&with(|_| {}))[0].level, Ok);
        assert_eq!(node(&good())[0].level, Ok, "no node needs to be running yet");
        assert!(members(&good()).is_empty() && clocks(&good()).is_empty());
    }

    #[test]
    fn an_unresolved_intent_is_named_with_the_nodes_that_know_its_outcome() {
        assert!(transactions(&with(|_| {})).is_empty());
        let mut intent = StalledIntent::default();
        intent.slot = 5;
        intent.home_slot = 9;
        intent.home_nodes = vec!["n2".to_owned(), "n3".to_owned()];
        intent.age_seconds = 30.0;
        let found = transactions(&with(|node| node.status.stalled_intent = Some(intent)));
        assert_eq!(found[0].level, Fail);
        assert!(format!("{found:?}").contains("slot 9: make sure that n2 and n3"), "{found:?}");
    }

    #[test]
    fn a_critical_voter_is_a_warning_and_a_lost_quorum_a_failure() {
        let pair = |critical: &[&str]| {
            let voter = |name| serde_json::json!({ "name": name, "present": true });
            let voters = [voter("n1"), voter("n2")];
            let json =
                serde_json::json!({ "voters": voters, "senior": "n1", "critical_nodes": critical });
            quorum(&with(|node| node.status.quorum = serde_json::from_value(json).ok())).remove(0)
        };
        assert_eq!((pair(&[]).level, &*pair(&[]).found), (Ok, "n1 (senior), n2"));
        assert_eq!(pair(&["n1"]).level, Warn);
        assert!(pair(&["n1"]).fix.unwrap().starts_with("Add a third node"));
        let lost = with(|node| node.stats.extend([("minority".to_owned(), 1.0)]));
        assert_eq!(quorum(&lost)[0].level, Fail);
    }

    #[test]
    fn members_must_be_there_and_enough_of_them() {
        assert_eq!(members(&with(|_| {}))[0].level, Ok);
        let dead = with(|node| node.members[1].state = MemberState::Dead);
        assert_eq!(members(&dead)[0].found, "n2 is dead");
        let few = with(|node| node.ring.replicas = 3);
        assert!(members(&few)[0].found.contains("for 3 copies"), "{:?}", members(&few));
        let short = with(|node| node.status.ring.slots_under_replicated = 7);
        assert_eq!((members(&short)[0].level, members(&short).len()), (Warn, 1));
    }

    #[test]
    fn settings_that_the_cluster_does_not_follow_are_named() {
        let mut other = with(|node| node.cluster.as_mut().unwrap().replicas = 3);
        assert_eq!(facts(&other)[0].level, Ok, "a default value is not compared");
        other.loaded.origins.insert(keys::REPLICAS, Origin::Variable("X".to_owned()));
        assert_eq!(facts(&other)[0].level, Warn);
        other.loaded.origins.insert(keys::CLUSTER_NAME, Origin::Variable("X".to_owned()));
        assert_eq!(facts(&other).len(), 1, "the name is the same");
        other.node.as_mut().unwrap().status.cluster = "another".to_owned();
        assert_eq!(facts(&other)[0].level, Fail);
        other.node.as_mut().unwrap().is_here = false;
        assert!(facts(&other).is_empty(), "the settings are not that node's");
    }

    #[test]
    fn a_clock_is_right_or_off_or_wrong() {
        for (offset, expected) in [(0.02, Ok), (-0.9, Ok), (1.5, Warn), (-4.9, Warn), (-5.0, Fail)]
        {
            let facts = with(|node| node.peers[0].clock_offset_seconds = Some(offset));
            assert_eq!(clocks(&facts)[0].level, expected, "{offset}");
            let lead = ("system_clock_lead_seconds".to_owned(), offset);
            let facts = with(|node| node.stats.extend([lead.clone()]));
            assert_eq!(clocks(&facts)[0].level, expected, "{lead:?}");
        }
        assert!(clocks(&with(|node| node.peers[0].clock_offset_seconds = None)).is_empty());
    }

    #[test]
    fn zones_must_be_enough_large_enough_and_everywhere() {
        let zoned = |zones: [Option<&str>; 2]| {
            with(|node| {
                for (member, zone) in node.ring.nodes.iter_mut().zip(zones) {
                    member.zone = zone.map(str::to_owned);
                }
            })
        };
        assert_eq!(zones(&zoned([None, None]))[0].level, Ok);
        assert_eq!(zones(&zoned([Some("a"), Some("b")]))[0].level, Ok);
        assert_eq!(zones(&zoned([Some("a"), None]))[0].found, "no zone: n2");
        let one = zoned([Some("a"), Some("a")]);
        assert_eq!(zones(&one)[0].found, "2 copies in 1 zones: a (weight 2)");
        let mut small = zoned([Some("a"), Some("b")]);
        let node = small.node.as_mut().unwrap();
        node.ring.nodes[0].weight = 4;
        node.stats.insert("slots_sharing_zone".to_owned(), 12.0);
        let found = zones(&small);
        assert!(found[0].fix.as_ref().unwrap().contains("zone b is too small"), "{found:?}");
    }

    #[test]
    fn a_value_that_takes_much_of_a_node_is_named() {
        let with = |bytes| {
            let mut node = good_node();
            node.largest.as_mut().unwrap().bytes = bytes;
            largest_value(&Facts { node: Some(node), ..good() })
        };
        assert_eq!(with(50 << 20)[0].level, Ok);
        let found = with(60 << 20);
        assert_eq!((found[0].level, &*found[0].found), (Warn, "60MiB: report in database 0"));
    }

    #[test]
    fn memory_follows_the_weight() {
        let limits = |limit: u64, weight: u8| {
            with(|node| {
                node.ring.replicas = 1;
                node.members[1].weight = weight;
                let other = node.others.values_mut().next().unwrap();
                other.store.limit_bytes = limit;
            })
        };
        let gib = 1 << 30;
        assert_eq!(memory_per_weight(&limits(gib, 1))[0].level, Ok);
        assert_eq!(memory_per_weight(&limits(gib / 100 * 119, 1))[0].level, Ok);
        let found = memory_per_weight(&limits(2 * gib, 1));
        assert_eq!(found[0].level, Warn);
        assert!(found[0].found.starts_with("n1 has 1GiB"), "{found:?}");
        assert!(format!("{found:?}").contains("to 2 on n2, to 1 on n1"), "{found:?}");
        assert_eq!(memory_per_weight(&limits(2 * gib, 2))[0].level, Ok);
        assert!(memory_per_weight(&limits(1, 0)).is_empty(), "a node of weight 0 holds nothing");
        let silent = with(|node| node.others.clear());
        assert!(memory_per_weight(&silent).is_empty(), "nothing is known of the others");
    }

    #[test]
    fn a_dead_member_that_blocks_an_upgrade_is_reported() {
        let waiting = |state| {
            let facts = with(|node| {
                let level = node.status.level.insert(ClusterLevel::default());
                level.current = 4;
                level.supported = 5;
                level.pending = true;
                level.waiting_for = vec!["n2".to_owned()];
                node.members[1].state = state;
            });
            level(&facts).remove(0)
        };
        assert_eq!(waiting(MemberState::Alive).found, "4, upgrade to 5 pending: waits for n2");
        assert_eq!(waiting(MemberState::Alive).level, Ok);
        assert_eq!(waiting(MemberState::Dead).level, Warn);
    }

    #[test]
    fn different_versions_are_reported_with_their_members() {
        assert_eq!(versions(&with(|_| {}))[0].level, Ok);
        let facts = with(|node| {
            node.members[1].version = Some("0.2.0".to_owned());
            node.members.push(member(3, None));
        });
        assert_eq!(versions(&facts)[0].found, "0.1.0: n1 n3; 0.2.0: n2");
        let gone = with(|node| {
            node.members[1].version = Some("0.2.0".to_owned());
            node.members[1].state = MemberState::Dead;
        });
        assert_eq!(versions(&gone)[0].level, Ok, "a dead member's version is ignored");
    }
}
