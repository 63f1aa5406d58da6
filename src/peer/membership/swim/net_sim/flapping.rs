//! Members that keep failing and returning.

use std::time::Duration;

use chickadee_base::types::{MemberState, Phase};

use super::Network;

/// Repeated outages of some of five members.
struct Outages {
    nodes: &'static [usize],
    replicas: u8,
    /// The phase in which they go down.
    phase: Phase,
    seconds_up: u64,
    seconds_down: u64,
}

const FLAPPING: Outages =
    Outages { nodes: &[1], replicas: 2, phase: Phase::Active, seconds_up: 5, seconds_down: 20 };

impl Outages {
    /// Returns the number of the first of twelve outages in which a member is taken off the ring.
    fn first_removal(&self) -> Option<usize> {
        let mut net = Network::cluster(5, 43);
        for node in 0..5 {
            net.with(node, |core, _| core.set_replicas(self.replicas));
        }
        (1..=12).find(|_| {
            for node in self.nodes {
                net.with(*node, |core, now| core.set_phase(now, self.phase));
            }
            net.run(Duration::from_secs(self.seconds_up));
            for node in self.nodes {
                assert!(net.all_see(*node, MemberState::Alive));
                net.crash(*node);
            }
            net.run(Duration::from_secs(self.seconds_down));
            for node in self.nodes {
                net.start(*node);
                net.join(*node, 0);
            }
            !net.removed.is_empty()
        })
    }
}

#[test]
fn a_flapping_member_loses_its_place_at_its_third_death() {
    assert_eq!(FLAPPING.first_removal(), Some(3));
    assert_eq!(Outages { nodes: &[1, 2], replicas: 3, ..FLAPPING }.first_removal(), Some(3));
}

#[test]
fn a_member_that_restarts_before_each_death_loses_its_place_after_the_grace() {
    let removal = Outages { phase: Phase::Returning, seconds_down: 2, ..FLAPPING }.first_removal();
    assert!(removal.is_some_and(|outage| outage > 5), "{removal:?}");
}

#[test]
fn orderly_restarts_and_rare_crashes_each_get_the_whole_grace() {
    assert_eq!(Outages { phase: Phase::Paused, ..FLAPPING }.first_removal(), None);
    assert_eq!(Outages { seconds_up: 70, ..FLAPPING }.first_removal(), None);
}

#[test]
fn flapping_members_with_the_last_copies_keep_their_places() {
    assert_eq!(Outages { replicas: 1, ..FLAPPING }.first_removal(), None);
    assert_eq!(Outages { nodes: &[1, 2], ..FLAPPING }.first_removal(), None);
}
