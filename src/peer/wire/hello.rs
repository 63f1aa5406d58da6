//! The handshake that follows TLS. The *dialler*, the node that opened the connection, sends a
//! *hello* with its identity, the purpose of the connection, and its protocol versions. The
//! *listener* answers with an acknowledgement.
//!
//! TLS has already proved that both sides have a certificate of the cluster, but a certificate
//! issued by an operator does not prove possession of the cluster secret. The hello proves that the
//! dialler has the secret, and the acknowledgement proves the same of the listener. A connection is
//! up only when the dialler has the acknowledgement, because with TLS 1.3 a rejected client briefly
//! appears connected. A refusal is sent as the close reason of the connection.
//!
//! Wire format: u16 LE length, one byte for the format of the hello, then postcard. Do not append
//! fields: a different layout needs a new format number.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::fmt;

use chickadee_base::types::level::{NEWEST_LEVEL, OLDEST_LEVEL};
use chickadee_base::types::{ClusterName, Generation, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The versions of the peer protocol that a node speaks: the cluster levels that it supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocols {
    /// The oldest supported version.
    pub oldest: u16,
    /// The newest supported version.
    pub newest: u16,
}

impl Protocols {
    /// The versions that this release supports.
    pub const OWN: Self = Self { oldest: OLDEST_LEVEL, newest: NEWEST_LEVEL };

    /// Returns whether `version` is in the range.
    pub(crate) const fn speak(self, version: u16) -> bool {
        self.oldest <= version && version <= self.newest
    }

    /// Returns this range without the versions below `level`, which a cluster at that level no
    /// longer allows. The newest version always remains, even if it is below `level`.
    #[must_use]
    pub(crate) fn at_level(self, level: u16) -> Self {
        Self { oldest: self.oldest.max(level).min(self.newest), ..self }
    }

    /// Returns this range with both ends raised to at least the oldest version of this release.
    #[must_use]
    pub fn raised_to_supported(self) -> Self {
        Self { oldest: self.oldest.max(OLDEST_LEVEL), newest: self.newest.max(OLDEST_LEVEL) }
    }

    /// Returns the highest version in both ranges.
    fn common(self, other: Self) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

impl fmt::Display for Protocols {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.oldest, self.newest)
    }
}

/// The size of a hello's length prefix.
pub const LENGTH_LEN: usize = 2;

/// The maximum size of a hello, without its length prefix. The cluster name in it has at most 63
/// bytes.
pub(crate) const HELLO_MAX: usize = 256;

/// The format number of the hello.
const FORMAT: u8 = 2;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// A lane: framed small calls, and large calls on separate streams, until the dialler closes
    /// the connection.
    Lane,
    /// One bulk stream.
    Bulk,
    /// One call to an address, regardless of the node that listens there.
    Address,
    /// A lane or bulk stream that the listener is to relay.
    Relay {
        /// The target.
        to: NodeId,
        /// Whether it is a bulk stream.
        is_bulk: bool,
    },
    /// A lane or bulk stream that the dialler relays for another node.
    Relayed {
        /// The node whose connection it is.
        node: NodeId,
        /// That node's generation.
        generation: Generation,
        /// Whether it is a bulk stream.
        is_bulk: bool,
    },
}

/// The dialler's first message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The protocol versions that the dialler supports.
    pub protocols: Protocols,
    /// The dialler's cluster.
    pub cluster: ClusterName,
    /// The dialler's node id.
    pub node: NodeId,
    /// The dialler's current generation.
    pub generation: Generation,
    /// The purpose of the connection.
    pub purpose: Purpose,
    /// The proof that the dialler has the secret, valid on this connection only.
    pub code: [u8; 32],
}

/// The listener's reply to a hello that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelloAck {
    /// The negotiated protocol version.
    pub protocol: u16,
    /// The listener's node id.
    pub node: NodeId,
    /// The listener's current generation.
    pub generation: Generation,
    /// The proof that the listener has the secret, valid on this connection only.
    pub code: [u8; 32],
}

