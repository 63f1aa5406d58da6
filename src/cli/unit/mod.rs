//! The systemd service of a node, so that root's `config check` can judge as the service would.
//!
//! Root reads the files, as it must for the credentials. The service contributes its variables and
//! folders, and its user is tried on each file. A running systemd is asked for the unit's
//! properties, which include drop-ins. Otherwise those of the packaged unit are assumed.
//!
//! `variables` parses systemd's assignments, `account` acts as the user, and `access` lists what
//! that user must be able to do.

mod access;
mod account;
mod variables;

use std::collections::BTreeMap;
use std::path::{self, Path, PathBuf};

use account::{Account, output_of};
use chickadee_system::config::load::{HOME_VARIABLE, Loaded};
use chickadee_system::config::setting::Setting;
use chickadee_system::config::settings::SETTINGS;
use chickadee_system::runtime::input_file::is_absent;
use chickadee_system::sources::{Folders, this_machine};
use rustix::process::geteuid;

use crate::cli::failure::Failure;
use crate::cli::output;
use crate::cli::sources::{self, DEFAULT_FILE, STATE_VARIABLE, UNIT_FILES};

/// The name of the main unit.
const MAIN_UNIT: &str = "chickadee";
/// The folder that exists while systemd manages the host.
const SYSTEMD_MARK: &str = "/run/systemd/system";
/// The first version of systemd that has credentials.
const CREDENTIALS_VERSION: u32 = 247;

/// A unit that runs a node.
pub(super) struct Unit {
    name: String,
    /// The absolute path of the settings; `None` for the default file, which may be absent.
    file: Option<PathBuf>,
    /// The unit's properties, in the format of `systemctl show`.
    properties: String,
}

impl Unit {
    /// Returns the unit with this name. Without a name, returns the unit that reads `file`, if it
    /// is installed and root asks from outside any service or container.
    pub(super) fn find(name: Option<&str>, file: Option<&Path>) -> Result<Option<Self>, Failure> {
        let file = file.map(path::absolute).transpose();
        let file = file
            .map_err(|error| Failure::Usage(format!("cannot find the settings file: {error}")))?;
        let is_root = geteuid().is_root();
        match name {
            Some(_) if !is_root => Err(Failure::Usage("--unit needs root".to_owned())),
            Some(name) => {
                let unit = Self::installed(name.trim_end_matches(".service"), file);
                unit.map(Some).ok_or_else(|| Failure::Usage(format!("there is no unit {name}")))
            }
            None if !is_root || std::env::var_os(STATE_VARIABLE).is_some() => Ok(None),
            None => Ok(reader_of(file.as_deref()).and_then(|name| Self::installed(&name, file))),
        }
    }

    fn installed(name: &str, file: Option<PathBuf>) -> Option<Self> {
        let instance = name.split_once('@').map(|(_, instance)| instance);
        let file = file.or_else(|| Some(format!("{UNIT_FILES}/{}.toml", instance?).into()));
        let properties = shown_properties(name).or_else(|| packaged_properties(name))?;
        Some(Self { name: name.to_owned(), file, properties })
    }

