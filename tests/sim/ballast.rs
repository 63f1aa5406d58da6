//! Large values that fill the nodes' memory.
//!
//! All other keys are protected from eviction, so the checks of those stay exact in a full cache.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use chickadee_base::resp::Reply;
use chickadee_base::ring::slot_of;
use chickadee_base::types::ByteSize;
use chickadee_cluster::ClusterState;
use chickadee_system::config::Config;

use super::client::{Client, request};
use super::faults::{Kind, Script};

/// The length of a value.
pub(crate) const LENGTH: u64 = 16_000;
/// The memory limit in a random world. The ballast leaves room for all other workloads.
pub(crate) const WORLD_LIMIT: ByteSize = ByteSize(8 << 20);
/// The first character of the keys, with which no other key begins.
const PREFIX: char = '~';

/// Returns whether the random world of a seed has ballast. Other tests rely on the first seeds.
pub(crate) const fn is_in_world(seed: u64, script: &Script) -> bool {
    seed > 13 && seed % 7 == 3 && !script.many_deletions
}

/// Returns whether a node may get more slots than it began with, and then has to evict.
pub(crate) fn may_overflow(script: &Script) -> bool {
    let moves_slots = |kind| kind == Kind::Leave || kind == Kind::Join && script.lopsided;
    // With one copy, a stopping node gives its slots to custodians.
    script.copies == 1 || script.short_grace || script.faults().any(|fault| moves_slots(fault.kind))
}

pub(crate) fn configure(config: &mut Config, limit: ByteSize) {
    config.memory.limit = limit;
    config.memory.protect = ('a'..='z').chain(['{']).map(String::from).collect();
}

/// Returns keys that fill the members of a node's ring up to `percent` of the memory limit.
pub(crate) fn keys(node: &ClusterState, percent: u64) -> Vec<String> {
    let placement = &node.view().placement;
    let capacity = node.store().limit() * percent / 100 / LENGTH;
    let mut counts = BTreeMap::new();
    let fits = |key: &String| {
        let holders = || placement.replica_set(slot_of(key.as_bytes()));
        let has_room = holders().all(|holder| counts.get(&holder) != Some(&capacity));
        if has_room {
            holders().for_each(|holder| *counts.entry(holder).or_default() += 1);
        }
        has_room
    };
    let candidates = capacity * placement.members().len() as u64;
    (0..candidates).map(|number| format!("{PREFIX}ballast:{number}:")).filter(fits).collect()
}

/// Returns the command that writes a key.
pub(crate) fn write_command(key: &str) -> String {
    format!("SETRANGE {key} {} x", LENGTH - 1)
}

/// Writes the keys through `first`. Returns how many of the acknowledged ones are missing at the
/// node that `settled` returns.
pub(crate) async fn count_missing(
    keys: &[String],
    first: SocketAddr,
    settled: impl Future<Output = SocketAddr>,
) -> usize {
    let whole = Reply::Integer(LENGTH.cast_signed());
    let writes: String = keys
        .iter()
        .map(|key| request(&write_command(key).split(' ').collect::<Vec<_>>()))
        .collect();
    let replies = Client::new(vec![first]).pipeline(writes.as_bytes(), keys.len()).await;
    let written = keys.iter().zip(replies).filter(|(_, reply)| *reply == whole);
    let reads: Vec<String> = written.map(|(key, _)| request(&["STRLEN", key])).collect();
    assert!(!reads.is_empty(), "no ballast was written");
    let mut client = Client::new(vec![settled.await]);
    let mut lengths = client.pipeline(reads.concat().as_bytes(), reads.len()).await;
    assert_eq!(lengths.len(), reads.len(), "the ballast cannot be read");
    lengths.retain(|length| *length != whole);
    assert!(lengths.iter().all(|it| *it == Reply::Integer(0)), "damaged ballast: {lengths:?}");
    lengths.len()
}
