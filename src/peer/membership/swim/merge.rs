//! The rule for merging a member record from another node's push-pull.
//!
//! When a partition heals, each half considers the other dead, so adopting each other's records
//! would mark all members as dead. The member itself therefore resolves a conflict between *dead*
//! and *alive* in one generation: it is told to renew, that is, to take a higher generation. A
//! record is adopted only if its member is unknown here, if it is newer than this node's record of
//! that member, or if it says *left* about the same identity that this node does not consider gone
//! yet. *Left* is a deliberate departure and not the result of a failed probe, so it needs no
//! dispute.

use std::cmp::Ordering;

use chickadee_base::types::{MemberRecord, MemberState};

use crate::membership::swim::identity::order;
use crate::membership::swim::member::Member;

/// The action to take for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Pass it to foca.
    Apply,
    /// One side considers the member dead, the other alive. Tell the member to renew.
    Dispute,
    /// Nothing new.
    Ignore,
}

/// Compares a record with this node's entry for the same member. The record must be about another
/// node.
pub(super) fn compare(ours: Option<&Member>, theirs: &MemberRecord) -> Verdict {
    let Some(ours) = ours else { return Verdict::Apply };
    let theirs_gone = matches!(theirs.state, MemberState::Dead | MemberState::Left);
    // Within one incarnation, a suspicion overrides *alive*.
    let later = theirs.incarnation > ours.incarnation
        || (theirs.incarnation == ours.incarnation
            && (ours.state, theirs.state) == (MemberState::Alive, MemberState::Suspect));
    match order(&theirs.identity, &ours.identity) {
        Ordering::Greater => Verdict::Apply,
        Ordering::Equal if theirs.state == MemberState::Left && !ours.is_gone() => Verdict::Apply,
        Ordering::Equal if ours.state == MemberState::Left => Verdict::Ignore,
        Ordering::Equal if theirs_gone != ours.is_gone() => Verdict::Dispute,
        Ordering::Equal if !theirs_gone && later => Verdict::Apply,
        Ordering::Equal | Ordering::Less => Verdict::Ignore,
    }
}

#[cfg(test)]
mod tests {
    use MemberState::{Alive, Dead, Left, Suspect};
    use chickadee_base::types::{Identity, Phase};

    use super::*;
    use crate::membership::swim::tests::{identity, member, record};

    #[test]
    fn an_unknown_or_newer_member_is_taken_over() {
        for state in MemberState::ALL {
            assert_eq!(compare(None, &record(identity(1, 5), state)), Verdict::Apply);
            for ours in MemberState::ALL {
                let ours = member(identity(1, 4), ours);
                assert_eq!(compare(Some(&ours), &record(identity(1, 5), state)), Verdict::Apply);
            }
        }
    }

    #[test]
    fn a_newer_revision_counts_as_newer() {
        let ours = member(identity(1, 5), Dead);
        let theirs = Identity { revision: 1, ..identity(1, 5) };
        assert_eq!(compare(Some(&ours), &record(theirs, Alive)), Verdict::Apply);
    }

    #[test]
    fn an_older_record_is_ignored() {
        let ours = member(identity(1, 5), Alive);
        assert_eq!(compare(Some(&ours), &record(identity(1, 4), Dead)), Verdict::Ignore);
    }

    #[test]
    fn dead_against_alive_is_settled_by_the_member() {
        let same = identity(1, 5);
        for (ours, theirs) in [(Alive, Dead), (Suspect, Dead), (Dead, Alive), (Dead, Suspect)] {
            let ours = member(same.clone(), ours);
            assert_eq!(compare(Some(&ours), &record(same.clone(), theirs)), Verdict::Dispute);
        }
    }

    #[test]
    fn only_a_newer_state_of_the_same_identity_is_applied() {
        let ours = member(identity(1, 5), Alive);
        let theirs = record(identity(1, 5), Alive);
        assert_eq!(compare(Some(&ours), &theirs), Verdict::Ignore);
        let suspected = record(identity(1, 5), Suspect);
        assert_eq!(compare(Some(&ours), &suspected), Verdict::Apply);
        let refuted = MemberRecord { incarnation: 1, ..theirs };
        assert_eq!(compare(Some(&member(identity(1, 5), Suspect)), &refuted), Verdict::Apply);
    }

    #[test]
    fn left_overrides_alive() {
        let leaving = Identity { phase: Phase::Leaving, ..identity(1, 5) };
        let ours = member(leaving.clone(), Alive);
        assert_eq!(compare(Some(&ours), &record(leaving.clone(), Left)), Verdict::Apply);
        let ours = member(leaving.clone(), Left);
        assert_eq!(compare(Some(&ours), &record(leaving, Alive)), Verdict::Ignore);
    }
}
