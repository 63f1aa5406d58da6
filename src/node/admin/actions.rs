//! The actions that a node can be asked to perform over its admin socket.

use std::time::Duration;

use bytes::Bytes;
use chickadee_base::types::ClusterId;
use chickadee_system::runtime::tasks::BoxFuture;

use crate::admin::status::{
    ClusterLevel, Facts, FormReport, KeyChanged, KeyRow, LargestValue, LeaveForecast, Left,
    ReloadReport,
};

/// The future of an action. The error explains to an operator why nothing was done.
pub(crate) type ActionFuture<'a, T> = BoxFuture<'a, Result<T, String>>;

/// Actions of the node.
pub trait Actions: Send + Sync + 'static {
    /// Leaves the cluster permanently, within `timeout` or the configured timeout; the process then
    /// exits. If the node's data is not handed over in time, the node stays in the cluster unless
    /// `force` is set.
    fn leave(&self, timeout: Option<Duration>, force: bool) -> ActionFuture<'_, Left>;

    /// Predicts what a leave would evict. The default is for a node without data.
    fn forecast_leave(&self) -> ActionFuture<'_, LeaveForecast> {
        Box::pin(std::future::ready(Ok(LeaveForecast::default())))
    }

    /// Cancels a leave that was not forced, so that the node stays. The default refuses.
    fn cancel_leave(&self) -> ActionFuture<'_, ()> {
        Box::pin(std::future::ready(Err("this node cannot cancel a leave".to_owned())))
    }

    /// Goes on without the absent nodes, or forms a new cluster if the node has found none.
    fn form(&self) -> ActionFuture<'_, FormReport>;

    /// Removes a dead member, given by name or id, from the cluster at once.
    fn forget(&self, member: String) -> ActionFuture<'_, FormReport>;

    /// Changes a cluster-wide setting, given by its name in the section `cluster`.
    fn set_fact(&self, name: String, value: String) -> ActionFuture<'_, Facts>;

    /// Raises the cluster level as far as all members support.
    fn upgrade(&self) -> ActionFuture<'_, ClusterLevel>;

    /// Merges the cluster with another one of the same name that this node has kept out. The
    /// default is for a node that keeps no cluster out.
    fn merge(&self, id: ClusterId) -> ActionFuture<'_, ()> {
        Box::pin(std::future::ready(Err(format!("this node has not met cluster {id}"))))
    }

    /// Reads the settings and their files again, as on SIGHUP. The default refuses.
    fn reload(&self) -> ActionFuture<'_, ReloadReport> {
        Box::pin(std::future::ready(Err("this node takes no reloads".to_owned())))
    }

    /// Returns the gossip key ring, sorted by id.
    fn keys(&self) -> ActionFuture<'_, Vec<KeyRow>>;

    /// Returns the value that uses the most memory at this node, or `None` if all values are so
    /// small that the store packs them into shared pages, instead of allocating them separately.
    fn largest(&self) -> ActionFuture<'_, Option<LargestValue>>;

    /// Derives a key from the contents of a secret file, and adds it to the gossip key ring. Every
    /// member then accepts packets encrypted with that key.
    fn add_key(&self, contents: Bytes) -> ActionFuture<'_, KeyChanged>;

    /// Makes every member encrypt its gossip packets with the key `id` of the key ring.
    fn use_key(&self, id: u8) -> ActionFuture<'_, KeyChanged>;

    /// Removes the key `id` from the key ring. It must be a key that no member uses for encryption.
    fn remove_key(&self, id: u8) -> ActionFuture<'_, KeyChanged>;
}
