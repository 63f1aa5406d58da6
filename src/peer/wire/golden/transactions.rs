//! Checks the encodings of the messages of transactions over several slots, and of the intent
//! table, against the *pinned* bytes in golden files.

use std::time::Duration;

use bytes::Bytes;
use chickadee_base::golden::{Golden, SampleNames, assert_all_variants};
use chickadee_base::types::{Key, WallMillis, intent_table_key};

use super::{NODE, VERSION, WRITE, db, slot};
use crate::wire::message::PrimaryHint;
use crate::wire::raw::Raw;
use crate::wire::transaction::*;

pub(super) const ID: TransactionId = TransactionId { origin: u64::MAX - 3, number: 401 };
const TIME: WallMillis = WallMillis(1_795_000_000_402);

pub(super) fn lock_request() -> LockRequest {
    let keys = vec![KeyRequest { key: Key::new(db(3), b"key"), wants_value: true }];
    LockRequest { mode: LockMode::Exclusive, extends: false, has_copy: true, keys }
}

#[test]
fn the_messages_of_transactions_keep_their_bytes() {
    let mut golden = Golden::open("rounds");
    let writes = Bytes::from("writes");
    let fetch = FetchRequest {
        key: Key::new(db(4), b"large"),
        version: VERSION,
        now: TIME,
        wanted: vec![403],
        known: vec![404, 405],
        commands: vec!["exec".into()],
    };
    let requests = [
        SlotRequest::Lock(lock_request()),
        SlotRequest::Fetch(Box::new(fetch)),
        SlotRequest::Renew,
        SlotRequest::Release,
        SlotRequest::Prepare { home: slot(406), writes: writes.clone() },
        SlotRequest::Commit { participants: vec![slot(407), slot(408)], writes: writes.clone() },
        SlotRequest::Finish,
        SlotRequest::Abort,
        SlotRequest::Resolve,
        SlotRequest::Forget,
        SlotRequest::CommitOnce {
            participants: vec![slot(418)],
            writes,
            id: WRITE,
            reply: ":1".into(),
        },
        SlotRequest::Inquire(Inquiry {
            id: WRITE,
            age: Duration::from_millis(1_419),
            keys: vec![Key::new(db(5), b"key")],
        }),
        SlotRequest::Tombstones { writes: "writes".into() },
        SlotRequest::ForgetEarlier(ID),
    ];
    golden.check_enum("SlotRequest", &requests);
    golden.check_enum("LockMode", &[LockMode::Shared, LockMode::Exclusive]);
    let first = vec!["block".into()];
    let value = Some(ValueHead { kind: 4, expires_at: Some(TIME), count: 409, bytes: 410, first });
    let responses = [
        SlotResponse::Done,
        SlotResponse::Blocks(vec![(411, "block".into())]),
        SlotResponse::Outcome { is_committed: true },
        SlotResponse::Busy,
        SlotResponse::Lost,
        SlotResponse::NotPrimary(Some(PrimaryHint { node: NODE, term: 412, peer: None })),
        SlotResponse::Refused("OOM".to_owned()),
        SlotResponse::Unconfirmed,
        SlotResponse::Receipt { reply: Some(":1".into()), horizon: Duration::from_millis(2_420) },
        SlotResponse::Contended,
        SlotResponse::Granted(vec![LockedValue {
            stored: StoredValue { version: VERSION, value },
            last_change: Some(VERSION),
        }]),
    ];
    golden.check_enum("SlotResponse", &responses);
    golden.finish();
}

#[test]
fn the_intent_table_keeps_its_bytes() {
    let mut golden = Golden::open("intent_table");
    let mut names = SampleNames::new("Change");
    let changes = [
        Change::Set { value: Raw(b"value"), expires_at: Some(TIME) },
        Change::Put { kind: 1, blocks: Raw(b"blocks"), expires_at: None },
        Change::Splice { kind: 2, splices: Raw(b"splices") },
        Change::Overwrite { at: 413, part: Raw(b"part"), expires_at: Some(TIME) },
        Change::Expire(Some(TIME)),
        Change::FieldExpiry(TIME),
        Change::Remove,
        Change::Announce,
        Change::FieldsExpired,
        Change::Writer(Some(418)),
        Change::Rename { from: Raw(b"\x03old") },
    ];
    let pinned =
        changes.map(|it| golden.check(&names.next(&it), &postcard::to_stdvec(&it).unwrap()));
    assert_all_variants::<Change<'_>>(&pinned);

    // The pinned bytes of `Writes` must not change, and contain only the `Change` variants up to
    // `Remove`. So leave out the later ones.
    let [changes @ .., _, _, _, _] = changes;
    let effects = changes.map(|change| Effect { key: 0, command: 414, change });
    let mut encoded = vec![];
    for effect in &effects {
        effect.put(&mut encoded);
    }
    let keys = vec![WrittenKey { key: Raw(b"\x03key"), base: VERSION, needs_base: true }];
    let writes = Writes { now: TIME, needs_memory: false, keys, effects: Raw(&encoded) };
    let pinned = golden.check("Writes", &writes.encode());
    assert_eq!(Writes::decode(&pinned).as_ref(), Some(&writes));
    assert_eq!(writes.effects().collect::<Vec<_>>(), effects);

    let record = |participants, intent| IntentRecord {
        id: ID,
        home: slot(415),
        clock: 416,
        participants,
        intent,
    };
    let records = [record(vec![], Some(Raw(&pinned))), record(vec![slot(417)], None)];
    let pinned = golden.check("IntentTable", &encode_intent_table(&records));
    assert_eq!(decode_intent_table(&pinned), Some(records.to_vec()));
    golden.check("key", &intent_table_key(slot(0x1112)));
    golden.finish();
}
