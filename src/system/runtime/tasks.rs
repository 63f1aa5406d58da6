//! Named tasks, the groups and threads that own them, and latches that signal readiness.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chickadee_base::limits::THREAD_STACK;
use chickadee_base::log;
use chickadee_base::log::error;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A boxed future that may be sent between threads.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Tasks that start and stop together. Clones share the group.
#[derive(Clone, Debug)]
pub struct TaskGroup {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    stop: watch::Sender<bool>,
    tasks: Mutex<Tasks>,
}

/// The tasks of a group that may still run, with their names.
#[derive(Debug)]
struct Tasks {
    handles: Vec<(&'static str, JoinHandle<()>)>,
    /// The number of handles at which the handles of finished tasks are removed.
    sweep_at: usize,
}

/// The minimum number of handles before those of finished tasks are removed. Each closed client
/// connection leaves a handle behind.
const SWEEP_ABOVE: usize = 256;

impl Tasks {
    fn push(&mut self, name: &'static str, handle: JoinHandle<()>) {
        if self.handles.len() >= self.sweep_at {
            self.handles.retain(|(_, task)| !task.is_finished());
            // Doubling keeps the amortized cost per task constant.
            self.sweep_at = SWEEP_ABOVE.max(2 * self.handles.len());
        }
        self.handles.push((name, handle));
    }
}

impl TaskGroup {
    /// Creates an empty group.
    pub fn new() -> Self {
        let tasks = Tasks { handles: Vec::new(), sweep_at: SWEEP_ABOVE };
        Self { inner: Arc::new(Inner { stop: watch::Sender::new(false), tasks: tasks.into() }) }
    }

    /// Runs `future` as a task of the group on the current runtime.
    pub fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        lock(&self.inner.tasks).push(name, spawn(name, future));
    }

    /// Runs `future` as a task of the group on `executor`.
    pub fn spawn_on(
        &self,
        executor: &Executor,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        lock(&self.inner.tasks).push(name, executor.spawn(name, future));
    }

    /// Returns a signal that fires when the group is asked to stop.
    pub fn stop_signal(&self) -> Stop {
        Stop(self.inner.stop.subscribe())
    }

    /// Asks every task to stop, without waiting.
    pub fn stop(&self) {
        self.inner.stop.send_replace(true);
    }

    /// Asks every task to stop and waits at most `grace`. Remaining tasks are aborted and logged.
    pub async fn stop_and_join(&self, grace: Duration) {
        self.stop();
        let tasks = std::mem::take(&mut lock(&self.inner.tasks).handles);
        let deadline = tokio::time::sleep(grace);
        tokio::pin!(deadline);
        for (name, mut task) in tasks {
            tokio::select! {
                biased;
                _ = &mut task => {}
                () = &mut deadline => {
                    if !task.is_finished() {
                        log::warn!(task = name, "task did not stop in time and was aborted");
                        task.abort();
                    }
                }
            }
        }
    }

    /// Aborts every task immediately. The simulator uses this to crash a node.
    pub fn abort(&self) {
        self.stop();
        for (_, task) in std::mem::take(&mut lock(&self.inner.tasks).handles) {
            task.abort();
        }
    }
}

impl Default for TaskGroup {
    fn default() -> Self {
        Self::new()
    }
}

/// A signal that fires when its [`TaskGroup`] is asked to stop.
#[derive(Clone, Debug)]
pub struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Waits until the group is asked to stop, or is dropped.
    pub async fn stopped(&mut self) {
        let _gone_counts_as_stopped = self.0.wait_for(|stopped| *stopped).await;
    }

    /// Runs `work` until it completes or the group stops.
    pub async fn until(&mut self, work: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.stopped() => {}
            () = work => {}
        }
    }

    /// Sleeps for `span`. Returns `false` as soon as the group is asked to stop, and `true` after
    /// the full time.
    pub async fn sleep(&mut self, span: Duration) -> bool {
        tokio::select! {
            biased;
            () = self.stopped() => false,
            () = tokio::time::sleep(span) => true,
        }
    }
}

/// Runs `future` as a named task of the current runtime.
///
/// A panic in it is logged with the task's name; with `panic = "abort"` it ends the process.
pub fn spawn(
    name: &'static str,
    future: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    Executor::Caller.spawn(name, future)
}

/// Runs `work`, which may block without limit, on a thread of the runtime's pool. Returns `None` if
/// it panicked or the runtime has shut down. It cannot be cancelled, so callers run one at a time.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    tokio::task::spawn_blocking(work).await.ok()
}

