//! The startup sequence.
//!
//! Storage and secret are opened first, then every port is bound, so that a node that cannot work
//! fails before another node learns of it. Next, admin HTTP starts (it reports the node as alive,
//! but not ready), followed by gossip and the peer transport. Clients are served once the node is
//! part of a cluster that has an active member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::rng::Randomness;
use chickadee_base::types::{ByteSize, Generation, Instant, NodeId, Phase};
use chickadee_cluster::{self as cluster, MemberPort, PeerService};
use chickadee_peer::membership::service::{Datagrams, Members, MembersParts, Resolve};
use chickadee_peer::quic::{Transport, TransportOptions};
use chickadee_peer::vitals::Vitals;
use chickadee_peer::wire::hello::Protocols;
use chickadee_peer::{Directory, Peers};
use chickadee_system::config::Config;
use chickadee_system::metrics::Metrics;
use chickadee_system::metrics::striped::StripedMetrics;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::SystemClock;
use chickadee_system::runtime::net::Net;
use chickadee_system::runtime::platform::resident_memory;
use chickadee_system::runtime::tasks::{BoxFuture, Executor, Latch, TaskGroup};

use super::bootstrap::Bootstrap;
use super::descriptors::Descriptors;
use super::host_address::{AddressWatch, HostAddresses};
use super::member_tables::follow_members;
use super::ports::{ListenerTasks, Ports};
use super::shards::{Executors, Threads, shards_of};
use super::shutdown_state::ShutdownState;
use crate::api::calls::{LibraryCalls, ShardHandle};
use crate::api::loader::Loaders;
use crate::backend::NodeBackend;
use crate::health::minority::MinorityGuard;
use crate::health::overview::OverviewState;
use crate::health::vitals::{ShardWatch, attach_threads};
use crate::persist::writers::disk::Disk;
use crate::persist::writers::snapshots::Snapshots;
use crate::persist::{Storage, StorageGuard};
use crate::reload::Reloader;
use crate::reload::peer_guard::peer_guard;
use crate::reload::renewal::CertificateWatch;
use crate::reload::secret_watch::{SecretFile, SecretWatch};
use crate::{Error, Node, NodeState, Seams};
use chickadee_server::{ClientSocket, ListenerKind, Server};

/// How often the node file is checked for changes to write.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The facts of a node's current start.
pub(crate) struct StartupInfo {
    pub(crate) time: Instant,
    pub(crate) generation: Generation,
    /// Whether the node had never joined a cluster.
    pub(crate) is_new: bool,
    /// The resident memory of the process, before it held any entries.
    pub(crate) resident_memory: ByteSize,
}

/// Starts a node on its own threads, with its files in `storage`.
pub(crate) async fn on_threads(config: Config, storage: Arc<dyn Storage>) -> Result<Node, Error> {
    let guard = StorageGuard(Arc::clone(&storage));
    let threads = Threads::own(shards_of(&config.node))?;
    let executors = threads.executors();
    let descriptors = Descriptors::claim(executors.shards.len());
    let inner = executors
        .control
        .clone()
        .run("start", async move {
            let seams = Seams {
                net: Net::Os,
                clock: Arc::new(SystemClock::new()),
                rng: Randomness::from_system(),
                storage,
                protocols: Protocols::OWN,
            };
            start(config, seams, executors, descriptors).await
        })
        .await
        .ok_or(Error::Stopped)??;
    Ok(Node { inner, threads, _storage: Some(guard) })
}

/// Starts a node on the caller's runtime.
pub(crate) async fn on_caller(config: Config, seams: Seams) -> Result<Node, Error> {
    let threads = Threads::Caller;
    let inner = start(config, seams, threads.executors(), Descriptors::UNLIMITED).await?;
    Ok(Node { inner, threads, _storage: None })
}

/// Erases the type of the future. The code of an `async fn` is generated in each crate that awaits
/// it, with that crate's optimization, and this one includes the node's tasks.
#[inline(never)]
fn start(
    config: Config,
    seams: Seams,
    executors: Executors,
    descriptors: Descriptors,
) -> BoxFuture<'static, Result<Arc<NodeState>, Error>> {
    Box::pin(start_parts(config, seams, executors, descriptors))
}

