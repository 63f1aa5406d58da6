//! Properties of the host that determine default settings: name, memory, data folder and
//! credentials.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::config::load::Machine;
use crate::config::settings::SETTINGS;
use crate::types::ByteSize;
use crate::types::node::NAME_MAX;

/// The number of bytes that are read to decide whether a credential is blank.
const BLANK_CHECK_BYTES: u64 = 4096;
/// The mount point of the control groups.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The data folder of a node that runs as a system service.
const SYSTEM_DATA_DIR: &str = "/var/lib/chickadee";

/// The folders that are named by environment variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Folders {
    /// `$STATE_DIRECTORY`: the service manager's folder for the node's data.
    pub state: Option<PathBuf>,
    /// `$RUNTIME_DIRECTORY`: the service manager's folder for the node's sockets.
    pub runtime: Option<PathBuf>,
    /// `$XDG_STATE_HOME`.
    pub state_home: Option<PathBuf>,
    /// `$HOME`.
    pub home: Option<PathBuf>,
    /// `$CREDENTIALS_DIRECTORY`.
    pub credentials: Option<PathBuf>,
}

/// Inspects the host.
pub(crate) fn this_machine(folders: &Folders) -> Machine {
    let Folders { state, runtime, state_home, home, credentials: folder } = folders;
    let given = |folder: &Option<PathBuf>| folder.clone().filter(|folder| folder.is_absolute());
    let system = rustix::system::uname();
    Machine {
        host_name: as_name(&system.nodename().to_string_lossy()),
        total_memory: total_memory(),
        data_dir: given(state).unwrap_or_else(|| data_dir(state_home.as_deref(), home.as_deref())),
        runtime_dir: given(runtime),
        credentials: folder.as_deref().map(credentials).unwrap_or_default(),
    }
}

/// Returns the credentials (files with secrets that systemd passes to a service) in `folder` that
/// belong to a setting.
///
/// Blank ones are skipped: a service unit passes a blank credential if its source file is missing.
/// An unreadable one counts as present, so that the node fails instead of starting without it.
fn credentials(folder: &Path) -> BTreeMap<&'static str, PathBuf> {
    if !folder.is_absolute() {
        return BTreeMap::new();
    }
    let known = SETTINGS.iter().filter_map(|row| row.credential);
    let files = known.map(|name| (name, folder.join(name)));
    let is_there = |path: &Path| match is_blank(path) {
        Ok(blank) => !blank,
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    };
    files.filter(|(_, path)| is_there(path)).collect()
}

/// Returns whether the first [`BLANK_CHECK_BYTES`] of a file are all white space.
fn is_blank(path: &Path) -> io::Result<bool> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(BLANK_CHECK_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes.trim_ascii().is_empty())
}

/// Converts a host name to a valid node name.
fn as_name(host: &str) -> String {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    host.chars().map(|c| if fits(c) { c } else { '-' }).take(NAME_MAX).collect()
}

fn data_dir(state_home: Option<&Path>, home: Option<&Path>) -> PathBuf {
    if rustix::process::geteuid().is_root() || Path::new(SYSTEM_DATA_DIR).is_dir() {
        return PathBuf::from(SYSTEM_DATA_DIR);
    }
    match (state_home, home) {
        (Some(state), _) if state.is_absolute() => state.join("chickadee"),
        (_, Some(home)) => home.join(".local/state/chickadee"),
        (_, None) => PathBuf::from(SYSTEM_DATA_DIR),
    }
}

/// Returns the resident memory of this process; `None` if it cannot be read.
pub(crate) fn resident_memory() -> Option<ByteSize> {
    let pages = fs::read_to_string("/proc/self/statm").ok()?;
    let resident: u64 = pages.split(' ').nth(1)?.parse().ok()?;
    Some(ByteSize(resident.saturating_mul(rustix::param::page_size() as u64)))
}

