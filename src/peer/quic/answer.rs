//! The server side of a lane.
//!
//! Requests are decoded in the read buffer and executed inline. The answers to one read are
//! collected in one buffer and written together. An answer that is not ready at once is *deferred*,
//! and goes into the same buffer when it is ready. A request or an answer that is too large for the
//! lane uses a *dedicated stream*, a QUIC stream of its own. While answers cannot be written, the
//! lane is not read, and QUIC's flow control slows the caller.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context as Polling, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::sync::{Notify, Semaphore};

use crate::limits::{
    BATCH_TIME, DEFERRED_REQUESTS_MAX, LANE_ANSWERS_MAX, LANE_PAYLOAD_MAX, LANE_READ_BUFFER,
    READ_AHEAD_MAX, REQUEST_STALE,
};
use crate::peer::wire::frame::{FrameHeader, FrameKind, HEADER_LEN, encode_frame};
use crate::peer::{Caller, Serve, ServerAnswer};
use crate::runtime::clock::within;
use crate::runtime::tasks::{self, BoxFuture};
use crate::runtime::wake::when_woken;
use crate::types::Instant;
use crate::types::level::Feature;

use super::Context;
use super::driver::{Connection, RecvStream, SendStream};
use super::endpoint::close;
use super::freshness::{Freshness, Timeliness};
use super::liveness::{PeerTimer, SIGN_HOLDS, URGENT};
use super::roll_call::RollCall;
use super::stream::{self, ReadError};

/// The number of requests between two clock reads within one batch.
const CLOCK_EVERY: usize = 4;

/// The number of deferred answers that share a task. Each wake-up polls all of them.
const DEFERRED_PER_TASK: usize = 64;

/// The interval at which deferred answers are polled without a wake-up.
const DEFERRED_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Answers the single request of a dedicated stream, on that stream.
pub(super) async fn serve_stream(
    mut send: SendStream,
    mut recv: RecvStream,
    from: Caller,
    serve: &dyn Serve,
    timer: &PeerTimer,
    freshness: &Freshness,
) -> Result<(), ReadError> {
    let clock = &timer.context.clock;
    // An echo has no header. Returning ends the stream, which is the answer to it.
    let header = stream::read_header(&mut recv).await?;
    let now = clock.now();
    let earlier = Instant::from_origin(now.since_origin().saturating_sub(REQUEST_STALE / 2));
    let is_fresh = freshness.is_fresh(now, header.sent)
        || timer.context.vitals.has_kept_waiting(from.node, earlier, now);
    let request = stream::read_payload(timer, &mut recv, header.payload_len).await?;
    serve.wake(clock.now());
    if !is_fresh {
        return Err(ReadError::Stale);
    }
    let answer = match serve.serve(from, &request, header.budget) {
        ServerAnswer::Now(answer) => answer,
        ServerAnswer::Later(mut answer) => loop {
            if let Some(answer) = within(DEFERRED_POLL_INTERVAL, &mut answer).await {
                break answer;
            }
        },
    };
    drop(request);
    let header = FrameHeader::answer(header.id, answer.len());
    stream::write_frame(timer, &mut send, header, answer).await
}

/// The server side of one lane.
pub(super) struct LaneServer {
    timer: Arc<PeerTimer>,
    /// Whether the caller answers roll calls.
    has_roll_calls: bool,
    context: Arc<Context>,
    connection: Connection,
    from: Caller,
    serve: Arc<dyn Serve>,
    outbox: Arc<Outbox>,
    freshness: Arc<Freshness>,
}

/// The content of the read buffer after a batch.
enum BufferRemainder {
    /// At most an incomplete request.
    Incomplete,
    /// At least one complete request, which was not served because the batch ran out of time.
    MoreRequests,
    /// A request that is past its budget, although the caller may still be waiting for it.
    LateRequest,
}

/// The unsent answers. Outlives the lane while deferred answers are pending.
#[derive(Default)]
struct Outbox {
    answers: Mutex<BytesMut>,
    /// Notified when there are answers to write.
    filled: Notify,
    /// Notified when capacity is freed: answers were written, or a deferred one completed.
    drained: Notify,
    /// The number of pending deferred answers and of large answers being sent.
    pending: AtomicUsize,
}

