//! The decision on a restart, as a table. The node under test has the peers 1 and 2.

use std::collections::BTreeSet;
use std::time::Duration;

use chickadee_base::types::{NodeId, Slot, SlotSet};
use chickadee_peer::wire::split::Resumption;

use super::decision::Decision::{self, SetAside, Use, UseAndReport, Wait};
use super::decision::Rejection::{Bypassed, Late, Outdated, Stalled};
use super::decision::SnapshotLag::{self, Behind, Complete, Outlived};
use super::decision::WaitReason::{AbsentMembers, EmptyStart, Loading};
use super::decision::{Evidence, OlderSlots, OwnSnapshot, SnapshotFacts, Witness, clock_span};
use super::warm_restart::LOADING;

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const DAY: i64 = 86_400;

/// Returns the clock of a time relative to the snapshot under test.
fn at(seconds: i64) -> u64 {
    clock_span(Duration::from_secs((100 * DAY + seconds).unsigned_abs()))
}

/// Returns the two thirds of the slots that a node holds.
fn slots_of(node: u16) -> SlotSet {
    Slot::all().filter(|slot| slot.get() % 3 != node).collect()
}

fn restored(node: u16, lag: SnapshotLag, seconds: i64) -> Witness {
    Witness {
        kept_slots: slots_of(node),
        clock: at(seconds),
        lag: Some(lag),
        is_current: lag != Behind,
        ..Witness::default()
    }
}

/// Returns a node without a snapshot, whose last write had this time.
fn crashed(seconds: i64) -> Witness {
    Witness { clock: at(seconds + 10), ..Witness::default() }
}

fn serving() -> Witness {
    Witness { in_sync: SlotSet::full(), ..Witness::default() }
}

/// The steps that turn the restart of three nodes that have stopped together into another one.
impl Evidence {
    fn orderly() -> Self {
        let facts = SnapshotFacts {
            clock: at(0),
            stopped_earlier: Some([FIRST, SECOND].into()),
            ..SnapshotFacts::default()
        };
        Self {
            now: at(600),
            ring_grace: Duration::from_secs(30),
            tombstone_grace: Duration::from_hours(1),
            restart_wait: Duration::from_mins(10),
            has_majority: true,
            quorum_age: Duration::from_secs(2),
            ring: [FIRST, SECOND].into(),
            own: restored(0, Complete, 0),
            peers: [(FIRST, restored(1, Complete, -1)), (SECOND, restored(2, Complete, -1))].into(),
            snapshot: Some(OwnSnapshot { facts, ..OwnSnapshot::default() }),
            is_needed: true,
            ..Self::default()
        }
    }

    fn with_snapshot(mut self, change: impl FnOnce(&mut OwnSnapshot)) -> Self {
        change(self.snapshot.as_mut().unwrap());
        self
    }

    fn with_peer(mut self, node: NodeId, peer: Witness) -> Self {
        self.peers.insert(node, peer);
        self
    }

    fn with_peers(self, peer: &Witness) -> Self {
        self.with_peer(FIRST, peer.clone()).with_peer(SECOND, peer.clone())
    }

    /// Gives a peer a new disk.
    fn replacing(mut self, node: NodeId) -> Self {
        self.peers.remove(&node);
        self.with_peer(NodeId(9), Witness::default())
    }

    fn without(mut self, node: NodeId) -> Self {
        self.peers.remove(&node);
        self.absent.insert(node);
        self.has_majority = self.absent.len() < 2;
        self
    }

    fn waiting(self, seconds: u64) -> Self {
        Self { waited: Some(Duration::from_secs(seconds)), ..self }
    }

    fn days_later(self, days: i64) -> Self {
        Self { now: at(days * DAY), ..self }
    }

    fn outlived_by(self, node: NodeId) -> Self {
        self.with_snapshot(|OwnSnapshot { facts, .. }| {
            facts.lag = Outlived;
            facts.stopped_earlier = Some(&BTreeSet::from([FIRST, SECOND]) - &[node].into());
            facts.outlived_by = [node].into();
        })
    }

