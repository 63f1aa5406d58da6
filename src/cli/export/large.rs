//! Reads a value in pieces, because its `DUMP` would block a node or exceed the limit of a reply.
//!
//! If a string changes while it is read, the read fails with `Changed`, and the caller reads it
//! again, a limited number of times. A collection may change while it is read. The result then
//! contains, exactly once, every item that existed during the whole read, unless a list shifts
//! unnoticed: its elements repeat, or are too large for pages to overlap. The read of a collection
//! can fail with `Changed` too, for example if a set has become empty, or if a list has shifted so
//! far that the position to continue at is lost.
//!
//! A string or list that changes too fast for four attempts is read whole.

use chickadee_base::limits::REPLY_LIMIT_MIN;
use chickadee_base::resp::Reply;
use chickadee_base::types::WallMillis;
use chickadee_command::rdb::format::{TYPE_LIST, TYPE_SET, TYPE_SORTED, TYPE_STRING};
use chickadee_command::rdb::write::{Dialect, put_length, put_scored, put_string};

use super::Export;
use super::pages::{ItemScan, LargeKey, PAGE_BYTES, PageSize};
use super::source::{self, ReadError};

/// The maximum length of an *anchor*: the last elements of a list that were written to the file.
/// The next read searches for them to find where to continue.
const ANCHOR_LEN: usize = 8;
/// The farthest that a list may shift between two pages, in elements. A *page* is the part of a
/// collection that one reply contains.
const SHIFT_MAX: u64 = 64 * 1024;

impl Export {
    /// Writes a key to the export file in pieces. If this fails with `Changed`, the caller discards
    /// what was written for the key.
    pub(super) async fn write_large(&mut self, name: &[u8]) -> Result<(), ReadError> {
        let [kind, expiry] =
            self.source.atomically([&[b"TYPE", name], &[b"PEXPIRETIME", name]]).await?;
        let key = LargeKey { name, expiry: source::expiry(&expiry)? };
        let Reply::Simple(kind) = kind else { return Err(source::unexpected()) };
        match String::from_utf8_lossy(&kind).as_ref() {
            "string" => self.write_string(name).await?,
            "list" => self.write_list(key).await?,
            "set" => self.write_members(key, TYPE_SET).await?,
            "zset" => self.write_members(key, TYPE_SORTED).await?,
            "hash" => self.write_hash(key).await?,
            "stream" => self.write_stream(key).await?,
            "none" => return Ok(()),
            _ => return Err(source::unexpected()),
        }
        self.counts.keys += 1;
        self.counts.large_values += 1;
        Ok(())
    }

    async fn write_string(&mut self, name: &[u8]) -> Result<(), ReadError> {
        self.source.call(&[b"WATCH", name]).await?;
        match self.write_watched_string(name).await {
            Err(ReadError::Changed | ReadError::Unavailable(_)) => {
                self.source.call(&[b"UNWATCH"]).await?;
                Err(ReadError::Changed)
            }
            written => written,
        }
    }

    async fn write_watched_string(&mut self, name: &[u8]) -> Result<(), ReadError> {
        let length = source::count(&self.source.call(&[b"STRLEN", name]).await?)?;
        let expiry = source::expiry(&self.source.call(&[b"PEXPIRETIME", name]).await?)?;
        self.file.begin_key(name, expiry, TYPE_STRING);
        put_length(self.file.buffer(), length);
        let mut step = PAGE_BYTES;
        let mut start = 0;
        while start < length {
            let [first, last] = [start, start + step - 1].map(|index| index.to_string());
            let read = [b"GETRANGE", name, first.as_bytes(), last.as_bytes()];
            match self.source.call(&read).await {
                Err(ReadError::TooLong) if step > 1 => step /= 2,
                piece => {
                    self.file.append(&source::bulk(piece?)?)?;
                    start += step;
                }
            }
        }
        let [exists] = self.source.try_atomically([&[b"EXISTS", name]]).await?;
        if exists == Reply::Integer(1) { Ok(()) } else { Err(ReadError::Changed) }
    }

    /// Writes a set or a sorted set.
    async fn write_members(&mut self, key: LargeKey<'_>, type_byte: u8) -> Result<(), ReadError> {
        let (command, width) = if type_byte == TYPE_SET { (b"SSCAN", 1) } else { (b"ZSCAN", 2) };
        self.file.begin_key(key.name, key.expiry, type_byte);
        let reserved = self.file.reserve_count();
        let mut scan = ItemScan::new(command, key.name, width);
        let mut count = 0;
        while let Some(strings) = scan.next(&mut self.source).await? {
            for item in strings.chunks(width) {
                match item {
                    [member] => put_string(self.file.buffer(), member),
                    [member, score] => {
                        put_scored(self.file.buffer(), member, source::parsed(score)?);
                    }
                    _ => return Err(source::unexpected()),
                }
                count += 1;
            }
            self.file.spill()?;
        }
        if count == 0 {
            Err(ReadError::Changed)
        } else {
            Ok(self.file.fill_in(&reserved, count)?)
        }
    }

    /// Writes a hash. Its RDB type depends on whether any field has an expiry, so the hash is
    /// written again from the start when the first such field is found.
    async fn write_hash(&mut self, key: LargeKey<'_>) -> Result<(), ReadError> {
        let start = self.file.position();
        if !self.write_hash_as(key, None).await? {
            self.file.rewind(start)?;
            self.write_hash_as(key, Some(self.dialect)).await?;
            self.counts.expiring_hashes += 1;
        }
        Ok(())
    }

