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
use chickadee_base::runtime::clock::timer_now;
use flights::{LoadEnd, Reading};
use lease::Claim;

use crate::{Cache, Error};

/// The most loads that a caller waits for. The second keeps one failure from failing all callers.
const AWAITED_MAX: u64 = 2;
/// The shortest wait that ends in a shared failure. A loader that fails at once, for example on an
/// invalid id, thus gives each caller its own error.
const FAILING_WAIT_MIN: Duration = Duration::from_millis(100);

/// The reason why [`Cache::get_or_load`] returned no value.
#[derive(Debug, thiserror::Error)]
pub enum LoadError<E> {
    /// This caller's loader failed. Nothing was stored.
    #[error("{0}")]
    Loader(E),
    /// This caller's loader did not run: the key could not be read, or the loaders of others have
    /// failed ([`Error::LoadFailed`]).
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
    /// | that load fails too | those who waited for both, and 100 ms, get [`Error::LoadFailed`] |
    /// | the value cannot be stored | it is returned all the same, and the log has a warning |
    /// | its node dies or stops | another caller loads after about 5 seconds |
    /// | the key is written meanwhile | that value stays, and is returned |
    /// | [`Cache::delete`] or a flush runs meanwhile | the result is returned, but not stored |
    /// | the slot moves, or has hundreds of loads at once | the same may happen |
    ///
    /// Errors are not cached, so let the loader return an ordinary result such as "not found" as a
    /// value.
    ///
    /// A Redis client's `DEL` of the missing key does not affect a load. A loader must not load its
    /// own key, because it would wait for itself.
    ///
    /// The right to load is a key with the prefix `chickadee:loading:`. A second loader can start
    /// during a network split, or if that key is evicted, which `memory.protect` can prevent.
    /// Each node loads for itself if that key cannot be written, or after two loads in vain.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::io;
    /// use std::time::Duration;
    ///
    /// # use chickadee_node as chickadee;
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
        let arrival = timer_now();
        let caller = self.flights.join(self.db, key.clone());
        let turn = caller.wait_for_turn().await;
        if let Some(value) = turn.shared_value() {
            return Ok(value);
        }
        let grant = loop {
            let awaited = turn.awaited();
            if awaited.failed >= AWAITED_MAX && timer_now() >= arrival + FAILING_WAIT_MIN {
                return Err(Error::LoadFailed.into());
            }
            match lease::claim(self, key.clone(), ttl, awaited.all < AWAITED_MAX).await {
                Ok(Claim::Found(reading)) => return Ok(turn.share(reading)),
                Ok(Claim::Ended(end)) => turn.record(end),
                Ok(Claim::Granted(grant)) => break Ok(Some(grant)),
                Ok(Claim::Taken) => break Ok(None),
                Err(error) => break Err(error),
            }
        };
        let arrivals = self.flights.arrivals();
        // The error must not live across an await, because it need not be `Send`.
        let value = match loader().await {
            Ok(value) => Bytes::copy_from_slice(value.as_ref()),
            Err(error) => {
                turn.record(LoadEnd::Failed);
                if let Ok(Some(grant)) = grant {
                    turn.defer_next(grant.fail());
                }
                return Err(LoadError::Loader(error));
            }
        };
        let stored = match grant {
            Ok(Some(grant)) => grant.fill(value.clone()).await,
            other => other.map(|_| None),
        };
        let stored = stored.inspect_err(|error| self.flights.note_refusal(error)).ok().flatten();
        if stored.is_none() {
            turn.record(LoadEnd::Unstored);
        }
        Ok(turn.share(stored.unwrap_or(Reading { value, arrivals })))
    }
}
