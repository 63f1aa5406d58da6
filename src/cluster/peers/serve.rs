//! Dispatches each request of a peer to the module that handles it.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::{Db, Instant, NodeId, Slot, SlotSet};
use chickadee_peer::piggyback::{LaneSession, Piggyback};
use chickadee_peer::wire::bundle;
use chickadee_peer::wire::clients::ClientRequest;
use chickadee_peer::wire::envelope::Envelope;
use chickadee_peer::wire::message::{Request, Response, SlotOperation};
use chickadee_peer::wire::raw::Raw;
use chickadee_peer::{BulkStream, Caller, Serve, ServerAnswer};
use chickadee_store::Access;

use crate::context::MemberPort;
use crate::copies::recovery::repair::{digests, fetch_records};
use crate::events::publisher::commands::serve_channels;
use crate::execution::executor::bundle::LaneBundles;
use crate::execution::executor::pending_answer::PendingAnswer;
use crate::execution::executor::piggyback::Turn;
use crate::execution::executor::proxied::OperationAnswer;
use crate::failover::roles::flush_log::floors_in;
use crate::limits::REFERENCED_VALUE_MIN;
use crate::peers::remote_clients::serve_clients;
use crate::routing::call::operation::ExecutionResult;
use crate::routing::keyspace::explain::explain_local;
use crate::state::{ClusterHandle, ClusterState};

/// The number of calls after which a lane notes their origin again, because a link may forget it.
const CALLS_PER_NOTE: u64 = 256;

/// The usual answer to a batch of writes.
static ALL_APPLIED: LazyLock<Bytes> = LazyLock::new(|| Response::Replicated(Vec::new()).encode());

/// Serves peers on one thread.
pub struct PeerService {
    cluster: ClusterHandle,
    members: Arc<dyn MemberPort>,
}

impl PeerService {
    /// Creates a service that executes requests through `cluster`.
    pub fn new(cluster: ClusterHandle, members: Arc<dyn MemberPort>) -> Self {
        Self { cluster, members }
    }

    /// Executes an operation. `request` is its encoded form.
    fn run(
        &self,
        from: NodeId,
        decoded: Request<'_>,
        request: &[u8],
        timeout: Duration,
    ) -> PendingAnswer {
        self.cluster.state.primary.peer_operations.add(1);
        let Some(envelope) = &Envelope::of(decoded) else {
            return PendingAnswer::Other(respond_now(&Response::Unsupported));
        };
        if request.len() >= REFERENCED_VALUE_MIN
            && let Some(receipt) = &envelope.context.receipt
        {
            self.cluster.state.replication.note_origin(from, receipt.id.call.series);
        }
        if envelope.is_long {
            return PendingAnswer::Other(self.run_long(Bytes::copy_from_slice(request)));
        }
        let (executed, reply) = self.cluster.services.executor.execute_for_peer(envelope);
        PendingAnswer::Other(match executed {
            ExecutionResult::Waiting(awaited) => {
                return PendingAnswer::Operation(OperationAnswer::new(awaited, reply, envelope));
            }
            ExecutionResult::NotPrimary(_)
                if envelope.slot_op.failover && envelope.spec.is_write() =>
            {
                self.run_in_failover(
                    envelope.slot_op.slot,
                    Bytes::copy_from_slice(request),
                    timeout,
                )
            }
            executed => self.cluster.services.executor.respond(executed, reply, envelope),
        })
    }

    /// Runs a script that takes longer than the timeout of a normal call.
    fn run_long(&self, request: Bytes) -> ServerAnswer {
        let cluster = self.cluster.clone();
        ServerAnswer::Later(Box::pin(async move {
            let Some(envelope) = Envelope::decode(&request) else {
                return Response::Unsupported.encode();
            };
            let (executed, reply) = cluster.services.transactor.run_long_script(&envelope).await;
            cluster
                .services
                .executor
                .respond(executed, envelope.response(&reply), &envelope)
                .ready()
                .await
        }))
    }

    /// Attempts a failover of a slot, and answers once it is decided whether this node becomes the
    /// primary.
    fn fail_over(&self, slot: Slot, timeout: Duration) -> ServerAnswer {
        let cluster = self.cluster.clone();
        ServerAnswer::Later(Box::pin(async move {
            cluster.state.roles.failover(slot, timeout).await;
            Response::Present(true).encode()
        }))
    }

