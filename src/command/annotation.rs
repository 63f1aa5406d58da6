//! Extra data that the coordinator attaches to a client's command, for the node that executes it.
//! Annotations are available from cluster level 2.
//!
//! The annotation is appended to the command's name. The name is otherwise unused, because nodes
//! identify a command by its number. An annotation consists of a space, a letter, and a number of
//! 16 hexadecimal digits.

use crate::command::{CommandSpec, restricted_script};
use crate::types::WriterTag;

const DIGITS: usize = 16;

/// A request to the node that executes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Annotation {
    /// The key events of the write must carry this tag, which identifies the writing client.
    Writer(WriterTag),
    /// The script's reply must begin with a [`ScriptTrace`](super::script_trace::ScriptTrace),
    /// which may hold up to this many bytes of the commands that the script ran.
    Trace(usize),
}

impl Annotation {
    /// Returns the name of a command with this annotation.
    pub(crate) fn attach(self, name: &[u8]) -> Vec<u8> {
        let (letter, number) = match self {
            Self::Writer(WriterTag(tag)) => (b'w', tag),
            Self::Trace(bytes) => (b't', bytes as u64),
        };
        let digit = |place: usize| b"0123456789abcdef"[(number >> (4 * place) & 15) as usize];
        name.iter().copied().chain([b' ', letter]).chain((0..DIGITS).rev().map(digit)).collect()
    }

    /// Returns the annotation of a request, if it has one. A script with restricted rights never
    /// has one, because it carries those rights in place of its name.
    pub(crate) fn of(row: &CommandSpec, args: &[&[u8]]) -> Option<Self> {
        let (_, annotation) = split(args.first()?)?;
        restricted_script::rights(row, args).is_none().then_some(annotation)
    }
}

/// Returns the name of a command without its annotation.
pub(crate) fn plain_name(name: &[u8]) -> &[u8] {
    split(name).map_or(name, |(name, _)| name)
}

fn split(name: &[u8]) -> Option<(&[u8], Annotation)> {
    let (name, [b' ', letter, digits @ ..]) = name.split_last_chunk::<{ DIGITS + 2 }>()? else {
        return None;
    };
    let number = u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
    match letter {
        b'w' => Some((name, Annotation::Writer(WriterTag(number)))),
        b't' => Some((name, Annotation::Trace(usize::try_from(number).ok()?))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Id;

    /// Nodes of different releases exchange these bytes, so they must never change.
    #[test]
    fn annotations_travel_as_these_bytes() {
        for (annotation, name) in [
            (Annotation::Writer(WriterTag(0xfedc_ba98_7654_3210)), b"SET wfedcba9876543210"),
            (Annotation::Trace(256), b"SET t0000000000000100"),
        ] {
            assert_eq!(annotation.attach(b"SET"), name);
            assert_eq!(Annotation::of(Id::Set.row(), &[name]), Some(annotation));
            assert_eq!(plain_name(name), b"SET");
        }
        for name in [&b"set"[..], b"georadiusbymember_ro", b"set x0000000000000100"] {
            assert_eq!((Annotation::of(Id::Set.row(), &[name]), plain_name(name)), (None, name));
        }
    }
}
