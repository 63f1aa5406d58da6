//! Regression tests, called *stories*: simulated runs (worlds) with a fixed `Script` of settings
//! and faults. A seed alone would not do, since it gives different faults whenever `Script::draw`
//! changes.

use super::faults::{Episode, Fault, INITIAL_NODES, Kind, Script};
use super::in_parallel;
use super::subprocess::WorldSpec;

/// The default seeds of a story. They determine the clients' commands and the message latencies.
const SEEDS: std::ops::Range<u64> = 0..4;

const fn fault(kind: Kind, node: usize, lasts: u64) -> Fault {
    Fault { kind, node, after: 0, lasts }
}

/// Returns a script with two copies, which refuses writes that reach too few of them.
fn strict(troubles: &[&[Fault]]) -> Script {
    let troubles =
        troubles.iter().map(|faults| Episode { quiet: 2_000, faults: faults.to_vec() }).collect();
    Script {
        nodes: INITIAL_NODES,
        copies: 2,
        strict: true,
        quorum: false,
        short_grace: true,
        forgetful: false,
        many_deletions: false,
        nearly_full: false,
        lopsided: false,
        saving: false,
        slow_disks: false,
        readers: false,
        only_pipelines: false,
        only_pairs: false,
        one_coordinator: false,
        troubles,
    }
}

/// Partitions nodes for so long that they are removed from the ring.
pub(crate) fn cuts() -> Script {
    strict(&[&[fault(Kind::Cut, 1, 8_900)], &[fault(Kind::Cut, 0, 5_000)]])
}