/// The reason for refusing a connection. Its text is sent to the dialler, which logs it.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HelloRefusal {
    /// The nodes have no version in common. Upgrade the older node.
    #[error(
        "{NO_COMMON_VERSION}: the dialling node speaks {theirs}, the answering node {ours}; upgrade \
         the older one"
    )]
    Protocol {
        /// The peer's versions.
        theirs: Protocols,
        /// This node's versions.
        ours: Protocols,
    },
    /// The peer belongs to another cluster. Occurs only if the two cluster names map to the same
    /// name in certificates, as names that differ only in case do. Otherwise TLS fails first.
    #[error("peer belongs to cluster {theirs:?}, this node to {ours:?}")]
    Cluster {
        /// The peer's cluster.
        theirs: String,
        /// This node's cluster.
        ours: String,
    },
    /// The node id is not the one that the certificate proves.
    #[error("peer claims to be node {claimed}, its certificate says {proved}")]
    Node {
        /// The node id of the hello.
        claimed: NodeId,
        /// The node id of the certificate.
        proved: NodeId,
    },
    /// The peer's certificate is valid for the cluster, but its secret differs.
    #[error("peer uses another cluster secret")]
    Secret,
    /// One of the nodes restricts its clients, and has only the built-in secret.
    #[error(
        "a node that restricts its clients has no peers without a secret: make one with `chickadee \
         keygen --out FILE`, and name it by security.secret_file on every node"
    )]
    BuiltInSecret,
    /// The bytes are not a valid hello.
    #[error("the hello is damaged")]
    Malformed,
    /// The hello has the format of another release. Upgrade the older node.
    #[error(
        "{NO_COMMON_VERSION}: a node that reads hello format {FORMAT} was sent format {theirs}; \
         upgrade the older one"
    )]
    Format {
        /// The format that the peer sent.
        theirs: u8,
    },
}

/// The prefix of every refusal that reports a version mismatch. It must be the same in all
/// releases, because the dialler recognises a mismatch by it.
const NO_COMMON_VERSION: &str = "no common protocol version";

/// Returns the description of a version mismatch if the text of a refusal means one.
pub(crate) fn version_mismatch(reason: &str) -> Option<String> {
    reason.starts_with(NO_COMMON_VERSION).then(|| reason.to_owned())
}

/// Returns whether a result of [`version_mismatch`] says that the answering node supports only
/// versions below `ours`.
pub(crate) fn is_answer_of_older_release(mismatch: &str, ours: Protocols) -> bool {
    let Some((_, answerer)) = mismatch.split_once("the answering node ") else { return false };
    let oldest = answerer.split(' ').next().and_then(|word| word.parse::<u16>().ok());
    // The ranges do not overlap, so one end decides.
    oldest.is_some_and(|oldest| oldest < ours.oldest)
}

impl Hello {
    /// Checks that the dialler belongs to `cluster`, and returns the highest version that it has in
    /// common with `ours`. `proved` is the node id of its certificate.
    pub(crate) fn negotiate(
        &self,
        ours: Protocols,
        cluster: &ClusterName,
        proved: NodeId,
    ) -> Result<u16, HelloRefusal> {
        let theirs = self.protocols;
        let protocol = ours.common(theirs).ok_or(HelloRefusal::Protocol { theirs, ours })?;
        if self.cluster != *cluster {
            let theirs = self.cluster.to_string();
            let ours = cluster.to_string();
            return Err(HelloRefusal::Cluster { theirs, ours });
        }
        if self.node != proved {
            return Err(HelloRefusal::Node { claimed: self.node, proved });
        }
        Ok(protocol)
    }
}

/// Encodes a [`Hello`] or [`HelloAck`] with its length prefix.
pub fn encode(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![0, 0, FORMAT];
    bytes =
        postcard::to_extend(message, bytes).expect("a hello has no field that cannot be written");
    let length = u16::try_from(bytes.len().saturating_sub(LENGTH_LEN)).unwrap_or(u16::MAX);
    if let Some(prefix) = bytes.first_chunk_mut() {
        *prefix = length.to_le_bytes();
    }
    bytes
}

/// Decodes a length prefix. A length above [`HELLO_MAX`] is malformed in every format.
pub fn decode_length(length: [u8; LENGTH_LEN]) -> Result<usize, HelloRefusal> {
    let length = usize::from(u16::from_le_bytes(length));
    if length > HELLO_MAX { Err(HelloRefusal::Malformed) } else { Ok(length) }
}

