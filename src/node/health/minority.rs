//! Records whether this node lacks a quorum. If it does, the setting `cluster.minority` decides
//! whether the node refuses commands.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use chickadee_base::log;
use chickadee_overview::Minority;
use chickadee_system::config::MinorityPolicy;
use chickadee_system::runtime::tasks::lock;

/// Whether this node was in a minority when it last counted the members that answer it, and the
/// policy that applies in a minority.
#[derive(Debug)]
pub(crate) struct MinorityGuard {
    state: Mutex<GuardState>,
    /// Whether the node refuses commands. It is derived from `state`, and kept here so that
    /// commands can read it without a lock.
    is_refusing: AtomicBool,
}

#[derive(Debug)]
struct GuardState {
    policy: MinorityPolicy,
    minority: Option<Minority>,
}

impl MinorityGuard {
    pub(crate) const fn new(policy: MinorityPolicy) -> Self {
        let state = Mutex::new(GuardState { policy, minority: None });
        Self { state, is_refusing: AtomicBool::new(false) }
    }

    /// Returns whether the node refuses commands now.
    #[inline]
    pub(crate) fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Relaxed)
    }

    /// Returns the minority that the node is in, or `None` if it has a quorum.
    pub(crate) fn minority(&self) -> Option<Minority> {
        lock(&self.state).minority.clone()
    }

    /// Records the result of a new count (`None` for a quorum), and logs the loss or the return of
    /// the quorum.
    pub(crate) fn record(&self, minority: Option<Minority>) {
        let mut state = lock(&self.state);
        match (&state.minority, &minority) {
            (None, Some(now)) => log::warn!(
                seen = now.seen,
                voters = now.voters(),
                silent = now.silent.join(" "),
                refusing = state.policy == MinorityPolicy::Refuse,
                "quorum lost"
            ),
            (Some(_), None) => log::info!("quorum regained"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        state.minority = minority;
        self.decide(&mut state);
    }

    pub(crate) fn policy(&self) -> MinorityPolicy {
        lock(&self.state).policy
    }

    /// Changes the policy, with immediate effect.
    pub(crate) fn set_policy(&self, policy: MinorityPolicy) {
        let mut state = lock(&self.state);
        state.policy = policy;
        self.decide(&mut state);
    }

    fn decide(&self, state: &mut GuardState) {
        let is_refusing = state.minority.is_some() && state.policy == MinorityPolicy::Refuse;
        if let Some(minority) = &mut state.minority {
            minority.is_refusing = is_refusing;
        }
        self.is_refusing.store(is_refusing, Ordering::Relaxed);
    }
}
