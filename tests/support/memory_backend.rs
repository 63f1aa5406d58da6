//! A node's client front end over an in-memory map, on its own ports, for protocol tests.
//!
//! A key that starts with `late:<millis>:` simulates a key on another node: its command runs, and
//! replies, only after that many milliseconds. A command on the key `stop` makes the node detect a
//! stall.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use chickadee::config::{ClientConfig, Config, MemoryPolicy};
use chickadee::types::Notices;
use chickadee::types::{ByteSize, Db, MemberState, NodeName};
use chickadee_base::resp::errors;
use chickadee_base::resp::{Encoder, Proto};
use chickadee_base::rng::Randomness;
use chickadee_base::types::{Instant, NodeId, Slot, Version};
use chickadee_cluster::{
    Bundles, LaterReply, OperationContext, OperationReply, PendingWrite, RemoteClients, ReplyPlace,
    ReplySink, SaveMode, UserExchange,
};
use chickadee_command::CommandError;
use chickadee_command::key::scan::{Scan, keys_reply};
use chickadee_command::table::parse;
use chickadee_command::{
    ChannelCommand, KeyspaceCommand, MemoryKeyspace, OwnedEntries, Runs, WatchedState, execute,
    glob,
};
use chickadee_pubsub::Channels;
use chickadee_server::backend::SnapshotFacts;
use chickadee_server::{
    Admission, Availability, Backend, CommandCall, DatabaseFacts, ListenerKind, Passwords, Port,
    Queued, SentinelNode, SentinelView, Server, ServerFacts, SlotRange, StartResult, Topology,
    TopologyNode, Transaction, Users, WatchedKey,
};
use chickadee_server::{ClientBucket, Masters};
use chickadee_store::{Access, KeyPlace};
use chickadee_system::config::tunables;
use chickadee_system::metrics::Metrics;
use chickadee_system::runtime::clock::{SharedClock, SystemClock};
use chickadee_system::runtime::net::Net;
use chickadee_system::runtime::tasks::{BoxFuture, TaskGroup};

/// A backend that holds all keys in one map.
#[derive(Clone)]
pub(crate) struct Memory {
    clock: SharedClock,
    max_value_size: usize,
    entries: Arc<Mutex<OwnedEntries>>,
    topology: Arc<Topology>,
    stops: Arc<AtomicU64>,
    channels: Arc<Channels>,
}

impl Memory {
    fn run(
        &self,
        spec: &chickadee_command::CommandSpec,
        args: &[&[u8]],
        db: Db,
        proto: Proto,
        out: &mut Vec<u8>,
    ) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let mut database = MemoryKeyspace {
            db,
            now: self.clock.wall(),
            max_value_size: self.max_value_size,
            seed: 0,
            entries: &mut entries,
        };
        execute(spec, args, &mut database, &mut Encoder::new(out, proto));
    }

    /// Returns the live keys of a database.
    fn keys(&self, db: Db) -> Vec<Vec<u8>> {
        let now = self.clock.wall();
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let live = entries.iter().filter(|(_, entry)| entry.expires_at.is_none_or(|at| at > now));
        live.filter(|((of, _), _)| *of == db).map(|((_, name), _)| name.clone()).collect()
    }

    /// Returns the type name of a key's value.
    fn kind(&self, db: Db, name: &[u8]) -> &'static str {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let held = entries.get(&(db, name.to_vec()));
        held.map_or("none", |held| held.view().value.kind())
    }

    fn run_over_keyspace(&self, call: &CommandCall<'_>, reply: &mut Encoder<'_>) {
        let keys = self.keys(call.db);
        match KeyspaceCommand::parse(call.spec, call.args) {
            Err(error) => error.encode(reply),
            Ok(KeyspaceCommand::Scan(scan)) => {
                let from = usize::try_from(scan.cursor).unwrap();
                let to = from.saturating_add(usize::try_from(scan.count).unwrap());
                let page = keys.get(from..to.min(keys.len())).unwrap_or_default();
                let found: Vec<&Vec<u8>> =
                    page.iter().filter(|key| scan.takes(key, self.kind(call.db, key))).collect();
                Scan::reply(if to < keys.len() { to as u64 } else { 0 }, &found, reply);
            }
            Ok(KeyspaceCommand::Keys(pattern)) => {
                let found: Vec<&Vec<u8>> =
                    keys.iter().filter(|key| glob::matches(pattern, key)).collect();
                keys_reply(&found, reply);
            }
            Ok(KeyspaceCommand::DbSize) => reply.count(keys.len()),
            Ok(KeyspaceCommand::RandomKey) => {
                reply.optional(keys.first().map(Vec::as_slice));
            }
            Ok(KeyspaceCommand::Flush { all }) => {
                let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
                entries.retain(|(db, _), _| !all && *db != call.db);
                reply.ok();
            }
        }
    }
}

