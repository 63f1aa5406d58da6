//! Moves a lane to a relay when its link breaks, and back when the link works again.
//!
//! If a peer is silent although SWIM has it alive, the caller dials it through a random active
//! member, the *relay*. It moves the lane there if the direct connection fails a series of empty
//! streams, and the relayed one answers. Calls in flight are then lost. Every 2 s the caller tries
//! the direct link, and moves back without losing or reordering a call.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use chickadee_base::types::NodeId;
use tokio::time::timeout;

use super::Lane;
use crate::CallError;
use crate::limits::BUSY_WAIT_MAX;
use crate::quic::driver::{Connection, SendStream};
use crate::quic::endpoint::OutgoingConnection;
use crate::quic::freshness::stamp;
use crate::quic::liveness::{SIGN_HOLDS, answers_echoes};
use crate::quic::stream::ReadError;
use crate::wire::frame::FrameHeader;
use crate::wire::hello::Purpose;

/// The interval at which a relayed lane tries the direct link.
const RETURN_INTERVAL: Duration = Duration::from_secs(2);
/// The number of echoes that a direct link must answer. It is high enough to expose heavy loss.
const DIRECT_ECHOES: u32 = 32;

impl Lane {
    /// Looks for a successor of the lane's connection. Returns only if the connection is broken.
    pub(super) async fn watch_route(
        &self,
        connection: &Connection,
        relay: Option<NodeId>,
    ) -> ReadError {
        let successor = match relay {
            None => Some(self.find_relay(connection).await),
            Some(_) => self.find_direct(connection).await,
        };
        let still_works = relay.is_some() && successor.is_some();
        self.lock().successor = successor;
        if !still_works {
            return ReadError::Stalled;
        }
        self.is_moving.store(true, Ordering::Relaxed);
        self.lock().wake_writer();
        std::future::pending().await
    }

    /// Waits until a relay reaches the peer while the connection `direct` does not.
    async fn find_relay(&self, direct: &Connection) -> OutgoingConnection {
        loop {
            self.silent.notified().await;
            // The peer may only have stalled, so the direct link is tested after the relay.
            if let Some(relayed) = self.dialer.dial_relayed(self.node, Purpose::Lane).await
                && !answers_echoes(direct, DIRECT_ECHOES).await
                && answers_echoes(relayed.connection(), 1).await
            {
                return relayed;
            }
        }
    }

    /// Waits until the direct link works. Returns `None` if the connection `relayed` fails first.
    async fn find_direct(&self, relayed: &Connection) -> Option<OutgoingConnection> {
        let failure = async {
            loop {
                self.silent.notified().await;
                if !answers_echoes(relayed, 1).await {
                    return;
                }
            }
        };
        let direct = async {
            loop {
                tokio::time::sleep(RETURN_INTERVAL).await;
                if let Some(direct) = self.dialer.dial_member(self.node, Purpose::Lane).await
                    && answers_echoes(direct.connection(), DIRECT_ECHOES).await
                {
                    return direct;
                }
            }
        };
        tokio::select! {
            biased;
            () = failure => None,
            direct = direct => Some(direct),
        }
    }

    /// Receives the deferred answers to `calls` on a connection that has been replaced, and fails
    /// the calls if it breaks. The lane's own check would see signs of life on the successor.
    pub(super) async fn drain_replaced(
        &self,
        replaced: &Connection,
        calls: &[u64],
        receiving: impl Future<Output = ReadError>,
    ) {
        let is_overdue = || {
            let now = self.context.clock.now();
            let state = self.lock();
            calls.iter().filter_map(|id| state.in_flight.deadline(*id)).any(|at| at <= now)
        };
        let silence = async {
            while !is_overdue()
                || answers_echoes(replaced, 1).await
                || self.context.was_busy(self.node, SIGN_HOLDS)
            {
                tokio::time::sleep(SIGN_HOLDS).await;
            }
        };
        tokio::select! {
            biased;
            _ = timeout(BUSY_WAIT_MAX, receiving) => {}
            () = silence => {}
        }
        let mut state = self.lock();
        for id in calls {
            if let Some(waiter) = state.in_flight.remove(*id) {
                state.answers.fill(waiter, Err(CallError::Lost));
            }
        }
        state.note_capacity();
    }

    /// Sends an empty request, and returns whether it was answered. The peer has then started all
    /// earlier calls, so those on another connection cannot overtake them.
    pub(super) async fn flush(self: &Arc<Self>, send: &mut SendStream) -> bool {
        let now = self.context.clock.now();
        let waiter = self.lock().answers.reserve();
        let answer = Arc::clone(self).call_at(waiter.place());
        let id = self.lock().in_flight.insert(now + SIGN_HOLDS, waiter);
        self.earlier_deadline.notify_one();
        let mut frame = BytesMut::new();
        FrameHeader::request(id, SIGN_HOLDS, stamp(now), 0).encode(&mut frame);
        matches!(timeout(SIGN_HOLDS, send.write(frame.freeze())).await, Ok(Ok(())))
            && answer.await.is_ok()
    }
}
