//! The library API that release 0.5.0 (commit 4597a9d) offers to a program that embeds a node, and
//! that release 0.4.0 lacks.

use std::time::Duration;

use chickadee::clock::{Clock, SystemClock};
use chickadee::resp::ProtocolError;
use chickadee::types::WallMillis;

#[test]
fn a_clock_converts_an_instant_that_was_read_earlier() {
    let clock = SystemClock::new();
    let now = clock.now();
    assert!(clock.wall_at(now) > WallMillis(0));
    assert!(clock.timer_elapsed_at(now) < Duration::MAX);
}

#[test]
fn the_error_for_a_large_value_names_its_setting() {
    assert!(ProtocolError::ValueSize.to_string().contains("client.max_value_size"));
}
