//! The *quorum lease*: the time for which no other node can have taken this node's roles.
//!
//! A write needs none, because its holders would refuse it. A read would otherwise show old values
//! at a primary that is cut off, until that notices.
//!
//! 1. While reads flow, a node asks a quorum of the voters for a lease
//!    (`ownership::lease_renewal`).
//! 2. A voter grants it unless it knows a newer roster, or has accepted a change of the voters.
//! 3. A claim that does not hear the last primary has struck it, and so has a newer roster. It
//!    needs a quorum that knows this roster. None of them may have a lease running for a node that
//!    the claim passes over.
//!
//! After its start and after a change of the voters, a node assumes that it has granted all leases.
//! A node that is a quorum by itself has a lease without an end.
//!
//! # Decision: the claim waits, and not the strike
//!
//! A failover takes longer than a lease anyway, and other changes of the roster wait for nothing.
//! An expired lease only delays reads, so overload moves no role. The price: the first read after a
//! pause takes a round trip.
//!
//! *Rejected:* a lease from the replicas. One crashed replica would stop the reads of healthy
//! primaries.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};
use chickadee_peer::wire::roster::RosterId;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use super::Roles;
use crate::failover::roster::agreement::Votes;
use crate::fault_injection::Rule;
use crate::limits::{QUORUM_LEASE, READ_LEASE_MARGIN};
use crate::peers::link::quorum::{AckCounter, PendingWrite, Verdict, acknowledgements};

/// The end of the lease of a node that is a quorum by itself.
const NEVER: u64 = u64::MAX;

/// This node's lease, and those that it has granted.
pub(crate) struct QuorumLease {
    /// The end in microseconds of the rough clock.
    end: AtomicU64,
    /// Whether anything has needed the lease since [`Self::take_use`].
    is_used: AtomicBool,
    /// Notified when the lease is needed again, or awaited.
    pub(crate) wanted: Notify,
    /// The replies that wait for a renewal, by number, and the next number.
    waiters: Mutex<(BTreeMap<u64, Arc<AckCounter>>, u64)>,
    grants: Mutex<Grants>,
}

struct Grants {
    /// The end of each node's last lease, and the roster that the node had.
    by_node: BTreeMap<NodeId, (Instant, RosterId)>,
    /// The time until which any node may have a lease that this one does not know of.
    unknown_until: Instant,
    /// Whether the voters may have changed.
    is_suspended: bool,
}

/// The start of a renewal.
#[derive(Clone, Copy)]
pub(crate) struct Renewal {
    began: Duration,
    /// The number of the first waiter that came later.
    waiters: u64,
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(NEVER)
}

impl QuorumLease {
    pub(super) fn new(now: Instant) -> Self {
        let unknown_until = now + QUORUM_LEASE;
        Self {
            end: AtomicU64::new(0),
            is_used: AtomicBool::new(false),
            wanted: Notify::new(),
            waiters: Mutex::default(),
            grants: Mutex::new(Grants {
                by_node: BTreeMap::new(),
                unknown_until,
                is_suspended: false,
            }),
        }
    }

    /// Follows a change of this node's roster or votes.
    pub(crate) fn review(&self, me: NodeId, votes: &Votes) {
        let mut grants = lock(&self.grants);
        grants.is_suspended = votes.may_have_other_voters();
        let roster = votes.roster();
        if !grants.is_suspended && (roster.voters.is_empty() || roster.is_quorum(|it| it == me)) {
            self.end.store(NEVER, Ordering::SeqCst);
        } else if self.end.load(Ordering::SeqCst) == NEVER {
            self.end.store(0, Ordering::SeqCst);
        }
    }

    /// Records that the voters have changed. The earlier ones may have granted leases.
    pub(crate) fn note_other_voters(&self, now: Instant) {
        lock(&self.grants).unknown_until = now + QUORUM_LEASE;
    }

    /// Returns whether the lease was needed since the last call.
    pub(crate) fn take_use(&self) -> bool {
        self.is_used.swap(false, Ordering::SeqCst)
    }

    pub(crate) fn is_awaited(&self) -> bool {
        let waiters = &mut lock(&self.waiters).0;
        waiters.retain(|_, waiter| Arc::strong_count(waiter) > 1);
        !waiters.is_empty()
    }

