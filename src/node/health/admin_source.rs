//! The node's implementation of the read-only admin API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::hlc;
use chickadee_base::ring::slot_of;
use chickadee_base::types::key_access::{AccessRefusal, KeyAccess};
use chickadee_base::types::{ClusterFacts, Db, MemberState, NodeId, Slot, WallMillis};
use chickadee_cluster::{Agreement, MemberProblem};
use chickadee_overview::differing_members;
use chickadee_peer::membership::service::MemberInfo;
use chickadee_peer::quic::PeerStats;
use chickadee_system::config::seed_address;
use chickadee_system::config::spelling::exact_prefixes;
use chickadee_system::metrics::Series;
use chickadee_system::runtime::tasks::{BoxFuture, Executor};
use chickadee_usage::Audience;
use tokio::sync::watch;

use crate::NodeState;
use crate::admin::slow_log::SlowCommands;
use crate::admin::status::{
    ClusterLevel, Convergence, Copy, Explained, Facts, Located, Member, MemberCounts, NodeStatus,
    Peer, Replica, Ring, RingNode, RingStatus, Role, SdTarget, SlotFilter, SlotRow, Stamp, Status,
    StoreStatus, WorkProgress, sd_targets,
};
use crate::admin::usage::{HotKeys, PrefixMetrics, Usage};
use crate::admin::{AdminListeners, AdminSource, AllowedHosts, OverviewSnapshot, ServeOptions};
use crate::lifecycle::ports::if_open;

/// The admin API's handle to a running node.
pub(crate) struct NodeSource(pub(crate) Arc<NodeState>);

pub(crate) fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

impl NodeState {
    /// Starts the overview task on `executor`, and the admin server if its ports are bound.
    pub(crate) fn serve_admin(
        self: &Arc<Self>,
        bound: Option<AdminListeners>,
        executor: &Executor,
    ) {
        let served = ServeOptions {
            source: Arc::new(NodeSource(Arc::clone(self))),
            hosts: AllowedHosts::new(self.own_names()),
            connections: self.descriptors.admin,
        };
        self.cluster_state
            .configure_usage(executor.clone(), &exact_prefixes(&self.config.admin.metric_prefixes));
        self.spawn_overview(executor);
        if let Some(bound) = bound {
            bound.serve(served, &self.listeners.admin, executor);
        }
    }

    /// Returns the host names that admin HTTP accepts: those of this host, this node and its seeds,
    /// and `admin.hosts`.
    fn own_names(&self) -> impl Iterator<Item = String> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let seeds = self.config.cluster.join.iter().map(|seed| seed_address(seed));
        let seeds = seeds.filter_map(|seed| Some(seed.rsplit_once(':')?.0.to_owned()));
        let named = self.config.admin.hosts.iter().cloned();
        [host, self.config.node.name.to_string()].into_iter().chain(seeds).chain(named)
    }
}

impl NodeSource {
    fn peer_stats(&self) -> BTreeMap<NodeId, PeerStats> {
        self.0.transport.peer_stats().into_iter().map(|stats| (stats.node, stats)).collect()
    }

    pub(crate) fn name(&self, node: NodeId) -> String {
        let view = self.0.cluster_state.view();
        view.table.get(node).map_or_else(|| view.name_of(node), MemberInfo::name)
    }

    /// Describes the problem of a member. `cli/copies` matches on the wording of some of these
    /// sentences, so change that module when you change them.
    fn describe_lack(&self, node: NodeId, lack: MemberProblem) -> String {
        let name = self.name(node);
        match lack {
            MemberProblem::Unreachable => format!("{name} does not answer"),
            MemberProblem::Phase(phase) => format!("{name} is {phase}"),
            MemberProblem::Fenced => format!("{name} is fenced"),
            MemberProblem::OtherPlacement => format!("{name} has another placement"),
            MemberProblem::OutOfSync(slots) => format!("{slots} slots of {name} are not in sync"),
        }
    }

