//! A *batch*: consecutive commands of one connection that take effect in their order.
//!
//! Each command is one *operation* for each of its slots. The operations are kept as the parts of a
//! bundle, in which form they travel and run. `coordinator::batch` runs a batch wave by wave.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::Proto;
use chickadee_base::types::{Slot, SlotSet};
use chickadee_command::{CommandSpec, Merge, OwnedCommand};
use chickadee_peer::wire::bundle::{parts, put};
use chickadee_peer::wire::envelope::{Envelope, put_part};
use chickadee_peer::wire::operation::OperationContext;
use chickadee_system::runtime::buffer_pool::PooledBuffer;

use super::bundle::INITIAL_CAPACITY;
use super::connection::ConnectionState;
use super::merge::ReplyMerger;
use super::program::Program;
use super::split::{CommandPart, CommandSplitter};
use super::{CommandCall, operation_of, proto_of};
use crate::limits::{FAN_OUT_STEP, WAVE_BYTES_MAX};

/// The operations for which a new batch has space.
const INITIAL_OPERATIONS: usize = 16;
/// The bytes that count as one operation towards the limit of a connection.
const OPERATION_BYTES: usize = 256;

/// Returns whether a command with this many arguments and bytes may be part of a batch. A larger
/// one is in flight alone.
#[inline]
pub const fn fits_batch(args: usize, bytes: usize) -> bool {
    args <= FAN_OUT_STEP && bytes <= WAVE_BYTES_MAX
}

/// The reason why a wave has ended before a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// A key is reserved or locked.
    Taken,
    /// A blocked client has its turn at a key.
    Turn,
    /// A key has changed during a round of reads.
    Young,
    /// A primary lacks the memory for a reply.
    Memory,
    /// A primary is unknown or silent, or refuses writes.
    Unavailable,
}

/// The commands, and the replies so far.
pub(crate) struct Batch {
    pub(crate) connection: Arc<ConnectionState>,
    parts: PooledBuffer,
    pub(crate) operations: Vec<BatchedOperation>,
    pub(crate) commands: Vec<BatchedCommand>,
    /// The first command that has not run.
    pub(crate) next: usize,
    /// The reason why the last wave has ended there, and the number of such waves in a row.
    pub(crate) cut: Option<(Cut, u32)>,
    /// The number of this node's stalls before the batch.
    pub(crate) stalls: u64,
    /// The slots in which a command has timed out.
    pub(crate) timed_out: Option<Box<SlotSet>>,
}

/// A command, or its share in one slot.
pub(crate) struct BatchedOperation {
    /// Its range in the parts, with the length prefix.
    part: Range<usize>,
    pub(crate) slot: Slot,
    /// The index of its command.
    pub(crate) command: usize,
    pub(crate) reply: Option<Bytes>,
}

pub(crate) struct BatchedCommand {
    pub(crate) spec: &'static CommandSpec,
    pub(crate) operations: Range<usize>,
    split: Option<Box<SplitCommand>>,
}

/// The state from which the replies of several slots are merged.
struct SplitCommand {
    merge: Merge,
    splitter: CommandSplitter,
    parts: Vec<CommandPart>,
}

impl Batch {
    pub(crate) fn new(connection: &Arc<ConnectionState>, stalls: u64) -> Self {
        Self {
            connection: Arc::clone(connection),
            parts: PooledBuffer::with_capacity(INITIAL_CAPACITY),
            operations: Vec::with_capacity(INITIAL_OPERATIONS),
            commands: Vec::with_capacity(INITIAL_OPERATIONS),
            next: 0,
            cut: None,
            stalls,
            timed_out: None,
        }
    }

    /// Appends a command on one slot.
    #[inline]
    pub(crate) fn push(&mut self, call: &CommandCall<'_>, context: &OperationContext, slot: Slot) {
        self.push_operation(call, context, slot);
        self.end_command(call.spec, 1, None);
    }

    /// Appends a command over several slots.
    pub(crate) fn push_split(
        &mut self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        merge: Merge,
        mut splitter: CommandSplitter,
    ) {
        let mut parts = Vec::with_capacity(splitter.total());
        let mut args = Vec::new();
        self.operations.reserve(splitter.total());
        while let Some(part) = splitter.next_part() {
            splitter.select(&part, call.args, &mut args);
            self.push_operation(&CommandCall { args: &args, ..*call }, context, part.slot);
            parts.push(part);
        }
        let count = parts.len();
        self.end_command(call.spec, count, Some(Box::new(SplitCommand { merge, splitter, parts })));
    }

    /// Appends an operation of the next command.
    #[inline]
    pub(crate) fn push_operation(
        &mut self,
        call: &CommandCall<'_>,
        context: &OperationContext,
        slot: Slot,
    ) {
        let start = self.parts.len();
        put(&mut self.parts, |out| put_part(out, &operation_of(call, slot), context));
        let part = start..self.parts.len();
        let command = self.commands.len();
        self.operations.push(BatchedOperation { part, slot, command, reply: None });
    }

