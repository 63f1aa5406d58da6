//! Pins the encoding of a sync target's messages (see `chickadee_base::golden`). The source's
//! messages are not pinned here, because they consist of ordinary replication items.

use chickadee_base::golden::Golden;

use super::*;

#[test]
fn the_messages_of_a_sync_keep_their_bytes() {
    let mut golden = Golden::open("sync");
    let [one, other] = [300, 16_383].map(|slot| Slot::new(slot).unwrap());
    let had = [
        ExistingCopy::Nearly { digest: u64::MAX - 1, as_of: 301 },
        ExistingCopy::Something { as_of: 302 },
        ExistingCopy::Comparable { digest: 3, as_of: 4, known_up_to: 5 },
    ];
    golden.check_enum("Had", &had);
    let slots = [one, other].into_iter().collect();
    let request = SyncRequest { slots, existing: [one, other].into_iter().zip(had).collect() };
    golden.check_postcard("SyncRequest", &request);
    let term = Term { counter: 303, node: 304 };
    let peer = Some("10.1.2.3:7401".parse().unwrap());
    let primary = PrimaryHint { node: NodeId(305), term: 306, peer };
    let refusals = Refusals::from([(one, (term, Some(primary))), (other, (term, None))]);
    golden.check_postcard("Refusals", &refusals);
    golden.finish();
}
