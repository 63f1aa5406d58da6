//! The responses of admin HTTP. These structs define its JSON and the tables of the command line.
//!
//! The names of their fields are a contract with scripts and dashboards. Times are in RFC 3339,
//! durations in seconds, and sizes in bytes. A new field needs `#[serde(default)]`, because the
//! command line also reads the previous release.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::UNIX_EPOCH;

use chickadee_base::types::{ByteSize, LevelReport, MemberState, Phase, WallMillis};
pub use chickadee_overview::{Quorum, QuorumRisk, Voter};
use chickadee_overview::{SecretStatus, Verdict};
use serde::{Deserialize, Serialize};

/// A wall-clock time, written as RFC 3339 in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Stamp(pub WallMillis);

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.rfc3339_millis().fmt(f)
    }
}

impl From<Stamp> for String {
    fn from(stamp: Stamp) -> Self {
        stamp.to_string()
    }
}

impl TryFrom<String> for Stamp {
    type Error = humantime::TimestampError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let since_epoch = humantime::parse_rfc3339(&text)?.duration_since(UNIX_EPOCH);
        let millis = since_epoch.unwrap_or_default().as_millis();
        Ok(Self(WallMillis(u64::try_from(millis).unwrap_or(u64::MAX))))
    }
}

/// `GET /v1/status`: a node's own status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// The node's identity.
    pub node: NodeStatus,
    /// The cluster's name.
    pub cluster: String,
    /// The health of the whole cluster, as this node sees it.
    #[serde(default)]
    pub verdict: Verdict,
    /// The cluster level.
    #[serde(default)]
    pub level: Option<ClusterLevel>,
    /// The progress of a change of the secret; `None` without a secret.
    #[doc(hidden)]
    #[serde(default)]
    pub secret: Option<SecretStatus>,
    /// Whether the node is ready. Among other conditions, it must be active and not stopping, have
    /// all of its slots in sync, and not be fenced (not have dropped its primary roles after a
    /// possible absence).
    pub ready: bool,
    /// Its lifecycle phase.
    pub phase: Phase,
    /// The reason why it is fenced, or `None` if it is not.
    pub fenced: Option<String>,
    /// The progress of long work.
    #[serde(default)]
    pub progress: Option<WorkProgress>,
    /// Members by state.
    pub members: MemberCounts,
    /// The voters; `None` until the node has a roster.
    #[serde(default)]
    pub quorum: Option<Quorum>,
    /// Placement.
    pub ring: RingStatus,
    /// The store.
    pub store: StoreStatus,
    /// The number of databases that its clients may use now.
    #[serde(default)]
    pub databases: Option<u8>,
    /// Seconds since its start.
    pub uptime_seconds: f64,
    /// Its addresses.
    pub addresses: Addresses,
    /// The oldest transaction that this node has been unable to resolve, if it is at least ten
    /// seconds old.
    #[serde(default)]
    pub stalled_intent: Option<StalledIntent>,
}

/// The prepared writes of a transaction whose outcome a node cannot learn. Commands on their keys
/// fail meanwhile.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StalledIntent {
    /// The slot of the keys.
    pub slot: u16,
    /// The slot whose primary knows the outcome.
    pub home_slot: u16,
    /// The names of the members that should hold `home_slot`.
    pub home_nodes: Vec<String>,
    /// Seconds since the writes were prepared.
    pub age_seconds: f64,
}

/// The progress of saving, loading and handing over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct WorkProgress {
    /// A number that changes while any member makes progress in loading, syncing or stopping.
    pub steps: u64,
    /// The node's own running activities.
    pub activities: Vec<Activity>,
}

/// Long work that a node is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Activity {
    /// The kind of work, which determines the unit of the amounts.
    pub kind: ActivityKind,
    /// The finished amount.
    pub done: u64,
    /// The expected amount, at least `done`.
    pub total: u64,
}

/// A kind of long work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ActivityKind {
    /// Writing a snapshot, in entries.
    Saving,
    /// Reading a snapshot, in bytes.
    Loading,
    /// Passing roles or copies to other nodes, in slots.
    HandingOver,
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, done, total } = *self;
        match kind {
            ActivityKind::Saving => write!(f, "saving: {done} of {total} entries"),
            ActivityKind::Loading => {
                write!(f, "loading: {} of {}", ByteSize(done), ByteSize(total))
            }
            ActivityKind::HandingOver => write!(f, "handing over: {done} of {total} slots"),
        }?;
        write!(f, " ({}%)", done.saturating_mul(100).checked_div(total).unwrap_or(0))
    }
}