/// Returns the simulated delay of commands on `key`.
fn delay_of(key: &[u8]) -> Option<Duration> {
    let rest = str::from_utf8(key.strip_prefix(b"late:")?).ok()?;
    rest.split(':').next()?.parse().ok().map(Duration::from_millis)
}

impl Memory {
    fn start_command(&self, call: &CommandCall<'_>, out: &mut Vec<u8>) -> StartResult {
        if call.spec.runs == Runs::Nodes {
            let mut reply = Encoder::new(out, call.proto);
            match ChannelCommand::parse(call.spec, call.args) {
                Ok(command) => self.channels.answer(&command).write(&command, &mut reply),
                Err(error) => error.encode(&mut reply),
            }
            return StartResult::Done;
        }
        if call.spec.runs == Runs::Keyspace {
            self.run_over_keyspace(call, &mut Encoder::new(out, call.proto));
            return StartResult::Done;
        }
        let key = parse::first_key(call.spec, call.args);
        if key == Some(b"stop") {
            self.stops.fetch_add(1, Ordering::Relaxed);
        }
        let late = key.and_then(delay_of);
        let Some(late) = late else {
            self.run(call.spec, call.args, call.db, call.proto, out);
            return StartResult::Done;
        };
        let memory = self.clone();
        let spec = call.spec;
        let db = call.db;
        let proto = call.proto;
        let args: Vec<Vec<u8>> = call.args.iter().map(|arg| arg.to_vec()).collect();
        StartResult::Waiting(Box::pin(async move {
            tokio::time::sleep(late).await;
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            let mut out = Vec::new();
            memory.run(spec, &args, db, proto, &mut out);
            Bytes::from(out)
        }))
    }
}

impl Backend for Memory {
    fn start<R: LaterReply>(
        &self,
        call: &CommandCall<'_>,
        _context: &OperationContext,
        reply: ReplyPlace<'_>,
    ) -> StartResult<R> {
        R::of_command(self.start_command(call, reply.out))
    }

    /// Notices only keys that appear or disappear, because this backend has no versions.
    fn watch(
        &self,
        _port: Port,
        db: Db,
        _proto: Proto,
        names: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Vec<WatchedKey>, Bytes>> {
        let live = self.keys(db);
        let seen = names.into_iter().map(|key| {
            let is_live = live.iter().any(|known| *known == *key);
            WatchedKey { db, seen: WatchedState::new(Version::ZERO, is_live), key }
        });
        let seen = seen.collect();
        Box::pin(async move { Ok(seen) })
    }

    fn transact(
        &self,
        transaction: Transaction,
        _contexts: BTreeMap<usize, OperationContext>,
    ) -> BoxFuture<'static, OperationReply> {
        let Transaction { commands, watched, proto, port, reply_limit: room, .. } = transaction;
        let memory = self.clone();
        Box::pin(async move {
            let mut out = Vec::new();
            let turns = Arc::default();
            let has_changed = |key: &WatchedKey| {
                let is_live = memory.keys(key.db).iter().any(|known| *known == *key.key);
                is_live != key.seen.is_live
            };
            if watched.iter().any(has_changed) {
                Encoder::new(&mut out, proto).null_array();
                return Bytes::from(out).into();
            }
            Encoder::new(&mut out, proto).array(commands.len());
            for command in commands {
                let (spec, db, args) = match command {
                    Queued::Done(reply) => {
                        out.extend_from_slice(&reply);
                        continue;
                    }
                    Queued::Command { spec, db, args } => (spec, db, args),
                };
                let started = {
                    let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
                    let now = memory.clock.wall();
                    let alone = CommandCall::standalone(spec, &args, &turns, now);
                    let call = CommandCall { db, proto, port, reply_limit: room, ..alone };
                    memory.start_command(&call, &mut out)
                };
                if let StartResult::Waiting(reply) = started {
                    out.extend_from_slice(&reply.await);
                }
            }
            Bytes::from(out).into()
        })
    }

    fn stall_count(&self, _now: Instant) -> u64 {
        self.stops.load(Ordering::Relaxed)
    }

    fn prefetch(
        &self,
        _db: Db,
        _access: Access,
        _keys: &[Option<&[u8]>],
        _places: &mut Vec<Option<KeyPlace>>,
    ) {
    }

