//! The inputs from which a node's parts are built: settings, secret, node file, and the interfaces
//! to the host (`Seams`: network, clock, randomness and data folder). Errors in any of them surface
//! here, before a port is bound.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::hlc::{self, Hlc};
use chickadee_base::types::{
    ClusterFacts, ClusterId, Identity, MemberRecord, NodeId, NodeMeta, Phase, WallMillis, Zone,
};
use chickadee_cluster::limits::CLOCK_RESERVE;
use chickadee_cluster::{ClusterOptions, ClusterParts, ClusterState, StoredRoster};
use chickadee_peer::membership::service::{
    MemberCodec, MemberTable, MembersOptions, VersionedKeys,
};
use chickadee_peer::quic::TransportOptions;
use chickadee_peer::vitals::Vitals;
use chickadee_peer::wire::member::{MemberAnswer, MemberRequest};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::{Caller, Directory};
use chickadee_store::limits::STORE_SHARDS_MAX;
use chickadee_store::{Store, StoreOptions};
use chickadee_system::config::spelling::exact_prefixes;
use chickadee_system::config::{Config, seed_address};
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::clock::{SharedClock, SteadyClock};
use chickadee_system::runtime::tasks::{Executor, TaskGroup};
use chickadee_system::tls::{ClientTls, Credentials, Secret};

use super::ports::{is_reachable, optional_ports};
use crate::persist::stored_ring::{StoredRing, guessed_placeholder};
use crate::persist::writers::key_file::KeyFile;
use crate::persist::writers::node_file_writer::NodeFileWriter;
use crate::persist::writers::{flush_file, library_file, roster_file, user_file};
use crate::persist::{Files, NodeFile, NodeFileError, Owner, Storage, node_file, snapshot_file};
use crate::reload::certificates::{client_tls, peer_credentials_at_start};
use crate::reload::overrides::store_policy;
use crate::reload::secret_watch::read_secret;
use crate::{Addresses, Error, Seams};
use chickadee_server::{Admission, Users, UsersDigest};

/// The inputs from which a node's parts are built.
pub(crate) struct Bootstrap {
    pub(crate) config: Config,
    pub(crate) seams: Seams,
    /// The node's clock, whose wall time does not jump when the system clock is set. `seams.clock`
    /// is the same object.
    clock: Arc<SteadyClock>,
    /// The node file, with the generation of this start.
    pub(crate) file: NodeFile,
    /// Whether the data folder is on hold (see `node_file_writer`). Otherwise `file` is on disk.
    is_on_hold: bool,
    /// The owner that the node file names.
    owner: Option<Owner>,
    /// Whether there is a snapshot file to load.
    has_snapshot: bool,
    /// The users and TLS settings for clients.
    pub(crate) admission: Admission,
    /// The gossip key ring, as read from disk.
    keys: VersionedKeys,
    /// Peer certificates that the operator provided.
    credentials: Option<Credentials>,
    pub(crate) secret: Secret,
}

