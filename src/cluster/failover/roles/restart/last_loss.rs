//! The clock at which a restart of the cluster has last lost data.
//!
//! A restarted cluster does not know the hosts that had left its ring, so no record names them as
//! late. They may still have the lost data. Each member therefore stores and reports this clock. A
//! node that finds a later one than its own has missed that loss, and sets its copies aside.

use std::sync::Mutex;

use chickadee_base::hlc;
use chickadee_base::types::{NodeId, StatId};
use chickadee_system::runtime::tasks::lock;

use crate::failover::roles::Roles;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastLoss {
    /// The last loss that cannot be retracted; 0 if there was none.
    settled: u64,
    /// A later loss of this process, until it is retracted or a split begins.
    own: u64,
}

pub(crate) type SharedLastLoss = Mutex<LastLoss>;

impl Roles {
    /// Returns the clock for the peers. A minority may still get its data back.
    pub(crate) fn last_loss(&self) -> u64 {
        let LastLoss { settled, own } = *lock(&self.last_loss);
        if self.provisional.is_open() { settled } else { settled.max(own) }
    }

    /// Returns the clock for the node file. A blank node may still get its data back too.
    pub(crate) fn lasting_loss(&self) -> u64 {
        if self.is_blank() { lock(&self.last_loss).settled } else { self.last_loss() }
    }

    /// Returns whether a peer knows of a loss that this node has missed.
    pub(crate) fn has_missed_loss_of(&self, node: NodeId) -> bool {
        self.stats.stat(node, StatId::LAST_LOSS).is_some_and(|clock| clock > self.last_loss())
    }

    /// Records that this node has started slots without their last writes.
    pub(crate) fn note_loss(&self) {
        if self.warm_restart.is_recovering() {
            lock(&self.last_loss).own = hlc::reading_at(self.context.wall());
        }
    }

    /// Records a loss that cannot be retracted.
    pub(crate) fn settle_loss(&self, clock: u64) {
        let settled = &mut lock(&self.last_loss).settled;
        *settled = clock.max(*settled);
    }

    pub(super) fn retract_own_loss(&self) {
        lock(&self.last_loss).own = 0;
    }

    /// Forgets the losses of a cluster that this node has abandoned.
    pub(super) fn forget_losses(&self) {
        *lock(&self.last_loss) = LastLoss::default();
    }

    /// Adopts the clock of a peer that has just reported, if both serve the same data.
    pub(super) fn adopt_loss_of(&self, node: NodeId) {
        let stat = |id| self.stats.stat(node, id);
        if let Some(clock) = stat(StatId::LAST_LOSS)
            && stat(StatId::IS_BLANK).is_none()
            && self.fenced().is_none()
            && !self.provisional.is_open()
            && !self.own_report().in_sync.is_empty()
        {
            self.settle_loss(clock);
        }
    }
}
