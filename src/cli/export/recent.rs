//! Removes the duplicates of a scan, in bounded memory.
//!
//! Redis refuses a file that has a key or a member twice. A scan visits names in ascending order of
//! their hash values, so a name that it returns again is from one of the most recent *pages*, and
//! older names need not be remembered. A page is the reply to one step of the scan.

use std::collections::HashSet;
use std::mem;

/// The total size of the names in one generation, after which a new generation begins. A generation
/// is a batch of names that are forgotten together, and covers dozens of pages of the scan.
const GENERATION_BYTES: usize = 8 * 1024 * 1024;

/// The bytes that a name costs in addition to its length.
const NAME_OVERHEAD: usize = 64;

/// The most recent names of a scan. They are kept in generations, and at least one full generation
/// is always remembered.
#[derive(Debug, Default)]
pub(super) struct RecentNames {
    current: HashSet<Vec<u8>>,
    previous: HashSet<Vec<u8>>,
    bytes: usize,
}

impl RecentNames {
    /// Records a name. Returns whether it is new.
    pub(super) fn insert(&mut self, name: &[u8]) -> bool {
        if self.previous.contains(name) || !self.current.insert(name.to_vec()) {
            return false;
        }
        self.bytes += name.len() + NAME_OVERHEAD;
        true
    }

    /// If the current generation is full, forgets the previous one and begins a new one. Call this
    /// between pages, so that a whole page is always remembered.
    pub(super) fn end_page(&mut self) {
        if self.bytes >= GENERATION_BYTES {
            mem::swap(&mut self.current, &mut self.previous);
            self.current.clear();
            self.bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_remembered_for_one_full_generation() {
        let mut names = RecentNames::default();
        assert!(names.insert(b"a") && !names.insert(b"a"));
        for (filler, is_forgotten) in [(1, false), (2, true)] {
            assert!(names.insert(&vec![filler; GENERATION_BYTES]));
            names.end_page();
            assert_eq!(names.insert(b"a"), is_forgotten);
        }
    }
}
