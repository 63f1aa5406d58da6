//! What `stats` and `slots` say to people: sums and rates in place of every counter and every slot.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::stats::Stats;
use crate::admin::status::{Role, Slots};
use crate::cli::output::short;
use crate::types::ByteSize;

/// A line of the report: its name, the counters that it adds up (by how their names begin), and
/// whether these are bytes.
type Line = (&'static str, &'static [&'static str], bool);

/// What a node did.
const DONE: &[Line] = &[
    ("commands", &["commands_total_"], false),
    ("errors", &["command_errors_total_"], false),
    ("reads that hit", &["reads_total_hit"], false),
    ("reads that missed", &["reads_total_miss"], false),
    ("writes of clients", &["writes_total_client"], false),
    ("writes of other nodes", &["writes_total_replica"], false),
    ("commands passed on to other nodes", &["proxied_requests_total_"], false),
    ("expired", &["expired_total"], false),
    ("evicted", &["evictions_total_memory"], false),
    ("from clients", &["client_bytes_total_received"], true),
    ("to clients", &["client_bytes_total_sent"], true),
    ("from other nodes", &["quic_bytes_total_received"], true),
    ("to other nodes", &["quic_bytes_total_sent"], true),
];

/// How it is now.
const LEVELS: &[Line] = &[
    ("keys", &["keys"], false),
    ("keys that expire", &["keys_with_ttl"], false),
    ("clients", &["clients_plain", "clients_cluster", "clients_tls"], false),
    ("memory used", &["memory_used_bytes"], true),
    ("memory allowed", &["memory_limit_bytes"], true),
    ("largest value", &["largest_value_bytes"], true),
];

fn sum(stats: &Stats, names: &[&str]) -> f64 {
    let is_meant = |name: &str| {
        names.iter().any(|meant| name == *meant || meant.ends_with('_') && name.starts_with(meant))
    };
    stats.0.iter().filter(|(name, _)| is_meant(name)).fold(0.0, |sum, (_, value)| sum + value)
}

fn said(value: f64, is_bytes: bool) -> String {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a sum of counts")]
    if is_bytes { ByteSize(value as u64).to_string() } else { short(value) }
}

/// What was done since the node's start, and a second between two looks; how it is now.
pub(super) fn stats_rows(before: &Stats, now: &Stats, between: Duration) -> Vec<Vec<String>> {
    let seconds = between.as_secs_f64().max(0.001);
    let done = DONE.iter().map(|(name, counters, is_bytes)| {
        let total = sum(now, counters);
        let rate = (total - sum(before, counters)).max(0.0) / seconds;
        vec![(*name).to_owned(), said(total, *is_bytes), said(rate, *is_bytes)]
    });
    let levels = LEVELS.iter().map(|(name, gauges, is_bytes)| {
        vec![(*name).to_owned(), said(sum(now, gauges), *is_bytes), String::new()]
    });
    done.chain(levels).collect()
}

/// How many slots the node has in which role, and how many keys are in them.
pub(super) fn slots_rows(slots: &Slots) -> Vec<Vec<String>> {
    let mut kinds: BTreeMap<(u8, bool), (u64, u64)> = BTreeMap::new();
    for row in &slots.slots {
        let place = match row.role {
            Some(Role::Primary) => 0,
            Some(Role::Replica) => 1,
            None => 2,
        };
        let (count, keys) = kinds.entry((place, !row.in_sync)).or_default();
        (*count, *keys) = (*count + 1, *keys + row.keys);
    }
    let roles = ["primary", "replica", "not its own any more"];
    let row = |((place, is_out), (count, keys)): ((u8, bool), (u64, u64))| {
        let in_sync = if is_out { "no" } else { "yes" }.to_owned();
        vec![roles[usize::from(place)].to_owned(), in_sync, count.to_string(), keys.to_string()]
    };
    kinds.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::status::SlotRow;

    #[test]
    fn counters_are_added_up_and_become_rates() {
        let stats = |get: f64| {
            let pairs =
                [("commands_total_get", get), ("commands_total_set", 5.0), ("keys", 12_345.0)];
            Stats(pairs.map(|(name, value)| (name.to_owned(), value)).into())
        };
        let rows = stats_rows(&stats(100.0), &stats(300.0), Duration::from_secs(2));
        assert_eq!(rows[0], ["commands", "305", "100"]);
        assert!(rows.contains(&vec!["keys".to_owned(), "12.3k".to_owned(), String::new()]));
    }

    #[test]
    #[expect(deprecated, reason = "fills the aliases")]
    fn slots_are_summed_up_by_role() {
        let row = |slot, role, in_sync| SlotRow {
            slot,
            role,
            preferred: false,
            in_sync,
            keys: 10,
            digest: String::new(),
            as_of: None,
            complete: in_sync,
            acting: role == Some(Role::Primary),
        };
        let slots = [
            row(1, Some(Role::Replica), true),
            row(2, Some(Role::Primary), true),
            row(3, Some(Role::Primary), true),
            row(4, Some(Role::Replica), false),
        ];
        let rows = slots_rows(&Slots { slots: slots.into() });
        let rows: Vec<String> = rows.iter().map(|row| row.join(" ")).collect();
        assert_eq!(rows, ["primary yes 2 20", "replica yes 1 10", "replica no 1 10"]);
    }
}