    /// Waits until the failover is decided, and executes the operation if this node has become the
    /// primary.
    fn run_in_failover(&self, slot: Slot, request: Bytes, timeout: Duration) -> ServerAnswer {
        let cluster = self.cluster.clone();
        let deadline = cluster.state.context.clock.now() + timeout;
        ServerAnswer::Later(Box::pin(async move {
            cluster.state.roles.failover(slot, timeout).await;
            let Some(envelope) = Envelope::decode(&request) else {
                return Response::Unsupported.encode();
            };
            // The coordinator's call has timed out, and its client has received *outcome unknown*,
            // so the write must not run now.
            if cluster.state.context.clock.now() >= deadline {
                return Response::NotPrimary(None).encode();
            }
            let (executed, reply) = cluster.services.executor.execute_for_peer(&envelope);
            cluster.services.executor.respond(executed, reply, &envelope).ready().await
        }))
    }

    /// Applies a batch of a primary's writes.
    fn replicate(&self, primary: NodeId, batch: &Request<'_>) -> ServerAnswer {
        let replication = &self.cluster.state.replication;
        let Some(items) = replication.items_of(primary, batch) else {
            return respond_now(&Response::Unsupported);
        };
        let response = match replication.apply_batch(primary, &items) {
            Response::Replicated(outcomes) if outcomes.is_empty() => {
                Bytes::from_static(&ALL_APPLIED)
            }
            response => response.encode(),
        };
        let Some(relieved) = self.cluster.services.evictor.evict_after_replication() else {
            return ServerAnswer::Now(response);
        };
        ServerAnswer::Later(Box::pin(async move {
            relieved.await;
            response
        }))
    }

    fn explain(&self, slot: Slot, key: &[u8]) -> ServerAnswer {
        let state = &self.cluster.state;
        respond_now(&Response::Explained(explain_local(
            &state.context.store,
            &state.context.clock,
            slot,
            key,
        )))
    }

    fn digests(&self, slots: &SlotSet) -> ServerAnswer {
        respond_now(&Response::Digests(digests(&self.cluster.state.context.store, slots)))
    }

    fn fetch(&self, peer: NodeId, slot: Slot, hashes: &[u64]) -> ServerAnswer {
        let state = &self.cluster.state;
        ServerAnswer::Now(
            state
                .replication
                .fetch_answer(peer, &fetch_records(&state.context.store, slot, hashes)),
        )
    }

    /// Flushes slots, and answers before the caller times out.
    fn flush(&self, db: Option<Db>, slots: SlotSet, timeout: Duration) -> ServerAnswer {
        let cluster = self.cluster.clone();
        let ack_timeout = timeout / 4 * 3;
        ServerAnswer::Later(Box::pin(async move {
            Response::Flushed(
                cluster.services.keyspace.flush_locally(db, &slots, ack_timeout).await,
            )
            .encode()
        }))
    }
}

fn respond_now(response: &Response<'_>) -> ServerAnswer {
    ServerAnswer::Now(response.encode())
}