/// Kills partitioned nodes while clients still write to them.
pub(crate) fn isolated_crashes() -> Script {
    let killed =
        |node| [fault(Kind::Cut, node, 900), Fault { after: 300, ..fault(Kind::Crash, node, 900) }];
    strict(&[&killed(0), &killed(1)])
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_crash_of_an_isolated_node_loses_no_acknowledged_write() {
    run_story(&isolated_crashes());
}

/// Kills nodes under write load, while the traffic between nodes lags.
fn crashes() -> Script {
    let crash = |node, after| Fault { after, ..fault(Kind::Crash, node, 900) };
    let killed = [(1, 700), (0, 800), (2, 900), (1, 1_000)];
    let troubles = killed.map(|(node, after)| [fault(Kind::Lag, 0, 1_500), crash(node, after)]);
    strict(&troubles.each_ref().map(|faults| &faults[..]))
}

/// Kills nodes while all clients write pairs of keys.
pub(crate) fn crashes_with_pairs() -> Script {
    Script { only_pairs: true, ..crashes() }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_write_of_two_keys_is_atomic() {
    run_story(&crashes_with_pairs());
}

/// Cuts off nodes that hold read leases, and kills them before they act on their own. The others
/// meanwhile acknowledge writes without them.
pub(crate) fn crashes_with_readers() -> Script {
    let killed = |node| {
        [fault(Kind::Cut, node, 1_500), Fault { after: 1_200, ..fault(Kind::Crash, node, 900) }]
    };
    Script {
        readers: true,
        strict: false,
        one_coordinator: true,
        ..strict(&[&killed(1), &killed(2)])
    }
}

/// Cuts off primaries whose clients keep reading, until the others have taken their slots.
pub(crate) fn cuts_with_pipelines() -> Script {
    let cut = |node| [fault(Kind::Cut, node, 2_500)];
    Script { only_pipelines: true, strict: false, ..strict(&[&cut(1), &cut(2), &cut(0)]) }
}

/// Kills primaries that hold the reservations of pipelines.
pub(crate) fn crashes_with_pipelines() -> Script {
    let crash = |node| [fault(Kind::Crash, node, 1_500)];
    Script { only_pipelines: true, strict: false, ..strict(&[&crash(1), &crash(2), &crash(0)]) }
}

/// Moves slots between zones while replicas serve reads.
pub(crate) fn moves_with_readers() -> Script {
    let moves = strict(&[&[fault(Kind::Join, 3, 0)], &[fault(Kind::Leave, 1, 0)]]);
    Script { readers: true, strict: false, lopsided: true, ..moves }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn reads_at_replicas_miss_no_write() {
    run_story_with(&crashes_with_readers(), 2..3);
    run_story_with(&moves_with_readers(), 2..4);
}

/// Lets one node leave, and kills another before the remaining one has all slots.
pub(crate) fn leave_and_crash() -> Script {
    let crash = Fault { after: 200, ..fault(Kind::Crash, 1, 2_848) };
    strict(&[&[fault(Kind::Leave, 2, 0), crash]])
}

/// Restarts nodes without their data, then adds a node.
pub(crate) fn crashes_and_join() -> Script {
    let crash = |node| [fault(Kind::Crash, node, 600)];
    Script { strict: false, ..strict(&[&crash(1), &crash(2), &[fault(Kind::Join, 3, 0)]]) }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_large_set_and_waiting_clients_follow_their_slots() {
    run_story_with(&crashes_and_join(), 1..2);
}

/// Calls time out everywhere, so nodes suspect each other, fail over and fence themselves. The
/// world must settle afterwards without a restart.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_cluster_that_was_slow_for_a_minute_recovers_by_itself() {
    let slow: Vec<Fault> = (0..5).map(|node| fault(Kind::Crawl, node, 60_000)).collect();
    run_story_with(&Script { nodes: slow.len(), short_grace: false, ..strict(&[&slow]) }, 0..2);
}

/// Ten nodes join at once, so each syncs only its final share: the slots that it will hold once all
/// ten are on the ring. Then a joining node dies, which changes the shares of the others, or a node
/// dies from which they sync.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_mass_join_loses_no_write() {
    for (seed, killed) in [(0, 5), (1, 1)] {
        let mut faults: Vec<Fault> = (3..13).map(|node| fault(Kind::Join, node, 0)).collect();
        faults.push(Fault { after: 1_200, ..fault(Kind::Crash, killed, 4_000) });
        run_story_with(&strict(&[&faults]), seed..seed + 1);
    }
}

fn run_story(script: &Script) {
    run_story_with(script, SEEDS);
}

fn run_story_with(script: &Script, seeds: std::ops::Range<u64>) {
    let seeds: Vec<u64> = seeds.collect();
    let run = |seed: &u64| WorldSpec::from_seed(*seed).with_script(script.clone()).run(true);
    let passed = in_parallel(&seeds, |seed| run(seed).is_some().then_some(*seed));
    let failed: Vec<&u64> = seeds.iter().filter(|seed| !passed.contains(&Some(**seed))).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}

/// A node whose outgoing traffic is dropped for nine seconds is removed from the ring, and takes
/// the primary role of all slots on its own side. When it returns, the others must not drop their
/// copies because of the roles that it took, or lose acknowledged writes to its higher term.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_was_declared_dead_reverts_no_write() {
    let mute = |lasts| fault(Kind::OneWay { mute: true }, 1, lasts);
    run_story(&strict(&[&[fault(Kind::Crash, 2, 7_535)], &[mute(8_985)]]));
    run_story(&strict(&[&[mute(10_443)]]));
}

/// When a new node appears at the address of a member, that member is declared dead at once, long
/// before gossip would detect it. The other nodes must lose no data as a result, and the first seed
/// node must not form a second cluster.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_lost_its_folder_is_replaced_by_itself() {
    let burn = |node, lasts| Episode { quiet: 2_000, faults: vec![fault(Kind::Burn, node, lasts)] };
    let troubles =
        [(0, 60), (1, 900), (0, 2_700), (2, 7_000)].map(|(node, lasts)| burn(node, lasts));
    run_story(&Script { troubles: troubles.to_vec(), ..strict(&[]) });
}

/// A node joins while another is mute (its outgoing traffic is dropped), so the mute node does not
/// learn the new node's address. A call that cannot be made must not count as unanswered. Otherwise
/// the mute node considers the new one unreachable, ends its fence (becomes eligible for primary
/// roles again) without asking any node, and deposes all primaries.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_member_that_cannot_be_called_still_counts_as_reachable() {
    let mute = Fault { after: 1_496, ..fault(Kind::OneWay { mute: true }, 2, 11_620) };
    let join = Fault { after: 6_860, ..fault(Kind::Join, 3, 0) };
    run_story_with(&strict(&[&[mute, join]]), 10..11);
    run_story_with(&strict(&[&[mute, join]]), 127..128);
}

/// Lets a node leave while another is mute (its outgoing traffic is dropped), so that one node
/// remains on each side of the partition.
fn mute_and_leave() -> Script {
    let mute = Fault { after: 381, ..fault(Kind::OneWay { mute: true }, 2, 13_578) };
    strict(&[&[mute, Fault { after: 11_431, ..fault(Kind::Leave, 0, 0) }]])
}

