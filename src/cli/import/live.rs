//! Copies the source of an import into the cluster: a running Redis server, or all masters of a
//! Redis Cluster concurrently.

use std::cell::RefCell;

use chickadee_base::types::{SLOTS, SlotSet};
use futures_util::future::join_all;

use crate::cli::connection::Endpoint;
use crate::cli::failure::Failure;
use crate::cli::import::follow::{Follower, NEEDS_INFO};
use crate::cli::import::job::Job;
use crate::cli::import::lineage::{DETACHED, Lineage, SLOTS_MOVING};
use crate::cli::import::link::{Framing, Handshake, Link};
use crate::cli::import::masters::{Master, discover};
use crate::cli::import::scan::{COPIED_AGAIN, Scanner};
use crate::cli::import::snapshot::Snapshot;
use crate::cli::import::source::source_failure;

/// How often the copy of one master begins again after a failover.
const RESTARTS_MAX: usize = 3;

/// Copies the server at `endpoint`, or the whole Redis Cluster if that server belongs to one.
pub(super) async fn import(
    job: Job<'_>,
    endpoint: &Endpoint,
    follows: bool,
) -> Result<(), Failure> {
    let masters = job.unless_stopped(discover(endpoint, job.report)).await??;
    // Two masters write the keys of a half-moved slot, and the order of their writes is unknown.
    if follows && masters.iter().any(|master| master.moves.is_some()) {
        return Err(source_failure(endpoint, &SLOTS_MOVING));
    }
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
    let mut lineages: Vec<_> = masters.iter().map(|master| Lineage::new(job, master)).collect();
    join_all(lineages.iter_mut().map(async |lineage| {
        if let Err(failure) = Box::pin(copy_master(job, lineage, follows)).await {
            first_failure.borrow_mut().get_or_insert(failure);
            job.stop.open();
        }
    }))
    .await;
    if let Some(failure) = first_failure.into_inner() {
        return Err(failure);
    }
    if is_cluster { check_unmoved(job, &masters, &lineages).await } else { Ok(()) }
}

/// Fails if a key may have moved between masters. They are read independently, so such a key may
/// have been missed. Any master that still answers can tell.
async fn check_unmoved(
    job: Job<'_>,
    masters: &[Master],
    lineages: &[Lineage<'_>],
) -> Result<(), Failure> {
    let layout = |master: &Master| (master.slots.clone(), master.moves);
    let mut checked = Ok(());
    for endpoint in lineages.iter().map(Lineage::endpoint) {
        match discover(endpoint, job.report).await {
            Ok(later) if later.iter().map(layout).eq(masters.iter().map(layout)) => return Ok(()),
            Ok(_) => {
                return Err(source_failure(endpoint, &"slots have moved meanwhile; import again"));
            }
            Err(failure) => checked = Err(failure),
        }
    }
    checked
}

/// Copies a master. After a failover that the copy cannot continue through, copies its successor.
async fn copy_master<'a>(
    job: Job<'a>,
    lineage: &mut Lineage<'a>,
    follows: bool,
) -> Result<(), Failure> {
    let mut restarts = 0;
    while let Err(failure) = Box::pin(copy_server(job, lineage, follows)).await {
        restarts += 1;
        let Failure::Failed(why) = &failure else { return Err(failure) };
        if restarts > RESTARTS_MAX
            || !matches!(job.unless_stopped(lineage.has_failed_over()).await, Ok(true))
        {
            return Err(failure);
        }
        job.report.note(why);
        job.report.warn(lineage.endpoint(), COPIED_AGAIN);
    }
    if follows {
        lineage.warn_of_rivals().await;
    }
    Ok(())
}

async fn copy_server<'a>(
    job: Job<'a>,
    lineage: &mut Lineage<'a>,
    follows: bool,
) -> Result<(), Failure> {
    let endpoint = &lineage.endpoint().clone();
    let status = job.unless_stopped(lineage.status()).await??;
    match &status {
        Some(status) if status.age.is_none() => return Err(source_failure(endpoint, &DETACHED)),
        Some(status) => lineage.set_history(&status.position.id),
        None => {}
    }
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
                return Scanner::new(job, lineage).run(follows).await;
            }
        };
    match status {
        Some(_) => lineage.set_history(link.id()),
        None if follows => return Err(source_failure(endpoint, &NEEDS_INFO)),
        None => {}
    }
    let framing = job.unless_stopped(link.await_snapshot()).await?.map_err(failure)?;
    drop(waiting);
    let length = if let Framing::Length(length) = framing { Some(length) } else { None };
    let mut snapshot = Snapshot::new(job, &name, "importing", length);
    snapshot.import(link.connection(), &mut job.target()).await?;
    link.finish_snapshot(&framing, snapshot.length()).await.map_err(failure)?;
    let db = snapshot.stream_db();
    drop(snapshot);
    if follows { Follower::new(job, lineage, link, db).run().await } else { Ok(()) }
}
