//! The replication link to a *source*, the Redis or Valkey server that is imported. On this link
//! the import acts as a Redis replica. In this file, *snapshot* means the source's data in RDB
//! format.
//!
//! ```text
//! ► REPLCONF capa eof capa psync2, PSYNC ? -1
//! ◄ +FULLRESYNC ID OFFSET
//! ◄ $LENGTH and a snapshot, or $EOF:MARK, a snapshot and the mark again
//! ► REPLCONF ACK OFFSET, each second
//! ◄ the writes, as commands; each byte advances the offset
//! ```
//!
//! While the source prepares the snapshot, it sends empty lines.

use std::io;

use bytes::Buf;
use chickadee_base::resp::{ParseOutcome, RequestLimits, RequestParser};
use chickadee_command::rdb::STRING_MAX;

use crate::cli::connection::{Connection, Endpoint, error_text};
use crate::cli::output::printable;

/// The Valkey version that the import announces as its own. Valkey sends hash fields with an expiry
/// only to a replica whose version supports them.
const VALKEY_VERSION: &[u8] = b"9.1.0";

/// The maximum length in bytes of a line that the source sends before the snapshot.
const LINE_MAX: usize = 4096;

/// The prefixes of errors by which the source says that it requires a login or is not ready. Any
/// other refusal of the handshake is taken to mean that the source forbids `PSYNC`.
const NOT_READY: [&str; 5] = ["NOAUTH", "LOADING", "NOMASTERLINK", "MASTERDOWN", "BUSY"];

/// The answer to a request for a snapshot.
pub(super) enum Handshake {
    Accepted(Box<Link>),
    /// The source forbids replication, with this error.
    Forbidden(String),
}

/// How the end of a snapshot is marked.
pub(super) enum Framing {
    Length(u64),
    Mark(Vec<u8>),
}

/// A command of the source, as its arguments.
pub(super) type Command = Vec<Vec<u8>>;

/// Returns a parser for the commands of a source.
pub(super) const fn command_parser() -> RequestParser {
    RequestParser::new(RequestLimits { args_max: usize::MAX, ..RequestLimits::trusted(STRING_MAX) })
}

/// A link on which the source has promised a snapshot.
pub(super) struct Link {
    connection: Connection,
    parser: RequestParser,
    /// The source's replication id.
    id: String,
    /// The replication offset of the last byte that was consumed.
    offset: u64,
}

impl Link {
    /// Asks for a snapshot and, with `follows`, for the later writes.
    pub(super) async fn open(endpoint: &Endpoint, follows: bool) -> io::Result<Handshake> {
        let mut connection = Connection::open(endpoint).await?;
        let mut refusal = announce(&mut connection).await?;
        if refusal.is_none() {
            if !follows {
                // With this option, the source does not buffer later writes. Redis 5 does not
                // support the option, so an error reply is ignored.
                connection.call(&[b"REPLCONF", b"rdb-only", b"1"]).await?;
            }
            connection.send(&[b"PSYNC", b"?", b"-1"]).await?;
            let line = read_line(&mut connection).await?;
            if let ["+FULLRESYNC", id, offset] = line.split(' ').collect::<Vec<_>>()[..]
                && let Ok(offset) = offset.parse()
            {
                let parser = command_parser();
                let link = Self { connection, parser, id: id.to_owned(), offset };
                return Ok(Handshake::Accepted(Box::new(link)));
            }
            refusal = Some(line.trim_start_matches('-').to_owned());
        }
        let refusal = refusal.unwrap_or_default();
        if NOT_READY.iter().any(|prefix| refusal.starts_with(prefix)) {
            return Err(io::Error::other(refusal));
        }
        Ok(Handshake::Forbidden(refusal))
    }

    /// Waits until the snapshot begins.
    pub(super) async fn await_snapshot(&mut self) -> io::Result<Framing> {
        let line = read_line(&mut self.connection).await?;
        if let Some(mark) = line.strip_prefix("$EOF:") {
            return Ok(Framing::Mark(mark.into()));
        }
        let length = line.strip_prefix('$').and_then(|length| length.parse().ok());
        length.map(Framing::Length).ok_or_else(|| io::Error::other(format!("no snapshot: {line}")))
    }

