//! Reads the sources of settings: the file, the environment, the flags and the machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chickadee_system::config::load::{
    FileText, Flag, HOME_VARIABLE, Loaded, Machine, Sources, load, service_variables,
};
use chickadee_system::runtime::input_file::is_absent;
pub(super) use chickadee_system::sources::{CREDENTIALS_VARIABLE, STATE_VARIABLE};
use chickadee_system::sources::{environment, machine_with, read_settings};
use zeroize::Zeroizing;

use crate::cli::failure::Failure;

/// The settings file that is read if it exists and no other is named.
pub(super) const DEFAULT_FILE: &str = "/etc/chickadee/chickadee.toml";

/// The folder from which the systemd units load the credentials. Each file has the name of its
/// credential.
pub(super) const UNIT_FILES: &str = "/etc/chickadee";

/// The variable in which the systemd units name [`UNIT_FILES`].
pub(super) const CONFIGURATION_VARIABLE: &str = "CONFIGURATION_DIRECTORY";

/// The explanation for a unit that gets no credentials.
pub(super) const NO_CREDENTIALS: &str = "systemd passes no credentials, which needs version 247 \
    and `LoadCredential=`, so the node's user must be able to read the secret and the password";

/// Returns whether this process belongs to one of the units, but has got no credentials.
pub(super) fn lacks_credentials() -> bool {
    std::env::var_os(CREDENTIALS_VARIABLE).is_none()
        && std::env::var_os(CONFIGURATION_VARIABLE).is_some_and(|folder| folder == UNIT_FILES)
}

/// Returns the properties of this machine. A unit without credentials uses their source files, so
/// that a password is never ignored.
pub(super) fn machine() -> Machine {
    let handed = std::env::var_os(CREDENTIALS_VARIABLE).map(PathBuf::from);
    machine_with(if lacks_credentials() { Some(UNIT_FILES.into()) } else { handed })
}

/// Loads settings as `serve` does.
pub(super) fn settings(file: Option<&Path>, flags: &[Flag], form: bool) -> Result<Loaded, Failure> {
    load_on(&machine(), environment(), file, flags, form)
}

/// Loads settings as `serve` does under systemd. If this process has no credentials, it uses the
/// files in `UNIT_FILES`, which systemd would pass as credentials.
pub(super) fn service_settings(file: Option<&Path>, flags: &[Flag]) -> Result<Loaded, Failure> {
    let handed = std::env::var_os(CREDENTIALS_VARIABLE).map(PathBuf::from);
    let credentials = handed.unwrap_or_else(|| PathBuf::from(UNIT_FILES));
    load_on(&machine_with(Some(credentials)), environment(), file, flags, false)
}

/// Loads settings as `serve` does on this machine and with these variables.
pub(super) fn load_on(
    machine: &Machine,
    mut environment: BTreeMap<String, String>,
    file: Option<&Path>,
    flags: &[Flag],
    form: bool,
) -> Result<Loaded, Failure> {
    let text = match file {
        Some(path) => Some((path.display().to_string(), read(path)?)),
        None if !is_absent(DEFAULT_FILE) => {
            Some((DEFAULT_FILE.to_owned(), read(Path::new(DEFAULT_FILE))?))
        }
        None => None,
    };
    // Release 0.1.0 takes `~/data` as a relative path, and creates the folder `~`. If that folder
    // exists, let `~` expand to it rather than to the home folder, so that an upgraded node still
    // finds its files.
    if Path::new("~").is_dir() {
        environment.insert(HOME_VARIABLE.to_owned(), "./~".to_owned());
    }
    let sources = Sources {
        file: text.as_ref().map(|(path, text)| FileText { path, text }),
        environment: &environment,
        flags,
        form,
        machine,
    };
    load(&sources).map_err(|error| Failure::Usage(error.to_string()))
}

/// Returns the names of the environment variables that start with `CHICKADEE_`, but are ignored
/// because Kubernetes set them to describe a service. Returns `None` if there are none.
pub(super) fn ignored_variables() -> Option<String> {
    let environment = environment();
    let names = service_variables(&environment);
    (!names.is_empty()).then(|| names.join(" "))
}

fn read(path: &Path) -> Result<Zeroizing<String>, Failure> {
    read_settings(path).map_err(|error| Failure::Usage(error.to_string()))
}
