//! Fetches keys by name, and writes each to the export file from its `DUMP` payload.

use chickadee_base::resp::Reply;
use chickadee_base::types::Db;
use chickadee_command::rdb::format::{STRING_MAX, TYPE_HASH_EXPIRING, TYPE_STREAM_2};
use chickadee_command::rdb::write::{Dialect, put_length};
use chickadee_command::rdb::{self, Item, Payload};

use super::Export;
use super::source::{self, ReadError};
use super::stream_sizes::reencode;
use crate::cli::connection::put_command;
use crate::cli::failure::Failure;
use crate::cli::output::printable;

/// The most bytes of commands that are sent before their replies are read. A node accepts this much
/// input from a client that is not reading replies, so the export and the node cannot deadlock.
const PIPELINE_BYTES: usize = 128 * 1024;
const _: () = assert!(PIPELINE_BYTES < chickadee_server::limits::INPUT_AHEAD);

/// The memory of a value above which it is read in pieces, because `DUMP` blocks its node. One
/// pipeline also ends when its values reach this size.
const DUMP_BYTES_MAX: u64 = 4 << 20;

/// The maximum attempts to read a large value in pieces. An attempt fails if the value changes
/// meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// The maximum number of bytes of a key that an error message shows.
const NAME_SHOWN: usize = 200;

impl Export {
    /// Fetches keys of the selected database `db`, and writes them to the file.
    pub(super) async fn write_keys(&mut self, db: Db, names: &[Vec<u8>]) -> Result<(), Failure> {
        for name in self.write_pipelined(names).await? {
            self.write_alone(name).await.map_err(|error| failure_at(db, name, error))?;
        }
        Ok(())
    }

