//! Explains why the copies of absent members are not replaced.

use std::collections::BTreeSet;

use chickadee_base::types::NodeId;

use super::health_input::{HealthInput, Member};
use super::verdict::Verdict;
use super::words::{exactly, named};

/// Adds to the verdict on absent members that the other nodes lack room for their copies.
pub(super) fn with_room_shortage(input: &HealthInput, verdict: Verdict) -> Verdict {
    let Some(shortage) = &input.room_shortage else { return verdict };
    let on_ring = |nodes: &BTreeSet<NodeId>| -> Vec<&Member> {
        input.members.iter().filter(|it| it.is_placed && nodes.contains(&it.node)).collect()
    };
    let absent = on_ring(&shortage.absent);
    let short = named(&on_ring(&shortage.short));
    if absent.is_empty() || short.is_empty() {
        return verdict;
    }
    let places = if absent.len() == 1 { "keeps its place" } else { "keep their places" };
    let absent = named(&absent);
    let wait = exactly(input.place_kept_for());
    Verdict {
        level: verdict.level,
        said: format!(
            "{} {absent} {places} for up to {wait}: the memory of {short} has no room for more \
             copies.",
            verdict.said
        ),
        cost: format!("{} Making new copies would evict keys.", verdict.cost),
        advice: format!(
            "{} A new node with enough memory or the same name ends the wait. `chickadee forget \
             NODE` ends it at the cost of keys.",
            verdict.advice
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chickadee_base::types::{MemberState, WallMillis};

    use super::*;
    use crate::RoomShortage;
    use crate::tests::{MINUTE, NOW, health_input};
    use crate::verdict::{Observations, verdict_on};
    use crate::words::time;

    #[test]
    fn the_verdict_says_why_and_how_long_a_dead_member_keeps_its_place() {
        let mut input = health_input(3);
        input.members[2].state = MemberState::Dead;
        input.slots.short = 9;
        input.room_shortage = Some(RoomShortage {
            absent: [NodeId(2)].into(),
            short: [NodeId(1)].into(),
            wait: Duration::from_mins(10),
        });
        let Verdict { said, cost, .. } = verdict_on(&input, Observations::default());
        let reason = "node3 keeps its place for up to 10 min: the memory of node2 has no room";
        assert!(said.starts_with("node3 died") && said.contains(reason), "{said}");
        assert!(cost.contains(&time(WallMillis(NOW.0 + 10 * MINUTE))), "{cost}");
        input.members[2].is_placed = false;
        assert!(!verdict_on(&input, Observations::default()).said.contains("room"));
    }
}
