//! The time that scripts see, and the time that they may take.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_stall_does_not_count_towards_the_time_limit_of_a_script() {
    let cluster = Cluster::new();
    let programs = &cluster.nodes[0].shared.programs;
    let limits = programs.script_limits();
    cluster.clock.skip(programs.scripts.time_limit() * 2);
    assert!(programs.check_script_limits(0, limits).is_ok());
    for _ in 0..100 {
        cluster.clock.skip(programs.scripts.time_limit() / 100);
        cluster.nodes[0].shared.roles.tick(programs.context.clock.now());
    }
    assert!(programs.check_script_limits(0, limits).is_err());
}