    /// Reads keys with pipelined commands, and writes them to the file. Returns the keys that must
    /// be read one at a time instead.
    async fn write_pipelined<'n>(
        &mut self,
        names: &'n [Vec<u8>],
    ) -> Result<Vec<&'n [u8]>, ReadError> {
        let mut left_over = Vec::new();
        let mut small = Vec::new();
        for (name, size) in names.iter().zip(self.sizes_of(names).await?) {
            match size {
                Some(size @ ..=DUMP_BYTES_MAX) if name.len() <= PIPELINE_BYTES / 8 => {
                    small.push((name.as_slice(), size));
                }
                _ => left_over.push(name.as_slice()),
            }
        }
        let mut small = small.into_iter().peekable();
        while small.peek().is_some() {
            let mut request = Vec::new();
            let mut batch = Vec::new();
            let mut bytes = 0;
            while let Some((name, size)) =
                small.next_if(|_| request.len() < PIPELINE_BYTES / 2 && bytes < DUMP_BYTES_MAX)
            {
                bytes += size;
                // Read the expiry before and after the value. If both are equal, the expiry belongs
                // to that value.
                for command in [b"PEXPIRETIME".as_slice(), b"DUMP", b"PEXPIRETIME"] {
                    put_command(&mut request, &[command, name]);
                }
                batch.push(name);
            }
            self.source.client().send(&request).await?;
            for name in batch {
                let before = self.source.client().receive().await?;
                let value = self.source.client().receive().await?;
                let after = self.source.client().receive().await?;
                match (before, value) {
                    (_, Reply::Null) => {}
                    (expiry @ Reply::Integer(-1..), Reply::Bulk(value)) if expiry == after => {
                        self.write_dump(name, source::expiry(&expiry)?, &value)?;
                    }
                    _ => left_over.push(name),
                }
            }
        }
        Ok(left_over)
    }

    /// Returns the memory of each key, or `None` if no node serves it now. A key counts as empty if
    /// the node refuses to tell.
    async fn sizes_of(&mut self, names: &[Vec<u8>]) -> Result<Vec<Option<u64>>, ReadError> {
        let mut sizes = Vec::new();
        let mut request = Vec::new();
        for (count, name) in (1..).zip(names) {
            put_command(&mut request, &[b"MEMORY", b"USAGE", name]);
            if names.get(count).is_none_or(|next| request.len() + next.len() > PIPELINE_BYTES / 2) {
                self.source.client().send(&std::mem::take(&mut request)).await?;
                while sizes.len() < count {
                    sizes.push(match source::checked(self.source.client().receive().await?) {
                        Ok(Reply::Integer(size)) => Some(size.unsigned_abs()),
                        Err(ReadError::Unavailable(_)) => None,
                        Ok(_) | Err(_) => Some(0),
                    });
                }
            }
        }
        Ok(sizes)
    }

    /// Writes one key. It is read in pieces if it is large or exceeds the size limit of a reply.
    async fn write_alone(&mut self, name: &[u8]) -> Result<(), ReadError> {
        for attempt in 1..=ATTEMPTS_MAX {
            let is_large = match self.source.call(&[b"MEMORY", b"USAGE", name]).await {
                Ok(Reply::Integer(size)) => size.unsigned_abs() > DUMP_BYTES_MAX,
                // No such key, or a refusal. `DUMP` reports one that applies to it too.
                Ok(_) | Err(ReadError::Failed(Failure::Failed(_))) => false,
                Err(error) => return Err(error),
            };
            // Only `DUMP` can read a value that changes too fast for pieces.
            if !is_large || attempt == ATTEMPTS_MAX {
                match self.write_whole(name).await {
                    Err(ReadError::TooLong) => {}
                    written => return written,
                }
            }
            let start = self.file.position();
            match self.write_large(name).await {
                Err(ReadError::Changed) => self.file.rewind(start)?,
                written => return written,
            }
        }
        Err(ReadError::Changed)
    }

    async fn write_whole(&mut self, name: &[u8]) -> Result<(), ReadError> {
        match self.source.atomically([&[b"DUMP", name], &[b"PEXPIRETIME", name]]).await? {
            [Reply::Null, _] => Ok(()),
            [value, expiry] => {
                self.write_dump(name, source::expiry(&expiry)?, &source::bulk(value)?)
            }
        }
    }

    fn write_dump(
        &mut self,
        name: &[u8],
        expiry: Option<u64>,
        bytes: &[u8],
    ) -> Result<(), ReadError> {
        self.write_payload(name, expiry, Payload::open(bytes).map_err(damaged)?)
    }

    pub(super) fn write_payload(
        &mut self,
        name: &[u8],
        expiry: Option<u64>,
        payload: Payload<'_>,
    ) -> Result<(), ReadError> {
        // A node of a later release may send types that do not exist in the RDB version declared in
        // the export file's header.
        if payload.version() > Dialect::Redis.version() {
            let text = "the node is newer than this program: export with the node's release";
            return Err(Failure::Failed(text.to_owned()).into());
        }
        let (&type_byte, value) = payload.body().split_first().ok_or_else(source::unexpected)?;
        self.counts.keys += 1;
        if type_byte == TYPE_HASH_EXPIRING {
            self.counts.expiring_hashes += 1;
            self.file.begin_key(name, expiry, self.dialect.hash_type());
            return self.write_fields(payload);
        }
        self.file.begin_key(name, expiry, type_byte);
        if type_byte == TYPE_STREAM_2
            && let Some(stream) = reencode(payload, self.sizes).map_err(damaged)?
        {
            self.counts.specific_streams += 1;
            return Ok(self.file.append(&stream)?);
        }
        Ok(self.file.append(value)?)
    }

    /// Writes a hash with expiring fields in the RDB variant that was chosen for the export.
    fn write_fields(&mut self, payload: Payload<'_>) -> Result<(), ReadError> {
        let dialect = self.dialect;
        let mut fields = Vec::new();
        let mut count = 0;
        let read = payload.read(STRING_MAX, &mut |item| {
            if let Item::Field { name, value, expires_at } = item {
                dialect.put_field(&mut fields, name, value, expires_at);
                count += 1;
            }
        });
        read.map_err(damaged)?;
        dialect.put_hash_head(self.file.buffer());
        put_length(self.file.buffer(), count);
        Ok(self.file.append(&fields)?)
    }
}

pub(super) fn damaged(error: rdb::Error) -> ReadError {
    Failure::Failed(format!("the node sent a damaged payload, {error}")).into()
}

/// Returns the failure for an error, with the name of the key if the key is the cause.
fn failure_at(db: Db, name: &[u8], error: ReadError) -> Failure {
    match Failure::from(error) {
        Failure::Failed(text) => {
            let name = printable(name.get(..NAME_SHOWN).unwrap_or(name));
            Failure::Failed(format!("cannot export `{name}` of database {}: {text}", db.get()))
        }
        other => other,
    }
}
