//! Pins the encoded bytes of the roster's messages. `cluster::golden` pins its stored form.

use std::sync::Arc;

use chickadee_base::golden::Golden;

use super::{NODE, OTHER_NODE, slots};
use crate::wire::roster::*;

pub(super) const ROSTER_ID: RosterId = RosterId { history: u64::MAX - 4, number: 501 };
pub(super) const RANK: Rank = Rank { number: 502, clock: 503 };
const BALLOT: Ballot = Ballot { round: 504, node: OTHER_NODE };

pub(super) fn status() -> RosterStatus {
    RosterStatus { id: ROSTER_ID, can_vote: true, load: Load::Running, ..RosterStatus::default() }
}

fn voter() -> Voter {
    Voter { node: NODE, name: "ada".parse().unwrap() }
}

fn roster() -> Arc<Roster> {
    let origin = Origin {
        ancestors: vec![RosterId { history: 505, number: 506 }],
        founders: [OTHER_NODE].into(),
        operator_forms: 507,
    };
    Arc::new(Roster {
        id: ROSTER_ID,
        origin,
        voters: vec![voter()],
        holders: [(NODE, slots(10))].into(),
        resets: vec![Reset { number: 508, source: RANK, slots: slots(20) }],
        salvage: slots(30),
        unstarted: slots(40),
    })
}

#[test]
fn the_messages_of_the_roster_keep_their_bytes() {
    let mut golden = Golden::open("roster");
    let amendments = [
        Amendment::Admit(voter()),
        Amendment::Remove([NODE].into()),
        Amendment::Demote(NODE),
        Amendment::List { node: NODE, slots: slots(50) },
        Amendment::Strike { nodes: [NODE].into(), slots: slots(60) },
        Amendment::Reset { node: NODE, source: RANK, slots: slots(70) },
        Amendment::Salvage(slots(80)),
    ];
    golden.check_enum("Amendment", &amendments);
    let change = || vec![Amendment::Demote(NODE)];
    let requests = [
        RosterRequest::Prepare { base: ROSTER_ID, ballot: BALLOT },
        RosterRequest::Accept { base: ROSTER_ID, ballot: BALLOT, change: change() },
        RosterRequest::Decided { base: ROSTER_ID, change: change() },
        RosterRequest::Install(roster()),
        RosterRequest::Fetch,
        RosterRequest::Propose { base: ROSTER_ID, change: change() },
    ];
    golden.check_enum("RosterRequest", &requests);
    let answers = [
        RosterAnswer::Promised(None),
        RosterAnswer::Promised(Some((BALLOT, change()))),
        RosterAnswer::Accepted,
        RosterAnswer::Outbid(BALLOT),
        RosterAnswer::Has(ROSTER_ID),
        RosterAnswer::Fetched(roster()),
        RosterAnswer::Abstains,
    ];
    golden.check_enum("RosterAnswer", &answers);
    golden.check_enum("Load", &[Load::Done, Load::Running, Load::Stalled]);
    // Each flag is set in one sample.
    let statuses = [0, 1, 2, 3, 4, 5, 6, 7, 8].map(|flag| RosterStatus {
        id: RosterId { history: 9, number: 10 },
        has_accepted: flag == 0,
        may_change: flag == 8,
        started: 8,
        can_vote: flag == 1,
        load: Load::Stalled,
        is_sealed: flag == 2,
        accepts_writes: flag == 3,
        is_stopping: flag == 4,
        accepts_old_copies: flag == 5,
        awaits_snapshots: flag == 6,
        has_crashed: flag == 7,
    });
    golden.check_postcard("statuses", &statuses);
    golden.finish();
}