    /// Replaces the stop by a power cut after `SAVE`.
    fn saved(self) -> Self {
        self.with_peer(FIRST, restored(1, Behind, 0))
            .with_peer(SECOND, restored(2, Behind, 0))
            .with_snapshot(|it| (it.facts.lag, it.facts.is_kept) = (Behind, true))
    }

    /// Lets the peers resume without this node, from snapshots that are complete up to a time.
    fn bypassed(self, complete_until: u64) -> Self {
        let record = Resumption { at: at(100), complete_until, is_provisional: false };
        self.with_snapshot(|snapshot| snapshot.resumption = Some(record))
    }

    /// Lets this node's last run accept no write, after a start from a snapshot of that time.
    fn idle_since(self, seconds: i64) -> Self {
        self.with_snapshot(|snapshot| snapshot.facts.unchanged_since = Some(at(seconds)))
    }

    fn written(self, seconds: i64) -> Self {
        self.with_snapshot(|snapshot| snapshot.newest_write = at(seconds))
    }

    fn loading(self, stall: u64) -> Self {
        Self { load_stall: Some(Duration::from_secs(stall)), own: Witness::default(), ..self }
    }

    fn unneeded(self) -> Self {
        Self { is_needed: false, ..self }
    }
}

#[track_caller]
fn check(rows: Vec<(&str, Evidence, Decision)>) {
    for (story, mut evidence, expected) in rows {
        evidence.own.is_current = evidence.is_snapshot_current();
        evidence.own.lag = evidence.snapshot.as_ref().map(|snapshot| snapshot.facts.lag);
        assert_eq!(evidence.decide(), expected, "{story}");
    }
}

#[test]
fn a_snapshot_that_lacks_no_write_is_used_at_any_age() {
    for days in [0, 3, -3] {
        let stop = || Evidence::orderly().days_later(days);
        let later = restored(1, Complete, 3_000);
        check(vec![
            ("all stop together", stop(), Use),
            ("one by one", stop().outlived_by(FIRST).with_peer(FIRST, later).written(2_900), Use),
            ("a host with a new disk", stop().replacing(FIRST), Use),
            ("a new node has synced already", stop().with_peer(NodeId(9), serving()), Use),
            ("a crash before the stop", stop().with_peer(FIRST, crashed(-1)), Use),
            (
                "after writes whose timestamps were ahead",
                stop()
                    .with_snapshot(|it| it.facts.newest_stamp = at(5))
                    .with_peer(FIRST, crashed(4)),
                Use,
            ),
            ("a host is lost that stopped earlier", stop().without(FIRST), Use),
            ("the others have begun to resume", stop().bypassed(at(5)), Use),
            (
                "beside a node that was stopped in its join",
                stop()
                    .bypassed(at(5))
                    .with_peer(NodeId(9), Witness { is_joining: true, ..crashed(-1) }),
                Use,
            ),
        ]);
    }
}

#[test]
fn a_snapshot_that_may_lack_writes_is_reported_at_any_age() {
    for days in [0, 3] {
        let stop = || Evidence::orderly().days_later(days);
        let outlived = || stop().outlived_by(FIRST);
        let resumed = stop().bypassed(at(5)).with_peers(&serving()).with_peer(FIRST, crashed(-1));
        let cut_off = || stop().with_snapshot(|it| it.facts.isolated_since = Some(at(-20)));
        let saved_earlier = Witness { ran_until: at(30), ..restored(1, Behind, -1) };
        check(vec![
            (
                "a host has served from an older file",
                stop().with_peer(FIRST, saved_earlier),
                UseAndReport,
            ),
            (
                "or from none",
                stop().with_peer(FIRST, Witness { ran_until: at(30), ..crashed(-60) }),
                UseAndReport,
            ),
            ("the last host was killed", outlived().with_peer(FIRST, crashed(20)), UseAndReport),
            ("it was killed while idle", outlived().with_peer(FIRST, crashed(-60)), UseAndReport),
            ("it has a new disk", outlived().replacing(FIRST), UseAndReport),
            ("it stays away", outlived().without(FIRST), UseAndReport),
            ("a host has returned and written", stop().with_peer(FIRST, crashed(9)), UseAndReport),
            (
                "a host has written during a cut",
                cut_off().with_peer(FIRST, crashed(-9)),
                UseAndReport,
            ),
            (
                "or may have",
                cut_off().with_peer(FIRST, Witness { had_left_out: true, ..crashed(-60) }),
                UseAndReport,
            ),
            ("but not without an exclusion", cut_off().with_peers(&crashed(-60)), Use),
            ("a power cut after SAVE", stop().saved(), UseAndReport),
            ("a host of an idle resumption has crashed", resumed, UseAndReport),
        ]);
    }
}

