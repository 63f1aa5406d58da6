//! The state machine of a slot's copy at one node: three states and their transitions.
//!
//! ```text
//!             synced, restored or declared             take
//! OUT OF SYNC ────────────────────────────► IN SYNC ─────────► PRIMARY
//!      ▲                                     │   ▲                │
//!      └────────── demote, or drop ──────────┘   └────────────────┘
//!                                                hand over, or fence
//! ```
//!
//! A copy that is out of sync but whole is *old*: it was demoted, or comes from a snapshot.
//!
//! Each transition is a method below, documented with its source and target states. In any other
//! state it leaves the state unchanged. No other code can change the state.

use chickadee_base::types::{NodeId, Term};

/// The state of a copy, as its own node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CopyState {
    /// The copy may lack any write, or does not exist.
    #[default]
    OutOfSync,
    /// The copy has every acknowledged write.
    InSync,
    /// The copy is in sync, and this node is the slot's primary.
    Primary,
}

/// A sequence number that orders the claims that this node has received; later ones are higher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u32);

/// A slot's copy: its state, and the terms that it knows.
#[derive(Clone, Debug, Default)]
pub struct SlotCopy {
    state: CopyState,
    term: Term,
    highest_seen: Term,
    successor: Option<Box<NodeId>>,
    claimed: Moment,
    /// Whether this node has promised a node that claims the slot to accept no more writes under
    /// the current term.
    has_promised: bool,
    is_doubtful: bool,
    leased_reads: LeasedReads,
    as_of: u64,
    writes: u32,
    /// Whether `writes` came from the primary of the current term.
    is_counted: bool,
}

/// Whether a copy may serve reads under a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LeasedReads {
    #[default]
    Allowed,
    /// The copy may lack data.
    Suspended,
    /// It may lack data, and a comparison has begun since the last loss.
    InComparison,
}

/// Initial states for tests.
#[cfg(any(test, feature = "testing"))]
impl SlotCopy {
    /// A copy in sync.
    pub const IN_SYNC: Self = Self::at(CopyState::InSync);
    /// The copy of a primary.
    pub const PRIMARY: Self = Self::at(CopyState::Primary);

    const fn at(state: CopyState) -> Self {
        let none = Term { counter: 0, node: 0 };
        Self {
            state,
            term: none,
            highest_seen: none,
            successor: None,
            claimed: Moment(0),
            has_promised: false,
            is_doubtful: false,
            leased_reads: LeasedReads::Allowed,
            as_of: 0,
            writes: 0,
            is_counted: false,
        }
    }

    /// Returns the same copy under another term.
    #[must_use]
    pub fn under(self, term: Term) -> Self {
        Self { term, ..self }
    }
}

/// Queries.
impl SlotCopy {
    /// Returns whether the copy has every acknowledged write, as far as its node knows.
    pub const fn is_in_sync(&self) -> bool {
        matches!(self.state, CopyState::InSync | CopyState::Primary)
    }

    /// Returns whether this node is the slot's primary.
    pub const fn is_primary(&self) -> bool {
        matches!(self.state, CopyState::Primary)
    }

    /// Returns whether the copy counts as in sync, but has not been compared with the primary's
    /// since a fence, so that it may have missed writes.
    pub const fn is_doubtful(&self) -> bool {
        self.is_doubtful && matches!(self.state, CopyState::InSync)
    }

    /// Returns whether the copy is a replica that follows the node with the tag `primary`, and is
    /// not in doubt.
    pub const fn follows(&self, primary: u32) -> bool {
        matches!(self.state, CopyState::InSync)
            && self.term.node == primary
            && !self.is_doubtful
            && !self.has_promised
    }

    /// Returns whether the copy needs a repair before it serves reads under a lease.
    pub const fn is_suspended(&self) -> bool {
        !matches!(self.leased_reads, LeasedReads::Allowed)
    }

    /// Returns whether the copy is out of sync, but had every write up to [`Self::as_of`].
    pub const fn is_old(&self) -> bool {
        !self.is_in_sync() && self.as_of != 0
    }