    /// Verifies that a snapshot of `length` bytes has ended as the source announced it.
    pub(super) async fn finish_snapshot(
        &mut self,
        framing: &Framing,
        length: u64,
    ) -> io::Result<()> {
        let is_exact = match framing {
            Framing::Length(announced) => *announced == length,
            Framing::Mark(mark) => {
                while self.connection.buffer().len() < mark.len() {
                    self.connection.fill().await?;
                }
                self.connection.buffer().split_to(mark.len()) == mark.as_slice()
            }
        };
        if is_exact { Ok(()) } else { Err(io::Error::other("the snapshot has a wrong length")) }
    }

    pub(super) fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    pub(super) const fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Sets the earlier offset after which `resume` continues.
    pub(super) fn rewind(&mut self, offset: u64) {
        self.offset = offset;
    }

    /// Takes the next command if it has fully arrived.
    pub(super) fn buffered_command(&mut self) -> io::Result<Option<Command>> {
        let buffer = self.connection.buffer();
        loop {
            let (command, length) = match self.parser.next(buffer).map_err(io::Error::other)? {
                ParseOutcome::Incomplete(_) => return Ok(None),
                // A keepalive newline does not advance the replication offset.
                ParseOutcome::Skip(length) => (None, length),
                ParseOutcome::Request(request) => (
                    Some(request.each_arg(buffer).map(<[u8]>::to_vec).collect()),
                    request.consumed(),
                ),
            };
            buffer.advance(length);
            if command.is_some() {
                self.offset += length as u64;
                return Ok(command);
            }
        }
    }

    /// Sends the source the offset up to which its commands have been taken from this link. After a
    /// snapshot that ends with a mark, the source sends no writes until it gets the first
    /// acknowledgement.
    pub(super) async fn acknowledge(&mut self) -> io::Result<()> {
        self.connection.send(&[b"REPLCONF", b"ACK", self.offset.to_string().as_bytes()]).await
    }

    /// Replaces a broken connection. Returns false if the source no longer has the missed writes.
    pub(super) async fn resume(&mut self, endpoint: &Endpoint) -> io::Result<bool> {
        let mut connection = Connection::open(endpoint).await?;
        if let Some(refusal) = announce(&mut connection).await? {
            return Err(io::Error::other(refusal));
        }
        let next = (self.offset + 1).to_string();
        connection.send(&[b"PSYNC", self.id.as_bytes(), next.as_bytes()]).await?;
        let line = read_line(&mut connection).await?;
        if let Some(error) = line.strip_prefix('-') {
            return Err(io::Error::other(error));
        }
        let Some(id) = line.strip_prefix("+CONTINUE").map(str::trim) else { return Ok(false) };
        if !id.is_empty() {
            id.clone_into(&mut self.id);
        }
        self.connection = connection;
        self.parser.reset();
        Ok(true)
    }
}

/// Announces the capabilities of this replica. Returns the source's error if it refuses them.
async fn announce(connection: &mut Connection) -> io::Result<Option<String>> {
    // Only Valkey knows this option. Redis answers it with an error, which is ignored.
    connection.call(&[b"REPLCONF", b"version", VALKEY_VERSION]).await?;
    Ok(error_text(&connection.call(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"]).await?))
}

/// Reads the next line that is not empty.
async fn read_line(connection: &mut Connection) -> io::Result<String> {
    loop {
        let buffer = connection.buffer();
        match memchr::memchr(b'\n', buffer) {
            Some(end) => {
                let line = buffer.split_to(end + 1);
                if !line.trim_ascii().is_empty() {
                    return Ok(printable(line.trim_ascii()));
                }
            }
            None if buffer.len() > LINE_MAX => return Err(io::Error::other("a line is too long")),
            None => connection.fill().await?,
        }
    }
}
