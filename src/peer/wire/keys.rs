//! The wire form of the gossip key ring. It is sent over mutual TLS only.

use std::fmt;

use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

/// The bytes of a key; wiped when dropped, never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyBytes(pub [u8; 32]);

impl fmt::Debug for KeyBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyBytes(…)")
    }
}

impl Drop for KeyBytes {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// A key ring as a versioned, cluster-wide record. Of two records, the one with the higher revision
/// wins, and then the one with the higher origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRingRecord {
    /// The revision; the higher one wins. Revision 0 is the key ring derived from the cluster
    /// secret.
    pub revision: u64,
    /// The tag (shortened id) of the node that made this revision. Breaks ties between equal
    /// revisions.
    pub origin: u32,
    /// The id of the key that encrypts packets.
    pub primary: u8,
    /// The keys that decrypt packets, with their ids.
    pub keys: Vec<(u8, KeyBytes)>,
}

impl KeyRingRecord {
    /// Returns the pair by which records are compared: the higher one wins.
    pub const fn order(&self) -> (u64, u32) {
        (self.revision, self.origin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_not_printed() {
        let keys = vec![(3, KeyBytes([0xab; 32]))];
        let text = format!("{:?}", KeyRingRecord { revision: 1, origin: 2, primary: 3, keys });
        assert!(text.contains("KeyBytes(…)") && !text.contains("171"), "{text}");
    }
}
