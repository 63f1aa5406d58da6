//! Metrics in the Prometheus text format: the node's registered metrics, those of the process, and
//! the series labelled by member.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::MemberState;
use chickadee_system::metrics::{Series, render, render_process, rendered};

use crate::admin::AdminSource;
use crate::admin::status::{Peer, Status};
use crate::admin::usage::PrefixMetrics;

/// The label value for a node without a zone. Prometheus treats an empty label as absent, so the
/// series would get the `zone` label of the scrape target, if that has one.
const NO_ZONE: &str = "none";

/// Returns the body of `GET /metrics`.
pub(crate) fn exposition(source: &dyn AdminSource) -> String {
    let status = source.status();
    let mut series = node_series(&status);
    let waits = source.replication_waits();
    for peer in one_per_name(source.peers(), &status.node.name) {
        series.extend(peer_series(&peer, waits.get(&peer.id).copied().unwrap_or(0.0)));
    }
    for (used_for, end) in source.certificate_ends() {
        series.push(rendered::CERTIFICATE_END.series(&[used_for], end));
    }
    for (key, names) in source.differing_settings() {
        let mut differs = BTreeMap::from([(&status.node.name, 0.0)]);
        differs.extend(names.iter().map(|name| (name, 1.0)));
        for (name, value) in differs {
            series.push(rendered::SETTING_DIFFERS.series(&[key, name], value));
        }
    }
    series.extend(source.prefix_metrics().iter().flat_map(prefix_series));
    source.metrics() + &render(series) + &render_process()
}

/// Keeps one peer of each name, because the name is the label of its series. Names can repeat: a
/// host that replaces another one under the same name is a new member, and the old member is
/// remembered for a day. The peer that is kept is the first in the order alive, suspect, dead,
/// left, and among equals the one seen last. A gone peer with this node's own name is dropped.
fn one_per_name(mut peers: Vec<Peer>, own_name: &str) -> Vec<Peer> {
    let is_gone = |peer: &Peer| matches!(peer.state, MemberState::Dead | MemberState::Left);
    peers.retain(|peer| peer.name != own_name || !is_gone(peer));
    peers.sort_by_cached_key(|peer| (peer.name.clone(), peer.state, Reverse(peer.last_seen)));
    peers.dedup_by(|later, first| later.name == first.name);
    peers
}

fn node_series(status: &Status) -> Vec<Series> {
    let node = &status.node;
    let revision = option_env!("GIT_REVISION").unwrap_or("unknown");
    let zone = node.zone.as_deref().unwrap_or(NO_ZONE);
    let fence = status.fenced.as_deref();
    vec![
        rendered::BUILD_INFO.count(&[&node.version, revision], 1),
        rendered::NODE_INFO.count(&[&node.name, zone, &node.protocol.to_string()], 1),
        rendered::PLACEMENT_INFO.count(&[&status.ring.placement_id], 1),
        rendered::FENCED.count(&[fence.unwrap_or("none")], fence.is_some().into()),
    ]
}

/// Returns the series of a peer, which took `wait` seconds to confirm writes.
fn peer_series(peer: &Peer, wait: f64) -> Vec<Series> {
    let name = peer.name.as_str();
    let address = peer.address.map(|address| address.to_string()).unwrap_or_default();
    let zone = peer.zone.as_deref().unwrap_or(NO_ZONE);
    let version = peer.version.as_deref().unwrap_or_default();
    let mut series = vec![
        rendered::PEER_INFO.count(&[name, &address, zone, version], 1),
        rendered::PEER_UP.count(&[name], peer.connected.into()),
        rendered::QUEUE_BYTES.count(&[name], peer.queue_bytes),
        rendered::REPLICATION_WAIT.series(&[name], wait),
        rendered::DIRTY_SLOTS.count(&[name], peer.dirty_slots.into()),
    ];
    for state in MemberState::ALL {
        let is_in_state = peer.state == state;
        series.push(rendered::PEER_STATE.count(&[name, state.as_str()], is_in_state.into()));
    }
    let last_seen = peer.last_seen.map(|at| Duration::from_millis(at.0.0).as_secs_f64());
    for (row, value) in [
        (rendered::PEER_RTT, peer.rtt_seconds),
        (rendered::LAST_SEEN, last_seen),
        (rendered::CLOCK_OFFSET, peer.clock_offset_seconds),
    ] {
        series.extend(value.map(|value| row.series(&[name], value)));
    }
    series
}

fn prefix_series(metrics: &PrefixMetrics) -> [Series; 6] {
    let prefix = metrics.prefix.as_str();
    [
        rendered::PREFIX_KEYS.series(&[prefix], metrics.keys),
        rendered::PREFIX_BYTES.series(&[prefix], metrics.bytes),
        rendered::PREFIX_KEYS_WITHOUT_EXPIRY.series(&[prefix], metrics.keys_without_expiry),
        rendered::PREFIX_EVICTIONS.series(&[prefix], metrics.evictions),
        rendered::PREFIX_READS.series(&[prefix, "hit"], metrics.hits),
        rendered::PREFIX_READS.series(&[prefix, "miss"], metrics.misses),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::admin::routes::tests::{FakeNode, peer};
    use crate::admin::stats::samples;

    #[test]
    fn every_metric_is_described_once_and_every_line_is_read() {
        let text = exposition(&FakeNode::default());
        let mut described = BTreeSet::new();
        for line in text.lines().filter(|line| line.starts_with("# TYPE ")) {
            let name = line.split(' ').nth(2).unwrap();
            assert!(described.insert(name.to_owned()), "{name} is described twice");
        }
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).count();
        let read: Vec<_> = samples(&text).collect();
        assert_eq!(read.len(), lines);
        for sample in &read {
            let family = sample.name.trim_end_matches("_bucket").trim_end_matches("_sum");
            assert!(described.contains(family), "{} is not described", sample.name);
        }
        for row in rendered::ROWS {
            assert!(described.contains(row.name), "{} is missing", row.name);
        }
        assert!(described.contains("process_resident_memory_bytes"), "{text}");
    }

    #[test]
    fn a_peer_has_one_state_and_strange_names_are_escaped() {
        let text = render(peer_series(&peer("a\"b\\c\nd\\\\e\\\""), 0.0));
        let ones: Vec<&str> = text
            .lines()
            .filter(|line| line.starts_with("chickadee_peer_state") && line.ends_with(" 1"))
            .collect();
        assert_eq!(ones, [r#"chickadee_peer_state{peer="a\"b\\c\nd\\\\e\\\"",state="alive"} 1"#]);
    }

    #[test]
    fn a_replaced_member_gives_its_series_to_its_successor() {
        let in_state = |name, state| Peer { state, ..peer(name) };
        let peers = vec![
            in_state("a", MemberState::Left),
            in_state("a", MemberState::Alive),
            in_state("b", MemberState::Left),
            in_state("b", MemberState::Dead),
            in_state("own", MemberState::Left),
        ];
        let kept = one_per_name(peers, "own");
        let kept: Vec<_> = kept.iter().map(|peer| (peer.name.as_str(), peer.state)).collect();
        assert_eq!(kept, [("a", MemberState::Alive), ("b", MemberState::Dead)]);
    }
}
