//! What admin HTTP tells, as structs that are its JSON and the command line's tables.
//!
//! Names are a contract with scripts and dashboards: fields are added, never renamed. Times are
//! RFC 3339, spans seconds, sizes bytes. A field that has a newer name stays as a deprecated alias
//! with the same value.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::overview::Verdict;
use crate::types::{LevelReport, MemberState, Phase, WallMillis};

/// A time of day, RFC 3339 in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Stamp(pub WallMillis);

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0.0) * 1_000_000);
        let at = at.unwrap_or(PrimitiveDateTime::MAX.assume_utc());
        let (date, time) = (at.date(), at.time());
        write!(f, "{:04}-{:02}-{:02}T", date.year(), u8::from(date.month()), date.day())?;
        let (hour, minute, second, milli) = time.as_hms_milli();
        write!(f, "{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
    }
}

impl From<Stamp> for String {
    fn from(stamp: Stamp) -> Self {
        stamp.to_string()
    }
}

impl TryFrom<String> for Stamp {
    type Error = time::error::Parse;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let at = OffsetDateTime::parse(&text, &Rfc3339)?;
        let millis = at.unix_timestamp_nanos() / 1_000_000;
        Ok(Self(WallMillis(u64::try_from(millis).unwrap_or(0))))
    }
}

/// `GET /v1/status`: one node, by its own word.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// Who it is.
    pub node: NodeStatus,
    /// The cluster's name.
    pub cluster: String,
    /// How the whole cluster is, as the node sees it.
    #[serde(default)]
    pub verdict: Verdict,
    /// The cluster level; `None` from a release that has no levels.
    #[serde(default)]
    pub level: Option<ClusterLevel>,
    /// Whether it is ready: joined, in sync in all of its slots, not fenced.
    pub ready: bool,
    /// Where it is in its life.
    pub phase: Phase,
    /// Why it is fenced; `None` if it is not.
    pub fenced: Option<String>,
    /// Members by state.
    pub members: MemberCounts,
    /// Placement.
    pub ring: RingStatus,
    /// The store.
    pub store: StoreStatus,
    /// Seconds since its start.
    pub uptime_seconds: f64,
    /// Where it is reached.
    pub addresses: Addresses,
    /// The oldest transaction that this node has been unable to resolve for a while.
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
    /// The names of the members that should hold that slot.
    pub home_nodes: Vec<String>,
    /// Seconds since the writes were prepared.
    pub age_seconds: f64,
}

/// The cluster level and the progress of an upgrade; also the answer of `POST /v1/cluster/upgrade`.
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
    /// Names of the members that hold up the pending upgrade.
    pub waiting_for: Vec<String>,
    /// When the node raises the level, once all members support a higher one.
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

/// `GET /v1/cluster`: what the cluster agrees on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    /// The cluster's name.
    pub name: String,
    /// Copies of each slot.
    pub replicas: u8,
    /// Points on the ring per unit of weight.
    pub virtual_nodes: u16,
    /// How long a dead member keeps its place.
    pub ring_grace_seconds: f64,
    /// How long a deletion is remembered for a replica that is away.
    pub tombstone_grace_seconds: f64,
    /// The cluster level; `None` from a release that has no levels.
    #[serde(default)]
    pub level: Option<u16>,
    /// Grows with each change.
    pub revision: u64,
}

/// `GET /v1/keys`: a key of the gossip key ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    /// Its id.
    pub id: u8,
    /// Whether it is the one that seals.
    pub primary: bool,
    /// Eight hex digits by which keys are told apart.
    pub fingerprint: String,
}

/// `GET /v1/largest`: the value that takes most memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargestValue {
    /// Its database.
    pub db: u8,
    /// Its key as text: what is no text is escaped, and a long one is cut.
    pub key: String,
    /// Bytes that it takes.
    pub bytes: u64,
}

/// What a change of the key ring came to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChanged {
    /// The id of the key that it was about.
    pub id: u8,
    /// Living members that have not confirmed the change, by name; they get it within a minute.
    pub late: Vec<String>,
}

/// Who a node is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its id, 32 hex digits.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The version of the program.
    pub version: String,
    /// Its zone.
    pub zone: Option<String>,
    /// The newest version of the protocol between nodes that it speaks.
    pub protocol: u16,
    /// Its admin socket, on its own host.
    #[serde(default)]
    pub socket: Option<String>,
}

