//! The keys and the commands of a program.

use std::collections::BTreeMap;

use chickadee_base::resp::{Encoder, errors};
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Blocks, Db, Key, Slot};
use chickadee_command::pubsub::is_message;
use chickadee_command::table::parse;
use chickadee_command::transaction::{Step, steps};
use chickadee_command::{CommandSpec, Flags, Id, Property, Runs, WatchedState};
use chickadee_peer::wire::operation::OperationContext;
use chickadee_peer::wire::transaction::LockMode;
use chickadee_script::{self as script, Call, Commands, Sha, Stop};

use super::runner::Runner;
use super::scripts::{EvalArgs, is_by_hash, is_read_only};
use super::write_buffer::Source;

/// The units of work that are charged for each command of a `MULTI`. The runner limits a `MULTI` by
/// the same count of work as a script.
const STEP_WORK: usize = 200;

/// Returns the keys that a program names, and the mode in which it locks them.
pub(crate) fn declared_keys(whole: Step<'_, '_>) -> (WantedKeys, LockMode) {
    let mut keys = WantedKeys::new();
    let mut mode = LockMode::Shared;
    for step in steps(whole.spec, whole.db, whole.args).filter(|step| !is_message(step.spec)) {
        if let Some((name, _)) = step.compared() {
            keys.insert(Key::new(step.db, name), false);
            continue;
        }
        let writes = step.spec.is_write() && !is_read_only(step.spec);
        if writes {
            mode = LockMode::Exclusive;
        }
        // Only a key whose value is wanted counts as used.
        let replaces = step.spec.id.has(Property::RemovesKeys)
            || writes && parse::is_repeatable(step.spec, step.args);
        for name in parse::keys(step.spec, step.args) {
            keys.insert(Key::new(step.db, name), !replaces);
        }
    }
    (keys, mode)
}

/// Returns whether a command over several keys is assumed to read their values whole. That is
/// assumed of all such commands, except scripts and those that block, or that move or pop elements.
fn is_walk(&Step { spec, args, .. }: &Step<'_, '_>) -> bool {
    let moves_elements = spec.flags.has(Flags::BLOCKING)
        || spec.id.has(Property::MovesItem)
        || spec.id.has(Property::Pops);
    spec.runs == Runs::Slot
        && !moves_elements
        && (parse::keys(spec, args).nth(1).is_some() || parse::reads_other_keys(spec, args))
}

/// Returns whether a program has a command that reads several values whole.
pub(crate) fn walks_values(whole: Step<'_, '_>) -> bool {
    steps(whole.spec, whole.db, whole.args).any(|step| is_walk(&step))
}

/// Returns the total size of the stored values that such commands name, if there are any.
pub(super) fn walked_bytes(whole: Step<'_, '_>, source: &mut dyn Source) -> Option<usize> {
    let walks = steps(whole.spec, whole.db, whole.args).filter(is_walk);
    let keys =
        walks.flat_map(|it| parse::keys(it.spec, it.args).map(move |name| Key::new(it.db, name)));
    keys.filter_map(|key| source.load(&key, false))
        .map(|base| base.bytes())
        .reduce(usize::saturating_add)
}

/// Runs a program and appends its reply.
pub(super) fn run(
    runner: &mut Runner<'_>,
    whole: Step<'_, '_>,
    context: &OperationContext,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    if whole.spec.id != Id::Exec {
        runner.select(whole.db);
        return match whole.spec.runs {
            Runs::Script => {
                let source = ScriptSource::of(whole.spec, whole.args);
                let found = source.is_hash.then(|| runner.source_of(source.function, source.text));
                let found = found.transpose()?;
                let text = found.as_deref().unwrap_or(source.text);
                run_script(
                    runner,
                    whole,
                    ScriptSource { text, ..source },
                    context.rights_of(0),
                    reply,
                )
            }
            _ => runner.run(whole.spec.id.spec(), whole.args, reply),
        };
    }
    run_multi(runner, whole, context, reply)
}

