//! Orders the deletions and pushes of a batch, without a round trip for each.
//!
//! Each command belongs to a *wave*. Wave 0 starts at once, and each further one when the preceding
//! wave is answered. A command joins the first wave that satisfies two rules:
//!
//! 1. It is not before an earlier command on one of its slots. A push is before no earlier command.
//! 2. It is after the earlier writes that it awaits (see [`Deletes::awaited`]). If those of a wave
//!    are all on the command's own slot, it may join that wave, because a slot keeps its order.
//!
//! The commands after wave 0 are *held*, and [`plan_waves`] sees them all. A deletion whose key
//! another of them fills is an *update*, and waits only for wave 0. A write that adds nothing, such
//! as `EXPIRE`, counts as part of the preceding deletion on its key. So independent records need a
//! fixed number of waves.
//!
//! Deletions that alternate with pushes still form a chain. On the client port, a long chain goes
//! to the backlog and runs as group commits, unless the client uses tracking. A request above
//! 32 KiB is not held: the connection waits with it.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::ring::slot_of;
use chickadee_base::types::{Slot, WallMillis};
use chickadee_command::deletion::{Deletes, WriteOrder, is_push, may_take_lock};
use chickadee_command::table::parse::{keys, only_key};
use chickadee_command::{CommandSpec, Flags, OwnedCommand};

/// The position of a command in the order of its batch.
#[derive(Clone, Copy, Debug)]
pub struct WavePosition {
    /// The number of its wave.
    pub wave: usize,
    deletes: Deletes,
}

impl WavePosition {
    /// The position of a command that deletes nothing and starts at once.
    pub const FIRST: Self = Self { wave: 0, deletes: Deletes::Nothing };

    /// Returns the position of the same command once all earlier ones have finished.
    #[must_use]
    pub const fn in_first_wave(self) -> Self {
        Self { wave: 0, ..self }
    }
}

/// The last wave with unfinished writes of one kind.
#[derive(Clone, Copy, Debug)]
struct LastWrites {
    wave: usize,
    /// The slot of those writes, if they have only one.
    slot: Option<Slot>,
}

/// The waves of one batch. Call `position` before a command starts, and record it afterwards.
#[derive(Debug, Default)]
pub struct Waves {
    order: WriteOrder,
    /// Whether a command that deletes nothing may have to wait.
    is_constrained: bool,
    last_wave: usize,
    /// The writes by their [`Deletes`].
    writes: [Option<LastWrites>; 3],
    /// The last wave of each slot that has a command after wave 0.
    held_slots: BTreeMap<Slot, usize>,
}

impl Waves {
    /// Creates the waves of an empty batch.
    pub fn new(order: WriteOrder) -> Self {
        Self { order, ..Self::default() }
    }

    /// Returns the order that the waves keep.
    pub const fn order(&self) -> WriteOrder {
        self.order
    }

    /// Changes the order for the following commands.
    pub const fn set_order(&mut self, order: WriteOrder) {
        self.order = order;
    }

    /// Returns whether a command's position is [`WavePosition::FIRST`], whatever its arguments.
    #[inline]
    pub fn is_first(&self, spec: &CommandSpec) -> bool {
        !self.is_constrained && Deletes::at_most(spec) == Deletes::Nothing
    }

    /// Returns the earliest position of a command.
    pub fn position(&self, spec: &CommandSpec, args: &[&[u8]], deletes: Deletes) -> WavePosition {
        let mut wave = if is_push(spec) { self.last_wave } else { self.wave_of_slots(spec, args) };
        let awaited = deletes.awaited(spec, self.order).iter();
        for last in awaited.filter_map(|extent| self.writes[*extent as usize]) {
            let is_ordered = last.slot.is_some() && last.slot == only_slot(spec, args);
            wave = wave.max(last.wave + usize::from(!is_ordered));
        }
        WavePosition { wave, deletes }
    }

    /// Returns the last wave with a command on one of this command's slots.
    fn wave_of_slots(&self, spec: &CommandSpec, args: &[&[u8]]) -> usize {
        if self.held_slots.is_empty() {
            return 0;
        }
        let waves = keys(spec, args).filter_map(|key| self.held_slots.get(&slot_of(key)));
        waves.copied().max().unwrap_or(0)
    }

    /// Records a command that is held for a later wave.
    pub fn record_held(&mut self, spec: &CommandSpec, args: &[&[u8]], wave: usize) {
        self.is_constrained = true;
        self.last_wave = self.last_wave.max(wave);
        self.held_slots.extend(keys(spec, args).map(|key| (slot_of(key), wave)));
    }

