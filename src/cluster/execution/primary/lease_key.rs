//! The name of the key that holds the lease of a loader in an embedded node. Nodes of all releases
//! must agree on it.
//!
//! # Decision: the primary deletes a loader's lease together with its key
//!
//! A key is missing while it is loaded, and `WATCH` ignores the deletion of a missing key. Without
//! its lease, the loader cannot store a value that it has read before that deletion. The price: a
//! second lookup for each deletion of a string or a missing key, once a loader has run.
//!
//! *Rejected:* a placeholder under the key itself, which other clients would take for a value.

use std::sync::LazyLock;

use chickadee_base::ring::slot_of;
use chickadee_base::types::key::LOADER_PREFIX;
use chickadee_base::types::{SLOTS, Slot};
use smallvec::SmallVec;

/// For each slot, the lowest positive number that hashes to it. A key cannot serve as its own hash
/// tag, because it may be empty or contain braces.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = vec![0; usize::from(SLOTS)];
    let mut missing = tags.len();
    let mut number = 0;
    while missing > 0 {
        number += 1;
        let tag = &mut tags[slot_of(itoa::Buffer::new().format(number).as_bytes()).index()];
        if *tag == 0 {
            *tag = number;
            missing -= 1;
        }
    }
    tags
});

/// Computes the tags, which takes too long to do it under a lock.
pub(super) fn prepare_tags() {
    LazyLock::force(&TAGS);
}

/// Returns the name of the lease for `key`. Both are in one slot, so one operation changes both.
pub fn lease_key(key: &[u8]) -> Vec<u8> {
    lease_key_in(slot_of(key), key).into_vec()
}

/// Like [`lease_key`], given the slot of `key`.
pub(super) fn lease_key_in(slot: Slot, key: &[u8]) -> SmallVec<[u8; 128]> {
    let mut name = SmallVec::from_slice(LOADER_PREFIX);
    name.push(b'{');
    name.extend_from_slice(itoa::Buffer::new().format(TAGS[slot.index()]).as_bytes());
    name.push(b'}');
    name.extend_from_slice(key);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_in_the_slot_of_its_key() {
        for key in ["", "plain", "{tag}a", "a{}b", "}", "{", "}{a}", "{{a}}"].map(str::as_bytes) {
            assert_eq!(slot_of(&lease_key(key)), slot_of(key));
        }
        assert_eq!(lease_key(b"{7}a"), b"chickadee:loading:{7}{7}a");
    }
}