/// Runs the commands of a `MULTI`, unless a watched key has changed.
fn run_multi(
    runner: &mut Runner<'_>,
    whole: Step<'_, '_>,
    context: &OperationContext,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    let all = || steps(whole.spec, whole.db, whole.args);
    let mut count = 0;
    for step in all() {
        let Some((name, seen)) = step.compared() else {
            count += 1;
            continue;
        };
        runner.select(step.db);
        if runner.has_changed(name, WatchedState::from_bytes(seen))? {
            reply.null_array();
            return Ok(());
        }
    }
    reply.array(count);
    // A script's source is sent only once: later commands of the `MULTI` refer to it by its hash.
    let mut texts = BTreeMap::new();
    let mut scripts = 0;
    for step in all().filter(|step| step.compared().is_none()) {
        let spec = step.spec.id.spec();
        if reply.is_over() {
            break;
        }
        runner.select(step.db);
        runner.charge_work(STEP_WORK)?;
        reply.part(|reply| {
            if spec.runs != Runs::Script {
                return runner.run_queued(spec, step.args, reply);
            }
            let rights = context.rights_of(scripts);
            scripts += 1;
            let source = ScriptSource::of(spec, step.args);
            let named = source.text;
            let text = if source.is_hash {
                Sha::parse(named).and_then(|sha| texts.get(&sha).copied())
            } else {
                Some(*texts.entry(Sha::of(named)).or_insert(named))
            };
            let Some(text) = text else {
                reply.error(errors::NOSCRIPT);
                return Ok(());
            };
            run_script(runner, step, ScriptSource { text, ..source }, rights, reply)
        })?;
    }
    Ok(())
}

fn run_script(
    runner: &mut Runner<'_>,
    Step { spec, args, .. }: Step<'_, '_>,
    ScriptSource { function, text, .. }: ScriptSource<'_>,
    rights: Option<&[u8]>,
    reply: &mut Encoder<'_>,
) -> Result<(), Stop> {
    let EvalArgs { keys, arguments } = match EvalArgs::of(args) {
        Ok(parts) => parts,
        Err(error) => {
            reply.error(error);
            return Ok(());
        }
    };
    let (memory, random_seed) = runner.begin_script(text)?;
    let is_read_only = is_read_only(spec);
    let call = Call { text, function, keys, arguments, is_read_only, rights, memory, random_seed };
    match function {
        Some(name) => {
            let words =
                [spec.name.as_bytes(), name].into_iter().chain(args.iter().skip(2).copied());
            runner.run_listed(words, |runner| script::run(&call, runner, reply))
        }
        None => script::run(&call, runner, reply),
    }
}

/// The second argument of a script command, as its primary receives it.
#[derive(Clone, Copy)]
pub(crate) struct ScriptSource<'a> {
    /// The function to call, if `text` is a library.
    pub(crate) function: Option<&'a [u8]>,
    /// The code, or its hash.
    pub(crate) text: &'a [u8],
    pub(crate) is_hash: bool,
}

impl<'a> ScriptSource<'a> {
    pub(crate) fn of(spec: &CommandSpec, args: &[&'a [u8]]) -> Self {
        let whole = args.get(1).copied().unwrap_or_default();
        if !is_function_call(spec) {
            return Self { function: None, text: whole, is_hash: is_by_hash(spec) };
        }
        let mut parts = whole.splitn(2, |byte| *byte == b'\n');
        let function = parts.next();
        let text = parts.next().unwrap_or_default();
        Self { function, text, is_hash: !text.starts_with(b"#!") }
    }
}

pub(crate) const fn is_function_call(spec: &CommandSpec) -> bool {
    matches!(spec.id, Id::FCall | Id::FCallRo)
}

/// The keys that a program (a command, a script or a `MULTI`) needs, and whether it needs their
/// values. They are ordered by slot, as they are locked.
#[derive(Default)]
pub(crate) struct WantedKeys(BTreeMap<(Slot, Key), bool>);

impl WantedKeys {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a key. A value that is wanted already stays wanted.
    pub(crate) fn insert(&mut self, key: Key, wants_value: bool) {
        *self.0.entry((slot_of(key.name()), key)).or_default() |= wants_value;
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        for (key, wants_value) in &other.0 {
            *self.0.entry(key.clone()).or_default() |= wants_value;
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.0.keys().map(|(_, key)| key)
    }

    /// Returns the slot of each key.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.0.keys().map(|(slot, _)| *slot)
    }

    pub(crate) fn wants_any_value(&self) -> bool {
        self.0.values().any(|wants_value| *wants_value)
    }

    /// Returns the keys of this slot and of all higher ones.
    pub(crate) fn starting_at(&self, slot: Slot) -> impl Iterator<Item = (Slot, &Key, bool)> {
        let onward = self.0.range((slot, Key::new(Db::default(), b""))..);
        onward.map(|((slot, key), wants_value)| (*slot, key, *wants_value))
    }
}

impl Extend<(Key, bool)> for WantedKeys {
    fn extend<I: IntoIterator<Item = (Key, bool)>>(&mut self, keys: I) {
        for (key, wants_value) in keys {
            self.insert(key, wants_value);
        }
    }
}

impl FromIterator<(Key, bool)> for WantedKeys {
    fn from_iter<I: IntoIterator<Item = (Key, bool)>>(keys: I) -> Self {
        let mut wanted = Self::new();
        wanted.extend(keys);
        wanted
    }
}