impl LaneServer {
    pub(super) fn new(
        context: &Arc<Context>,
        connection: &Connection,
        from: Caller,
        serve: Arc<dyn Serve>,
        protocol: u16,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            timer: PeerTimer {
                context: Arc::clone(context),
                node: from.node,
                lane: Some(connection.clone()),
                write_turn: Semaphore::new(1).into(),
            }
            .into(),
            has_roll_calls: Feature::LivenessChecks.is_at(protocol),
            connection: connection.clone(),
            from,
            serve,
            outbox: Arc::default(),
            freshness: Freshness::new(REQUEST_STALE).into(),
        }
    }

    /// Serves the lane until its connection ends.
    pub(super) async fn run(self, send: SendStream, recv: RecvStream) {
        let Self { connection, from, .. } = &self;
        let _noticed_by_the_first_write = send.set_priority(URGENT);
        let error = tokio::select! {
            biased;
            error = self.read_requests(recv) => error,
            error = self.write_answers(send) => error,
            error = when_woken(self.accept_large_requests()) => error,
        };
        if let ReadError::Frame(broken) = &error {
            let reason = broken.to_string();
            tracing::warn!(node = %from.node, reason, "peer broke the protocol");
            connection.close(close::PROTOCOL, reason.as_bytes());
        } else if matches!(error, ReadError::Stale) {
            // A request is *stale* if it is too old to be executed. Its age is estimated as its
            // delay minus the connection's *baseline*, the smallest recent delay on the connection.
            // If the baseline is wrong, later requests would appear too old as well. So close the
            // connection: the next one gets a new baseline.
            tracing::info!(node = %from.node, "peer's lane closed: its requests are stale");
            connection.close(close::DONE, b"stale");
        } else {
            tracing::debug!(node = %from.node, %error, "peer's lane ended");
        }
    }

    /// Asks the caller which requests it still waits for.
    async fn call_roll(&self) -> Result<RollCall, ReadError> {
        let clock = &*self.context.clock;
        let mut roll = RollCall::ask(&self.connection, clock).await.ok_or(ReadError::CutOff)?;
        let now = clock.now();
        let is_recent = self.freshness.check(now, roll.stamp, SIGN_HOLDS / 2) == Timeliness::InTime;
        if is_recent || self.context.vitals.has_kept_waiting(self.from.node, roll.valid_until, now)
        {
            roll.extend(now);
        }
        // If an answer that came at once seems late too, the baseline is wrong.
        if !is_recent && roll.round_trip < SIGN_HOLDS / 4 {
            return Err(ReadError::Stale);
        }
        Ok(roll)
    }

    async fn read_requests(&self, mut recv: RecvStream) -> ReadError {
        let mut buffer = BytesMut::new();
        let mut answers = BytesMut::new();
        let mut roll = None;
        loop {
            if let Err(error) = recv.read(&mut buffer, LANE_READ_BUFFER).await {
                return error.into();
            }
            loop {
                let mut later = Vec::new();
                let served = self.serve_some(&mut buffer, &mut answers, &mut later, roll.as_ref());
                self.answer_later(later);
                self.outbox.put(&mut answers);
                match served {
                    Ok(BufferRemainder::Incomplete) => break,
                    // Let the other tasks of this thread run.
                    Ok(BufferRemainder::MoreRequests) => tokio::task::yield_now().await,
                    Ok(BufferRemainder::LateRequest) => match self.call_roll().await {
                        Ok(answer) => roll = Some(answer),
                        Err(error) => return error,
                    },
                    Err(error) => return error,
                }
            }
            self.outbox.wait_for_capacity().await;
        }
    }

    /// Serves the complete requests in `buffer`, for at most [`BATCH_TIME`].
    fn serve_some(
        &self,
        buffer: &mut BytesMut,
        answers: &mut BytesMut,
        later: &mut Vec<DeferredAnswer>,
        roll: Option<&RollCall>,
    ) -> Result<BufferRemainder, ReadError> {
        let received = self.context.clock.now();
        let mut now = received;
        self.serve.wake(received);
        for count in 1usize.. {
            let Some(header) = FrameHeader::decode(buffer, LANE_PAYLOAD_MAX)? else { break };
            if buffer.len() < header.frame_len() {
                break;
            }
            if count % CLOCK_EVERY == 0 {
                now = self.context.clock.now();
                if now.saturating_since(received) >= BATCH_TIME {
                    return Ok(BufferRemainder::MoreRequests);
                }
            }
            if count % READ_AHEAD_MAX == 1 && buffer.len() > header.frame_len() {
                self.serve.prepare(&mut payloads(buffer).take(READ_AHEAD_MAX));
            }

            let payload = buffer.get(HEADER_LEN..header.frame_len());
            if let (Some(payload), FrameKind::Request) = (payload, header.kind) {
                let mut timeliness = self.freshness.check(now, header.sent, header.budget);
                if timeliness != Timeliness::InTime && self.has_roll_calls {
                    timeliness = match roll.and_then(|roll| roll.is_awaited(&header, now)) {
                        Some(true) => Timeliness::InTime,
                        Some(false) => Timeliness::Late,
                        None => return Ok(BufferRemainder::LateRequest),
                    };
                }
                let budget = header.budget.saturating_sub(now.saturating_since(received));
                match timeliness {
                    Timeliness::InTime => {
                        let answer = self.serve.serve(self.from, payload, budget);
                        self.answer(header.id, answer, answers, later);
                    }
                    Timeliness::Late => self.context.metrics.stale.increment(1),
                    Timeliness::Stale => {
                        self.context.metrics.stale.increment(1);
                        return Err(ReadError::Stale);
                    }
                }
            }
            buffer.advance(header.frame_len());
        }
        Ok(BufferRemainder::Incomplete)
    }

    fn answer(
        &self,
        id: u64,
        served: ServerAnswer,
        answers: &mut BytesMut,
        later: &mut Vec<DeferredAnswer>,
    ) {
        match served {
            ServerAnswer::Now(answer) if answer.len() <= LANE_PAYLOAD_MAX => {
                encode_frame(FrameHeader::answer(id, answer.len()), &answer, answers);
            }
            ServerAnswer::Now(answer) => {
                send_large(Arc::clone(&self.timer), id, answer, PendingGuard::new(&self.outbox));
            }
            ServerAnswer::Later(answer) => {
                later.push(DeferredAnswer { id, answer, guard: PendingGuard::new(&self.outbox) });
            }
        }
    }

    /// Sends each deferred answer when it is ready. Requests that arrived together usually complete
    /// together, so one task waits for many.
    fn answer_later(&self, mut later: Vec<DeferredAnswer>) {
        while !later.is_empty() {
            let mut together = later.split_off(later.len().saturating_sub(DEFERRED_PER_TASK));
            let timer = Arc::clone(&self.timer);
            tasks::spawn("later answers", async move {
                while !together.is_empty() {
                    let all = poll_fn(|context| {
                        together.retain_mut(|later| later.poll(&timer, context).is_pending());
                        if together.is_empty() { Poll::Ready(()) } else { Poll::Pending }
                    });
                    // A deferred answer checks its deadline only when it is polled, and sets no
                    // timer. So poll at intervals even without a wake-up.
                    let _polled_again_on_timeout = within(DEFERRED_POLL_INTERVAL, all).await;
                }
            });
        }
    }

    async fn write_answers(&self, mut send: SendStream) -> ReadError {
        let mut out = BytesMut::new();
        loop {
            self.outbox.take(&mut out);
            if out.is_empty() {
                self.outbox.filled.notified().await;

                continue;
            }
            if let Err(error) = send.write(Bytes::copy_from_slice(&out)).await {
                return error.into();
            }
            out.clear();
            self.outbox.drained.notify_one();
        }
    }

    /// Serves requests that arrive on dedicated streams. QUIC limits their concurrency.
    async fn accept_large_requests(&self) -> ReadError {
        loop {
            let (send, recv) = match self.connection.accept_bi().await {
                Ok(streams) => streams,
                Err(error) => return error.into(),
            };
            let from = self.from;
            let serve = Arc::clone(&self.serve);
            let timer = Arc::clone(&self.timer);
            let freshness = Arc::clone(&self.freshness);
            tasks::spawn("large request", async move {
                let served = serve_stream(send, recv, from, &*serve, &timer, &freshness).await;
                if let Err(error) = served {
                    tracing::debug!(node = %from.node, %error, "large request was not answered");
                }
            });
        }
    }
}

