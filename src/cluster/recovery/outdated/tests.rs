//! Tests of the decision whether a node may use an *outdated* snapshot: one that is older than
//! `tombstone_grace`, or whose time is ahead of the node's clock. The slot reports are synthetic.

use chickadee_base::types::SlotSet;

use super::SnapshotFate::{Superseded, Unproved, Usable};
use super::*;

const TAKEN_AT: u64 = 1_795_000_000;
const DAY: i64 = 86_400;

fn at(seconds_later: i64) -> WallMillis {
    WallMillis(TAKEN_AT.checked_add_signed(seconds_later).unwrap() * 1_000)
}

/// Returns the report of a node without a snapshot, whose last write was `seconds_later` seconds
/// after `TAKEN_AT`, the time of the snapshot under test.
fn crashed(seconds_later: i64) -> SlotReport {
    SlotReport { kept: hlc::reading_at(at(seconds_later)), ..SlotReport::default() }
}

fn stopped(seconds_later: i64) -> SlotReport {
    SlotReport { kept_slots: SlotSet::full(), ..crashed(seconds_later) }
}

fn serving(report: SlotReport) -> SlotReport {
    SlotReport { in_sync: SlotSet::full(), kept_slots: SlotSet::new(), ..report }
}

/// Decides on the snapshot of a node that had two peers before its restart, given the reports that
/// have arrived.
fn fate_at(now: WallMillis, reports: &[SlotReport], is_overdue: bool) -> Option<SnapshotFate> {
    let peer = |report: &SlotReport| PeerReport {
        report: report.clone(),
        fresh: true,
        sees_more_members: false,
    };
    let peers: BTreeMap<_, _> = (1..).map(NodeId).zip(reports.iter().map(peer)).collect();
    let evidence = Evidence {
        complete: BTreeSet::new(),
        taken_at: at(0),
        now,
        tolerance: Duration::from_mins(1),
        former: &BTreeSet::from([NodeId(1), NodeId(2)]),
        present: &peers.keys().copied().collect(),
        peers: &peers,
        is_overdue,
    };
    evidence.fate()
}

fn fate(reports: &[SlotReport]) -> Option<SnapshotFate> {
    fate_at(at(3 * DAY), reports, false)
}

#[test]
fn a_snapshot_is_usable_if_no_member_ran_on() {
    assert_eq!(fate(&[stopped(-DAY), stopped(60)]), Some(Usable));
    assert_eq!(fate(&[stopped(5), crashed(10)]), Some(Usable));
    assert_eq!(fate(&[stopped(5), serving(stopped(9))]), Some(Usable), "a peer decided first");
    assert_eq!(fate(&[stopped(5), stopped(9), SlotReport::default()]), Some(Usable), "a new node");
}

#[test]
fn a_snapshot_is_superseded_by_a_cluster_that_went_on() {
    assert_eq!(fate(&[serving(SlotReport::default())]), Some(Superseded));
    assert_eq!(fate(&[serving(stopped(DAY))]), Some(Superseded));
    assert_eq!(fate(&[stopped(0), stopped(61)]), Some(Superseded));
    assert_eq!(fate_at(at(3 * DAY), &[stopped(DAY)], true), Some(Superseded));
}

#[test]
fn a_snapshot_is_unproved_if_a_member_may_have_run_on() {
    assert_eq!(fate(&[stopped(0), crashed(DAY)]), Some(Unproved));
    for kept in [0, UNKNOWN_CLOCK] {
        let undated = SlotReport { kept, ..SlotReport::default() };
        assert_eq!(fate(&[stopped(0), undated]), Some(Unproved));
    }
    assert_eq!(fate_at(at(3 * DAY), &[stopped(0)], true), Some(Unproved));
}

#[test]
fn the_decision_waits_for_members_that_are_missing_or_loading() {
    assert_eq!(fate(&[]), None);
    assert_eq!(fate(&[stopped(0)]), None);
    assert_eq!(fate(&[stopped(DAY)]), None, "the missing member may have the only copy of a slot");
    let loading = SlotReport { kept: LOADING, ..SlotReport::default() };
    assert_eq!(fate_at(at(3 * DAY), &[stopped(0), loading], true), None);
}

#[test]
fn a_run_after_the_clock_was_set_back_is_later() {
    let now = at(-3 * DAY);
    assert_eq!(fate_at(now, &[stopped(-5), stopped(-DAY)], false), Some(Usable));
    assert_eq!(fate_at(now, &[stopped(-5), stopped(-4 * DAY)], false), Some(Superseded));
}
