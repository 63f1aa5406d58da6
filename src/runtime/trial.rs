//! Switches that select between designs of the peer transport while they are compared.

use std::future::{Future, poll_fn};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::Interest;

use super::tasks::{self, lock};

pub(crate) struct Trial {
    pub(crate) ack: u32,
    pub(crate) cap: u32,
    pub(crate) least: u32,
    pub(crate) calls: u32,
    pub(crate) small: u32,
    pub(crate) requeue: u32,
    pub(crate) woken: u32,
    pub(crate) lazy: u32,
    pub(crate) recv: u32,
    pub(crate) mmsg: u32,
    pub(crate) hold: u32,
    pub(crate) ahold: u32,
    pub(crate) fill: u32,
    pub(crate) afill: u32,
    pub(crate) turn: u32,
    pub(crate) nap: u32,
    pub(crate) busy: u32,
    pub(crate) copy: u32,
    pub(crate) bytes: u32,
    pub(crate) join: u32,
    pub(crate) rfill: u32,
}

pub(crate) struct Switches;
pub(crate) static TRIAL: Switches = Switches;

impl std::ops::Deref for Switches {
    type Target = Trial;

    fn deref(&self) -> &Trial {
        let current: &'static Trial = **CURRENT.load();
        current
    }
}

static CURRENT: LazyLock<arc_swap::ArcSwap<&'static Trial>> = LazyLock::new(|| {
    if let Ok(path) = std::env::var("STANDIN_FILE") {
        std::thread::spawn(move || {
            let mut last = String::new();
            loop {
                std::thread::sleep(Duration::from_millis(100));
                let text = std::fs::read_to_string(&path).unwrap_or_default();
                if text != last {
                    CURRENT.store(Arc::new(parse(&text)));
                    last = text;
                }
            }
        });
    }
    arc_swap::ArcSwap::from_pointee(parse(""))
});

/// Returns how long to hold the next packet of a connection.
pub(crate) fn hold(
    connection: &quinn::Connection,
    quarters: u32,
    since: Duration,
) -> Option<Duration> {
    if quarters == 0 {
        return None;
    }
    let delay = connection.rtt().saturating_sub(connection.min_rtt()) * quarters / 4;
    let left = delay.min(Duration::from_millis(TRIAL.cap.into())).saturating_sub(since);
    (left >= Duration::from_micros(TRIAL.least.into())).then_some(left)
}

fn parse(text: &str) -> &'static Trial {
    let get = |name: &str, default: u32| {
        let listed = text.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        let value = listed.map(str::to_owned).or(std::env::var(format!("STANDIN_{name}")).ok());
        value.and_then(|it| it.parse().ok()).unwrap_or(default)
    };
    Box::leak(Box::new(Trial {
        cap: get("CAP", 10),
        least: get("LEAST", 1000),
        calls: get("CALLS", 1),
        small: get("SMALL", 0),
        ack: get("ACK", 0),
        requeue: get("RQ", 0),
        woken: get("WOKEN", 0),
        lazy: get("LAZY", 0),
        recv: get("RECV", 0),
        mmsg: get("MMSG", 0),
        hold: get("HOLD", 0),
        ahold: get("AHOLD", 0),
        fill: get("FILL", 0),
        afill: get("AFILL", 0),
        turn: get("TURN", 15),
        nap: get("NAP", 0),
        busy: get("BUSY", 100),
        copy: get("COPY", 0),
        bytes: get("BYTES", 4096),
        join: get("JOIN", 8192),
        rfill: get("RFILL", 0),
    }))
}

/// Yields while the thread has other work, for at most `micros`.
pub(crate) async fn fill(micros: u32, is_full: impl Fn() -> bool) {
    let start = Instant::now();
    let mut last = start;
    loop {
        tokio::task::yield_now().await;
        let now = Instant::now();
        if now - last < Duration::from_micros(TRIAL.turn.into())
            || now - start > Duration::from_micros(micros.into())
            || is_full()
        {
            return;
        }
        last = now;
    }
}

pub(crate) fn nap(builder: &mut tokio::runtime::Builder) {
    if TRIAL.nap == 0 {
        return;
    }
    let woke = Arc::new(Mutex::new(Instant::now()));
    let shared = Arc::clone(&woke);
    builder.on_thread_unpark(move || *lock(&shared) = Instant::now());
    builder.on_thread_park(move || {
        if lock(&woke).elapsed() > Duration::from_micros(TRIAL.busy.into()) {
            std::thread::sleep(Duration::from_micros(TRIAL.nap.into()));
        }
    });
}

