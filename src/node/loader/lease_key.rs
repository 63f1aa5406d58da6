//! The names of the keys that coordinate loaders. Nodes of all releases must agree on them.

use std::sync::LazyLock;

use chickadee_base::ring::slot_of;
use chickadee_base::types::SLOTS;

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

/// Returns the name of the lease for `key`. Both are in one slot, so one operation changes both.
pub(crate) fn lease_key(key: &[u8]) -> Vec<u8> {
    let tag = TAGS[slot_of(key).index()];
    [format!("chickadee:loading:{{{tag}}}").as_bytes(), key].concat()
}

/// Returns the name of the key that briefly holds the token of a lease whose loader has failed.
pub(super) fn failure_key(key: &[u8]) -> Vec<u8> {
    [b"chickadee:loading:failed:".as_slice(), key].concat()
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
