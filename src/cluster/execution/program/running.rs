//! The functions that are running on the script threads, for `FUNCTION STATS`.

use std::sync::{Arc, Mutex};

use chickadee_base::resp::{Encoder, Proto};
use chickadee_base::types::Instant;
use chickadee_system::runtime::tasks::lock;

/// Maximum arguments of a call that are shown.
const SHOWN_ARGS_MAX: usize = 32;
/// Maximum bytes of an argument that are shown.
const SHOWN_BYTES_MAX: usize = 1_024;

#[derive(Debug)]
struct RunningCall {
    /// The command's name, the function's name, and the command's remaining arguments.
    words: Vec<Vec<u8>>,
    since: Instant,
}

/// The running functions, oldest first.
#[derive(Debug, Default)]
pub(super) struct RunningFunctions(Mutex<Vec<Arc<RunningCall>>>);

/// A guard that keeps a function in the list of running functions until it is dropped.
pub(crate) struct RunningGuard<'r> {
    functions: &'r RunningFunctions,
    call: Arc<RunningCall>,
}

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        lock(&self.functions.0).retain(|call| !Arc::ptr_eq(call, &self.call));
    }
}

impl RunningFunctions {
    pub(super) fn enter<'w>(
        &self,
        words: impl Iterator<Item = &'w [u8]>,
        now: Instant,
    ) -> RunningGuard<'_> {
        let shown = |word: &[u8]| word.get(..SHOWN_BYTES_MAX).unwrap_or(word).to_vec();
        let words = words.take(SHOWN_ARGS_MAX).map(shown).collect();
        let call = Arc::new(RunningCall { words, since: now });
        lock(&self.0).push(Arc::clone(&call));
        RunningGuard { functions: self, call }
    }

    /// Encodes the description of the oldest running function.
    pub(super) fn describe(&self, proto: Proto, now: Instant) -> Option<Vec<u8>> {
        let call = lock(&self.0).first().cloned()?;
        let mut out = Vec::new();
        let mut reply = Encoder::new(&mut out, proto);
        reply.map(3);
        reply.bulk("name");
        reply.bulk(call.words.get(1)?);
        reply.bulk("command");
        reply.array(call.words.len());
        call.words.iter().for_each(|word| reply.bulk(word));
        reply.bulk("duration_ms");
        let millis = now.saturating_since(call.since).as_millis();
        reply.integer(i64::try_from(millis).unwrap_or(i64::MAX));
        Some(out)
    }
}
