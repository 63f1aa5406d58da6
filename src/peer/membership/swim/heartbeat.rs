//! Heartbeats: sealed packets on the gossip port with which a busy node proves that it runs. They
//! are no part of SWIM.
//!
//! ```text
//! 0xff | kind u8 | id of the asked node, 16 B | id of the asker, 16 B | the asker's clock in µs,
//! u64 LE
//! ```

use std::time::Duration;

use chickadee_base::types::{Instant, NodeId};

/// The first byte, with which no SWIM packet begins.
pub(super) const MARKER: u8 = 0xff;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatKind {
    Request,
    Responsive,
    Busy,
}

/// A request for a heartbeat, or the answer, which repeats the other fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub(crate) kind: HeartbeatKind,
    pub(crate) node: NodeId,
    pub(crate) asker: NodeId,
    pub(crate) requested: Instant,
}

impl Heartbeat {
    pub(super) fn encode(self) -> Vec<u8> {
        let micros = u64::try_from(self.requested.since_origin().as_micros()).unwrap_or(u64::MAX);
        let [node, asker] = [self.node, self.asker].map(|id| id.0.to_le_bytes());
        [&[MARKER, self.kind as u8][..], &node, &asker, &micros.to_le_bytes()].concat()
    }

    pub(super) fn decode(packet: &[u8]) -> Option<Self> {
        let (kind, rest) = match packet {
            [MARKER, 0, rest @ ..] => (HeartbeatKind::Request, rest),
            [MARKER, 1, rest @ ..] => (HeartbeatKind::Responsive, rest),
            [MARKER, 2, rest @ ..] => (HeartbeatKind::Busy, rest),
            _ => return None,
        };
        let (node, rest) = rest.split_first_chunk()?;
        let (asker, micros) = rest.split_first_chunk()?;
        let since_origin = Duration::from_micros(u64::from_le_bytes(micros.try_into().ok()?));
        let [node, asker] = [node, asker].map(|id| NodeId(u128::from_le_bytes(*id)));
        Some(Self { kind, node, asker, requested: Instant::from_origin(since_origin) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_heartbeat_stay_as_they_are() {
        let requested = Instant::from_origin(Duration::from_micros(0x0102));
        let heartbeat =
            Heartbeat { kind: HeartbeatKind::Busy, node: NodeId(7), asker: NodeId(9), requested };
        let bytes = [&[0xff, 2, 7][..], &[0; 15], &[9], &[0; 15], &[2, 1], &[0; 6]].concat();
        assert_eq!(heartbeat.encode(), bytes);
        assert_eq!(Heartbeat::decode(&bytes), Some(heartbeat));
        for length in 0..bytes.len() {
            assert_eq!(Heartbeat::decode(&bytes[..length]), None);
        }
    }
}
