//! The removal notice, gossiped with foca's updates. It removes a dead member from the ring, so
//! that all nodes change their rings on the same message instead of on independent timers.
//!
//! Layout: kind u8 = 1, node id 16 bytes, generation u64, little-endian.

#![cfg_attr(not(test), warn(clippy::indexing_slicing, clippy::arithmetic_side_effects))]

use chickadee_base::types::{Generation, Identity, NodeId};
use foca::{BroadcastHandler, Invalidates};
use thiserror::Error;

use crate::membership::swim::backchannel::SharedBackchannel;

const KIND_REMOVED: u8 = 1;

/// Encodes a removal notice.
pub(super) fn removed_bytes(node: NodeId, generation: Generation) -> Vec<u8> {
    let mut bytes = vec![KIND_REMOVED];
    bytes.extend_from_slice(&node.0.to_le_bytes());
    bytes.extend_from_slice(&generation.0.to_le_bytes());
    bytes
}

fn parse(bytes: &[u8]) -> Option<(NodeId, Generation)> {
    let (kind, rest) = bytes.split_first()?;
    let (node, rest) = rest.split_first_chunk::<16>()?;
    let (generation, rest) = rest.split_first_chunk::<8>()?;
    let removal = (NodeId(u128::from_le_bytes(*node)), Generation(u64::from_le_bytes(*generation)));
    (*kind == KIND_REMOVED && rest.is_empty()).then_some(removal)
}

/// A notice of a kind that this release does not know. It is dropped, and the packet counts as
/// malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("not a notice of a known kind")]
pub(super) struct UnknownNotice;

/// The key of a notice. A notice replaces other notices about the same node whose generation is not
/// higher than its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct NoticeKey(NodeId, Generation);

impl Invalidates for NoticeKey {
    fn invalidates(&self, other: &Self) -> bool {
        self.0 == other.0 && self.1 >= other.1
    }
}

/// foca's handler of notices.
#[derive(Debug)]
pub(super) struct NoticeHandler {
    back: SharedBackchannel,
}

impl NoticeHandler {
    pub(super) const fn new(back: SharedBackchannel) -> Self {
        Self { back }
    }
}

impl BroadcastHandler<Identity> for NoticeHandler {
    type Key = NoticeKey;
    type Error = UnknownNotice;

    fn receive_item(
        &mut self,
        data: &[u8],
        sender: Option<&Identity>,
    ) -> Result<Option<NoticeKey>, UnknownNotice> {
        let (node, generation) = parse(data).ok_or(UnknownNotice)?;
        let news = match sender {
            None => true,
            Some(_) => self.back.with(|back| back.hear_removed(node, generation)),
        };
        Ok(news.then_some(NoticeKey(node, generation)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_read_as_it_was_written() {
        let node = NodeId(7 << 90);
        let generation = Generation(1 << 40);
        let bytes = removed_bytes(node, generation);
        assert_eq!(parse(&bytes), Some((node, generation)));
        assert_eq!(parse(&bytes[..24]), None);
        assert_eq!(parse(&[]), None);
    }
}
