//! Streams RDB data from a file or a replication link into the cluster.
//!
//! The data is converted into batches of commands for the cluster. The next batch is read while the
//! cluster stores the previous one.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use bytes::{Buf, BytesMut};
use indicatif::{HumanBytes, ProgressBar};

use crate::cli::connection::{Connection, READ_BYTES};
use crate::cli::failure::Failure;
use crate::cli::import::batch::Batch;
use crate::cli::import::convert::Converter;
use crate::cli::import::job::Job;
use crate::cli::import::target::Target;
use crate::cli::output::printable;
use crate::rdb::{Fault, FileReader, Record, Step};

/// Where RDB data comes from.
pub(super) trait Feed {
    /// Returns the bytes that have arrived and are not consumed yet.
    fn unread(&mut self) -> &mut BytesMut;
    /// Reads more bytes. Returns false at the end of the data.
    async fn read_more(&mut self) -> io::Result<bool>;
}

impl Feed for Connection {
    fn unread(&mut self) -> &mut BytesMut {
        self.buffer()
    }

    async fn read_more(&mut self) -> io::Result<bool> {
        self.fill().await.map(|()| true)
    }
}

/// An open RDB file.
pub(super) struct FileFeed {
    name: String,
    file: File,
    /// Its length, unless it is a pipe.
    length: Option<u64>,
    buffer: BytesMut,
}

impl Feed for FileFeed {
    fn unread(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    async fn read_more(&mut self) -> io::Result<bool> {
        // The read blocks this thread, so first let the thread serve the connections and handle
        // signals.
        tokio::task::yield_now().await;
        let start = self.buffer.len();
        self.buffer.resize(start + READ_BYTES, 0);
        let read = self.file.read(&mut self.buffer[start..]);
        self.buffer.truncate(start + *read.as_ref().unwrap_or(&0));
        Ok(read? > 0)
    }
}

impl FileFeed {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let name = printable(path.as_os_str().as_encoded_bytes());
        let unreadable = |error| Failure::Failed(format!("cannot read {name}: {error}"));
        let file = File::open(path).map_err(unreadable)?;
        let about = file.metadata().map_err(unreadable)?;
        let length = about.is_file().then_some(about.len());
        Ok(Self { name, file, length, buffer: BytesMut::new() })
    }

    /// Imports the file. The checksum is at its end, so the file is first read once to verify it,
    /// without writing to the cluster. A pipe cannot be read twice, so it is imported without that
    /// first pass.
    pub(super) async fn import(&mut self, job: Job<'_>) -> Result<(), Failure> {
        let name = self.name.clone();
        if self.length.is_some() {
            let mut scan = Snapshot::new(job, &name, "checking", self.length);
            let checked = async {
                scan.read(self, None).await?;
                self.expect_end(scan.reader.offset()).await
            };
            checked.await.map_err(|failure| {
                Failure::Failed(format!(
                    "{}; nothing was imported",
                    failure.message().unwrap_or("")
                ))
            })?;
            self.file.rewind().map_err(|error| Failure::Failed(format!("{name}: {error}")))?;
        }
        let mut snapshot = Snapshot::new(job, &name, "importing", self.length);
        snapshot.import(self, &mut job.target()).await?;
        self.expect_end(snapshot.length()).await
    }

    /// Fails if bytes follow the RDB data. That happens in an append-only file, where commands
    /// follow an RDB preamble.
    async fn expect_end(&mut self, offset: u64) -> Result<(), Failure> {
        let why = match self.read_more().await {
            Ok(_) if self.buffer.is_empty() => return Ok(()),
            Ok(_) => "more bytes follow the end; is it an append-only file?".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Failure::Failed(format!("{}: at offset {offset}: {why}", self.name)))
    }
}

/// One pass over RDB data.
pub(super) struct Snapshot<'a> {
    job: Job<'a>,
    name: &'a str,
    reader: FileReader,
    progress: ProgressBar,
    /// The database that is selected when the replication stream continues after the RDB data.
    stream_db: u64,
}

impl<'a> Snapshot<'a> {
    pub(super) fn new(job: Job<'a>, name: &'a str, activity: &str, length: Option<u64>) -> Self {
        let progress = job.report.progress(format!("{activity} {name}"), length);
        Self { job, name, reader: FileReader::default(), progress, stream_db: 0 }
    }

    /// Returns the number of bytes read.
    pub(super) fn length(&self) -> u64 {
        self.reader.offset()
    }

    pub(super) const fn stream_db(&self) -> u64 {
        self.stream_db
    }

    /// Stores all keys. If the data has an error, the keys that precede the error are still stored.
    pub(super) async fn import(
        &mut self,
        feed: &mut impl Feed,
        target: &mut Target<'_>,
    ) -> Result<(), Failure> {
        let mut converter = self.job.converter();
        let mut batch = Batch::default();
        loop {
            converter.set_now(self.job.clock.wall());
            let (stored, read) =
                tokio::join!(biased; target.store(&batch), self.read(feed, Some(&mut converter)));
            stored?;
            if read.is_err() || self.reader.is_finished() {
                target.store(&converter.take_batch()).await?;
                converter.abandon();
                target.store(&converter.take_batch()).await?;
                return read;
            }
            batch = converter.take_batch();
        }
    }

    /// Reads until the converter has a full batch, or to the end of the RDB data. Without a
    /// converter, the data is only verified.
    async fn read(
        &mut self,
        feed: &mut impl Feed,
        mut converter: Option<&mut Converter<'_>>,
    ) -> Result<(), Failure> {
        while !self.reader.is_finished()
            && !converter.as_ref().is_some_and(|it| it.has_full_batch())
        {
            let offset = self.reader.offset();
            let unread = feed.unread();
            let step = self.reader.read(unread, &mut |record| {
                if let Record::Aux { name: b"repl-stream-db", value } = record {
                    self.stream_db = String::from_utf8_lossy(value).parse().unwrap_or(0);
                }
                if let Some(converter) = &mut converter {
                    converter.handle_record(record);
                }
            });
            let why = match step {
                Ok(Step::Read(count)) => {
                    if let Some(converter) = &mut converter {
                        converter.handle_bytes(offset, &unread[..count], self.reader.version());
                    }
                    unread.advance(count);
                    continue;
                }
                Ok(Step::Incomplete) => {
                    self.show_progress();
                    match self.job.unless_stopped(feed.read_more()).await? {
                        Ok(true) => continue,
                        Ok(false) => {
                            let end = offset + feed.unread().len() as u64;
                            format!("{} after {end} bytes", Fault::Truncated)
                        }
                        Err(error) => error.to_string(),
                    }
                }
                Err(error) => error.fault.to_string(),
            };
            return Err(Failure::Failed(format!("{}: at offset {offset}: {why}", self.name)));
        }
        Ok(())
    }

    fn show_progress(&self) {
        let offset = self.reader.offset();
        let keys = self.job.report.keys();
        self.progress.set_position(offset);
        if self.progress.length().is_none() {
            self.progress.set_message(format!("{}, {keys} keys", HumanBytes(offset)));
        } else if keys > 0 {
            self.progress.set_message(format!("{keys} keys"));
        }
    }
}
