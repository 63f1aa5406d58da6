//! Finds the programs of the real servers that tests compare Chickadee with.

use std::env;
use std::path::{Path, PathBuf};

use super::skip::skip;

/// A real server. `.ci/install` installs all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    /// The `redis-server` in `PATH`: Redis 7.0 on Debian 12.
    Redis7,
    /// Redis 8.8, from conda-forge.
    Redis8,
    /// Valkey 9.1, from conda-forge.
    Valkey,
}

impl Server {
    /// Returns the path of the server's program. If the program is not installed, reports the
    /// calling test as skipped and returns `None`.
    #[track_caller]
    pub(crate) fn program(self) -> Option<PathBuf> {
        let program = self.find();
        if program.is_none() {
            skip(&format!("{self:?} is not installed; `.ci/install` installs it"));
        }
        program
    }

    /// Returns the path of the server's program, if it is installed.
    pub(crate) fn find(self) -> Option<PathBuf> {
        match self {
            Self::Redis7 => in_path("redis-server"),
            Self::Redis8 => in_cache("redis-server-8.8.0/bin/redis-server"),
            Self::Valkey => in_cache("valkey-server-9.1.0/bin/valkey-server"),
        }
    }
}

fn in_path(name: &str) -> Option<PathBuf> {
    let folders = env::var_os("PATH")?;
    env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file())
}

fn in_cache(program: &str) -> Option<PathBuf> {
    let cache = env::var_os("XDG_CACHE_HOME").filter(|path| !path.is_empty()).map(PathBuf::from);
    let cache = cache.or_else(|| Some(Path::new(&env::var_os("HOME")?).join(".cache")))?;
    Some(cache.join("chickadee").join(program)).filter(|path| path.is_file())
}
