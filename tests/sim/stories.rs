//! What seeds found, as worlds of their own: a seed draws another world when the drawing changes.

use super::apart::Order;
use super::faults::{FIRST_NODES, Fault, Kind, Script, Trouble};
use super::side_by_side;

/// Each story is told with so many seeds, which draw what clients do and how long messages take.
const SEEDS: std::ops::Range<u64> = 0..4;

const fn fault(kind: Kind, node: usize, lasts: u64) -> Fault {
    Fault { kind, node, after: 0, lasts }
}

/// Two copies, and writes that too few copies have are refused.
fn strict(troubles: &[&[Fault]]) -> Script {
    let troubles =
        troubles.iter().map(|faults| Trouble { quiet: 2_000, faults: faults.to_vec() }).collect();
    Script {
        nodes: FIRST_NODES,
        first_level: false,
        copies: 2,
        strict: true,
        quorum: false,
        short_grace: true,
        forgetful: false,
        lopsided: false,
        saving: false,
        slow_disks: false,
        only_pairs: false,
        troubles,
    }
}

/// Nodes that are cut off for so long that others take their places.
pub(crate) fn cuts() -> Script {
    strict(&[&[fault(Kind::Cut, 1, 8_900)], &[fault(Kind::Cut, 0, 5_000)]])
}

/// Nodes that no other node hears are killed while clients still write there.
pub(crate) fn last_words() -> Script {
    let killed =
        |node| [fault(Kind::Cut, node, 900), Fault { after: 300, ..fault(Kind::Crash, node, 900) }];
    strict(&[&killed(0), &killed(1)])
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_takes_no_acknowledged_write_with_it() {
    tell(&last_words());
}

/// Nodes that are killed while everybody writes and what nodes send each other is held up.
fn crashes() -> Script {
    let crash = |node, after| Fault { after, ..fault(Kind::Crash, node, 900) };
    let killed = [(1, 700), (0, 800), (2, 900), (1, 1_000)];
    let troubles = killed.map(|(node, after)| [fault(Kind::Lag, 0, 1_500), crash(node, after)]);
    strict(&troubles.each_ref().map(|faults| &faults[..]))
}

/// Nodes are killed while everybody writes two keys at once.
pub(crate) fn halves() -> Script {
    Script { only_pairs: true, ..crashes() }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn nobody_finds_half_of_what_one_command_wrote() {
    tell(&halves());
}

/// A node leaves, and another one dies before the last one has all slots.
pub(crate) fn goings() -> Script {
    let crash = Fault { after: 200, ..fault(Kind::Crash, 1, 2_848) };
    strict(&[&[fault(Kind::Leave, 2, 0), crash]])
}

/// Nodes come back without their data, and one joins.
pub(crate) fn comings() -> Script {
    let crash = |node| [fault(Kind::Crash, node, 600)];
    Script { strict: false, ..strict(&[&crash(1), &crash(2), &[fault(Kind::Join, 3, 0)]]) }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_large_set_and_waiting_clients_follow_their_slots() {
    tell_with(&comings(), 1..2);
}

fn tell(script: &Script) {
    tell_with(script, SEEDS);
}

fn tell_with(script: &Script, seeds: std::ops::Range<u64>) {
    let seeds: Vec<u64> = seeds.collect();
    let run = |seed: &u64| Order::of_seed(*seed).with_script(script.clone()).run(true);
    let passed = side_by_side(&seeds, |seed| run(seed).is_some().then_some(*seed));
    let failed: Vec<&u64> = seeds.iter().filter(|seed| !passed.contains(&Some(**seed))).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}

/// A node that nobody heard for nine seconds lost its place on the ring, and took the primary role
/// of all slots for itself. When it was heard again, the others dropped the copies that it claimed
/// to have. An INCR that they had acknowledged was lost to its higher term.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_was_taken_for_dead_takes_no_write_back() {
    let mute = |lasts| fault(Kind::OneWay { mute: true }, 1, lasts);
    tell(&strict(&[&[fault(Kind::Crash, 2, 7_535)], &[mute(8_985)]]));
    tell(&strict(&[&[mute(10_443)]]));
}

/// A new node at the address of a member ends that member at once, long before gossip would.
/// Nothing that the others have may be lost by that, and the first seed must not form a second
/// cluster.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_lost_its_folder_is_replaced_by_itself() {
    let burn = |node, lasts| Trouble { quiet: 2_000, faults: vec![fault(Kind::Burn, node, lasts)] };
    let troubles =
        [(0, 60), (1, 900), (0, 2_700), (2, 7_000)].map(|(node, lasts)| burn(node, lasts));
    tell(&Script { troubles: troubles.to_vec(), ..strict(&[]) });
}

/// A node joined while nobody heard another one, which therefore did not know the address of the
/// joining node. A call that could not be made counted as one without an answer. So the unheard
/// node took the joining one for unreachable, lifted its fence without asking any node, and deposed
/// all of them.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_member_that_cannot_be_called_still_counts_as_reachable() {
    let mute = Fault { after: 1_496, ..fault(Kind::OneWay { mute: true }, 2, 11_620) };
    let join = Fault { after: 6_860, ..fault(Kind::Join, 3, 0) };
    tell_with(&strict(&[&[mute, join]]), 10..11);
    tell_with(&strict(&[&[mute, join]]), 127..128);
}

