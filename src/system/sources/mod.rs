//! Reads the sources of settings, which `config` only interprets: the file, the environment and
//! the properties of the `machine`.

mod machine;

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

use chickadee_base::rng::Randomness;
pub use machine::{Folders, this_machine};
use zeroize::Zeroizing;

use crate::config::Config;
use crate::config::embedded::{self, Instance};
use crate::config::load::{ConfigError, FileText, Machine};
use crate::runtime::input_file::InputFile;

/// The largest settings file.
const FILE_MAX: usize = 1 << 20;

/// The variable that names the folder of *credentials*: private copies of secret files, which
/// systemd passes to a service.
pub const CREDENTIALS_VARIABLE: &str = "CREDENTIALS_DIRECTORY";

/// The variable that names the data folder of a service or a container.
pub const STATE_VARIABLE: &str = "STATE_DIRECTORY";

impl Config {
    /// Returns the settings for one instance of the service `name`. `CHICKADEE_*` variables
    /// override its defaults, which suit instances that never return:
    ///
    /// | setting | default |
    /// |---|---|
    /// | `cluster.name` | `name` |
    /// | `node.name` | `name` with a random suffix |
    /// | `node.data_dir` | a temporary folder, which the node removes when it stops |
    /// | `snapshot.enabled` | `false` |
    /// | `cluster.minority` | `serve` |
    /// | `cluster.on_stop` | `leave` |
    /// | `cluster.ring_grace` | 5 seconds |
    /// | `memory.limit` | 64 MiB |
    /// | `client.listen`, `admin.listen` | off |
    /// | `peer.listen` | a free port on loopback |
    /// | `gossip.listen`, `gossip.advertise` | a free port at the IP address of the peer port |
    ///
    /// An absent instance is not awaited, even if the others must evict keys to replace its copies.
    ///
    /// Instances without a quorum go on by themselves, because no operator would run `form`. Both
    /// sides of a split can then grant the same lock, so locks need `cluster.minority = "refuse"`.
    ///
    /// Without variables, the node is a cluster of its own, which suits unit tests.
    ///
    /// # Errors
    ///
    /// Fails if `name` is not a valid cluster name, or a variable is unknown or has a wrong value.
    ///
    /// # Examples
    ///
    /// ```
    /// # use chickadee_system::config::{Config, load::ConfigError};
    /// let config = Config::for_service("shop")?;
    /// assert!(config.node.name.as_str().starts_with("shop-"));
    /// # Ok::<(), ConfigError>(())
    /// ```
    pub fn for_service(name: &str) -> Result<Self, ConfigError> {
        let rng = Randomness::from_system();
        let folder = env::temp_dir().join(format!("chickadee-{:016x}", rng.next_u64()));
        let instance = Instance { service: name, number: rng.below(1 << 32), folder };
        // The service's systemd credentials are its own, even one that is named `secret`.
        instance.load(&environment(), machine_with(None))
    }

    /// Reads a settings file as `chickadee serve --config` does: with the program's defaults and
    /// systemd's credentials, and overridden by `CHICKADEE_*` variables.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or a setting is wrong. The error has its line and column.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let text = read_settings(path.as_ref())?;
        let file = FileText { path: &path.as_ref().display().to_string(), text: &text };
        Ok(embedded::load_file(file, &environment(), &machine())?.config)
    }
}

/// Returns the properties of this machine, including the user's folders and the folder of this
/// process's credentials.
pub fn machine() -> Machine {
    machine_with(env::var_os(CREDENTIALS_VARIABLE).map(PathBuf::from))
}

/// Like [`machine()`], with another folder of credentials.
pub fn machine_with(credentials: Option<PathBuf>) -> Machine {
    let folder = |name| env::var_os(name).map(PathBuf::from);
    this_machine(&Folders {
        state: folder(STATE_VARIABLE),
        runtime: folder("RUNTIME_DIRECTORY"),
        state_home: folder("XDG_STATE_HOME"),
        home: folder("HOME"),
        credentials,
    })
}

/// Returns the variables of this process.
pub fn environment() -> BTreeMap<String, String> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

/// Returns the text of a settings file.
pub fn read_settings(path: &Path) -> Result<Zeroizing<String>, ConfigError> {
    let fault = |message| ConfigError::Unreadable { path: path.display().to_string(), message };
    let file = InputFile::read(path, FILE_MAX).map_err(|error| fault(error.to_string()))?;
    file.text().map_err(|error| fault(format!("it {error}")))
}
