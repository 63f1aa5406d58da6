//! Reads the files of the users for `ACL LOAD`, without blocking a shard thread.
//!
//! A connection awaits the read before it runs the command, or queues it in a transaction. The
//! command then applies the latest read, so it never undoes a reload that came in between.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_system::config::ClientConfig;
use chickadee_system::runtime::clock::within;
use chickadee_system::runtime::tasks::{lock, run_blocking};
use tokio::sync::Semaphore;

use crate::auth::acl::Users;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of the latest read of the password file and the ACL file.
pub(crate) struct UserFiles {
    latest: Mutex<Result<Arc<Users>, String>>,
    /// Held during a read, so that a hung file system blocks only one thread.
    turn: Arc<Semaphore>,
}

impl UserFiles {
    pub(crate) fn new(users: Arc<Users>) -> Self {
        Self { latest: Mutex::new(Ok(users)), turn: Arc::new(Semaphore::new(1)) }
    }

    /// Reads the files that `config` names, and records the result.
    pub(crate) async fn read_again(self: Arc<Self>, config: ClientConfig) {
        let read = async {
            let turn = Arc::clone(&self.turn).acquire_owned().await;
            run_blocking(move || (Users::read(&config), turn)).await
        };
        match within(READ_TIMEOUT, read).await.flatten() {
            Some((users, _turn)) => {
                self.record_read(users.map(Arc::new).map_err(|error| error.to_string()));
            }
            None => self.record_read(Err("the ACL file could not be read in time".to_owned())),
        }
    }

    pub(crate) fn record_read(&self, users: Result<Arc<Users>, String>) {
        *lock(&self.latest) = users;
    }

    pub(crate) fn latest_read(&self) -> Result<Arc<Users>, String> {
        lock(&self.latest).clone()
    }
}
