//! A switch for tests that breaks one rule at a time, so that the simulation proves itself: each
//! broken rule must be found. Without the simulator's feature nothing is ever broken.

/// A rule that can be broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Only the primary writes.
    PrimaryRole,
    /// A slot that has another primary is taken by its handover only.
    Handover,
    /// A replica pings the primary before it takes over by failover.
    FailoverPings,
    /// A node that may have been away drops its primary roles.
    Fence,
    /// A node that stood still executes no write that may have been sent before.
    OldCommands,
    /// A write is answered when the replicas have it.
    Acks,
    /// A write that may have been executed is not repeated, unless that does no harm.
    RepeatOnlyHarmless,
    /// A coordinator that does not know whether a write was executed says so.
    UnknownIsTold,
    /// The higher version is kept.
    HigherVersion,
    /// A delete leaves a tombstone.
    Tombstones,
    /// A replica that missed something is sent it again.
    DirtyBits,
    /// A former replica keeps a slot until every member of its set has it.
    FormerReplicaKeeps,
    /// A copy that was kept over a restart is proved equal before it counts.
    KeptIsProved,
    /// A node that takes a slot without a primary catches up with its highest term first.
    HighestTerm,
    /// Commands of one connection on one slot run in their order.
    Turns,
    /// A step of the system's clock does not move the node's.
    OwnTime,
    /// What one operation did reaches a replica as one.
    Groups,
    /// Clients forget what they keep when events may have been missed.
    Forgetting,
    /// A change is made to the version that it names, and to no other.
    Bases,
    /// A change is also made to the parts of a value that have come so far.
    PartsFollowChanges,
    /// A write calls the clients that wait for its key.
    Calls,
    /// A node that loses a slot sends the clients that wait there on to the next primary.
    CallsAway,
    /// No copy is promoted while a paused member may return with a newer one.
    PausedIsAwaited,
    /// A stopping node gives the last copy of a slot to a node that stays.
    Custody,
    /// Writes to several slots are stored as intents before any is applied.
    Intents,
    /// Every step of a transaction needs the locks that it began with.
    StillHeld,
    /// A home that reports a transaction as aborted never commits it.
    ResolveDropsLock,
    /// The outcome of a transaction is reported when the replicas have it.
    ResolveIsAcknowledged,
    /// An intent counts as applied when the replicas have its writes.
    FinishIsAcknowledged,
    /// A home finishes the participants only when its replicas have the commit record.
    RecordIsAcknowledged,
    /// A transaction whose commit was not answered is not repeated.
    CommitOnce,
    /// Reads wait for intents.
    ReadsWait,
    /// Writes wait for locks and intents.
    WritesWait,
    /// A read over several slots is repeated under locks if a ledger changed meanwhile.
    MgetAge,
    /// A transaction waits only for slots above those that it holds.
    WaitUpward,
    /// Intents without a coordinator are resolved.
    Recovery,
}

impl Rule {
    /// The rules that simulated worlds must miss when they are broken.
    pub const ALL: [Self; 24] = [
        Self::PrimaryRole,
        Self::Handover,
        Self::FailoverPings,
        Self::Fence,
        Self::OldCommands,
        Self::Acks,
        Self::RepeatOnlyHarmless,
        Self::UnknownIsTold,
        Self::HigherVersion,
        Self::Tombstones,
        Self::DirtyBits,
        Self::FormerReplicaKeeps,
        Self::KeptIsProved,
        Self::HighestTerm,
        Self::Turns,
        Self::OwnTime,
        Self::Groups,
        Self::Forgetting,
        Self::Bases,
        Self::PartsFollowChanges,
        Self::Calls,
        Self::CallsAway,
        Self::PausedIsAwaited,
        Self::Custody,
    ];

    /// The rules of transactions. Most matter only between two particular messages, so each has a
    /// scenario of its own in `transaction::tests`.
    pub const OF_TRANSACTIONS: [Self; 12] = [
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

    /// Whether the rule is broken on this thread.
    #[cfg(feature = "simulation")]
    pub(super) fn is_broken(self) -> bool {
        BROKEN.get() == Some(self)
    }

    /// Whether the rule is broken on this thread: never.
    #[cfg(not(feature = "simulation"))]
    pub(super) const fn is_broken(self) -> bool {
        false
    }
}

#[cfg(feature = "simulation")]
thread_local! {
    /// A simulated world lives on one thread.
    static BROKEN: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

/// Breaks a rule for all nodes on this thread, or none.
#[cfg(feature = "simulation")]
pub fn break_rule(rule: Option<Rule>) {
    BROKEN.set(rule);
}
