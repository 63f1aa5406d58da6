//! Applies changed settings, and passes `chickadee reload` on to the program that owns the node.
//! Only that program knows where the settings come from.
//!
//! - `certificates`, `renewal`: read the certificates, and load those that have changed.
//! - `secret_watch`: reports a changed secret file.
//! - `overrides`: applies the values of `CONFIG SET`.
//! - `peer_guard`: keeps a node without a secret alone while it restricts its clients.

pub(crate) mod certificates;
pub(crate) mod overrides;
pub(crate) mod peer_guard;
pub(crate) mod renewal;
pub(crate) mod secret_watch;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use chickadee_base::log;
use chickadee_system::config::Config;
use chickadee_system::config::settings::SETTINGS;
use chickadee_system::runtime::tasks::{lock, run_blocking};
use tokio::sync::{mpsc, oneshot};

use self::overrides::Overrides;
use self::renewal::CertificateWatch;
use self::secret_watch::SecretWatch;
use crate::admin::status::ReloadReport;
use crate::lifecycle::bootstrap;
use crate::{Error, Node, NodeState};

/// A request to read the settings again. It takes the result.
pub(crate) type ReloadRequest = oneshot::Sender<Result<ReloadReport, String>>;

/// Refuses or warns of wrong settings, and returns those to run with.
pub(crate) fn checked(config: Config) -> Result<Config, Error> {
    config.validate()?;
    for (setting, problem) in config.warnings() {
        log::warn!(setting, problem, "a setting has an unsupported value");
    }
    Ok(config.normalized())
}

/// The settings, certificates and secret file of a node, as they change while it runs.
pub(crate) struct Reloader {
    config: ArcSwap<Config>,
    requests: Mutex<Option<mpsc::Sender<ReloadRequest>>>,
    has_failed: AtomicBool,
    /// Locked while certificates are read and replaced, so no serving thread may take it.
    certificate_watch: Mutex<CertificateWatch>,
    is_renewal_failing: AtomicBool,
    pub(crate) secret_watch: SecretWatch,
    pub(crate) overrides: Overrides,
}

impl Reloader {
    pub(crate) fn new(
        config: &Config,
        certificate_watch: CertificateWatch,
        secret_watch: SecretWatch,
    ) -> Self {
        Self {
            config: Arc::new(config.clone()).into(),
            requests: None.into(),
            has_failed: false.into(),
            certificate_watch: certificate_watch.into(),
            is_renewal_failing: false.into(),
            secret_watch,
            overrides: Overrides::new(config),
        }
    }

    /// Returns the settings after the last reload.
    pub(crate) fn config(&self) -> Arc<Config> {
        self.config.load_full()
    }

    /// Returns whether the last reload failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns whether changed certificate files cannot be used.
    pub(crate) fn is_renewal_failing(&self) -> bool {
        self.is_renewal_failing.load(Ordering::Relaxed)
    }

    /// Asks the program to read the settings again, and waits for the result.
    pub(crate) async fn request(&self) -> Result<ReloadReport, String> {
        const STOPPING: &str = "the node is stopping";
        let program = lock(&self.requests).clone();
        let program = program.ok_or("the node is starting, or its program takes no reloads")?;
        let (request, result) = oneshot::channel();
        program.send(request).await.map_err(|_| STOPPING)?;
        result.await.map_err(|_| STOPPING)?
    }
}

impl Node {
    /// Returns the reloads that the admin socket requests from now on.
    #[doc(hidden)]
    pub fn reload_requests(&self) -> mpsc::Receiver<ReloadRequest> {
        let (sender, requests) = mpsc::channel(1);
        *lock(&self.inner.reloader.requests) = Some(sender);
        requests
    }

    /// Returns the settings to which `CONFIG SET` gives another value.
    #[doc(hidden)]
    pub fn overridden_settings(&self) -> Vec<&'static str> {
        let configured = self.inner.reloader.config();
        let effective = self.inner.effective_config();
        let differing = SETTINGS.iter().filter(|row| row.show(&configured) != row.show(&effective));
        differing.map(|row| row.key).collect()
    }

    /// Like [`Node::reload`], but does not block the caller's thread while it reads the files.
    #[doc(hidden)]
    pub async fn reload_in_background(&self, config: Arc<Config>) -> Result<(), Error> {
        let inner = Arc::clone(&self.inner);
        run_blocking(move || inner.apply_settings(&config)).await.ok_or(Error::Stopped)?
    }
}

impl NodeState {
    pub(crate) fn note_reload(&self, successful: bool) {
        self.reloader.has_failed.store(!successful, Ordering::Relaxed);
        let view = &self.metrics.view;
        view.reload_successful.set(if successful { 1.0 } else { 0.0 });
        if successful {
            let seconds = Duration::from_millis(self.clock.wall().0).as_secs_f64();
            view.reload_time.set(seconds);
        }
    }

    /// Applies the settings that can change at run time. It blocks the thread.
    pub(crate) fn apply_settings(&self, config: &Config) -> Result<(), Error> {
        let _no_renewal = lock(&self.reloader.certificate_watch);
        let admission = bootstrap::admission(config, &self.clock, self.server.tls().as_ref())?;
        self.renew_peer_credentials()?;
        self.server
            .reload(&self.descriptors.fit(&config.client), admission)
            .map_err(Error::Settings)?;
        self.reloader.config.store(Arc::new(config.clone()));
        self.minority.set_policy(config.cluster.minority);
        self.cluster_state.set_minority_policy(config.cluster.minority);
        self.cluster_state.set_database_count(config.client.databases);
        self.cluster_state.set_sync_rate(config.peer.sync_rate);
        let profile = self.config.gossip.profile;
        self.cluster_state.set_compression(config.peer.compression, profile);
        self.reload_overrides(config);
        Ok(())
    }
}