    /// Begins a renewal. `now` is a reading of the rough clock.
    pub(crate) fn begin_renewal(&self, now: Duration) -> Renewal {
        Renewal { began: now, waiters: lock(&self.waiters).1 }
    }

    /// Ends a renewal that a quorum has granted. Even if the lease is over by `now`, it confirms
    /// the reads that preceded the request.
    pub(crate) fn end_renewal(&self, Renewal { began, waiters: later }: Renewal, now: Duration) {
        let end = began + QUORUM_LEASE.saturating_sub(READ_LEASE_MARGIN);
        self.end.fetch_max(micros(end), Ordering::SeqCst);
        let waiters = &mut lock(&self.waiters).0;
        let confirmed = waiters.extract_if(.., |number, _| *number < later || now < end);
        confirmed.for_each(|(_, waiter)| waiter.open());
    }

    /// Fails the replies that wait for the lease, because this node has dropped its roles.
    pub(super) fn fail_waiters(&self) {
        let waiters = std::mem::take(&mut lock(&self.waiters).0);
        for waiter in waiters.values() {
            waiter.disown();
        }
    }
}

impl Roles {
    /// Returns whether this node has a lease now, and keeps the renewals going.
    #[inline]
    pub(crate) fn has_lease(&self) -> bool {
        let end = self.lease.end.load(Ordering::Relaxed);
        end == NEVER || Rule::QuorumLease.is_broken() || {
            if !self.lease.is_used.load(Ordering::Relaxed) {
                self.lease.is_used.store(true, Ordering::SeqCst);
                self.lease.wanted.notify_one();
            }
            micros(self.context.clock.roughly()) < end
        }
    }

    /// Returns the time for which the lease still lasts.
    pub(crate) fn lease_time_left(&self) -> Duration {
        let end = if Rule::QuorumLease.is_broken() {
            NEVER
        } else {
            self.lease.end.load(Ordering::SeqCst)
        };
        Duration::from_micros(end).saturating_sub(self.context.clock.roughly())
    }

    /// Returns the wait of a read that has run without a lease.
    #[cold]
    pub(crate) fn lease_wait(&self) -> PendingWrite {
        let waiter = AckCounter::new(1, 1);
        let (waiters, next) = &mut *lock(&self.lease.waiters);
        // A later fence finds the waiter.
        if self.fenced().is_some() {
            waiter.disown();
        } else {
            waiters.insert(*next, Arc::clone(&waiter));
            *next += 1;
            self.lease.wanted.notify_one();
        }
        PendingWrite::of_read(waiter, self.context.busy_timeout())
    }

    /// Waits for a lease if this node has none. Returns whether a quorum has granted one.
    pub(crate) async fn await_lease(&self) -> bool {
        if self.has_lease() {
            return true;
        }
        let wait = [self.lease_wait()];
        acknowledgements(&wait).await;
        wait[0].verdict() == Some(Verdict::Enough)
    }

    /// Grants a lease, as a voter, to a node that has the roster `theirs`. Returns whether it has.
    pub(crate) fn grant_lease(&self, node: NodeId, theirs: RosterId) -> bool {
        let mut grants = lock(&self.lease.grants);
        // The roster is read under the lock, so a claim under a newer one finds the grant.
        let own = self.context.view.load().roster.id;
        let is_granted = !grants.is_suspended && !own.follows(theirs) && !own.is_rival_of(theirs);
        if is_granted {
            let now = self.context.clock.now();
            grants.by_node.retain(|_, (end, _)| now < *end);
            grants.by_node.insert(node, (now + QUORUM_LEASE, theirs));
        }
        is_granted
    }

    /// Returns whether a node that a claim does not ask may still read under an older roster.
    pub(crate) fn has_granted_lease(&self, is_asked: impl Fn(NodeId) -> bool) -> bool {
        let grants = lock(&self.lease.grants);
        let view = self.context.view.load();
        let now = self.context.clock.now();
        let is_passed_over = |node: NodeId| node != view.me && !is_asked(node);
        let mut members = view.table.members.iter().map(|member| member.identity.node);
        now < grants.unknown_until && members.any(is_passed_over)
            || grants.by_node.iter().any(|(node, (end, roster))| {
                now < *end && *roster != view.roster.id && is_passed_over(*node)
            })
    }
}
