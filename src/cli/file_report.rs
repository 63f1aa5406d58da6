//! The errors and warnings of the files that a node would read, for `config check` and `doctor`.

use std::fmt::{self, Write};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, Mutex};

use chickadee_node::persist::{NodeFileError, StorageError};
use chickadee_node::{Error, FileGroup, UsersError};
use chickadee_system::config::keys;
use chickadee_system::config::load::{Loaded, Origin};
use chickadee_system::runtime::tasks::lock;
use chickadee_system::tls::{PemError, SecretError};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};

use crate::cli::output;

/// The result of reading one group of files.
#[derive(Clone, Debug)]
pub(super) struct FileReport {
    pub(super) group: FileGroup,
    pub(super) verdict: FileVerdict,
    /// The warnings that a starting node logs.
    pub(super) warnings: Vec<String>,
}

/// Whether a node would start with a group of files. Each message names the file and the cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FileVerdict {
    /// The node would start.
    Good,
    /// The user who runs this command is not permitted to read a file that the settings name.
    Denied(String),
    /// It is unknown whether the node would start. The permissions of a file stop this process, but
    /// may not stop a node that runs as a service: that node has its own user, and the service
    /// manager passes it private copies of its secret files (*credentials*).
    Unchecked(String),
    /// The node would not start.
    Bad(String),
}

/// Reads every group of files.
pub(super) fn file_reports(loaded: &Loaded) -> Vec<FileReport> {
    let report = |group: FileGroup| {
        let (checked, warnings) = with_warnings(|| group.check(&loaded.config));
        let verdict = checked.map_or_else(|error| verdict(&error, loaded), |()| FileVerdict::Good);
        FileReport { group, verdict, warnings }
    };
    FileGroup::ALL.into_iter().map(report).collect()
}

/// Calls `read`, and prints the warnings that it logs. They would be lost otherwise, because only
/// `chickadee serve` sets up a log.
pub(super) fn noting_warnings<T>(read: impl FnOnce() -> T) -> T {
    let (result, warnings) = with_warnings(read);
    note_warnings(&warnings);
    result
}

/// Prints warnings to stderr.
pub(super) fn note_warnings(warnings: &[String]) {
    for warning in warnings {
        output::note(&format!("warning: {warning}"));
    }
}

/// Calls `read`, and returns its result and the warnings that it logs.
fn with_warnings<T>(read: impl FnOnce() -> T) -> (T, Vec<String>) {
    let collector = WarningCollector::default();
    let subscriber = tracing_subscriber::registry().with(collector.clone());
    let result = tracing::subscriber::with_default(subscriber, read);
    let warnings = std::mem::take(&mut *lock(&collector.0));
    (result, warnings)
}

fn verdict(error: &Error, loaded: &Loaded) -> FileVerdict {
    let text = describe(error, loaded.config.security.secret_file.as_deref());
    // The service manager reads a credential as root, and passes a private copy to the node.
    let is_credential = |key: &str| matches!(loaded.origin(key), Origin::Credential(_));
    let (source, belongs_to_service) = match error {
        Error::Secret(SecretError::Exposed { .. }) if is_credential(keys::SECRET_FILE) => {
            return FileVerdict::Unchecked(text);
        }
        Error::Secret(SecretError::Read { source, .. }) => {
            (source, is_credential(keys::SECRET_FILE))
        }
        Error::Users(UsersError::Read { setting, source, .. })
        | Error::Pem(PemError::Read { setting, source, .. }) => (source, is_credential(setting)),
        Error::Storage(StorageError::Io { source, .. })
        | Error::NodeFile(NodeFileError::Storage(StorageError::Io { source, .. })) => {
            (source, true)
        }
        _ => return FileVerdict::Bad(text),
    };
    match source.kind() {
        ErrorKind::PermissionDenied if belongs_to_service => FileVerdict::Unchecked(text),
        ErrorKind::PermissionDenied => FileVerdict::Denied(text),
        _ => FileVerdict::Bad(text),
    }
}

/// Formats an error that prevents a node from starting. An error about the contents of the secret
/// does not include the path, so `secret_file` supplies it.
pub(super) fn describe(error: &Error, secret_file: Option<&Path>) -> String {
    match (error, secret_file) {
        (
            Error::Secret(
                SecretError::TooShort(_)
                | SecretError::TooLong
                | SecretError::Damaged
                | SecretError::OtherCluster(_),
            ),
            Some(path),
        ) => {
            format!("{} {}: {error}", keys::SECRET_FILE, path.display())
        }
        _ => error.to_string(),
    }
}

/// A log layer that keeps the warnings as text.
#[derive(Clone, Default)]
struct WarningCollector(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber> Layer<S> for WarningCollector {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() <= Level::WARN {
            let mut text = WarningText::default();
            event.record(&mut text);
            lock(&self.0).push(text.position + &text.message + &text.details);
        }
    }
}

/// The parts of a warning in the form `file:line: message: detail`.
#[derive(Default)]
struct WarningText {
    position: String,
    message: String,
    details: String,
}

impl Visit for WarningText {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _writing_to_a_string_works = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            "file" => write!(self.position, "{value:?}: "),
            "line" => {
                self.position.truncate(self.position.trim_end().len());
                write!(self.position, "{value:?}: ")
            }
            "reading" | "cause" => write!(self.details, ": {value:?}"),
            name => write!(self.details, " ({name} {value:?})"),
        };
    }
}
