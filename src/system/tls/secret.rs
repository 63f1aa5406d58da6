//! The cluster secret, from which every other key is derived. It is wiped on drop.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use chickadee_base::types::{ClusterName, NodeId};
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use thiserror::Error;
use zeroize::Zeroizing;

/// The minimum length of a secret in bytes.
pub(crate) const SECRET_MIN: usize = 32;

/// The longest plain secret file.
pub(super) const FILE_MAX: usize = 4096;

/// The mode bits that a secret file must not have: write for the group, and any for others.
pub(super) const FORBIDDEN_MODE: u32 = 0o027;

/// Separates this use of the secret from any other program's.
const SALT: &[u8] = b"chickadee/v1";

/// The publicly known substitute that is used on loopback when no secret is configured.
const DEVELOPMENT: &[u8; SECRET_MIN] = b"chickadee development, no secret";

/// The reason why the secret could not be loaded. The node must not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SecretError {
    /// There is no such file.
    #[error(
        "there is no secret file {}: make one with `chickadee keygen --out {}`, the same for all nodes",
        path.display(), path.display()
    )]
    Missing {
        /// The expected path.
        path: PathBuf,
    },
    /// The file could not be read.
    #[error("cannot read the secret file {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The file is accessible to other users, or writable by its group.
    #[error(
        "the secret file {} is open to other users (mode {mode:03o}): run `chmod 600 {}`",
        path.display(), path.display()
    )]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The secret is too short.
    #[error(
        "a secret needs at least {SECRET_MIN} random bytes, this one has {0}: \
         make one with `chickadee keygen`"
    )]
    TooShort(usize),
    /// The file is too long to be a secret file.
    #[error("a secret file has at most {FILE_MAX} bytes")]
    TooLong,
    /// A file of `keygen --rotate` was edited or cut off.
    #[doc(hidden)]
    #[error("the secret file of `chickadee keygen --rotate` is damaged: copy it again, unchanged")]
    Damaged,
    /// A file of `keygen --rotate` lacks the keys of this cluster.
    #[doc(hidden)]
    #[error(
        "the secret file was not made for the cluster `{0}`: run `chickadee keygen --rotate` on \
         that cluster's secret file, with `--cluster {0}`"
    )]
    OtherCluster(ClusterName),
    /// Another change cannot begin with a file that has two secrets.
    #[doc(hidden)]
    #[error("the secret file belongs to an unfinished change: make its remaining steps first")]
    Unfinished,
}

/// A key derived from the secret; wiped on drop.
pub type DerivedKey = Zeroizing<[u8; 32]>;

/// A key that stays when the secret changes.
#[derive(Clone, Copy)]
pub(super) enum LastingKey {
    Digest,
    Users,
    Gossip,
}

impl LastingKey {
    pub(super) const ALL: [Self; 3] = [Self::Digest, Self::Users, Self::Gossip];

    pub(super) fn derive(self, secret: &Secret, cluster: &ClusterName) -> DerivedKey {
        let purpose = match self {
            Self::Digest => "digest",
            Self::Users => "users",
            Self::Gossip => "gossip",
        };
        secret.derive(purpose, &[cluster.as_str().as_bytes()])
    }
}

/// The additions to the secret in use. A plain file has none.
#[derive(Clone, Default)]
pub(super) struct Rotation {
    pub(super) step: u8,
    pub(super) second: Option<Box<Secret>>,
    /// The lasting keys of each cluster, in the order of `LastingKey::ALL`.
    pub(super) lasting: BTreeMap<ClusterName, [DerivedKey; 3]>,
}

/// The secret that the nodes of a cluster share.
#[derive(Clone)]
pub struct Secret {
    pub(super) bytes: Zeroizing<Vec<u8>>,
    pub(super) rotation: Rotation,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl Secret {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self { bytes: Zeroizing::new(bytes.to_vec()), rotation: Rotation::default() }
    }

    /// Creates a secret from the given bytes.
    #[cfg(any(test, feature = "testing"))]
    pub fn from_random(bytes: [u8; SECRET_MIN]) -> Self {
        Self::of(&bytes)
    }

    /// Returns the substitute for a missing secret. It protects nothing, and is for loopback only.
    pub fn development() -> Self {
        Self::of(DEVELOPMENT)
    }

    /// Returns whether a node with this secret accepts peers that have only the substitute.
    pub fn is_public(&self) -> bool {
        std::iter::once(self).chain(self.second()).any(|it| it.bytes.as_slice() == DEVELOPMENT)
    }

