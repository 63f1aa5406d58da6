//! A story for each rule of the roster, which fails if that rule is broken. This tests the oracle.

use chickadee_cluster::fault_injection::Rule;

use super::holds;
use crate::in_parallel;

/// The number of seeds of which one must notice a broken rule.
const SEEDS: u64 = 4;

/// Returns the story of a rule; `None` if the model of the agreement checks it.
fn story_of(rule: Rule) -> Option<&'static str> {
    Some(match rule {
        Rule::AcceptedIsCompleted | Rule::VotesAreStored | Rule::Confirmation => return None,
        Rule::QuorumIsNeeded => "nodes=3; cut 2; serves 0; wait 3000; read 2; end",
        Rule::StopKeepsQuorum => "nodes=2; stop 0; end",
        Rule::HoldersAreAwaited | Rule::StruckIsOld | Rule::OldStaysOut => {
            "nodes=3 ring_grace=30; stop 1; exit; write 0; crash 2; boot 12; end"
        }
        Rule::ClaimStrikes => "nodes=3 ring_grace=30; disk 1 fails; crash 2; lacks 0; boot 2; end",
        Rule::OnlyHoldersWrite | Rule::FinalRefusesWrites => {
            "nodes=3 ring_grace=30; disk 1 slow 2000; load writes; stop 1; wait 8000; load off; \
             exit; disk 1 recovers; crash 2; boot 12; end"
        }
        Rule::StrikeKeepsCopy | Rule::AbsentIsAwaited => {
            "nodes=5 ring_grace=30; cut 34; write 0; wait 8000; end"
        }
        Rule::MarkIsRevoked => {
            "nodes=2; save 0; stop 01; boot 01; serves 0; crash 01; boot 01; end"
        }
        Rule::LossIsReported => "nodes=2; crash 01; boot 01; end",
        Rule::SetAside => {
            "nodes=3 ring_grace=30; stop 1; exit; write 0; crash 2; boot 12; keeps 1; end"
        }
        Rule::LoserSetsAside => "nodes=2; cut 1; serves 0; form 1; serves 1; heal; keeps 0; end",
        _ => panic!("{rule:?} has no story"),
    })
}

/// Returns the rules whose stories fail a test.
fn failing(passes: impl Fn(Rule, &str) -> bool + Sync) -> Vec<Rule> {
    let results = in_parallel(&Rule::OF_ROSTER, |rule| {
        story_of(*rule).filter(|story| !passes(*rule, story)).map(|_| *rule)
    });
    results.into_iter().flatten().collect()
}

#[test]
fn the_story_of_each_rule_holds() {
    assert_eq!(failing(|_, story| holds(story, 0, None)), []);
}

#[test]
#[ignore = "slow: the release gate runs it"]
fn a_broken_rule_is_found() {
    let is_noticed = |rule, story: &str| {
        (0..SEEDS).any(|seed| !holds(story, seed, Some(rule)) && holds(story, seed, None))
    };
    assert_eq!(failing(is_noticed), [], "no seed has noticed that these were broken");
}
