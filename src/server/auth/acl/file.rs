//! Reads users from the files named in the settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chickadee_base::log;
use chickadee_base::types::text_file::{self, EncodingError};
use chickadee_system::config::{ClientConfig, keys};
use chickadee_system::runtime::input_file::{InputFile, ReadError};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::auth::acl::Users;
use crate::auth::acl::user::{DEFAULT, User};
use crate::auth::password::{Passwords, PasswordsError};
use crate::limits::{ACL_FILE_MAX, USERS_MAX};

/// An error in reading the users. At startup it is fatal. On a reload, the node keeps its current
/// users.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum UsersError {
    /// A file could not be read.
    #[error("{setting} {}: cannot be read: {source}", path.display())]
    Read {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A file exceeds the size limit.
    #[error("{setting} {}: has more than {ACL_FILE_MAX} bytes", path.display())]
    TooLarge {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
    },
    /// A file is not text in a known encoding.
    #[error("{setting} {}: {source}", path.display())]
    Encoding {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The encoding error.
        source: EncodingError,
    },
    /// The password file is invalid.
    #[error("{} {}: {source}", keys::PASSWORD_FILE, path.display())]
    Passwords {
        /// The file.
        path: PathBuf,
        /// The error in its contents.
        source: PasswordsError,
    },
    /// A line of the ACL file is invalid.
    #[error("{}:{line}: {message}", path.display())]
    Line {
        /// The file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// A description of the error.
        message: String,
    },
    /// The user `default` needs no password, although clients can connect from other hosts.
    #[error(
        "{} {}: the user `default` needs no password, and clients are received beyond loopback: give it \
         a password, turn it off, or set client.danger_allow_anonymous",
        keys::ACL_FILE, path.display()
    )]
    Open {
        /// The file.
        path: PathBuf,
    },
}

impl Users {
    /// Reads the files named in the settings.
    pub fn read(config: &ClientConfig) -> Result<Self, UsersError> {
        let passwords = match &config.password_file {
            Some(path) => {
                let text = read(keys::PASSWORD_FILE, path)?;
                let passwords = Passwords::from_lines(&text);
                let wrong = |source| UsersError::Passwords { path: path.clone(), source };
                Some(passwords.map_err(wrong)?)
            }
            None => None,
        };
        let Some(path) = &config.acl_file else {
            return Ok(Self::with_passwords(passwords));
        };
        let text = read(keys::ACL_FILE, path)?;
        let users = parse(&text).map_err(|(line, message)| UsersError::Line {
            path: path.clone(),
            line,
            message,
        })?;
        if users.is_empty() {
            let file = path.display();
            log::warn!(%file, "the ACL file defines no user, so `default` may do everything");
        }
        if passwords.is_some() && users.iter().any(|user| user.name() == DEFAULT) {
            log::warn!(
                file = %path.display(),
                "the password file is not used: the ACL file defines the user `default`"
            );
        }
        let users = Self::of(users, passwords);
        if users.allows_anonymous()
            && config.lets_strangers_connect()
            && !config.danger_allow_anonymous
        {
            return Err(UsersError::Open { path: path.clone() });
        }
        Ok(users)
    }
}

fn read(setting: &'static str, path: &Path) -> Result<Zeroizing<String>, UsersError> {
    let file = InputFile::read(path, ACL_FILE_MAX).map_err(|error| match error {
        ReadError::Io(source) => UsersError::Read { setting, path: path.to_owned(), source },
        ReadError::TooLarge(_) => UsersError::TooLarge { setting, path: path.to_owned() },
    })?;
    if file.mode() & 0o007 != 0 {
        let mode = format!("{:03o}", file.mode());
        let file = path.display();
        log::warn!(%file, mode, "a file of passwords is open to other users: run chmod 600");
    }
    file.text().map_err(|source| UsersError::Encoding { setting, path: path.to_owned(), source })
}

/// Parses an ACL file. The error is a line number and a message. The message never quotes the
/// file's text, because any word may be a mistyped password, or part of a password that contains a
/// space.
pub(super) fn parse(text: &str) -> Result<Vec<User>, (usize, String)> {
    let mut users = Vec::new();
    let mut names = BTreeMap::new();
    for (number, line) in text_file::entries(text) {
        let wrong = |message: String| match text_file::hidden_character(line) {
            Some(cause) => (number, format!("{message}; {cause}")),
            None => (number, message),
        };
        let mut words = line.split_ascii_whitespace();
        if words.next() != Some("user") {
            return Err(wrong("a line begins with `user`, or with # for a comment".into()));
        }
        let name = words.next().ok_or_else(|| wrong("`user` needs a name".to_owned()))?;
        if name.contains(char::is_control) {
            return Err(wrong("a name has no control characters".to_owned()));
        }
        if let Some(first) = names.insert(name, number) {
            return Err(wrong(format!("this user is already defined in line {first}")));
        }
        let mut user = User::nobody(name);
        user.apply_all(words).map_err(wrong)?;
        users.push(user);
        if users.len() > USERS_MAX {
            return Err(wrong(format!("more than {USERS_MAX} users")));
        }
    }
    Ok(users)
}
