//! Named files that are replaced atomically, in a folder that one process owns.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chickadee_base::log;
use chickadee_system::runtime::tasks::lock;
use rustix::fs::{StatVfsMountFlags, statvfs};
use thiserror::Error;

/// The reason why a storage operation failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// Another process owns the folder. Nothing was touched. Stop that process, or choose another
    /// folder.
    #[error("{0} is in use by another process: give each node a `node.data_dir` of its own")]
    InUse(String),
    /// An I/O operation failed. A file that was being replaced still has its old contents, unless
    /// only the final sync of the folder failed.
    #[error("{what} {path}: {source}")]
    Io {
        /// The operation that failed, such as "cannot read".
        what: &'static str,
        /// The file or folder.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The node is stopping: nothing was done.
    #[error("the node is stopping")]
    Stopped,
}

/// Named files of a node.
///
/// Every call blocks the thread for as long as the disk takes.
pub trait Storage: Send + Sync + 'static {
    /// Returns the contents of `name`; `None` if the file does not exist.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError>;

    /// Replaces the contents of `name` atomically. Once this returns, they survive a power cut.
    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError>;

    /// Makes `name` begin with `contents`, which survive a power cut once this returns. It needs no
    /// free space unless the file grows, but is not atomic.
    fn overwrite(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        self.write(name, contents)
    }

    /// Starts a new file that is written incrementally. Unlike `write`, its commit does not sync it
    /// to disk, so it may not survive a power cut.
    fn create(&self, name: &str) -> Result<Box<dyn NewFile>, StorageError>;

    /// Opens `name` for incremental reading; `None` if the file does not exist.
    fn open(&self, name: &str) -> Result<Option<Box<dyn Read + Send>>, StorageError>;

    /// Removes the file of this name, if there is one.
    fn remove(&self, name: &str) -> Result<(), StorageError>;

    /// Returns whether the file exists.
    fn contains(&self, name: &str) -> Result<bool, StorageError> {
        Ok(self.open(name)?.is_some())
    }

    /// Returns the length of a file in bytes; 0 if it does not exist. The default reads the file.
    fn length(&self, name: &str) -> Result<u64, StorageError> {
        Ok(self.read(name)?.map_or(0, |contents| contents.len() as u64))
    }

    /// Renames a file, and replaces the one that has the new name. After an error the file is still
    /// there under its old name.
    ///
    /// The default copies the file and then removes it.
    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        let path = self.describe(from);
        let unreadable = io_error("cannot read", Path::new(&path));
        let source = self.open(from)?.ok_or_else(|| unreadable(io::ErrorKind::NotFound.into()))?;
        let mut source = BufReader::new(source);
        let mut target = self.create(to)?;
        loop {
            let bytes = source.fill_buf().map_err(&unreadable)?;
            if bytes.is_empty() {
                break;
            }
            target.append(bytes)?;
            let length = bytes.len();
            source.consume(length);
        }
        target.commit()?;
        self.remove(from)
    }

    /// Returns the bytes that can still be written; `None`, the default, if there is no bound.
    fn available(&self) -> Result<Option<u64>, StorageError> {
        Ok(None)
    }

    /// Returns the location of `name`, for use in messages.
    fn describe(&self, name: &str) -> String;

    /// Returns the delay with which this storage simulates a slow disk. Simulated storage must not
    /// block the thread, so `Files` sleeps asynchronously for this time before each access.
    fn stall(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns whether the files vanish with the node, so that none has to survive a crash.
    fn is_temporary(&self) -> bool {
        false
    }

    /// Lets another node use the storage. Only the first call has an effect.
    fn release(&self) {}
}

/// Releases a storage when it is dropped, whoever else still refers to that storage.
pub(crate) struct StorageGuard(pub(crate) Arc<dyn Storage>);

impl Drop for StorageGuard {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// A file that is being written. An old file of the same name stays until the commit. Dropping the
/// new file discards it.
pub trait NewFile: Send {
    /// Appends bytes to the file.
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError>;

