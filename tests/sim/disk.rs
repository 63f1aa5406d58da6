//! A host's data folder in memory, which a test can inspect, slow down, stall and break.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chickadee_node::persist::{NewFile, Storage, StorageError, snapshot_file};
use chickadee_system::runtime::tasks::lock;

/// The access at which a stall begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// The next one.
    AnyAccess,
    /// The one after the snapshot was opened for reading.
    Load,
    /// The one after a new snapshot was begun.
    Save,
}

#[derive(Default)]
struct DiskState {
    files: BTreeMap<String, Arc<[u8]>>,
    /// The time that each access takes on a healthy disk, and on a slow one.
    latency: Duration,
    delay: Duration,
    /// A stall that has not begun, and its length.
    armed: Option<(Trigger, Duration)>,
    /// The simulated time at which the last stall ends.
    stalled_until: Duration,
    /// Whether every change of a file fails.
    has_failed: bool,
}

/// Clones share the files, so that a node finds them after a crash.
#[derive(Clone, Default)]
pub(crate) struct SimulatedDisk(Arc<Mutex<DiskState>>);

impl SimulatedDisk {
    /// Sets the time of an access while the disk is healthy.
    pub(crate) fn set_latency(&self, latency: Duration) {
        lock(&self.0).latency = latency;
    }

    /// Delays each access from now on.
    pub(crate) fn set_stall(&self, delay: Duration) {
        lock(&self.0).delay = delay;
    }

    /// Makes the disk stop answering for `span`, from `trigger` on.
    pub(crate) fn stall_at(&self, trigger: Trigger, span: Duration) {
        lock(&self.0).armed = Some((trigger, span));
    }

    pub(crate) fn set_failed(&self, has_failed: bool) {
        lock(&self.0).has_failed = has_failed;
    }

    /// Ends the delays and the failure. A stall that has begun runs to its end.
    pub(crate) fn repair(&self) {
        let mut state = lock(&self.0);
        state.delay = Duration::ZERO;
        state.armed = None;
        state.has_failed = false;
    }

    pub(crate) fn is_stalled(&self, now: Duration) -> bool {
        now < lock(&self.0).stalled_until
    }

    /// Returns the files by name. A file keeps its allocation until it is written again.
    pub(crate) fn files(&self) -> BTreeMap<String, Arc<[u8]>> {
        lock(&self.0).files.clone()
    }

    fn check_writable(&self, name: &str) -> Result<(), StorageError> {
        if !lock(&self.0).has_failed {
            return Ok(());
        }
        let source = std::io::ErrorKind::ReadOnlyFilesystem.into();
        Err(StorageError::Io { what: "cannot write", path: self.describe(name), source })
    }

    fn fire(&self, trigger: Trigger) {
        let mut state = lock(&self.0);
        if let Some((_, span)) = state.armed.take_if(|(armed, _)| *armed == trigger) {
            state.stalled_until = state.stalled_until.max(now() + span);
        }
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

impl Storage for SimulatedDisk {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(lock(&self.0).files.get(name).map(|bytes| bytes.to_vec()))
    }

    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        self.check_writable(name)?;
        lock(&self.0).files.insert(name.to_owned(), contents.into());
        Ok(())
    }

    fn create(&self, name: &str) -> Result<Box<dyn NewFile>, StorageError> {
        self.check_writable(name)?;
        if name == snapshot_file::NAME {
            self.fire(Trigger::Save);
        }
        Ok(Box::new(UnfinishedFile { disk: self.clone(), name: name.into(), contents: Vec::new() }))
    }

    fn open(&self, name: &str) -> Result<Option<Box<dyn Read + Send>>, StorageError> {
        let Some(contents) = lock(&self.0).files.get(name).cloned() else { return Ok(None) };
        if name == snapshot_file::NAME {
            self.fire(Trigger::Load);
        }
        Ok(Some(Box::new(Cursor::new(contents))))
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.check_writable(name)?;
        lock(&self.0).files.remove(name);
        Ok(())
    }

    fn contains(&self, name: &str) -> Result<bool, StorageError> {
        Ok(lock(&self.0).files.contains_key(name))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        self.check_writable(from)?;
        let files = &mut lock(&self.0).files;
        let contents = files.remove(from).ok_or_else(|| StorageError::Io {
            what: "cannot rename",
            path: self.describe(from),
            source: std::io::ErrorKind::NotFound.into(),
        })?;
        files.insert(to.to_owned(), contents);
        Ok(())
    }

    fn describe(&self, name: &str) -> String {
        format!("{name} (in memory)")
    }

    fn stall(&self) -> Duration {
        self.fire(Trigger::AnyAccess);
        let state = lock(&self.0);
        state.latency.max(state.delay).max(state.stalled_until.saturating_sub(now()))
    }
}

struct UnfinishedFile {
    disk: SimulatedDisk,
    name: String,
    contents: Vec<u8>,
}

impl NewFile for UnfinishedFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.contents.extend_from_slice(bytes);
        Ok(())
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        self.disk.write(&self.name, &self.contents)
    }
}