    /// Returns the term that the copy follows. On the primary, this is the node's own term.
    pub const fn term(&self) -> Term {
        self.term
    }

    /// Returns the highest term that this node has had or has heard of.
    pub fn highest_term(&self) -> Term {
        self.term.max(self.highest_seen)
    }

    /// Returns the node that took the primary role from this node, or that is known to have the
    /// role.
    pub fn successor(&self) -> Option<NodeId> {
        self.successor.as_deref().copied()
    }

    /// Returns the clock up to which an out-of-sync copy should have every write; 0 if no such
    /// clock is known.
    pub const fn as_of(&self) -> u64 {
        self.as_of
    }

    /// Returns the number of writes to the slot, as counted by its primaries. It wraps at 2³².
    pub const fn writes(&self) -> u32 {
        self.writes
    }
}

/// Write sequence numbers. A replica that misses a write sees the gap at the next one.
impl SlotCopy {
    /// Returns whether the copy is in sync, and has had the first `writes` writes, as the primary
    /// of its current term counts them.
    pub const fn has_had(&self, writes: u32) -> bool {
        self.is_in_sync() && self.is_counted && self.writes.wrapping_sub(writes) <= u32::MAX / 2
    }

    /// Returns whether this in-sync replica has not seen a write yet, and lacks none before it.
    pub fn expects(&self, term: Term, number: u32) -> bool {
        self.is_in_sync()
            && term == self.term
            && (!self.is_counted || number == self.writes.wrapping_add(1))
    }

    /// Counts a write at the primary, and returns its number.
    pub const fn count_write(&mut self) -> u32 {
        self.writes = self.writes.wrapping_add(1);
        self.writes
    }

    /// Records the number of a write from the primary of the current term. Returns whether there is
    /// a gap before it. Messages may be duplicated or late, so a number that is not ahead of the
    /// count is ignored. The first number of a term only sets the count.
    pub fn note_write(&mut self, number: u32) -> bool {
        let ahead = number.wrapping_sub(self.writes);
        let is_first = !self.is_counted;
        if is_first || ahead <= u32::MAX / 2 {
            (self.writes, self.is_counted) = (number, true);
        }
        !is_first && (2..=u32::MAX / 2).contains(&ahead)
    }
}

/// State transitions.
impl SlotCopy {
    /// Records that an *out of sync* copy was restored after a restart and is complete up to
    /// `as_of`. The state does not change.
    pub const fn keep_from_before(&mut self, as_of: u64) {
        if !self.is_in_sync() {
            self.as_of = as_of;
        }
    }

    /// *Out of sync* → *in sync*: the primary has sent everything up to `as_of`.
    pub const fn synced(&mut self, as_of: u64) {
        self.declare_in_sync();
        self.as_of = as_of;
    }

    /// *Out of sync* → *in sync*: no other copy is in sync, and this one is the most recent.
    pub const fn declare_in_sync(&mut self) {
        if !self.is_in_sync() {
            self.state = CopyState::InSync;
            self.is_doubtful = false;
            self.leased_reads = LeasedReads::Allowed;
        }
    }

    /// Records that the primary found nothing missing in an *in sync* copy. Returns whether the
    /// copy was doubtful. The state does not change.
    pub const fn confirm(&mut self) -> bool {
        let was_doubtful = self.is_doubtful();
        self.is_doubtful = false;
        if matches!(self.leased_reads, LeasedReads::InComparison) {
            self.leased_reads = LeasedReads::Allowed;
        }
        was_doubtful
    }

    /// Records that the copy may lack data although it is in sync. The state does not change.
    pub const fn suspend_reads(&mut self) {
        self.leased_reads = LeasedReads::Suspended;
    }

    /// Records that the primary has asked for the digest. [`Self::confirm`] covers only what the
    /// copy has lost until now.
    pub const fn begin_comparison(&mut self) {
        if self.is_suspended() {
            self.leased_reads = LeasedReads::InComparison;
        }
    }

