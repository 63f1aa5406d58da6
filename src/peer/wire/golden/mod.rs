//! Golden tests of everything that travels between nodes over QUIC: they compare the encodings of
//! sample values with recorded bytes (see `chickadee_base::golden`).
//!
//! Neighbouring fields of a sample have different values, so that a test fails if two fields are
//! swapped.

mod items;
mod legs;
mod members;
mod messages;
mod operations;
mod roster;
mod transactions;

use chickadee_base::types::{CallId, Db, NodeId, Slot, SlotSet, Term, Version, WriteId};

const NODE: NodeId = NodeId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
const OTHER_NODE: NodeId = NodeId(0xf1f2_f3f4_f5f6_f7f8_f9fa_fbfc_fdfe_ff11);
const WRITE: WriteId = WriteId {
    call: CallId { series: 0x4142_4344_4546_4748, number: 0x494a, lag: 0x4b },
    index: 0x4c,
};
const TERM: Term = Term { counter: 0x0121, node: 0x2223_2425 };
const VERSION: Version = Version { term: 0x0131, clock: 0x3233_3435_3637, origin: 0x3839_3a3b };

fn slot(number: u16) -> Slot {
    Slot::new(number).unwrap()
}

/// Returns a set of one range and one single slot, starting at `first`.
fn slots(first: u16) -> SlotSet {
    [0, 1, 2, 300].into_iter().map(|offset| slot(first.saturating_add(offset))).collect()
}

fn db(number: u8) -> Db {
    Db::new(number).unwrap()
}
