//! Proves that a key has not expired in the cluster while the source still wrote to it. Such a key
//! is *intact*: replaying any command on it has the same result as at the source.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::{Instant, WallMillis};

use crate::cli::import::batch::SourceKey;
use crate::cli::import::translate::Expiry;

/// The memory for doubtful keys, and that of one besides its name.
const DOUBTS_BYTES: usize = 16 << 20;
const DOUBT_OVERHEAD: usize = 96;

/// The allowance for the difference between this machine's clock and a node's.
const CLOCK_MARGIN_MILLIS: u64 = 1000;

/// What is known of a key at some point in a batch of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// It is intact, and has no expiry.
    Persistent,
    /// It is intact, and any expiry is after the end of the batch.
    Lasting,
    /// It has no expiry, and is among the `Doubts`.
    Doubtful,
    /// It is new, or it may have expired.
    Unknown,
}

impl Lifetime {
    /// Interprets a key's `PTTL` from before a batch that took `elapsed`.
    pub(super) fn of(ttl: Option<i64>, elapsed: Duration, is_doubtful: bool) -> Self {
        match ttl {
            Some(-1) if is_doubtful => Self::Doubtful,
            Some(-1) => Self::Persistent,
            Some(ttl @ 1..) if Duration::from_millis(ttl.unsigned_abs() - 1) > elapsed => {
                Self::Lasting
            }
            _ => Self::Unknown,
        }
    }

    pub(super) const fn is_intact(self) -> bool {
        matches!(self, Self::Persistent | Self::Lasting)
    }

    /// Returns the state after a command of a batch that ended at `now`.
    pub(super) fn after(self, expiry: Expiry, now: WallMillis) -> Self {
        match expiry {
            Expiry::Kept => self,
            Expiry::Cleared => Self::Persistent,
            Expiry::At(at) if self.is_intact() && at > now.saturating_add(CLOCK_MARGIN_MILLIS) => {
                Self::Lasting
            }
            Expiry::At(_) | Expiry::Unknown => Self::Unknown,
        }
    }
}

/// The keys that a late command may have created again, and that had no expiry at the source some
/// time later. The source may have removed the expiry in between, so such a key is doubtful until
/// the writes up to that time are applied.
#[derive(Default)]
pub(super) struct Doubts {
    keys: BTreeMap<SourceKey, Instant>,
    bytes: usize,
    /// The time of the latest doubt that did not fit. It applies to all keys.
    overflow: Option<Instant>,
}

impl Doubts {
    pub(super) fn add(&mut self, key: SourceKey, now: Instant) {
        let size = key.name.len() + DOUBT_OVERHEAD;
        if self.bytes + size > DOUBTS_BYTES {
            self.overflow = Some(now);
        } else if self.keys.insert(key, now).is_none() {
            self.bytes += size;
        }
    }

    pub(super) fn contains(&self, key: &SourceKey) -> bool {
        self.overflow.is_some() || self.keys.contains_key(key)
    }

    /// Takes the time up to which all writes of the source are applied.
    pub(super) fn advance(&mut self, reached: Instant) {
        self.overflow.take_if(|at| *at < reached);
        for (key, _) in self.keys.extract_if(.., |_, at| *at < reached) {
            self.bytes -= key.name.len() + DOUBT_OVERHEAD;
        }
    }
}