#[expect(clippy::too_many_lines, reason = "the steps of the start, in their order")]
async fn start_parts(
    config: Config,
    seams: Seams,
    Executors { control, gossip, admin, files, votes, scripts, spare_scripts, shards, port }: Executors,
    mut descriptors: Descriptors,
) -> Result<Arc<NodeState>, Error> {
    let certificate_watch = CertificateWatch::new(&config);
    let secret_file = SecretFile::new(&config);
    let mut bootstrap = Bootstrap::load(config, seams)?;
    let secret_watch = SecretWatch::new(&bootstrap.secret, secret_file);
    let (mut metrics, readings) = Metrics::new();
    let striped_metrics = StripedMetrics::install(&mut metrics);
    let (files, node_file) = bootstrap.files(files, &metrics);
    let vote_files = files.on_thread(votes);
    let disk =
        Disk::open(files.clone(), &*bootstrap.seams.storage, bootstrap.has_data(), &metrics)?;
    let tasks = TaskGroup::new();
    let ports = Ports::bind(&bootstrap.config, bootstrap.seams.net, &gossip).await?;
    let directory = Arc::new(LateDirectory::default());
    let vitals = Vitals::new(Arc::clone(&bootstrap.seams.clock), &shards);
    attach_threads(&vitals.quarantine, shards.iter().chain([&control]), true);
    attach_threads(&vitals.quarantine, [&scripts, &spare_scripts], false);
    let lane_sockets = descriptors.take_lane_sockets(&bootstrap.config.client, shards.len());
    let options = bootstrap.transport(&directory, &vitals, &metrics, &tasks, lane_sockets);
    let transport = bind_peers(&port, options).await?;
    let host = HostAddresses::find(&bootstrap.config, bootstrap.seams.net, &bootstrap.file).await?;
    let addresses = ports.addresses(&bootstrap.config, transport.local_addr(), &host)?;
    let options = bootstrap.members(&addresses, node_file.clone(), files.clone());
    let (members, service) = Members::prepare(options);
    directory.set(members.clone());

    let cluster_state =
        bootstrap.cluster_state(&metrics, members.table(), scripts, spare_scripts)?;
    cluster_state.set_minority_policy(bootstrap.config.cluster.minority);
    let joined: Arc<dyn MemberPort> = Arc::new(members.clone());
    let control_peers = transport.peers(0)?;
    let handles = serve_peers(&shards, &transport, &cluster_state, &joined, &tasks).await?;
    let parts = members_parts(
        &bootstrap.seams,
        ports.gossip.behind(transport.gate()),
        &control_peers,
        &vitals,
        &cluster_state,
        &metrics,
        &tasks,
    );
    let users_digest = bootstrap.users_digest();
    let has_public_secret = bootstrap.secret.is_public();
    let Bootstrap { config, seams: Seams { clock, rng, net, .. }, file, admission, .. } = bootstrap;
    let options = descriptors.fit(&config.client);
    let server =
        Server::new(options, admission, Arc::clone(&clock), rng.clone(), metrics.server.clone());
    if has_public_secret {
        let guard = peer_guard(&transport, members.clone());
        server.guard_restrictions(guard).map_err(Error::Settings)?;
    }
    let minority = Arc::new(MinorityGuard::new(config.cluster.minority));
    let shutdown = ShutdownState::new(parts.stop_begun.clone());
    let snapshots = Arc::new(Snapshots {
        config: config.snapshot,
        me: file.node,
        name: config.node.name.clone(),
        disk,
        node_file: node_file.clone(),
        cluster_state: Arc::clone(&cluster_state),
        members: members.clone(),
        clock: Arc::clone(&clock),
        metrics: metrics.clone(),
        activities: Arc::default(),
        stopping: shutdown.begun.clone(),
        has_loaded_file: false.into(),
    });
    let inner = Arc::new(NodeState {
        me: file.node,
        startup: StartupInfo {
            generation: file.generation,
            is_new: file.facts.is_none(),
            time: clock.now(),
            resident_memory: resident_memory().unwrap_or_default(),
        },
        clock,
        files,
        node_file,
        readings,
        striped_metrics,
        addresses,
        address_watch: AddressWatch::default(),
        members,
        transport,
        shard_watch: Arc::new(ShardWatch::new(vitals, Arc::clone(&cluster_state))),
        control: cluster::ClusterHandle::new(Arc::clone(&cluster_state), control_peers),
        control_thread: control.clone(),
        descriptors,
        calls: LibraryCalls::new(&handles, &minority, &metrics),
        shards: handles.into(),
        activities: Arc::clone(&snapshots.activities),
        snapshots,
        loaders: Arc::new(Loaders::new(metrics.library.clone())),
        rng,
        server,
        users_digest,
        tasks,
        listeners: ListenerTasks::default(),
        net,
        overview: OverviewState::default(),
        room_shortage: None.into(),
        minority,
        shutdown,
        has_joined: false.into(),
        cluster_state,
        metrics,
        reloader: Reloader::new(&config, certificate_watch, secret_watch),
        config,
    });
    inner.begin_warm_start(&control);
    inner.tasks.spawn_on(
        &control,
        "roster file",
        Arc::clone(&inner).maintain_roster_file(vote_files),
    );
    inner.serve_admin(ports.admin, &admin);
    service.start(&gossip, parts);
    inner.watch_address(host, &control);
    run(&inner, &joined, &control, &gossip, ports.entrances);
    Ok(inner)
}

