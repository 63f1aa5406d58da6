//! Remembers the undeclared keys that a script keeps using, so that its first round locks them.
//!
//! A script is identified by its source and its first key. A key is remembered when it is missing
//! for the second time, which leaves out the keys of single jobs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::cluster::call::program::Program;
use crate::command::Runs;
use crate::runtime::tasks::lock;
use crate::types::Key;

use super::steps::WantedKeys;

/// The most scripts that are remembered.
const SCRIPTS_MAX: usize = 512;
/// The most keys that are remembered for a script, and that are noted for one run.
const KEYS_MAX: usize = 8;
/// The longest key that is remembered, in bytes.
const KEY_BYTES_MAX: usize = 256;
/// The most keys of a script that wait for their second miss.
const CANDIDATES_MAX: usize = 128;
/// The number of uses after which a script's keys are learned again, in case they have changed.
const USES_MAX: u32 = 256;

/// The undeclared keys of recent scripts.
#[derive(Default)]
pub(in crate::cluster) struct UndeclaredKeys(Mutex<BTreeMap<u64, ScriptKeys>>);

#[derive(Default)]
struct ScriptKeys {
    keys: Vec<Key>,
    /// The hashes of the keys that were missing once.
    candidates: VecDeque<u64>,
    uses: u32,
}

fn identity(Program { command, .. }: &Program) -> Option<u64> {
    let [_, text, count, first, ..] = &*command.args else { return None };
    (command.row.runs == Runs::Script && count != "0")
        .then(|| xxh3_64_with_seed(text, xxh3_64_with_seed(first, command.db.get().into())))
}

impl UndeclaredKeys {
    /// Adds the keys that a program will probably use.
    pub(in crate::cluster) fn predict(&self, program: &Program, wanted: &mut WantedKeys) {
        let Some(identity) = identity(program) else { return };
        let mut scripts = lock(&self.0);
        let Some(script) = scripts.get_mut(&identity) else { return };
        wanted.extend(script.keys.iter().map(|key| (key.clone(), true)));
        script.uses += 1;
        if script.uses >= USES_MAX {
            scripts.remove(&identity);
        }
    }

    /// Notes the keys that a run of a program has missed.
    pub(in crate::cluster) fn note<'k>(
        &self,
        program: &Program,
        missing: impl Iterator<Item = &'k Key>,
    ) {
        let mut missing =
            missing.take(KEYS_MAX).filter(|key| key.name().len() <= KEY_BYTES_MAX).peekable();
        let Some(identity) = missing.peek().and_then(|_| identity(program)) else { return };
        let mut scripts = lock(&self.0);
        if scripts.len() >= SCRIPTS_MAX {
            scripts.clear();
        }
        let script = scripts.entry(identity).or_default();
        for key in missing {
            let hash = xxh3_64(key.stored());
            if !script.candidates.contains(&hash) {
                script.candidates.truncate(CANDIDATES_MAX - 1);
                script.candidates.push_front(hash);
            } else if script.keys.len() < KEYS_MAX && !script.keys.contains(key) {
                script.keys.push(key.clone());
            }
        }
    }
}