#[test]
fn old_values_are_set_aside_if_the_cluster_has_gone_on() {
    let stop = Evidence::orderly;
    let resumed =
        || stop().bypassed(at(5)).with_peers(&serving()).with_peer(FIRST, crashed(-1)).written(110);
    let ran_on = |days| stop().days_later(days).outlived_by(FIRST).with_peer(FIRST, crashed(900));
    let alone = || stop().outlived_by(FIRST).without(FIRST).without(SECOND);
    let set_back = restored(1, Complete, -4 * DAY);
    let apart = || Evidence { is_served_apart: true, ..stop().unneeded() };
    check(vec![
        ("slots have started empty", stop().bypassed(0).unneeded(), SetAside(Late)),
        ("or from older snapshots", stop().bypassed(at(-5)).loading(0), SetAside(Late)),
        ("or from equal ones", stop().bypassed(at(5)).written(110).unneeded(), Use),
        ("or from its own source", stop().idle_since(-60).bypassed(at(-55)).unneeded(), Use),
        ("or from an older one", stop().idle_since(-60).bypassed(at(-65)), SetAside(Late)),
        ("another side serves", apart(), SetAside(Late)),
        ("from that source", apart().idle_since(-60).bypassed(at(-55)), Use),
        ("from an unknown one", apart().idle_since(-60), SetAside(Late)),
        ("and gets the writes", apart().with_snapshot(|it| it.facts.is_provisional = true), Use),
        ("a resumption, writes and a crash", resumed(), SetAside(Bypassed)),
        ("of all", stop().bypassed(at(5)).with_peers(&crashed(-1)), SetAside(Bypassed)),
        (
            "with kept snapshots",
            resumed().with_snapshot(|it| it.facts.is_kept = true),
            UseAndReport,
        ),
        ("a recent snapshot after later writes", ran_on(0), UseAndReport),
        ("an outdated one", ran_on(3), SetAside(Outdated)),
        (
            "with which the cluster had just restarted",
            ran_on(3).with_snapshot(|it| it.facts.resumed_at = at(890)),
            UseAndReport,
        ),
        (
            "whose clock was behind its timestamps",
            ran_on(3).with_snapshot(|it| it.facts.newest_stamp = at(890)),
            UseAndReport,
        ),
        (
            "a host of a resumption has a new disk",
            stop().bypassed(at(5)).replacing(FIRST),
            SetAside(Bypassed),
        ),
        (
            "and the other has restarted",
            stop().bypassed(at(5)).replacing(FIRST).with_peer(SECOND, restored(2, Complete, 200)),
            SetAside(Bypassed),
        ),
        ("that no slot needs", ran_on(3).unneeded(), Use),
        ("a minority with a recent snapshot", alone(), UseAndReport),
        ("with an outdated one", alone().days_later(3), SetAside(Outdated)),
        ("a clock set back", stop().days_later(-3).with_peer(FIRST, set_back), SetAside(Outdated)),
    ]);
}

#[test]
fn a_host_that_no_record_names_is_judged_by_the_losses_and_activations_of_its_peers() {
    let stop = Evidence::orderly;
    let after_loss =
        |seconds| stop().unneeded().with_peers(&Witness { last_loss: at(seconds), ..serving() });
    let off_ring = |peer| stop().with_snapshot(|it| it.was_off_ring = true).with_peer(FIRST, peer);
    check(vec![
        ("a crash has lost data without this host", after_loss(100), SetAside(Late)),
        ("before its snapshot", after_loss(-100), Use),
        ("or since its return", after_loss(599), Use),
        (
            "or in an earlier run of it",
            Evidence { own: Witness { last_loss: at(100), ..stop().own }, ..after_loss(100) },
            Use,
        ),
        (
            "and the others lack slots",
            stop().with_peers(&Witness { last_loss: at(100), ..crashed(-1) }),
            Use,
        ),
        (
            "while this host was off the ring",
            off_ring(Witness { ran_until: at(50), ..crashed(60) }),
            SetAside(Bypassed),
        ),
        ("a crash without a resumption", off_ring(crashed(60)), UseAndReport),
    ]);
}

