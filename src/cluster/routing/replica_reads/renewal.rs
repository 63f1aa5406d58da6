//! Renews read leases and reports reads to the primaries. One task does both, and ends when the
//! reads do.
//!
//! While reads flow, the replica sends `ReadLease` every 100 ms. A lease lasts 300 ms from the
//! request. One lease covers all slots that the two nodes share.
//!
//! With each renewal the replica sends `Reads`: its usage samples, and the hits that raise an
//! entry's use count. Once either node has used three quarters of its memory, it reports all hits,
//! up to 65,536 at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{NodeId, SlotSet};
use chickadee_peer::ServerAnswer;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::reads::{LeaseRequest, ReadLease, ReportedRead};
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{self, Executor, lock};

use super::ReplicaReader;
use super::held::LeaseTerms;
use crate::limits::READ_LEASE;

/// The interval between renewals. A lease outlasts the loss of one.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);
/// The largest evident difference between the wall clocks at which a replica accepts a lease.
const SKEW_MAX_MILLIS: u64 = 50;
/// The largest actual difference: the round trip of the request can hide up to a lease's duration.
pub(super) const CLOCK_ERROR_MAX_MILLIS: u64 = SKEW_MAX_MILLIS + READ_LEASE.subsec_millis() as u64;
const _: () = assert!(READ_LEASE.as_secs() == 0);
/// The number of reads in one report. Counting them takes less than a millisecond.
const READS_AT_ONCE: usize = 1_024;

impl ReplicaReader {
    #[cold]
    pub(super) fn start_renewals(self: &Arc<Self>, thread: &Executor) {
        thread.spawn("read leases", Arc::clone(self).run_renewals());
    }

    async fn run_renewals(self: Arc<Self>) {
        let mut earlier = BTreeMap::new();
        while let Some(slots) = self.leases.take_wanted() {
            let (mut wanted, _) = self.roles.hints().by_node(&slots);
            wanted.remove(&self.context.options.me);
            lock(&self.leases.last_slots).retain(|node, _| wanted.contains_key(node));
            let damaged = std::mem::take(&mut *lock(&self.leases.damaged));
            // Occasional reads are not worth a lease.
            for (node, slots) in wanted.iter().filter(|(node, _)| earlier.contains_key(*node)) {
                let renewal = Arc::clone(&self).renew(*node, damaged.intersection(slots));
                tasks::spawn("read lease", renewal);
            }
            self.report_reads();
            earlier = wanted;
            tokio::time::sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// Asks a primary for a lease. Without one, reads go to the primary and find out why.
    async fn renew(self: Arc<Self>, primary: NodeId, damaged: SlotSet) {
        let clock = &self.context.clock;
        let known = lock(&self.leases.last_slots).get(&primary).cloned().unwrap_or_default();
        let request = Request::ReadLease(LeaseRequest { known: known.fingerprint(), damaged });
        let began = clock.roughly();
        let asked_at = clock.wall();
        let call = self.calls.peers.call(primary, request.encode(), READ_LEASE);
        let Some(Ok(answer)) = within(READ_LEASE, call).await else { return };
        let Some(Response::ReadLease(lease)) = Response::decode(&answer) else { return };
        let skew =
            asked_at.saturating_since(lease.wall).max(lease.wall.saturating_since(clock.wall()));
        if skew <= SKEW_MAX_MILLIS {
            let terms = LeaseTerms {
                primary: primary.tag(),
                tracked_up_to: lease.tracked_up_to,
                reports_all_hits: lease.wants_all_hits || self.may_evict_soon(),
            };
            let end = began + lease.duration.min(READ_LEASE);
            self.leases.install(primary, lease.slots.unwrap_or(known), terms, end);
        }
    }

    /// Sends each read to its primary. A report that is lost only makes estimates less exact.
    fn report_reads(&self) {
        let mut by_primary: BTreeMap<NodeId, Vec<ReportedRead>> = BTreeMap::new();
        for read in self.leases.take_unreported() {
            if let Some(primary) = self.roles.hints().node(read.slot) {
                by_primary.entry(primary).or_default().push(read);
            }
        }
        by_primary.remove(&self.context.options.me);
        for (primary, reads) in by_primary {
            let peers = Arc::clone(&self.calls.peers);
            let send = async move {
                for chunk in reads.chunks(READS_AT_ONCE) {
                    let request = Request::Reads(chunk.to_vec()).encode();
                    if let Err(error) = peers.call(primary, request, READ_LEASE).await {
                        return log::debug!(node = %primary, %error, "reads were not reported");
                    }
                }
            };
            tasks::spawn("report reads", async move {
                let _timed_out = within(READ_LEASE, send).await;
            });
        }
    }

    fn may_evict_soon(&self) -> bool {
        let store = &self.context.store;
        store.evicts() && store.used() > store.limit() / 4 * 3
    }

    /// Answers a replica's request for a lease.
    pub(crate) fn serve_lease(
        self: &Arc<Self>,
        replica: NodeId,
        request: LeaseRequest,
    ) -> ServerAnswer {
        let Some(link) = self.links.link(replica) else {
            return ServerAnswer::Now(Response::NotPrimary(None).encode());
        };
        let reader = Arc::clone(self);
        ServerAnswer::Later(Box::pin(async move {
            request.damaged.iter().for_each(|slot| link.set_dirty(slot));
            reader.roles.await_lease().await;
            let slots = reader.replication.grant_lease(&link).await;
            let lease = ReadLease {
                duration: reader.roles.lease_time_left().min(READ_LEASE),
                slots: Some(slots).filter(|slots| slots.fingerprint() != request.known),
                wall: reader.context.wall(),
                tracked_up_to: reader.usage.recorder.tracked_up_to(),
                wants_all_hits: reader.may_evict_soon() || reader.usage.use_times.are_recorded(),
            };
            Response::ReadLease(lease).encode()
        }))
    }
}
