//! [`Cache::get_or_load`]: one loader for a missing key in the whole cluster.
//!
//! - `flights` lets one of a node's callers act for all of them.
//! - `lease` lets one node load, while the others poll.
//! - `lease_key` names the key that stores a lease.

pub(super) mod flights;
mod lease;
pub(super) mod lease_key;

use std::time::Duration;

use bytes::Bytes;

use crate::node::{Cache, Error};

use lease::Claim;

/// The reason why [`Cache::get_or_load`] returned no value.
#[derive(Debug, thiserror::Error)]
pub enum LoadError<E> {
    /// This caller's loader failed. Nothing was stored.
    #[error("{0}")]
    Loader(E),
    /// The cache failed, before or after the loader ran. The caller may ask its source directly.
    #[error(transparent)]
    Cache(#[from] Error),
}

impl Cache {
    /// Returns the value of a key. If it is missing, one caller in the whole cluster runs its
    /// `loader` and stores the result for `ttl`, while the others wait for that value.
    ///
    /// | if | then |
    /// |---|---|
    /// | the loader takes long | the others keep waiting, so give it a timeout |
    /// | it fails, panics or is cancelled | only its caller fails, and another caller loads |
    /// | its node dies or stops | another caller loads after about 5 seconds |
    /// | the key is written meanwhile | that value stays, and is returned |
    /// | [`Cache::delete`] or a flush runs meanwhile | the result goes only to its own caller |
    /// | the slot moves, or has hundreds of loads at once | the same may happen |
    ///
    /// A Redis client's `DEL` of the missing key does not affect a load. A loader must not load its
    /// own key, because it would wait for itself.
    ///
    /// The right to load is a key with the prefix `chickadee:loading:`. A second loader can start
    /// during a network split, or if that key is evicted, which `memory.protect` can prevent.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::io;
    /// use std::time::Duration;
    ///
    /// use chickadee::{Cache, LoadError};
    ///
    /// # async fn query_name(id: u32) -> io::Result<String> { Ok(id.to_string()) }
    /// async fn name(cache: &Cache, id: u32) -> Result<Vec<u8>, LoadError<io::Error>> {
    ///     let ttl = Duration::from_secs(60);
    ///     Ok(cache.get_or_load(format!("name:{id}"), ttl, || query_name(id)).await?.into())
    /// }
    /// ```
    pub async fn get_or_load<V: AsRef<[u8]>, E, F: Future<Output = Result<V, E>>>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: Duration,
        loader: impl FnOnce() -> F,
    ) -> Result<Bytes, LoadError<E>> {
        if let Some(value) = self.get(key.as_ref()).await? {
            return Ok(value);
        }
        let key = Bytes::copy_from_slice(key.as_ref());
        let caller = self.flights.join(self.db, key.clone());
        let turn = caller.wait_for_turn().await;
        if let Some(value) = turn.shared_value() {
            return Ok(value);
        }
        let reading = match lease::claim(self, key, ttl).await? {
            Claim::Found(reading) => reading,
            Claim::Granted(grant) => {
                let value =
                    Bytes::copy_from_slice(loader().await.map_err(LoadError::Loader)?.as_ref());
                let Some(reading) = grant.fill(value.clone()).await? else { return Ok(value) };
                reading
            }
        };
        let value = reading.value.clone();
        turn.share(reading);
        Ok(value)
    }
}