/// The cluster level and the progress of an upgrade; also the response to `POST
/// /v1/cluster/upgrade`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterLevel {
    /// The cluster's level; 0 at a node that has never been in a cluster.
    pub current: u16,
    /// The newest level that the node supports.
    pub supported: u16,
    /// Whether the node supports a higher level than the cluster has.
    pub pending: bool,
    /// The names of the members that block the pending upgrade.
    pub waiting_for: Vec<String>,
    /// The time at which the node will raise the level; `None` until all members support a higher
    /// one.
    pub raise_at: Option<Stamp>,
}

impl ClusterLevel {
    pub(crate) fn of(report: &LevelReport) -> Self {
        Self {
            current: report.current,
            supported: report.supported,
            pending: report.is_pending(),
            waiting_for: report.waiting_for.clone(),
            raise_at: report.raise_at.map(Stamp),
        }
    }
}

/// `GET /v1/cluster`: the cluster-wide settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    /// The cluster's name.
    pub name: String,
    /// Copies of each slot.
    pub replicas: u8,
    /// Points on the ring per unit of weight.
    pub virtual_nodes: u16,
    /// The time for which a dead member stays on the ring.
    pub ring_grace_seconds: f64,
    /// The time for which a deletion is remembered for an absent replica.
    pub tombstone_grace_seconds: f64,
    /// The cluster level.
    #[serde(default)]
    pub level: Option<u16>,
    /// A counter that increases with each change.
    pub revision: u64,
}

/// `GET /v1/keys`: a key of the gossip key ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    /// Its id.
    pub id: u8,
    /// Whether this is the key with which the node encrypts the packets that it sends.
    pub primary: bool,
    /// Eight hex digits that identify the key.
    pub fingerprint: String,
}

/// `GET /v1/largest`: the value that uses the most memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargestValue {
    /// Its database.
    pub db: u8,
    /// Its key as text. Bytes other than printable ASCII are escaped, and a long key is truncated.
    pub key: String,
    /// The memory that it uses, in bytes.
    pub bytes: u64,
}

/// The result of a change to the key ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChanged {
    /// The id of the affected key.
    pub id: u8,
    /// The names of the live members that have not confirmed the change. They receive the change
    /// within a minute.
    pub late: Vec<String>,
}

/// The identity of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// Its id, 32 hex digits.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The version of the program.
    pub version: String,
    /// Its zone.
    pub zone: Option<String>,
    /// The newest version of the peer protocol that it supports.
    pub protocol: u16,
    /// Its admin socket, on its own host.
    #[serde(default)]
    pub socket: Option<String>,
}

/// Members by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberCounts {
    /// Alive, this node included.
    pub alive: u32,
    /// Suspect.
    pub suspect: u32,
    /// Dead, and still in the member table.
    pub dead: u32,
    /// Left, and still in the member table.
    pub left: u32,
}

/// The placement as a node sees it, and the node's share of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RingStatus {
    /// 16 hex digits; equal on nodes that agree.
    pub placement_id: String,
    /// Nodes on the ring.
    pub nodes: u32,
    /// Slots of which the node is the preferred primary.
    pub slots_preferred: u32,
    /// Slots whose replica set includes the node, but not as the preferred primary.
    pub slots_replica: u32,
    /// Slots of which the node is currently the primary.
    pub slots_primary: u32,
    /// Slots that the node should hold, but whose copy at the node is out of sync.
    pub slots_out_of_sync: u32,
    /// Slots of which the node is the primary, and which have fewer in-sync copies than configured.
    pub slots_under_replicated: u32,
}

/// The store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreStatus {
    /// Live keys.
    pub keys: u64,
    /// Tombstones.
    pub tombstones: u64,
    /// Bytes charged to the budget.
    pub used_bytes: u64,
    /// The budget.
    pub limit_bytes: u64,
}

/// The addresses of a node, with the actual ports even if the settings say 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Addresses {
    /// The address for ordinary Redis clients. Its port is 0 if it is off.
    pub client: SocketAddr,
    /// The address for Redis Cluster clients. Its port is 0 if it is off.
    pub cluster: SocketAddr,
    /// The TLS address for ordinary Redis clients, if enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_tls: Option<SocketAddr>,
    /// The TLS address for Redis Cluster clients, if enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_tls: Option<SocketAddr>,
    /// The address for Sentinel clients, if they have a port of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sentinel: Option<SocketAddr>,
    /// The TLS address for Sentinel clients, if they have a port of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sentinel_tls: Option<SocketAddr>,
    /// The address for gossip.
    pub gossip: SocketAddr,
    /// The address for data traffic from other nodes.
    pub peer: SocketAddr,
    /// Admin HTTP; `None` if it is not served over TCP.
    pub admin: Option<SocketAddr>,
}

