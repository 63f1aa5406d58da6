//! The user of a service, and what the kernel lets it do.
//!
//! Other programs do the work. A static program cannot look up users, and only a process with the
//! user's ids gets the kernel's own answer, which includes access control lists.

use std::path::Path;
use std::process::Command;

/// The highest id that systemd gives to a temporary user.
const TEMPORARY_ID: u32 = 65_519;

/// A user with its groups.
pub(super) struct Account {
    pub(super) id: u32,
    pub(super) home: String,
    /// The ids of the groups, the primary one first.
    groups: Vec<String>,
}

/// Returns the output of a lookup; `None` if it finds nothing, or the host lacks the program.
pub(super) fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let done = Command::new(program).args(arguments).output().ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).into_owned())
}

impl Account {
    /// Looks up a user.
    pub(super) fn named(name: &str) -> Option<Self> {
        let entry = output_of("getent", &["passwd", "--", name])?;
        let [_, _, id, group, _, home, ..] = entry.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        let groups = output_of("id", &["-G", "--", name]).unwrap_or_else(|| group.to_owned());
        let groups = groups.split_whitespace().map(str::to_owned).collect();
        Some(Self { id: id.parse().ok()?, home: home.to_owned(), groups })
    }

    /// Returns a user like the one that `DynamicUser` creates.
    pub(super) fn temporary() -> Self {
        Self { id: TEMPORARY_ID, home: "/".to_owned(), groups: vec![TEMPORARY_ID.to_string()] }
    }

    /// Adds a group. One that does not exist yet owns no file, and is skipped.
    pub(super) fn add_group(&mut self, name: &str) {
        let entry = output_of("getent", &["group", "--", name]);
        self.groups.extend(entry.and_then(|entry| Some(entry.split(':').nth(2)?.to_owned())));
    }

    /// Returns whether `test OPERATOR PATH` succeeds for this user in the working folder `from`.
    pub(super) fn passes(&self, operator: &str, path: &Path, from: &Path) -> Result<bool, String> {
        let mut command = Command::new("setpriv");
        command.current_dir(from).arg(format!("--reuid={}", self.id));
        command.args(self.groups.first().map(|group| format!("--regid={group}")));
        command.args(["--groups", &self.groups.join(","), "test", operator]).arg(path);
        let done = command.output().map_err(|error| format!("cannot run setpriv: {error}"))?;
        match String::from_utf8_lossy(&done.stderr).lines().next() {
            Some(error) if !done.status.success() => Err(error.to_owned()),
            _ => Ok(done.status.success()),
        }
    }
}
