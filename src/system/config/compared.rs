//! The digests by which nodes compare the settings that should be equal on all of them.
//!
//! Each setting is a stat of its own, so that a difference can be named, and a release that lacks
//! a setting is not compared in it.

use chickadee_base::types::StatId;
use xxhash_rust::xxh3::xxh3_64;

use super::Config;
use super::setting::Setting;
use super::settings::SETTINGS;

/// The bits of a digest, which then takes four bytes in each slot report.
const DIGEST_BITS: u32 = 28;

/// Returns the settings that should be equal on all nodes, each with its stat.
pub fn settings() -> impl Iterator<Item = (&'static Setting, StatId)> {
    SETTINGS.iter().filter_map(|row| Some((row, StatId::of_setting(row.compared_as?))))
}

/// Returns the digests of a node's settings, which are never 0. Neither the spelling of a value nor
/// the order of a list matters.
pub fn digests(mut config: Config) -> impl Iterator<Item = (StatId, u64)> {
    config.sentinel.name.get_or_insert_with(|| config.cluster.name.to_string());
    settings().map(move |(row, stat)| {
        let text = row.show(&config);
        let mut items: Vec<&str> = text.split(',').collect();
        items.sort_unstable();
        items.dedup();
        (stat, (xxh3_64(items.join(",").as_bytes()) >> (u64::BITS - DIGEST_BITS)).max(1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different releases compare these texts under these numbers.
    #[test]
    fn the_numbers_and_the_spelling_of_values_stay() {
        let config = Config::on_loopback("a".parse().unwrap(), "data");
        let line = |row: &Setting| {
            format!("{} {}={}", row.compared_as.unwrap(), row.key, row.show(&config))
        };
        assert_eq!(
            settings().map(|(row, _)| line(row)).collect::<Vec<_>>(),
            [
                "0 cluster.acks=quorum",
                "1 cluster.acks_shortfall=accept",
                "2 cluster.minority=refuse",
                "3 gossip.profile=lan",
                "4 client.notify_keyspace_events=",
                "5 client.max_value_size=64MiB",
                "12 client.databases=16",
                "13 client.ordered_writes=true",
                "6 client.cluster_events=all",
                "7 sentinel.name=",
                "8 admin.metric_prefixes=",
                "9 memory.policy=evict",
                "10 memory.protect=",
                "11 script.time_limit=5s"
            ]
        );
    }
}