/// Returns the dependencies of the membership service.
#[expect(clippy::too_many_arguments, reason = "one for each dependency")]
fn members_parts(
    seams: &Seams,
    socket: impl Datagrams,
    peers: &Arc<dyn Peers>,
    vitals: &Arc<Vitals>,
    cluster_state: &Arc<cluster::ClusterState>,
    metrics: &Metrics,
    tasks: &TaskGroup,
) -> MembersParts {
    let cluster_state = Arc::clone(cluster_state);
    MembersParts {
        has_held_keys: Box::new(move || cluster_state.may_have_held_keys()),
        clock: Arc::clone(&seams.clock),
        randomness: seams.rng.clone(),
        datagrams: Arc::new(socket),
        peers: Arc::clone(peers),
        vitals: Arc::clone(vitals),
        resolver: Arc::new(NetResolver(seams.net)),
        metrics: metrics.gossip.clone(),
        tasks: tasks.clone(),
        stop_begun: Latch::new(),
    }
}

/// Spawns the background tasks of a running node, and begins to accept clients.
fn run(
    inner: &Arc<NodeState>,
    port: &Arc<dyn MemberPort>,
    control: &Executor,
    gossip: &Executor,
    entrances: Vec<(ClientSocket, ListenerKind)>,
) {
    inner.note_reload(true);
    let server = Arc::clone(&inner.server);
    inner.cluster_state.set_slow_log(Box::new(move |args, took| server.log_proxied(args, took)));
    let (server, channels) =
        (Arc::clone(&inner.server), Arc::clone(inner.cluster_state.channels()));
    inner
        .cluster_state
        .set_client_service(Box::new(move |request| server.answer_peer(request, &channels)));
    let server = Arc::clone(&inner.server);
    inner
        .cluster_state
        .registry()
        .users()
        .set_enforcer(Box::new(move |it| server.set_stored_users(it)));
    let tasks = &inner.tasks;
    let transport = Arc::clone(&inner.transport);
    let shard_watch = Arc::clone(&inner.shard_watch).run(
        inner.me,
        Arc::clone(&inner.clock),
        inner.metrics.clone(),
        tasks.stop_signal(),
    );
    tasks.spawn_on(gossip, "watch shards", shard_watch);
    tasks.spawn_on(gossip, "peer port", async move { transport.run().await });
    tasks.spawn_on(control, "await join", await_join(Arc::clone(inner)));
    tasks.spawn_on(control, "follow members", follow_members(Arc::clone(inner)));
    tasks.spawn_on(control, "room wait", Arc::clone(inner).run_room_wait());
    let set_aside = Arc::clone(&inner.snapshots).serve_set_aside(tasks.stop_signal());
    tasks.spawn_on(control, "set aside", set_aside);
    tasks.spawn_on(control, "node file", maintain_node_file(Arc::clone(inner)));
    tasks.spawn_on(control, "overrides", Arc::clone(inner).follow_overrides());
    tasks.spawn_on(control, "library file", Arc::clone(inner).maintain_library_file());
    tasks.spawn_on(control, "user file", Arc::clone(inner).maintain_user_file());
    tasks.spawn_on(control, "flush file", Arc::clone(inner).maintain_flush_file());
    tasks.spawn_on(control, "provisional file", Arc::clone(inner).report_provisional_file());
    inner.snapshots.begin(tasks, control);
    inner.watch_disk(control);
    inner.watch_certificate(control);
    inner.begin_renewals(control);
    inner.begin_secret_watch(control);
    tasks.spawn_on(control, "export times", Arc::clone(inner).maintain_export_times());
    inner.control.spawn_workers(tasks, port);
    if let Some(shard) = inner.shards.first() {
        // Delivering events to many clients must not delay the control thread.
        let heard = shard.cluster.clone().run_event_reader(tasks.stop_signal());
        tasks.spawn_on(&shard.executor, "hear events", heard);
        let exchange = shard.cluster.clone().run_registry_exchange(tasks.stop_signal());
        tasks.spawn_on(&shard.executor, "registry", exchange);
        let exchange = shard.cluster.user_exchange().run_user_exchange(tasks.stop_signal());
        tasks.spawn_on(&shard.executor, "stored users", exchange);
        let announcer = shard.cluster.clone().run_announcer(tasks.stop_signal());
        tasks.spawn_on(&shard.executor, "announce subscriptions", announcer);
        let watch = shard.cluster.clone().run_loss_watch(tasks.stop_signal());
        tasks.spawn_on(&shard.executor, "watch for lost messages", watch);
        tasks.spawn_on(&shard.executor, "watch isolation", Arc::clone(inner).watch_isolation());
        tasks.spawn_on(control, "pause new members", Arc::clone(inner).pause_new_members());
    }
    accept_clients(inner, entrances);
    inner.log_started();
}

