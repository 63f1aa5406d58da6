//! The earlier backups of `export --keep`. The newest is always `NAME.rdb`. When it is replaced, it
//! becomes `NAME-TIME.rdb`, with the time in UTC at which it was written.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use chickadee_base::types::{ByteSize, WallMillis};
use chickadee_node::admin::status::Stamp;

use crate::cli::export::file::is_intact;
use crate::cli::export::partial::folder_of;
use crate::cli::failure::Failure;

/// The backups of one target.
#[derive(Debug)]
pub(super) struct Rotation {
    newest: PathBuf,
    /// The number of backups that stay, including the newest.
    keep: usize,
}

impl Rotation {
    pub(super) fn new(newest: &Path, keep: u16) -> Self {
        Self { newest: newest.to_owned(), keep: keep.into() }
    }

    /// Returns the existing backups, newest first.
    pub(super) fn backups(&self) -> Result<Vec<PathBuf>, Failure> {
        let folder = folder_of(&self.newest);
        let list = || -> io::Result<Vec<PathBuf>> {
            let mut found = Vec::new();
            for entry in fs::read_dir(folder)? {
                let path = self.newest.with_file_name(entry?.file_name());
                found.extend(self.is_dated(&path).then_some(path));
            }
            found.sort();
            found.extend(self.newest.try_exists()?.then(|| self.newest.clone()));
            found.reverse();
            Ok(found)
        };
        list().map_err(|error| cannot("list", folder, &error))
    }

    /// Gives the newest backup its dated name, before it is replaced.
    pub(super) fn set_aside(&self) -> Result<(), Failure> {
        let failure = |error: io::Error| cannot("keep", &self.newest, &error);
        let metadata = match fs::metadata(&self.newest) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found.map_err(failure)?,
        };
        let seconds = u32::try_from(metadata.mtime()).unwrap_or(0);
        let mut millis =
            u64::from(seconds) * 1000 + metadata.mtime_nsec().unsigned_abs() / 1_000_000;
        // Some file systems store only whole seconds.
        while self.dated(&time_text(millis)).exists() {
            millis += 1;
        }
        let dated = self.dated(&time_text(millis));
        // With a link, the usual name exists throughout. Not every volume supports links.
        fs::hard_link(&self.newest, &dated)
            .or_else(|_| fs::rename(&self.newest, &dated))
            .map_err(failure)
    }

    /// Removes the oldest backups, after a new one is on disk.
    pub(super) fn prune(&self) -> Result<(), Failure> {
        for path in self.backups()?.iter().skip(self.keep) {
            fs::remove_file(path).map_err(|error| cannot("remove", path, &error))?;
        }
        Ok(())
    }

    /// Removes the surplus backups before a new one is on disk, and returns them. The newest intact
    /// backup is among those that stay.
    pub(super) fn make_room(&self) -> Result<Vec<PathBuf>, Failure> {
        let mut backups = self.backups()?;
        if backups.len() <= self.keep {
            return Ok(Vec::new());
        }
        for index in 0..backups.len() {
            let path = &backups[index];
            if is_intact(path).map_err(|error| cannot("read", path, &error))? {
                backups[..=index].rotate_right(1);
                break;
            }
        }
        let surplus = backups.split_off(self.keep);
        for path in &surplus {
            fs::remove_file(path).map_err(|error| cannot("remove", path, &error))?;
        }
        Ok(surplus)
    }

    /// Describes each backup, because the image has no program that lists files.
    pub(super) fn notes(&self) -> Result<Vec<String>, Failure> {
        let describe = |path: PathBuf| {
            let metadata = fs::metadata(&path).map_err(|error| cannot("read", &path, &error))?;
            Ok(format!("Kept: {} ({})", path.display(), ByteSize(metadata.len())))
        };
        self.backups()?.into_iter().map(describe).collect()
    }

    fn dated(&self, time: &str) -> PathBuf {
        let mut name = self.newest.file_stem().unwrap_or_default().to_owned();
        name.push(format!("-{time}"));
        let extension = self.newest.extension().unwrap_or_default();
        self.newest.with_file_name(name).with_added_extension(extension)
    }

    fn is_dated(&self, path: &Path) -> bool {
        let shape = |time: &str| time.replace(|it: char| it.is_ascii_digit(), "0");
        let example = time_text(0);
        let mut parts = path.as_os_str().as_encoded_bytes().windows(example.len());
        parts.any(|part| {
            str::from_utf8(part)
                .is_ok_and(|it| shape(it) == shape(&example) && self.dated(it) == path)
        })
    }
}

/// Formats a time without colons, which some volumes and `kubectl cp` refuse.
fn time_text(millis: u64) -> String {
    Stamp(WallMillis(millis)).to_string().replace(':', "")
}

fn cannot(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot {action} {}: {error}", path.display()))
}