/// A row of `GET /v1/members`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// Its id, 32 hex digits.
    pub id: String,
    /// Its name, or the first digits of its id until the name is known.
    pub name: String,
    /// Its membership state.
    pub state: MemberState,
    /// The phase that it last reported.
    pub phase: Phase,
    /// The time at which the responding node saw it enter `state`.
    pub since: Stamp,
    /// Its gossip address.
    pub gossip: SocketAddr,
    /// Its peer address. This and the next three addresses are `None` until they are known.
    pub peer: Option<SocketAddr>,
    /// Its client address.
    pub client: Option<SocketAddr>,
    /// Its cluster address.
    pub cluster: Option<SocketAddr>,
    /// Its admin address.
    pub admin: Option<SocketAddr>,
    /// Its zone.
    pub zone: Option<String>,
    /// Its weight.
    pub weight: u8,
    /// Its generation, which increases with each restart.
    pub generation: u64,
    /// The version of its program, once known.
    pub version: Option<String>,
    /// The newest cluster level that it supports, once known.
    #[serde(default)]
    pub supported_level: Option<u16>,
    /// The smoothed round-trip time, if there is a connection.
    pub rtt_seconds: Option<f64>,
    /// Whether it is the node that sent this response.
    #[serde(rename = "self")]
    pub is_self: bool,
}

/// `GET /v1/ring`: a summary of the placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ring {
    /// 16 hex digits; equal on nodes that agree.
    pub placement_id: String,
    /// Copies of each slot, the primary's included.
    pub replicas: u8,
    /// The nodes on the ring, by name.
    pub nodes: Vec<RingNode>,
}

/// A node on the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingNode {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its zone.
    pub zone: Option<String>,
    /// Its weight.
    pub weight: u8,
    /// Slots of which it is the preferred primary.
    pub slots_preferred: u32,
    /// Slots whose replica set includes it, but not as the preferred primary.
    pub slots_replica: u32,
}

/// A node's role in a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node currently runs the slot's commands.
    Primary,
    /// The node holds a copy, or is about to receive one.
    Replica,
}

/// `GET /v1/ring/locate?key=`: the nodes that should have a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Located {
    /// The key, as text.
    pub key: String,
    /// Its slot.
    pub slot: u16,
    /// The replica set, the preferred primary first.
    pub replicas: Vec<Replica>,
}

/// A member of a replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its role, as far as this node knows.
    pub role: Role,
    /// Whether it is the preferred primary.
    pub preferred: bool,
    /// Its membership state.
    pub state: MemberState,
    /// Whether its copy is in sync, as far as this node knows.
    pub in_sync: bool,
}

/// `GET /v1/explain?key=`: the current copy of a key at each member of its replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explained {
    /// The key, as text.
    pub key: String,
    /// Its slot.
    pub slot: u16,
    /// One row for each member of the replica set that is not gone, the preferred primary first.
    /// Any other members that still have a live value for the key follow.
    pub copies: Vec<Copy>,
}

/// One member's description of its copy of a key. The member may be the primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    /// The member's name.
    pub name: String,
    /// Whether it has a live value.
    pub present: bool,
    /// The version of the record or tombstone. The versions of different members can be compared as
    /// text.
    pub version: Option<String>,
    /// The time of the write, by the clock of the node that wrote it.
    #[serde(default)]
    pub written_at: Option<Stamp>,
    /// The expiry time of the value.
    pub expires_at: Option<Stamp>,
    /// The size of the value in bytes.
    pub bytes: Option<u64>,
    /// The reason why the member did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// `GET /v1/converged`: whether the cluster has converged, according to the current report of each
/// member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Convergence {
    /// Whether every member that is neither dead nor left is ready and has the same placement.
    pub converged: bool,
    /// Whether `converged` is true and every slot has all of its copies.
    pub replicated: bool,
    /// The unmet conditions, one sentence each.
    pub missing: Vec<String>,
}

/// `GET /v1/slots`: the slots of which a node has a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    /// In ascending order.
    pub slots: Vec<SlotRow>,
}

/// A slot of which a node has a copy. Equal digests at two nodes mean equal records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRow {
    /// Its number.
    pub slot: u16,
    /// The node's role, or `None` if it is no longer in the replica set but still has its copy.
    pub role: Option<Role>,
    /// Whether the node is the preferred primary.
    pub preferred: bool,
    /// Whether the node's copy is in sync.
    pub in_sync: bool,
    /// Live keys.
    pub keys: u64,
    /// The digest of its records, without tombstones, as 16 hex digits.
    pub digest: String,
    /// The time up to which the node is known to have every record, by the clock of the slot's
    /// primary. `None` until the node's copy has been compared with the primary's, and at the
    /// primary itself.
    pub as_of: Option<Stamp>,
}

/// A selection of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotFilter {
    /// The first slot.
    pub from: u16,
    /// The last slot, inclusive.
    pub to: u16,
    /// If set, selects only the slots in which the node has this role.
    pub role: Option<Role>,
}

