//! The commands that a script has run, as reported to its client's connection.
//!
//! The connection needs them for `MONITOR`, `INFO` and client-side caching, and asks for them with
//! an [`Annotation`], a suffix of the command's name. The trace precedes the script's reply: `|`,
//! then the encoded trace. No reply begins with that byte.

use serde::{Deserialize, Serialize};

use crate::command::annotation::Annotation;
use crate::command::{CommandSpec, Runs, table};
use crate::types::Db;

/// The maximum size of the commands in a trace, in bytes.
pub(crate) const TRACED_BYTES_MAX: usize = 64 * 1024;

const MARKER: u8 = b'|';
/// The bytes that each argument counts towards the size limit, in addition to its length.
const ARGUMENT_OVERHEAD: usize = 24;

/// The numbers of keys that reads have found, and not found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lookups {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

/// What one run of a script has done.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScriptTrace {
    /// The id (`Id::wire`) of each command that was called, with the number of its calls.
    calls: Vec<(u16, u64)>,
    pub(crate) lookups: Lookups,
    /// The script's first commands, as many as fit the size limit.
    commands: Vec<TracedCommand>,
    /// Whether some commands were left out because of the size limit.
    is_cut: bool,
    /// The number of bytes that are still available for further commands.
    #[serde(skip)]
    room: usize,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TracedCommand {
    number: u16,
    db: u8,
    args: Vec<Vec<u8>>,
}

impl ScriptTrace {
    /// Returns an empty trace if a request is a script whose annotation asks for one.
    pub(crate) fn requested(row: &CommandSpec, args: &[&[u8]]) -> Option<Self> {
        let Annotation::Trace(room) = Annotation::of(row, args)? else { return None };
        let room = room.min(TRACED_BYTES_MAX);
        (row.runs == Runs::Script).then(|| Self { room, ..Self::default() })
    }

    /// Adds a command of the script.
    pub(crate) fn record(&mut self, row: &CommandSpec, db: Db, args: &[&[u8]]) {
        let number = row.id.wire();
        match self.calls.iter_mut().find(|(known, _)| *known == number) {
            Some((_, calls)) => *calls += 1,
            None => self.calls.push((number, 1)),
        }
        let bytes: usize = args.iter().map(|arg| arg.len() + ARGUMENT_OVERHEAD).sum();
        self.is_cut |= bytes > self.room;
        if !self.is_cut {
            self.room -= bytes;
            let args = args.iter().map(|arg| arg.to_vec()).collect();
            self.commands.push(TracedCommand { number, db: db.get(), args });
        }
    }

    /// Puts the trace before a reply.
    pub(crate) fn prepend_to(&self, reply: &mut Vec<u8>) {
        let encoded = postcard::to_extend(self, vec![MARKER]);
        reply.splice(..0, encoded.expect("plain values can be written to a vector"));
    }

    /// Returns the trace that precedes a reply, if any, and its size in bytes.
    pub(crate) fn decode(reply: &[u8]) -> Option<(Self, usize)> {
        let (trace, rest) = postcard::take_from_bytes(reply.strip_prefix(&[MARKER])?).ok()?;
        Some((trace, reply.len() - rest.len()))
    }

    /// Returns each command that the script has called, with its number of calls.
    pub(crate) fn calls(&self) -> impl Iterator<Item = (&'static CommandSpec, u64)> {
        self.calls.iter().filter_map(|(number, calls)| Some((table::by_number(*number)?, *calls)))
    }

    /// Returns whether [`Self::visit`] sees all commands.
    pub(crate) const fn is_whole(&self) -> bool {
        !self.is_cut
    }

    /// Calls `visit` with each recorded command, its database and its arguments.
    pub(crate) fn visit(&self, mut visit: impl FnMut(&CommandSpec, Db, &[&[u8]])) {
        for TracedCommand { number, db, args } in &self.commands {
            if let Some((row, db)) = table::by_number(*number).zip(Db::new(*db)) {
                visit(row, db, &args.iter().map(Vec::as_slice).collect::<Vec<_>>());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Id;

    /// Nodes of different releases exchange these bytes, so they must never change.
    #[test]
    fn a_trace_counts_all_commands_and_keeps_those_that_fit() {
        let name = Annotation::Trace(60).attach(b"eval");
        let mut trace = ScriptTrace::requested(Id::Eval.row(), &[&name]).unwrap();
        for _ in 0..2 {
            trace.record(Id::Get.row(), Db::default(), &[b"get", b"k"]);
        }
        trace.lookups.misses = 2;
        let mut reply = b"_\r\n".to_vec();
        trace.prepend_to(&mut reply);
        assert_eq!(reply, b"|\x01\x01\x02\0\x02\x01\x01\0\x02\x03get\x01k\x01_\r\n");
        let (decoded, length) = ScriptTrace::decode(&reply).unwrap();
        assert_eq!((decoded, length), (ScriptTrace { room: 0, ..trace }, reply.len() - 3));
        assert_eq!(ScriptTrace::decode(b"_\r\n"), None);
    }
}
