//! Decides whether a replica may answer a read, and runs the read on this node's copy.
//!
//! The primary answers all reads if `cluster.acks` does not cover all copies. It also answers:
//!
//! - clients without `READONLY`, unless `client.reads` is `nearest` and they use the client port;
//! - the leases of the library's loaders, and clients with `WATCH` or `CLIENT TRACKING`;
//! - scripts, `MULTI`, `XREAD`, `SORT_RO`, scans of the keyspace, `OBJECT` and `MEMORY USAGE`;
//! - reads within 350 ms of the key's expiry, or behind an unfinished transaction or pipelined
//!   command on its slot;
//! - up to a quarter of the misses, to estimate the hit ratio;
//! - during the first 100 ms of reads, during joins and leaves, while a copy is away or needs
//!   repair, and while the two clocks differ by over 50 ms.
//!
//! A connection that pipelines several commands on one slot uses no replica on another node.

use std::borrow::Cow;
use std::sync::Arc;

use chickadee_base::types::Slot;
use chickadee_command::table::parse::{keys, only_key};
use chickadee_command::{CommandSpec, Flags, Property, Runs};
use chickadee_peer::wire::reads::{ReadSample, ReportedRead};
use chickadee_store::{Shard, USES_MAX};

use chickadee_system::runtime::tasks::{Executor, lock};
use chickadee_usage::{NAME_MAX, fingerprint};
use smallvec::SmallVec;

use super::ReplicaReader;
use super::held::LeaseTerms;
use super::renewal::CLOCK_ERROR_MAX_MILLIS;
use crate::execution::locks::intent_table::has_intents;
use crate::execution::locks::snapshot_read::intent_age;
use crate::execution::primary::keyspace::SlotKeyspace;
use crate::failover::roles::route::Target;
use crate::routing::call::operation::{Operation, ReplyTo};
use crate::routing::call::{args_len, hazard};
use crate::view::View;

/// A key that a replica is about to read.
struct InspectedKey<'k> {
    name: &'k [u8],
    hash: u64,
    is_hit: bool,
    /// Whether the primary needs to know of a use.
    is_reported: bool,
}

impl ReplicaReader {
    /// Returns whether a command is a read that any copy can answer.
    #[inline]
    fn suits_replicas(spec: &CommandSpec) -> bool {
        matches!(spec.runs, Runs::Slot | Runs::FanOut(_))
            && spec.flags.has(Flags::READONLY)
            && !spec.is_write()
            && !spec.flags.has(Flags::BLOCKING)
            && !spec.id.has(Property::Introspection)
            && !spec.id.has(Property::PrimaryOnly)
    }

    fn has_leases(&self, view: &View) -> bool {
        let copies = view.table.facts.replicas;
        self.context.options.acks.needed(copies) >= copies
    }

    /// Returns a replica in this node's zone, if no other copy is as near. The choice depends only
    /// on the placement, because a second replica could be behind the first.
    pub(crate) fn replica_in_zone(
        &self,
        view: &View,
        spec: &CommandSpec,
        slot: Slot,
    ) -> Option<Target> {
        let placement = &view.placement;
        let zone_of = |index: u16| placement.members().get(usize::from(index)).map(|it| it.zone);
        let set = placement.replicas(slot);
        if set.iter().all(|index| zone_of(*index) == Some(0)) {
            return None;
        }
        let me = placement.index_of(view.me)?;
        let zone = zone_of(me).filter(|zone| *zone != 0)?;
        let near = placement.node(*set.iter().find(|index| zone_of(**index) == Some(zone))?);
        let (primary, term) = self.roles.hints().get(slot)?;
        let is_useful = near != primary
            && !set.contains(&me)
            && term != 0
            && Self::suits_replicas(spec)
            && self.has_leases(view)
            && placement.replica_set(slot).all(|node| self.roles.is_serving(view, node));
        is_useful.then_some(Target { node: Some(near), term, failover: false })
    }

    /// Runs a read on this node's replica, and appends the reply. Returns `false` if another node
    /// has to answer.
    #[inline]
    pub(crate) fn try_read(
        self: &Arc<Self>,
        operation: Operation<'_, '_>,
        reply: ReplyTo<'_>,
    ) -> bool {
        let is_served = self.read_if_leased(operation, reply);
        if !is_served {
            self.request_lease(&self.context.view.load(), operation);
        }
        is_served
    }

    /// Like [`Self::try_read`], but leaves [`Self::request_lease`] to the caller.
    #[inline]
    pub(crate) fn read_if_leased(
        self: &Arc<Self>,
        operation: Operation<'_, '_>,
        reply: ReplyTo<'_>,
    ) -> bool {
        self.read_for(&Executor::Caller, operation, reply)
    }

    /// Like [`Self::read_if_leased`], on any thread. `thread` is the one that owns this reader.
    #[inline]
    pub(crate) fn read_for(
        self: &Arc<Self>,
        thread: &Executor,
        operation: Operation<'_, '_>,
        reply: ReplyTo<'_>,
    ) -> bool {
        let slot = operation.slot_op.slot;
        let terms = self.leases.terms(slot).filter(|_| Self::may_use_lease(operation));
        let is_served = terms.is_some_and(|terms| self.read_under(terms, operation, reply));
        if is_served && self.leases.want(slot) {
            self.start_renewals(thread);
        }
        is_served
    }