/// A row of `GET /v1/peers`: another member, from this node's side.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Peer {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its membership state.
    pub state: MemberState,
    /// Its peer address.
    pub address: Option<SocketAddr>,
    /// Its zone.
    pub zone: Option<String>,
    /// The version of its program, once known.
    pub version: Option<String>,
    /// Whether a QUIC connection to it is open.
    pub connected: bool,
    /// The smoothed round-trip time.
    pub rtt_seconds: Option<f64>,
    /// The size of the records queued for it, in bytes.
    pub queue_bytes: u64,
    /// The number of slots in which it has missed writes that are not repaired yet.
    pub dirty_slots: u32,
    /// The arrival time of its last slot report. A report is requested every second or two, but in
    /// a settled cluster of N nodes possibly only every N seconds.
    pub last_seen: Option<Stamp>,
    /// The amount by which its wall clock is ahead of this node's, if known.
    pub clock_offset_seconds: Option<f64>,
    /// The reason why the latest attempt to connect to it failed; `None` if it succeeded.
    pub last_error: Option<String>,
}

/// A target of `GET /v1/sd`, in the format of Prometheus' `http_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SdTarget {
    /// One address.
    pub targets: Vec<String>,
    /// `cluster`, `node` and, if it has one, `zone`.
    pub labels: BTreeMap<String, String>,
}

impl SdTarget {
    pub(crate) fn new(
        cluster: &str,
        admin: SocketAddr,
        node: String,
        zone: Option<String>,
    ) -> Self {
        let mut labels =
            BTreeMap::from([("cluster".to_owned(), cluster.to_owned()), ("node".to_owned(), node)]);
        labels.extend(zone.map(|zone| ("zone".to_owned(), zone)));
        Self { targets: vec![admin.to_string()], labels }
    }
}

/// Returns the targets of the members that have not left and serve admin HTTP.
///
/// A suspect or dead member stays a target, so that an alert fires, until another member replaces
/// it. The replacement has the same admin address or name, has not left, and ranks first: members
/// that are not dead rank before dead ones, and then higher generations before lower ones.
pub(crate) fn sd_targets(cluster: &str, members: &[Member]) -> Vec<SdTarget> {
    let rank = |member: &Member| (member.state == MemberState::Dead, Reverse(member.generation));
    let replaces = |new: &Member, old: &Member| {
        let is_same_host = new.admin == old.admin || new.name == old.name;
        new.state != MemberState::Left && is_same_host && rank(new) < rank(old)
    };
    let stays = |member: &&Member| match member.state {
        MemberState::Alive => true,
        MemberState::Suspect | MemberState::Dead => {
            !members.iter().any(|other| replaces(other, member))
        }
        MemberState::Left => false,
    };
    let target =
        |it: &Member| Some(SdTarget::new(cluster, it.admin?, it.name.clone(), it.zone.clone()));
    members.iter().filter(stays).filter_map(target).collect()
}

/// The response to `POST /v1/leave`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Left {
    /// The number of slots of which this node had the only in-sync copy when it left.
    pub slots_remaining: u32,
}

/// `GET /v1/leave/forecast`: what the other nodes would lack if this one left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveForecast {
    /// The names of the nodes that lack the memory for the copies that they would receive.
    pub short_nodes: Vec<String>,
    /// The bytes that those nodes lack together.
    pub missing_bytes: u64,
    /// An upper estimate of the keys that they would evict; 0 if `memory.policy` is `refuse`.
    pub evicted_keys: u64,
    /// The voters that would remain, if any.
    #[serde(default)]
    pub quorum: Option<Quorum>,
}

/// The response to `POST /v1/form` and `POST /v1/forget`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FormReport {
    /// The names of the nodes that were given up, a forgotten one first.
    pub given_up: Vec<String>,
    /// Whether this node goes on without a quorum. If the absent nodes still run, the cluster is
    /// split.
    pub may_split: bool,
    /// The absent voters, if this node still has no quorum.
    pub still_absent: Vec<String>,
}

/// The response to `POST /v1/reload`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReloadReport {
    /// The settings whose new value is in effect.
    pub changed: Vec<String>,
    /// The settings whose new value takes effect at the next start.
    pub needs_restart: Vec<String>,
    /// The settings whose value is not in effect, because `CONFIG SET` overrides it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overridden: Vec<String>,
}

/// The body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// One sentence.
    pub error: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_rfc_3339_and_comes_back() {
        let stamp = Stamp(WallMillis(1_795_000_000_123));
        let json = serde_json::to_string(&stamp).unwrap();
        assert_eq!(json, "\"2026-11-18T11:06:40.123Z\"");
        assert_eq!(serde_json::from_str::<Stamp>(&json).unwrap(), stamp);
        assert!(serde_json::from_str::<Stamp>("\"today\"").is_err());
    }
}
