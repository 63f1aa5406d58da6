//! The commands that accompany a request for missing blocks.
//!
//! The primary *traces* them: it runs them on the one value, without its other keys, and returns
//! every block that they read. A search thus takes one fetch, however many steps it has. The trace
//! is only a guess. If it reads the wrong blocks, the transaction needs more fetches.
//!
//! A command that chooses at random carries its random number in place of its name. A command whose
//! reads depend on another key names a substitute, through `Keyspace::expect_reads`.

use bytes::Bytes;
use chickadee_base::types::Key;
use chickadee_command::table::parse;
use chickadee_command::transaction::{self, Step};
use chickadee_command::{CommandSpec, Id, Property};

/// The limit on the traced commands of one key, in bytes.
const TRACED_MAX: usize = 64 * 1024;

/// The commands that needed a block of one stored value that was not loaded.
#[derive(Default)]
pub(super) struct Trace {
    /// The encoded commands; empty if no block was missing.
    pub(super) commands: Vec<Bytes>,
    bytes: usize,
}

/// Returns the size of a traced argument, roughly.
const fn traced_len(arg: &[u8]) -> usize {
    arg.len() + 8
}

/// Returns whether a trace reads the same blocks as the command.
pub(super) fn is_traceable(args: &[&[u8]]) -> bool {
    args.iter().copied().map(traced_len).sum::<usize>() <= TRACED_MAX
}

/// Copies the arguments of a substitute. Returns `None` if they are too long for a trace.
pub(super) fn substitute_args(
    command: Id,
    key: &[u8],
    rest: &mut dyn Iterator<Item = &[u8]>,
) -> Option<Vec<Vec<u8>>> {
    let mut room = TRACED_MAX;
    let start = [command.spec().name.as_bytes().to_vec(), key.to_vec()];
    let fit = |arg: Vec<u8>| {
        room = room.checked_sub(traced_len(&arg))?;
        Some(arg)
    };
    start.into_iter().chain(rest.map(<[u8]>::to_vec)).map(fit).collect()
}

/// Returns the random number that a traced command carries.
pub(super) fn random_of(step: Step<'_, '_>) -> Option<u64> {
    let name = step.args.first().filter(|_| step.spec.id.has(Property::Random))?;
    (*name).try_into().ok().map(u64::from_le_bytes)
}

impl Trace {
    /// Records a command that has read the value of `stored` under the name `name`, up to
    /// [`TRACED_MAX`]. If it would end early without its other keys, `stored` takes their place.
    pub(super) fn add(
        &mut self,
        (spec, args): (&CommandSpec, &[&[u8]]),
        name: &[u8],
        stored: &Key,
        random: u64,
    ) {
        if self.commands.is_empty() {
            self.commands = transaction::begin();
        }
        self.bytes += args.iter().copied().map(traced_len).sum::<usize>();
        if self.bytes > TRACED_MAX || spec.id.has(Property::Untraced) {
            return;
        }
        let needs_other_keys = spec.id.has(Property::TracedOnOneKey)
            || spec.id.has(Property::MovesItem) && args.get(1) != Some(&name);
        let mut replaced =
            parse::keys(spec, args).filter(|key| needs_other_keys || *key == name).peekable();
        let traced = args.iter().enumerate().map(|(position, arg)| {
            if position == 0 && spec.id.has(Property::Random) {
                return Bytes::copy_from_slice(&random.to_le_bytes());
            }
            let is_replaced = replaced.next_if(|key| std::ptr::eq(*key, *arg)).is_some();
            Bytes::copy_from_slice(if is_replaced { stored.name() } else { arg })
        });
        transaction::put(&mut self.commands, spec, stored.db(), traced);
    }
}