    /// Returns the values of a property that are not empty.
    fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let value = move |line: &'a str| line.strip_prefix(name)?.strip_prefix('=');
        self.properties.lines().filter_map(value).filter(|value| !value.is_empty())
    }

    fn words<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.values(name).flat_map(str::split_whitespace)
    }

    fn user(&self) -> &str {
        self.values("User").next().unwrap_or("root")
    }

    /// Returns whether a running systemd is too old for credentials, or the unit loads none.
    /// `systemctl show` does not print them.
    fn lacks_credentials(&self) -> bool {
        if self.values("FragmentPath").next().is_none() {
            return false;
        }
        let version = output_of("systemctl", &["--version"])
            .and_then(|text| text.split_whitespace().nth(1)?.parse::<u32>().ok());
        let text = output_of("systemctl", &["cat", "--", &format!("{}.service", self.name)]);
        let loads = |line: &str| !line.starts_with(['#', ';']) && line.contains("Credential");
        version.is_some_and(|it| it < CREDENTIALS_VERSION)
            || text.is_some_and(|text| !text.lines().any(loads))
    }

    fn state_folder(&self) -> Option<PathBuf> {
        self.words("StateDirectory").next().map(|name| Path::new("/var/lib").join(name))
    }

    fn runtime_folder(&self) -> Option<PathBuf> {
        self.words("RuntimeDirectory").next().map(|name| Path::new("/run").join(name))
    }

    /// Loads the settings as the service would. Enters its working folder, for relative paths.
    pub(super) fn load_settings(&self) -> Result<Loaded, Failure> {
        output::note(&format!("checking for {}.service, with the user {}", self.name, self.user()));
        let environment = self.environment()?;
        for name in SETTINGS.iter().map(Setting::variable) {
            if std::env::var(&name).is_ok_and(|value| environment.get(&name) != Some(&value)) {
                output::note(&format!("warning: the service does not get this shell's {name}"));
            }
        }
        let folder = self.values("WorkingDirectory").find(|it| it.starts_with('/')).unwrap_or("/");
        std::env::set_current_dir(folder)
            .map_err(|error| Failure::Usage(format!("cannot enter {folder}: {error}")))?;
        let machine = this_machine(&Folders {
            state: self.state_folder(),
            runtime: self.runtime_folder(),
            credentials: Some(UNIT_FILES.into()),
            ..Folders::default()
        });
        sources::load_on(&machine, environment, self.file.as_deref(), &[], false)
    }

    fn environment(&self) -> Result<BTreeMap<String, String>, Failure> {
        let mut environment = BTreeMap::new();
        environment
            .extend(Account::named(self.user()).map(|it| (HOME_VARIABLE.to_owned(), it.home)));
        environment.extend(self.values("Environment").flat_map(variables::of_property));
        for entry in self.values("EnvironmentFiles") {
            let (path, options) = entry.rsplit_once(" (").unwrap_or((entry, ""));
            if options.contains("ignore_errors=yes") && is_absent(path) {
                continue;
            }
            output::note(&format!("reading variables from {path}"));
            let (assignments, warnings) = variables::read_file(Path::new(path))?;
            for warning in warnings {
                output::note(&format!("warning: {path}:{warning}"));
            }
            environment.extend(assignments);
        }
        Ok(environment)
    }
}

/// Returns the name of the packaged unit that reads a settings file.
fn reader_of(file: Option<&Path>) -> Option<String> {
    let Some(file) = file.filter(|file| *file != Path::new(DEFAULT_FILE)) else {
        return Some(MAIN_UNIT.to_owned());
    };
    let name = file.strip_prefix(UNIT_FILES).ok()?.to_str()?;
    Some(match name.strip_suffix(".toml").filter(|name| !name.contains('/')) {
        Some(instance) => format!("{MAIN_UNIT}@{instance}"),
        None => MAIN_UNIT.to_owned(),
    })
}

/// Returns the properties of a unit that a running systemd knows.
fn shown_properties(name: &str) -> Option<String> {
    if is_absent(SYSTEMD_MARK) {
        return None;
    }
    let shown = output_of("systemctl", &["show", "--", &format!("{name}.service")])?;
    shown.lines().any(|line| line == "LoadState=loaded").then_some(shown)
}

/// Returns the properties of a packaged unit, if its file, its user or its variables exist.
fn packaged_properties(name: &str) -> Option<String> {
    let stem = name.replace('@', "-");
    let template = name.split_inclusive('@').next()?;
    let is_installed = !is_absent(format!("/usr/lib/systemd/system/{template}.service"))
        || !is_absent(format!("/etc/default/{stem}"))
        || Account::named(&stem).is_some();
    is_installed.then(|| {
        format!(
            "User={stem}\nStateDirectory={stem}\nRuntimeDirectory={stem}\n\
             EnvironmentFiles=/etc/default/{stem} (ignore_errors=yes)"
        )
    })
}