    /// Waits until the appended bytes are on disk. The default is for a storage without a write
    /// cache.
    fn sync(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Replaces the old file with this one.
    fn commit(self: Box<Self>) -> Result<(), StorageError>;

    /// Like `commit`, but a power cut leaves either the old file or the complete new one. Once this
    /// returns, it is the new one. The default is for a storage without a write cache.
    fn commit_durably(self: Box<Self>) -> Result<(), StorageError> {
        self.commit()
    }
}

/// A folder of the file system, owned until this is dropped.
#[derive(Debug)]
pub struct DirectoryStorage {
    folder: PathBuf,
    /// The lock file. The system releases its lock when the process ends, even by a crash.
    lock: Mutex<Option<File>>,
    is_temporary: bool,
}

/// The file whose lock gives one process the folder.
pub const LOCK_FILE: &str = "lock";
/// The step by which an overwritten file grows. It has room for the roster of any usual cluster.
const OVERWRITTEN_BYTES: usize = 512 << 10;

/// The extension of files that are being written.
const UNFINISHED: &str = "new";

impl DirectoryStorage {
    /// Takes ownership of `folder`. If it does not exist, it is created for this user only.
    pub fn open(folder: &Path) -> Result<Self, StorageError> {
        let fault = |what| io_error(what, folder);
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)
            .map_err(fault("cannot make the folder"))?;
        let path = folder.join(LOCK_FILE);
        let lock = private_file_options().create(true).truncate(false).open(&path);
        let lock = lock.map_err(fault("cannot write to the folder"))?;
        match lock.try_lock() {
            Ok(()) => {
                let storage = Self {
                    folder: folder.to_owned(),
                    lock: Some(lock).into(),
                    is_temporary: false,
                };
                storage.clear_unfinished().map_err(fault("cannot clear the folder"))?;
                Ok(storage)
            }
            Err(TryLockError::WouldBlock) => Err(StorageError::InUse(folder.display().to_string())),
            Err(TryLockError::Error(error)) => Err(fault("cannot lock the folder")(error)),
        }
    }

    /// Sets whether [`Storage::release`] removes the folder.
    pub(crate) fn temporary_if(self, is_temporary: bool) -> Self {
        Self { is_temporary, ..self }
    }

    /// Removes the temporary files of a process that died while writing. They could fill the disk.
    fn clear_unfinished(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == UNFINISHED) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let temporary = path.with_extension(UNFINISHED);
        let mut file = private_file_options().create(true).truncate(true).open(&temporary)?;
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        // The rename is durable only after the folder has been synced.
        File::open(&self.folder)?.sync_all()
    }
}

/// Returns the bytes that can be written below `folder`: 0 if its file system is read-only or has
/// no inode left, `None` if it reports no size.
pub fn available_in(folder: &Path) -> io::Result<Option<u64>> {
    let system = statvfs(folder)?;
    let lacks_inodes = system.f_files > 0 && system.f_favail == 0;
    if lacks_inodes || system.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Ok(Some(0));
    }
    Ok((system.f_blocks > 0).then(|| system.f_bavail.saturating_mul(system.f_frsize)))
}

/// Reads a file of `folder`, which another process may own; `None` if it does not exist.
pub(crate) fn read_in(folder: &Path, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
    let path = folder.join(name);
    match fs::read(&path) {
        Ok(contents) => Ok(Some(contents)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("cannot read", &path)(error)),
    }
}

fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

fn io_error(what: &'static str, path: &Path) -> impl Fn(io::Error) -> StorageError {
    let path = path.display().to_string();
    move |source| StorageError::Io { what, path: path.clone(), source }
}

