//! `WATCH`: keys that must not have changed when a transaction runs.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::limits::READ_AHEAD_MAX;
use chickadee_base::resp::{Proto, errors};
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, Slot};
use chickadee_command::{Id, WatchedState, transaction};
use chickadee_system::runtime::tasks::BoxFuture;
use futures_util::future::try_join_all;

use super::Coordinator;
use crate::routing::call::plan::Port;
use crate::routing::call::{ReplyOptions, error_reply};

/// A key that a client watches.
#[derive(Clone, Debug)]
pub struct WatchedKey {
    /// Its database.
    pub db: Db,
    /// Its name.
    pub key: Bytes,
    /// Its state at the time of `WATCH`.
    pub seen: WatchedState,
}

impl Coordinator {
    /// Reads the current state of keys for `WATCH`. The error is the encoded reply to send to the
    /// client.
    pub(crate) fn watch(
        self: &Arc<Self>,
        port: Port,
        db: Db,
        proto: Proto,
        names: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Vec<WatchedKey>, Bytes>> {
        let coordinator = Arc::clone(self);
        Box::pin(async move {
            let slots = names.iter().map(|name| slot_of(name));
            if port == Port::Cluster && !are_equal(slots) {
                return Err(error_reply(proto, errors::CROSSSLOT));
            }
            let options = ReplyOptions { proto, port, reply_limit: 0 };
            let mut watched = Vec::with_capacity(names.len());
            for names in names.chunks(READ_AHEAD_MAX) {
                if !watched.is_empty() {
                    // Local keys are answered at once, so yield to the other tasks of this thread.
                    tokio::task::yield_now().await;
                }
                let watches = names.iter().map(|key| coordinator.watch_key(db, key, options));
                watched.extend(try_join_all(watches).await?);
            }
            Ok(watched)
        })
    }

    async fn watch_key(
        self: &Arc<Self>,
        db: Db,
        key: &Bytes,
        options: ReplyOptions,
    ) -> Result<WatchedKey, Bytes> {
        let args = [Bytes::from_static(b"watch"), key.clone()];
        let reply = self.run_at(Id::Watch, slot_of(key), db, &args, options).await;
        Ok(WatchedKey {
            db,
            key: key.clone(),
            seen: WatchedState::from_reply(&reply).ok_or(reply)?,
        })
    }
}

/// Returns the first arguments of the operation that runs a transaction in one slot. They make the
/// primary check that the watched keys are unchanged. The caller appends the commands.
pub(crate) fn watches(watched: &[WatchedKey]) -> Vec<Bytes> {
    let mut args = transaction::begin();
    for WatchedKey { db, key, seen } in watched {
        transaction::put_watch(&mut args, *db, key.clone(), *seen);
    }
    args
}

/// Returns whether all slots are the same.
pub(crate) fn are_equal(mut slots: impl Iterator<Item = Slot>) -> bool {
    let first = slots.next();
    slots.all(|slot| Some(slot) == first)
}