/// Starts a thread that nothing waits for, not even the exit of the process.
pub fn start_detached(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

async fn named(name: &'static str, future: BoxFuture<'static, ()>) {
    struct Named(&'static str);
    impl Drop for Named {
        fn drop(&mut self) {
            if std::thread::panicking() {
                error!(task = self.0, "task panicked");
            }
        }
    }
    let _named = Named(name);
    future.await;
}

/// A task that is aborted when this is dropped.
#[derive(Debug)]
pub struct AbortOnDrop(pub JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The runtime on which a task is spawned.
#[derive(Clone, Debug)]
pub enum Executor {
    /// The caller's runtime. A simulated node has only this one.
    Caller,
    /// The runtime of a dedicated thread.
    Thread(tokio::runtime::Handle),
}

impl Executor {
    /// Returns the executor of the calling thread.
    pub fn current() -> Self {
        Self::Thread(tokio::runtime::Handle::current())
    }

    /// Runs `future` as a named task on this executor.
    pub fn spawn(
        &self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.spawn_boxed(named(name, Box::pin(future)))
    }

    /// Spawns a future that was already boxed. The runtime's code for a task is large, and would
    /// otherwise be compiled once for each future type.
    #[expect(clippy::disallowed_methods, reason = "this is the place that spawns")]
    fn spawn_boxed(&self, future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        match self {
            Self::Caller => tokio::spawn(future),
            Self::Thread(handle) => handle.spawn(future),
        }
    }

    /// Returns a timer of this executor. Any thread may await it while the executor runs.
    pub fn timer(&self, span: Duration) -> tokio::time::Sleep {
        let _context = match self {
            Self::Caller => None,
            Self::Thread(handle) => Some(handle.enter()),
        };
        tokio::time::sleep(span)
    }

    /// Runs `future` on this executor and returns its output; `None` if the runtime has shut down.
    pub async fn run<T: Send + 'static>(
        &self,
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.spawn(name, async move {
            // The caller may have stopped waiting for the output.
            let _unheard = sender.send(future.await);
        });
        receiver.await.ok()
    }
}

/// A thread with a single-threaded runtime of its own; it ends when this is dropped.
#[derive(Debug)]
pub struct RuntimeThread {
    executor: Executor,
    stop: Option<tokio::sync::oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl RuntimeThread {
    /// Starts the thread.
    pub fn start(name: &str) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let origin = crate::runtime::beat::WheelOrigin::now();
        let executor = Executor::Thread(runtime.handle().clone());
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).stack_size(THREAD_STACK);
        let thread = thread.spawn(move || {
            origin.align_thread();
            // An error means that the sender was dropped, which is also a stop.
            let _either_is_a_stop = runtime.block_on(stopped);
            runtime.shutdown_background();
        })?;
        Ok(Self { executor, stop: Some(stop), thread: Some(thread) })
    }

    /// Returns the executor of this thread.
    pub const fn executor(&self) -> &Executor {
        &self.executor
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        let own = self.thread.as_ref().map(|thread| thread.thread().id());
        if let Some(thread) = self.thread.take()
            && own != Some(std::thread::current().id())
        {
            // The thread's panic was logged where it happened.
            let _panicked = thread.join();
        }
    }
}

/// A condition that becomes true (*open*) once and stays true. Any number of tasks may wait for it.
#[derive(Clone, Debug)]
pub struct Latch(Arc<LatchState>);

#[derive(Debug, Default)]
struct LatchState {
    /// A copy of the value in `waiters`, which can be read without a lock.
    is_open: AtomicBool,
    waiters: watch::Sender<bool>,
}

impl Latch {
    /// Creates a closed latch.
    pub fn new() -> Self {
        Self(Arc::default())
    }

    /// Opens the latch permanently.
    pub fn open(&self) {
        self.0.is_open.store(true, Ordering::Release);
        self.0.waiters.send_replace(true);
    }

    /// Returns whether the latch is open.
    pub fn is_open(&self) -> bool {
        self.0.is_open.load(Ordering::Acquire)
    }

    /// Waits until the latch is open.
    pub async fn opened(&self) {
        let mut receiver = self.0.waiters.subscribe();
        let _sender_lives_in_self = receiver.wait_for(|open| *open).await;
    }
}

impl Default for Latch {
    fn default() -> Self {
        Self::new()
    }
}

/// Yields to the tasks that are ready on this thread. Unlike [`tokio::task::yield_now`], it does
/// not poll the operating system for more events.
pub async fn requeue() {
    let mut has_waited = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return std::task::Poll::Ready(());
        }
        context.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}

/// Locks a mutex, ignoring poisoning.
///
/// A panic aborts a release build (`panic = "abort"`), so a poisoned lock is only seen in builds
/// that unwind, such as tests.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
