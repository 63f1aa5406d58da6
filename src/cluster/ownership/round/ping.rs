//! The results of pinging one member, directly and through others.

/// The state of the pings of one unresponsive member.
#[derive(Clone, Copy, Debug)]
// RENAME Pinged PingState
pub(super) struct Pinged {
    /// Whether the member answered the direct ping; `None` while that is in flight.
    own: Option<bool>,
    /// The number of witnesses that have not answered yet.
    left: usize,
    /// Whether the member answered a witness.
    // RENAME is_heard answered_witness
    is_heard: bool,
    /// Whether silence is conclusive: a witness got no answer either, or there can be no witness.
    // RENAME is_sure is_conclusive
    is_sure: bool,
}

impl Pinged {
    /// The state of a member that answered no ping.
    pub(super) const UNREACHABLE: Self =
        Self { own: Some(false), left: 0, is_heard: false, is_sure: true };

    /// Creates the state for pings through `witnesses` other members. `is_conclusive` says whether
    /// a failed direct ping suffices.
    // RENAME is_sure is_conclusive
    pub(super) const fn new(witnesses: usize, is_sure: bool) -> Self {
        Self { own: None, left: witnesses, is_heard: false, is_sure }
    }

    /// Records the result of the direct ping.
    pub(super) const fn handle_own(&mut self, answered: bool) {
        self.own = Some(answered);
    }

    /// Records whether the member answered a witness; `None` if the witness itself did not answer.
    pub(super) const fn handle_witness(&mut self, answered: Option<bool>) {
        self.left = self.left.saturating_sub(1);
        match answered {
            Some(true) => self.is_heard = true,
            Some(false) => self.is_sure = true,
            None => {}
        }
    }

    /// Returns whether the result is final.
    // RENAME is_known is_final
    pub(super) fn is_known(&self) -> bool {
        match self.own {
            None => false,
            Some(true) => true,
            Some(false) => self.is_heard || self.left == 0,
        }
    }

    /// Returns whether the member answered no ping, and this node is not the isolated one.
    pub(super) fn is_unreachable(&self) -> bool {
        self.own == Some(false) && !self.is_heard && self.is_sure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a member that fails the direct ping is unreachable, given these witnesses.
    // RENAME found is_unreachable
    fn found(is_sure: bool, witnesses: &[Option<bool>]) -> bool {
        let mut pinged = Pinged::new(witnesses.len(), is_sure);
        for said in witnesses {
            pinged.handle_witness(*said);
            assert!(!pinged.is_known(), "it may answer this node yet");
        }
        pinged.handle_own(false);
        assert!(pinged.is_known());
        pinged.is_unreachable()
    }

    #[test]
    fn a_member_is_unreachable_only_if_a_witness_finds_it_so_too() {
        assert!(found(false, &[None, Some(false)]));
        assert!(!found(false, &[Some(false), Some(true)]), "it is well");
        assert!(!found(false, &[None, None]), "this node is the one that is cut off");
        assert!(!found(false, &[]), "one of the last two, where others are missed");
        assert!(found(true, &[]), "there were only two");
    }

    #[test]
    // RENAME a_member_that_answers_is_well_whatever_others_say a_direct_answer_overrides_the_witnesses
    fn a_member_that_answers_is_well_whatever_others_say() {
        let mut pinged = Pinged::new(1, false);
        pinged.handle_own(true);
        assert!(pinged.is_known() && !pinged.is_unreachable());
    }
}
