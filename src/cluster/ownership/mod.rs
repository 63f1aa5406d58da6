//! Ownership: which node is the primary of a slot.
//!
//! The rules are those of the manual's page on the protocol. A slot's copy changes its state by the
//! functions of `store::SlotCopy` alone.
//!
//! ```text
//!  table ─► view                    who should hold a slot
//!  exchange ─► reports ─┐           who does, by their own words
//!  pings ───────────────┴─► plan    which node is to take a slot over; a pure function
//!                            │
//!                            └─► reconcile ─► handover          the primary is there
//!                                        ├──► terms ─► take     there is none
//!                                        └──► sync · drop
//!  fence ─► after_fence             a node that was away
//! ```

// Who is there, and who answers.
pub(super) mod reachability;
pub(super) mod table;

// What the nodes say of their slots.
pub(super) mod agreement;
pub(super) mod custody;
pub(super) mod exchange;
pub(super) mod hints;
pub(super) mod reports;

// How the role moves.
pub(super) mod attempt;
pub(super) mod failover;
pub(super) mod handover;
pub(super) mod pending_handovers;
pub(super) mod plan;
pub(super) mod progress;
pub(super) mod reconcile;
pub(super) mod role;
pub(super) mod round;
pub(super) mod take;
pub(super) mod terms;

// A node that may have been away.
pub(super) mod after_fence;
pub(super) mod fence;