/// A node leaves while nobody hears another: one is left on each side.
pub(crate) fn lonely() -> Script {
    let mute = Fault { after: 381, ..fault(Kind::OneWay { mute: true }, 2, 13_578) };
    strict(&[&[mute, Fault { after: 11_431, ..fault(Kind::Leave, 0, 0) }]])
}

/// One node was cut off while another left. One node remained on each side, and each found the
/// other dead. The node that had been cut off came back under higher terms, as the primary of its
/// old copies. The other marked its own copies as stale, though they had all that was acknowledged.
#[test]
#[ignore = "slow: the gate runs it"]
fn after_a_split_into_single_nodes_both_copies_count() {
    let cut = Fault { after: 1_025, ..fault(Kind::Cut, 0, 6_274) };
    let leave = Fault { after: 2_998, ..fault(Kind::Leave, 1, 0) };
    let split = strict(&[&[fault(Kind::Crash, 0, 8_231)], &[cut, leave]]);
    tell_with(&Script { lopsided: true, ..split }, 1_459..1_460);
    tell_with(&lonely(), 1_266..1_267);
}

/// Of three copies two were enough. The node that took over from a dead primary had missed a write
/// for a moment. It was proved equal from before, so it did not ask the third node, which had
/// acknowledged that write.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_new_primary_asks_all_replicas_where_fewer_acknowledge() {
    let crash = |node, after, lasts| Fault { after, ..fault(Kind::Crash, node, lasts) };
    let cut = fault(Kind::Cut, 2, 3_111);
    let troubles =
        strict(&[&[cut, crash(0, 2_922, 2_467)], &[crash(0, 0, 5_174)], &[crash(1, 0, 3_674)]]);
    tell_with(&Script { copies: 3, quorum: true, ..troubles }, 19..20);
}

/// Three copies, of which two are enough, and one trouble after so many quiet milliseconds.
fn of_three(quiet: u64, faults: &[Fault]) -> Script {
    let troubles = vec![Trouble { quiet, faults: faults.to_vec() }];
    Script { copies: 3, quorum: true, troubles, ..strict(&[]) }
}

/// Nobody heard one of three nodes for ten seconds. It took one of the others for dead and the last
/// one for unreachable, lifted its fence though no node had answered, and took all primary roles.
/// When it was heard again, what it had queued deposed the last node, and INCRs that two nodes had
/// acknowledged were lost.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_without_any_answer_stays_fenced() {
    let mute = Fault { after: 371, ..fault(Kind::OneWay { mute: true }, 1, 10_807) };
    let join = Fault { after: 6_488, ..fault(Kind::Join, 3, 0) };
    let script = Script { short_grace: false, saving: true, ..of_three(2_697, &[mute, join]) };
    tell_with(&Script { lopsided: true, ..script }, 0..5);
}

