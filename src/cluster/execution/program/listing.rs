//! Answers a script's repeated `KEYS` without asking the primaries for each.
//!
//! From the second `KEYS` on, the coordinator also lists all names with the prefix that the
//! patterns have in common. A pattern with that prefix is then matched against this listing.
//! A listing has at most 4 MiB.

use chickadee_base::resp::Reply;
use chickadee_base::types::{Db, Key};

/// The size limit of a listing, in bytes.
pub(crate) const LISTING_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The names of all keys with one prefix.
#[derive(Clone, Default)]
pub(crate) struct KeyListing {
    /// The database and the common prefix of the patterns so far.
    prefix: Option<Key>,
    /// The widest prefix that was listed, and its sorted names.
    names: Option<(Key, Vec<Vec<u8>>)>,
    /// The number of listings that failed, usually because they were too large.
    failures: u32,
    /// The number of patterns to skip before the next try.
    backoff: u32,
}

/// Returns the text with which every match of a pattern begins.
pub(super) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

impl KeyListing {
    /// Notes a `KEYS` that the primaries have to answer. Returns the pattern of the listing to
    /// fetch.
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
        let mut names: Vec<_> = found.into_iter().filter_map(name).collect();
        names.sort_unstable();
        self.names = self.prefix.clone().map(|prefix| (prefix, names));
    }

    /// Returns the names that begin with a prefix; `None` if the listing does not cover it.
    pub(super) fn under<'l>(
        &'l self,
        prefix: &'l Key,
    ) -> Option<impl Iterator<Item = &'l Vec<u8>>> {
        let (_, names) =
            self.names.as_ref().filter(|(it, _)| prefix.stored().starts_with(it.stored()))?;
        let onward = &names[names.partition_point(|name| name.as_slice() < prefix.name())..];
        Some(onward.iter().take_while(|name| name.starts_with(prefix.name())))
    }
}
