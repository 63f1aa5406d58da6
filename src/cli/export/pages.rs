//! Fetches a large value in pages of a size that suits its items. Here a *page* is the part of the
//! value that one reply contains.

use chickadee_base::limits::REPLY_LIMIT_MIN;
use chickadee_base::resp::Reply;

use super::recent::RecentNames;
use super::source::{self, Command, ReadError, Source};

/// The size of a page in bytes that [`PageSize`] aims at.
pub(super) const PAGE_BYTES: u64 = 512 * 1024;
/// The number of items to ask for in the first page. `PAGE_ITEMS_MAX` bounds that number for later
/// pages.
const PAGE_ITEMS_FIRST: u64 = 256;
const PAGE_ITEMS_MAX: u64 = 8192;

/// The number of items to ask for, adapted to their size.
#[derive(Debug)]
pub(super) struct PageSize(u64);

/// A key whose value is read in pieces.
#[derive(Clone, Copy, Debug)]
pub(super) struct LargeKey<'a> {
    pub name: &'a [u8],
    pub expiry: Option<u64>,
}

/// A scan over a hash, a set or a sorted set that returns each item once.
pub(super) struct ItemScan<'a> {
    command: &'static [u8],
    key: &'a [u8],
    /// The number of strings of an item; the first is its name.
    width: usize,
    /// The cursor of the next page; `None` once the scan has ended.
    cursor: Option<Vec<u8>>,
    size: PageSize,
    recent: RecentNames,
}

impl PageSize {
    pub(super) const fn new() -> Self {
        Self(PAGE_ITEMS_FIRST)
    }

    pub(super) const fn get(&self) -> u64 {
        self.0
    }

    /// Adapts the number of items to the result of reading a page. Returns the page, or `None` if
    /// it was too long and the caller must request it again with the reduced number.
    pub(super) fn accept(
        &mut self,
        page: Result<Reply, ReadError>,
    ) -> Result<Option<Reply>, ReadError> {
        match page {
            Err(ReadError::TooLong) if self.0 > 1 => {
                self.0 = self.0.div_ceil(4);
                Ok(None)
            }
            Err(error) => Err(error),
            Ok(page) => {
                let fitting = self.0 * PAGE_BYTES / size_of_reply(&page).max(1);
                self.0 = fitting.min(self.0 * 4).clamp(2, PAGE_ITEMS_MAX);
                Ok(Some(page))
            }
        }
    }
}

fn size_of_reply(reply: &Reply) -> u64 {
    match reply {
        Reply::Bulk(bytes) => bytes.len() as u64,
        Reply::Array(elements) => elements.iter().map(size_of_reply).sum(),
        _ => 0,
    }
}

impl Source {
    /// Reads one page of a large value. Fails with `Changed` if the value is gone or has shrunk to
    /// at most `REPLY_LIMIT_MIN` bytes. A scan returns all items of such a small collection,
    /// whatever its cursor, so the page could repeat items of earlier pages.
    pub(super) async fn page(&mut self, key: &[u8], read: Command<'_>) -> Result<Reply, ReadError> {
        match self.atomically([&[b"MEMORY", b"USAGE", key], read]).await? {
            [Reply::Integer(bytes), page] if bytes.unsigned_abs() > REPLY_LIMIT_MIN as u64 => {
                Ok(page)
            }
            _ => Err(ReadError::Changed),
        }
    }
}

impl<'a> ItemScan<'a> {
    pub(super) fn new(command: &'static [u8], key: &'a [u8], width: usize) -> Self {
        let cursor = Some(b"0".to_vec());
        Self { command, key, width, cursor, size: PageSize::new(), recent: RecentNames::default() }
    }

    /// Returns the strings of the next page's items, without the items that were returned before.
    /// Returns `None` once the scan has ended.
    pub(super) async fn next(
        &mut self,
        source: &mut Source,
    ) -> Result<Option<Vec<Vec<u8>>>, ReadError> {
        while let Some(cursor) = &self.cursor {
            let count = self.size.get().to_string();
            let read = [self.command, self.key, cursor, b"COUNT", count.as_bytes()];
            let Some(page) = self.size.accept(source.page(self.key, &read).await)? else {
                continue;
            };
            let [next, strings] = source::tuple(page)?;
            self.cursor = Some(source::bulk(next)?).filter(|cursor| cursor != b"0");
            let mut strings = source::bulks(strings)?.into_iter();
            let mut new = Vec::new();
            while let Some(name) = strings.next() {
                let rest = strings.by_ref().take(self.width - 1);
                if self.recent.insert(&name) {
                    new.extend([name].into_iter().chain(rest));
                } else {
                    rest.for_each(drop);
                }
            }
            self.recent.end_page();
            return Ok(Some(new));
        }
        Ok(None)
    }
}
