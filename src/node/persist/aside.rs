//! Files that a node could not use. They are renamed, so that the next write does not replace them.
//!
//! The file `name` becomes `name-unused-1`, or takes the next free number. An operator removes it.

use std::io;

use super::storage::{Storage, StorageError};

/// The maximum number of files that can be set aside for each name.
const FILES_MAX: usize = 9;

/// Returns all names under which the file `name` can be set aside.
pub fn unused_names(name: &str) -> impl Iterator<Item = String> {
    (1..=FILES_MAX).map(move |number| format!("{name}-unused-{number}"))
}

/// Counts the files that were set aside from `name`.
pub(crate) fn count_unused(storage: &dyn Storage, name: &str) -> Result<usize, StorageError> {
    unused_names(name).map(|unused| storage.contains(&unused).map(usize::from)).sum()
}

/// Renames the file `name` to its first free name, and returns its new location. After an error the
/// file still has its old name.
pub(crate) fn set_aside(storage: &dyn Storage, name: &str) -> Result<String, StorageError> {
    for unused in unused_names(name) {
        if !storage.contains(&unused)? {
            storage.rename(name, &unused)?;
            return Ok(storage.describe(&unused));
        }
    }
    let source = io::Error::other(format!("{FILES_MAX} files named {name}-unused-* exist already"));
    Err(StorageError::Io { what: "cannot set aside", path: storage.describe(name), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persist::MemoryStorage;

    #[test]
    fn no_file_replaces_another() {
        let storage = MemoryStorage::default();
        for unused in unused_names("file") {
            storage.write("file", unused.as_bytes()).unwrap();
            assert_eq!(set_aside(&storage, "file").unwrap(), storage.describe(&unused));
        }
        storage.write("file", b"one too many").unwrap();
        assert!(set_aside(&storage, "file").is_err());
        assert_eq!(storage.read("file").unwrap().unwrap(), b"one too many");
        for unused in unused_names("file") {
            assert_eq!(storage.read(&unused).unwrap().unwrap(), unused.as_bytes());
        }
        storage.remove("file-unused-4").unwrap();
        assert_eq!(count_unused(&storage, "file").unwrap(), FILES_MAX - 1);
        assert_eq!(set_aside(&storage, "file").unwrap(), storage.describe("file-unused-4"));
    }
}