    /// *In sync* → *primary*, under a term above all known terms and above `newest`, the highest
    /// term counter of the copy's own records. `since` is the moment at which this node began its
    /// attempt. Fails if another node has claimed the slot after that moment. Returns whether the
    /// node has gained the role.
    pub fn take(&mut self, me: NodeId, newest: u16, since: Moment) -> bool {
        let may_take = self.state == CopyState::InSync && self.claimed <= since;
        if may_take {
            self.state = CopyState::Primary;
            self.is_doubtful = false;
            self.leased_reads = LeasedReads::Allowed;
            let newest = Term { counter: newest, node: 0 };
            self.set_term(self.highest_term().max(newest).next(me.tag()));
            self.set_successor(Some(me));
        }
        may_take
    }

    /// *Primary* → *in sync*: the role passes to `to`. A repeated request by the same node succeeds
    /// again. Returns whether the role is granted to `to`.
    pub fn hand_over(&mut self, to: NodeId) -> bool {
        let is_given = self.is_primary() || self.successor() == Some(to);
        if is_given {
            if self.is_primary() {
                self.state = CopyState::InSync;
            }
            self.set_successor(Some(to));
        }
        is_given
    }

    /// Records, in any state but *primary*, that another node is about to take the role. The state
    /// does not change.
    ///
    /// This node abandons its own attempt and any handover in progress. If the other node cannot
    /// reach the primary of the current term, this node promises to accept nothing more from that
    /// primary: the other node would not learn of those writes. `reaches` returns whether the other
    /// node can reach the node with a given tag (shortened id).
    pub fn give_way(&mut self, now: Moment, reaches: impl Fn(u32) -> bool) {
        if !self.is_primary() {
            self.claimed = now;
            // The next primary does not know the leases of the last one.
            self.suspend_reads();
            self.has_promised |= self.term.is_known() && !reaches(self.term.node);
            self.set_successor(None);
        }
    }

    /// Returns the lowest term under which the copy accepts anything from a primary.
    pub fn lowest_accepted(&self) -> Term {
        if self.has_promised { self.term.next(0) } else { self.term }
    }

    /// *Primary* → *in sync*: the node may have been cut off or stalled. Any copy in sync is
    /// doubtful until the primary confirms it. Returns whether the node was the primary.
    pub fn fence(&mut self) -> bool {
        let was_primary = self.is_primary();
        if self.is_in_sync() {
            self.state = CopyState::InSync;
            self.is_doubtful = true;
            self.set_successor(None);
        }
        was_primary
    }

    /// *Out of sync* → *in sync*: the copy comes from a final snapshot, and has missed no
    /// acknowledged write. It is doubtful, and knows no term.
    pub const fn restore(&mut self) {
        self.declare_in_sync();
        self.is_doubtful = true;
    }

    /// Follows another node that is the primary under a higher term: *primary* → *out of sync*. In
    /// any other state, the copy only adopts the term. Returns whether the node lost the primary
    /// role.
    pub fn follow(&mut self, term: Term, primary: Option<NodeId>) -> bool {
        let is_deposed = self.is_primary() && term > self.term;
        if is_deposed {
            self.demote(self.as_of);
        }
        if term > self.term {
            self.set_term(term);
            self.set_successor(primary);
        }
        is_deposed
    }

    /// Makes a copy that is *out of sync* forget its terms. They must not depose a primary that has
    /// never heard of them.
    pub fn forget_terms(&mut self) {
        if !self.is_in_sync() {
            *self = Self { claimed: self.claimed, as_of: self.as_of, ..Self::default() };
        }
    }

    /// Any state → *out of sync*, without any term: the others continue without this copy, which
    /// has the writes up to `as_of`.
    pub fn demote(&mut self, as_of: u64) {
        *self = Self { claimed: self.claimed, as_of: as_of.max(1), ..Self::default() };
    }