impl PeerService {
    /// Executes a request. Calls `before_writes` first if its answer can carry its records.
    #[expect(clippy::too_many_lines, reason = "one arm for each request")]
    fn execute(
        &self,
        from: Caller,
        request: &[u8],
        timeout: Duration,
        before_writes: &mut dyn FnMut(),
    ) -> PendingAnswer {
        let Some(decoded) = Request::decode(request) else {
            return PendingAnswer::Other(respond_now(&Response::Unsupported));
        };
        let ClusterHandle { state, services } = &self.cluster;
        let ClusterState { ownership, observers, .. } = &**state;
        let executor = &services.executor;
        PendingAnswer::Other(match decoded {
            Request::Run(_) | Request::RunLong(_) | Request::Execute { .. } => {
                before_writes();
                return self.run(from.node, decoded, request, timeout);
            }
            Request::RunAll(Raw(bundle)) => {
                executor.run_bundle(bundle, None, &mut LaneBundles::default()).into_answer(executor)
            }
            Request::RunAllOnce(Raw(bundle), receipts) => {
                before_writes();
                state.replication.note_origin(from.node, receipts.call.series);
                let answer =
                    executor.run_bundle(bundle, Some(&receipts), &mut LaneBundles::default());
                return PendingAnswer::Bundle(answer);
            }
            Request::Round(round, reading) => {
                before_writes();
                if request.len() >= REFERENCED_VALUE_MIN {
                    state.replication.note_origin(from.node, round.id.origin);
                }
                executor.programs.observe_reading(&reading);
                state.primary.peer_operations.add(1);
                return PendingAnswer::Round(executor.execute_round(&round));
            }
            Request::Leg(leg) => {
                if leg.receipts.is_some() {
                    before_writes();
                }
                return executor.serve_leg(from.node, &leg, request);
            }
            Request::Reservations(ids) => {
                respond_now(&Response::Reservations(state.key_locks.waves.open_among(ids)))
            }
            Request::LockKeyspace(id, step) => {
                services.transactor.serve_keyspace_step(from.node, id, step)
            }
            Request::QuorumLease(roster) => {
                respond_now(&Response::Present(state.roles.grant_lease(from.node, roster)))
            }
            Request::WaitForLock { id, slot, request } => executor.serve_lock(id, slot, request),
            Request::Forward(request) => services.transactor.serve_forward(from.node, request),
            Request::Withdraw(ticket) => {
                respond_now(&Response::Present(state.key_locks.tickets.remove(ticket).is_some()))
            }
            Request::Collect(ticket) => executor.serve_ticket(ticket),
            Request::Failover(slot) => self.fail_over(slot, timeout),
            Request::Registry { entries, digest } => {
                services.registry_exchange.serve_registry(&entries, digest, timeout)
            }
            Request::Users(request) => self.cluster.user_exchange().serve_users(&request, timeout),
            Request::Turn { topic, ticket, step } => respond_now(&Response::Present(
                services.registry_exchange.serve_turn(topic, ticket, step),
            )),
            Request::Snapshot { ticket } => {
                services.snapshot_requester.serve_snapshot(ticket, timeout)
            }
            Request::CopySizes => {
                respond_now(&Response::CopySizes(services.room_surveyor.own_sizes()))
            }
            Request::Usage(query) => services.usage_collector.serve_usage(query),
            Request::KeepScript { .. }
            | Request::FindScript { .. }
            | Request::FlushScripts
            | Request::RunningFunction { .. }
            | Request::KillScripts => ServerAnswer::Now(services.catalog.serve_scripts(&decoded)),
            Request::Replicate(_)
            | Request::ReplicateCompressed(_)
            | Request::ReplicateAbridged { .. } => self.replicate(from.node, &decoded),
            Request::SlotReport { known, heard, notice, roster } => {
                ownership.handle_notice(from.node, notice, roster);
                respond_now(&ownership.answer_report(from.node, known, heard))
            }
            Request::Handover { slots, paused_at } => {
                services.reconciler.serve_handover(from.node, &slots, paused_at)
            }
            Request::UseCounts { slots, from: hash } => {
                respond_now(&ownership.answer_use_counts(from.node, &slots, hash))
            }
            Request::Nominate(nominees) => {
                respond_now(&services.evictor.judge_nominees(from.node, &nominees))
            }
            Request::ReadLease(asked) => executor.replica_reader.serve_lease(from.node, asked),
            Request::Reads(reads) => {
                state.usage.observe_reported(&reads);
                respond_now(&Response::Present(true))
            }
            Request::Keys(_) | Request::Scan(..) => services.keyspace.serve_keys(request),
            Request::CountKeys(db) => respond_now(&services.keyspace.answer_count(db)),
            Request::RandomKey(db) => ServerAnswer::Now(services.keyspace.answer_random_key(db)),
            Request::DeleteKeys(_) => services.coordinator.serve_delete_keys(request, timeout),
            Request::Flush { db, slots } => self.flush(db, slots, timeout),
            Request::LogFlush { db, slots } => {
                let keyspace = Arc::clone(&services.keyspace);
                ServerAnswer::Later(Box::pin(async move {
                    Response::FlushLogged(keyspace.log_flush(db, &slots, timeout).await).encode()
                }))
            }
            Request::Floors { db, slots } => {
                let floors = floors_in(&state.context.store, &slots, |it| db == Some(it));
                respond_now(&Response::Floors(floors))
            }
            Request::Explain { slot, key: Raw(key) } => self.explain(slot, key),
            Request::Digests { slots } => self.digests(&slots),
            Request::Compare(request) => services.transfer.serve_comparison(request),
            Request::Fetch { slot, hashes } => self.fetch(from.node, slot, &hashes),
            Request::Terms { slots, claims } => {
                services.reconciler.serve_claim(from.node, slots, claims)
            }
            Request::Mapped(slots) => {
                state.roles.note_mapped(&slots);
                respond_now(&Response::Present(true))
            }
            Request::Roster(request) => services.reconciler.serve_roster(from.node, *request),
            Request::Present => respond_now(&Response::Present(true)),
            Request::Publish { kind, channel, message } => {
                services.publisher.serve_message(kind, channel.0, message.0)
            }
            Request::ChannelNames { .. }
            | Request::Listeners { .. }
            | Request::Receivers { .. } => {
                ServerAnswer::Now(serve_channels(&observers.channels, &decoded))
            }
            Request::Summary { known } => {
                respond_now(&services.publisher.serve_summary(from.node, known))
            }
            Request::Subscribed(entries) => respond_now(&state.summaries.add(from.node, &entries)),
            Request::Losses(known) => services.publisher.serve_losses(from.node, known),
            Request::Clients(request) => {
                let answer = serve_clients(observers.clients.get(), &request);
                if matches!(request, ClientRequest::Invalidate { .. }) {
                    state.watch.begin(state.context.clock.now());
                }
                answer
            }
            Request::Events(place, has_trackers) => {
                services.event_reader.serve_events(from.node, place, has_trackers)
            }
            Request::Await(_) | Request::Leave(..) => services.dispatcher.serve_waiting(&decoded),
            Request::Probe { node } => services.reconciler.probe(node),
            Request::Member(request) => {
                let answer = self.members.serve(from, request);
                ServerAnswer::Later(Box::pin(
                    async move { Response::Member(answer.await).encode() },
                ))
            }
        })
    }
}