/// Keeps the node file, which holds this node's state across restarts, up to date: an upper bound
/// of the hybrid clock values that the node has issued, the cluster facts, the cluster level and
/// the known members.
async fn maintain_node_file(inner: Arc<NodeState>) {
    let mut stop = inner.tasks.stop_signal();
    loop {
        let noted = async {
            inner.update_node_file().await;
            tokio::time::sleep(beat::pause(CHECK_INTERVAL)).await;
        };
        tokio::select! {
            biased;
            () = stop.stopped() => return,
            () = noted => {}
        }
    }
}

/// Binds the peer port on the thread that will read it.
async fn bind_peers(port: &Executor, options: TransportOptions) -> Result<Arc<Transport>, Error> {
    let bound = match port {
        Executor::Caller => Transport::bind(options),
        there @ Executor::Thread(_) => {
            let bound = there.run("peer port", async move { Transport::bind(options) });
            bound.await.ok_or(Error::Stopped)?
        }
    };
    Ok(Arc::new(bound?))
}

/// Gives each shard thread its own handle to the peers and a share of the incoming peer
/// connections.
async fn serve_peers(
    shards: &[Executor],
    transport: &Arc<Transport>,
    cluster_state: &Arc<cluster::ClusterState>,
    port: &Arc<dyn MemberPort>,
    tasks: &TaskGroup,
) -> Result<Vec<ShardHandle>, Error> {
    let mut handles = Vec::with_capacity(shards.len());
    for (number, executor) in shards.iter().enumerate() {
        let transport = Arc::clone(transport);
        let cluster_state = Arc::clone(cluster_state);
        let acceptor = transport.acceptor();
        let peers = match executor {
            Executor::Caller => transport.peers(number),
            // Create the handle on the shard thread, because that thread's runtime must own the
            // lanes that are opened through the handle.
            there @ Executor::Thread(_) => there
                .run("shard peers", async move { transport.peers(number + 1) })
                .await
                .ok_or(Error::Stopped)?,
        }?;
        let cluster = cluster::ClusterHandle::new(cluster_state, peers);
        let service = Arc::new(PeerService::new(cluster.clone(), Arc::clone(port)));
        tasks.spawn_on(executor, "peers of a shard", acceptor.run(service));
        handles.push(ShardHandle { executor: executor.clone(), cluster });
    }
    Ok(handles)
}

/// Records the join even if no client asks for it.
async fn await_join(inner: Arc<NodeState>) {
    inner.tasks.stop_signal().until(inner.wait_for_active_member()).await;
}

