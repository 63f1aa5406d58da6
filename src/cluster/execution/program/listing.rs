//! Answers a script's repeated `KEYS` without a checkpoint for each.
//!
//! From the second `KEYS` on, the coordinator also lists all names with the prefix that the
//! patterns have in common. Until the next checkpoint, a pattern with that prefix is matched
//! against this listing and the script's own writes. A listing has at most 4 MiB.

use std::collections::BTreeSet;

use chickadee_base::resp::Reply;
use chickadee_base::types::{Db, Key};

use super::write_buffer::WriteBuffer;

/// The size limit of a listing, in bytes.
pub(crate) const LISTING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The names of all keys with one prefix.
#[derive(Clone, Default)]
pub(crate) struct KeyListing {
    /// The database and the common prefix of the patterns so far.
    prefix: Option<Key>,
    /// The sorted names, if they were fetched since the last checkpoint.
    names: Option<Vec<Vec<u8>>>,
    /// The number of listings that failed, usually because they were too large.
    failures: u32,
    /// The number of patterns to skip before the next try.
    backoff: u32,
}

/// Returns the text with which every match of a pattern begins.
fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

impl KeyListing {
    /// Notes a `KEYS` that needed a checkpoint. Returns the pattern of the listing to fetch.
    pub(crate) fn widen(&mut self, db: Db, pattern: &[u8]) -> Option<Vec<u8>> {
        if self.backoff > 0 {
            self.backoff -= 1;
            return None;
        }
        let own = literal_prefix(pattern);
        let earlier = self.prefix.replace(Key::new(db, own)).filter(|it| it.db() == db)?;
        let common = &own[..own.iter().zip(earlier.name()).take_while(|(a, b)| a == b).count()];
        self.prefix = Some(Key::new(db, common));
        Some([common, b"*"].concat())
    }

    /// Stores the reply to the pattern that [`Self::widen`] has returned.
    pub(crate) fn store(&mut self, reply: &[u8]) {
        let Ok(Some((Reply::Array(found), _))) = Reply::decode(reply) else {
            self.prefix = None;
            self.failures += 1;
            self.backoff = 2_u32.saturating_pow(self.failures);
            return;
        };
        let name = |reply| if let Reply::Bulk(name) = reply { Some(name) } else { None };
        self.names.insert(found.into_iter().filter_map(name).collect()).sort_unstable();
    }

    /// Discards the names, which lack the writes that a checkpoint has committed.
    pub(crate) fn expire(&mut self) {
        self.names = None;
    }

    /// Returns the names that may match a pattern; `None` if the listing does not cover it.
    pub(super) fn candidates(
        &self,
        db: Db,
        pattern: &[u8],
        buffer: &mut WriteBuffer<'_>,
    ) -> Option<BTreeSet<Vec<u8>>> {
        let prefix = Key::new(db, literal_prefix(pattern));
        let is_covered = prefix.stored().starts_with(self.prefix.as_ref()?.stored());
        let names = self.names.as_ref().filter(|_| is_covered)?;
        let onward = &names[names.partition_point(|name| name.as_slice() < prefix.name())..];
        let mut found: BTreeSet<_> =
            onward.iter().take_while(|name| name.starts_with(prefix.name())).cloned().collect();
        for (name, exists) in buffer.written_under(&prefix) {
            if exists {
                found.insert(name.to_vec());
            } else {
                found.remove(name);
            }
        }
        Some(found)
    }
}
