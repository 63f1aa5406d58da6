//! Splits a multi-key command into parts. Each has a bounded number of keys, all of one slot.

use bytes::Bytes;
use chickadee_base::ring::slot_of;
use chickadee_base::types::Slot;
use chickadee_command::CommandSpec;
use chickadee_command::table::parse::keys;

use crate::limits::FAN_OUT_STEP;
use crate::routing::call::args_len;

/// The keys of a command that are in one slot.
#[derive(Clone, Copy)]
pub(crate) struct CommandPart {
    pub(crate) slot: Slot,
    /// Its range in the splitter's list of keys.
    start: usize,
    end: usize,
}

/// Yields the parts of a command in slot order. More than [`FAN_OUT_STEP`] keys of one slot make
/// several parts.
#[derive(Clone)]
pub(crate) struct CommandSplitter {
    spec: &'static CommandSpec,
    /// The slot of each key, in ascending order.
    slots: Vec<Slot>,
    /// The position of each of those keys in the command.
    positions: Vec<usize>,
    /// The number of keys in the parts yielded so far.
    consumed: usize,
}

/// Arguments that outlive their request.
pub(crate) struct OwnedArgs {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl CommandSplitter {
    pub(crate) fn of(spec: &'static CommandSpec, args: &[&[u8]]) -> Self {
        let mut all = Vec::with_capacity(args.len() / usize::from(spec.keys.step).max(1));
        // One number sorts faster than a pair.
        keys(spec, args)
            .for_each(|name| all.push((u64::from(slot_of(name).get()) << 48) | all.len() as u64));
        all.sort_unstable();
        let slots = all.iter().map(|key| Slot::from_hash((key >> 48) as u16)).collect();
        let positions = all.into_iter().map(|key| (key & 0xffff_ffff) as usize).collect();
        Self { spec, slots, positions, consumed: 0 }
    }

    /// Returns the number of keys in all parts.
    pub(crate) const fn total(&self) -> usize {
        self.slots.len()
    }

    /// Returns the slot of a command that makes only one part.
    pub(crate) fn only_slot(&self) -> Option<Slot> {
        let slot = *self.slots.first()?;
        (*self.slots.last()? == slot && self.total() <= FAN_OUT_STEP).then_some(slot)
    }

    /// Returns the number of keys in the parts yielded so far.
    pub(crate) const fn consumed(&self) -> usize {
        self.consumed
    }

    /// Returns the slot of each remaining part.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        let of_slots = self.slots[self.consumed..].chunk_by(Slot::eq);
        of_slots.flat_map(|keys| keys.iter().step_by(FAN_OUT_STEP)).copied()
    }

    /// Returns the next part.
    #[inline]
    pub(crate) fn next_part(&mut self) -> Option<CommandPart> {
        let start = self.consumed;
        let slot = *self.slots.get(start)?;
        self.consumed += 1;
        while self.slots.get(self.consumed) == Some(&slot) && self.consumed - start < FAN_OUT_STEP {
            self.consumed += 1;
        }
        Some(CommandPart { slot, start, end: self.consumed })
    }

    /// Returns the positions of a part's values in the reply.
    #[inline]
    pub(crate) fn positions(&self, part: &CommandPart) -> &[usize] {
        &self.positions[part.start..part.end]
    }

    /// Returns a part's first key, given the arguments of the command.
    #[inline]
    pub(crate) fn first_key<'a>(&self, part: &CommandPart, args: &[&'a [u8]]) -> &'a [u8] {
        args[self.index_of(self.positions[part.start])]
    }

    /// Replaces the contents of `own` with the command's name and a part's share of `args`.
    #[inline]
    pub(crate) fn select<'a>(
        &self,
        part: &CommandPart,
        args: &[&'a [u8]],
        own: &mut Vec<&'a [u8]>,
    ) {
        own.clear();
        own.push(args[0]);
        for position in self.positions(part) {
            for index in self.index_of(*position)..self.index_of(position + 1) {
                own.push(args.get(index).copied().unwrap_or_default());
            }
        }
    }

    /// Returns the size of the arguments that were yielded since [`Self::consumed`] was `from`.
    pub(crate) fn bytes_since(&self, from: usize, args: &[&[u8]]) -> usize {
        let of_key = |at: &usize| args.get(self.index_of(*at)..self.index_of(at + 1));
        self.positions[from..self.consumed].iter().filter_map(of_key).map(args_len).sum()
    }

    #[inline]
    fn index_of(&self, position: usize) -> usize {
        usize::from(self.spec.keys.first) + position * usize::from(self.spec.keys.step)
    }
}

impl OwnedArgs {
    pub(crate) fn of(args: &[&[u8]]) -> Self {
        let bytes = args.concat();
        let mut end = 0;
        let ends = args.iter().map(|arg| {
            end += arg.len();
            end
        });
        Self { ends: ends.collect(), bytes }
    }

    /// Returns all arguments.
    pub(crate) fn into_args(self) -> Vec<Bytes> {
        let bytes = Bytes::from(self.bytes);
        let mut start = 0;
        self.ends.iter().map(|end| bytes.slice(std::mem::replace(&mut start, *end)..*end)).collect()
    }

    /// Borrows all arguments.
    pub(crate) fn borrowed(&self) -> Vec<&[u8]> {
        let mut start = 0;
        self.ends.iter().map(|end| &self.bytes[std::mem::replace(&mut start, *end)..*end]).collect()
    }
}

#[cfg(test)]
mod tests {
    use chickadee_command::table::lookup;

    use super::*;

    struct SelectedPart<'a> {
        positions: Vec<usize>,
        args: Vec<&'a [u8]>,
    }

    #[test]
    fn a_command_is_split_by_slot_and_by_many_keys() {
        let names: Vec<String> = (0..=FAN_OUT_STEP).map(|n| format!("{{a}}{n}")).collect();
        let mut args: Vec<&[u8]> = vec![b"mset", b"b", b"1"];
        args.extend(names.iter().flat_map(|name| [name.as_bytes(), b"2"]));
        let copied = OwnedArgs::of(&args);
        let mut parts = CommandSplitter::of(lookup(b"mset").unwrap(), &args);
        assert_eq!(parts.only_slot(), None);
        let slots: Vec<Slot> = parts.slots().collect();
        let mut all = Vec::new();
        while let Some(part) = parts.next_part() {
            assert_eq!(part.slot, slots[all.len()]);
            let mut args = Vec::new();
            parts.select(&part, &copied.borrowed(), &mut args);
            all.push(SelectedPart { positions: parts.positions(&part).to_vec(), args });
        }
        assert_eq!((all.len(), parts.consumed()), (slots.len(), FAN_OUT_STEP + 2));
        all.sort_by_key(|part| part.positions[0]);
        assert_eq!(
            (&*all[0].positions, &*all[0].args),
            (&[0][..], &[&b"mset"[..], b"b", b"1"][..])
        );
        assert_eq!(
            (all[1].positions.len(), all[1].args.len()),
            (FAN_OUT_STEP, 2 * FAN_OUT_STEP + 1)
        );
        assert_eq!(all[1].args[..3], [&b"mset"[..], b"{a}0", b"2"]);
        assert_eq!(all[2].positions[..], [FAN_OUT_STEP + 1]);
    }
}