    /// Returns a secret file with only the secret in use: hex digits and a newline.
    pub fn to_file_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(self.bytes.len() * 2 + 1));
        text.push_str(&Zeroizing::new(hex::encode(&*self.bytes)));
        text.push('\n');
        text
    }

    /// Derives the seed of the cluster's certificate authority. The seed differs for each cluster
    /// name.
    pub fn ca_seed(&self, cluster: &ClusterName) -> DerivedKey {
        self.derive("ca-ed25519", &[cluster.as_str().as_bytes()])
    }

    /// Derives the first key of the gossip key ring.
    pub fn gossip_key(&self, cluster: &ClusterName) -> DerivedKey {
        self.lasting_key(LastingKey::Gossip, cluster)
    }

    /// Derives the seed of key hashes and digests. The seed is equal on all nodes, and cannot be
    /// computed without the secret or one of its predecessors.
    pub fn digest_seed(&self, cluster: &ClusterName) -> u64 {
        first_word(&self.lasting_key(LastingKey::Digest, cluster))
    }

    /// Derives the key of the digest by which nodes compare their users.
    pub fn users_key(&self, cluster: &ClusterName) -> DerivedKey {
        self.lasting_key(LastingKey::Users, cluster)
    }

    /// Derives the stateless reset key of a node's QUIC port. It is stable across restarts, so
    /// peers learn immediately that their connections are gone.
    pub fn reset_key(&self, node: NodeId) -> DerivedKey {
        self.derive("quic-reset", &[&node.0.to_be_bytes()])
    }

    /// Derives the connection id key of a node's QUIC port. Without a stable key, a restarted node
    /// would discard the packets of its previous connections as invalid, instead of answering them
    /// with a stateless reset.
    pub fn connection_id_key(&self, node: NodeId) -> u64 {
        first_word(&self.derive("quic-cid", &[&node.0.to_be_bytes()]))
    }

    pub(super) fn lasting_key(&self, key: LastingKey, cluster: &ClusterName) -> DerivedKey {
        let kept = self.rotation.lasting.get(cluster);
        kept.map_or_else(|| key.derive(self, cluster), |keys| keys[key as usize].clone())
    }

    /// Derives a key for one purpose and context with HKDF-SHA256.
    pub fn derive(&self, purpose: &str, context: &[&[u8]]) -> DerivedKey {
        struct Len32;
        impl KeyType for Len32 {
            fn len(&self) -> usize {
                32
            }
        }
        let mut info: Vec<&[u8]> = Vec::with_capacity(context.len() * 2 + 1);
        info.push(purpose.as_bytes());
        for part in context {
            info.push(b"\0");
            info.push(part);
        }
        let mut key = Zeroizing::new([0; 32]);
        Salt::new(HKDF_SHA256, SALT)
            .extract(&self.bytes)
            .expand(&info, Len32)
            .and_then(|material| material.fill(key.as_mut_slice()))
            .expect("32 bytes are within the output limit of HKDF-SHA256");
        key
    }
}

fn first_word(key: &DerivedKey) -> u64 {
    key.first_chunk().map_or(0, |word| u64::from_le_bytes(*word))
}

/// Decodes hex digits; `None` if there is anything else or an odd number of them.
pub(super) fn from_hex(text: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(vec![0; text.len() / 2]);
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn secret() -> Secret {
        Secret::from_random([7; SECRET_MIN])
    }

    #[test]
    fn the_keygen_format_round_trips() {
        let text = secret().to_file_text();
        assert_eq!(text.len(), 65);
        assert_eq!(*Secret::parse(text.as_bytes()).unwrap().bytes, *secret().bytes);
    }

    #[test]
    fn other_texts_count_as_bytes_and_short_ones_are_refused() {
        assert!(Secret::parse(b"dGhpcyBpcyBub3QgYSBzZWNyZXQgYnV0IGJhc2U2NA==\n").is_ok());
        assert!(matches!(Secret::parse(b"hunter2\n"), Err(SecretError::TooShort(7))));
        assert!(matches!(Secret::parse(&[b'a'; 62]), Err(SecretError::TooShort(31))));
        assert!(matches!(Secret::parse(b""), Err(SecretError::TooShort(0))));
        assert!(matches!(Secret::parse(&[b'x'; 5000]), Err(SecretError::TooLong)));
    }

    #[test]
    fn a_file_that_others_may_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        std::fs::write(&path, secret().to_file_text().as_bytes()).unwrap();
        for (mode, fine) in [(0o600, true), (0o400, true), (0o640, true), (0o644, false)] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            let read = Secret::read(&path);
            assert_eq!(read.is_ok(), fine, "{mode:o}");
        }
        let text = Secret::read(&path).unwrap_err().to_string();
        assert!(text.contains("mode 644") && text.contains("chmod 600"), "{text}");
        assert!(Secret::read(&directory.path().join("none")).is_err());
    }

    #[test]
    fn keys_differ_by_purpose_and_context() {
        let (a, b): (ClusterName, ClusterName) = ("a".parse().unwrap(), "b".parse().unwrap());
        assert_ne!(secret().ca_seed(&a), secret().ca_seed(&b));
        assert_ne!(secret().ca_seed(&a), secret().gossip_key(&a));
        assert_eq!(secret().gossip_key(&a), secret().gossip_key(&a));
        assert_ne!(secret().gossip_key(&a), Secret::development().gossip_key(&a));
        assert_ne!(secret().reset_key(NodeId(1)), secret().reset_key(NodeId(2)));
    }

    #[test]
    fn a_secret_is_not_printed() {
        assert_eq!(format!("{:?}", secret()), "Secret(…)");
    }

    /// Running clusters may have derived their keys from a file with a byte-order mark, so removing
    /// the mark would change those keys.
    #[test]
    fn a_byte_order_mark_stays_part_of_the_secret() {
        let text = format!("\u{feff}{}", "07".repeat(SECRET_MIN));
        assert_eq!(*Secret::parse(text.as_bytes()).unwrap().bytes, text.as_bytes());
    }
}
