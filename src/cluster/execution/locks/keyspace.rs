//! The *keyspace lock* of a node: keeps other commands from all keys with some prefixes.
//!
//! A transaction with a command such as `KEYS` holds it at all nodes
//! (`transaction::keyspace_lock`). Like a key lock, it covers all databases. It belongs to no slot,
//! and so outlives any change of a primary.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use chickadee_system::runtime::tasks::lock;

use super::table::Access;

/// The number of prefixes above which all keys are locked, so that a check stays cheap.
const PREFIXES_MAX: usize = 16;

/// The locked keys.
#[derive(Debug, Default)]
pub(crate) struct KeyspaceLock {
    is_held: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    prefixes: Vec<Vec<u8>>,
    excludes_reads: bool,
}

impl KeyspaceLock {
    /// Returns whether any keys are locked. All other transactions are paused then.
    #[inline]
    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    /// Returns whether an access to a key has to wait.
    #[inline]
    pub(crate) fn covers(&self, name: &[u8], access: Access) -> bool {
        self.is_held() && {
            let state = lock(&self.state);
            (access == Access::Write || state.excludes_reads)
                && state.prefixes.iter().any(|prefix| name.starts_with(prefix))
        }
    }

    /// Locks further keys. A command sees that once it has taken its shard's lock again.
    pub(crate) fn extend(&self, prefix: &[u8], excludes_reads: bool) {
        let mut state = lock(&self.state);
        state.excludes_reads |= excludes_reads;
        if state.prefixes.len() >= PREFIXES_MAX {
            state.prefixes = vec![Vec::new()];
        } else if !state.prefixes.iter().any(|known| prefix.starts_with(known)) {
            state.prefixes.push(prefix.to_vec());
        }
        self.is_held.store(true, Ordering::SeqCst);
    }

    pub(crate) fn release(&self) {
        *lock(&self.state) = State::default();
        self.is_held.store(false, Ordering::SeqCst);
    }
}
