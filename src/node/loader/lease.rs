//! The lease that lets one node load a key: a second key with a random token and an expiry.
//!
//! A task of the node acquires, renews and releases it. So a caller can vanish at any point, and a
//! loader may block its own thread. The value is stored only if the lease is still held, and the
//! key has not changed since before the loader began.

use std::time::Duration;

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::resp::Reply;
use chickadee_base::runtime::clock::within;
use chickadee_cluster::WatchedKey;
use tokio::sync::oneshot;

use super::flights::{LeaseResult, LoadEnd, Reading};
use super::lease_key::{failure_key, lease_key};
use crate::client::ttl_millis;
use crate::{Cache, Error};

/// The lifetime of a lease that is not renewed. It outlasts a failover of its slot.
const LEASE_TTL: Duration = Duration::from_secs(5);
const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// The first pause of a waiting node. It doubles up to [`POLL_MAX`].
const POLL_MIN: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_millis(50);
/// The lifetime of the notice of a failure. It spans many polls.
const FAILURE_TTL: Duration = Duration::from_secs(1);
/// The attempts at a transaction. Another node's failed `SET NX` can abort one.
const ATTEMPTS: usize = 3;

/// The result of waiting for a missing key.
pub(super) enum Claim {
    /// Somebody else has stored a value.
    Found(Reading),
    /// The caller is to load the value.
    Granted(Grant),
    /// Another node's load has ended, and the key is still missing.
    Ended(LoadEnd),
    /// Another node has the lease, and the caller does not wait.
    Taken,
}

/// The caller's handle to a lease. Dropping it releases the lease.
pub(super) struct Grant {
    /// Takes `None` if the loader has failed.
    value: oneshot::Sender<Option<Bytes>>,
    result: LeaseResult,
}

impl Grant {
    /// Stores a value unless it is outdated. Returns the value that the key then has.
    pub(super) async fn fill(self, value: Bytes) -> Result<Option<Reading>, Error> {
        self.value.send(Some(value)).map_err(|_| Error::Stopped)?;
        self.result.await.map_err(|_| Error::Stopped)?
    }

    /// Tells the other nodes that the loader has failed, and releases the lease.
    pub(super) fn fail(self) -> LeaseResult {
        let _the_node_may_have_stopped = self.value.send(None);
        self.result
    }
}

/// Takes the lease of `key`, or else waits for one load if `may_wait` is set. `ttl` is for the
/// loaded value.
pub(super) async fn claim(
    cache: &Cache,
    key: Bytes,
    ttl: Duration,
    may_wait: bool,
) -> Result<Claim, Error> {
    let token = format!("{:016x}", cache.rng.next_u64());
    let lease = Lease { cache: cache.at_primary(), name: lease_key(&key), token, key, ttl };
    let (caller, claim) = oneshot::channel();
    cache.spawn("loader lease", lease.run(caller, may_wait));
    claim.await.map_err(|_| Error::Stopped)?
}

type ClaimSender = oneshot::Sender<Result<Claim, Error>>;

struct Lease {
    cache: Cache,
    name: Vec<u8>,
    token: String,
    key: Bytes,
    ttl: Duration,
}

impl Lease {
    async fn run(self, caller: ClaimSender, may_wait: bool) {
        while !caller.is_closed() {
            let found = match self.acquire().await {
                Ok(Some(watched)) => return self.hold(caller, &watched).await,
                Ok(None) if may_wait => self.wait_for_holder(&caller).await,
                Ok(None) => self.read().await.map(|it| Some(it.map_or(Claim::Taken, Claim::Found))),
                Err(error) => {
                    let _caller_may_be_gone = caller.send(Err(error));
                    return self.release().await;
                }
            };
            if let Some(found) = found.transpose() {
                let _caller_may_be_gone = caller.send(found);
                return;
            }
        }
    }

    /// Takes the lease if it is free and the key is still missing. Returns the key's state then.
    async fn acquire(&self) -> Result<Option<Vec<WatchedKey>>, Error> {
        let millis = ttl_millis(LEASE_TTL);
        let set: [&[u8]; 6] = [b"SET", &self.name, self.token.as_bytes(), b"NX", b"PX", &millis];
        if self.cache.command(&set).await? == Reply::Null {
            return Ok(None);
        }
        let watched = self.cache.watch(&self.key).await?;
        if watched.iter().any(|key| key.seen.is_live) {
            self.release().await;
            return Ok(None);
        }
        Ok(Some(watched))
    }