    fn stalled_intent(&self) -> Option<crate::admin::status::StalledIntent> {
        let intent = self.0.cluster_state.stalled_intent()?;
        let view = self.0.cluster_state.view();
        Some(crate::admin::status::StalledIntent {
            slot: intent.slot.get(),
            home_slot: intent.home.get(),
            home_nodes: view.placement.replica_set(intent.home).map(|it| self.name(it)).collect(),
            age_seconds: intent.age.as_secs_f64(),
        })
    }

    fn state(&self, node: NodeId) -> MemberState {
        let view = self.0.cluster_state.view();
        view.table.get(node).map_or(MemberState::Dead, |member| member.state)
    }
}

impl AdminSource for NodeSource {
    fn status(&self) -> Status {
        let node = &self.0;
        let view = node.cluster_state.view();
        let mut members = MemberCounts::default();
        for member in &view.table.members {
            match member.state {
                MemberState::Alive => members.alive += 1,
                MemberState::Suspect => members.suspect += 1,
                MemberState::Dead => members.dead += 1,
                MemberState::Left => members.left += 1,
            }
        }
        let slots = node.cluster_state.slot_counts();
        let totals = node.cluster_state.store().totals(node.clock.wall());
        let ready = node.reasons().is_empty();
        let (verdict, secret, quorum) = node.verdict();
        Status {
            node: NodeStatus {
                id: node.me.to_string(),
                name: node.config.node.name.to_string(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                zone: node.config.node.zone.as_ref().map(ToString::to_string),
                protocol: node.transport.protocols().newest,
                socket: Some(node.config.admin.socket.display().to_string()),
            },
            cluster: view.table.facts.name.to_string(),
            verdict,
            secret,
            quorum,
            level: Some(ClusterLevel::of(&view.table.level)),
            ready,
            phase: view.phase,
            fenced: node.cluster_state.fenced().map(|why| why.to_string()),
            progress: Some(WorkProgress {
                steps: node.cluster_state.cluster_steps(),
                activities: node.activities.list(),
            }),
            members,
            ring: RingStatus {
                placement_id: view.placement.id().to_string(),
                nodes: count(view.ring_size()),
                slots_preferred: count(slots.preferred),
                slots_replica: count(slots.replica),
                slots_primary: count(slots.primary),
                slots_out_of_sync: count(slots.out_of_sync),
                slots_under_replicated: count(node.cluster_state.progress().under_replicated),
            },
            store: StoreStatus {
                keys: totals.keys,
                tombstones: totals.tombstones,
                used_bytes: totals.used_bytes,
                limit_bytes: totals.limit_bytes,
            },
            databases: Some(node.cluster_state.database_count()),
            uptime_seconds: node.uptime().as_secs_f64(),
            addresses: node.addresses,
            stalled_intent: self.stalled_intent(),
        }
    }

    fn overviews(&self) -> watch::Receiver<Arc<OverviewSnapshot>> {
        self.0.overviews()
    }

    fn members(&self) -> Vec<Member> {
        let view = self.0.cluster_state.view();
        let stats = self.peer_stats();
        let mut rows: Vec<Member> = view
            .table
            .members
            .iter()
            .map(|member| {
                let identity = &member.identity;
                let meta = member.meta.as_ref();
                let rtt = stats.get(&identity.node).and_then(|stats| stats.rtt);
                let is_self = identity.node == view.me;
                // The member table omits an admin address that only this host can reach.
                let own_admin = self.0.addresses.admin.filter(|_| is_self);
                Member {
                    id: identity.node.to_string(),
                    name: member.name(),
                    state: member.state,
                    phase: identity.phase,
                    since: Stamp(member.since),
                    gossip: identity.gossip,
                    peer: meta.map(|meta| meta.peer),
                    client: meta.and_then(|meta| if_open(meta.client)),
                    cluster: meta.and_then(|meta| if_open(meta.cluster)),
                    admin: own_admin.or_else(|| meta?.admin),
                    zone: meta.and_then(|meta| meta.zone.as_ref()).map(ToString::to_string),
                    weight: identity.weight.get(),
                    generation: identity.generation.0,
                    version: meta.map(|meta| meta.version.clone()),
                    supported_level: member.newest_level,
                    rtt_seconds: rtt.map(|rtt| rtt.as_secs_f64()),
                    is_self,
                }
            })
            .collect();
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        rows
    }

    /// A restarted node has no other members until it has joined, so it adds those of its file.
    fn targets(&self) -> Vec<SdTarget> {
        let view = self.0.cluster_state.view();
        let cluster = view.table.facts.name.to_string();
        let mut targets = sd_targets(&cluster, &self.members());
        let stored = if view.table.formed { Vec::new() } else { self.0.node_file.former_members() };
        for meta in stored {
            let Some(admin) = meta.admin else { continue };
            let zone = meta.zone.as_ref().map(ToString::to_string);
            let target = SdTarget::new(&cluster, admin, meta.name.to_string(), zone);
            if targets.iter().all(|it| it.targets != target.targets) {
                targets.push(target);
            }
        }
        targets
    }

    fn peers(&self) -> Vec<Peer> {
        let view = self.0.cluster_state.view();
        let stats = self.peer_stats();
        let mut rows: Vec<Peer> = view
            .table
            .members
            .iter()
            .filter(|member| member.identity.node != view.me)
            .map(|member| {
                let node = member.identity.node;
                let stats = stats.get(&node);
                let meta = member.meta.as_ref();
                Peer {
                    id: node.to_string(),
                    name: member.name(),
                    state: member.state,
                    address: meta.map(|meta| meta.peer),
                    zone: meta.and_then(|meta| meta.zone.as_ref()).map(ToString::to_string),
                    version: meta.map(|meta| meta.version.clone()),
                    connected: stats.is_some_and(|stats| stats.up),
                    rtt_seconds: stats.and_then(|stats| stats.rtt).map(|rtt| rtt.as_secs_f64()),
                    queue_bytes: self.0.cluster_state.queued_bytes(node) as u64,
                    dirty_slots: count(self.0.cluster_state.dirty_slots(node)),
                    last_seen: self.0.cluster_state.last_told(node).map(Stamp),
                    clock_offset_seconds: self.0.cluster_state.clock_offset(node),
                    last_error: stats
                        .and_then(|stats| stats.dial_error.as_ref())
                        .map(ToString::to_string),
                }
            })
            .collect();
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        rows
    }

    fn ring(&self) -> Ring {
        let view = self.0.cluster_state.view();
        let mut slot_counts_by_node: BTreeMap<NodeId, (u32, u32)> = BTreeMap::new();
        for slot in Slot::all() {
            for (place, node) in view.placement.replica_set(slot).enumerate() {
                let counts = slot_counts_by_node.entry(node).or_default();
                if place == 0 {
                    counts.0 += 1;
                } else {
                    counts.1 += 1;
                }
            }
        }
        let in_placement = view.placement.members().iter().map(|it| (it.node, it.weight));
        let placed = view.table.members.iter().filter(|it| view.table.formed && it.is_placed());
        let voting = placed.map(|member| (member.identity.node, member.identity.weight));
        let nodes = in_placement
            .chain(voting.filter(|(_, weight)| weight.get() == 0))
            .map(|(node, weight)| {
                let (preferred, replica) =
                    slot_counts_by_node.get(&node).copied().unwrap_or_default();
                let zone = view.table.get(node).and_then(|known| known.meta.as_ref()?.zone.clone());
                RingNode {
                    id: node.to_string(),
                    name: self.name(node),
                    zone: zone.map(|zone| zone.to_string()),
                    weight: weight.get(),
                    slots_preferred: preferred,
                    slots_replica: replica,
                }
            })
            .collect();
        Ring {
            placement_id: view.placement.id().to_string(),
            replicas: view.table.facts.replicas,
            nodes,
        }
    }

    fn check_key_access(&self, access: KeyAccess<'_>) -> Result<(), AccessRefusal> {
        self.0.server.check_key_access(access)
    }

    fn locate(&self, key: &[u8]) -> Located {
        let (slot, replicas) = self.0.cluster_state.locate_key(key);
        let replicas = replicas
            .into_iter()
            .map(|replica| Replica {
                id: replica.node.to_string(),
                name: self.name(replica.node),
                role: if replica.primary { Role::Primary } else { Role::Replica },
                preferred: replica.preferred,
                state: self.state(replica.node),
                in_sync: replica.in_sync,
            })
            .collect();
        Located { key: String::from_utf8_lossy(key).into_owned(), slot: slot.get(), replicas }
    }

    fn database_count(&self) -> u8 {
        self.0.cluster_state.database_count()
    }

    fn explain(&self, db: Db, key: Bytes) -> BoxFuture<'_, Explained> {
        Box::pin(async move {
            // Run on the control thread, which owns the lanes that `inner.control` uses.
            let inner = Arc::clone(&self.0);
            let name = key.clone();
            let query = async move { inner.control.explain(db, &name).await };
            let query = self.0.control_thread.run("explain", query).await;
            let (slot, reports) = query.unwrap_or_else(|| (slot_of(&key), Vec::new()));
            let set: Vec<NodeId> =
                self.0.cluster_state.view().placement.replica_set(slot).collect();
            let mut copies: Vec<(usize, Copy)> = reports
                .into_iter()
                .filter_map(|report| {
                    let place = set.iter().position(|node| *node == report.node);
                    let (copy, error) = match report.copy {
                        Ok(copy) => (Some(copy), None),
                        Err(error) => (None, Some(error.to_string())),
                    };
                    // A member outside the replica set is shown only if it has a live value.
                    let shown = place.is_some() || copy.as_ref().is_some_and(|copy| copy.present);
                    shown.then(|| {
                        let version = copy.as_ref().and_then(|copy| copy.version);
                        let row = Copy {
                            name: self.name(report.node),
                            present: copy.as_ref().is_some_and(|copy| copy.present),
                            version: version.map(version_text),
                            written_at: version.map(|it| Stamp(hlc::wall_of(it.clock))),
                            expires_at: copy.as_ref().and_then(|copy| copy.expires_at).map(Stamp),
                            bytes: copy.as_ref().map(|copy| copy.bytes),
                            error,
                        };
                        (place.unwrap_or(usize::MAX), row)
                    })
                })
                .collect();
            copies.sort_by(|(a, row), (b, other)| (a, &row.name).cmp(&(b, &other.name)));
            Explained {
                key: String::from_utf8_lossy(&key).into_owned(),
                slot: slot.get(),
                copies: copies.into_iter().map(|(_, copy)| copy).collect(),
            }
        })
    }

