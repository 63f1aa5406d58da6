//! Checks that the service may use its files and folders.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use chickadee_node::FileGroup;
use chickadee_node::persist::storage::LOCK_FILE;
use chickadee_system::config::load::{Loaded, Origin};
use chickadee_system::config::settings::SETTINGS;
use chickadee_system::runtime::input_file::is_absent;

use super::Unit;
use super::account::Account;
use crate::cli::output;
use crate::cli::sources::{DEFAULT_FILE, NO_CREDENTIALS, UNIT_FILES};

/// The folders that each option of a unit hides.
const HIDDEN: [(&str, &[&str]); 2] =
    [("ProtectHome", &["/home", "/root", "/run/user"]), ("PrivateTmp", &["/tmp", "/var/tmp"])];

/// A permission, as an operator of `test` and in words.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Right {
    operator: &'static str,
    verb: &'static str,
}

const ENTER: Right = Right { operator: "-x", verb: "enter" };
const READ: Right = Right { operator: "-r", verb: "read" };
const WRITE: Right = Right { operator: "-w", verb: "write to" };

impl Unit {
    /// Returns an error message for each file or folder that the service may not use.
    pub(in crate::cli) fn denied_files(&self, loaded: &Loaded) -> Vec<String> {
        let mut account = Account::named(self.user()).unwrap_or_else(Account::temporary);
        for group in self.words("Group").chain(self.words("SupplementaryGroups")) {
            account.add_group(group);
        }
        let mut errors = Vec::new();
        let lacks_credentials = self.lacks_credentials();
        if lacks_credentials {
            output::note(&format!("warning: {NO_CREDENTIALS}"));
        }
        for (path, right) in self.needed_rights(loaded, lacks_credentials) {
            if let Some(warning) = self.sandbox_warning(&path, right) {
                output::note(&format!("warning: {}: {warning}", path.display()));
            }
            match self.denial(&account, &path, right) {
                Ok(error) => errors.extend(error.filter(|error| !errors.contains(error))),
                Err(why) => {
                    output::note(&format!("not checked: the permissions of the service: {why}"));
                    break;
                }
            }
        }
        errors
    }

    fn needed_rights(&self, loaded: &Loaded, lacks_credentials: bool) -> Vec<(PathBuf, Right)> {
        let config = &loaded.config;
        let data = &config.node.data_dir;
        let mut needs = vec![(PathBuf::from(UNIT_FILES), ENTER)];
        let file = self.file.clone().unwrap_or_else(|| DEFAULT_FILE.into());
        // A file elsewhere is a draft, whose permissions say nothing about the installed one.
        needs.extend(file.starts_with(UNIT_FILES).then_some((file, READ)));
        for row in SETTINGS.iter().filter(|row| row.key.ends_with("_file")) {
            if lacks_credentials || !matches!(loaded.origin(row.key), Origin::Credential(_)) {
                needs.push((row.show(config).into(), READ));
            }
        }
        needs.extend([(data.clone(), READ), (data.join(LOCK_FILE), WRITE)]);
        needs.extend(FileGroup::DATA_FILES.iter().map(|name| (data.join(name), READ)));
        needs.retain(|(path, _)| !is_absent(path));
        let sockets = config.client.unix_socket.iter().chain([&config.admin.socket]);
        needs.extend(sockets.filter_map(|socket| Some((socket.parent()?.to_owned(), WRITE))));
        needs.push((data.clone(), WRITE));
        // systemd prepares these folders at each start.
        let prepared = [self.runtime_folder(), Some("/run/credentials".into())];
        needs.retain(|(path, _)| !prepared.iter().flatten().any(|it| path.starts_with(it)));
        needs
    }

    /// Describes the first obstacle on the way to `path`. For a folder that the node would create,
    /// it tries the nearest one that exists.
    fn denial(
        &self,
        account: &Account,
        path: &Path,
        right: Right,
    ) -> Result<Option<String>, String> {
        // systemd mounts the state folder, so the folders above it do not matter.
        let state = self.state_folder().filter(|state| path.starts_with(state));
        if state.as_ref().is_some_and(|state| self.is_handed_over(state, account)) {
            return Ok(None);
        }
        let from = state.as_deref().unwrap_or_else(|| Path::new("."));
        let passes = |part: &Path, right: Right| {
            let relative = Path::new(".").join(part.strip_prefix(from).unwrap_or(part));
            account.passes(right.operator, &relative, from)
        };
        let is_inside = |part: &&Path| state.as_ref().is_none_or(|state| part.starts_with(state));
        let mut parts = path.ancestors().filter(is_inside).filter(|part| !is_absent(part));
        let mut obstacle = (parts.next().unwrap_or(from), right);
        if passes(obstacle.0, right)? {
            return Ok(None);
        }
        for folder in parts {
            if !passes(folder, ENTER)? {
                obstacle = (folder, ENTER);
            }
        }
        let (part, Right { verb, .. }) = obstacle;
        let user = self.user();
        Ok(Some(format!(
            "the user {user} may not {verb} {}: change its owner or its mode",
            part.display()
        )))
    }

    /// Returns whether systemd will give the state folder and all its files to the user. It does so
    /// only if the folder itself is new, or belongs to another user.
    fn is_handed_over(&self, state: &Path, account: &Account) -> bool {
        let is_managed = self.values("LoadState").next().is_some() || state.is_symlink();
        is_absent(state) || is_managed && state.metadata().is_ok_and(|it| it.uid() != account.id)
    }

    /// Describes an option of the unit that keeps the service from a path, whoever owns it.
    fn sandbox_warning(&self, path: &Path, right: Right) -> Option<String> {
        let is_listed = |property| {
            let mut listed = self.words(property).flat_map(|word| word.split(':'));
            listed.any(|folder| path.starts_with(folder.trim_start_matches(['-', '+'])))
        };
        let is = |option, value| self.values(option).any(|it| it == value);
        if is_listed("BindPaths") || right != WRITE && is_listed("BindReadOnlyPaths") {
            return None;
        }
        for (option, folders) in HIDDEN {
            if is(option, "yes") && folders.iter().any(|folder| path.starts_with(folder)) {
                return Some(format!("the unit's {option} hides it from the service"));
            }
        }
        let is_writable = is_listed("ReadWritePaths")
            || self.state_folder().is_some_and(|it| path.starts_with(it));
        (right == WRITE && is("ProtectSystem", "strict") && !is_writable)
            .then(|| "the service cannot write there: add it to ReadWritePaths".to_owned())
    }
}
