//! Writes a stream again if it has a text whose encoding depends on the server that reads it.

use chickadee_command::rdb::write::{
    ConsumerState, Delivery, GroupState, SizeEncoding, StreamCounters, StreamWriter, put_length,
};
use chickadee_command::rdb::{self, Item, Payload, STRING_MAX};

/// Returns the stream in `payload` with the given encoding, without its type. Returns `None` if the
/// payload suits all servers as it is.
pub(super) fn reencode(
    payload: Payload<'_>,
    sizes: SizeEncoding,
) -> Result<Option<Vec<u8>>, rdb::Error> {
    let mut matters = false;
    payload.read(STRING_MAX, &mut |item| {
        if let Item::Entry { fields, .. } = item {
            matters |= fields.iter().copied().any(SizeEncoding::matters_for);
        }
    })?;
    if !matters {
        return Ok(None);
    }
    let mut body = Vec::new();
    let mut writer = StreamWriter::new(sizes);
    let mut counters = StreamCounters::default();
    let mut groups: Vec<GroupState> = Vec::new();
    payload.read(STRING_MAX, &mut |item| match (item, groups.last_mut()) {
        (Item::Entry { id, fields }, _) => writer.push(&mut body, id, fields),
        (Item::StreamState { last, added, removed }, _) => {
            counters = StreamCounters { last, added, removed };
        }
        (Item::Group { name, last, read }, _) => {
            groups.push(GroupState { name: name.to_vec(), last, read, consumers: Vec::new() });
        }
        (Item::Consumer { name, seen_at }, Some(group)) => {
            let name = name.to_vec();
            group.consumers.push(ConsumerState { name, seen_at, pending: Vec::new() });
        }
        (Item::Pending { id, delivered_at, deliveries }, Some(group)) => {
            if let Some(consumer) = group.consumers.last_mut() {
                consumer.pending.push(Delivery { id, at: delivered_at, count: deliveries });
            }
        }
        _ => {}
    })?;
    let mut out = Vec::new();
    put_length(&mut out, writer.finish(&mut body, counters, &groups));
    out.append(&mut body);
    Ok(Some(out))
}