/// Members by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCounts {
    /// Alive, this node included.
    pub alive: u32,
    /// Suspect.
    pub suspect: u32,
    /// Dead and not forgotten.
    pub dead: u32,
    /// Left and not forgotten.
    pub left: u32,
}

/// Placement as a node sees it, and its part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingStatus {
    /// 16 hex digits; equal on nodes that agree.
    pub placement_id: String,
    /// Nodes on the ring.
    pub nodes: u32,
    /// Slots of which the node is the preferred primary.
    pub slots_preferred: u32,
    /// Slots of which it is replica.
    pub slots_replica: u32,
    /// Slots of which it is the primary now.
    pub slots_primary: u32,
    /// Slots of its replica sets in which its copy is out of sync.
    pub slots_out_of_sync: u32,
    /// Slots of which it is the primary and which have fewer copies in sync than configured.
    pub slots_under_replicated: u32,
    /// Deprecated alias of `slots_preferred`.
    #[deprecated(note = "use `slots_preferred`")]
    #[serde(default)]
    pub slots_owned: u32,
    /// Deprecated alias of `slots_primary`.
    #[deprecated(note = "use `slots_primary`")]
    #[serde(default)]
    pub slots_acting: u32,
    /// Deprecated alias of `slots_out_of_sync`.
    #[deprecated(note = "use `slots_out_of_sync`")]
    #[serde(default)]
    pub slots_incomplete: u32,
}

/// The store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

/// Where a node is reached; real ports, also where the settings said 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// Plain clients.
    pub client: SocketAddr,
    /// Cluster clients.
    pub cluster: SocketAddr,
    /// Plain clients over TLS, where they are served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_tls: Option<SocketAddr>,
    /// Cluster clients over TLS, where they are served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_tls: Option<SocketAddr>,
    /// Gossip.
    pub gossip: SocketAddr,
    /// Peers.
    pub peer: SocketAddr,
    /// Admin HTTP; `None` if it is not served over TCP.
    pub admin: Option<SocketAddr>,
}

/// A row of `GET /v1/members`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// Its id, 32 hex digits.
    pub id: String,
    /// Its name; the id's first digits until the name is known.
    pub name: String,
    /// What membership says of it.
    pub state: MemberState,
    /// What it said of itself last.
    pub phase: Phase,
    /// Since when it is in this state.
    pub since: Stamp,
    /// Its gossip address.
    pub gossip: SocketAddr,
    /// Its peer address, once known; so the next three.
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
    /// The number of its start.
    pub generation: u64,
    /// The version of its program, once known.
    pub version: Option<String>,
    /// The newest cluster level that it supports, once known.
    #[serde(default)]
    pub supported_level: Option<u16>,
    /// Smoothed round trip, if there is a connection.
    pub rtt_seconds: Option<f64>,
    /// Whether it is the node that answers.
    #[serde(rename = "self")]
    pub is_self: bool,
}

/// `GET /v1/ring`: the placement in short.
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
    /// Slots of which it is replica.
    pub slots_replica: u32,
    /// Deprecated alias of `slots_preferred`.
    #[deprecated(note = "use `slots_preferred`")]
    #[serde(default)]
    pub slots_owned: u32,
}

/// A node's part in a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It runs the slot's commands now.
    #[serde(alias = "owner")]
    Primary,
    /// It holds a copy, or is to get one.
    Replica,
}

impl Role {
    /// Deprecated alias of [`Role::Primary`]. It is a constant and not a variant, so a `match` with
    /// either name beside `Replica` is exhaustive.
    #[deprecated(note = "use `Role::Primary`, or the field `preferred` for the preferred primary")]
    #[expect(non_upper_case_globals, reason = "it stands in for a variant")]
    pub const Owner: Self = Self::Primary;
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
    /// What membership says of it.
    pub state: MemberState,
    /// Whether its copy is in sync, as far as this node knows.
    pub in_sync: bool,
    /// Deprecated alias of `in_sync`.
    #[deprecated(note = "use `in_sync`")]
    #[serde(default)]
    pub complete: bool,
    /// Deprecated alias of `role == Role::Primary`.
    #[deprecated(note = "use `role == Role::Primary`")]
    #[serde(default)]
    pub acting: bool,
}