/// Decodes the output of [`encode`], without its length prefix.
pub fn decode<'a, M: Deserialize<'a>>(bytes: &'a [u8]) -> Result<M, HelloRefusal> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => postcard::from_bytes(rest).map_err(|_| HelloRefusal::Malformed),
        Some((&theirs, _)) => Err(HelloRefusal::Format { theirs }),
        None => Err(HelloRefusal::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FIRST: Protocols = Protocols { oldest: 1, newest: 1 };

    fn hello() -> Hello {
        let cluster = "flock".parse().unwrap();
        let protocols = FIRST;
        let purpose = Purpose::Bulk;
        let code = [b'c'; 32];
        Hello { protocols, cluster, node: NodeId(5), generation: Generation(300), purpose, code }
    }

    #[test]
    fn the_bytes_of_a_hello_stay_as_they_are() {
        let bytes = encode(&hello());
        assert_eq!(
            bytes,
            [b"\x2d\0\x02\x01\x01\x05flock\x05\xac\x02\x01", &[b'c'; 32][..]].concat()
        );
        let (length, rest) = bytes.split_first_chunk().unwrap();
        assert_eq!(decode_length(*length).unwrap(), rest.len());
        assert_eq!(decode::<Hello>(rest).unwrap(), hello());
    }

    #[test]
    fn the_longest_hello_fits() {
        let longest = Hello {
            protocols: Protocols { oldest: u16::MAX, newest: u16::MAX },
            cluster: "n".repeat(63).parse().unwrap(),
            node: NodeId(u128::MAX),
            generation: Generation(u64::MAX),
            purpose: Purpose::Address,
            code: [u8::MAX; 32],
        };
        assert!(encode(&longest).len() <= HELLO_MAX);
        assert_eq!(decode_length([1, 1]), Err(HelloRefusal::Malformed));
    }

    #[test]
    fn a_refusal_states_its_reason() {
        let own = FIRST;
        let ours = "flock".parse().unwrap();
        assert_eq!(hello().negotiate(own, &ours, NodeId(5)), Ok(1));
        let text = hello().negotiate(own, &ours, NodeId(6)).unwrap_err().to_string();
        assert!(text.contains("certificate says"), "{text}");
        let text = hello().negotiate(own, &"other".parse().unwrap(), NodeId(5)).unwrap_err();
        let text = text.to_string();
        assert_eq!(text, "peer belongs to cluster \"flock\", this node to \"other\"");
        let speaks = |oldest, newest| Protocols { oldest, newest };
        let newer = Hello { protocols: speaks(2, 3), ..hello() };
        let text = newer.negotiate(own, &ours, NodeId(5)).unwrap_err().to_string();
        assert!(text.contains("node speaks 2 to 3, the answering node 1 to 1"), "{text}");
        assert_eq!(version_mismatch(&text), Some(text));
    }

    #[test]
    fn another_format_is_a_version_mismatch_and_damage_is_not() {
        let newer = decode::<Hello>(b"\x03anything").unwrap_err().to_string();
        assert!(version_mismatch(&newer).unwrap().contains("was sent format 3"), "{newer}");
        let damaged = decode::<Hello>(b"\x02\x01").unwrap_err().to_string();
        assert_eq!(version_mismatch(&damaged), None);
        assert_eq!(version_mismatch(&HelloRefusal::Secret.to_string()), None);
    }

    #[test]
    fn a_mismatch_tells_whether_the_answering_node_is_older() {
        let own = Protocols::OWN;
        let is_older =
            |text: &str| is_answer_of_older_release(&version_mismatch(text).unwrap(), own);
        let refusal = |ours| HelloRefusal::Protocol { theirs: own, ours }.to_string();
        assert!(is_older(&refusal(FIRST)));
        assert!(!is_older(&refusal(Protocols { oldest: 90, newest: 91 })));
        assert!(!is_older(&HelloRefusal::Format { theirs: FORMAT }.to_string()));
    }

    #[test]
    fn two_nodes_speak_the_highest_version_that_both_know() {
        let speaks = |oldest, newest| Protocols { oldest, newest };
        for (theirs, agreed) in [
            (speaks(3, 5), Some(5)),
            (speaks(1, 9), Some(6)),
            (speaks(6, 6), Some(6)),
            (speaks(1, 4), Some(4)),
            (speaks(1, 3), None),
            (speaks(7, 9), None),
        ] {
            assert_eq!(speaks(4, 6).common(theirs), agreed, "{theirs}");
            assert_eq!(theirs.common(speaks(4, 6)), agreed, "{theirs}");
            assert!(agreed.is_none_or(|agreed| theirs.speak(agreed) && speaks(4, 6).speak(agreed)));
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _any_outcome = decode::<Hello>(&bytes);
            let _any_outcome = decode::<HelloAck>(&bytes);
        }
    }
}
