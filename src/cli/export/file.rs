//! The output of an export. It is written under a temporary name beside its target, and renamed
//! once it is complete and on disk. Output for stdout waits in a file without a name, because the
//! header is written last.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use chickadee_base::runtime::rng::Randomness;
use chickadee_command::rdb::crc64;
use chickadee_command::rdb::format::{OP_END, OP_EXPIRY_MILLIS};
use chickadee_command::rdb::write::{HEADER_LEN, header, put_string, wide_length};

use crate::cli::failure::Failure;
use crate::cli::output;

/// The number of bytes that are written or read at a time.
const CHUNK: usize = 256 * 1024;

/// An unfinished RDB file. Dropping it removes it.
#[derive(Debug)]
pub(super) struct ExportFile {
    file: File,
    target: PathBuf,
    /// The name of the file, until it is renamed. Output for stdout has none.
    temporary: Option<PathBuf>,
    /// The number of bytes in the file. The buffer follows them.
    written: u64,
    buffer: Vec<u8>,
}

/// The position of a count that precedes its items, and is filled in after them.
#[derive(Debug)]
pub(super) struct ReservedCount(u64);

impl ExportFile {
    /// Starts a file that will replace `path`, or its target if `path` is a symbolic link.
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        // A rename would replace a device or a pipe instead of writing to it.
        let is_special = fs::metadata(&target).is_ok_and(|found| !found.is_file());
        if is_special || path.file_name().is_none() {
            let path = path.display();
            return Err(Failure::Usage(format!("cannot export to {path}: name a regular file")));
        }
        Self::beside(target)
    }

    /// Starts a file that will be copied to stdout.
    pub(super) fn for_stdout() -> Result<Self, Failure> {
        if io::stdout().is_terminal() {
            return Err(Failure::Usage("cannot export to a terminal: redirect stdout".to_owned()));
        }
        let mut file = Self::beside(std::env::temp_dir().join("chickadee-export"))?;
        if let Some(name) = file.temporary.take() {
            fs::remove_file(&name).map_err(|error| cannot_write(&name, &error))?;
        }
        Ok(file)
    }

    fn beside(target: PathBuf) -> Result<Self, Failure> {
        let mut temporary = target.clone().into_os_string();
        // A process id would repeat in containers, and collide with the file of a killed export.
        temporary.push(format!(".{:08x}.partial", Randomness::from_system().below(1 << 32)));
        let mut options = File::options();
        let opened = options.read(true).write(true).create_new(true).mode(0o600).open(&temporary);
        let file = opened.map_err(|error| cannot_write(Path::new(&temporary), &error))?;
        let temporary = Some(temporary.into());
        Ok(Self { file, target, temporary, written: 0, buffer: vec![0; HEADER_LEN] })
    }

    /// Returns the buffer of bytes that are not written yet, to append to. Call [`Self::spill`]
    /// afterwards.
    pub(super) const fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Returns the size of the output so far, including the buffer.
    pub(super) const fn position(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Writes the buffer to the file once the buffer holds at least `CHUNK` bytes.
    pub(super) fn spill(&mut self) -> Result<(), Failure> {
        if self.buffer.len() < CHUNK { Ok(()) } else { self.with_file(|_| Ok(())) }
    }

    /// Appends bytes. A large slice bypasses the buffer.
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if bytes.len() < CHUNK {
            self.buffer.extend_from_slice(bytes);
            return self.spill();
        }
        let end = self.position();
        self.with_file(|file| file.write_all_at(bytes, end))?;
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Appends what precedes the value of a key.
    pub(super) fn begin_key(&mut self, name: &[u8], expiry: Option<u64>, type_byte: u8) {
        let out = &mut self.buffer;
        if let Some(at) = expiry {
            out.push(OP_EXPIRY_MILLIS);
            out.extend_from_slice(&at.to_le_bytes());
        }
        out.push(type_byte);
        put_string(out, name);
    }

    /// Appends a placeholder for a count that is not known yet. `fill_in` overwrites it.
    pub(super) fn reserve_count(&mut self) -> ReservedCount {
        let reserved = ReservedCount(self.position());
        self.buffer.extend_from_slice(&wide_length(0));
        reserved
    }

    pub(super) fn fill_in(&mut self, reserved: &ReservedCount, count: u64) -> Result<(), Failure> {
        self.with_file(|file| file.write_all_at(&wide_length(count), reserved.0))
    }

    /// Discards everything from `position` on.
    pub(super) fn rewind(&mut self, position: u64) -> Result<(), Failure> {
        self.with_file(|file| file.set_len(position))?;
        self.written = position;
        Ok(())
    }

    /// Completes the file and gives it its name, or copies it to stdout. Returns its size.
    ///
    /// The header and some counts are written last, so the checksum needs a second pass.
    pub(super) fn commit(mut self, version: u16) -> Result<u64, Failure> {
        self.buffer.push(OP_END);
        let end = self.position();
        self.with_file(|file| {
            file.write_all_at(header(version).as_bytes(), 0)?;
            file.write_all_at(&checksum(file, end)?.to_le_bytes(), end)?;
            file.sync_all()
        })?;
        if self.temporary.is_some() {
            self.rename().map_err(|error| cannot_write(&self.target, &error))?;
        } else {
            let mut stdout = io::stdout().lock();
            let copied = io::copy(&mut self.file, &mut stdout).and_then(|_| stdout.flush());
            copied.map_err(|error| cannot_write(Path::new("to stdout"), &error))?;
        }
        Ok(end + size_of::<u64>() as u64)
    }

    fn rename(&mut self) -> io::Result<()> {
        if let Some(temporary) = &self.temporary {
            fs::rename(temporary, &self.target)?;
        }
        self.temporary = None;
        let folder = self.target.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or_else(|| Path::new(".")))?.sync_all()
    }

    /// Writes the buffer to the file, and then runs `work`.
    fn with_file(&mut self, work: impl FnOnce(&File) -> io::Result<()>) -> Result<(), Failure> {
        let flushed = self.file.write_all_at(&self.buffer, self.written);
        self.written = self.position();
        self.buffer.clear();
        flushed.and_then(|()| work(&self.file)).map_err(|error| cannot_write(&self.target, &error))
    }
}

impl Drop for ExportFile {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary
            && let Err(error) = fs::remove_file(temporary)
        {
            output::note(&format!("chickadee: cannot remove {}: {error}", temporary.display()));
        }
    }
}

fn checksum(file: &File, length: u64) -> io::Result<u64> {
    let mut buffer = vec![0; CHUNK];
    let mut crc = 0;
    for start in (0..length).step_by(CHUNK) {
        let size = usize::try_from(length - start).map_or(CHUNK, |left| left.min(CHUNK));
        file.read_exact_at(&mut buffer[..size], start)?;
        crc = crc64(crc, &buffer[..size]);
    }
    Ok(crc)
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot write {}: {error}", path.display()))
}
