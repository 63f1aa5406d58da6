//! The memories, files and verdicts of all hosts at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, Phase, SLOTS, Slot, SlotSet};
use chickadee_cluster::ClusterState;

use super::wording::VerdictText;
use super::workload::{KEYS, WriteId, key_name, witness_name, write_at, writes_in};
use crate::stage::{RunningNode, Stage};

pub(super) const SNAPSHOT: &str = "snapshot";
pub(super) const UNUSED_PREFIX: &str = "snapshot-unused-";
/// The file that the manual and `chickadee doctor` call removable.
pub(super) const SUPERSEDED: &str = "snapshot-superseded";

/// A node's copy of a key.
#[derive(Clone, Copy, Default)]
pub(super) struct KeyCopy {
    pub(super) value: Option<WriteId>,
    pub(super) witness: Option<WriteId>,
    pub(super) is_in_sync: bool,
    pub(super) is_primary: bool,
}

#[derive(Clone)]
pub(super) struct NodeView {
    pub(super) copies: Vec<KeyCopy>,
    pub(super) primary_slots: SlotSet,
    /// The slots that it has in sync. Most have no watched key.
    pub(super) synced_slots: SlotSet,
    pub(super) ring_size: usize,
    pub(super) ring_id: u64,
    pub(super) is_active: bool,
    pub(super) is_joining: bool,
    pub(super) is_ready: bool,
    pub(super) verdict: VerdictText,
}

#[derive(Clone)]
pub(super) struct FileView {
    bytes: Arc<[u8]>,
    pub(super) writes: Rc<BTreeSet<WriteId>>,
}

impl FileView {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.bytes, &other.bytes)
    }
}

pub(super) type Files = BTreeMap<String, FileView>;

#[derive(Clone, Default)]
pub(super) struct HostView {
    pub(super) node: Option<NodeView>,
    pub(super) files: Files,
    pub(super) is_disk_instant: bool,
    is_disk_slow: bool,
    pub(super) is_disk_stalled: bool,
}

impl HostView {
    pub(super) fn copy(&self, key: usize) -> KeyCopy {
        self.node.as_ref().map(|node| node.copies[key]).unwrap_or_default()
    }

    /// Returns the writes in the file that the next start loads.
    pub(super) fn snapshot(&self) -> Option<&Rc<BTreeSet<WriteId>>> {
        self.files.get(SNAPSHOT).map(|file| &file.writes)
    }

    pub(super) fn unused_files(&self) -> impl Iterator<Item = &FileView> {
        self.files.iter().filter(|(name, _)| name.starts_with(UNUSED_PREFIX)).map(|(_, it)| it)
    }

    pub(super) const fn has_disk_fault(&self) -> bool {
        self.is_disk_slow || self.is_disk_stalled
    }
}

#[derive(Clone, Default)]
pub(super) struct Observation {
    pub(super) now: Duration,
    pub(super) hosts: Vec<HostView>,
    pub(super) served_slots: usize,
}

impl Observation {
    pub(super) fn nodes(&self) -> impl Iterator<Item = (usize, &NodeView)> {
        self.hosts.iter().enumerate().filter_map(|(host, it)| Some((host, it.node.as_ref()?)))
    }

    pub(super) fn serves_all(&self) -> bool {
        self.served_slots == usize::from(SLOTS)
    }

    /// Returns the hosts that are a primary of a key's slot.
    pub(super) fn primaries(&self, key: usize) -> impl Iterator<Item = usize> {
        self.nodes().filter(move |(_, node)| node.copies[key].is_primary).map(|(host, _)| host)
    }
}

struct WatchedKey {
    name: String,
    witness: String,
    slot: Slot,
}

pub(super) struct Observer {
    keys: Vec<WatchedKey>,
}

impl Observer {
    pub(super) fn new() -> Self {
        let watch = |key| {
            let name = key_name(key);
            WatchedKey { slot: slot_of(name.as_bytes()), name, witness: witness_name(key) }
        };
        Self { keys: (0..KEYS).map(watch).collect() }
    }

    /// Returns the files of a host. Only those that `last` does not have are searched for writes.
    pub(super) fn files(stage: &Stage, host: usize, last: &Observation) -> Files {
        let known = |bytes: &Arc<[u8]>| {
            let mut files = last.hosts.get(host)?.files.values();
            files.find(|file| Arc::ptr_eq(&file.bytes, bytes)).cloned()
        };
        let view_of = |(name, bytes): (String, Arc<[u8]>)| {
            let file = known(&bytes)
                .unwrap_or_else(|| FileView { writes: Rc::new(writes_in(&bytes)), bytes });
            (name, file)
        };
        stage.disk(host).files().into_iter().map(view_of).collect()
    }

    pub(super) fn observe(&self, stage: &Stage, hosts: usize, last: &Observation) -> Observation {
        let now = stage.elapsed();
        let view_of = |host: usize| {
            let disk = stage.disk(host);
            HostView {
                node: stage.running_node(host).map(|node| self.node_view(&node)),
                files: Self::files(stage, host, last),
                is_disk_instant: disk.is_instant(),
                is_disk_slow: disk.is_slow(),
                is_disk_stalled: disk.is_stalled(now),
            }
        };
        let hosts: Vec<_> = (0..hosts).map(view_of).collect();
        let mut served = SlotSet::new();
        for node in hosts.iter().filter_map(|host| host.node.as_ref()) {
            served.union_with(&node.primary_slots);
        }
        Observation { now, hosts, served_slots: served.len() }
    }

    fn node_view(&self, (cluster, status): &RunningNode) -> NodeView {
        let primary_slots = cluster.primary_slots();
        let copy_of = |key: &WatchedKey| {
            let is_in_sync = cluster.store().lock(key.slot).header(key.slot).copy.is_in_sync();
            KeyCopy {
                value: stored_write(cluster, &key.name),
                witness: stored_write(cluster, &key.witness),
                is_in_sync,
                is_primary: primary_slots.contains(key.slot),
            }
        };
        let view = cluster.view();
        NodeView {
            copies: self.keys.iter().map(copy_of).collect(),
            primary_slots,
            synced_slots: cluster.store().slots_where(|header| header.copy.is_in_sync()),
            ring_size: view.placement.members().len(),
            ring_id: view.placement.id().get(),
            is_active: view.phase == Phase::Active,
            is_joining: view.phase == Phase::Joining,
            is_ready: status.ready,
            verdict: VerdictText::of(status),
        }
    }
}

fn stored_write(cluster: &ClusterState, key: &str) -> Option<WriteId> {
    let place = cluster.store().place(Db::default(), key.as_bytes());
    let shard = cluster.store().lock(place.slot());
    write_at(shard.look(&place)?.body().whole()?)
}
