//! The condensed output of the subcommands `stats` and `slots`: totals and rates instead of every
//! counter and slot.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::ByteSize;
use chickadee_node::admin::stats::Stats;

use crate::cli::answer::{ABSENT, Field};
use crate::cli::output::short;

/// A line of the report: its label, the metrics that it sums, and whether they are bytes. A metric
/// name that ends in `_` stands for all metrics with that prefix.
type Line = (&'static str, &'static [&'static str], bool);

/// The lines for counters.
const COUNTERS: &[Line] = &[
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

/// The lines for gauges.
const GAUGES: &[Line] = &[
    ("keys", &["keys"], false),
    ("keys that expire", &["keys_with_ttl"], false),
    ("clients", &["clients_plain", "clients_cluster", "clients_tls"], false),
    ("memory used", &["memory_used_bytes"], true),
    ("memory allowed", &["memory_limit_bytes"], true),
    ("largest value", &["largest_value_bytes"], true),
];

/// Adds up the metrics with these names. If the node reports none of them, returns 0 if one of the
/// names is a prefix, and otherwise `None`.
fn sum(stats: &Stats, names: &[&str]) -> Option<f64> {
    let is_meant = |name: &str| {
        names.iter().any(|meant| name == *meant || meant.ends_with('_') && name.starts_with(meant))
    };
    let values = stats.0.iter().filter(|(name, _)| is_meant(name)).map(|(_, value)| *value);
    // A labelled series may be absent until it is first incremented, so a prefix without a match
    // counts as zero.
    let is_family = names.iter().any(|name| name.ends_with('_'));
    values.reduce(|sum, value| sum + value).or_else(|| is_family.then_some(0.0))
}

fn format_value(value: Option<f64>, is_bytes: bool) -> String {
    let Some(value) = value else { return ABSENT.to_owned() };
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a sum of counts")]
    if is_bytes { ByteSize(value as u64).to_string() } else { short(value) }
}

/// Returns the rows of `stats`: each counter's total and its rate between two samples, then the
/// gauges.
pub(super) fn stats_rows(before: &Stats, now: &Stats, between: Duration) -> Vec<Vec<String>> {
    let seconds = between.as_secs_f64().max(0.001);
    let done = COUNTERS.iter().map(|(name, counters, is_bytes)| {
        let total = sum(now, counters);
        let rate =
            total.zip(sum(before, counters)).map(|(now, then)| (now - then).max(0.0) / seconds);
        vec![(*name).to_owned(), format_value(total, *is_bytes), format_value(rate, *is_bytes)]
    });
    let levels = GAUGES.iter().map(|(name, gauges, is_bytes)| {
        vec![(*name).to_owned(), format_value(sum(now, gauges), *is_bytes), String::new()]
    });
    done.chain(levels).collect()
}

/// Returns the rows of `slots`: the numbers of slots and keys, by role and sync state.
pub(super) fn slots_rows(slots: Field<'_>) -> Vec<Vec<String>> {
    let mut kinds: BTreeMap<(bool, String, Reverse<String>), SlotSum> = BTreeMap::new();
    for slot in slots.items() {
        let has_no_role = slot.at("role").text().is_none();
        let role = if has_no_role { "no longer assigned".to_owned() } else { slot.cell("role") };
        let kind = (has_no_role, role, Reverse(slot.cell("in_sync")));
        let sum = kinds.entry(kind).or_insert(SlotSum { slots: 0, keys: Some(0) });
        sum.slots += 1;
        sum.keys = sum.keys.zip(slot.at("keys").0.as_u64()).map(|(sum, keys)| sum + keys);
    }
    let row = |((_, role, Reverse(in_sync)), sum): (_, SlotSum)| {
        let keys = sum.keys.map_or_else(|| ABSENT.to_owned(), |keys| keys.to_string());
        vec![role, in_sync, sum.slots.to_string(), keys]
    };
    kinds.into_iter().map(row).collect()
}

/// The slots of one row of the summary.
struct SlotSum {
    slots: u64,
    /// `None` if the key count of any slot is missing.
    keys: Option<u64>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
        assert_eq!(rows.last().unwrap()[..2], ["largest value", ABSENT]);
    }

    #[test]
    fn slots_are_summed_up_by_role() {
        let row = |role, in_sync| json!({ "role": role, "in_sync": in_sync, "keys": 10 });
        let slots = [
            row("replica", true),
            row("primary", true),
            row("primary", true),
            row("replica", false),
        ];
        let rows = slots_rows(Field(&json!(slots)));
        let rows: Vec<String> = rows.iter().map(|row| row.join(" ")).collect();
        assert_eq!(rows, ["primary yes 2 20", "replica yes 1 10", "replica no 1 10"]);
    }
}
