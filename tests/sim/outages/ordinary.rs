//! The ordinary cases, each with the result that the roster promises. `story` explains the steps.

use super::check_seeds;
use crate::scenario::some_seeds;

/// Defines a test for each case, which plays all its stories.
macro_rules! cases {
    ($($(#[$doc:meta])* $name:ident: [$($story:literal),+ $(,)?])+) => {$(
        $(#[$doc])*
        #[test]
        fn $name() {
            $(check_seeds(&some_seeds(), |_| $story.to_owned());)+
        }
    )+};
}

cases! {
    the_failure_of_one_of_three_loses_nothing: [
        "nodes=3; load writes; crash 0; serves 1; boot 0; end whole",
        "nodes=3; load writes; stall 1; serves 0; end whole",
        "nodes=3; load writes; cut 2; serves 0; refuses 2; end whole",
    ]
    a_node_that_restarts_at_once_after_a_crash_loses_nothing: [
        "nodes=3; load writes; crash 0; boot 0; serves 1; end whole",
        "nodes=2; load writes; crash 0; boot 0; serves 1; end whole",
    ]
    the_senior_of_two_continues_alone: [
        "nodes=2; says 1 n0, the senior; crash 1; serves 0; boot 1; end whole",
    ]
    the_junior_of_two_waits_for_its_peer_or_for_form: [
        "nodes=2; crash 0; wait 15000; refuses 1; says 1 n0; boot 0; serves 1; end whole",
        "nodes=2; crash 0; refuses 1; says 1 chickadee form; form 1; serves 1; finds 1 all; end",
    ]
    the_first_node_outlives_a_second_that_is_added_and_killed: [
        "nodes=1; boot 1; end whole; crash 1; serves 0; end whole",
        "nodes=1 slow_syncs; load writes; boot 1; wait 1500; crash 1; serves 0; end whole",
    ]
    two_nodes_and_one_of_weight_0_survive_any_crash: [
        "nodes=3 weightless=2; crash 0; serves 1; boot 0; end whole; \
         crash 1; serves 2; boot 1; end whole; crash 2; serves 0; end whole",
    ]
    a_crash_during_a_leave_leaves_a_quorum: [
        "nodes=3 slow_syncs; leave 0; wait 500; crash 1; serves 2; end whole",
        "nodes=3; leave 2; end whole; crash 1; serves 0; end whole",
    ]
    a_stop_and_a_crash_of_three_are_refused_until_either_returns: [
        "nodes=3 ring_grace=30; stop 1; exit; write 0; crash 2; refuses 0; says 0 n1; says 0 n2; \
         boot 1; finds 0 some; end reported",
        "nodes=3 ring_grace=30; stop 1; exit; write 0; crash 2; refuses 0; \
         boot 2; finds 0 some; end reported",
    ]
    a_stop_and_a_crash_lose_nothing_if_no_write_followed_the_stop: [
        "nodes=3 ring_grace=30; stop 1; exit; crash 2; refuses 0; boot 1; serves 0; end whole",
    ]
    a_crash_loses_nothing_after_a_stopped_node_was_taken_off_the_ring: [
        "nodes=3; stop 1; exit; write 0; end whole; \
         crash 2; refuses 0; boot 1; serves 0; end whole",
        "nodes=3; stop 0; exit; write 1; end whole; \
         crash 1; refuses 2; boot 1; serves 2; end whole",
    ]
    a_stop_and_a_crash_of_four_are_refused_unless_the_senior_runs: [
        "nodes=4 copies=3 ring_grace=30; stop 1; exit; crash 2; serves 0; boot 12; end whole",
        "nodes=4 copies=3 ring_grace=30; stop 1; exit; crash 0; refuses 2; boot 1; serves 2; \
         boot 0; end whole",
    ]
    /// The slow disks still decide on the strike when the cut has ended.
    a_crash_after_a_short_cut_loses_nothing_once_the_cluster_is_replicated: [
        "nodes=3 ring_grace=30; disk 0 takes 700; disk 2 takes 250; load writes; cut 1; wait 1500; \
         heal; replicated 1; crash 0; resumes 1; finds 1 all; boot 0; end",
    ]
    a_restart_of_all_nodes_hides_no_loss: [
        "nodes=2; crash 01; boot 01; resume 20000; wait 200; stop 01; boot 01; end reported",
    ]
    a_junior_with_a_failed_disk_does_not_become_the_only_voter: [
        "nodes=2 ring_grace=30; disk 1 fails; stop 0; exit; boot 0; replicated 0; \
         crash 1; serves 0; finds 0 all; boot 1; end",
    ]
    a_failed_disk_and_a_crash_block_the_crashed_nodes_slots_until_a_repair_or_form: [
        "nodes=3 ring_grace=30; disk 1 fails; serves 1; crash 2; lacks 0; \
         disk 1 recovers; serves 0; boot 2; end whole",
        "nodes=3 ring_grace=30; disk 1 fails; crash 2; lacks 0; boot 2; serves 0; end whole",
        "nodes=3; disk 1 fails; crash 2; lacks 0; form 0; serves 0; finds 0 all; end",
    ]
    the_seniors_zone_continues_and_the_other_needs_form: [
        "nodes=4 zones; load writes; cut 13; serves 0; wait 15000; refuses 1; end whole",
        "nodes=4 zones; crash 13; serves 0; end whole",
        "nodes=4 zones; crash 02; refuses 1; says 1 chickadee form; form 1; serves 3; \
         finds 3 all; end",
    ]
    a_scale_in_by_signals_needs_no_operator: [
        "nodes=5; load writes; stop 0; exit; stop 12; exit; serves 3; stop 3; serves 4; end whole",
        "nodes=3; load writes; stop 01; serves 2; end whole",
    ]
    a_rolling_restart_of_two_needs_no_operator: [
        "nodes=2; load writes; stop 0; exit; serves 1; boot 0; end whole; \
         stop 1; exit; serves 0; boot 1; end whole",
    ]
    a_survivor_resumes_beside_empty_replacements: [
        "nodes=3; crash 01; wipe 01; boot 01; finds 2 some; serves 0; end reported",
        "nodes=2; crash 0; wipe 0; boot 0; finds 1 all; serves 0; end reported",
    ]
    replacements_under_new_names_need_form_or_serve: [
        "nodes=3; crash 12; boot 34; wait 20000; refuses 0; says 0 chickadee form; form 0; \
         finds 0 some; serves 3; end reported",
        "nodes=3 serve; crash 12; boot 34; finds 0 some; resumes 3; end reported",
    ]
    forgetting_the_dead_restores_a_quorum: [
        "nodes=3; crash 01; wait 12000; refuses 2; forget 2 1; refuses 2; forget 2 0; \
         finds 2 some; serves 2; end reported",
    ]
    forgetting_the_senior_gives_up_no_stopped_voter: [
        "nodes=3 ring_grace=30; stop 2; exit; crash 0; wait 12000; forget 1 0; refuses 1; \
         boot 2; serves 1; end whole",
    ]
    a_failure_of_the_whole_network_loses_nothing: [
        "nodes=3; load writes; isolate; wait 20000; refuses 0; refuses 1; refuses 2; end whole",
    ]
    with_serve_one_nodes_keys_survive_a_failure_of_the_whole_network: [
        "nodes=3 serve; isolate; resumes 0; resumes 1; resumes 2; heal; wait 10000; \
         finds 0 some; end reported",
    ]
    all_stop_in_any_order_and_resume: [
        "nodes=3; load writes; stop 012; exit; two_days; boot 2; wait 3000; boot 01; end whole",
        "nodes=3; load writes; stop 0; exit; stop 1; exit; stop 2; exit; \
         boot 0; wait 3000; boot 1; wait 3000; boot 2; end whole",
        "nodes=4; load writes; stop 3; wait 50; stop 01; wait 300; stop 2; exit; \
         boot 3210; end whole",
    ]
    all_stop_together_and_resume_without_one_disk: [
        "nodes=3; load writes; stop 012; wipe 0; exit; boot 012; serves 0; end whole",
        "nodes=3; load writes; stop 012; exit; boot 12; serves 1; end whole",
    ]
    form_restores_every_key_if_the_last_to_stop_does_not_boot: [
        "nodes=3 ring_grace=30; stop 0; exit; stop 1; exit; stop 2; exit; boot 01; wait 20000; \
         refuses 0; says 0 chickadee form; form 0; finds 0 all; end reported",
    ]
    form_on_a_restarted_node_is_reported: [
        "nodes=2; stop 01; exit; boot 1; wait 8000; form 1; finds 1 all; end reported",
        "nodes=2; stop 01; exit; disk 1 stalls_in_load 5000; boot 1; form 1; finds 1 all; \
         end reported",
    ]
    the_older_files_are_kept_if_the_last_to_stop_cannot_save: [
        "nodes=3; stop 0; exit; write 1; stop 1; exit; write 2; disk 2 fails; stop 2; exit; \
         boot 012; finds 0 none; keeps 0; keeps 1; end reported",
    ]
    a_quorum_resumes_empty_after_a_power_cut: [
        "nodes=3; crash 012; boot 12; finds 1 none; serves 2; end reported",
    ]
    a_quorum_resumes_from_kept_snapshots_after_a_power_cut: [
        "nodes=3; save 0; write 0; crash 012; boot 12; finds 1 some; serves 2; end reported",
    ]
}

/// Over slow links, a voter often has an accepted change when its round begins. Its request to
/// complete that must not apply to the next roster, or no reset would find the roster unchanged.
#[test]
fn completing_a_change_does_not_keep_the_roster_changing() {
    let story = "nodes=3 copies=2 ring_grace=3 slow_syncs; disk 0 takes 10; link 1 40; \
                 disk 2 takes 10; link 2 20; load writes; wait 220; crash 1; wait 1760; wait 230; \
                 crash 0; wait 550; wipe 0; wait 19040; stop 2; resume 9000; boot 2; wait 170; \
                 boot 1; wait 620; boot 0; wait 1290; wait 1760; write 0; wait 3820; wait 3490; \
                 read 1; end";
    check_seeds(&[541], |_| story.to_owned());
}
