//! Makes a request whose reply may be long wait for memory, while the clients' buffers are filling.
//!
//! The length of a reply is unknown until it is built. So a connection expects one like that of its
//! last such request, and charges the budget for it in advance. A connection whose replies were
//! short never waits.

use chickadee_command::{CommandSpec, Flags, Id, Merge, Runs};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Connection;
use crate::Backend;
use crate::limits::{BATCH_REPLY_BYTES, INPUT_AHEAD};

/// The most bytes that a waiting connection holds. One with more runs its requests, because others
/// may be waiting for those bytes.
const WAITING_BYTES_MAX: usize = 2 * (BATCH_REPLY_BYTES + INPUT_AHEAD);

/// What a connection knows of its replies to the commands that [`may_be_long`].
#[derive(Debug, Default)]
pub(super) struct ReplyForecast {
    is_measured: bool,
    /// The expected length of such a reply; 0 if it is short.
    expected: usize,
    /// The bytes that the current batch is charged at least while it waits for its replies.
    pub(super) reserved: usize,
}

/// Returns whether the reply of a command may have any number of values.
pub(super) fn may_be_long(spec: &CommandSpec) -> bool {
    match spec.runs {
        Runs::Slot => !spec.flags.has(Flags::FAST) && !spec.is_write(),
        Runs::FanOut(merge) => merge == Merge::Array,
        Runs::Script | Runs::Keyspace => true,
        Runs::Transaction => spec.id == Id::Exec,
        Runs::Connection | Runs::Node | Runs::Nodes => false,
    }
}

impl<B: Backend, S: AsyncRead + AsyncWrite + Unpin> Connection<'_, B, S> {
    /// Prepares for the first read-ahead of a batch. Returns whether it has to wait for memory.
    #[inline]
    pub(super) fn plan_long_reply(&mut self) -> bool {
        (self.forecast.expected > 0
            || !self.forecast.is_measured && self.server.is_short_of_reply_memory())
            && self.reserve_long_reply()
    }

    #[cold]
    fn reserve_long_reply(&mut self) -> bool {
        let mut specs = self.requests.read_ahead.iter().filter_map(|request| request.spec);
        // The `EXEC` of a long transaction is in a later read-ahead.
        let is_long = specs.any(|spec| may_be_long(spec) || spec.id == Id::Multi);
        if !is_long || !self.session.authenticated {
            return false;
        }
        self.forecast.reserved = self.forecast.expected;
        self.charge_buffers(0);
        self.server.is_short_of_reply_memory() && self.io.charged() <= WAITING_BYTES_MAX
    }

    /// Returns whether a command that has just started is the connection's first `MGET`, and its
    /// reply is not there yet. Its length tells how many more may be in flight.
    #[inline]
    pub(super) fn awaits_first_values(&self, spec: &CommandSpec) -> bool {
        !self.forecast.is_measured
            && spec.runs == Runs::FanOut(Merge::Array)
            && self.shared.has_batch()
    }

    /// Waits for the turn of a long reply, and sends the earlier replies meanwhile.
    pub(super) async fn wait_for_reply_memory(&mut self) {
        // No request of the batch has started, so `CLIENT PAUSE` need not wait for it.
        self.client.set_batch(None);
        tokio::select! {
            biased;
            () = self.client.closed() => {}
            () = self.io.write_until(self.server.wait_for_reply_memory()) => {}
        }
        self.client.set_batch(Some(self.batch));
    }

    /// Adapts the forecast to the replies of a batch that has ended with the command `last`.
    #[inline]
    pub(super) fn note_reply_length(&mut self, last: &CommandSpec) {
        self.forecast.reserved = 0;
        if may_be_long(last) {
            let deferred = self.replies.deferred_bytes() / self.replies.deferred_count().max(1);
            // One short reply among long ones does not end the caution.
            let length = (self.replies.ready.len() + deferred).max(self.forecast.expected / 2);
            self.forecast.expected = if length > BATCH_REPLY_BYTES { length } else { 0 };
            self.forecast.is_measured = true;
        }
    }
}