    /// Any state but *primary* → *out of sync*: the node discards its copy. Returns whether it did.
    pub fn drop_copy(&mut self) -> bool {
        if !self.is_primary() {
            self.state = CopyState::OutOfSync;
            self.as_of = 0;
        }
        !self.is_primary()
    }
}

/// Term updates. They only raise terms, and never change the state.
impl SlotCopy {
    /// Records that the copy has every write of this term.
    pub fn catch_up_with(&mut self, term: Term) {
        self.set_term(self.term.max(term));
    }

    /// Records a term that another node knows, so that the next primary chooses a higher one.
    pub fn hear_of(&mut self, term: Term) {
        self.highest_seen = self.highest_seen.max(term);
    }

    /// Makes the next primary skip a term. The last primary may have handed the role to a node that
    /// took it under the next term and is now cut off.
    pub fn leave_out_a_term(&mut self) {
        self.highest_seen = self.highest_term().next(0);
    }

    /// Moves the primary to a term above both `other` and its own.
    pub fn go_above(&mut self, other: Term, me: NodeId) {
        if self.is_primary() {
            self.set_term(self.term.max(other).next(me.tag()));
        }
    }

    fn set_term(&mut self, term: Term) {
        if term != self.term {
            (self.term, self.is_counted, self.has_promised) = (term, false, false);
        }
    }

    fn set_successor(&mut self, successor: Option<NodeId>) {
        self.successor = successor.map(Box::new);
    }
}

#[cfg(test)]
mod tests {
    use super::CopyState::{InSync, OutOfSync, Primary};
    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const NOW: Moment = Moment(7);

    const fn term(counter: u16) -> Term {
        Term { counter, node: 9 }
    }

    /// Applies a transition to a copy of term 5 in each state, and returns the resulting states.
    fn states_after<T>(transition: impl Fn(&mut SlotCopy) -> T) -> [CopyState; 3] {
        [OutOfSync, InSync, Primary].map(|state| {
            let mut copy = SlotCopy::at(state).under(term(5));
            let _outcome = transition(&mut copy);
            copy.state
        })
    }

    #[test]
    fn each_transition_applies_only_in_its_source_states() {
        let stays = [OutOfSync, InSync, Primary];
        let becomes = [
            (states_after(|copy| copy.keep_from_before(7)), stays),
            (states_after(|copy| copy.synced(7)), [InSync, InSync, Primary]),
            (states_after(SlotCopy::declare_in_sync), [InSync, InSync, Primary]),
            (states_after(SlotCopy::restore), [InSync, InSync, Primary]),
            (states_after(|copy| copy.take(ME, 0, NOW)), [OutOfSync, Primary, Primary]),
            (states_after(|copy| copy.hand_over(OTHER)), [OutOfSync, InSync, InSync]),
            (states_after(|copy| copy.give_way(NOW, |_| false)), stays),
            (states_after(SlotCopy::fence), [OutOfSync, InSync, InSync]),
            (states_after(|copy| copy.follow(term(5), None)), stays),
            (states_after(|copy| copy.follow(term(6), None)), [OutOfSync, InSync, OutOfSync]),
            (states_after(SlotCopy::forget_terms), stays),
            (states_after(|copy| copy.demote(7)), [OutOfSync; 3]),
            (states_after(SlotCopy::drop_copy), [OutOfSync, OutOfSync, Primary]),
        ];
        for (number, (actual, expected)) in becomes.into_iter().enumerate() {
            assert_eq!(actual, expected, "transition {number}");
        }
    }