    /// Records a write that other clients may not see yet.
    #[inline]
    pub fn record_write(&mut self, spec: &CommandSpec, args: &[&[u8]], position: WavePosition) {
        let WavePosition { wave, deletes } = position;
        self.is_constrained |= deletes != Deletes::Nothing || self.order == WriteOrder::Total;
        match &mut self.writes[deletes as usize] {
            Some(last) if last.wave >= wave => {
                last.slot.take_if(|slot| last.wave == wave && only_slot(spec, args) != Some(*slot));
            }
            last => *last = Some(LastWrites { wave, slot: only_slot(spec, args) }),
        }
    }
}

/// Returns the wave of each held command of a batch, counted from the first that is held.
pub fn plan_waves(held: &[&OwnedCommand], order: WriteOrder, now: WallMillis) -> Vec<usize> {
    let all_args: Vec<_> = held.iter().map(|command| command.borrowed_args()).collect();
    let commands = || held.iter().zip(&all_args).enumerate();
    let mut last_writes = BTreeMap::new();
    let mut locks = BTreeSet::new();
    for (index, (OwnedCommand { spec, db, .. }, args)) in commands() {
        let names = keys(spec, args).map(|key| (db.get(), key));
        if may_take_lock(spec, args) {
            locks.extend(names);
        } else if spec.flags.has(Flags::DENYOOM) {
            last_writes.extend(names.map(|name| (name, index)));
        }
    }
    let mut waves = Waves::new(order);
    let mut last_extents = BTreeMap::new();
    let mut plan = Vec::with_capacity(held.len());
    for (index, (OwnedCommand { spec, db, .. }, args)) in commands() {
        let deletes = Deletes::of(spec, args, now);
        // A key that is written and then deleted may be a lock that was extended.
        let is_updated = |name| {
            !locks.contains(&name)
                && last_writes
                    .get(&name)
                    .is_some_and(|last| *last > index || deletes == Deletes::Items)
        };
        let is_update = keys(spec, args).all(|key| is_updated((db.get(), key)));
        let wave =
            waves.position(spec, args, if is_update { Deletes::Nothing } else { deletes }).wave;
        waves.record_held(spec, args, wave);
        if spec.is_write() {
            // Pushes wait only for the updates of the first wave, or `ZADD` and `ZREM` on each of
            // many keys would form a chain.
            let mut deletes = if is_update && wave > 0 { Deletes::Nothing } else { deletes };
            if let Some(key) = only_key(spec, args) {
                let last = last_extents.entry((db.get(), key)).or_insert(deletes);
                if deletes == Deletes::Nothing && !spec.flags.has(Flags::DENYOOM) {
                    deletes = *last;
                }
                *last = deletes;
            }
            waves.record_write(spec, args, WavePosition { wave, deletes });
        }
        plan.push(wave);
    }
    plan
}

/// Returns the slot of a command's keys, if they have exactly one.
#[inline(never)]
fn only_slot(spec: &CommandSpec, args: &[&[u8]]) -> Option<Slot> {
    let mut slots = keys(spec, args).map(slot_of);
    slots.next().filter(|first| slots.all(|slot| slot == *first))
}

#[cfg(test)]
mod tests {
    use chickadee_base::rng::Randomness;
    use chickadee_base::types::Db;
    use chickadee_command::table::parse::resolve;

    use super::*;

    const NOW: WallMillis = WallMillis(5_000);

    /// Updates of one record, whose number replaces `#`.
    const RECORDS: [&str; 7] = [
        "hset a# f 1;hdel a# g;expire a# 9",
        "del a# b#;set a# 1;set b# 1",
        "del a#;del b#;incr a#;incr b#",
        "set a# 1;get b#",
        "srem a# m;sadd a# n",
        "set a# 1;del lock#",
        "hdel a# f;hset a# g 1;zrem lock# me",
    ];

    /// Returns the wave of each command, as a connection finds it.
    fn waves_of(pipeline: &str, order: WriteOrder) -> Vec<usize> {
        let mut waves = Waves::new(order);
        let mut held = Vec::new();
        let mut result = Vec::new();
        for line in pipeline.split(';') {
            let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let spec = resolve(&args).unwrap();
            let position = waves.position(spec, &args, Deletes::of(spec, &args, NOW));
            if position.wave > 0 {
                assert!(!waves.is_first(spec), "{line} in {pipeline}");
                waves.record_held(spec, &args, position.wave);
                held.push(OwnedCommand::copy(spec, Db::default(), &args));
            }
            if spec.is_write() {
                waves.record_write(spec, &args, position);
            }
            result.push(position.wave);
        }
        let plan = plan_waves(&Vec::from_iter(&held), order, NOW);
        for (wave, planned) in result.iter_mut().filter(|wave| **wave > 0).zip(plan) {
            *wave = planned + 1;
        }
        result
    }