/// Iterates over the payloads of the complete frames at the start of `buffer`.
fn payloads(buffer: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = buffer;
    std::iter::from_fn(move || {
        let header = FrameHeader::decode(rest, LANE_PAYLOAD_MAX).ok()??;
        let (frame, behind) = rest.split_at_checked(header.frame_len())?;
        rest = behind;
        frame.get(HEADER_LEN..)
    })
}

/// An answer that is not ready yet.
struct DeferredAnswer {
    id: u64,
    answer: BoxFuture<'static, Bytes>,
    guard: PendingGuard,
}

impl DeferredAnswer {
    /// Sends the answer if it is ready.
    fn poll(&mut self, timer: &Arc<PeerTimer>, context: &mut Polling<'_>) -> Poll<()> {
        let answer = ready!(self.answer.as_mut().poll(context));
        let outbox = &self.guard.0;
        if answer.len() <= LANE_PAYLOAD_MAX {
            outbox.put_one(FrameHeader::answer(self.id, answer.len()), &answer);
        } else {
            send_large(Arc::clone(timer), self.id, answer, PendingGuard::new(outbox));
        }
        Poll::Ready(())
    }
}

/// Sends an answer on a dedicated stream. A failure is not reported to the calling node, which sees
/// a lost connection or a timeout.
fn send_large(timer: Arc<PeerTimer>, id: u64, answer: Bytes, guard: PendingGuard) {
    tasks::spawn("large answer", async move {
        if let Some(lane) = &timer.lane
            && let Ok(mut send) = lane.open_uni().await
        {
            let header = FrameHeader::answer(id, answer.len());
            if let Err(error) = stream::write_frame(&timer, &mut send, header, answer).await {
                tracing::debug!(%error, "large answer was not sent");
            }
        }
        drop(guard);
    });
}

