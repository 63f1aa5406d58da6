//! Files that work in small steps and report each, so that a slow disk differs from a stalled one.

use std::io::{self, Read};

use super::storage::{NewFile, StorageError};

/// The most bytes of one read or write.
const STEP_BYTES: usize = 256 * 1024;
/// The bytes after which a durable file is synced. A single sync at the end could take minutes
/// without a sign of progress.
const SYNC_BYTES: usize = 8 << 20;

/// A file that passes the number of bytes of each read to `report`.
pub(super) struct MeteredReader<F> {
    pub(super) file: Box<dyn Read + Send>,
    pub(super) report: F,
}

impl<F: Fn(u64)> Read for MeteredReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let limit = buffer.len().min(STEP_BYTES);
        let bytes = self.file.read(&mut buffer[..limit])?;
        (self.report)(bytes as u64);
        Ok(bytes)
    }
}

/// A new file that passes the number of bytes of each write to `report`.
pub(super) struct MeteredFile<F> {
    file: Box<dyn NewFile>,
    report: F,
    is_durable: bool,
    unsynced: usize,
}

impl<F> MeteredFile<F> {
    pub(super) fn new(file: Box<dyn NewFile>, is_durable: bool, report: F) -> Self {
        Self { file, report, is_durable, unsynced: 0 }
    }
}

impl<F: Fn(u64) + Send> NewFile for MeteredFile<F> {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        for step in bytes.chunks(STEP_BYTES) {
            self.file.append(step)?;
            self.unsynced = self.unsynced.saturating_add(step.len());
            if self.is_durable && self.unsynced >= SYNC_BYTES {
                self.sync()?;
            }
            (self.report)(step.len() as u64);
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.unsynced = 0;
        self.file.sync()
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        self.file.commit()
    }

    fn commit_durably(self: Box<Self>) -> Result<(), StorageError> {
        self.file.commit_durably()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::persist::{MemoryStorage, Storage};

    #[test]
    fn a_large_value_is_written_synced_and_read_in_steps() {
        let storage = MemoryStorage::default();
        let value = vec![7; SYNC_BYTES + STEP_BYTES];
        let steps = Mutex::new(Vec::new());
        let report = |bytes: u64| steps.lock().unwrap().push(bytes);
        let mut file = Box::new(MeteredFile::new(storage.create("a").unwrap(), true, report));
        file.append(&value).unwrap();
        assert_eq!(file.unsynced, STEP_BYTES);
        file.commit_durably().unwrap();
        let mut read = vec![0; value.len()];
        let file = storage.open("a").unwrap().unwrap();
        MeteredReader { file, report }.read_exact(&mut read).unwrap();
        assert_eq!(read, value);
        assert_eq!(*steps.lock().unwrap(), vec![STEP_BYTES as u64; 2 * value.len() / STEP_BYTES]);
    }
}
