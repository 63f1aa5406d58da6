//! Reads the bytes of a file or of stdin, and decompresses gzip.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Cursor, IsTerminal, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::Path;

use bytes::BytesMut;
use flate2::read::MultiGzDecoder;

use crate::cli::connection::READ_BYTES;
use crate::cli::failure::Failure;
use crate::cli::import::snapshot::Feed;
use crate::cli::output::printable;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// An open file or pipe. Call [`Self::restart`] before each pass.
pub(super) struct Input {
    name: String,
    file: File,
    /// The position at which the data begins; `None` for a pipe.
    start: Option<u64>,
    /// The length of the data, unless it is compressed or comes from a pipe.
    length: Option<u64>,
    reader: Box<dyn Read>,
    is_gzip: bool,
    /// The number of bytes that this pass has put into the buffer.
    received: u64,
    buffer: BytesMut,
}

impl Feed for Input {
    fn unread(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    async fn read_more(&mut self) -> io::Result<bool> {
        // The read blocks this thread, so first let the thread serve the connections and handle
        // signals.
        tokio::task::yield_now().await;
        let start = self.buffer.len();
        self.buffer.resize(start + READ_BYTES, 0);
        let read = self.reader.read(&mut self.buffer[start..]);
        let count = *read.as_ref().unwrap_or(&0);
        self.buffer.truncate(start + count);
        self.received += count as u64;
        match read {
            Err(error) if self.is_gzip => Err(io::Error::other(format!("gzip: {error}"))),
            read => Ok(read? > 0),
        }
    }
}

impl Input {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        Self::new(shown(path), File::open(path))
    }

    pub(super) fn stdin() -> Result<Self, Failure> {
        if io::stdin().is_terminal() {
            return Err(Failure::Usage("stdin is a terminal: pipe the data in".to_owned()));
        }
        Self::new("stdin".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from))
    }

    fn new(name: String, file: io::Result<File>) -> Result<Self, Failure> {
        let unreadable = |error| Failure::Failed(format!("cannot read {name}: {error}"));
        let mut file = file.map_err(unreadable)?;
        let about = file.metadata().map_err(unreadable)?;
        let start = about.is_file().then(|| file.stream_position());
        let start = start.transpose().map_err(unreadable)?;
        let length = start.map(|start| about.len().saturating_sub(start));
        let reader = Box::new(io::empty());
        let buffer = BytesMut::new();
        Ok(Self { name, file, start, length, reader, is_gzip: false, received: 0, buffer })
    }

    /// Begins a pass over the data. A pipe allows only one.
    pub(super) fn restart(&mut self) -> Result<(), Failure> {
        self.buffer.clear();
        self.received = 0;
        self.reader = self.open_reader().map_err(|error| self.failure(&error))?;
        Ok(())
    }

    fn open_reader(&mut self) -> io::Result<Box<dyn Read>> {
        let mut file = self.file.try_clone()?;
        if let Some(start) = self.start {
            file.seek(SeekFrom::Start(start))?;
        }
        let mut magic = Vec::new();
        (&file).take(GZIP_MAGIC.len() as u64).read_to_end(&mut magic)?;
        self.is_gzip = magic == GZIP_MAGIC;
        let whole = Cursor::new(magic).chain(file);
        if self.is_gzip {
            self.length = None;
            return Ok(Box::new(MultiGzDecoder::new(whole)));
        }
        Ok(Box::new(whole))
    }

    /// Returns the next `count` bytes without consuming them, or fewer at the end of the data.
    pub(super) async fn peek(&mut self, count: usize) -> Result<&[u8], Failure> {
        while self.buffer.len() < count
            && self.read_more().await.map_err(|error| self.failure(&error))?
        {}
        Ok(&self.buffer[..count.min(self.buffer.len())])
    }

    /// Lets `read` read the data from `distance` bytes ahead, without buffering or consuming it.
    /// Returns `None` if the data is compressed or comes from a pipe.
    pub(super) fn look_ahead<T>(
        &self,
        distance: usize,
        read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
    ) -> Result<Option<T>, Failure> {
        let Some(start) = self.start.filter(|_| !self.is_gzip) else { return Ok(None) };
        let mut file = &self.file;
        let result = file.stream_position().and_then(|position| {
            file.seek(SeekFrom::Start(start + self.offset() + distance as u64))?;
            let result = read(&mut file);
            file.seek(SeekFrom::Start(position)).and(result)
        });
        result.map(Some).map_err(|error| self.failure(&error))
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) const fn length(&self) -> Option<u64> {
        self.length
    }

    pub(super) const fn is_pipe(&self) -> bool {
        self.start.is_none()
    }

    /// Returns the number of bytes consumed.
    pub(super) fn offset(&self) -> u64 {
        self.received - self.buffer.len() as u64
    }

    /// Returns a failure at the current offset.
    pub(super) fn failure(&self, why: &dyn Display) -> Failure {
        Failure::Failed(format!("{}: at offset {}: {why}", self.name, self.offset()))
    }
}

/// Returns a path in a form that is safe for a terminal.
pub(super) fn shown(path: &Path) -> String {
    printable(path.as_os_str().as_encoded_bytes())
}