impl Storage for DirectoryStorage {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        read_in(&self.folder, name)
    }

    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        let path = self.folder.join(name);
        self.replace(&path, contents).map_err(io_error("cannot write", &path))
    }

    fn overwrite(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        if self.length(name)? < contents.len() as u64 {
            let mut padded = contents.to_vec();
            padded.resize(contents.len().next_multiple_of(OVERWRITTEN_BYTES), 0);
            return self.write(name, &padded);
        }
        let path = self.folder.join(name);
        let written = private_file_options().open(&path).and_then(|mut file| {
            file.write_all(contents)?;
            file.sync_data()
        });
        written.map_err(io_error("cannot write", &path))
    }

    fn create(&self, name: &str) -> Result<Box<dyn NewFile>, StorageError> {
        let path = self.folder.join(name);
        let temporary = path.with_extension(UNFINISHED);
        let file = private_file_options().create(true).truncate(true).open(&temporary);
        let file = BufWriter::new(file.map_err(io_error("cannot write", &temporary))?);
        Ok(Box::new(NewDiskFile { file, temporary, path, committed: false }))
    }

    fn open(&self, name: &str) -> Result<Option<Box<dyn Read + Send>>, StorageError> {
        let path = self.folder.join(name);
        match File::open(&path) {
            Ok(file) => Ok(Some(Box::new(BufReader::new(file)))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("cannot read", &path)(error)),
        }
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        let path = self.folder.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io_error("cannot remove", &path)(error))
            }
            _ => Ok(()),
        }
    }

    fn contains(&self, name: &str) -> Result<bool, StorageError> {
        let path = self.folder.join(name);
        path.try_exists().map_err(io_error("cannot look for", &path))
    }

    fn length(&self, name: &str) -> Result<u64, StorageError> {
        let path = self.folder.join(name);
        match fs::metadata(&path) {
            Ok(file) => Ok(file.len()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(io_error("cannot measure", &path)(error)),
        }
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        let path = self.folder.join(from);
        fs::rename(&path, self.folder.join(to)).map_err(io_error("cannot rename", &path))
    }

    fn available(&self) -> Result<Option<u64>, StorageError> {
        available_in(&self.folder).map_err(io_error("cannot measure", &self.folder))
    }

    fn describe(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    fn is_temporary(&self) -> bool {
        self.is_temporary
    }

    fn release(&self) {
        let Some(file) = lock(&self.lock).take() else { return };
        let removed = if self.is_temporary { fs::remove_dir_all(&self.folder) } else { Ok(()) };
        // Closing is not enough while a child process that is starting shares the descriptor.
        let unlocked = file.unlock();
        if let Err(error) = removed.and(unlocked) {
            log::warn!(%error, path = %self.folder.display(), "data folder was not released");
        }
    }
}

struct NewDiskFile {
    file: BufWriter<File>,
    temporary: PathBuf,
    path: PathBuf,
    committed: bool,
}

impl NewFile for NewDiskFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.file.write_all(bytes).map_err(io_error("cannot write", &self.temporary))
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(io_error("cannot write", &self.temporary))
    }

    fn commit(mut self: Box<Self>) -> Result<(), StorageError> {
        let written = self.file.flush().and_then(|()| fs::rename(&self.temporary, &self.path));
        self.committed = written.is_ok();
        written.map_err(io_error("cannot write", &self.path))
    }

    fn commit_durably(mut self: Box<Self>) -> Result<(), StorageError> {
        self.sync()?;
        let folder = self.path.with_file_name(".");
        self.commit()?;
        File::open(&folder).and_then(|it| it.sync_all()).map_err(io_error("cannot sync", &folder))
    }
}

impl Drop for NewDiskFile {
    fn drop(&mut self) {
        if !self.committed {
            // Remove the temporary file, which could otherwise fill the disk. If the removal fails,
            // the next write replaces it.
            let _may_be_gone = fs::remove_file(&self.temporary);
        }
    }
}

/// Files in memory. Clones share them, so that a simulated node finds its files after a crash.
#[derive(Clone, Debug, Default)]
pub struct MemoryStorage {
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    stall_millis: Arc<AtomicU64>,
}

impl MemoryStorage {
    /// Simulates a slow disk: from now on, each access through `Files` is delayed by `stall`.
    pub fn set_stall(&self, stall: Duration) {
        let millis = u64::try_from(stall.as_millis()).unwrap_or(u64::MAX);
        self.stall_millis.store(millis, Ordering::Relaxed);
    }
}

impl Storage for MemoryStorage {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(self.files.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned())
    }

    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        files.insert(name.to_owned(), contents.to_owned());
        Ok(())
    }

    fn create(&self, name: &str) -> Result<Box<dyn NewFile>, StorageError> {
        let storage = self.clone();
        let name = name.to_owned();
        Ok(Box::new(NewMemoryFile { storage, name, contents: Vec::new() }))
    }

    fn open(&self, name: &str) -> Result<Option<Box<dyn Read + Send>>, StorageError> {
        let contents = self.read(name)?;
        Ok(contents.map(|bytes| Box::new(io::Cursor::new(bytes)) as Box<dyn Read + Send>))
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
        Ok(())
    }

    fn describe(&self, name: &str) -> String {
        format!("{name} (in memory)")
    }

    fn stall(&self) -> Duration {
        Duration::from_millis(self.stall_millis.load(Ordering::Relaxed))
    }
}

struct NewMemoryFile {
    storage: MemoryStorage,
    name: String,
    contents: Vec<u8>,
}

