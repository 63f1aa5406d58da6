//! Sealed packets on the gossip port that name a command which has crashed or hung their sender.
//! They are no part of SWIM.
//!
//! ```text
//! 0xff | 3 to impose, 4 to lift | id of the sender, 16 B | fingerprint, u64 LE
//! ```

use chickadee_base::types::NodeId;

use super::heartbeat::MARKER;

const IMPOSED: u8 = 3;
const LIFTED: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QuarantineNotice {
    pub(crate) node: NodeId,
    pub(crate) fingerprint: u64,
    pub(crate) is_lifted: bool,
}

impl QuarantineNotice {
    pub(super) fn encode(self) -> Vec<u8> {
        let kind = if self.is_lifted { LIFTED } else { IMPOSED };
        [&[MARKER, kind][..], &self.node.0.to_le_bytes(), &self.fingerprint.to_le_bytes()].concat()
    }

    pub(super) fn decode(packet: &[u8]) -> Option<Self> {
        let [MARKER, kind @ (IMPOSED | LIFTED), rest @ ..] = packet else { return None };
        let (node, fingerprint) = rest.split_first_chunk()?;
        Some(Self {
            node: NodeId(u128::from_le_bytes(*node)),
            fingerprint: u64::from_le_bytes(fingerprint.try_into().ok()?),
            is_lifted: *kind == LIFTED,
        })
    }
}
