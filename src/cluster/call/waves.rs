//! Orders the deletions of a batch after its earlier writes, without a round trip for each.
//!
//! Each command belongs to a *wave*. Wave 0 starts at once, and each further one when the preceding
//! wave is answered. A command joins the first wave that satisfies two rules:
//!
//! 1. It is not before an earlier command on one of its slots.
//! 2. It is after the earlier writes that delete less (see [`Deletes`]). If those of a wave are all
//!    on the command's own slot, it may join that wave, because a slot keeps its order.
//!
//! So alternating writes and deletions of different slots need two waves in all.
//!
//! On the client port, a batch with over twelve waves goes to the backlog instead, unless the
//! client uses tracking. A request above 32 KiB is not held: the connection waits with it.

use std::collections::BTreeMap;

use chickadee_base::ring::slot_of;
use chickadee_base::types::Slot;
use chickadee_command::CommandSpec;
use chickadee_command::deletion::Deletes;
use chickadee_command::table::parse::keys;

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
    /// The writes that delete nothing, and those that delete items.
    writes: [Option<LastWrites>; 2],
    /// The last wave of each slot that has a command after wave 0.
    held_slots: BTreeMap<Slot, usize>,
}

impl Waves {
    /// Returns whether a command's position is [`WavePosition::FIRST`], whatever its arguments.
    #[inline]
    pub fn is_first(&self, row: &CommandSpec) -> bool {
        self.held_slots.is_empty() && Deletes::at_most(row) == Deletes::Nothing
    }

    /// Returns the earliest position of a command.
    pub fn position(&self, row: &CommandSpec, args: &[&[u8]], deletes: Deletes) -> WavePosition {
        let mut wave = 0;
        if !self.held_slots.is_empty() {
            let waves = keys(row, args).filter_map(|key| self.held_slots.get(&slot_of(key)));
            wave = waves.copied().max().unwrap_or(0);
        }
        for last in self.writes.iter().take(deletes as usize).flatten() {
            let is_ordered = last.slot.is_some() && last.slot == only_slot(row, args);
            wave = wave.max(last.wave + usize::from(!is_ordered));
        }
        WavePosition { wave, deletes }
    }

    /// Records a command that is held for a later wave.
    pub fn record_held(&mut self, row: &CommandSpec, args: &[&[u8]], wave: usize) {
        self.held_slots.extend(keys(row, args).map(|key| (slot_of(key), wave)));
    }

    /// Records a write that other clients may not see yet.
    #[inline]
    pub fn record_write(&mut self, row: &CommandSpec, args: &[&[u8]], position: WavePosition) {
        let WavePosition { wave, deletes } = position;
        match self.writes.get_mut(deletes as usize) {
            Some(Some(last)) if last.wave >= wave => {
                last.slot.take_if(|slot| last.wave == wave && only_slot(row, args) != Some(*slot));
            }
            Some(last) => *last = Some(LastWrites { wave, slot: only_slot(row, args) }),
            None => {}
        }
    }
}

/// Returns the slot of a command's keys, if they have exactly one.
#[inline(never)]
fn only_slot(row: &CommandSpec, args: &[&[u8]]) -> Option<Slot> {
    let mut slots = keys(row, args).map(slot_of);
    slots.next().filter(|first| slots.all(|slot| slot == *first))
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::WallMillis;
    use chickadee_command::table::parse::resolve;

    use super::*;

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
        ] {
            let mut waves = Waves::default();
            for (line, wave) in pipeline.split(';').zip(expected) {
                let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
                let row = resolve(&args).unwrap();
                let position =
                    waves.position(row, &args, Deletes::of(row, &args, WallMillis(5_000)));
                assert_eq!(position.wave, wave, "{line} in {pipeline}");
                if wave > 0 {
                    waves.record_held(row, &args, wave);
                }
                if row.is_write() {
                    waves.record_write(row, &args, position);
                }
            }
        }
    }
}