    /// Writes a hash. `expiring` is the dialect, that is the variant of the RDB format, in which to
    /// write the expiries of fields. If it is `None`, returns `false` at the first field that has
    /// an expiry, and leaves the hash incomplete.
    async fn write_hash_as(
        &mut self,
        key: LargeKey<'_>,
        expiring: Option<Dialect>,
    ) -> Result<bool, ReadError> {
        let dialect = expiring.unwrap_or(Dialect::Common);
        self.file.begin_key(key.name, key.expiry, dialect.hash_type());
        dialect.put_hash_head(self.file.buffer());
        let reserved = self.file.reserve_count();
        let mut scan = ItemScan::new(b"HSCAN", key.name, 2);
        let mut count = 0;
        while let Some(strings) = scan.next(&mut self.source).await? {
            // The expiries of one chunk of fields always fit in one reply, at 24 bytes per field.
            for fields in strings.as_chunks::<2>().0.chunks(REPLY_LIMIT_MIN / 24) {
                let expiries = self.field_expiries(key.name, fields).await?;
                for ([name, value], expiry) in fields.iter().zip(expiries) {
                    if expiry == Reply::Integer(-2) {
                        continue;
                    }
                    let expires_at = source::expiry(&expiry)?.map(WallMillis);
                    if expires_at.is_some() && expiring.is_none() {
                        return Ok(false);
                    }
                    dialect.put_field(self.file.buffer(), name, value, expires_at);
                    count += 1;
                }
            }
            self.file.spill()?;
        }
        if count == 0 {
            return Err(ReadError::Changed);
        }
        self.file.fill_in(&reserved, count)?;
        Ok(true)
    }

    async fn field_expiries(
        &mut self,
        key: &[u8],
        fields: &[[Vec<u8>; 2]],
    ) -> Result<Vec<Reply>, ReadError> {
        let count = fields.len().to_string();
        let mut read: Vec<&[u8]> = vec![b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
        read.extend(fields.iter().map(|[name, _]| name.as_slice()));
        let expiries = source::array(self.source.call(&read).await?)?;
        if expiries.len() == fields.len() { Ok(expiries) } else { Err(ReadError::Changed) }
    }

    /// Writes a list. Pushes and pops at its head shift all positions, so each page overlaps the
    /// previous one, and the last elements written mark where to continue.
    async fn write_list(&mut self, key: LargeKey<'_>) -> Result<(), ReadError> {
        self.file.begin_key(key.name, key.expiry, TYPE_LIST);
        let reserved = self.file.reserve_count();
        let mut size = PageSize::new();
        let mut previous: Vec<Vec<u8>> = Vec::new();
        let mut position = 0_u64;
        let mut margin = 0;
        let mut count = 0;
        loop {
            let most = usize::try_from(size.get() - 1).map_or(ANCHOR_LEN, |it| it.min(ANCHOR_LEN));
            let anchor = &previous[previous.len().saturating_sub(most)..];
            let start = position.saturating_sub(anchor.len() as u64 + margin);
            let end = position + size.get() + margin;
            let [first, last] = [start, end - 1].map(|index| index.to_string());
            let read = [b"LRANGE", key.name, first.as_bytes(), last.as_bytes()];
            let page = match self.source.page(key.name, &read).await {
                Err(ReadError::TooLong) if margin > 0 => Err(ReadError::Changed),
                page => page,
            };
            let Some(page) = size.accept(page)? else { continue };
            let page = source::bulks(page)?;
            let expected = usize::try_from(position - start).unwrap_or(usize::MAX);
            let Some(new) = after_anchor(&page, anchor, expected) else {
                margin = (margin * 4).max(4);
                if margin > SHIFT_MAX {
                    return Err(ReadError::Changed);
                }
                continue;
            };
            for element in new {
                put_string(self.file.buffer(), element);
            }
            self.file.spill()?;
            count += new.len() as u64;
            position = start + page.len() as u64;
            if position < end {
                return Ok(self.file.fill_in(&reserved, count)?);
            }
            previous = page;
        }
    }
}

/// Returns the elements of `page` that follow `anchor`, the elements written last. The anchor ends
/// at index `expected` unless the list has shifted. Returns `None` if the anchor's position is
/// unknown or ambiguous.
fn after_anchor<'p, T: PartialEq>(page: &'p [T], anchor: &[T], expected: usize) -> Option<&'p [T]> {
    let ends_at = |end: &usize| page.get(..*end).is_some_and(|before| before.ends_with(anchor));
    if ends_at(&expected) {
        return page.get(expected..);
    }
    let mut ends = (0..=page.len()).filter(ends_at);
    page.get(ends.next().filter(|_| ends.next().is_none())?..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_continues_after_its_anchor_wherever_that_has_moved() {
        let after = |page: &'static [u8]| after_anchor(page, b"cd", 4);
        assert_eq!(after(b"abcdef"), Some(b"ef".as_slice()));
        assert_eq!(after(b"bcdefg"), Some(b"efg".as_slice()));
        assert_eq!(after(b"zyabcd"), Some(b"".as_slice()));
        assert_eq!(after(b"cdcdcd"), Some(b"cd".as_slice()));
        assert_eq!(after(b"cdxcdx"), None);
        assert_eq!(after(b"defghi"), None);
    }
}
