//! The messages of pipelines, keyspace locks and quorum leases.

use chickadee_base::golden::Golden;

use super::roster::ROSTER_ID;
use super::{NODE, slot};
use crate::wire::leg::{
    Leg, LegKind, LegSummary, Refusal, ReservationId, ReserveMode, ReservedKey, WantedKey,
};
use crate::wire::message::{Request, Response};
use crate::wire::raw::Raw;
use crate::wire::transaction::KeyspaceStep;

const ID: ReservationId = ReservationId(u64::MAX - 7);

pub(super) fn reserved_key() -> ReservedKey {
    ReservedKey { coordinator: NODE, id: ID, slot: slot(601), hash: 602, is_exclusive: true }
}

pub(super) fn requests() -> Vec<Request<'static>> {
    let leg = Leg {
        reserve: Raw(b"keys"),
        bytes: 603,
        operations: Raw(b"bundle"),
        release: vec![slot(604)],
        ..Leg::empty(LegKind::Reserved, Some(ID))
    };
    vec![
        Request::QuorumLease(ROSTER_ID),
        Request::Leg(leg),
        Request::Reservations(vec![ID]),
        Request::LockKeyspace(ID, KeyspaceStep::Pause),
    ]
}

pub(super) fn responses() -> Vec<Response<'static>> {
    vec![Response::Locked, Response::Reservations(vec![ID])]
}

#[test]
fn only_a_leg_is_recognized_as_one() {
    let is_leg = requests().iter().map(|it| Request::is_leg(&it.encode())).collect::<Vec<_>>();
    assert_eq!(is_leg, [false, true, false, false]);
}

#[test]
fn the_parts_of_a_leg_keep_their_bytes() {
    let mut golden = Golden::open("legs");
    golden.check_enum("LegKind", &[LegKind::Ordered, LegKind::Timed, LegKind::Reserved]);
    let error = Refusal::Error("OOM".to_owned());
    let refusals =
        [Refusal::NotPrimary(None), Refusal::Taken, Refusal::Turn, Refusal::Exists, error];
    golden.check_enum("Refusal", &refusals);
    let lock = KeyspaceStep::Lock { prefix: b"seat:".to_vec(), excludes_reads: true };
    golden.check_enum("KeyspaceStep", &[KeyspaceStep::Pause, lock, KeyspaceStep::Release]);

    let keys = [ReserveMode::Shared, ReserveMode::Exclusive, ReserveMode::IfMissing]
        .map(|mode| WantedKey { slot: slot(605), mode, tolerance: 9, key: b"\x03name" });
    let mut encoded = Vec::new();
    for key in keys {
        key.put(b"", &mut encoded);
    }
    let pinned = golden.check("keys", &encoded);
    assert_eq!(WantedKey::all(&pinned).collect::<Vec<_>>(), keys);

    let summary = LegSummary { refusal: Some((606, Refusal::Taken)), ages: Raw(&[1, 2, 0, 0]) };
    let mut encoded = Vec::new();
    summary.put(&mut encoded);
    let pinned = golden.check("summary", &encoded);
    assert_eq!(pinned.get(4..).and_then(LegSummary::decode).as_ref(), Some(&summary));
    assert_eq!(summary.ages().collect::<Vec<_>>(), [513]);
    golden.finish();
}
