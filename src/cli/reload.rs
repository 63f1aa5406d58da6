//! Reloads the settings on SIGHUP, and applies those that can change at run time. If the settings
//! or a file that they name are invalid, nothing changes.

use std::path::PathBuf;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info, warn};

use crate::cli::args::ServeArgs;
use crate::cli::failure::Failure;
use crate::cli::logging::Level;
use crate::cli::service::ServiceManager;
use crate::cli::sources;
use crate::config::Config;
use crate::config::keys;
use crate::config::load::{Flag, Origin};
use crate::node::Node;

/// The sources of the settings, and their current values.
pub(super) struct Reload {
    file: Option<PathBuf>,
    flags: Vec<Flag>,
    form: bool,
    /// The settings in effect.
    config: Config,
    level: Level,
    hangups: Signal,
}

impl Reload {
    /// Registers for SIGHUP. `config` and `level` are the settings and the log filter in effect.
    pub(super) fn new(args: &ServeArgs, config: Config, level: Level) -> Result<Self, Failure> {
        let fault = |error| Failure::Failed(format!("cannot receive signals: {error}"));
        Ok(Self {
            file: args.config.clone(),
            flags: args.settings.0.clone(),
            form: args.form,
            config,
            level,
            hangups: signal(SignalKind::hangup()).map_err(fault)?,
        })
    }

    /// Reloads the settings at each SIGHUP. Never returns.
    pub(super) async fn follow(mut self, node: &Node, manager: &ServiceManager) {
        while self.hangups.recv().await.is_some() {
            manager.reloading(node);
            let reloaded = self.reload_once(node);
            node.note_reload(reloaded.is_ok());
            if let Err(why) = reloaded {
                error!("the settings were not applied, the previous ones stay: {why}");
            }
            manager.reloaded(node);
        }
        // Not reached in practice: the signal stream does not end.
        std::future::pending::<()>().await;
    }

    fn reload_once(&mut self, node: &Node) -> Result<(), String> {
        let loaded = sources::settings(self.file.as_deref(), &self.flags, self.form)
            .map_err(|failure| failure.message().unwrap_or("failed").to_owned())?;
        let (config, reloaded) =
            self.config.reloaded(&loaded).map_err(|error| error.to_string())?;
        node.reload(&config).map_err(|error| error.to_string())?;
        self.level.set(&config.log);
        self.config = config;
        info!(changed = reloaded.changed.join(" "), "settings were read again");
        if !reloaded.waiting.is_empty() {
            warn!(
                settings = reloaded.waiting.join(" "),
                "these settings take effect at the next start"
            );
        }
        // A credential is a file that a service manager, such as systemd, provides to the process.
        if let Origin::Credential(name) = loaded.origin(keys::PASSWORD_FILE) {
            warn!(%name, "a credential is read only when the service starts: the password stays as it was");
        }
        Ok(())
    }
}
