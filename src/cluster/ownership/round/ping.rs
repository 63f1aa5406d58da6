//! What is known of a member that is pinged, directly and through others.

/// A member that did not answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pinged {
    /// Whether it answered this node; `None` if that is not known yet.
    own: Option<bool>,
    /// Witnesses that have not answered yet.
    left: usize,
    /// Whether a witness has its answer.
    is_heard: bool,
    /// Whether silence is enough to judge: a witness has no answer either, or there can be none.
    is_sure: bool,
}

impl Pinged {
    /// It answers nobody.
    pub(super) const UNREACHABLE: Self =
        Self { own: Some(false), left: 0, is_heard: false, is_sure: true };

    /// A member that is being pinged, through so many witnesses. `is_sure` tells whether its
    /// silence is enough.
    pub(super) const fn new(witnesses: usize, is_sure: bool) -> Self {
        Self { own: None, left: witnesses, is_heard: false, is_sure }
    }

    /// It answered this node, or did not.
    pub(super) const fn handle_own(&mut self, answered: bool) {
        self.own = Some(answered);
    }

    /// A witness says whether the member answered it; `None` if the witness itself does not answer.
    pub(super) const fn handle_witness(&mut self, answered: Option<bool>) {
        self.left = self.left.saturating_sub(1);
        match answered {
            Some(true) => self.is_heard = true,
            Some(false) => self.is_sure = true,
            None => {}
        }
    }

    /// Whether there is nothing to wait for.
    pub(super) fn is_known(&self) -> bool {
        match self.own {
            None => false,
            Some(true) => true,
            Some(false) => self.is_heard || self.left == 0,
        }
    }

    /// Whether no node had a sign of life, and this node is not the one that is cut off.
    pub(super) fn is_unreachable(&self) -> bool {
        self.own == Some(false) && !self.is_heard && self.is_sure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is found of a member that does not answer this node, by what witnesses say.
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
    fn a_member_that_answers_is_well_whatever_others_say() {
        let mut pinged = Pinged::new(1, false);
        pinged.handle_own(true);
        assert!(pinged.is_known() && !pinged.is_unreachable());
    }
}