#[test]
fn slots_wait_for_an_absent_member_that_may_have_later_writes() {
    let two = || Evidence::orderly().without(SECOND);
    let everything = |mut evidence: Evidence| {
        evidence.own.kept_slots = SlotSet::full();
        evidence.without(FIRST)
    };
    let pair = || Evidence { ring: [FIRST].into(), absent: [FIRST].into(), ..everything(two()) };
    let last =
        || everything(two()).with_snapshot(|it| it.facts.last_primary = Some(SlotSet::full()));
    let newer = Witness { is_current: false, ..restored(1, Outlived, 50) };
    let older_has_all = Evidence { own: everything(two()).own, ..two() };
    let saved = || Evidence::orderly().saved().without(SECOND);
    let successor_crashed = |seconds| {
        let evidence = Evidence { own: everything(two()).own, ..two() };
        evidence.outlived_by(FIRST).with_peer(FIRST, crashed(seconds))
    };
    let no_ring = two().with_snapshot(|it| it.facts.stopped_earlier = None);
    check(vec![
        ("two current snapshots, at first", two().waiting(1), Wait(AbsentMembers)),
        ("and then", two().waiting(2), Use),
        ("one, which lacks slots", two().without(FIRST).waiting(599), Wait(AbsentMembers)),
        ("or has them all", everything(two()).waiting(599), Wait(AbsentMembers)),
        ("until the wait has passed", everything(two()).days_later(3), UseAndReport),
        ("unless it has outlived them", last().waiting(30), Use),
        ("also after the wait", last(), Use),
        (
            "during a cut",
            last().with_snapshot(|it| it.facts.is_provisional = true).waiting(599),
            Wait(AbsentMembers),
        ),
        ("and then", last().with_snapshot(|it| it.facts.is_provisional = true), UseAndReport),
        ("one of a pair, at first", pair().waiting(29), Wait(AbsentMembers)),
        ("and then", pair().waiting(30), Use),
        ("outdated", pair().days_later(3).waiting(599), Wait(AbsentMembers)),
        ("the last to stop is absent", two().outlived_by(SECOND).waiting(599), Wait(AbsentMembers)),
        ("it may have rejoined", successor_crashed(20).waiting(599), Wait(AbsentMembers)),
        ("but nothing was written", successor_crashed(-60).waiting(2), UseAndReport),
        ("it may have resumed", two().bypassed(at(5)).waiting(599), Wait(AbsentMembers)),
        (
            "only an older one",
            older_has_all.with_peer(FIRST, newer).waiting(599),
            Wait(AbsentMembers),
        ),
        (
            "a voter is off the ring",
            Evidence { quorum_age: Duration::ZERO, ..two() },
            Wait(AbsentMembers),
        ),
        ("an older node file", no_ring.waiting(599), Wait(AbsentMembers)),
        ("a power cut, at first", saved().waiting(29), Wait(AbsentMembers)),
        ("and then", saved().waiting(30), UseAndReport),
        (
            "unless one has stopped",
            Evidence { has_paused_member: true, ..saved() }.waiting(599),
            Wait(AbsentMembers),
        ),
    ]);
}

#[test]
fn a_load_is_awaited_until_it_stalls() {
    let stop = Evidence::orderly;
    let last = || stop().with_peers(&restored(1, Outlived, -9));
    check(vec![
        ("it makes progress", stop().loading(0), Wait(Loading)),
        ("the others have all writes", stop().loading(30), SetAside(Stalled)),
        ("or serve", stop().with_peers(&serving()).loading(30), SetAside(Stalled)),
        ("they may lack writes", last().loading(599), Wait(Loading)),
        ("nothing could be served", last().loading(600).waiting(9), Wait(Loading)),
        ("the wait has passed", last().loading(600), SetAside(Stalled)),
    ]);
}

