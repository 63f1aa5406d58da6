//! The request to write this node's copies to a file, before it gives up what may be the last ones.
//!
//! The node stays fenced meanwhile, so the copies do not change.

use std::sync::Mutex;

use chickadee_system::runtime::tasks::lock;
use tokio::sync::Notify;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RequestState {
    #[default]
    Idle,
    Requested,
    Finished,
}

#[derive(Debug, Default)]
pub(crate) struct SetAsideRequest {
    state: Mutex<RequestState>,
    wake: Notify,
}

impl SetAsideRequest {
    /// Requests the file if it `is_needed`. Returns whether the copies may be given up now.
    pub(crate) fn permits_dropping(&self, is_needed: bool) -> bool {
        let state = &mut *lock(&self.state);
        match *state {
            RequestState::Idle if is_needed => {
                *state = RequestState::Requested;
                self.wake.notify_one();
            }
            RequestState::Idle | RequestState::Finished => *state = RequestState::Idle,
            RequestState::Requested => {}
        }
        *state == RequestState::Idle
    }

    pub(crate) async fn requested(&self) {
        self.wake.notified().await;
    }

    pub(crate) fn finish(&self) {
        *lock(&self.state) = RequestState::Finished;
    }
}