impl Outbox {
    fn lock(&self) -> MutexGuard<'_, BytesMut> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves `answers` into the outbox, leaving the buffer empty.
    fn put(&self, answers: &mut BytesMut) {
        if answers.is_empty() {
            return;
        }
        {
            let mut waiting = self.lock();
            if waiting.is_empty() {
                std::mem::swap(&mut *waiting, answers);
            } else {
                waiting.extend_from_slice(answers);
            }
        }
        answers.clear();
        self.filled.notify_one();
    }

    fn put_one(&self, header: FrameHeader, answer: &[u8]) {
        encode_frame(header, answer, &mut self.lock());
        self.filled.notify_one();
    }

    /// Moves the unsent answers to `out`, which must be empty.
    fn take(&self, out: &mut BytesMut) {
        std::mem::swap(&mut *self.lock(), out);
    }

    /// Waits until both the unsent and the pending answers are below their limits.
    async fn wait_for_capacity(&self) {
        while self.lock().len() > LANE_ANSWERS_MAX
            || self.pending.load(Ordering::Relaxed) >= DEFERRED_REQUESTS_MAX
        {
            self.drained.notified().await;
        }
    }
}

/// A guard that counts one deferred answer, or one large answer being sent.
struct PendingGuard(Arc<Outbox>);

impl PendingGuard {
    fn new(outbox: &Arc<Outbox>) -> Self {
        outbox.pending.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(outbox))
    }
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        let before = self.0.pending.fetch_sub(1, Ordering::Relaxed);
        if before >= DEFERRED_REQUESTS_MAX {
            self.0.drained.notify_one();
        }
    }
}