    /// Makes the last `count` operations one command, whose caller combines their replies.
    pub(crate) fn end_parts(&mut self, spec: &'static CommandSpec, count: usize) {
        self.end_command(spec, count, None);
    }

    #[inline]
    fn end_command(
        &mut self,
        spec: &'static CommandSpec,
        count: usize,
        split: Option<Box<SplitCommand>>,
    ) {
        let operations = self.operations.len() - count..self.operations.len();
        self.commands.push(BatchedCommand { spec, operations, split });
    }

    /// Returns its size, as a number of small operations.
    #[inline]
    pub(crate) fn weight(&self) -> usize {
        self.operations.len() + self.parts.len() / OPERATION_BYTES
    }

    pub(crate) const fn is_finished(&self) -> bool {
        self.next == self.commands.len()
    }

    /// Returns the operations of these commands.
    #[inline]
    pub(crate) fn operations_of(&self, commands: Range<usize>) -> Range<usize> {
        let start = |at| {
            self.commands
                .get(at)
                .map_or(self.operations.len(), |it: &BatchedCommand| it.operations.start)
        };
        start(commands.start)..start(commands.end)
    }

    /// Returns an operation as a part of a bundle.
    #[inline]
    pub(crate) fn part(&self, operation: usize) -> &[u8] {
        &self.parts[self.operations[operation].part.clone()]
    }

    #[inline]
    pub(crate) fn envelope(&self, operation: usize) -> Envelope<'_> {
        let envelope = parts(self.part(operation)).next().and_then(Envelope::of_part);
        envelope.expect("BUG: an operation of a batch cannot be decoded")
    }

    #[inline]
    pub(crate) fn is_write(&self, operation: usize) -> bool {
        self.commands[self.operations[operation].command].spec.is_write()
    }

    /// Returns the protocol of a command's reply.
    pub(crate) fn proto(&self, command: usize) -> Proto {
        proto_of(&self.envelope(self.commands[command].operations.start).slot_op)
    }

    /// Records that the commands before `end` have run, and why that one has not.
    pub(crate) fn advance(&mut self, end: usize, cut: Option<Cut>) {
        let earlier = self.cut.filter(|_| end == self.next).map_or(0, |(_, count)| count);
        self.cut = cut.map(|cut| (cut, earlier + 1));
        self.next = end;
    }

    /// Ends the next command with its whole reply.
    pub(crate) fn finish_next(&mut self, reply: Bytes) {
        let command = &mut self.commands[self.next];
        command.split = None;
        self.operations[command.operations.start].reply = Some(reply);
        self.advance(self.next + 1, None);
    }

    /// Takes the reply of a command that has run.
    #[inline]
    pub(crate) fn take_reply(&mut self, command: usize) -> Bytes {
        let BatchedCommand { operations, split, .. } = &mut self.commands[command];
        let first = operations.start;
        match split.take() {
            Some(split) => self.merge(first, &split),
            None => self.take_part_reply(first),
        }
    }

    /// Takes the reply of an operation that has run.
    #[inline]
    pub(crate) fn take_part_reply(&mut self, operation: usize) -> Bytes {
        self.operations[operation].reply.take().expect("BUG: an operation of a wave has no reply")
    }

    #[inline(never)]
    fn merge(&mut self, first: usize, split: &SplitCommand) -> Bytes {
        let Envelope { slot_op, context, .. } = self.envelope(first);
        let limit = usize::try_from(slot_op.reply_limit).unwrap_or(usize::MAX);
        let mut merged =
            ReplyMerger::new(split.merge, split.splitter.total(), proto_of(&slot_op), limit);
        drop(slot_op);
        if !context.wants_lookup {
            merged.omit_lookups();
        }
        if self.is_write(first) {
            merged.expect_writes();
        }
        for (operation, part) in (first..).zip(&split.parts) {
            merged.add(split.splitter.positions(part), self.take_part_reply(operation));
        }
        let mut out = Vec::new();
        merged.encode(&mut out);
        out.into()
    }

    /// Puts the next command together again, if it was split by [`Self::push_split`].
    pub(crate) fn next_program(&self) -> Option<Program> {
        let BatchedCommand { spec, operations, split } = &self.commands[self.next];
        let SplitCommand { splitter, parts, .. } = split.as_deref()?;
        let step = usize::from(spec.keys.step);
        let mut args = vec![Bytes::new(); 1 + splitter.total() * step];
        for (operation, part) in operations.clone().zip(parts) {
            let own = self.envelope(operation).slot_op.args;
            for (position, own) in splitter.positions(part).iter().zip(own[1..].chunks(step)) {
                let places = args[1 + position * step..].iter_mut().zip(own);
                places.for_each(|(place, arg)| *place = Bytes::copy_from_slice(arg));
            }
        }
        let Envelope { slot_op, context, .. } = self.envelope(operations.start);
        args[0] = Bytes::copy_from_slice(slot_op.args[0]);
        Some(Program {
            command: OwnedCommand { spec, db: slot_op.db, args },
            context,
            proto: proto_of(&slot_op),
            reply_limit: usize::try_from(slot_op.reply_limit).unwrap_or(usize::MAX),
        })
    }
}