    fn channels(&self) -> &Arc<Channels> {
        &self.channels
    }

    fn slot_of(&self, key: &[u8]) -> Slot {
        let hash = |sum: u32, byte: &u8| (sum * 31 + u32::from(*byte)) % 16_384;
        Slot::from_hash(u16::try_from(key.iter().fold(0, hash)).unwrap())
    }

    fn sentinel_view(&self) -> SentinelView {
        SentinelView {
            service: "chickadee".to_owned(),
            me: SentinelNode { id: NodeId(1), client: Some(address(6379)), ports: None },
            availability: Availability::Ready,
            others: Vec::new(),
        }
    }

    fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology)
    }

    fn facts(&self) -> ServerFacts {
        let count = |db: Db| DatabaseFacts { db, keys: self.keys(db).len() as u64, expires: 0 };
        ServerFacts {
            node: NodeId(1),
            name: node_name("one"),
            run_id: "0".repeat(40),
            uptime: Duration::from_secs(1),
            client: address(1),
            cluster: address(2),
            ready: true,
            memory_used: ByteSize(0),
            memory_entries: ByteSize(0),
            memory_resident: Some(ByteSize(1 << 20)),
            memory_startup: ByteSize(0),
            memory_peak: ByteSize(0),
            scripts: (0, 0),
            memory_limit: ByteSize(1 << 30),
            memory_policy: MemoryPolicy::Evict,
            databases: Db::all().map(count).filter(|facts| facts.keys > 0).collect(),
            cluster_databases: Db::all().map(count).filter(|facts| facts.keys > 0).collect(),
            cpu: Some((Duration::from_secs(1), Duration::from_secs(1))),
            commands_per_second: 0,
            hits: 0,
            misses: 0,
            expired: 0,
            evicted: 0,
        }
    }

    fn poll_bundles(
        &self,
        _bundles: &Bundles,
        _context: &mut Context<'_>,
        _sink: ReplySink<'_>,
    ) -> Poll<()> {
        Poll::Ready(())
    }

    fn unknown_outcome(&self, _awaited: &PendingWrite, _proto: Proto) -> Option<Bytes> {
        None
    }

    fn is_busy(&self) -> bool {
        false
    }

    fn wait_for_memory(&self, _args: &[&[u8]]) -> Option<BoxFuture<'static, ()>> {
        None
    }

    fn await_publishers(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    fn await_key_events(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    fn user_exchange(&self) -> Option<UserExchange> {
        None
    }

    fn remote_clients(&self) -> Option<RemoteClients> {
        None
    }

    fn has_joined(&self) -> bool {
        true
    }

    fn is_refusing(&self) -> bool {
        false
    }

    fn zone(&self) -> Option<&str> {
        None
    }

    fn database(&self, number: i64) -> Result<Db, CommandError> {
        u8::try_from(number).ok().and_then(Db::new).ok_or(CommandError::NO_SUCH_DATABASE)
    }

    fn level(&self) -> u16 {
        u16::MAX
    }

    fn acked_replicas(&self) -> usize {
        0
    }

    fn set_parameters(
        &self,
        _port: Port,
        values: &BTreeMap<&'static str, String>,
    ) -> Result<BoxFuture<'static, ()>, String> {
        if let Some(name) = values.keys().find(|name| **name != tunables::NOTICES) {
            return Err(errors::config_set_failed(name, "it cannot be changed here"));
        }
        let invalid = || errors::config_set_failed(tunables::NOTICES, tunables::INVALID_NOTICES);
        if let Some(text) = values.get(tunables::NOTICES) {
            self.channels().set_notices(Notices::parse(text).ok_or_else(invalid)?);
        }
        Ok(Box::pin(async {}))
    }

    fn script_time_limit(&self) -> Duration {
        Duration::ZERO
    }

    fn save_snapshots(
        &self,
        _port: Port,
        _mode: SaveMode,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async { Err("ERR this server has no snapshots".to_owned()) })
    }

    fn snapshots(&self) -> SnapshotFacts {
        SnapshotFacts::default()
    }

    fn check_topology(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    fn redirect(&self, _slot: Slot, _tls: bool) -> Option<Arc<str>> {
        None
    }

    fn sentinel_masters(&self) -> Masters {
        Masters::unassigned(self.sentinel_view())
    }

    fn confirm_masters(&self, _buckets: Vec<ClientBucket>) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn node_id(&self) -> NodeId {
        self.topology().me
    }
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

fn node_name(name: &str) -> NodeName {
    name.parse().unwrap()
}

/// Returns a topology of three nodes. The last is dead and has an IPv6 address. The first is
/// primary of the first half of the slots.
fn topology() -> Topology {
    let ip = |id| if id == 3 { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() };
    let node = |id: u16, name, state| TopologyNode {
        id: NodeId(u128::from(id)),
        name: node_name(name),
        cluster: SocketAddr::new(ip(id), 7000 + id),
        cluster_tls: None,
        gossip: address(8000 + id),
        state,
        is_serving: state == MemberState::Alive,
    };
    let range = |first, last, nodes: &[usize]| SlotRange {
        first: Slot::new(first).unwrap(),
        last: Slot::new(last).unwrap(),
        nodes: nodes.to_vec(),
    };
    Topology {
        me: NodeId(1),
        nodes: vec![
            node(1, "one", MemberState::Alive),
            node(2, "two", MemberState::Alive),
            node(3, "three", MemberState::Dead),
        ],
        ranges: vec![
            range(0, 99, &[0, 1]),
            range(100, 8191, &[0, 2]),
            range(8192, 12_287, &[2, 1]),
            range(12_288, 16_383, &[1, 0]),
        ],
        ready: true,
        placement_id: 0xabcd,
    }
}

/// Returns the default client settings of a test node.
pub(crate) fn settings() -> ClientConfig {
    let mut config = Config::on_loopback(node_name("one"), "unused").client;
    config.listen = Vec::new();
    config.cluster_listen = Vec::new();
    config.op_timeout = Duration::from_secs(2);
    config.max_clients = 100;
    config.idle_timeout = Duration::ZERO;
    config.tcp_keepalive = Duration::ZERO;
    config.output_buffer_limit = ByteSize(64 << 20);
    config.buffers_limit = ByteSize(1 << 30);
    config.max_value_size = ByteSize(512 << 20);
    config.ordered_writes = false;
    config.moving_address = false;
    config
}

/// Returns the default settings with one change.
pub(crate) fn settings_with(change: impl FnOnce(&mut ClientConfig)) -> ClientConfig {
    let mut config = settings();
    change(&mut config);
    config
}

/// A front end that runs on the current runtime.
pub(crate) struct FrontEnd {
    server: Arc<Server>,
    client: SocketAddr,
    cluster: SocketAddr,
    tasks: TaskGroup,
}

impl FrontEnd {
    /// Listens on two free ports.
    pub(crate) fn start(settings: ClientConfig, password: Option<&str>) -> Self {
        let clock: SharedClock = Arc::new(SystemClock::new());
        let memory = Arc::new(Memory {
            clock: Arc::clone(&clock),
            max_value_size: usize::try_from(settings.max_value_size.0).unwrap(),
            entries: Arc::default(),
            topology: Arc::new(topology()),
            stops: Arc::default(),
            channels: Arc::default(),
        });
        let passwords = password.map(|text| Passwords::from_lines(text).unwrap());
        let rng = Randomness::from_system();
        let users = match &settings.acl_file {
            Some(_) => Users::read(&settings).unwrap(),
            None => Users::with_passwords(passwords),
        };
        let admission = Admission { users, tls: None };
        let server = Server::new(settings, admission, clock, rng, Metrics::unregistered().server);
        let tasks = TaskGroup::new();
        let listen = |port| {
            let listener = Net::Os.bind_tcp(address(0)).unwrap();
            let bound = listener.local_addr().unwrap();
            let serving = Arc::clone(&server);
            let memory = Arc::clone(&memory);
            let group = tasks.clone();
            let stops = Arc::clone(&memory.stops);
            let wake = move |_| stops.load(Ordering::Relaxed);
            let give = move |accepted| {
                let serve = Arc::clone(&serving).serve(Arc::clone(&memory), accepted);
                group.spawn("connection", serve);
            };
            let entrance = ListenerKind::plain(port);
            let stop = tasks.stop_signal();
            let accept = Arc::clone(&server).listen(listener, entrance, stop, wake, give);
            tasks.spawn("listener", accept);
            bound
        };
        let client = listen(Port::Client);
        let cluster = listen(Port::Cluster);
        Self { server, client, cluster, tasks }
    }

    /// Returns the address of the given port.
    pub(crate) fn address(&self, port: Port) -> SocketAddr {
        match port {
            Port::Client => self.client,
            Port::Cluster => self.cluster,
        }
    }

    /// Closes all connections and waits for their tasks.
    pub(crate) async fn stop(self) {
        self.tasks.stop();
        self.server.clients().close_all();
        self.tasks.stop_and_join(Duration::from_secs(5)).await;
    }
}