#[test]
fn an_empty_start_without_writes_yields_to_a_snapshot() {
    let started = || Witness { is_blank: true, ..serving() };
    let yielded = || Witness { is_blank: true, ..crashed(-60) };
    let blank = |own| Evidence { own, snapshot: None, ..Evidence::orderly() };
    let apart = Evidence { is_served_apart: true, ..Evidence::orderly() };
    check(vec![
        ("a snapshot is being loaded", apart.with_peers(&started()).loading(0), Wait(Loading)),
        ("a snapshot arrives", Evidence::orderly().with_peer(FIRST, started()), Wait(EmptyStart)),
        ("at the blank node", blank(started()), Wait(EmptyStart)),
        ("which has yielded", blank(yielded()), Wait(EmptyStart)),
        ("so the snapshot is used", Evidence::orderly().with_peer(FIRST, yielded()), Use),
        ("and the blank node follows", blank(yielded()).with_peer(FIRST, serving()), Use),
        ("no snapshot arrives", blank(started()).with_peers(&crashed(0)), Use),
    ]);
}

#[test]
fn a_crashed_node_has_lost_the_writes_that_no_running_member_has_had() {
    let own = || Witness { started_at: at(590), ..crashed(50) };
    let returned = |peer| Evidence { own: own(), ..Evidence::orderly().with_peers(&peer) };
    let after_cut = |peer| Evidence {
        left_out: [(SECOND, at(40))].into(),
        ..returned(crashed(0)).with_peer(SECOND, peer)
    };
    let told = |seconds| Witness { told_at: at(seconds), ..serving() };
    let restarted = || Witness { started_at: at(500), ..serving() };
    let resumed = |seconds, complete_until| {
        let record = Resumption { at: at(seconds), complete_until, is_provisional: false };
        Witness { resumption: Some(record), ..restarted() }
    };
    for (story, evidence, expected) in [
        ("a member was cut off", after_cut(serving()), true),
        ("and had been told of an earlier cut", after_cut(told(30)), true),
        ("or is told by restarted nodes", after_cut(told(595)), true),
        ("it was told in time", after_cut(told(60)), false),
        ("another was not cut off", after_cut(serving()).with_peer(FIRST, serving()), false),
        ("or has synced from it", after_cut(serving()).with_peer(FIRST, restarted()), true),
        ("it has restarted", after_cut(restarted()), false),
        ("it has no copies", after_cut(crashed(0)), false),
        ("nobody was cut off", returned(serving()), false),
        ("they have resumed from earlier snapshots", returned(resumed(510, at(0))), true),
        ("from later ones", returned(resumed(510, at(60))), false),
        (
            "which were taken in a cut",
            after_cut(Witness { was_isolated: true, ..resumed(510, at(60)) }),
            true,
        ),
        ("or by another node", after_cut(resumed(510, at(60))), false),
        ("or before this node's last run", returned(resumed(20, at(0))), false),
        ("they have started empty", returned(resumed(510, 0)), false),
        ("or reported it", returned(Witness { last_loss: at(510), ..resumed(510, at(0)) }), false),
    ] {
        assert_eq!(!evidence.slots_without_last_writes().is_empty(), expected, "{story}");
    }
    let survivor = Witness { in_sync: slots_of(1), ..serving() };
    let mut others = SlotSet::full();
    others.subtract(&slots_of(1));
    assert!(after_cut(serving()).with_peer(FIRST, survivor).slots_without_last_writes() == others);
}

#[test]
fn only_the_last_snapshots_of_the_same_stop_replace_a_newer_surplus_copy() {
    assert!(restored(1, Complete, -1).is_complete_at(at(0)));
    assert!(!restored(1, Complete, -60).is_complete_at(at(0)));
    assert!(!restored(1, Outlived, -1).is_complete_at(at(0)));
    assert!(!restored(1, Behind, -1).is_complete_at(at(0)));
}