    /// Waits until the current lease ends, the key exists or the caller is gone. Returns `None` if
    /// there is neither a lease nor a value.
    async fn wait_for_holder(&self, caller: &ClaimSender) -> Result<Option<Claim>, Error> {
        let holder = self.cache.get(&self.name).await?;
        let mut pause = POLL_MIN;
        while !caller.is_closed()
            && self.touch().await?
            && !self.cache.exists(&self.key).await?
            && self.cache.get(&self.name).await? == holder
        {
            tokio::time::sleep(pause).await;
            pause = POLL_MAX.min(pause * 2);
        }
        let reading = self.read().await?;
        if reading.is_some() || holder.is_none() {
            return Ok(reading.map(Claim::Found));
        }
        let has_failed = self.cache.get(failure_key(&self.key)).await? == holder;
        Ok(Some(Claim::Ended(if has_failed { LoadEnd::Failed } else { LoadEnd::Unstored })))
    }

    /// Returns whether any node has the lease. Marks it as used, because a full cache evicts unused
    /// keys first.
    async fn touch(&self) -> Result<bool, Error> {
        Ok(self.cache.command(&[b"TOUCH", &self.name]).await? == Reply::Integer(1))
    }

    /// Renews the lease until the caller delivers a value or drops its grant.
    async fn hold(&self, caller: ClaimSender, watched: &[WatchedKey]) {
        let (value, mut loaded) = oneshot::channel();
        let (answer, result) = oneshot::channel();
        // If the caller is gone, this drops the grant.
        drop(caller.send(Ok(Claim::Granted(Grant { value, result }))));
        let millis = ttl_millis(LEASE_TTL);
        let renew: [&[u8]; 3] = [b"PEXPIRE", &self.name, &millis];
        let mut renewed = self.touch().await;
        let value = loop {
            if let Err(error) = renewed {
                log::debug!(%error, "the lease of a loader was not renewed: retrying");
            }
            match within(RENEW_INTERVAL, &mut loaded).await {
                Some(Ok(Some(value))) => break value,
                Some(Ok(None)) => return self.release_as_failed().await,
                Some(Err(_)) => return self.release().await,
                None => renewed = self.run_if_held(&[&renew], &[]).await,
            }
        };
        let _caller_may_be_gone = answer.send(self.store(value, watched).await);
    }

    async fn store(&self, value: Bytes, watched: &[WatchedKey]) -> Result<Option<Reading>, Error> {
        let arrivals = self.cache.flights.arrivals();
        let millis = ttl_millis(self.ttl);
        let set: [&[u8]; 5] = [b"SET", &self.key, &value, b"PX", &millis];
        let stored = self.run_if_held(&[&set, &[b"DEL", &self.name]], watched).await;
        if matches!(stored, Ok(true)) {
            return Ok(Some(Reading { value, arrivals }));
        }
        self.release().await;
        stored?;
        self.read().await
    }

    async fn read(&self) -> Result<Option<Reading>, Error> {
        let arrivals = self.cache.flights.arrivals();
        Ok(self.cache.get(&self.key).await?.map(|value| Reading { value, arrivals }))
    }

    async fn release_as_failed(&self) {
        let notice = self.cache.set_for(failure_key(&self.key), &self.token, FAILURE_TTL);
        if let Err(error) = notice.await {
            log::debug!(%error, "the failure of a loader was not announced: others will load");
        }
        self.release().await;
    }

    async fn release(&self) {
        if let Err(error) = self.run_if_held(&[&[b"DEL", &self.name]], &[]).await {
            log::debug!(%error, "the lease of a loader was not released: it will expire");
        }
    }

    /// Runs `commands` atomically if the lease has this token and the `unchanged` keys are so.
    /// Returns whether they ran.
    async fn run_if_held(
        &self,
        commands: &[&[&[u8]]],
        unchanged: &[WatchedKey],
    ) -> Result<bool, Error> {
        for _ in 0..ATTEMPTS {
            let mut watched = self.cache.watch(&self.name).await?;
            if self.cache.get(&self.name).await?.is_none_or(|token| token != self.token) {
                break;
            }
            watched.extend_from_slice(unchanged);
            if self.cache.transact(commands, watched).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
