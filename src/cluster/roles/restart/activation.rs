//! The *activation* of a restarted node: before it promotes a copy, it stores that it may serve.
//!
//! A crash just after the first writes would otherwise leave a data folder that shows none, and the
//! next start would use old values without a report. A stalled disk delays the promotion only by
//! [`ACTIVATION_TIMEOUT`].

use std::sync::Mutex;

use chickadee_base::hlc;
use chickadee_base::log;
use chickadee_base::types::Instant;
use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

use crate::limits::ACTIVATION_TIMEOUT;
use crate::roles::Roles;

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Inactive,
    Storing {
        clock: u64,
        deadline: Instant,
    },
    Active {
        clock: u64,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Activation {
    stage: Mutex<Stage>,
    requested: Notify,
}

impl Activation {
    pub(crate) async fn requested(&self) {
        self.requested.notified().await;
    }

    pub(crate) fn note_stored(&self) {
        let stage = &mut *lock(&self.stage);
        if let Stage::Storing { clock, .. } = *stage {
            *stage = Stage::Active { clock };
        }
    }
}

impl Roles {
    /// Requests that the activation be stored. Returns whether copies may be promoted now.
    pub(crate) fn activate(&self) -> bool {
        if !self.warm_restart.is_recovering() || !self.restart_options().has_snapshots {
            return true;
        }
        let now = self.context.clock.now();
        let stage = &mut *lock(&self.activation.stage);
        match *stage {
            Stage::Inactive => {
                let clock = hlc::reading_at(self.context.wall());
                *stage = Stage::Storing { clock, deadline: now + ACTIVATION_TIMEOUT };
                self.activation.requested.notify_one();
            }
            Stage::Storing { clock, deadline } if now >= deadline => {
                log::warn!(
                    "slots start before the disk has a record of it: a crash may go unreported"
                );
                *stage = Stage::Active { clock };
            }
            Stage::Storing { .. } | Stage::Active { .. } => {}
        }
        matches!(stage, Stage::Active { .. })
    }

    /// Returns the clock of the last activation that no orderly stop has followed; 0 if there is
    /// none. The files of such a stop show all writes.
    pub(crate) fn activated_at(&self) -> u64 {
        let stage = *lock(&self.activation.stage);
        match stage {
            Stage::Storing { clock, .. } | Stage::Active { clock }
                if !self.fence.has_resigned() =>
            {
                clock
            }
            _ => self.restart_options().activated_at,
        }
    }
}