#[derive(Default)]
struct Flag {
    is_idle: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.is_idle.store(false, Ordering::SeqCst);
        self.task.wake();
    }
}

/// Polls `future` only after its own waker was called.
pub(crate) async fn when_woken<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let flag = Arc::new(Flag::default());
    let waker = Waker::from(Arc::clone(&flag));
    poll_fn(|context| {
        if TRIAL.woken == 0 {
            return future.as_mut().poll(context);
        }
        flag.task.register(context.waker());
        if flag.is_idle.swap(true, Ordering::SeqCst) {
            return Poll::Pending;
        }
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

#[derive(Debug)]
pub(crate) struct QuicRuntime;

#[derive(Debug)]
struct LazyTimer {
    sleep: Pin<Box<tokio::time::Sleep>>,
    deadline: tokio::time::Instant,
}

impl quinn::AsyncTimer for LazyTimer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline.into();
        if TRIAL.lazy == 0 || self.deadline < self.sleep.deadline() {
            self.sleep.as_mut().reset(deadline.into());
        }
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(Future::poll(self.sleep.as_mut(), context));
            let deadline = self.deadline;
            if self.sleep.deadline() >= deadline {
                return Poll::Ready(());
            }
            self.sleep.as_mut().reset(deadline);
        }
    }
}

impl quinn::Runtime for QuicRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn quinn::AsyncTimer>> {
        if TRIAL.lazy == 0 {
            return quinn::TokioRuntime.new_timer(at);
        }
        let deadline = at.into();
        Box::pin(LazyTimer { sleep: Box::pin(tokio::time::sleep_until(deadline)), deadline })
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        quinn::TokioRuntime.spawn(future);
    }

    fn wrap_udp_socket(
        &self,
        socket: std::net::UdpSocket,
    ) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        if TRIAL.recv + TRIAL.mmsg == 0 {
            return quinn::TokioRuntime.wrap_udp_socket(socket);
        }
        let state = UdpSocketState::new((&socket).into())?;
        let io = Arc::new(tokio::net::UdpSocket::from_std(socket)?);
        Ok(Arc::new(Socket { io, state, queued: Arc::default() }))
    }

    fn now(&self) -> Instant {
        quinn::TokioRuntime.now()
    }
}

#[derive(Debug)]
struct Socket {
    io: Arc<tokio::net::UdpSocket>,
    state: UdpSocketState,
    queued: Arc<Mutex<Vec<(SocketAddr, Vec<u8>)>>>,
}

#[derive(Debug)]
struct Writable(Arc<tokio::net::UdpSocket>);

impl quinn::UdpPoller for Writable {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_send_ready(context)
    }
}

fn flush(io: &tokio::net::UdpSocket, queued: &[(SocketAddr, Vec<u8>)]) {
    use rustix::net::addr::SocketAddrArg;
    use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, sendmmsg};
    if queued.is_empty() {
        return;
    }
    let addresses: Vec<_> = queued.iter().map(|it| it.0.as_any()).collect();
    let slices: Vec<_> = queued.iter().map(|it| [IoSlice::new(&it.1)]).collect();
    let mut controls: Vec<_> = queued.iter().map(|_| SendAncillaryBuffer::default()).collect();
    let mut messages: Vec<_> = (addresses.iter().zip(&slices).zip(&mut controls))
        .map(|((address, slice), control)| MMsgHdr::new_with_addr(address, slice, control))
        .collect();
    let _lost_like_any_datagram = sendmmsg(io, &mut messages, SendFlags::empty());
}

impl quinn::AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn quinn::UdpPoller>> {
        Box::pin(Writable(Arc::clone(&self.io)))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if TRIAL.mmsg > 0 {
            let mut queued = lock(&self.queued);
            if transmit.segment_size.is_none() {
                if queued.is_empty() {
                    let (io, queued) = (Arc::clone(&self.io), Arc::clone(&self.queued));
                    tasks::spawn("flush", async move {
                        let all = std::mem::take(&mut *lock(&queued));
                        flush(&io, &all);
                    });
                }
                queued.push((transmit.destination, transmit.contents.to_vec()));
                return Ok(());
            }
            flush(&self.io, &std::mem::take(&mut *queued));
        }
        self.io.try_io(Interest::WRITABLE, || self.state.send((&*self.io).into(), transmit))
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.io.poll_recv_ready(context))?;
            let mut count = 0;
            let _counted = self.io.try_io(Interest::READABLE, || {
                count = self.state.recv((&*self.io).into(), buffers, meta)?;
                if TRIAL.recv > 0 && count < buffers.len() {
                    return Err(io::ErrorKind::WouldBlock.into());
                }
                Ok(())
            });
            if count > 0 {
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }
}
