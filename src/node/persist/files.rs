//! Asynchronous file access for a running node.
//!
//! Calls run one at a time on a dedicated thread, so that a slow disk delays only the tasks that
//! wait for it.

use std::sync::Arc;

use chickadee_system::metrics::GaugeGuard;
use chickadee_system::runtime::tasks::Executor;
use metrics::Gauge;
use tokio::sync::Semaphore;

use super::storage::{Storage, StorageError};

/// A handle to a node's files. Clones share the thread.
///
/// The queue of calls has no limit of its own. Each component of the node must await its call
/// before it makes another, so that the queue never holds more calls than there are components that
/// use files.
#[derive(Clone)]
pub(crate) struct Files {
    storage: Arc<dyn Storage>,
    thread: Executor,
    turn: Arc<Semaphore>,
    waiting: Gauge,
}

impl Files {
    /// Creates a handle that accesses `storage` only on `thread`.
    pub(crate) fn new(storage: Arc<dyn Storage>, thread: Executor, waiting: Gauge) -> Self {
        Self { storage, thread, turn: Arc::new(Semaphore::new(1)), waiting }
    }

    /// Returns a handle with its own queue, on another thread.
    pub(crate) fn on_thread(&self, thread: Executor) -> Self {
        Self::new(Arc::clone(&self.storage), thread, self.waiting.clone())
    }

    /// Releases the storage after all earlier calls, even if the caller stops waiting. Later calls
    /// fail.
    pub(crate) async fn close(&self) {
        let Self { storage, turn, .. } = self.clone();
        let closed = self.thread.run("close files", async move {
            let _last_turn = turn.acquire().await;
            turn.close();
            storage.release();
        });
        closed.await;
    }

    /// Runs `work` after all earlier calls. Once its turn has come, `work` completes even if the
    /// caller stops waiting.
    pub(crate) async fn run<T, E>(
        &self,
        work: impl FnOnce(&dyn Storage) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<StorageError> + Send + 'static,
    {
        let _waits = GaugeGuard::new(&self.waiting);
        let turn =
            Arc::clone(&self.turn).acquire_owned().await.map_err(|_| StorageError::Stopped)?;
        let storage = Arc::clone(&self.storage);
        let done = self.thread.run("files", async move {
            let _turn = turn;
            let stall = storage.stall();
            if !stall.is_zero() {
                tokio::time::sleep(stall).await;
            }
            work(&*storage)
        });
        done.await.unwrap_or_else(|| Err(StorageError::Stopped.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chickadee_system::metrics::Metrics;
    use chickadee_system::runtime::clock::within;

    use super::*;
    use crate::persist::MemoryStorage;

    #[tokio::test(start_paused = true)]
    async fn calls_complete_in_order_even_if_abandoned() {
        let storage = MemoryStorage::default();
        storage.set_stall(Duration::from_millis(1_500));
        let waiting = Metrics::unregistered().cluster.files_waiting;
        let files = Files::new(Arc::new(storage.clone()), Executor::Caller, waiting);
        let write = |contents: &'static [u8]| files.run(move |it| it.write("a", contents));
        assert!(within(Duration::from_secs(1), write(b"one")).await.is_none());
        assert!(storage.read("a").unwrap().is_none());
        let (two, three) = tokio::join!(write(b"two"), write(b"three"));
        assert!(two.is_ok() && three.is_ok());
        assert_eq!(storage.read("a").unwrap().unwrap(), b"three");
        let read: Result<_, StorageError> = files.run(|it| it.read("a")).await;
        assert_eq!(read.unwrap().unwrap(), b"three");
    }
}
