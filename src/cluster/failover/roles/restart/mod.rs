//! Restarts: whether slots may start without the absent members, and what a snapshot is worth.
//!
//! A node loads its snapshot as *kept* copies, which are out of sync and serve no client. If a slot
//! has a primary, the kept copy only shortens its sync. Otherwise the newest kept copy is promoted.
//!
//! - `decision`: the one pure function that decides, and the table of its rules.
//! - `evidence`: gathers the input of that function, and applies its result.
//! - `warm_restart`: the state of this node's kept copies.
//! - `activation`: the record on disk that precedes the first promotion.
//! - `wait`: the absent members, and the deadline of the wait for them.
//! - `late_members`: the records of the slots that have started without a member.
//! - `last_loss`: the same for the hosts that the cluster no longer knows.
//! - `left_out`: the records of the running members that have missed this node's writes.

pub(crate) mod activation;
pub(crate) mod decision;
mod evidence;
pub(crate) mod last_loss;
pub(crate) mod late_members;
pub(crate) mod left_out;
#[cfg(test)]
mod tests;
pub(crate) mod wait;
pub(crate) mod warm_restart;