/// Accepts clients, and assigns them to the shard threads round-robin. The sentinel port hangs up
/// until the node has joined.
fn accept_clients(inner: &Arc<NodeState>, entrances: Vec<(ClientSocket, ListenerKind)>) {
    let backends: Vec<(Executor, Arc<NodeBackend>)> = inner
        .shards
        .iter()
        .map(|shard| {
            let backend = NodeBackend::new(shard.cluster.clone(), Arc::clone(inner));
            (shard.executor.clone(), Arc::new(backend))
        })
        .collect();
    let node = Arc::clone(inner);
    let mut stop = inner.tasks.stop_signal();
    inner.tasks.spawn("close old clients", async move {
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = node.cluster_state.has_stood_still() => {}
            }
            node.server.close_after_stall();
        }
    });
    let stop = inner.tasks.stop_signal();
    inner.tasks.spawn("watch logins", Arc::clone(&inner.server).watch_logins(stop));
    if inner.config.sentinel.is_set() {
        inner.server.expect_sentinel_clients();
    }
    if let Some((executor, backend)) = backends.first() {
        let stop = inner.tasks.stop_signal();
        let events = Arc::clone(&inner.server).run_sentinel(Arc::clone(backend), stop);
        inner.tasks.spawn_on(executor, "sentinel events", events);
    }
    for (listener, entrance) in entrances {
        let (inner, tasks) = (Arc::clone(inner), inner.tasks.clone());
        let mut turns = backends.clone().into_iter().cycle();
        let listeners = match entrance.port {
            cluster::Port::Client => inner.listeners.client.clone(),
            cluster::Port::Cluster => inner.listeners.cluster.clone(),
        };
        listeners.clone().spawn("accept clients", async move {
            let server = Arc::clone(&inner.server);
            let mut stop = listeners.stop_signal();
            if entrance.sentinel {
                let served = async {
                    stop.until(inner.wait_for_active_member()).await;
                };
                server.refuse_until(|| listener.accept(), entrance, served).await;
            }
            let cluster_state = Arc::clone(&inner.cluster_state);
            let wake = move |now| cluster_state.wake(now);
            let give = move |accepted| {
                if let Some((executor, backend)) = turns.next() {
                    let server = Arc::clone(&inner.server);
                    tasks.spawn_on(&executor, "client", server.serve(backend, accepted));
                }
            };
            server.listen(listener, entrance, stop, wake, give).await;
        });
    }
}

impl NodeState {
    fn log_started(&self) {
        log::info!(
            node = %self.config.node.name,
            id = %self.me,
            client = %self.addresses.client,
            socket = self.config.client.unix_socket.as_ref().and_then(|path| path.to_str()),
            cluster = %self.addresses.cluster,
            gossip = %self.addresses.gossip,
            peer = %self.addresses.peer,
            admin = %self.addresses.admin.map_or_else(|| "off".to_owned(), |it| it.to_string()),
            version = %chickadee_server::CHICKADEE_VERSION,
            "node started"
        );
    }

    /// Returns whether the node has ever known an active member, itself or another.
    #[inline]
    pub(crate) fn has_joined(&self) -> bool {
        self.has_joined.load(Ordering::Relaxed) || self.record_join()
    }

    #[cold]
    fn record_join(&self) -> bool {
        let table = &self.cluster_state.view().table;
        let has_joined =
            table.formed && table.members.iter().any(|it| it.identity.phase == Phase::Active);
        self.has_joined.fetch_or(has_joined, Ordering::Relaxed);
        has_joined
    }

    async fn wait_for_active_member(&self) {
        let mut views = self.cluster_state.view_changes();
        while !self.has_joined() && views.changed().await.is_ok() {}
    }
}

/// The transport's directory of members. It is set later, because the membership service is created
/// after the transport.
#[derive(Default)]
struct LateDirectory(std::sync::OnceLock<Members>);

impl LateDirectory {
    fn set(&self, members: Members) {
        // This is called exactly once.
        let _set_before = self.0.set(members);
    }
}

impl Directory for LateDirectory {
    fn locate(&self, node: NodeId) -> Option<SocketAddr> {
        self.0.get()?.locate(node)
    }

    fn level(&self) -> u16 {
        self.0.get().map_or(0, Directory::level)
    }

    fn peer_count(&self) -> usize {
        self.0.get().map_or(0, Directory::peer_count)
    }

    fn relays(&self, node: NodeId) -> Vec<NodeId> {
        self.0.get().map(|members| members.relays(node)).unwrap_or_default()
    }
}

/// A resolver of seed names that uses the node's network.
struct NetResolver(Net);

impl Resolve for NetResolver {
    fn resolve(&self, host_port: String) -> BoxFuture<'static, std::io::Result<Vec<SocketAddr>>> {
        let net = self.0;
        Box::pin(async move { net.resolve(&host_port).await })
    }
}
