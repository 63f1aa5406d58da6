//! The login of the command line, for the client port and for admin HTTP.

use std::ffi::OsString;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chickadee_base::types::text_file;
use chickadee_system::config::keys;
use chickadee_system::config::load::{PASSWORD_VARIABLE, USER_VARIABLE};
use chickadee_system::config::settings::find;
use chickadee_system::runtime::input_file::InputFile;

use crate::cli::failure::Failure;
use crate::cli::sources::machine;

/// The largest password file.
const FILE_MAX: usize = 1 << 20;

/// Returns the password file that a node with the variables of this process would use.
fn password_file() -> Option<PathBuf> {
    let row = find(keys::PASSWORD_FILE)?;
    match std::env::var_os(row.variable()) {
        Some(path) => (!path.is_empty()).then(|| path.into()),
        None => machine().credentials.remove(row.credential?),
    }
}

/// Returns the given password. In a node's container, the default is the first of its own file.
pub(super) fn password() -> Result<Option<OsString>, Failure> {
    let given = std::env::var_os(PASSWORD_VARIABLE);
    if given.is_some() || std::env::var_os(USER_VARIABLE).is_some() {
        return Ok(given);
    }
    let Some(path) = password_file() else { return Ok(None) };
    let fault = |why: String| {
        Failure::Usage(format!("cannot read the password file {}: {why}", path.display()))
    };
    let file = InputFile::read(&path, FILE_MAX).map_err(|it| fault(it.to_string()))?;
    let text = file.text().map_err(|error| fault(format!("it {error}")))?;
    Ok(text_file::entries(&text).next().map(|(_, line)| line.into()))
}

/// Returns the value of an `Authorization` header, if a user or a password is given.
pub(super) fn basic_authorization() -> Result<Option<String>, Failure> {
    let parts = [std::env::var_os(USER_VARIABLE), password()?];
    if parts.iter().all(Option::is_none) {
        return Ok(None);
    }
    let login = parts.map(|part| part.unwrap_or_default().into_encoded_bytes()).join(&b':');
    Ok(Some(format!("Basic {}", STANDARD.encode(login))))
}