impl Bootstrap {
    /// Reads the files that the settings name, and starts a new generation in the node file. This
    /// blocks the thread, which is harmless because nothing else runs yet.
    ///
    /// When you add a file here, also add it to a `FileGroup` in `file_check`, so that
    /// `chickadee config check` finds its errors without starting a node.
    pub(crate) fn load(config: Config, mut seams: Seams) -> Result<Self, Error> {
        let clock = Arc::new(SteadyClock::new(seams.clock));
        seams.clock = Arc::clone(&clock) as SharedClock;
        seams.protocols = seams.protocols.raised_to_supported();
        let secret = secret(&config)?;
        let admission = admission(&config, &seams.clock, None)?;
        let rng = &seams.rng;
        let new_id = || NodeId(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()));
        NodeFile::check_level(&*seams.storage, seams.protocols)?;
        let owner = checked_owner(&config, &*seams.storage)?;
        let stored = NodeFile::read(&*seams.storage)?;
        let is_on_hold = match &stored {
            Some(file) => file.level < seams.protocols.oldest,
            // A new node without seeds meets nobody before it forms its cluster.
            None => !config.cluster.join.is_empty(),
        };
        let file = if is_on_hold {
            NodeFile::for_next_start(stored, seams.clock.wall(), new_id)
        } else {
            NodeFile::begin(&*seams.storage, seams.clock.wall(), new_id)?
        };
        let keys = key_file(&config, &seams, &secret).read(&*seams.storage, &secret)?;
        let credentials = peer_credentials_at_start(&config, seams.clock.wall())?;
        let has_snapshot =
            config.snapshot.enabled && seams.storage.contains(snapshot_file::NAME)?;
        Ok(Self {
            config,
            seams,
            clock,
            file,
            is_on_hold,
            owner,
            has_snapshot,
            admission,
            keys,
            credentials,
            secret,
        })
    }

    /// Returns the history in the node file, or an empty one.
    fn history(&self) -> node_file::History {
        self.owner.as_ref().and_then(|owner| owner.history.0.clone()).unwrap_or_default()
    }

    /// Returns the stored ring. Without one, a former member presumes that its cluster had keys.
    fn stored_ring(&self) -> StoredRing {
        let has_held_keys = self.file.facts.is_some();
        self.history()
            .ring
            .0
            .unwrap_or_else(|| StoredRing { has_held_keys, ..StoredRing::default() })
    }

    /// Returns whether this node has a snapshot of a cluster that has held keys.
    pub(crate) fn has_data(&self) -> bool {
        self.has_snapshot && self.stored_ring().has_held_keys
    }

    fn placeholders(&self, addresses: &Addresses) -> Vec<MemberRecord> {
        let history = self.history();
        let stored = history.ring.0.unwrap_or_default().members;
        let identity = self.identity(addresses);
        let meta = self.meta(addresses);
        let placeholders = self.file.members.iter().map(|seed| {
            let known = stored.iter().find(|it| it.identity.node == seed.node).cloned();
            known.unwrap_or_else(|| {
                guessed_placeholder(seed.node, seed.peer, &history.ancestry, &identity, &meta)
            })
        });
        placeholders.collect()
    }

    /// Returns the cluster id. A node that has always been alone stores none. It needs one if it
    /// has data, because it would otherwise enter the cluster of its seeds as a new node.
    fn cluster_id(&self) -> Option<ClusterId> {
        let is_single = self.file.members.is_empty() && !self.is_on_hold && self.has_data();
        self.owner
            .as_ref()?
            .cluster
            .or_else(|| self.file.facts.as_ref().filter(|_| is_single).map(ClusterId::derive))
    }

    /// Returns the identity that this node presents to peers.
    fn me(&self) -> Caller {
        Caller { node: self.file.node, generation: self.file.generation }
    }

    /// Returns the options of the peer transport.
    pub(crate) fn transport(
        &mut self,
        directory: &Arc<impl Directory>,
        vitals: &Arc<Vitals>,
        metrics: &Metrics,
        tasks: &TaskGroup,
        lane_sockets: usize,
    ) -> TransportOptions {
        let config = &self.config;
        let seams = &self.seams;
        TransportOptions {
            vitals: Arc::clone(vitals),
            net: seams.net,
            listen: config.peer.listen,
            own: self.me(),
            protocols: seams.protocols,
            cluster: config.cluster.name.clone(),
            secret: self.secret.clone(),
            credentials: self.credentials.take(),
            directory: Arc::clone(directory) as Arc<dyn Directory>,
            clock: Arc::clone(&seams.clock),
            rng: seams.rng.clone(),
            metrics: metrics.transport.clone(),
            tasks: tasks.clone(),
            lanes: config.peer.lanes,
            lane_sockets,
            max_mtu: config.peer.max_mtu,
            disable_gso: config.peer.disable_gso,
        }
    }

    /// Returns the options of the membership service.
    pub(crate) fn members(
        &self,
        addresses: &Addresses,
        node_file: NodeFileWriter,
        files: Files,
    ) -> MembersOptions {
        let config = &self.config;
        let file = &self.file;
        let cluster = &config.cluster;
        let kept = file.facts.clone().filter(|facts| facts.name == cluster.name);
        let key_file = key_file(config, &self.seams, &self.secret);
        MembersOptions {
            identity: self.identity(addresses),
            meta: self.meta(addresses),
            ports: optional_ports(addresses),
            host_names: config.host_names.clone(),
            profile: config.gossip.profile,
            probe_interval: config.gossip.probe_interval,
            keys: self.keys.clone(),
            first_keys: key_file.first_keys(&self.secret),
            ancestry: self.history().ancestry,
            id: self.cluster_id(),
            stored_ring: self.placeholders(addresses),
            has_snapshot: self.has_data(),
            room_wait: config.room_wait(),
            asks_last_known: self.owner.as_ref().is_none_or(|owner| owner.name == config.node.name),
            level: if kept.is_some() { file.level } else { 0 },
            levels: self.seams.protocols,
            upgrade_grace: cluster.upgrade_grace,
            facts: kept.unwrap_or_else(|| self.configured_facts()),
            seeds: cluster.join.iter().map(|seed| seed_address(seed)).collect(),
            last_known: file.members.iter().map(|seed| (seed.node, seed.peer)).collect(),
            form: cluster.form,
            codec: MemberCodec { encode: encode_member, decode: decode_member },
            on_generation: Box::new(move |it| Box::pin(node_file.clone().note_generation(it))),
            on_keys: Box::new(move |record| key_file.write(&record, files.clone())),
        }
    }

    fn identity(&self, addresses: &Addresses) -> Identity {
        let was_member = self.file.facts.is_some();
        Identity {
            node: self.file.node,
            gossip: addresses.gossip,
            generation: self.file.generation,
            revision: 0,
            phase: if was_member { Phase::Returning } else { Phase::Joining },
            weight: self.config.node.weight,
            zone: self.config.node.zone.as_ref().map_or(0, Zone::tag),
        }
    }

    fn meta(&self, addresses: &Addresses) -> NodeMeta {
        NodeMeta {
            node: self.file.node,
            generation: self.file.generation,
            revision: 0,
            name: self.config.node.name.clone(),
            zone: self.config.node.zone.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            peer: addresses.peer,
            client: addresses.client,
            cluster: addresses.cluster,
            admin: addresses.admin.filter(|admin| is_reachable(*admin, addresses.peer)),
            cluster_tls: addresses.cluster_tls,
        }
    }

    /// Returns the cluster facts from the settings. They apply only if this node forms the cluster.
    fn configured_facts(&self) -> ClusterFacts {
        let cluster = &self.config.cluster;
        ClusterFacts {
            name: cluster.name.clone(),
            replicas: cluster.replicas,
            virtual_nodes: cluster.virtual_nodes,
            ring_grace: cluster.ring_grace,
            tombstone_grace: cluster.tombstone_grace,
            revision: 0,
            origin: self.file.node.tag(),
        }
    }

    /// Returns the file access that runs on `thread`, and the writer of the node file.
    pub(crate) fn files(&self, thread: Executor, metrics: &Metrics) -> (Files, NodeFileWriter) {
        let storage = Arc::clone(&self.seams.storage);
        let metrics = &metrics.cluster;
        let files = Files::new(storage, thread, metrics.files_waiting.clone());
        let writer = NodeFileWriter::on_hold(self.file.clone(), self.owner.clone(), files.clone());
        if !self.is_on_hold {
            writer.end_hold();
        }
        (files, writer)
    }

    /// Returns the options of the cluster layer.
    fn cluster_options(&self) -> ClusterOptions {
        let config = &self.config;
        ClusterOptions {
            me: self.file.node,
            generation: self.file.generation,
            former: self.file.members.iter().map(|seed| seed.node).collect(),
            ran_until: self.file.facts.as_ref().map(|_| {
                let reserve = CLOCK_RESERVE.as_secs() * 1_000;
                WallMillis(hlc::wall_of(self.file.clock_high).0.saturating_sub(reserve))
            }),
            restart_wait: config.cluster.restart_wait,
            acks: config.cluster.acks,
            acks_shortfall: config.cluster.acks_shortfall,
            library_reads: config.client.library_reads,
            call_timeout: config.peer.call_timeout,
            op_timeout: config.client.op_timeout,
            sync_rate: config.peer.sync_rate,
            repair_interval: config.cluster.repair_interval,
            max_value: config.client.max_value_size,
            script_time: config.script.time_limit,
            notices: config.client.notices,
        }
    }

    /// Creates the state of the cluster layer, with the stored function libraries. `table` is the
    /// current member table.
    pub(crate) fn cluster_state(
        &self,
        metrics: &Metrics,
        table: Arc<MemberTable>,
        scripts: Executor,
        spare_scripts: Executor,
    ) -> Result<Arc<ClusterState>, Error> {
        let parts = ClusterParts {
            store: Arc::new(self.store()),
            clock: Arc::clone(&self.clock),
            rng: self.seams.rng.clone(),
            metrics: metrics.clone(),
            table,
            roster: self.stored_roster()?,
            scripts,
            spare_scripts,
        };
        let cluster_state = ClusterState::new(self.cluster_options(), parts);
        cluster_state.set_database_count(self.config.client.databases);
        cluster_state.set_compression(self.config.peer.compression, self.config.gossip.profile);
        let storage = &*self.seams.storage;
        let name = &self.config.cluster.name;
        let libraries = if self.is_on_hold {
            library_file::FILE.peek(storage, name)?
        } else {
            library_file::read(storage, name)?
        };
        cluster_state.registry().restore(&libraries);
        let users = if self.is_on_hold {
            user_file::FILE.peek(storage, name)?
        } else {
            user_file::read(storage, name)?
        };
        cluster_state.registry().users().restore(&users);
        let floors = if self.is_on_hold {
            flush_file::FILE.peek(storage, name)?
        } else {
            flush_file::read(storage, name)?
        };
        cluster_state.flush_log().restore(&floors);
        if self.stored_ring().has_held_keys {
            cluster_state.note_held_keys();
        }
        Ok(cluster_state)
    }

    /// Returns the contents of the roster's file; `None` for a temporary folder, which needs none.
    fn stored_roster(&self) -> Result<Option<StoredRoster>, Error> {
        let storage = &*self.seams.storage;
        if storage.is_temporary() {
            return Ok(None);
        }
        let stored = roster_file::read(storage, &self.config.cluster.name, self.file.node)?;
        // Such a node is free to join the cluster of its seeds, and must not bring a history there.
        let is_free =
            self.cluster_id().is_none() && !self.has_data() && stored.is_only_of(self.file.node);
        Ok(Some(if is_free { StoredRoster::default() } else { stored }))
    }

    pub(crate) fn users_digest(&self) -> UsersDigest {
        UsersDigest::new(&self.secret.users_key(&self.config.cluster.name))
    }

    fn store(&self) -> Store {
        let seed = self.secret.digest_seed(&self.config.cluster.name);
        let policy = store_policy(self.config.memory.policy);
        let store = Store::new(StoreOptions {
            shards: STORE_SHARDS_MAX,
            limit: self.config.memory.limit,
            policy,
            digest_seed: seed,
            hash_seed: seed.rotate_left(32),
            slot_of: chickadee_base::ring::slot_of,
        })
        .protecting(
            exact_prefixes(&self.config.memory.protect).into_iter().map(String::into_bytes),
        );
        // Start above every timestamp of earlier runs, even if the wall clock was set back since.
        for index in 0..store.shards() {
            *store.lock_shard(index).clock_mut() = Hlc::starting_above(self.file.clock_high);
        }
        store
    }
}

