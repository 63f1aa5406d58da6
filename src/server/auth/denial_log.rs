//! The entries of `ACL LOG`: this node's most recent refused logins and requests.

use std::collections::VecDeque;

use chickadee_base::types::WallMillis;
use chickadee_command::rights::AclDenial;

/// The number of entries that are kept, which is the default of Redis's `acllog-max-len`.
const ENTRIES_MAX: usize = 128;

/// The maximum number of bytes that are kept of a denied object's name and of a client's
/// description.
const TEXT_MAX: usize = 1024;

/// A denial is merged into an identical entry only if that entry is among this many of the newest
/// entries, as in Redis.
const GROUPING_DEPTH: usize = 10;

/// A denial is merged into an identical entry only if that entry was updated within this many
/// milliseconds, as in Redis.
const GROUPING_MILLIS: u64 = 60_000;

/// The reason for a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DenialReason {
    /// A wrong password, or an unknown or disabled user.
    Login,
    /// A missing right.
    Rights(AclDenial),
}

impl DenialReason {
    /// Returns the name under which Redis, or Valkey, logs it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Login => "auth",
            Self::Rights(AclDenial::Database) => "database",
            Self::Rights(AclDenial::Command) => "command",
            Self::Rights(AclDenial::Key) => "key",
            Self::Rights(AclDenial::Channel) => "channel",
        }
    }
}

/// A refused login or request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) reason: DenialReason,
    pub(crate) is_in_transaction: bool,
    /// The key, channel, database or command that was denied. For a login, it is the name of the
    /// command that attempted it.
    pub(crate) object: Vec<u8>,
    pub(crate) user: String,
}

/// Returns the part of a text that the log keeps.
pub(crate) fn kept_part(text: &[u8]) -> Vec<u8> {
    text.get(..TEXT_MAX).unwrap_or(text).to_vec()
}

/// One or more equal denials.
#[derive(Clone, Debug)]
pub(crate) struct DenialEntry {
    pub(crate) id: u64,
    pub(crate) denial: Denial,
    pub(crate) count: u64,
    /// The line of `CLIENT LIST` for the client of the most recent of these denials.
    pub(crate) client: Vec<u8>,
    pub(crate) created: WallMillis,
    pub(crate) updated: WallMillis,
}

/// The number of denials by reason, for `INFO`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DenialCounts {
    pub(crate) logins: u64,
    pub(crate) databases: u64,
    pub(crate) commands: u64,
    pub(crate) keys: u64,
    pub(crate) channels: u64,
}

/// The log, newest entry first.
#[derive(Debug, Default)]
pub(crate) struct DenialLog {
    entries: VecDeque<DenialEntry>,
    next_id: u64,
    counts: DenialCounts,
}

impl DenialLog {
    /// Adds a denial of the client that `client` describes.
    pub(crate) fn add(&mut self, denial: Denial, client: &str, now: WallMillis) {
        *match denial.reason {
            DenialReason::Login => &mut self.counts.logins,
            DenialReason::Rights(AclDenial::Database) => &mut self.counts.databases,
            DenialReason::Rights(AclDenial::Command) => &mut self.counts.commands,
            DenialReason::Rights(AclDenial::Key) => &mut self.counts.keys,
            DenialReason::Rights(AclDenial::Channel) => &mut self.counts.channels,
        } += 1;
        let client = kept_part(client.as_bytes());
        let is_equal = |entry: &DenialEntry| {
            entry.denial == denial && entry.updated.0.abs_diff(now.0) <= GROUPING_MILLIS
        };
        let equal = self.entries.iter().take(GROUPING_DEPTH).position(is_equal);
        let entry = if let Some(entry) = equal.and_then(|index| self.entries.remove(index)) {
            DenialEntry { count: entry.count + 1, client, updated: now, ..entry }
        } else {
            let id = self.next_id;
            self.next_id += 1;
            DenialEntry { id, denial, count: 1, client, created: now, updated: now }
        };
        self.entries.truncate(ENTRIES_MAX - 1);
        self.entries.push_front(entry);
    }

    /// Returns up to `count` entries, newest first.
    pub(crate) fn newest(&self, count: usize) -> Vec<DenialEntry> {
        self.entries.iter().take(count).cloned().collect()
    }

    /// Removes all entries. The counts stay.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Returns the number of denials since the node started, or since [`Self::reset_counts`].
    pub(crate) const fn counts(&self) -> DenialCounts {
        self.counts
    }

    /// Sets the counts to zero. The entries stay.
    pub(crate) fn reset_counts(&mut self) {
        self.counts = DenialCounts::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(key: usize) -> Denial {
        let reason = DenialReason::Rights(AclDenial::Key);
        Denial {
            reason,
            is_in_transaction: false,
            object: key.to_string().into(),
            user: "u".into(),
        }
    }

    #[test]
    fn equal_denials_share_an_entry_until_a_minute_passes_without_one() {
        let mut log = DenialLog::default();
        for (key, second) in [(1, 0), (2, 0), (1, 60), (1, 120), (1, 181)] {
            log.add(denial(key), "client", WallMillis(second * 1000));
        }
        let entries: Vec<_> = log.newest(9).iter().map(|entry| (entry.id, entry.count)).collect();
        assert_eq!(entries, [(2, 1), (0, 3), (1, 1)]);
    }

    #[test]
    fn the_log_is_bounded_and_the_counts_are_not() {
        let mut log = DenialLog::default();
        for key in 0..200 {
            log.add(denial(key), &"x".repeat(5000), WallMillis(0));
        }
        let entries = log.newest(usize::MAX);
        assert_eq!((entries.len(), entries[0].id, entries[0].client.len()), (128, 199, 1024));
        assert_eq!(log.counts().keys, 200);
    }
}
