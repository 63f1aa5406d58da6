//! Key lists: the bundles that carry one node's share of a command over many slots.
//!
//! A list is `MARKER | head | entries`. The head is a part with the command's name and context, and
//! no key. Each entry is a part with `slot u16 | term u16`, and then the arguments of that slot as
//! parts. An entry is one operation: it has its own position, receipt and answer, as in any bundle.

use bytes::BufMut;
use chickadee_base::types::Slot;

use super::bundle::{next_part, parts, put};
use super::envelope::{Envelope, put_part};
use super::message::SlotOperation;
use super::operation::OperationContext;
use super::raw::Args;

/// The start of a list. It stands in the place of a part's length, and no part is that long.
const MARKER: [u8; 4] = [0xff; 4];
/// The most bytes that a list of one entry has beyond a bundle of the same operation.
pub const LIST_OVERHEAD_MAX: usize = 12;

/// A decoded head, with the encoded entries.
pub struct KeyList<'a> {
    /// The operation without keys.
    pub head: Envelope<'a>,
    entries: &'a [u8],
}

/// The keys of one slot.
#[derive(Clone, Copy)]
pub struct ListEntry<'a> {
    /// Their slot.
    pub slot: Slot,
    term: u16,
    args: &'a [u8],
}

/// Begins a list for the command of `slot_op`.
pub fn put_head(out: &mut Vec<u8>, slot_op: &SlotOperation<'_>, context: &OperationContext) {
    let args = Args::Borrowed(slot_op.args.get(..1).unwrap_or_default());
    out.extend_from_slice(&MARKER);
    put(out, |out| put_part(out, &SlotOperation { args, ..*slot_op }, context));
}

/// Appends the slot, the term and the arguments of an operation to a list.
#[inline]
pub fn put_entry(out: &mut Vec<u8>, slot_op: &SlotOperation<'_>) {
    put(out, |out| {
        out.put_u32_le(u32::from(slot_op.slot.get()) | u32::from(slot_op.term) << 16);
        for arg in slot_op.args.iter().skip(1) {
            out.put_u32_le(u32::try_from(arg.len()).unwrap_or(u32::MAX));
            out.extend_from_slice(arg);
        }
    });
}

/// Iterates over the operations of any bundle. One that is malformed or unknown is `None`.
pub fn operations(bundle: &[u8]) -> impl Iterator<Item = Option<Envelope<'_>>> {
    let list = KeyList::of(bundle);
    parts(list.as_ref().map_or(bundle, |list| list.entries)).map(move |part| {
        let Some(list) = &list else { return Envelope::of_part(part) };
        let mut operation = list.head.clone();
        ListEntry::of(part)?.fill(&mut operation.slot_op)?;
        Some(operation)
    })
}

impl<'a> KeyList<'a> {
    /// Decodes the head of a bundle; `None` if it is no list, or a malformed one.
    #[inline]
    pub fn of(bundle: &'a [u8]) -> Option<Self> {
        Self::after_marker(bundle.strip_prefix(&MARKER)?)
    }

    fn after_marker(mut entries: &'a [u8]) -> Option<Self> {
        let head = Envelope::of_part(next_part(&mut entries)?)?;
        (head.slot_op.args.len() == 1).then_some(Self { head, entries })
    }

    /// Iterates over the entries. One that is malformed is `None`.
    #[inline]
    pub fn entries(&self) -> impl Iterator<Item = Option<ListEntry<'a>>> + use<'a> {
        parts(self.entries).map(ListEntry::of)
    }
}

impl<'a> ListEntry<'a> {
    #[inline]
    fn of(part: &'a [u8]) -> Option<Self> {
        let (&[slot_low, slot_high, term @ ..], args) = part.split_first_chunk::<4>()?;
        let slot = Slot::new(u16::from_le_bytes([slot_low, slot_high]))?;
        Some(Self { slot, term: u16::from_le_bytes(term), args })
    }

    /// Returns the first key.
    #[inline]
    pub fn first_key(&self) -> Option<&'a [u8]> {
        parts(self.args).next()
    }

    /// Turns the head, or the operation of another entry, into this entry's operation. Returns
    /// `None` if the arguments are malformed.
    #[inline]
    pub fn fill(mut self, slot_op: &mut SlotOperation<'a>) -> Option<()> {
        let Args::Own(args) = &mut slot_op.args else { return None };
        (slot_op.slot, slot_op.term) = (self.slot, self.term);
        args.truncate(1);
        while !self.args.is_empty() {
            args.push(next_part(&mut self.args)?);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::Db;
    use chickadee_command::Id;

    use super::*;

    const FIRST: [&[u8]; 3] = [b"mset", b"a", b"1"];
    const SECOND: [&[u8]; 5] = [b"mset", b"{b}", b"", b"b", b"22"];

    fn operation<'a>(slot: u16, term: u16, args: &'a [&'a [u8]]) -> SlotOperation<'a> {
        SlotOperation {
            command: Id::MSet.wire(),
            db: Db::default(),
            resp3: true,
            failover: false,
            term,
            slot: Slot::new(slot).unwrap(),
            reply_limit: 9,
            args: Args::Borrowed(args),
        }
    }

    /// Returns the same operations as a list, and as separate parts.
    fn bundles(slot_ops: &[SlotOperation<'_>]) -> (Vec<u8>, Vec<u8>) {
        let context = OperationContext { wants_intent_age: true, ..OperationContext::plain(true) };
        let (mut list, mut separate) = (Vec::new(), Vec::new());
        put_head(&mut list, slot_ops.first().unwrap(), &context);
        for slot_op in slot_ops {
            put_entry(&mut list, slot_op);
            put(&mut separate, |out| put_part(out, slot_op, &context));
        }
        (list, separate)
    }

    #[test]
    fn a_list_has_the_operations_of_separate_parts() {
        let (list, separate) = bundles(&[operation(7, 3, &FIRST), operation(300, 515, &SECOND)]);
        let listed: Vec<_> = operations(&list).map(Option::unwrap).collect();
        assert_eq!(listed, operations(&separate).map(Option::unwrap).collect::<Vec<_>>());
        assert_eq!(listed.len(), 2);
        assert!(list.ends_with(
            b"\x1a\0\0\0\x2c\x01\x03\x02\x03\0\0\0{b}\0\0\0\0\x01\0\0\0b\x02\0\0\x0022"
        ));
        let (list, separate) = bundles(&[operation(7, 3, &FIRST)]);
        assert_eq!(list.len().checked_sub(separate.len()), Some(LIST_OVERHEAD_MAX));
    }

    #[test]
    fn a_truncated_list_has_no_partial_operation() {
        let (list, _) = bundles(&[operation(7, 3, &FIRST), operation(300, 515, &SECOND)]);
        for end in 0..list.len() {
            let found: Vec<_> = operations(list.get(..end).unwrap()).flatten().collect();
            assert!(found.iter().all(|it| *it.slot_op.args == FIRST), "{end}: {found:?}");
        }
    }
}
