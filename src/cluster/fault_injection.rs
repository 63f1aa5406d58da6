//! A test switch that disables one protocol rule at a time. It validates the simulation, which must
//! detect each broken rule. Without the `simulation` feature no rule is ever broken.
//!
//! That feature also lets a test make a command panic or hang.

/// A protocol rule that tests can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Only the primary writes.
    PrimaryRole,
    /// A node takes the role from a reachable primary only by handover.
    Handover,
    /// A replica pings the primary before it takes over by failover.
    FailoverPings,
    /// A node that may have been unreachable drops its primary roles.
    Fence,
    /// A node that stalled executes no write that may have been sent before the stall.
    StaleCommands,
    /// A write is answered only after the replicas have it.
    Acks,
    /// A write that may have been executed is retried only if that is harmless.
    RepeatOnlyHarmless,
    /// A coordinator reports an unknown outcome of a write as unknown.
    UnknownIsReported,
    /// Of two versions of a key, a copy keeps the higher one.
    HigherVersion,
    /// A delete leaves a tombstone.
    Tombstones,
    /// Writes that a replica missed are sent to it again.
    DirtyBits,
    /// A former replica keeps a slot until every member of the slot's replica set has it.
    FormerReplicaKeeps,
    /// A copy that survived a restart is verified before it counts as in sync.
    RestoredIsVerified,
    /// Before a node takes a slot that has no primary, it asks the members for the terms of their
    /// copies, and catches up with the copies of the highest term.
    HighestTerm,
    /// Commands of one connection on one slot run in order.
    CommandOrder,
    /// A jump of the system clock does not make the node's own clock jump.
    NodeClock,
    /// The effects of one operation reach a replica atomically.
    Groups,
    /// Client-side caches are invalidated when key events may have been missed.
    InvalidateAfterGap,
    /// A replica applies a partial change to a value only if it has the version to which the
    /// primary applied that change.
    Bases,
    /// While a large value is transferred in parts, a change to it is also applied to the parts
    /// that have arrived so far.
    PartsFollowChanges,
    /// A write wakes the clients that are blocked on its key.
    WakeBlocked,
    /// A node that loses the primary role wakes the commands that are blocked on the slot, so that
    /// they go to the next primary.
    RedirectBlocked,
    /// A stopping node gives the last copy of a slot to a node that stays.
    Custody,
    /// Writes to several slots are stored as intents before any is applied.
    Intents,
    /// A step of a transaction fails if the transaction has lost its locks in that slot.
    StillHeld,
    /// A transaction's home slot never commits a transaction that it has reported as aborted.
    ResolveDropsLock,
    /// When asked for a transaction's outcome, its home slot answers only after the replicas have
    /// the intent table on which the answer is based.
    ResolveIsAcknowledged,
    /// An intent counts as applied only after the replicas have its writes.
    FinishIsAcknowledged,
    /// A transaction's home slot tells the other slots to apply their intents only after its
    /// replicas have the commit record.
    RecordIsAcknowledged,
    /// A transaction whose commit was not answered is not repeated.
    CommitOnce,
    /// A read of a key that has an intent waits until the intent is applied or discarded.
    ReadsWait,
    /// A write to a key that has a lock or an intent waits until that is gone.
    WritesWait,
    /// A read over several slots is repeated under locks if an intent table changed meanwhile.
    MgetAge,
    /// A transaction waits only for slots with higher numbers than the slots in which it holds
    /// locks.
    WaitUpward,
    /// Intents whose coordinator has died are applied or discarded.
    Recovery,
    /// A replica stores the receipt of a write together with the write.
    Receipts,
    /// A copy that may have a write without its receipt does not say that the write has not run.
    ReceiptsAreComplete,
    /// A call that arrives after an inquiry about it is not executed.
    LateCalls,
    /// A write that was reported as not executed does not return from a deposed primary.
    LostWritesStayLost,
    /// An operation that is pipelined with a write on its slot gets a receipt.
    ChainedReceipts,
    /// A replica gets an intent only after the values that the intent changes.
    IntentTableAfterParts,
    /// A sync removes the deleted keys whose tombstones are gone, before the copy is in sync.
    SyncIsVerified,
    /// A replica reads only until its lease ends.
    ReadLeases,
    /// A primary shows a value to another node only when the holders of read leases have it.
    HeldReads,
    /// A proposer completes the change that a voter has accepted.
    AcceptedIsCompleted,
    /// A vote is on disk before it is sent.
    VotesAreStored,
    /// A roster is confirmed only by voters that have accepted no change of it.
    Confirmation,
    /// A node without a quorum serves nothing.
    QuorumIsNeeded,
    /// A stopping node leaves the running ones a quorum.
    StopKeepsQuorum,
    /// A write waits for every holder, until that is struck.
    HoldersAreAwaited,
    /// A claim hears or strikes every holder.
    ClaimStrikes,
    /// A node answers only the writes of a holder, and none under an unconfirmed roster.
    OnlyHoldersWrite,
    /// A holder is struck only from slots with another current copy.
    StrikeKeepsCopy,
    /// The copy of a node that is no holder is not current.
    StruckIsOld,
    /// A node refuses writes before its final snapshot.
    FinalRefusesWrites,
    /// A node revokes the mark of its final snapshot before it answers a write.
    MarkIsRevoked,
    /// A slot without a current copy waits for its absent holders.
    AbsentIsAwaited,
    /// By default, no slot starts from a copy that has missed writes.
    OldStaysOut,
    /// A slot that starts without a current copy is reported.
    LossIsReported,
    /// An old copy that may have the last of some keys is set aside.
    SetAside,
    /// The nodes of a losing history give up their copies.
    LoserSetsAside,
    /// A node reads only under a lease from a quorum.
    QuorumLease,
    /// Other commands wait for a reserved key.
    Reservations,
    /// The next primary of a slot gets its reservations.
    ReservationsSurvive,
    /// A read of a key that has changed during its round runs again.
    YoungReads,
}