#[test]
fn stored_facts_outrank_the_clock_of_a_snapshot() {
    let isolated = |seconds| {
        Evidence::orderly().with_snapshot(|it| it.facts.isolated_since = Some(at(seconds)))
    };
    let loading = Witness { clock: LOADING, ..restored(1, Behind, -60) };
    let companion = Witness { was_isolated: true, ..restored(1, Complete, -1) };
    let resumed = |seconds, complete_until| {
        let record = Resumption {
            at: at(seconds),
            complete_until: at(complete_until),
            is_provisional: false,
        };
        let peer = Witness { resumption: Some(record), ..restored(1, Complete, seconds + 60) };
        Evidence::orderly().with_peer(FIRST, peer)
    };
    for (story, evidence, expected) in [
        ("all stop together", Evidence::orderly(), SlotSet::new()),
        ("the node was cut off", isolated(-9), SlotSet::full()),
        ("they have not loaded yet", isolated(-9).with_peers(&loading), SlotSet::new()),
        ("with the others", isolated(-9).with_peers(&companion), SlotSet::new()),
        (
            "it has outlived them",
            isolated(-9).with_peers(&restored(1, Outlived, -1)),
            SlotSet::new(),
        ),
        ("or resumed alone", isolated(-9).with_peers(&restored(1, Complete, -60)), SlotSet::new()),
        ("a peer has resumed a day behind", resumed(-DAY, 5), slots_of(1)),
        ("or a day ago", resumed(-DAY, -DAY), SlotSet::new()),
    ] {
        assert!(evidence.outranked_slots() == expected, "{story}");
    }
}

#[test]
fn the_older_slots_of_a_snapshot_count_with_their_own_clock() {
    let with_older = |seconds| {
        let older = OlderSlots { clock: at(seconds), slots: slots_of(0) };
        Evidence::orderly().without(SECOND).with_snapshot(|it| it.facts.older = Some(older))
    };
    assert!(with_older(-9).overtaken_slots() == slots_of(0).intersection(&slots_of(1)));
    assert!(with_older(0).overtaken_slots().is_empty());
    assert!(Evidence::orderly().overtaken_slots().is_empty());
}

#[test]
fn a_snapshot_is_undone_by_a_member_that_was_absent_at_its_stop() {
    let absent = |node, from, until| {
        let peer = Witness { absence: at(from)..at(until), ..serving() };
        Evidence::orderly().outlived_by(FIRST).with_peer(node, peer)
    };
    let minority = || absent(SECOND, -9, 60);
    for (story, evidence, expected) in [
        ("a member was cut off", minority(), true),
        ("the last host has a new disk", minority().replacing(FIRST), true),
        ("nobody was", Evidence::orderly(), false),
        ("it was back in time", absent(SECOND, -9, -1), false),
        ("it has lost its majority later", absent(SECOND, 1, 60), false),
        ("or was in contact with this node", absent(FIRST, -9, 60), false),
        ("this node has crashed", minority().with_snapshot(|it| it.facts.lag = Behind), false),
        (
            "or had no majority either",
            minority().with_snapshot(|it| it.facts.isolated_since = Some(at(-9))),
            false,
        ),
    ] {
        let facts = &evidence.snapshot.as_ref().unwrap().facts;
        assert_eq!(evidence.has_surviving_minority(facts), expected, "{story}");
    }
}

#[test]
fn a_former_replica_yields_to_a_copy_from_the_same_stop() {
    let me = NodeId(0);
    let held = [0, 1, 2].map(slots_of);
    let of_ring = |node: NodeId| held.get(usize::try_from(node.0).unwrap());
    let mut foreign = SlotSet::full();
    foreign.subtract(&held[0]);
    assert!(Evidence::orderly().former_slots(me, of_ring) == foreign);
    let crashed = Evidence { has_crashed_after_resuming: true, ..Evidence::orderly() };
    assert!(crashed.former_slots(me, of_ring) == SlotSet::full());

    let with_roles = |slots| Evidence::orderly().with_snapshot(|it| it.facts.last_primary = slots);
    let earlier_stop = restored(1, Complete, -60);
    for (story, evidence, expected) in [
        ("it has handed all slots over", with_roles(Some(SlotSet::new())), SlotSet::full()),
        ("it has kept some", with_roles(Some(slots_of(0))), foreign),
        ("the node file does not tell", with_roles(None), SlotSet::new()),
        (
            "the other files are older",
            with_roles(Some(SlotSet::new())).with_peers(&earlier_stop),
            SlotSet::new(),
        ),
    ] {
        assert!(evidence.former_slots(me, |_| None) == expected, "with one copy, {story}");
    }
}
