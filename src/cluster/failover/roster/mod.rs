//! The rules of the *roster*, without I/O: who may serve, and which copies are current.
//!
//! > Only a quorum serves. A key has its last acknowledged value, or is missing. A loss is
//! > reported.
//!
//! A *quorum* is more than half of the voters, or half with the senior one. A copy is *current* if
//! its node is a holder of the slot and it is in sync. Four rules keep that true:
//!
//! 1. A write is acknowledged only when every holder has applied it, or has answered that its copy
//!    is out of sync.
//! 2. A holder is *struck* before a write or a claim continues without it.
//! 3. A node is *listed* before its sync, at its own request.
//! 4. A node answers only the writes of a holder, and none until a quorum has confirmed its roster.
//!
//! So a claim either hears the last primary or strikes it. A struck primary needs the answer of the
//! claimant for each write, and does not get it.
//!
//! - `agreement`: how a quorum decides the next roster.
//! - `attendance`: the input of the rules, which one round has collected.
//! - `voters`: the count of the quorum, and the changes of the voters.
//! - `holders`: strikes, and the start of slots that have no current copy.
//! - `waits`: the time for which absent nodes are awaited.
//! - `histories`: going on without a quorum, and the meeting of two histories.
//!
//! `roles` stores the roster, and `ownership::consult` applies the rules in each round.
//!
//! # Decision: a claim strikes the holders that it cannot hear
//!
//! Any of them may be the primary. If they stayed holders, a restarted replica could acknowledge
//! their writes. The price: a failover waits for the disks of a quorum, even in an idle cluster.
//!
//! *Rejected:* a Raft crate, whose log and heartbeats are needless, and whose quorum has no
//! tie-breaker. One flag for each member, which loses the slots of two briefly absent nodes.
//! Passing over a stalled disk, after which a voter could forget its vote.

pub(crate) mod agreement;
pub(crate) mod attendance;
pub(crate) mod histories;
pub(crate) mod holders;
#[cfg(test)]
mod tests;
pub(crate) mod voters;
pub(crate) mod waits;