impl NewFile for NewMemoryFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.contents.extend_from_slice(bytes);
        Ok(())
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        self.storage.write(&self.name, &self.contents)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    /// Checks the behaviour that both implementations must have.
    fn contract(storage: &dyn Storage) {
        assert!(storage.read("a").unwrap().is_none());
        storage.write("a", b"one").unwrap();
        storage.write("b", b"other").unwrap();
        storage.write("a", b"").unwrap();
        assert_eq!(storage.read("a").unwrap().unwrap(), b"");
        assert_eq!(storage.read("b").unwrap().unwrap(), b"other");
        assert_eq!(["b", "c"].map(|name| storage.length(name).unwrap()), [5, 0]);
        assert!(storage.describe("a").contains('a'));
        let mut contents = String::new();
        assert!(storage.open("c").unwrap().is_none());
        let mut file = storage.create("c").unwrap();
        file.append(b"first, ").unwrap();
        file.append(b"second").unwrap();
        assert!(storage.open("c").unwrap().is_none());
        file.commit().unwrap();
        storage.open("c").unwrap().unwrap().read_to_string(&mut contents).unwrap();
        assert_eq!(contents, "first, second");
        storage.rename("c", "b").unwrap();
        assert!(storage.contains("b").unwrap() && !storage.contains("c").unwrap());
        assert!(storage.rename("c", "b").is_err());
        assert_eq!(storage.read("b").unwrap().unwrap(), b"first, second");
        storage.rename("b", "c").unwrap();
        storage.remove("c").unwrap();
        storage.remove("c").unwrap();
        assert!(storage.read("c").unwrap().is_none());
        for contents in [&b"first"[..], b"2nd", &vec![7; OVERWRITTEN_BYTES + 1], b"last"] {
            storage.overwrite("d", contents).unwrap();
            assert!(storage.read("d").unwrap().unwrap().starts_with(contents));
        }
    }

    /// A new file would need free space, which a full disk lacks.
    #[test]
    fn an_overwritten_file_stays_in_place_until_it_must_grow() {
        let folder = tempfile::tempdir().unwrap();
        let storage = DirectoryStorage::open(folder.path()).unwrap();
        let file_after = |length| {
            storage.overwrite("a", &vec![7; length]).unwrap();
            let file = fs::metadata(folder.path().join("a")).unwrap();
            assert_eq!(file.permissions().mode() & 0o777, 0o600);
            (file.ino(), usize::try_from(file.len()).unwrap())
        };
        let first = file_after(10);
        assert_eq!(first.1, OVERWRITTEN_BYTES);
        assert_eq!([file_after(OVERWRITTEN_BYTES), file_after(1)], [first; 2]);
        assert_eq!(file_after(OVERWRITTEN_BYTES + 1).1, 2 * OVERWRITTEN_BYTES);
    }

    #[test]
    fn files_are_replaced_whole() {
        let folder = tempfile::tempdir().unwrap();
        contract(&DirectoryStorage::open(&folder.path().join("made/anew")).unwrap());
        contract(&MemoryStorage::default());
    }

    #[test]
    fn a_folder_has_one_owner_and_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().join("data");
        let owner = DirectoryStorage::open(&inner).unwrap();
        owner.write("a", b"x").unwrap();
        assert!(matches!(DirectoryStorage::open(&inner), Err(StorageError::InUse(_))));
        drop(owner);
        let next = DirectoryStorage::open(&inner).unwrap();
        assert_eq!(next.read("a").unwrap().unwrap(), b"x");
        for (path, mode) in [(inner.clone(), 0o700), (inner.join("a"), 0o600)] {
            let permissions = fs::metadata(path).unwrap().permissions();
            assert_eq!(permissions.mode() & 0o777, mode);
        }
    }

    #[test]
    fn only_disk_storage_reports_free_space() {
        let folder = tempfile::tempdir().unwrap();
        let storage = DirectoryStorage::open(&folder.path().join("data")).unwrap();
        assert!(storage.available().unwrap().is_some_and(|bytes| bytes > 0));
        assert_eq!(MemoryStorage::default().available().unwrap(), None);
        fs::remove_dir_all(folder.path().join("data")).unwrap();
        assert!(storage.available().is_err());
    }

    #[test]
    fn a_refusal_names_the_path() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("plain"), b"").unwrap();
        let error = DirectoryStorage::open(&folder.path().join("plain")).unwrap_err();
        assert!(error.to_string().contains("plain"), "{error}");
    }
}
