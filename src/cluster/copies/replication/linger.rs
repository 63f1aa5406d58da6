//! Lets writes for which no reply waits share the message of the next write to their replica.

use std::sync::Arc;

use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks;

use super::Replicator;
use crate::limits::FINISH_LINGER;
use crate::peers::link::ToDrive;
use crate::peers::link::quorum::PendingWrite;

impl Replicator {
    /// Like [`Self::drive`], but a queue that has only these writes may first wait for another.
    pub(crate) fn drive_later(self: &Arc<Self>, queues: ToDrive, writes: &[PendingWrite]) {
        for (link, queue) in queues {
            let Some(end) = link.lingering_end(queue, writes) else {
                self.drive(std::iter::once((link, queue)).collect());
                continue;
            };
            let replicator = Arc::clone(self);
            tasks::spawn("linger", async move {
                within(FINISH_LINGER, link.demand(queue, end)).await;
                replicator.drive(std::iter::once((link, queue)).collect());
            });
        }
    }
}
