//! Reads a stream in pieces.
//!
//! The consumer groups are read first, then the stream's counters, which include its last id, and
//! then the entries up to that id. So no group's last delivered id exceeds the exported last id,
//! and the read ends however fast entries are added. The groups' lists of pending entries are held
//! in memory until the stream's own entries are written to the file.

use std::collections::BTreeMap;

use chickadee_base::resp::Reply;
use chickadee_base::types::WallMillis;
use chickadee_command::rdb::StreamId;
use chickadee_command::rdb::format::TYPE_STREAM_2;
use chickadee_command::rdb::write::{
    ConsumerState, Delivery, GroupState, SizeEncoding, StreamCounters, StreamWriter,
};

use super::Export;
use super::pages::{LargeKey, PageSize};
use super::source::{self, ReadError, array, bulk, count, field};

impl Export {
    pub(super) async fn write_stream(&mut self, key: LargeKey<'_>) -> Result<(), ReadError> {
        let mut groups = Vec::new();
        for group in array(self.source.call(&[b"XINFO", b"GROUPS", key.name]).await?)? {
            let group = array(group)?;
            let name = bulk(field(&group, "name")?)?;
            groups.push(GroupState {
                consumers: self.read_consumers(key.name, &name).await?,
                name,
                last: id_of(field(&group, "last-delivered-id")?)?,
                read: count(&field(&group, "entries-read")?).ok(),
            });
        }
        let summary = array(self.source.call(&[b"XINFO", b"STREAM", key.name]).await?)?;
        let counters = StreamCounters {
            last: id_of(field(&summary, "last-generated-id")?)?,
            added: count(&field(&summary, "entries-added")?)?,
            removed: id_of(field(&summary, "max-deleted-entry-id")?)?,
        };
        self.file.begin_key(key.name, key.expiry, TYPE_STREAM_2);
        let reserved = self.file.reserve_count();
        let writer = self.write_entries(key.name, counters.last).await?;
        let nodes = writer.finish(self.file.buffer(), counters, &groups);
        Ok(self.file.fill_in(&reserved, nodes)?)
    }

    async fn write_entries(
        &mut self,
        key: &[u8],
        last: StreamId,
    ) -> Result<StreamWriter, ReadError> {
        let mut writer = StreamWriter::new(self.sizes);
        let mut is_specific = false;
        let mut size = PageSize::new();
        let mut start = "-".to_owned();
        let end = last.to_string();
        loop {
            let most = size.get().to_string();
            let read =
                [b"XRANGE", key, start.as_bytes(), end.as_bytes(), b"COUNT", most.as_bytes()];
            let Some(page) = size.accept(self.source.page(key, &read).await)? else { continue };
            let mut top = None;
            for entry in array(page)? {
                let [id, fields] = source::tuple(entry)?;
                let id = id_of(id)?;
                let fields = source::bulks(fields)?;
                let fields: Vec<&[u8]> = fields.iter().map(Vec::as_slice).collect();
                is_specific |= fields.iter().copied().any(SizeEncoding::matters_for);
                writer.push(self.file.buffer(), id, &fields);
                top = Some(id);
            }
            self.file.spill()?;
            let Some(top) = top.filter(|top| *top < last) else {
                self.counts.specific_streams += u64::from(is_specific);
                return Ok(writer);
            };
            start = format!("({top}");
        }
    }

    /// Reads the consumers of a group with their pending entries.
    async fn read_consumers(
        &mut self,
        key: &[u8],
        group: &[u8],
    ) -> Result<Vec<ConsumerState>, ReadError> {
        let mut consumers = BTreeMap::new();
        let listed = self.source.call(&[b"XINFO", b"CONSUMERS", key, group]).await?;
        let now = self.node_time().await?;
        for consumer in array(listed)? {
            let consumer = array(consumer)?;
            let seen_at = before(now, &field(&consumer, "idle")?)?;
            consumers.insert(bulk(field(&consumer, "name")?)?, (seen_at, Vec::new()));
        }
        let mut size = PageSize::new();
        let mut start = "-".to_owned();
        loop {
            let asked = size.get();
            let most = asked.to_string();
            let read = [b"XPENDING", key, group, start.as_bytes(), b"+", most.as_bytes()];
            let Some(page) = size.accept(self.source.call(&read).await)? else { continue };
            let now = self.node_time().await?;
            let page = array(page)?;
            let is_last = (page.len() as u64) < asked;
            for pending in page {
                let [id, owner, idle, deliveries] = source::tuple(pending)?;
                let at = before(now, &idle)?;
                let delivery = Delivery { id: id_of(id)?, at, count: count(&deliveries)? };
                start = format!("({}", delivery.id);
                consumers.entry(bulk(owner)?).or_insert_with(|| (at, Vec::new())).1.push(delivery);
            }
            if is_last {
                break;
            }
        }
        let state = |(name, (seen_at, pending))| ConsumerState { name, seen_at, pending };
        Ok(consumers.into_iter().map(state).collect())
    }

    /// Returns the current time of the node from which the export reads. It is needed because
    /// replies give idle times instead of timestamps.
    async fn node_time(&mut self) -> Result<WallMillis, ReadError> {
        let [seconds, micros] = source::tuple(self.source.call(&[b"TIME"]).await?)?;
        let seconds: u64 = source::parsed(&bulk(seconds)?)?;
        let micros: u64 = source::parsed(&bulk(micros)?)?;
        Ok(WallMillis(seconds.saturating_mul(1000).saturating_add(micros / 1000)))
    }
}

/// Returns the time that lies `idle` milliseconds before `now`.
fn before(now: WallMillis, idle: &Reply) -> Result<WallMillis, ReadError> {
    Ok(WallMillis(now.0.saturating_sub(count(idle)?)))
}

fn id_of(reply: Reply) -> Result<StreamId, ReadError> {
    let text = String::from_utf8(bulk(reply)?).map_err(|_| source::unexpected())?;
    let (millis, number) = text.split_once('-').ok_or_else(source::unexpected)?;
    let millis = source::parsed(millis.as_bytes())?;
    Ok(StreamId { millis, number: source::parsed(number.as_bytes())? })
}