/// `GET /v1/explain?key=`: what each replica has of a key, asked just now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explained {
    /// The key, as text.
    pub key: String,
    /// Its slot.
    pub slot: u16,
    /// One row for each member of the replica set, the preferred primary first.
    pub copies: Vec<Copy>,
}

/// One replica's answer about a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    /// The replica's name.
    pub name: String,
    /// Whether it has a live value.
    pub present: bool,
    /// The record's version, also of a tombstone: comparable as text between replicas.
    pub version: Option<String>,
    /// When the record was written, by the clock of the node that wrote it.
    #[serde(default)]
    pub written_at: Option<Stamp>,
    /// When the value expires.
    pub expires_at: Option<Stamp>,
    /// The value's bytes.
    pub bytes: Option<u64>,
    /// Why there is no answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// `GET /v1/converged`: whether all members are as they should be, each by its own word of this
/// moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Convergence {
    /// Whether every member that is not gone is ready and has the same placement.
    pub converged: bool,
    /// Whether every slot has all of its copies as well.
    pub replicated: bool,
    /// What is missing, a sentence each.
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
    /// The node's role; `None` where it is not of the replica set any more and still keeps its
    /// copy.
    pub role: Option<Role>,
    /// Whether the node is the preferred primary.
    pub preferred: bool,
    /// Whether the node's copy is in sync.
    pub in_sync: bool,
    /// Live keys.
    pub keys: u64,
    /// Digest of its records, 16 hex digits; tombstones are no part of it.
    pub digest: String,
    /// Up to when the node is known to have every record, by the clock of the slot's primary;
    /// `None` before the two copies were compared, and at the primary itself.
    pub as_of: Option<Stamp>,
    /// Deprecated alias of `in_sync`.
    #[deprecated(note = "use `in_sync`")]
    #[serde(default)]
    pub complete: bool,
    /// Deprecated alias of `role == Some(Role::Primary)`.
    #[deprecated(note = "use `role == Some(Role::Primary)`")]
    #[serde(default)]
    pub acting: bool,
}

/// Which slots are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotFilter {
    /// The first.
    pub from: u16,
    /// The last, itself included.
    pub to: u16,
    /// Only those in which the node has this part.
    pub role: Option<Role>,
}

/// A row of `GET /v1/peers`: another member, from this node's side.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Peer {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// What membership says of it.
    pub state: MemberState,
    /// Its peer address.
    pub address: Option<SocketAddr>,
    /// Its zone.
    pub zone: Option<String>,
    /// The version of its program, once known.
    pub version: Option<String>,
    /// Whether a QUIC connection to it is open.
    pub connected: bool,
    /// Smoothed round trip.
    pub rtt_seconds: Option<f64>,
    /// Bytes of records that wait to be sent to it.
    pub queue_bytes: u64,
    /// Slots of which it missed something that is not mended yet.
    pub dirty_slots: u32,
    /// When its last slot report came; it is asked for one every second or two.
    pub last_seen: Option<Stamp>,
    /// How far its wall clock is ahead of this node's, where that is known.
    pub clock_offset_seconds: Option<f64>,
    /// Why the last call to it failed.
    pub last_error: Option<String>,
}

/// A target of `GET /v1/sd`, as Prometheus' `http_sd_configs` reads them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SdTarget {
    /// One address.
    pub targets: Vec<String>,
    /// `cluster`, `node` and, if it has one, `zone`.
    pub labels: BTreeMap<String, String>,
}

/// The targets of the members that have not left and serve admin HTTP.
pub fn sd_targets(cluster: &str, members: &[Member]) -> Vec<SdTarget> {
    let stays = |member: &&Member| member.state != MemberState::Left;
    let target = |member: &Member| {
        let mut labels = BTreeMap::from([
            ("cluster".to_owned(), cluster.to_owned()),
            ("node".to_owned(), member.name.clone()),
        ]);
        labels.extend(member.zone.clone().map(|zone| ("zone".to_owned(), zone)));
        Some(SdTarget { targets: vec![member.admin?.to_string()], labels })
    };
    members.iter().filter(stays).filter_map(target).collect()
}

/// The answer of `POST /v1/leave`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Left {
    /// Slots of which this node had the only copy in sync when it went.
    pub slots_remaining: u32,
}

/// Why there is no answer.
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