impl Rule {
    /// The rules whose violation the simulation of whole clusters must detect.
    pub const ALL: [Self; 30] = [
        Self::PrimaryRole,
        Self::Handover,
        Self::FailoverPings,
        Self::Fence,
        Self::StaleCommands,
        Self::Acks,
        Self::RepeatOnlyHarmless,
        Self::UnknownIsReported,
        Self::HigherVersion,
        Self::Tombstones,
        Self::DirtyBits,
        Self::FormerReplicaKeeps,
        Self::RestoredIsVerified,
        Self::HighestTerm,
        Self::CommandOrder,
        Self::NodeClock,
        Self::Groups,
        Self::InvalidateAfterGap,
        Self::Bases,
        Self::PartsFollowChanges,
        Self::WakeBlocked,
        Self::RedirectBlocked,
        Self::Custody,
        Self::SyncIsVerified,
        Self::ReadLeases,
        Self::HeldReads,
        Self::QuorumLease,
        Self::Reservations,
        Self::ReservationsSurvive,
        Self::YoungReads,
    ];

    /// The rules of the roster. Each has a story in the simulation, or breaks the model of the
    /// agreement.
    pub const OF_ROSTER: [Self; 17] = [
        Self::AcceptedIsCompleted,
        Self::VotesAreStored,
        Self::Confirmation,
        Self::QuorumIsNeeded,
        Self::StopKeepsQuorum,
        Self::HoldersAreAwaited,
        Self::ClaimStrikes,
        Self::OnlyHoldersWrite,
        Self::StrikeKeepsCopy,
        Self::StruckIsOld,
        Self::FinalRefusesWrites,
        Self::MarkIsRevoked,
        Self::AbsentIsAwaited,
        Self::OldStaysOut,
        Self::LossIsReported,
        Self::SetAside,
        Self::LoserSetsAside,
    ];

    /// The rules of transactions. Breaking most of them has an effect only if something happens
    /// between two particular messages, so each has a scenario of its own in `transaction::tests`.
    #[cfg(test)]
    pub(crate) const OF_TRANSACTIONS: [Self; 12] = [
        Self::Intents,
        Self::StillHeld,
        Self::ResolveDropsLock,
        Self::ResolveIsAcknowledged,
        Self::FinishIsAcknowledged,
        Self::RecordIsAcknowledged,
        Self::CommitOnce,
        Self::ReadsWait,
        Self::WritesWait,
        Self::MgetAge,
        Self::WaitUpward,
        Self::Recovery,
    ];

    /// The rules that make a write run exactly once. Each has a scenario in `transaction::tests`.
    pub const OF_RECEIPTS: [Self; 6] = [
        Self::Receipts,
        Self::ReceiptsAreComplete,
        Self::LateCalls,
        Self::LostWritesStayLost,
        Self::ChainedReceipts,
        Self::IntentTableAfterParts,
    ];

    /// Returns whether the rule is broken on this thread.
    #[cfg(feature = "simulation")]
    pub(super) fn is_broken(self) -> bool {
        BROKEN.get() == Some(self)
    }

    /// Returns `false`: rules are broken only in simulation.
    #[cfg(not(feature = "simulation"))]
    pub(super) const fn is_broken(self) -> bool {
        false
    }
}

#[cfg(feature = "simulation")]
thread_local! {
    /// The broken rule. All nodes of a simulation run on one thread.
    static BROKEN: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

/// Panics or hangs if a command's last argument asks for it, and the environment allows it.
#[cfg(feature = "simulation")]
#[expect(clippy::panic, reason = "the panic is the injected fault")]
pub(super) fn inject_into(args: &[&[u8]]) {
    /// Ends a build that unwinds, as a panic ends a release build.
    struct Abort;
    impl Drop for Abort {
        fn drop(&mut self) {
            std::process::abort();
        }
    }
    let fault = args.last().and_then(|arg| arg.strip_prefix(b"inject:"));
    match fault.filter(|_| std::env::var_os("INJECT_COMMAND_FAULTS").is_some()) {
        Some(b"panic") => {
            let _abort = Abort;
            panic!("injected fault");
        }
        Some(b"hang") => loop {
            std::thread::park();
        },
        _ => {}
    }
}

/// Does nothing: faults are injected only in tests.
#[cfg(not(feature = "simulation"))]
pub(super) const fn inject_into(_args: &[&[u8]]) {}

/// Breaks a rule for all nodes on this thread. `None` restores all rules.
#[cfg(feature = "simulation")]
pub fn break_rule(rule: Option<Rule>) {
    BROKEN.set(rule);
}
