//! Keeps the absent members of a restarted cluster on the ring, so that no slot moves for them, and
//! takes them off it when the wait ends or `form` gives them up.

use std::collections::BTreeSet;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{Instant, NodeId};

use super::Reconciler;
use crate::context::MemberPort;
use crate::limits::JOIN_DELAY;

const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// What the membership service was last told about the wait.
#[derive(Debug, Default)]
pub(super) struct RingWait {
    kept: BTreeSet<NodeId>,
    log_at: Instant,
}

impl RingWait {
    /// Carries out the wait that the last round has found.
    pub(super) async fn follow(&mut self, reconciler: &Reconciler, members: &dyn MemberPort) {
        let (wait, given_up) = {
            let mut standing = reconciler.roles.standing();
            (standing.restart_wait.clone(), std::mem::take(&mut standing.given_up))
        };
        let is_over = !given_up.is_empty()
            || wait
                .as_ref()
                .is_some_and(|it| it.left.is_zero() && !reconciler.roles.lacks_quorum());
        let (mut missing, left) = wait.map(|it| (it.missing, it.left)).unwrap_or_default();
        missing.extend(given_up);
        let now = reconciler.context.clock.now();
        if missing != self.kept {
            self.kept.clone_from(&missing);
            self.log_at = now + JOIN_DELAY;
            members.keep_on_ring(missing).await;
        }
        let view = reconciler.context.view();
        let names = || {
            let mut names: Vec<_> = self.kept.iter().map(|node| view.name_of(*node)).collect();
            names.sort_unstable();
            names.join(" ")
        };
        if is_over {
            log::warn!(missing = names(), "the wait for absent members ended");
            members.end_wait().await;
        } else if !self.kept.is_empty() && self.log_at <= now {
            log::warn!(
                missing = names(),
                seconds_left = left.as_secs(),
                "waiting for absent members"
            );
            self.log_at = now + LOG_INTERVAL;
        }
    }
}
