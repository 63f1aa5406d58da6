//! Pops from the first of several keys that exists, at one instant.
//!
//! The keys before it are reserved while they are missing, and the pop is the pivot. So the key
//! with the items is not held across the network, and workers do not wait for each other.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{NodeId, Slot};
use chickadee_command::blocking::TOLERATES_ALL;
use chickadee_command::table::parse::keys;
use chickadee_peer::wire::leg::{Leg, LegKind, Refusal, ReservationId, ReserveMode, WantedKey};
use chickadee_peer::wire::operation::OperationContext;
use chickadee_peer::wire::raw::Raw;

use super::Coordinator;
use super::leg::SentLeg;
use crate::execution::locks::table::{Access, lock_hash};
use crate::routing::call::CommandCall;
use crate::routing::call::batch::Batch;

/// The keys to reserve at one node: their positions in the command, and their encoding.
struct MissingKeys {
    node: NodeId,
    positions: Vec<usize>,
    wanted: Vec<u8>,
}

impl Coordinator {
    /// Runs the first of `parts` whose key exists, or else the last. Each is the command of `call`
    /// for one key. Returns its position and its reply, or `None` if a primary has refused.
    pub(crate) async fn pop_first(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        context: &OperationContext,
        parts: &[Vec<&[u8]>],
    ) -> Option<(usize, Bytes)> {
        let key = |args: &Vec<_>| keys(call.spec, args).next().map(|name| (slot_of(name), name));
        let keys: Vec<(Slot, &[u8])> = parts.iter().map(key).collect::<Option<_>>()?;
        let (_, earlier) = keys.split_last()?;
        let shares = self.missing_keys(call, earlier)?;
        let hashed = |(slot, name): &(Slot, &[u8])| {
            (*slot, lock_hash(&self.context.store, name), Access::Read)
        };
        let open = self.executor.key_locks.waves.open(earlier.iter().map(hashed).collect());
        let (first, reserved) = self.reserve_missing(&shares, open.id, earlier.len()).await;
        let mut popped = None;
        if let Some(position) = first {
            let slot = keys[position].0;
            let mut batch = Batch::new(call.connection, self.roles.stalls());
            batch.push(&CommandCall { args: &parts[position], ..*call }, context, slot);
            if let Some(node) = self.answering_primary(&self.context.view(), slot) {
                self.run_leg(&mut batch, node, 1, &None).await;
            }
            popped = batch.is_finished().then(|| (position, batch.take_reply(0)));
        }
        self.release_slots(open.id, reserved.into_iter().map(|position| keys[position].0));
        popped
    }

    /// Divides keys by their primaries; `None` if a slot has none that answers.
    fn missing_keys(
        &self,
        call: &CommandCall<'_>,
        keys: &[(Slot, &[u8])],
    ) -> Option<Vec<MissingKeys>> {
        let view = self.context.view.load();
        let mut shares: Vec<MissingKeys> = Vec::new();
        for (position, &(slot, name)) in keys.iter().enumerate() {
            let node = self.answering_primary(&view, slot)?;
            if shares.iter().all(|share| share.node != node) {
                shares.push(MissingKeys { node, positions: Vec::new(), wanted: Vec::new() });
            }
            let share = shares.iter_mut().find(|share| share.node == node)?;
            let mode = ReserveMode::IfMissing;
            let wanted = WantedKey { slot, mode, tolerance: TOLERATES_ALL, key: &[call.db.get()] };
            wanted.put(name, &mut share.wanted);
            share.positions.push(position);
        }
        Some(shares)
    }

    /// Reserves the `count` keys that are missing. Returns the position of the first other one, or
    /// `None` if that cannot be told. Also returns the positions that may be reserved.
    async fn reserve_missing(
        &self,
        shares: &[MissingKeys],
        id: ReservationId,
        count: usize,
    ) -> (Option<usize>, Vec<usize>) {
        let send = |share: &MissingKeys| {
            let leg = Leg { reserve: Raw(&share.wanted), ..Leg::empty(LegKind::Ordered, Some(id)) };
            self.send_keys(share.node, leg)
        };
        let mut legs: Vec<SentLeg> = shares.iter().map(send).collect();
        self.await_reservations(&mut legs).await;
        let mut first = (count, true);
        let mut reserved = Vec::new();
        for (leg, MissingKeys { positions, .. }) in legs.iter().zip(shares) {
            let mut held = positions.len();
            if let Some((index, refusal)) = Self::read_keys(leg).filter(|(at, _)| *at < held) {
                first = first.min((positions[index], refusal == Refusal::Exists));
                // A silent node may have reserved all.
                if refusal != Refusal::NotPrimary(None) {
                    held = index;
                }
            }
            reserved.extend(&positions[..held]);
        }
        (first.1.then_some(first.0), reserved)
    }
}
