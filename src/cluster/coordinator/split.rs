//! The parts of a command on keys of several slots. Each has keys of one slot, and not too many.

use bytes::Bytes;

use crate::command::Row;
use crate::command::table::parse::keys;
use crate::limits::FAN_OUT_STEP;
use crate::ring::slot_of;
use crate::types::Slot;

/// A part of a command.
pub(in crate::cluster) struct Part<'a> {
    pub(in crate::cluster) slot: Slot,
    /// The command's name and the part's arguments.
    pub(in crate::cluster) args: Vec<&'a [u8]>,
    /// Where the part's values belong in the reply.
    pub(in crate::cluster) places: Vec<usize>,
}

/// Gives the parts of a command one after the other, by slot. More than [`FAN_OUT_STEP`] keys of
/// one slot are several parts.
#[derive(Clone)]
pub(in crate::cluster) struct Parts {
    row: &'static Row,
    /// The slot of each key, and its place among the keys.
    keys: Vec<(Slot, usize)>,
    /// How many of them are in parts that were given.
    given: usize,
}

/// Arguments that outlive their request.
pub(in crate::cluster) struct Copied {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Parts {
    pub(in crate::cluster) fn of(row: &'static Row, args: &[&[u8]]) -> Self {
        let mut keys: Vec<_> = keys(row, args).map(slot_of).zip(0..).collect();
        keys.sort_unstable();
        Self { row, keys, given: 0 }
    }

    /// How many keys the given parts have.
    pub(in crate::cluster) const fn given(&self) -> usize {
        self.given
    }

    /// The slot of each part that was not given yet.
    pub(in crate::cluster) fn slots(&self) -> impl Iterator<Item = Slot> {
        let rest = self.keys.get(self.given..).unwrap_or_default();
        let of_slots = rest.chunk_by(|(slot, _), (other, _)| slot == other);
        of_slots.flat_map(|keys| keys.chunks(FAN_OUT_STEP)).filter_map(|part| Some(part.first()?.0))
    }

    /// The next part; `arg` gives an argument of the command.
    pub(in crate::cluster) fn next<'a>(
        &mut self,
        arg: impl Fn(usize) -> &'a [u8],
    ) -> Option<Part<'a>> {
        let rest = self.keys.get(self.given..)?;
        let slot = rest.first()?.0;
        let keys = rest.iter().take(FAN_OUT_STEP).take_while(|(other, _)| *other == slot);
        let places: Vec<usize> = keys.map(|(_, place)| *place).collect();
        self.given += places.len();
        let (first, step) = (usize::from(self.row.keys.first), usize::from(self.row.keys.step));
        let mut args = Vec::with_capacity(1 + places.len() * step);
        args.push(arg(0));
        for place in &places {
            let at = first + place * step;
            args.extend((at..at + step).map(&arg));
        }
        Some(Part { slot, args, places })
    }
}

impl Copied {
    pub(in crate::cluster) fn of(args: &[&[u8]]) -> Self {
        let bytes = args.concat();
        let mut end = 0;
        let ends = args.iter().map(|arg| {
            end += arg.len();
            end
        });
        Self { ends: ends.collect(), bytes }
    }

    /// Returns all arguments.
    pub(in crate::cluster) fn into_args(self) -> Vec<Bytes> {
        let (bytes, mut start) = (Bytes::from(self.bytes), 0);
        self.ends.iter().map(|end| bytes.slice(std::mem::replace(&mut start, *end)..*end)).collect()
    }

    /// An argument; empty if there is none at this place.
    pub(in crate::cluster) fn get(&self, at: usize) -> &[u8] {
        let start =
            at.checked_sub(1).and_then(|before| self.ends.get(before)).copied().unwrap_or(0);
        let end = self.ends.get(at).copied().unwrap_or(start);
        self.bytes.get(start..end).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table::lookup;

    #[test]
    fn a_command_is_split_by_slot_and_by_many_keys() {
        let names: Vec<String> = (0..=FAN_OUT_STEP).map(|n| format!("{{a}}{n}")).collect();
        let mut args: Vec<&[u8]> = vec![b"mset", b"b", b"1"];
        args.extend(names.iter().flat_map(|name| [name.as_bytes(), b"2"]));
        let copied = Copied::of(&args);
        let mut parts = Parts::of(lookup(b"mset").unwrap(), &args);
        let slots: Vec<Slot> = parts.slots().collect();
        let mut all = Vec::new();
        while let Some(part) = parts.next(|at| copied.get(at)) {
            assert_eq!(part.slot, slots[all.len()]);
            all.push(part);
        }
        assert_eq!((all.len(), parts.given()), (slots.len(), FAN_OUT_STEP + 2));
        all.sort_by_key(|part| part.places[0]);
        assert_eq!((&*all[0].places, &*all[0].args), (&[0][..], &[&b"mset"[..], b"b", b"1"][..]));
        assert_eq!((all[1].places.len(), all[1].args.len()), (FAN_OUT_STEP, 2 * FAN_OUT_STEP + 1));
        assert_eq!(all[1].args[..3], [&b"mset"[..], b"{a}0", b"2"]);
        assert_eq!(all[2].places, [FAN_OUT_STEP + 1]);
    }
}
