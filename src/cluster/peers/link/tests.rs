//! Tests of the acknowledgements of queued writes.

use std::time::Duration;

use chickadee_base::types::Term;
use chickadee_peer::wire::message::ApplyOutcome::{Gap, InSync, MissingBase, OutOfSync, Refused};
use chickadee_peer::wire::replication::{Item, ReplicationOp};
use chickadee_system::runtime::clock::timer_now;

use super::quorum::Verdict::{Deposed, Enough, Short};
use super::quorum::{PendingWrite, acknowledgements};
use super::*;

const LEASE: Duration = Duration::from_secs(1);

fn link() -> Arc<Link> {
    let link = Arc::new(Link::new(NodeId(1), 1));
    link.set_liveness(Liveness::Alive);
    link
}

fn write_batch() -> WriteBatch {
    WriteBatch::of(&Item { slot: Slot::FIRST, term: Term::default(), op: ReplicationOp::Primary })
}

fn push(link: &Link, acks: Arc<AckCounter>) -> PendingWrite {
    link.push(OutgoingWriteBatch {
        slot: Slot::FIRST,
        write_batch: &write_batch(),
        acks: Some(&acks),
    });
    PendingWrite::new(acks, 2 * LEASE)
}

fn counter() -> Arc<AckCounter> {
    AckCounter::of_write(Some(Slot::FIRST), 1, 1)
}

fn strike(link: &Link) {
    link.release(&SlotSet::from_iter([Slot::FIRST]));
}

fn write(link: &Link) -> PendingWrite {
    push(link, counter())
}

/// Returns a write under a lease, and a read that waits for it.
fn held_write_and_read(link: &Link) -> [PendingWrite; 2] {
    let acks = counter();
    acks.hold_until(timer_now() + LEASE, false);
    let read = PendingWrite::new(acks.observer(timer_now()).unwrap(), 2 * LEASE);
    [push(link, acks), read]
}

#[test]
fn an_answer_acknowledges_only_the_writes_of_its_message() {
    let link = link();
    link.push(OutgoingWriteBatch::unawaited(Slot::FIRST, &write_batch()));
    let sent = write(&link);
    let message = link.take(0).unwrap();
    let waiting = write(&link);
    link.end(&message, Some(&[]));
    assert_eq!([sent.verdict(), waiting.verdict()], [Some(Enough), None]);
    link.disown();
    assert_eq!([sent.verdict(), waiting.verdict()], [Some(Enough), Some(Deposed)]);
}

#[test]
fn each_write_keeps_its_own_outcome() {
    let link = link();
    let sent = [(); 3].map(|()| write(&link));
    let message = link.take(0).unwrap();
    let waiting = write(&link);
    link.end(&message, Some(&[OutOfSync, MissingBase, InSync]));
    let later = [waiting, write(&link)];
    assert_eq!(later.each_ref().map(PendingWrite::verdict), [None; 2]);
    link.end(&link.take(0).unwrap(), Some(&[]));
    assert_eq!(sent.map(|it| it.verdict()), [Some(Short), None, Some(Enough)]);
    assert_eq!(later.map(|it| it.verdict()), [Some(Enough); 2]);
}

#[test]
fn an_undelivered_write_waits_for_a_strike_or_a_fence() {
    for (decide, verdict) in [(strike as fn(&Link), Short), (Link::disown, Deposed)] {
        let link = link();
        let abandoned = write(&link);
        link.end(&link.take(0).unwrap(), None);
        let writes = [abandoned, write(&link)];
        link.set_liveness(Liveness::Gone);
        link.release(&SlotSet::from_iter([Slot::LAST]));
        assert_eq!(writes.each_ref().map(PendingWrite::verdict), [None; 2]);
        decide(&link);
        assert_eq!(writes.map(|it| it.verdict()), [Some(verdict); 2]);
    }
}

#[test]
fn a_dropped_queue_keeps_its_message_in_flight() {
    let link = link();
    let sent = write(&link);
    let message = link.take(0).unwrap();
    let dropped = write(&link);
    link.drop_queue(0);
    assert_eq!(link.queued_bytes(), write_batch().bytes());
    link.end(&message, Some(&[]));
    assert_eq!([sent.verdict(), dropped.verdict()], [Some(Enough), None]);
    assert!(link.take(0).is_none());
}

#[test]
fn a_later_answer_does_not_acknowledge_a_dropped_write() {
    let link = link();
    let abandoned = write(&link);
    link.end(&link.take(0).unwrap(), None);
    let dropped = write(&link);
    link.drop_queue(0);
    let writes = [abandoned, dropped, write(&link)];
    link.end(&link.take(0).unwrap(), Some(&[]));
    assert_eq!(writes[..2].iter().filter_map(PendingWrite::verdict).count(), 0);
    assert_eq!(link.queued_bytes(), 0);
    assert!(link.is_awaited() && link.dirty_slots().contains(Slot::FIRST));
}

#[test]
fn a_write_that_is_refused_or_finds_a_gap_keeps_waiting() {
    for outcome in [Refused, Gap] {
        let link = link();
        let write = write(&link);
        link.end(&link.take(0).unwrap(), Some(&[outcome]));
        assert_eq!(write.verdict(), None, "{outcome:?}");
        assert!(link.undelivered_slots().contains(Slot::FIRST));
        drop(write);
        assert!(!link.is_awaited(), "a write that has timed out needs no strike");
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_read_is_released_by_the_answer_to_its_write() {
    for outcomes in [&[][..], &[InSync]] {
        let link = link();
        let sent = held_write_and_read(&link);
        let message = link.take(0).unwrap();
        let waiting = held_write_and_read(&link);
        link.end(&message, Some(outcomes));
        assert_eq!(sent.map(|it| it.verdict()), [Some(Enough); 2]);
        assert_eq!(waiting.map(|it| it.verdict()), [None; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_missed_write_is_held_until_the_lease_ends() {
    let link = link();
    let held = held_write_and_read(&link);
    let end = timer_now() + LEASE;
    strike(&link);
    assert_eq!(held.each_ref().map(PendingWrite::verdict), [None; 2]);
    acknowledgements(&held).await;
    assert_eq!(timer_now(), end);
    assert_eq!(held.map(|it| it.verdict()), [Some(Short), Some(Enough)]);
}