/// One node is partitioned while another leaves. One node remains on each side, and each declares
/// the other dead. The partitioned node returns with higher terms, as the primary of its old
/// copies. The other must not mark its own copies as stale, since they have all acknowledged
/// writes.
#[test]
#[ignore = "slow: the gate runs it"]
fn after_a_split_into_single_nodes_both_copies_count() {
    let cut = Fault { after: 1_025, ..fault(Kind::Cut, 0, 6_274) };
    let leave = Fault { after: 2_998, ..fault(Kind::Leave, 1, 0) };
    let split = strict(&[&[fault(Kind::Crash, 0, 8_231)], &[cut, leave]]);
    run_story_with(&Script { lopsided: true, ..split }, 1_459..1_460);
    run_story_with(&mute_and_leave(), 1_266..1_267);
}

/// Two of three copies are enough for an acknowledgement. The replica that takes over from a dead
/// primary may have missed a write, even if its copy was earlier proved equal to the primary's. It
/// must ask the third node, which acknowledged that write.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_new_primary_asks_all_replicas_where_fewer_acknowledge() {
    let crash = |node, after, lasts| Fault { after, ..fault(Kind::Crash, node, lasts) };
    let cut = fault(Kind::Cut, 2, 3_111);
    let troubles =
        strict(&[&[cut, crash(0, 2_922, 2_467)], &[crash(0, 0, 5_174)], &[crash(1, 0, 3_674)]]);
    run_story_with(&Script { copies: 3, quorum: true, ..troubles }, 19..20);
}

/// Returns a script with three copies, quorum acknowledgements, and one episode after `quiet`
/// milliseconds.
fn quorum_of_three(quiet: u64, faults: &[Fault]) -> Script {
    let troubles = vec![Episode { quiet, faults: faults.to_vec() }];
    Script { copies: 3, quorum: true, troubles, ..strict(&[]) }
}

/// One of three nodes is mute for ten seconds. It considers one peer dead and the other
/// unreachable. If it ended its fence although no peer has answered, it would take all primary
/// roles. Its queued messages would later depose the primaries on the other side, and lose writes
/// that two nodes have acknowledged.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_without_any_answer_stays_fenced() {
    let mute = Fault { after: 371, ..fault(Kind::OneWay { mute: true }, 1, 10_807) };
    let join = Fault { after: 6_488, ..fault(Kind::Join, 3, 0) };
    let script =
        Script { short_grace: false, saving: true, ..quorum_of_three(2_697, &[mute, join]) };
    run_story_with(&Script { lopsided: true, ..script }, 0..5);
}

/// A node stalls while another, which has just restarted, becomes active. The stalled node knows
/// only the restarted node's identity from before that change, declares it dead, and removes it
/// from the ring. Once the newer identity is known, the restarted node must get its position on the
/// ring back.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_turns_active_while_declared_dead_returns_to_the_ring() {
    let stall = Fault { after: 492, ..fault(Kind::Stall, 2, 13_861) };
    run_story(&quorum_of_three(2_000, &[stall, fault(Kind::Crash, 1, 378)]));
}

/// With three copies, a primary is partitioned briefly. The next replica takes over its slots,
/// notifies one other node, and dies. The first primary must not continue under its old term, which
/// that other node no longer follows.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_new_primary_that_dies_at_once_leaves_one_term() {
    let crash = Fault { after: 979, ..fault(Kind::Crash, 0, 9_810) };
    let script = quorum_of_three(3_543, &[fault(Kind::Cut, 1, 836), crash]);
    run_story_with(&Script { lopsided: true, ..script }, 0..7);
}

/// Two nodes take slots under terms with the same counter. The one with the lower term must follow
/// the other without waiting for a write, or empty slots keep two terms.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_tie_of_two_terms_is_settled_without_a_write() {
    let mute = Fault { after: 757, ..fault(Kind::OneWay { mute: true }, 1, 6_104) };
    let leave = Fault { after: 578, ..fault(Kind::Leave, 2, 0) };
    run_story_with(&strict(&[&[mute, leave]]), 1_433..1_434);
}

/// A node must not take primary roles while it is fenced, even in a round that began before the
/// fence. Taking them would lose acknowledged writes after a crash and a partition of eight
/// seconds.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_fenced_node_takes_no_primary_role() {
    run_story(&strict(&[&[fault(Kind::Crash, 2, 362)], &[fault(Kind::Cut, 1, 8_469)]]));
}