/// A node stood still while another one, which had just been started again, turned active. It took
/// that node for dead and off the ring under its earlier revision, and gave its later revision no
/// place.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_turns_active_while_taken_for_dead_gets_its_place_back() {
    let stall = Fault { after: 492, ..fault(Kind::Stall, 2, 13_861) };
    tell(&of_three(2_000, &[stall, fault(Kind::Crash, 1, 378)]));
}

/// There were three copies of each slot. A primary was cut off for a moment. The next replica took
/// its slots over, told one other node, and died. The first primary went on under its old term,
/// which that other node did not follow any more.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_new_primary_that_dies_at_once_leaves_one_term() {
    let crash = Fault { after: 979, ..fault(Kind::Crash, 0, 9_810) };
    let script = of_three(3_543, &[fault(Kind::Cut, 1, 836), crash]);
    tell_with(&Script { lopsided: true, ..script }, 0..7);
}

/// Two nodes had taken slots under the same counter. The one with the lower term followed the other
/// only with its next write: empty slots went on under two terms.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_tie_of_two_terms_is_settled_without_a_write() {
    let mute = Fault { after: 757, ..fault(Kind::OneWay { mute: true }, 1, 6_104) };
    let leave = Fault { after: 578, ..fault(Kind::Leave, 2, 0) };
    tell_with(&strict(&[&[mute, leave]]), 1_433..1_434);
}

/// A node took primary roles while it was fenced, because its round had begun before. Acknowledged
/// INCRs were lost after a crash and a cut of eight seconds.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_fenced_node_takes_no_primary_role() {
    tell(&strict(&[&[fault(Kind::Crash, 2, 362)], &[fault(Kind::Cut, 1, 8_469)]]));
}

/// A node that was cut off had suspected the others where nobody heard it, and declared them dead
/// when it was back. They were fenced, and slots had no primary, seconds after all had settled.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_back_from_a_cut_takes_the_others_for_alive() {
    tell(&strict(&[&[fault(Kind::Crash, 0, 6_689)], &[fault(Kind::Cut, 0, 3_081)]]));
    let mute = Kind::OneWay { mute: true };
    tell(&strict(&[&[fault(Kind::Crash, 0, 7_391)], &[fault(mute, 0, 5_782)]]));
}

/// With one copy of each slot a delete left no tombstone: a key deleted while its slot moved came
/// back.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_deleted_key_stays_deleted_where_there_is_one_copy() {
    let restart = |node| fault(Kind::Restart, node, 400);
    let join = Fault { after: 300, ..fault(Kind::Join, 3, 0) };
    let script = strict(&[&[restart(0)], &[restart(1), join], &[restart(2)], &[restart(0)]]);
    tell(&Script { copies: 1, strict: false, ..script });
}

