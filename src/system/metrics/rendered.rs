//! Series whose labels name members, builds or key prefixes. They have no handles. Their rows
//! declare only the names of the labels, and each scrape fills in the values.

use crate::metrics::{Kind, Row};

macro_rules! kind {
    () => {
        Kind::Gauge
    };
    ($kind:ident) => {
        Kind::$kind
    };
}

macro_rules! rows {
    ($($name:ident $(: $kind:ident)? = $metric:literal [$($label:literal),+] $help:literal;)+) => {
        $(#[doc = $help] pub const $name: Row = Row {
            name: $metric,
            kind: kind!($($kind)?),
            labels: &[$(($label, "")),+],
            help: $help,
        };)+

        /// All metric definitions of this module.
        pub const ROWS: &[Row] = &[$($name),+];
    };
}

rows! {
    BUILD_INFO = "chickadee_build_info" ["version", "revision"] "The running program.";
    NODE_INFO = "chickadee_node_info" ["node", "zone", "protocol"]
        "The node: its name, its zone, and the newest peer protocol that it supports.";
    PLACEMENT_INFO = "chickadee_placement_info" ["placement_id"]
        "The placement of this node's view; equal on nodes that agree.";
    FENCED = "chickadee_fenced" ["reason"]
        "1 while the node is fenced: it has dropped its primary roles, and waits for its peers to \
         report the current primaries.";
    PEER_INFO = "chickadee_peer_info" ["peer", "addr", "zone", "version"]
        "A peer: its address for QUIC, its zone, and the version of its program.";
    PEER_STATE = "chickadee_peer_state" ["peer", "state"] "1 for the state a peer is in.";
    SETTING_DIFFERS = "chickadee_setting_differs" ["setting", "peer"]
        "1 for a member whose value of a setting differs from the most common one. Only the node itself also has series with 0.";
    PEER_UP = "chickadee_peer_up" ["peer"] "1 while a QUIC connection to the peer is open.";
    PEER_RTT = "chickadee_peer_rtt_seconds" ["peer"] "Smoothed round-trip time to a peer.";
    QUEUE_BYTES = "chickadee_replication_queue_bytes" ["peer"]
        "Bytes of records queued for a peer.";
    REPLICATION_WAIT = "chickadee_replication_wait_seconds" ["peer"]
        "Mean time that a peer took to confirm replicated writes in the last second, beyond their transfer at 50 MB/s.";
    CERTIFICATE_END = "chickadee_tls_certificate_not_after_timestamp_seconds" ["use"]
        "When a certificate in use expires, in seconds since 1970. `client` and `peer` are the node's \
         own, with their intermediate issuer. `authority` is the first to \
         expire of the authorities that connections depend on.";
    DIRTY_SLOTS = "chickadee_replication_dirty_slots" ["peer"]
        "Slots of which a peer missed a write that is not repaired yet.";
    LAST_SEEN = "chickadee_peer_last_seen_timestamp_seconds" ["peer"]
        "When a peer's last slot report arrived, in seconds since 1970; in a settled cluster of N nodes, one is requested at least every N seconds.";
    CLOCK_OFFSET = "chickadee_peer_clock_offset_seconds" ["peer"]
        "How far a peer's wall clock is ahead of this node's.";
    PREFIX_KEYS = "chickadee_prefix_keys" ["prefix"]
        "Estimated keys with a prefix of `admin.metric_prefixes`, in the node's primary slots.";
    PREFIX_BYTES = "chickadee_prefix_bytes" ["prefix"] "Estimated memory of the keys with a prefix, in the node's primary slots.";
    PREFIX_KEYS_WITHOUT_EXPIRY = "chickadee_prefix_keys_without_expiry" ["prefix"]
        "Estimated keys with a prefix that have no expiry, in the node's primary slots.";
    PREFIX_READS: Counter = "chickadee_prefix_reads_total" ["prefix", "result"]
        "Estimated reads of keys with a prefix that the node executed; `result` is `hit` or `miss`.";
    PREFIX_EVICTIONS: Counter = "chickadee_prefix_evictions_total" ["prefix"]
        "Estimated evictions of keys with a prefix from the node's primary slots.";
}