    /// Returns `count` random records, no two of which share a slot.
    fn random_pipeline(seed: u64, records: &[&str], count: usize) -> String {
        let rng = Randomness::from_seed(seed);
        let mut slots = BTreeSet::new();
        let is_apart = |number: &u32| {
            ["a", "b", "lock", "queue"]
                .iter()
                .all(|it| slots.insert(slot_of(format!("{it}{number}").as_bytes())))
        };
        let record = |number: u32| {
            let index = usize::try_from(rng.below(records.len() as u64)).unwrap();
            records[index].replace('#', &number.to_string())
        };
        (0..).filter(is_apart).take(count).map(record).collect::<Vec<_>>().join(";")
    }

    #[test]
    fn a_command_joins_the_first_wave_that_keeps_the_order() {
        for (pipeline, expected) in [
            ("set a 1;del b;set c 1;unlink d", [0, 1, 0, 1]),
            ("get a;del b;getdel c;set d 1", [0, 0, 0, 0]),
            ("set a 1;del b c;get c;del d", [0, 1, 1, 1]),
            ("set a 1;del b;set b 1;del c", [0, 1, 1, 2]),
            ("set {t}a 1;del {t}b;set c 1;del {t}b", [0, 0, 0, 1]),
            ("set a 1;hdel b f;zrem c m;del d", [0, 1, 1, 2]),
            ("set a 1;expire b 9;pexpire c 0;expireat d 5", [0, 0, 1, 1]),
            ("set a 1;del b;rpush c job;del d", [0, 1, 2, 3]),
            ("del a;rpush b x;srem c m;expire c 9", [0, 1, 2, 2]),
            ("del a;xadd b * f v;del c;set c 1", [0, 1, 1, 1]),
            ("del a;xadd b * f v;del c;set c 1 nx", [0, 1, 2, 2]),
        ] {
            assert_eq!(waves_of(pipeline, WriteOrder::Partial), expected, "{pipeline}");
        }
    }

    #[test]
    fn the_number_of_waves_does_not_grow_with_independent_records() {
        let with_pushes =
            ["del a# b#;rpush a# x;expire a# 9;rpush b# x", "zadd a# 1 m;zrem a# n;del b#;incr b#"];
        for seed in 0..20 {
            for records in [&RECORDS[..], &with_pushes[..1], &with_pushes[1..]] {
                let pipeline = random_pipeline(seed, records, 100);
                assert!(
                    waves_of(&pipeline, WriteOrder::Partial).iter().all(|wave| *wave <= 3),
                    "{pipeline}"
                );
            }
        }
    }

    #[test]
    fn random_pipelines_keep_the_promised_orders() {
        let chains = ["set a# 1;del b#;rpush queue# job", "del lock#;set lock# 1 nx"];
        let records = [&RECORDS[..], &chains].concat();
        for (seed, order) in
            (0..200).zip([WriteOrder::Partial, WriteOrder::Total].into_iter().cycle())
        {
            let pipeline = random_pipeline(seed, &records, 10);
            let lines = pipeline.split(';').map(|line| line.split(' ').collect::<Vec<_>>());
            let writes: Vec<_> =
                lines.zip(waves_of(&pipeline, order)).filter(|(it, _)| it[0] != "get").collect();
            for (index, (later, wave)) in writes.iter().enumerate() {
                for (earlier, earlier_wave) in &writes[..index] {
                    let deletes =
                        |words: &[&str]| ["del", "hdel", "srem", "zrem"].contains(&words[0]);
                    let must_wait = order == WriteOrder::Total
                        || deletes(later)
                            && later[1].starts_with("lock")
                            && !deletes(earlier)
                            && earlier[0] != "expire"
                        || later[0] == "rpush" && deletes(earlier);
                    let is_ordered = if earlier.contains(&later[1]) {
                        wave >= earlier_wave
                    } else {
                        wave > earlier_wave || !must_wait
                    };
                    assert!(is_ordered, "{later:?} overtakes {earlier:?} in {pipeline}");
                }
            }
        }
    }
}
