//! The time that scripts see, and the time that they may take.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_stall_does_not_count_towards_the_time_limit_of_a_script() {
    let clock = clock();
    let node =
        crate::tests::node_by(Arc::clone(&clock), crate::tests::table(&[(0, Phase::Active)]));
    let programs = &node.programs;
    let limits = programs.script_limits();
    clock.skip(programs.scripts.time_limit() * 2);
    assert!(programs.check_script_limits(0, limits).is_ok());
    for _ in 0..100 {
        clock.skip(programs.scripts.time_limit() / 100);
        node.roles.tick(programs.context.clock.now());
    }
    assert!(programs.check_script_limits(0, limits).is_err());
}

#[tokio::test(start_paused = true)]
async fn time_advances_between_the_scripts_of_a_key_whichever_node_runs_them() {
    let script = "local time = redis.call('time') local now = time[1] * 1e6 + time[2]
        local last = redis.call('getset', KEYS[1], string.format('%.0f', now)) or 0
        redis.call('exists', KEYS[2]) return now > tonumber(last)";
    let cluster = Cluster::new();
    // Node 0 reads the time as if its clock were 200 ms ahead.
    let programs = &cluster.nodes[0].state.programs;
    let ahead = programs.context.clock.wall_micros() + 200_000;
    programs.observe_reading(&Some(ahead));
    for (node, other) in [(0, "B"), (4, "B"), (0, "A"), (3, "B"), (PARTICIPANT, "B")] {
        assert_eq!(cluster.run(node, &["eval", script, "2", "A", other]).await, ":1\r\n", "{node}");
    }
}
