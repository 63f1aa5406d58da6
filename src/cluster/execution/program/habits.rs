//! Remembers how the last runs of a script went. A wrong guess costs only time.

use std::sync::atomic::{AtomicU64, Ordering};

use chickadee_command::Runs;
use chickadee_command::transaction::Step;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The most scripts in a set.
const ENTRIES: usize = 256;
/// The bytes at each end of a source that identify it, along with its length.
const SAMPLE: usize = 128;

/// A set of scripts. It is lossy: a script displaces another that maps to the same entry.
pub(crate) struct ScriptSet([AtomicU64; ENTRIES]);

impl ScriptSet {
    pub(super) const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; ENTRIES])
    }

    /// Returns the entry and the fingerprint of a program; `None` unless it is a script.
    fn entry(&self, program: Step<'_, '_>) -> Option<(&AtomicU64, u64)> {
        let text = program.args.get(1).filter(|_| program.spec.runs == Runs::Script)?;
        let length = text.len().min(SAMPLE);
        let start = xxh3_64(&text[..length]) ^ text.len() as u64;
        let hash = xxh3_64_with_seed(&text[text.len() - length..], start);
        Some((&self.0[usize::from(hash.to_le_bytes()[0])], hash))
    }

    pub(crate) fn contains(&self, program: Step<'_, '_>) -> bool {
        self.entry(program).is_some_and(|(entry, hash)| entry.load(Ordering::Relaxed) == hash)
    }

    pub(crate) fn set(&self, program: Step<'_, '_>, is_member: bool) {
        if let Some((entry, hash)) = self.entry(program)
            && (entry.load(Ordering::Relaxed) == hash) != is_member
        {
            entry.store(if is_member { hash } else { 0 }, Ordering::Relaxed);
        }
    }
}