/// Returns the user and system CPU time of this process; `None` if they cannot be read.
pub(crate) fn processor_time() -> Option<(Duration, Duration)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program may have spaces; it ends with the last parenthesis.
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut ticks = fields.split(' ').skip(11).map(str::parse::<u64>);
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    let mut next = || Some(Duration::from_millis(ticks.next()?.ok()? * 1_000 / per_second));
    Some((next()?, next()?))
}

/// Returns the machine's memory, or the control group's limit if that is lower. `/proc/meminfo` is
/// not used, because a hardened service unit may hide it.
fn total_memory() -> ByteSize {
    let info = rustix::system::sysinfo();
    let unit = u64::from(info.mem_unit.max(1));
    #[expect(clippy::useless_conversion, reason = "narrower than u64 on 32-bit machines")]
    let machine = u64::from(info.totalram).saturating_mul(unit);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = group_limit(Path::new(CGROUP_ROOT), &groups);
    ByteSize(limit.map_or(machine, |limit| limit.min(machine)))
}

/// Returns the lowest memory limit of the groups in `/proc/self/cgroup` and their ancestors.
/// Supports version 2 (`0::/path`) and version 1 (`n:memory:/path`).
///
/// `memory.high` counts as a limit too: above it a process is not killed, but throttled so much
/// that its peers consider it dead. In a container, version 1 shows the limits of outer groups only
/// in `memory.stat`.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (mount, files) = match controllers {
            "" => (root.to_owned(), ["memory.max", "memory.high"]),
            list if list.split(',').any(|name| name == "memory") => {
                (root.join("memory"), ["memory.limit_in_bytes", "memory.stat"])
            }
            _ => continue,
        };
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            limits.extend(files.iter().filter_map(|file| limit_in(&mount.join(group).join(file))));
        }
    }
    limits.into_iter().min()
}

/// Returns the limit in a control group's file, or `None` if the file is missing or says `max`.
fn limit_in(file: &Path) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let in_statistics =
        text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    in_statistics.unwrap_or(&text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_has_a_name_and_memory() {
        let machine = this_machine(&Folders::default());
        assert!(machine.host_name.parse::<crate::types::NodeName>().is_ok());
        assert!(machine.total_memory.0 > 1 << 20);
    }

    #[test]
    fn only_known_non_blank_credentials_are_found() {
        let folder = tempfile::tempdir().unwrap();
        assert!(credentials(folder.path()).is_empty());
        fs::write(folder.path().join("secret"), b"x").unwrap();
        fs::write(folder.path().join("unknown"), b"x").unwrap();
        fs::write(folder.path().join("password"), b" \n").unwrap();
        let found = credentials(folder.path());
        assert_eq!(found, BTreeMap::from([("secret", folder.path().join("secret"))]));
        let no_folder = folder.path().join("secret");
        assert_eq!(credentials(&no_folder).len(), 2, "unreadable credentials count as present");
        assert!(credentials(Path::new("")).is_empty(), "a variable that is set to nothing");
    }

    #[test]
    fn host_names_become_valid_node_names() {
        assert_eq!(as_name("a b.c!"), "a-b.c-");
        assert_eq!(as_name(&"x".repeat(100)).len(), NAME_MAX);
    }

    #[test]
    fn the_lowest_limit_of_all_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let groups = "0::/a/b\n5:cpu,memory:/c\n6:cpu:/d\nnonsense\n";
        for (file, text, expected) in [
            ("a/b/memory.max", "max\n", None),
            ("d/memory.max", "1\n", None),
            ("a/memory.max", "900\n", Some(900)),
            ("a/b/memory.high", "800\n", Some(800)),
            ("memory.high", "850\n", Some(800)),
            ("memory/c/memory.limit_in_bytes", "700\n", Some(700)),
            ("memory/memory.stat", "cache 5\nhierarchical_memory_limit 600\nrss 4\n", Some(600)),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(group_limit(root.path(), groups), expected, "{file}");
        }
    }
}
