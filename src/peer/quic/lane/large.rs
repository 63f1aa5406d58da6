//! Calls and answers that are too large for a lane's shared stream. Each uses a dedicated stream.

use std::sync::Arc;

use crate::peer::CallError;
use crate::peer::quic::driver::{Connection, RecvStream};
use crate::peer::quic::freshness::stamp;
use crate::peer::quic::liveness::PeerTimer;
use crate::peer::quic::stream::{self, ReadError};
use crate::peer::wire::frame::FrameHeader;

use super::{Lane, QueuedCall, unsent};

impl Lane {
    /// Makes a call on a dedicated stream.
    pub(super) async fn large_call(self: Arc<Self>, connection: Connection, call: QueuedCall) {
        let budget = call.deadline.saturating_since(self.context.clock.now());
        let sent = stamp(self.context.clock.now());
        let timer = self.timer(&connection);
        let exchange = async {
            let streams = timer.within(budget, connection.open_bi());
            let (mut send, mut recv) = match streams.await {
                Some(opened) => opened.map_err(|_| CallError::Lost)?,
                None => return Err(unsent()),
            };
            stream::exchange(&timer, &mut send, &mut recv, budget, sent, call.payload).await
        };
        let outcome = exchange.await;
        self.lock().large -= 1;
        match outcome {
            Err(late @ (CallError::TimedOut | CallError::Unreachable(_))) => {
                self.expired([call.waiter], &late);
            }
            outcome => {
                let _caller_may_have_gone = call.waiter.send(outcome);
            }
        }
    }

    /// Receives the answers that arrive on dedicated streams.
    pub(super) async fn accept_large_answers(
        self: &Arc<Self>,
        connection: &Connection,
    ) -> ReadError {
        loop {
            let mut recv = match connection.accept_uni().await {
                Ok(recv) => recv,
                Err(error) => return error.into(),
            };
            let lane = Arc::clone(self);
            let timer = self.timer(connection);
            self.context.tasks.spawn("large answer", async move {
                if let Ok(header) = stream::read_header(&mut recv).await {
                    lane.read_large_answer(&timer, header, recv).await;
                }
            });
        }
    }

    /// Reads an answer from a dedicated stream. Once the answer has begun to arrive, the call's
    /// deadline no longer applies.
    async fn read_large_answer(
        &self,
        timer: &PeerTimer,
        header: FrameHeader,
        mut recv: RecvStream,
    ) {
        let waiter = {
            let mut state = self.lock();
            let waiter = state.in_flight.remove(header.id);
            state.arriving += usize::from(waiter.is_some());
            waiter
        };
        // The call has already timed out or failed. Dropping the stream stops the transfer.
        let Some(waiter) = waiter else { return };
        let outcome = stream::read_payload(timer, &mut recv, header.payload_len).await;
        self.lock().arriving -= 1;
        let _caller_may_have_gone = waiter.send(outcome.map_err(CallError::from));
    }
}