    /// Requests a lease, if this node could answer such an operation under it.
    #[inline]
    pub(crate) fn request_lease(self: &Arc<Self>, view: &View, operation: Operation<'_, '_>) {
        let slot = operation.slot_op.slot;
        if view.placement.holds(view.me, slot)
            && Self::may_use_lease(operation)
            && self.has_leases(view)
            && self.leases.want(slot)
        {
            self.start_renewals(&Executor::Caller);
        }
    }

    #[inline]
    fn may_use_lease(Operation { spec, context, .. }: Operation<'_, '_>) -> bool {
        Self::suits_replicas(spec) && !context.receipt.is_some_and(|it| it.is_chained)
    }

    fn read_under(
        &self,
        terms: LeaseTerms,
        operation: Operation<'_, '_>,
        mut reply: ReplyTo<'_>,
    ) -> bool {
        let Operation { spec, slot_op, context, now, .. } = operation;
        let running = hazard::enter_operation(spec, slot_op);
        if running.is_none() || hazard::must_wait(spec) {
            return false;
        }
        let mut shard = self.context.store.lock(slot_op.slot);
        let header = shard.header(slot_op.slot);
        if !header.copy.follows(terms.primary)
            || header.is_guarded() && (header.has_locks || has_intents(&shard, slot_op.slot))
        {
            return false;
        }
        if header.copy.is_suspended() {
            lock(&self.leases.damaged).insert(slot_op.slot);
            return false;
        }
        let age = || intent_age(&self.context.options, &shard, slot_op.slot, now);
        let age = context.wants_intent_age.then(age).flatten();
        let mut inspected = SmallVec::<[InspectedKey<'_>; 1]>::new();
        let mut admits =
            |name| inspect(&shard, terms, &operation, name).map(|it| inspected.push(it));
        let is_admitted = match only_key(spec, &slot_op.args) {
            Some(name) => admits(name),
            None => keys(spec, &slot_op.args).try_for_each(admits),
        };
        // Only the primary knows the age of a recent transaction well enough to avoid locks.
        if is_admitted.is_none() || age == Some(0) {
            return false;
        }
        let start = reply.out.len();
        let hits = shard.reads().hits;
        SlotKeyspace::new(&self.primary, &mut shard, operation).run(
            spec,
            slot_op,
            reply.reborrow(),
        );
        if let Some(details) = &mut reply.details {
            details.intent_age = age;
        }
        // Commands such as `TTL` do not count as a use.
        let has_used = shard.reads().hits != hits;
        for &InspectedKey { name, hash, is_hit, is_reported } in &inspected {
            let sample = self.usage.sample_weight(&mut shard, now).map(|weight| {
                let bytes = (args_len(&slot_op.args) + reply.len_from(start)) / inspected.len();
                let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
                let name = name[..name.len().min(NAME_MAX + 1)].to_vec();
                Box::new(ReadSample { db: slot_op.db, name, is_hit, weight, bytes })
            });
            let is_use = has_used && is_reported;
            // The primary adapts its eviction to the misses on keys that it has evicted.
            if is_use || !is_hit && terms.reports_all_hits || sample.is_some() {
                self.leases.add_unreported(ReportedRead {
                    slot: slot_op.slot,
                    hash,
                    is_use,
                    sample,
                });
            }
        }
        self.context.metrics.cluster.replica_reads.increment(1);
        true
    }
}

/// Looks a key up before a read. Returns `None` in the two cases that are left to the primary:
///
/// - The key expires about now, so the two clocks could disagree.
/// - It is a miss that the model of the hit ratio must see before the write that fills it.
#[inline]
fn inspect<'k>(
    shard: &Shard,
    terms: LeaseTerms,
    &Operation { slot_op, now, place, .. }: &Operation<'_, '_>,
    name: &'k [u8],
) -> Option<InspectedKey<'k>> {
    let place = place.filter(|place| place.is_of(slot_op.db, name));
    let place = place
        .map_or_else(|| Cow::Owned(shard.place(slot_op.slot, slot_op.db, name)), Cow::Borrowed);
    let hash = place.hash();
    let is_tracked = fingerprint(hash) <= terms.tracked_up_to;
    let Some(entry) = shard.look(&place).filter(|entry| !entry.is_tombstone()) else {
        return (!is_tracked).then_some(InspectedKey {
            name,
            hash,
            is_hit: false,
            is_reported: false,
        });
    };
    // Until a node evicts, use counts only grow, so a full count needs no further reports.
    let is_reported = is_tracked || terms.reports_all_hits || entry.uses() < USES_MAX;
    let lasts = !entry.is_expired(now.saturating_add(CLOCK_ERROR_MAX_MILLIS));
    lasts.then_some(InspectedKey { name, hash, is_hit: true, is_reported })
}