    #[test]
    fn a_new_primary_chooses_a_term_above_all_known_terms() {
        let mut copy = SlotCopy::IN_SYNC.under(term(5));
        assert!(copy.take(ME, 0, NOW) && !copy.take(ME, 0, NOW), "the role is taken only once");
        assert_eq!((copy.term().counter, copy.successor()), (6, Some(ME)));
        assert!(copy.hand_over(OTHER) && copy.hand_over(OTHER), "the request may be repeated");
        assert!(!copy.hand_over(ME));
        copy.hear_of(term(8));
        assert_eq!((copy.term().counter, copy.highest_term().counter), (6, 8));
        assert!(copy.take(ME, 0, NOW) && copy.term().counter == 9);
        copy.hand_over(OTHER);
        copy.leave_out_a_term();
        assert!(copy.take(ME, 0, NOW) && copy.term().counter == 11);
        copy.hand_over(OTHER);
        assert!(copy.take(ME, 20, NOW) && copy.term().counter == 21, "its records have term 20");
        copy.go_above(term(30), ME);
        assert_eq!(copy.term(), term(30).next(ME.tag()));
    }

    /// If two nodes took one slot at the same time, an acknowledged write could be lost.
    #[test]
    fn an_attempt_fails_if_another_node_claimed_the_slot_since() {
        let later = Moment(NOW.0 + 1);
        let mut copy = SlotCopy::PRIMARY.under(term(5));
        copy.give_way(later, |_| false);
        assert!(copy.is_primary() && copy.hand_over(OTHER), "a primary keeps its role");
        copy.give_way(later, |_| false);
        assert!(!copy.hand_over(OTHER), "the handover was abandoned");
        assert!(copy.lowest_accepted() > copy.term(), "the old primary's writes are refused");
        copy.follow(term(6), Some(OTHER));
        assert_eq!(copy.lowest_accepted(), term(6));
        copy.give_way(later, |tag| tag == term(6).node);
        assert_eq!(copy.lowest_accepted(), term(6), "no promise if the primary is reachable");
        assert!(!copy.take(ME, 0, NOW) && copy.take(ME, 0, later));
        let mut empty = SlotCopy::default();
        empty.give_way(later, |_| false);
        assert_eq!(empty.lowest_accepted(), Term::default(), "it knows no primary to refuse");
    }

    #[test]
    fn a_fenced_or_restored_copy_is_doubtful_until_the_primary_confirms_it() {
        let mut fenced = SlotCopy::PRIMARY;
        assert!(!fenced.is_doubtful() && fenced.fence() && !fenced.fence());
        let mut restored = SlotCopy::default();
        restored.restore();
        for doubtful in [fenced, restored] {
            assert!(doubtful.is_doubtful() && doubtful.successor().is_none());
            let mut copy = doubtful.clone();
            assert!(!copy.follow(term(6), None) && copy.is_doubtful());
            assert!(copy.confirm() && !copy.confirm() && !copy.is_doubtful());
            let mut taken = doubtful.clone();
            assert!(taken.take(ME, 0, NOW) && taken.hand_over(OTHER) && !taken.is_doubtful());
            let mut dropped = doubtful;
            assert!(dropped.drop_copy() && !dropped.is_doubtful());
            dropped.synced(5);
            assert!(!dropped.is_doubtful());
        }
    }

    #[test]
    fn a_deposed_primary_keeps_an_old_copy() {
        let mut copy = SlotCopy::PRIMARY.under(term(5));
        assert!(copy.follow(term(6), Some(OTHER)) && copy.is_old());
        assert_eq!((copy.term(), copy.successor()), (term(6), Some(OTHER)));
        assert!(!copy.follow(term(7), None), "it was not the primary any more");
        copy.synced(70);
        assert!(!copy.is_old());
        assert_eq!((copy.as_of(), copy.drop_copy(), copy.as_of()), (70, true, 0));
        assert!(!copy.is_old());
    }

    /// The term of a copy that the others have continued without would depose their primary.
    #[test]
    fn only_a_copy_that_is_out_of_sync_forgets_its_terms() {
        let mut copy = SlotCopy::PRIMARY.under(term(5));
        copy.forget_terms();
        assert_eq!(copy.term(), term(5));
        copy.hear_of(term(8));
        copy.demote(70);
        assert_eq!((copy.highest_term(), copy.as_of()), (Term::default(), 70));
        copy.follow(term(6), None);
        copy.forget_terms();
        assert_eq!((copy.highest_term(), copy.as_of()), (Term::default(), 70));
    }
}
