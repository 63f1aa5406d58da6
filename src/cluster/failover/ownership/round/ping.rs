//! The results of pinging one member, directly and through others.

/// The state of the pings of one unresponsive member.
#[derive(Clone, Copy, Debug)]
pub(super) struct PingState {
    /// Whether the member answered the direct ping; `None` while that is in flight.
    own: Option<bool>,
    /// The number of witnesses (the members that ping on this node's behalf) that have not answered
    /// yet.
    left: usize,
    /// Whether the member answered a witness.
    answered_witness: bool,
    /// Whether a failed direct ping proves the member unreachable: a witness got no answer either,
    /// or there is no witness and the caller of `new` has declared that none is needed.
    is_conclusive: bool,
}

impl PingState {
    /// The state of a member that answered no ping.
    pub(super) const UNREACHABLE: Self =
        Self { own: Some(false), left: 0, answered_witness: false, is_conclusive: true };

    /// Creates the state for pings through `witnesses` other members. `is_conclusive` says whether
    /// a failed direct ping suffices.
    pub(super) const fn new(witnesses: usize, is_conclusive: bool) -> Self {
        Self { own: None, left: witnesses, answered_witness: false, is_conclusive }
    }

    /// Records the result of the direct ping.
    pub(super) const fn handle_own(&mut self, answered: bool) {
        self.own = Some(answered);
    }

    /// Records whether the member answered a witness; `None` if the witness itself did not answer.
    pub(super) const fn handle_witness(&mut self, answered: Option<bool>) {
        self.left = self.left.saturating_sub(1);
        match answered {
            Some(true) => self.answered_witness = true,
            Some(false) => self.is_conclusive = true,
            None => {}
        }
    }

    /// Returns whether the result is final.
    pub(super) fn is_final(&self) -> bool {
        match self.own {
            None => false,
            Some(true) => true,
            Some(false) => self.answered_witness || self.left == 0,
        }
    }

    /// Returns whether the member answered no ping, and the cause is not that this node is
    /// isolated.
    pub(super) fn is_unreachable(&self) -> bool {
        self.is_silent() && self.is_conclusive
    }

    /// Returns whether the member answered no ping.
    pub(super) fn is_silent(&self) -> bool {
        self.own == Some(false) && !self.answered_witness
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a member that fails the direct ping is unreachable, given these witnesses.
    fn is_unreachable(is_sure: bool, witnesses: &[Option<bool>]) -> bool {
        let mut pinged = PingState::new(witnesses.len(), is_sure);
        for said in witnesses {
            pinged.handle_witness(*said);
            assert!(!pinged.is_final(), "the direct ping is still in flight");
        }
        pinged.handle_own(false);
        assert!(pinged.is_final());
        pinged.is_unreachable()
    }

    #[test]
    fn a_member_is_unreachable_only_if_a_witness_finds_it_so_too() {
        assert!(is_unreachable(false, &[None, Some(false)]));
        assert!(!is_unreachable(false, &[Some(false), Some(true)]), "a witness got an answer");
        assert!(!is_unreachable(false, &[None, None]), "this node is the one that is cut off");
        assert!(!is_unreachable(false, &[]), "no witness is left, and members are dead");
        assert!(is_unreachable(true, &[]), "the cluster has only two members");
    }

    #[test]
    fn a_direct_answer_overrides_the_witnesses() {
        let mut pinged = PingState::new(1, false);
        pinged.handle_own(true);
        assert!(pinged.is_final() && !pinged.is_unreachable());
    }
}