    fn converged(&self) -> BoxFuture<'_, Convergence> {
        Box::pin(async move {
            // Run on the control thread, which owns the lanes that `inner.control` uses.
            let inner = Arc::clone(&self.0);
            let query = async move { inner.control.agreement().await };
            let Some(agreement) = self.0.control_thread.run("agreement", query).await else {
                let missing = vec!["this node is stopping".to_owned()];
                return Convergence { converged: false, replicated: false, missing };
            };
            let Agreement { problems: lacks, under_replicated, is_roster_changing } = agreement;
            let own = self.0.reasons().into_iter().map(|why| format!("this node: {why}"));
            let others = lacks.into_iter().filter(|(node, _)| *node != self.0.me);
            let mut missing: Vec<String> =
                own.chain(others.map(|(node, lack)| self.describe_lack(node, lack))).collect();
            let converged = missing.is_empty();
            if under_replicated > 0 {
                missing.push(format!("{under_replicated} slots lack a copy"));
            } else if converged && is_roster_changing {
                missing.push("the nodes are deciding which copies are current".to_owned());
            }
            Convergence { converged, replicated: missing.is_empty(), missing }
        })
    }

    fn slots(&self, filter: SlotFilter) -> Vec<SlotRow> {
        let wanted = (filter.from..=filter.to).filter_map(Slot::new);
        self.0
            .cluster_state
            .slot_facts(wanted)
            .into_iter()
            .map(|facts| SlotRow {
                slot: facts.slot.get(),
                role: match facts.place {
                    _ if facts.primary => Some(Role::Primary),
                    Some(_) => Some(Role::Replica),
                    None => None,
                },
                preferred: facts.place == Some(0),
                in_sync: facts.in_sync,
                keys: facts.keys,
                digest: format!("{:016x}", facts.digest),
                as_of: (facts.as_of > 0).then(|| Stamp(hlc::wall_of(facts.as_of))),
            })
            .filter(|row| filter.role.is_none() || row.role == filter.role)
            .collect()
    }

    fn ready(&self) -> Result<(), Vec<String>> {
        let reasons = self.0.reasons();
        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }

    fn serving(&self) -> Result<(), Vec<String>> {
        let reasons = self.0.reasons_not_serving();
        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }

    fn minority(&self) -> Option<String> {
        self.0.minority.minority().map(|minority| minority.to_string())
    }

    fn metrics(&self) -> String {
        self.0.render_metrics()
    }

    fn series(&self) -> Vec<Series> {
        self.0.metric_series()
    }

    fn usage(&self, depth: u8, shows_rare: bool) -> BoxFuture<'_, Usage> {
        let audience = if shows_rare { Audience::Operator } else { Audience::Public };
        Box::pin(self.cluster_usage(depth, audience))
    }

    fn slow_log(&self, count: u8) -> BoxFuture<'_, SlowCommands> {
        Box::pin(self.0.merge_slow_logs(count))
    }

    fn hot_keys(&self, count: u8) -> BoxFuture<'_, HotKeys> {
        Box::pin(self.cluster_hot_keys(count))
    }

    fn differing_settings(&self) -> BTreeMap<&'static str, Vec<String>> {
        differing_members(&self.0.health_input())
            .map(|(key, members)| (key, members.iter().map(|it| it.name.clone()).collect()))
            .collect()
    }

    fn replication_waits(&self) -> BTreeMap<String, f64> {
        let cluster_state = &self.0.cluster_state;
        let wait =
            |node: NodeId| (node.to_string(), cluster_state.replica_wait(node).as_secs_f64());
        cluster_state.view().table.members.iter().map(|member| wait(member.identity.node)).collect()
    }

    fn prefix_metrics(&self) -> Vec<PrefixMetrics> {
        self.listed_prefixes()
    }

    fn facts(&self) -> Facts {
        let view = self.0.cluster_state.view();
        shown_facts(&view.table.facts, view.table.level.current)
    }

    fn settings(&self) -> BTreeMap<&'static str, String> {
        self.0.reloader.config().in_effect()
    }

    fn certificate_ends(&self) -> Vec<(&'static str, f64)> {
        let seconds = |end: WallMillis| Duration::from_millis(end.0).as_secs_f64();
        self.0.certificate_ends().map(|(used_for, end)| (used_for, seconds(end))).collect()
    }
}

/// Converts the cluster facts to their form in the admin API.
pub(crate) fn shown_facts(facts: &ClusterFacts, level: u16) -> Facts {
    Facts {
        name: facts.name.to_string(),
        replicas: facts.replicas,
        virtual_nodes: facts.virtual_nodes,
        ring_grace_seconds: facts.ring_grace.as_secs_f64(),
        tombstone_grace_seconds: facts.tombstone_grace.as_secs_f64(),
        level: Some(level),
        revision: facts.revision,
    }
}

fn version_text(version: chickadee_base::types::Version) -> String {
    format!("{:04x}-{:012x}-{:08x}", version.term, version.clock, version.origin)
}
