//! Remembers the undeclared keys that a script keeps using, so that its first round locks them.
//!
//! A script is identified by its source and its first key, and has up to eight remembered keys. A
//! key is remembered when it is missing for the second time, which leaves out the keys of single
//! jobs. A key that extends a declared one, as `job:7:lock` does, is remembered by its suffix, and
//! so applies to the next job too.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use chickadee_base::types::{Db, Key};
use chickadee_command::Runs;
use chickadee_command::table::parse::keys;
use chickadee_system::runtime::tasks::lock;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::steps::WantedKeys;
use crate::routing::call::program::Program;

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
pub(crate) struct UndeclaredKeys(Mutex<BTreeMap<u64, ScriptKeys>>);

#[derive(Default)]
struct ScriptKeys {
    keys: Vec<KeyPattern>,
    /// The hashes of the keys that were missing once.
    candidates: VecDeque<u64>,
    uses: u32,
}

/// The rule by which a script names an undeclared key.
#[derive(PartialEq, Eq)]
struct KeyPattern {
    db: Db,
    /// The position of the declared key with which the name begins.
    stem: Option<usize>,
    suffix: Vec<u8>,
}

impl KeyPattern {
    fn of(key: &Key, declared: &[&[u8]]) -> Self {
        let stems = declared.iter().enumerate();
        let (stem, suffix) = stems
            .filter_map(|(at, stem)| Some((Some(at), key.name().strip_prefix(*stem)?)))
            .min_by_key(|(_, suffix)| suffix.len())
            .unwrap_or_else(|| (None, key.name()));
        Self { db: key.db(), stem, suffix: suffix.to_vec() }
    }

    fn key_for(&self, declared: &[&[u8]]) -> Option<Key> {
        let stem = self.stem.map_or(Some(&[][..]), |at| declared.get(at).copied())?;
        (stem.len() <= KEY_BYTES_MAX).then(|| Key::new(self.db, &[stem, &self.suffix].concat()))
    }
}

fn declared_names(Program { command, .. }: &Program) -> Vec<&[u8]> {
    keys(command.spec, &command.borrowed_args()).collect()
}

fn identity(Program { command, .. }: &Program) -> Option<u64> {
    let [_, text, count, first, ..] = &*command.args else { return None };
    (command.spec.runs == Runs::Script && count != "0")
        .then(|| xxh3_64_with_seed(text, xxh3_64_with_seed(first, command.db.get().into())))
}

impl UndeclaredKeys {
    /// Adds the keys that a program will probably use.
    pub(crate) fn predict(&self, program: &Program, wanted: &mut WantedKeys) {
        let Some(identity) = identity(program) else { return };
        let mut scripts = lock(&self.0);
        let Some(script) = scripts.get_mut(&identity) else { return };
        let declared = declared_names(program);
        wanted.extend(script.keys.iter().filter_map(|it| Some((it.key_for(&declared)?, true))));
        script.uses += 1;
        if script.uses >= USES_MAX {
            scripts.remove(&identity);
        }
    }

    /// Notes the keys that a run of a program has missed.
    pub(crate) fn note<'k>(&self, program: &Program, missing: impl Iterator<Item = &'k Key>) {
        let mut missing =
            missing.take(KEYS_MAX).filter(|key| key.name().len() <= KEY_BYTES_MAX).peekable();
        let Some(identity) = missing.peek().and_then(|_| identity(program)) else { return };
        let mut scripts = lock(&self.0);
        if scripts.len() >= SCRIPTS_MAX {
            scripts.clear();
        }
        let script = scripts.entry(identity).or_default();
        let declared = declared_names(program);
        for key in missing.map(|key| KeyPattern::of(key, &declared)) {
            let stem = key.stem.map_or(0, |position| position as u64 + 1);
            let hash = xxh3_64(&key.suffix) ^ (stem << 8 | u64::from(key.db.get()));
            if !script.candidates.contains(&hash) {
                script.candidates.truncate(CANDIDATES_MAX - 1);
                script.candidates.push_front(hash);
            } else if script.keys.len() < KEYS_MAX && !script.keys.contains(&key) {
                script.keys.push(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::resp::Proto;
    use chickadee_command::{Id, OwnedCommand};
    use chickadee_peer::wire::operation::OperationContext;

    use super::*;

    fn finishing(job: &str) -> Program {
        let args = ["eval", "text", "2", "queue", job].map(str::as_bytes);
        let command = OwnedCommand::copy(Id::Eval.spec(), Db::default(), &args);
        Program {
            command,
            context: OperationContext::default(),
            proto: Proto::Resp2,
            reply_limit: 0,
        }
    }

    #[test]
    fn fixed_keys_and_suffixes_of_declared_keys_are_predicted() {
        let key = |name: &str| Key::new(Db::default(), name.as_bytes());
        let undeclared = UndeclaredKeys::default();
        undeclared.note(&finishing("a"), ["a:lock", "meta", "x"].map(key).iter());
        undeclared.note(&finishing("b"), ["b:lock", "meta", "y"].map(key).iter());
        let mut wanted = WantedKeys::new();
        undeclared.predict(&finishing("c"), &mut wanted);
        let mut predicted: Vec<Key> = wanted.keys().cloned().collect();
        predicted.sort();
        assert_eq!(predicted, ["c:lock", "meta"].map(key));
    }
}
