//! Reads the replies that describe a server: `INFO`, `CONFIG GET`, `HELLO` and `CLUSTER SLOTS`.

use chickadee_base::resp::Reply;
use chickadee_base::types::Slot;

use crate::cli::output::printable;

/// Returns a number from the reply to `INFO`.
pub(super) fn info_field(reply: &Reply, name: &str) -> Option<u64> {
    info_text(reply, name)?.parse().ok()
}

/// Returns a text from the reply to `INFO`.
pub(super) fn info_text(reply: &Reply, name: &str) -> Option<String> {
    let Reply::Bulk(text) = reply else { return None };
    let text = String::from_utf8_lossy(text);
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::to_owned)
}

/// Returns one part of a value of `INFO` that has the form `a=1,b=2`.
pub(super) fn info_part<'a>(value: &'a str, name: &str) -> Option<&'a str> {
    value.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

/// Returns how often a command has run, from the reply to `INFO commandstats`.
pub(super) fn calls_of(reply: &Reply, command: &str) -> u64 {
    let stats = info_text(reply, &format!("cmdstat_{command}")).unwrap_or_default();
    let count = |name| info_part(&stats, name).and_then(|it| it.parse::<u64>().ok()).unwrap_or(0);
    count("calls").saturating_sub(count("failed_calls"))
}

/// Returns a text from a reply that lists alternating names and values.
pub(super) fn map_entry<'a>(reply: &'a Reply, name: &[u8]) -> Option<&'a str> {
    let Reply::Array(items) = reply else { return None };
    items.chunks(2).find_map(|pair| match pair {
        [Reply::Bulk(key), Reply::Bulk(value)] if key == name => str::from_utf8(value).ok(),
        _ => None,
    })
}

/// A range of consecutive slots, and the address of the master that serves them.
pub(super) struct SlotRange {
    first: Slot,
    last: Slot,
    /// The master's host; empty if it is the host that was queried.
    pub(super) host: String,
    pub(super) port: u16,
    /// The master's id; empty if the server gives none.
    pub(super) id: String,
}

impl SlotRange {
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.first.onward().take_while(|slot| *slot <= self.last)
    }
}

/// Reads the reply to `CLUSTER SLOTS`. Returns `None` for any other reply.
pub(super) fn slot_ranges(reply: &Reply) -> Option<Vec<SlotRange>> {
    let Reply::Array(ranges) = reply else { return None };
    ranges.iter().map(slot_range).collect()
}

fn slot_range(reply: &Reply) -> Option<SlotRange> {
    let number = |reply: &Reply| match reply {
        Reply::Integer(number) => u16::try_from(*number).ok(),
        _ => None,
    };
    let Reply::Array(parts) = reply else { return None };
    let [first, last, Reply::Array(master), ..] = parts.as_slice() else { return None };
    let [host, port, ..] = master.as_slice() else { return None };
    Some(SlotRange {
        first: Slot::new(number(first)?)?,
        last: Slot::new(number(last)?)?,
        host: if let Reply::Bulk(host) = host { printable(host) } else { String::new() },
        port: number(port)?,
        id: if let Some(Reply::Bulk(id)) = master.get(2) { printable(id) } else { String::new() },
    })
}
