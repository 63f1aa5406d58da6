//! Copies the source of an import into the cluster: a running Redis server, or all masters of a
//! Redis Cluster concurrently.

use std::cell::RefCell;

use futures_util::future::join_all;

use crate::cli::connection::Endpoint;
use crate::cli::failure::Failure;
use crate::cli::import::follow::Follower;
use crate::cli::import::job::Job;
use crate::cli::import::link::{Framing, Handshake, Link};
use crate::cli::import::scan::Scanner;
use crate::cli::import::snapshot::Snapshot;
use crate::cli::import::source::{Master, Source, source_failure};
use crate::types::{SLOTS, SlotSet};

/// Copies the server at `endpoint`, or the whole Redis Cluster if that server belongs to one.
pub(super) async fn import(
    job: Job<'_>,
    endpoint: &Endpoint,
    follows: bool,
) -> Result<(), Failure> {
    let mut source = Source::new(endpoint);
    let masters = job.unless_stopped(source.masters()).await??;
    let is_cluster = masters.iter().any(|master| master.slots.is_some());
    if is_cluster {
        job.report.note(&format!("{endpoint}: a cluster of {} masters", masters.len()));
        let served: usize = masters.iter().flat_map(|master| &master.slots).map(SlotSet::len).sum();
        if served < SLOTS.into() {
            job.report.warn(endpoint, &format!("only {served} of {SLOTS} slots have a master"));
        }
    }
    // The first failure stops the copying of the other masters gracefully, so that no value is left
    // half written.
    let first_failure = RefCell::new(None);
    join_all(masters.iter().map(async |master| {
        if let Err(failure) = Box::pin(copy_master(job, master, follows)).await {
            first_failure.borrow_mut().get_or_insert(failure);
            job.stop.open();
        }
    }))
    .await;
    if let Some(failure) = first_failure.into_inner() {
        return Err(failure);
    }
    // The masters are read independently, so a key that moved from one master to another may have
    // been missed.
    if is_cluster {
        let later = source.masters().await?;
        if !masters.iter().map(|it| &it.slots).eq(later.iter().map(|it| &it.slots)) {
            return Err(source.failure(&"slots have moved meanwhile; import again"));
        }
    }
    Ok(())
}

async fn copy_master(job: Job<'_>, master: &Master, follows: bool) -> Result<(), Failure> {
    let endpoint = &master.endpoint;
    let failure = |error| source_failure(endpoint, &error);
    let name = endpoint.to_string();
    let waiting = job.report.progress(format!("waiting for the snapshot of {name}"), None);
    waiting.tick();
    let mut link =
        match job.unless_stopped(Link::open(endpoint, follows)).await?.map_err(failure)? {
            Handshake::Accepted(link) => *link,
            Handshake::Forbidden(why) => {
                drop(waiting);
                job.report.note(&format!("{name}: no PSYNC, so copying by SCAN and DUMP ({why})"));
                return Scanner::new(job, endpoint).run(follows).await;
            }
        };
    if follows {
        // `--follow` needs the permission to run `INFO` at the source. Detect a missing permission
        // before the master's RDB data is copied, not afterwards.
        Source::new(endpoint).offset().await?;
    }
    let framing = job.unless_stopped(link.await_snapshot()).await?.map_err(failure)?;
    drop(waiting);
    let length = if let Framing::Length(length) = framing { Some(length) } else { None };
    let mut snapshot = Snapshot::new(job, &name, "importing", length);
    snapshot.import(link.connection(), &mut job.target()).await?;
    link.finish_snapshot(&framing, snapshot.length()).await.map_err(failure)?;
    let db = snapshot.stream_db();
    drop(snapshot);
    if follows { Follower::new(job, master, link, db).run().await } else { Ok(()) }
}