/// A leaving node was the primary of a slot. One replica had acknowledged its writes, and got the
/// role by a handover. Then all nodes fenced at once. The other replica had been cut off and knew
/// nothing of it: it became the primary with its old copy, and an INCR was lost.
fn unaware() -> Script {
    let join = Fault { after: 217, ..fault(Kind::Join, 3, 0) };
    let leave = Fault { after: 3_300, ..fault(Kind::Leave, 2, 0) };
    strict(&[&[fault(Kind::Crash, 2, 1_975), join], &[fault(Kind::Cut, 3, 6_726), leave]])
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_new_primary_catches_up_with_the_highest_term_of_its_slot() {
    tell_with(&unaware(), 35..38);
}

/// A node stood still for six seconds just as a DEL had come to its socket. Its client gave it up,
/// and set the key through another node, which acknowledged it. Then the first node woke and
/// deleted the key.
pub(crate) fn stops() -> Script {
    let stall = |node| fault(Kind::Stall, node, 5_750);
    strict(&[&[stall(0)], &[stall(1)], &[stall(2)], &[stall(0)]])
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_command_from_before_a_stop_is_not_executed() {
    tell(&stops());
}

/// A node was cut off for longer than tombstones are kept. It had keys that were deleted meanwhile:
/// they had been written after its sync, and no repair had looked at them since. They came back
/// with it. With seed 8 that node takes the slot when it is back.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_deleted_key_stays_deleted_after_its_tombstone_is_gone() {
    let script = strict(&[&[fault(Kind::Cut, 1, 20_000)], &[fault(Kind::Cut, 0, 20_000)]]);
    tell_with(&Script { forgetful: true, ..script }, 5..12);
}

/// A node was cut off while another one joined and became the primary of some of its slots. When it
/// was heard again it did not know the new node, and so found no primary of these slots. It took
/// the role with its old copies: an INCR was lost.
fn strangers() -> Script {
    let join = Fault { after: 1_000, ..fault(Kind::Join, 3, 0) };
    let script = strict(&[&[fault(Kind::Cut, 1, 6_000), join]]);
    Script { short_grace: false, lopsided: true, ..script }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_does_not_know_every_member_takes_no_role() {
    tell_with(&strangers(), 8..11);
    tell_with(&strangers(), 23..26);
}

/// A replica that was just being replaced acknowledged a write. The write had not arrived at the
/// new replica when the primary crashed. The old replica gave its copy up, and an INCR was lost.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_former_replica_keeps_its_copy_until_every_write_has_arrived() {
    let crash = |after| Fault { after, ..fault(Kind::Crash, 1, 4_400) };
    for after in [90, 100, 110] {
        tell_with(&strict(&[&[fault(Kind::Join, 3, 0), crash(after)]]), 0..6);
    }
}

/// A node came back and died before it had its copies. A former replica had given up the only copy
/// beside the primary's, because the dead node did not count. When the primary died too, an INCR
/// was lost.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_former_replica_is_needed_while_a_member_of_the_set_is_dead() {
    let again = Fault { after: 9_300, ..fault(Kind::Cut, 0, 14_000) };
    let crash = Fault { after: 15_800, ..fault(Kind::Crash, 1, 1_500) };
    let script = strict(&[&[fault(Kind::Cut, 0, 9_000), again, crash]]);
    tell_with(&script, 7..8);
    tell_with(&script, 13..14);
}

#[test]
#[ignore = "slow: the gate runs it"]
fn nodes_come_and_go_while_everybody_writes() {
    let (join, leave) = (|node| fault(Kind::Join, node, 0), |node| fault(Kind::Leave, node, 0));
    tell(&strict(&[&[join(3)], &[leave(1)], &[join(1)], &[leave(0)], &[join(0)], &[leave(2)]]));
}

/// Nodes whose clocks are an hour ahead or behind for a while.
pub(crate) fn wrong_clocks() -> Script {
    strict(&[&[fault(Kind::Skew, 1, 8_000)], &[fault(Kind::Skew, 0, 8_001)]])
}

/// Of a thousand keys with a quarter of an hour to live four hundred were gone after ten seconds.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_wrong_clock_takes_no_key_away() {
    tell(&wrong_clocks());
    // The node comes back with it.
    let started = |lasts, node| {
        let crash = Fault { after: 1_000, ..fault(Kind::Crash, node, 700) };
        [fault(Kind::Skew, node, lasts), crash]
    };
    let script = strict(&[&started(9_000, 2), &started(9_001, 0)]);
    tell(&Script { saving: true, ..script });
}

/// The node file was written on the thread on which the fence's tick depends.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_slow_disk_fences_nobody() {
    let troubles = vec![Trouble { quiet: 15_000, faults: Vec::new() }];
    let script = Script { slow_disks: true, saving: true, troubles, ..strict(&[]) };
    for seed in SEEDS {
        let outcome = Order::of_seed(seed).with_script(script.clone()).run(true);
        assert_eq!(outcome.expect("it came to its end").fences, 0);
    }
}

/// The ends of all slots of a sync went into the replication queues at once. They came late, and
/// were sent again behind themselves until nothing came in time (seed 403910).
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_joins_over_a_narrow_way() {
    tell(&strict(&[&[fault(Kind::Narrow, 3, 0), fault(Kind::Join, 3, 0)]]));
}