impl Serve for PeerService {
    fn serve(&self, from: Caller, request: &[u8], timeout: Duration) -> ServerAnswer {
        self.execute(from, request, timeout, &mut || {})
            .into_answer(&self.cluster.services.executor)
    }

    fn prepare(&self, requests: &mut dyn Iterator<Item = &[u8]>) {
        let store = &self.cluster.state.context.store;
        let keys =
            requests.filter_map(|it| SlotOperation::first_key(it).or_else(|| bundle::only_key(it)));
        let spots = keys.map(|(slot, db, key)| store.place_in(slot, db, key).spot());
        store.warm(spots, Access::Write);
    }

    fn open_session(self: Arc<Self>, from: Caller) -> Option<Box<dyn LaneSession>> {
        let turn = Turn::new(&self.cluster.services.executor, from.node);
        let bundles = LaneBundles::default();
        Some(Box::new(PeerSession { service: self, from, turn, bundles, noted: None }))
    }

    fn apply_records(&self, primary: NodeId, records: &[u8]) -> bool {
        // A replica that is short of memory slows its primary, which takes a call.
        if self.cluster.state.context.store.awaits_primaries() {
            return false;
        }
        let replication = &self.cluster.state.replication;
        let items =
            Request::decode(records).as_ref().and_then(|it| replication.items_of(primary, it));
        let is_applied = items.is_some_and(|items| replication.apply_piggyback(primary, &items));
        drop(self.cluster.services.evictor.evict_after_replication());
        is_applied
    }

    fn wake(&self, now: Instant) {
        let _stops_are_for_clients = self.cluster.state.wake(now);
    }

    fn serve_bulk(&self, from: Caller, stream: BulkStream) {
        self.cluster.services.transfer.serve_sync(from, stream);
    }
}

/// Serves one lane of a peer that understands piggybacked replication.
struct PeerSession {
    service: Arc<PeerService>,
    from: Caller,
    turn: Turn,
    bundles: LaneBundles,
    /// The series whose origin was noted last, and the call's number divided by [`CALLS_PER_NOTE`].
    noted: Option<(u64, u64)>,
}

impl LaneSession for PeerSession {
    fn serve(&mut self, id: u64, request: &[u8], timeout: Duration) -> Option<ServerAnswer> {
        let executor = &self.service.cluster.services.executor;
        // Most requests are bundles, which have a faster decoder.
        if let Some(bundle) = Request::decode_run_all(request) {
            let answer = executor.run_bundle(bundle, None, &mut self.bundles);
            return Some(answer.into_answer(executor));
        }
        let answer = if let Some((bundle, receipts)) = Request::decode_run_all_once(request) {
            self.turn.expect_writes();
            let calls = (receipts.call.series, receipts.call.number / CALLS_PER_NOTE);
            if bundle.len() >= REFERENCED_VALUE_MIN && self.noted.replace(calls) != Some(calls) {
                executor.replication.note_origin(self.from.node, receipts.call.series);
            }
            PendingAnswer::Bundle(executor.run_bundle(bundle, Some(&receipts), &mut self.bundles))
        } else {
            self.bundles.readings = None;
            self.service.execute(self.from, request, timeout, &mut || {
                // A leg is no retry of a bundled command.
                if !Request::is_leg(request) {
                    self.bundles.refused.clear();
                }
                self.turn.expect_writes();
            })
        };
        self.turn.keep(id, answer)
    }

    fn end_turn(&mut self, answers: &mut Vec<(u64, ServerAnswer)>) -> Option<Box<dyn Piggyback>> {
        self.bundles.readings = None;
        self.turn.end(answers)
    }
}