/// Returns the owner of the node file, unless the file is of a cluster with another name. Fails if
/// only the members in the file would lead this node to a cluster, and they know another name.
fn checked_owner(config: &Config, storage: &dyn Storage) -> Result<Option<Owner>, NodeFileError> {
    let Some((file, Some(owner))) = NodeFile::read_with_owner(storage)? else { return Ok(None) };
    if file.facts.is_none_or(|facts| facts.name != config.cluster.name) {
        return Ok(None);
    }
    if owner.name != config.node.name && config.cluster.join.is_empty() && !file.members.is_empty()
    {
        let path = storage.describe(node_file::NAME);
        return Err(NodeFileError::OtherName { path, name: owner.name });
    }
    Ok(Some(owner))
}

fn key_file(config: &Config, seams: &Seams, secret: &Secret) -> KeyFile {
    KeyFile::new(secret, &config.cluster.name, seams.rng.clone())
}

/// Reads the cluster secret.
pub(crate) fn secret(config: &Config) -> Result<Secret, Error> {
    match &config.security.secret_file {
        Some(path) => Ok(read_secret(path, &config.cluster.name)?),
        None => Ok(Secret::development()),
    }
}

/// Reads the users, and the certificate for clients that replaces the one `in_use`.
pub(crate) fn admission(
    config: &Config,
    clock: &SharedClock,
    in_use: Option<&ClientTls>,
) -> Result<Admission, Error> {
    Ok(Admission { users: Users::read(&config.client)?, tls: client_tls(config, clock, in_use)? })
}

fn encode_member(request: MemberRequest) -> Bytes {
    Request::Member(request).encode()
}

fn decode_member(bytes: &[u8]) -> Option<MemberAnswer> {
    match Response::decode(bytes)? {
        Response::Member(answer) => Some(answer),
        _ => None,
    }
}