/// A partitioned node suspects the others, which cannot refute the suspicion. It must not declare
/// them dead when it returns: on learning of that they would fence themselves, and slots would have
/// no primary, seconds after the cluster has settled.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_back_from_a_partition_considers_the_others_alive() {
    run_story(&strict(&[&[fault(Kind::Crash, 0, 6_689)], &[fault(Kind::Cut, 0, 3_081)]]));
    let mute = Kind::OneWay { mute: true };
    run_story(&strict(&[&[fault(Kind::Crash, 0, 7_391)], &[fault(mute, 0, 5_782)]]));
}

/// A delete must leave a tombstone even with one copy of each slot. Otherwise a key that is deleted
/// while its slot moves comes back.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_deleted_key_stays_deleted_where_there_is_one_copy() {
    let restart = |node| fault(Kind::Restart, node, 400);
    let join = Fault { after: 300, ..fault(Kind::Join, 3, 0) };
    let script = strict(&[&[restart(0)], &[restart(1), join], &[restart(2)], &[restart(0)]]);
    run_story(&Script { copies: 1, strict: false, ..script });
}

/// A leaving primary hands a slot over to the replica that acknowledged its writes. Then all nodes
/// fence at once. The other replica was partitioned and missed all this. It must catch up before it
/// serves as the primary, or writes are lost.
fn missed_handover() -> Script {
    let join = Fault { after: 217, ..fault(Kind::Join, 3, 0) };
    let leave = Fault { after: 3_300, ..fault(Kind::Leave, 2, 0) };
    strict(&[&[fault(Kind::Crash, 2, 1_975), join], &[fault(Kind::Cut, 3, 6_726), leave]])
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_new_primary_catches_up_with_the_highest_term_of_its_slot() {
    run_story_with(&missed_handover(), 35..38);
}

/// Stalls a node for six seconds, with a `DEL` unread in its socket. The client times out and sets
/// the key through another node, which acknowledges it. The first node must not delete the key when
/// it resumes.
pub(crate) fn stalls() -> Script {
    let stall = |node| fault(Kind::Stall, node, 5_750);
    strict(&[&[stall(0)], &[stall(1)], &[stall(2)], &[stall(0)]])
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_command_from_before_a_stall_is_not_executed() {
    run_story(&stalls());
}

/// A node is partitioned for longer than tombstones are kept. It has keys that were written after
/// its sync, and that no repair has compared, so its watermark does not cover them. These keys are
/// deleted during the partition. They must not come back with it, even if it becomes the primary of
/// their slot.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_deleted_key_stays_deleted_after_its_tombstone_is_gone() {
    let script = strict(&[&[fault(Kind::Cut, 1, 20_000)], &[fault(Kind::Cut, 0, 20_000)]]);
    run_story_with(&Script { forgetful: true, ..script }, 5..12);
}

/// Stops nodes for so long that the keys in their snapshots are deleted, and the tombstones gone.
pub(crate) fn stops_with_deletions() -> Script {
    let script = strict(&[&[fault(Kind::Stop, 1, 6_000)], &[fault(Kind::Stop, 2, 6_000)]]);
    Script { many_deletions: true, strict: false, short_grace: false, ..script }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_deleted_key_stays_deleted_when_tombstones_exceed_their_share() {
    run_story_with(&stops_with_deletions(), 0..2);
    for script in [cuts(), stalls(), crashes_and_join()] {
        run_story_with(&Script { many_deletions: true, saving: true, ..script }, 0..2);
    }
}

/// Partitions a node while another joins and becomes the primary of some of its slots. On its
/// return it does not know the new node, so it finds no primary for these slots. It must not take
/// the role with its old copies.
fn join_during_cut() -> Script {
    let join = Fault { after: 1_000, ..fault(Kind::Join, 3, 0) };
    let script = strict(&[&[fault(Kind::Cut, 1, 6_000), join]]);
    Script { short_grace: false, lopsided: true, ..script }
}

#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_that_does_not_know_every_member_takes_no_role() {
    run_story_with(&join_during_cut(), 8..11);
    run_story_with(&join_during_cut(), 23..26);
}

/// A replica that is being replaced acknowledges a write. The primary crashes before the write
/// reaches the new replica. The write is lost if the former replica has dropped its copy.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_former_replica_keeps_its_copy_until_every_write_has_arrived() {
    let crash = |after| Fault { after, ..fault(Kind::Crash, 1, 4_400) };
    for after in [90, 100, 110] {
        run_story_with(&strict(&[&[fault(Kind::Join, 3, 0), crash(after)]]), 0..6);
    }
}

