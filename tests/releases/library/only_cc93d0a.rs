//! Tests the library API that the first build of 0.1.0 (commit cc93d0a) has and the release 0.1.0
//! (commit 83c2581) lacks. The current code must still offer it.

#![expect(deprecated, reason = "these names are aliases now")]

use chickadee::admin::status::{Replica, RingNode, Role, SlotRow};
use chickadee::cluster::SlotReport;
use serde_json::json;

use super::both::{Outcome, started};

#[tokio::test]
async fn slots_are_counted_as_owned_acting_and_incomplete() -> Outcome {
    let folder = tempfile::tempdir()?;
    let node = started(folder.path()).await?;
    let ring = node.status().ring;
    assert_eq!(
        [ring.slots_owned, ring.slots_acting, ring.slots_incomplete],
        [16_384_u32, 16_384, 0]
    );

    let cluster = node.cluster();
    let counts = cluster.slot_counts();
    assert_eq!([counts.owned, counts.acting, counts.incomplete], [16_384, 16_384, 0]);
    assert_eq!((cluster.acting_slots().len(), cluster.tallies().filled), (16_384, 0));
    let progress = cluster.progress();
    assert_eq!(progress.complete, progress.assigned);
    let (slot, replicas) = cluster.locate_key(b"bird");
    assert!(replicas[0].owner && replicas[0].acting && replicas[0].complete);
    let reports: Vec<SlotReport> = cluster.slot_reports([slot].into_iter());
    assert!(reports[0].owner == Some(true) && reports[0].acting && reports[0].complete);
    node.shutdown().await;
    Ok(())
}

#[test]
fn the_structs_of_admin_http_have_owners() -> Outcome {
    // One object with the fields of both releases, for all three structs.
    let json = json!({
        "id": "0f", "name": "ada", "state": "alive", "weight": 1, "slot": 7, "keys": 0, "digest": "",
        "role": "owner", "acting": true, "complete": true, "slots_owned": 3, "slots_replica": 0,
        "preferred": true, "in_sync": true, "slots_preferred": 3,
    });
    let replica: Replica = serde_json::from_value(json.clone())?;
    let is_owner = match replica.role {
        Role::Owner => true,
        Role::Replica => false,
    };
    assert!(is_owner && replica.acting && replica.complete);
    let row: SlotRow = serde_json::from_value(json.clone())?;
    assert!(row.role == Some(Role::Owner) && row.acting && row.complete);
    assert_eq!(serde_json::from_value::<RingNode>(json)?.slots_owned, 3);
    Ok(())
}
