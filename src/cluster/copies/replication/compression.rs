//! Compresses the replication batches, sync messages and fetched records that this node sends to
//! its peers, as `peer.compression` says.
//!
//! The sender alone decides whether to compress, and the message says whether it is compressed. A
//! receiver accepts both forms whatever its own setting, so the nodes of a cluster need not have
//! the same setting.
//!
//! # Decision: data is compressed only on costly links
//!
//! LZ4 is used by default only between zones and sites: within one, it costs more CPU time than it
//! saves in encryption. Each message is compressed by itself, so it can be resent or reordered. The
//! price: small writes gain nothing.

use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::types::NodeId;
use chickadee_peer::CallError;
use chickadee_peer::limits::COMPRESSED_PAYLOAD_MIN;
use chickadee_peer::wire::compressed::{COMPRESSED_ITEMS, compress, decompress};
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::raw::Raw;
use chickadee_system::config::{Compression, GossipProfile};

use super::Replication;
use crate::view::View;

/// The peers for which this node compresses. A *link* is here the network path to one peer.
#[derive(Clone, Copy)]
enum CompressedLinks {
    None,
    BetweenZones,
    All,
}

/// This node's choice of compressed links. Until `set` is called, no link is compressed.
#[derive(Debug, Default)]
pub(super) struct CompressionPolicy(AtomicU8);

impl CompressionPolicy {
    fn set(&self, setting: Compression, profile: GossipProfile) {
        let links = match (setting, profile) {
            (Compression::Auto, GossipProfile::Lan) => CompressedLinks::BetweenZones,
            (Compression::Auto, GossipProfile::Wan) | (Compression::Lz4, _) => CompressedLinks::All,
            _ => CompressedLinks::None,
        };
        self.0.store(links as u8, Ordering::Relaxed);
    }

    /// Returns whether data for a peer is compressed. If this node or the peer has no zone, the two
    /// could be in the same zone, so their link does not count as crossing zones.
    fn applies_to(&self, view: &View, peer: NodeId) -> bool {
        let zone = |node| view.table.get(node).map(|it| it.identity.zone).filter(|zone| *zone != 0);
        let crosses_zones = || zone(view.me).zip(zone(peer)).is_some_and(|(own, its)| own != its);
        let links = self.0.load(Ordering::Relaxed);
        links == CompressedLinks::All as u8
            || links == CompressedLinks::BetweenZones as u8 && crosses_zones()
    }
}

impl Replication {
    /// Applies `peer.compression`.
    pub(crate) fn set_compression(&self, setting: Compression, profile: GossipProfile) {
        self.compression.set(setting, profile);
    }

    /// Returns a compressed request for a batch of replication items, if one should be sent.
    pub(super) fn compressed_batch(&self, peer: NodeId, items: &[u8]) -> Option<Bytes> {
        let compressed = self.compress_for(peer, items)?;
        Some(Request::ReplicateCompressed(Raw(&compressed)).encode())
    }

    /// Returns the answer to `Fetch` with these records.
    pub(crate) fn fetch_answer(&self, peer: NodeId, records: &[u8]) -> Bytes {
        match self.compress_for(peer, records) {
            Some(compressed) => Response::FetchedCompressed(Raw(&compressed)).encode(),
            None => Response::Fetched(Raw(records)).encode(),
        }
    }

    /// Returns the message of a sync with these items.
    pub(crate) fn sync_message(&self, peer: NodeId, items: Vec<u8>) -> Bytes {
        match self.compress_for(peer, &items) {
            Some(compressed) => [&[COMPRESSED_ITEMS], compressed.as_slice()].concat().into(),
            None => items.into(),
        }
    }

    pub(super) fn compress_for(&self, peer: NodeId, payload: &[u8]) -> Option<Vec<u8>> {
        if payload.len() < COMPRESSED_PAYLOAD_MIN
            || !self.compression.applies_to(&self.context.view.load(), peer)
        {
            return None;
        }
        let compressed = compress(payload)?;
        let saved = payload.len().saturating_sub(compressed.len());
        self.context.metrics.cluster.compression_saved.increment(saved as u64);
        Some(compressed)
    }
}

/// Decompresses a peer's payload, and logs the cause of a failure.
pub(super) fn decompress_from(peer: NodeId, compressed: &[u8]) -> Result<Bytes, CallError> {
    decompress(compressed).map(Bytes::from).map_err(|error| {
        log::warn!(node = %peer, %error, "message of a peer was rejected");
        CallError::not_understood()
    })
}

/// Returns the items in a message of a sync.
pub(crate) fn sync_items(peer: NodeId, message: Bytes) -> Result<Bytes, CallError> {
    if let Some(compressed) = message.strip_prefix(&[COMPRESSED_ITEMS]) {
        return decompress_from(peer, compressed);
    }
    Ok(message)
}

/// Returns the records in an answer to `Fetch`.
pub(crate) fn fetched_records(peer: NodeId, answer: &Bytes) -> Result<Bytes, CallError> {
    match Response::decode(answer) {
        Some(Response::Fetched(Raw(records))) => Ok(answer.slice_ref(records)),
        Some(Response::FetchedCompressed(Raw(compressed))) => decompress_from(peer, compressed),
        _ => Err(CallError::not_understood()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chickadee_base::types::Phase;

    use super::*;
    use crate::state::ClusterState;
    use crate::tests::{node, table_of};

    const PEER: NodeId = NodeId(1);

    /// Returns a node whose zone is the first of `zones`. Its peers have the others.
    fn node_among(zones: [u32; 4]) -> Arc<ClusterState> {
        let mut table = table_of(NodeId(0), &[0, 1, 2, 3].map(|node| (node, Phase::Active)));
        for (member, zone) in table.members.iter_mut().zip(zones) {
            member.identity.zone = zone;
        }
        node(Arc::new(table))
    }

    #[test]
    fn the_setting_and_the_zones_choose_the_links() {
        use Compression::{Auto, Lz4, Off};
        use GossipProfile::{Lan, Wan};
        for (setting, profile, own_zone, expected) in [
            (Auto, Lan, 7, [false, true, false]),
            (Auto, Lan, 0, [false; 3]),
            (Auto, Wan, 7, [true; 3]),
            (Lz4, Lan, 7, [true; 3]),
            (Off, Wan, 7, [false; 3]),
        ] {
            let state = node_among([own_zone, 7, 8, 0]);
            state.set_compression(setting, profile);
            let compresses =
                |peer| state.replication.compressed_batch(NodeId(peer), &[1; 5000]).is_some();
            assert_eq!([1, 2, 3].map(compresses), expected, "{setting:?} {profile:?}");
        }
    }

    #[test]
    fn receivers_read_both_forms() {
        let state = node_among([0; 4]);
        let payload = vec![1; 5000];
        for setting in [Compression::Off, Compression::Lz4] {
            state.set_compression(setting, GossipProfile::Lan);
            let answer = state.replication.fetch_answer(PEER, &payload);
            let message = state.replication.sync_message(PEER, payload.clone());
            assert_eq!(answer.len() + message.len() < 200, setting == Compression::Lz4);
            assert_eq!(fetched_records(PEER, &answer).unwrap(), payload);
            assert_eq!(sync_items(PEER, message).unwrap(), payload);
        }
        let damaged = Bytes::from_static(&[COMPRESSED_ITEMS, 9, 0, 0, 0, 0xff]);
        assert_eq!(sync_items(PEER, damaged), Err(CallError::not_understood()));
    }
}