/// A node returns, and is partitioned and declared dead again before it has its copies. It must
/// still count as a member of the replica set that is not in sync, so that a former replica keeps
/// the only copy besides the primary's. Otherwise writes are lost when the primary dies too.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_former_replica_is_needed_while_a_member_of_the_set_is_dead() {
    let again = Fault { after: 9_300, ..fault(Kind::Cut, 0, 14_000) };
    let crash = Fault { after: 15_800, ..fault(Kind::Crash, 1, 1_500) };
    let script = strict(&[&[fault(Kind::Cut, 0, 9_000), again, crash]]);
    run_story_with(&script, 7..8);
    run_story_with(&script, 13..14);
}

#[test]
#[ignore = "slow: the gate runs it"]
fn nodes_come_and_go_while_everybody_writes() {
    let join = |node| fault(Kind::Join, node, 0);
    let leave = |node| fault(Kind::Leave, node, 0);
    run_story(&strict(&[
        &[join(3)],
        &[leave(1)],
        &[join(1)],
        &[leave(0)],
        &[join(0)],
        &[leave(2)],
    ]));
}

/// Sets the clocks of nodes an hour ahead or behind for a while.
pub(crate) fn wrong_clocks() -> Script {
    strict(&[&[fault(Kind::Skew, 1, 8_000)], &[fault(Kind::Skew, 0, 8_001)]])
}

/// Keys with 15 minutes to live must not expire because one node's clock is an hour ahead.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_wrong_clock_expires_no_key_early() {
    run_story(&wrong_clocks());
    // The node restarts while its clock is wrong.
    let started = |lasts, node| {
        let crash = Fault { after: 1_000, ..fault(Kind::Crash, node, 700) };
        [fault(Kind::Skew, node, lasts), crash]
    };
    let script = strict(&[&started(9_000, 2), &started(9_001, 0)]);
    run_story(&Script { saving: true, ..script });
}

/// Writing the node file must not block the thread whose regular tick detects stalls, or the node
/// would fence itself.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_slow_disk_fences_nobody() {
    let troubles = vec![Episode { quiet: 15_000, faults: Vec::new() }];
    let script = Script { slow_disks: true, saving: true, troubles, ..strict(&[]) };
    for seed in SEEDS {
        let outcome = WorldSpec::from_seed(seed).with_script(script.clone()).run(true);
        assert_eq!(outcome.expect("the world passes").fences, 0);
    }
}

/// A sync ends each slot with a `Synced` item. It must not put those of all slots into the
/// replication queues at once. On a slow link they arrive late, and their retries queue behind them
/// until nothing arrives in time.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_node_joins_over_a_slow_link() {
    run_story(&strict(&[&[fault(Kind::Narrow, 3, 0), fault(Kind::Join, 3, 0)]]));
}

/// Cuts one link in both directions and then in one, and kills the third node while it relays.
#[test]
#[ignore = "slow: the gate runs it"]
fn a_broken_link_loses_no_acknowledged_write() {
    let broken = |one_way| fault(Kind::BrokenLink { one_way }, 0, 6_000);
    let crash = Fault { after: 3_000, ..fault(Kind::Crash, 2, 900) };
    run_story(&strict(&[&[broken(false)], &[broken(true)], &[broken(false), crash]]));
}

/// Kills the other nodes in turn, while all clients use the first one.
pub(crate) fn crashes_of_others() -> Script {
    let troubles = [1, 2, 1, 2].map(|node| [fault(Kind::Crash, node, 1_500)]);
    Script {
        strict: false,
        short_grace: false,
        one_coordinator: true,
        ..strict(&troubles.each_ref().map(|faults| &faults[..]))
    }
}

/// Without unknown outcomes, a history allows exactly one value for each counter and log.
#[test]
#[ignore = "slow: the gate runs it"]
fn every_write_runs_exactly_once_through_failovers() {
    for seed in SEEDS {
        let outcome = WorldSpec::from_seed(seed)
            .with_script(crashes_of_others())
            .run(true)
            .expect("the world passes");
        assert!(outcome.taken_over > 0 && outcome.counts.unknown == 0, "{outcome}");
    }
}
