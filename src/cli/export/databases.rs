//! Finds the databases with keys, and scans them.
//!
//! `DUMPSCAN` returns most keys with their values. If the cluster lacks it, or the user may not run
//! it, `SCAN` continues from the same cursor, and every value is fetched by name.

use chickadee_base::resp::Reply;
use chickadee_base::types::{ByteSize, Db};
use chickadee_command::key::dump::DumpRecord;
use chickadee_command::rdb::Payload;
use chickadee_command::rdb::format::OP_DATABASE;
use chickadee_command::rdb::write::put_length;

use super::Export;
use super::keys::damaged;
use super::recent::RecentNames;
use super::source::{self, ReadError, Source};
use crate::cli::failure::Failure;

/// The number of keys that one `SCAN` asks for.
const SCAN_COUNT: &[u8] = b"1000";

impl Source {
    /// Returns the databases that may have keys, in ascending order.
    pub(super) async fn databases(&mut self) -> Result<Vec<Db>, ReadError> {
        let numbers = source::array(self.call(&[b"DBLIST"]).await?)?;
        let database = |number: &Reply| {
            let number = u8::try_from(source::count(number)?).ok();
            number.and_then(Db::from_number).ok_or_else(source::unexpected)
        };
        let databases = numbers.iter().map(database).collect::<Result<Vec<_>, _>>()?;
        // Fail now, and not after all the others have been read.
        if let Some(last) = databases.last() {
            self.select(*last).await?;
        }
        Ok(databases)
    }

    pub(super) async fn select(&mut self, db: Db) -> Result<(), ReadError> {
        let number = db.get();
        match self.call(&[b"SELECT", number.to_string().as_bytes()]).await {
            Err(ReadError::Failed(Failure::Failed(why))) => {
                let advice = if why.contains("out of range") {
                    format!(" (Raise this node's `client.databases` to {}.)", number + 1)
                } else {
                    String::new()
                };
                let text = format!("cannot export database {number}: {why}{advice}");
                Err(Failure::Failed(text).into())
            }
            selected => selected.map(drop),
        }
    }
}

impl Export {
    pub(super) async fn write_database(&mut self, db: Db) -> Result<(), Failure> {
        self.source.select(db).await?;
        let start = self.file.position();
        let keys_before = self.counts.keys;
        self.file.buffer().push(OP_DATABASE);
        put_length(self.file.buffer(), db.get().into());
        let mut recent = RecentNames::default();
        let mut cursor = b"0".to_vec();
        loop {
            let (next, omitted) = self.scan_page(&cursor, &mut recent).await?;
            recent.end_page();
            self.write_keys(db, &omitted).await?;
            let size = ByteSize(self.file.position());
            self.progress.set_message(format!("{} keys, {size}", self.counts.keys));
            cursor = source::bulk(next)?;
            if cursor == b"0" {
                break;
            }
        }
        if self.counts.keys == keys_before {
            return self.file.rewind(start);
        }
        self.counts.databases += 1;
        self.counts.last_database = db;
        Ok(())
    }

    /// Reads one page, and writes the values that it has. Returns the next cursor, and the names of
    /// the other keys.
    async fn scan_page(
        &mut self,
        cursor: &[u8],
        recent: &mut RecentNames,
    ) -> Result<(Reply, Vec<Vec<u8>>), ReadError> {
        if self.scans_values {
            match self.source.call(&[b"DUMPSCAN", cursor]).await {
                // The user may lack only this command.
                Err(ReadError::Failed(Failure::Failed(why))) if why.starts_with("NOPERM") => {
                    self.scans_values = false;
                }
                Err(ReadError::TooLong) => {}
                page => {
                    let [next, runs] = source::tuple(page?)?;
                    return Ok((next, self.write_records(&source::bulks(runs)?, recent)?));
                }
            }
        }
        let page = self.source.call(&[b"SCAN", cursor, b"COUNT", SCAN_COUNT]).await?;
        // `SCAN` omits the keys that the user may not read. Only `*` allows the empty name.
        self.source.call(&[b"PEXPIRETIME", b""]).await?;
        let [next, names] = source::tuple(page)?;
        let mut names = source::bulks(names)?;
        names.retain(|name| recent.insert(name));
        Ok((next, names))
    }

    /// Writes the records that have a value, and returns the names of the others.
    fn write_records(
        &mut self,
        runs: &[Vec<u8>],
        recent: &mut RecentNames,
    ) -> Result<Vec<Vec<u8>>, ReadError> {
        let mut omitted = Vec::new();
        for mut run in runs.iter().map(Vec::as_slice) {
            while !run.is_empty() {
                let (record, rest) = DumpRecord::split_first(run).ok_or_else(source::unexpected)?;
                run = rest;
                if !recent.insert(record.name) {
                    continue;
                }
                if record.payload.is_empty() {
                    omitted.push(record.name.to_vec());
                } else {
                    let payload = Payload::without_checksum(record.payload).map_err(damaged)?;
                    self.write_payload(record.name, record.expires_at.map(|at| at.0), payload)?;
                }
            }
        }
        Ok(omitted)
    }
}
