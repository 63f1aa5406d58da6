//! `chickadee serve`: settings, logging, the node, signals.

use std::fs;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use chickadee_system::runtime::tasks::Latch;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::cli::args::ServeArgs;
use crate::cli::failure::Failure;
use crate::cli::reload::Reload;
use crate::cli::run_node::{NodeFailure, run_node};
use crate::cli::{host_address, logging, sources};

/// Further signals that arrive within this time after the first one are ignored.
const ONE_SIGNAL: Duration = Duration::from_secs(1);

/// Builds the runtime of the main thread.
pub(super) fn runtime() -> Result<Runtime, Failure> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|error| Failure::Failed(format!("cannot start the runtime: {error}")))
}

/// Runs a node until a signal or an admin action stops it.
pub(super) fn serve(args: &ServeArgs) -> Result<(), Failure> {
    let loaded = sources::settings(args.config.as_deref(), &args.settings.0, args.form)?;
    let level = logging::start(&loaded.config.log)?;
    if let Some(variables) = sources::ignored_variables() {
        warn!(
            variables,
            "variables of a Kubernetes service were ignored, `enableServiceLinks: false` keeps them out"
        );
    }
    if sources::lacks_credentials() {
        warn!("{}", sources::NO_CREDENTIALS);
    }
    let runtime = runtime()?;
    let done = runtime.block_on(async {
        let stop = Latch::new();
        let mut signals = Signals::new()?;
        let reload = Reload::new(args, loaded.config.clone(), level)?;
        let node = run_node(loaded.config, stop.clone(), reload);
        tokio::select! {
            biased;
            done = node => done.map_err(|failure| match failure {
                NodeFailure::Settings(why) => Failure::Usage(why),
                NodeFailure::Failed(why) => Failure::Failed(why),
                NodeFailure::AddressChanged(new) => host_address::restart(new),
            }),
            number = signals.twice(&stop) => Err(Failure::Signal(number)),
            folder = orphaned(args.throwaway.as_deref()) => {
                // Remove the folder only when the parent has exited. The nodes share the folder, so
                // a node that stops alone must keep it.
                remove_throwaway(folder);
                Err(Failure::Unhealthy)
            }
        }
    });
    runtime.shutdown_background();
    done
}

/// SIGTERM and SIGINT.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(super) fn new() -> Result<Self, Failure> {
        let fault = |error| Failure::Failed(format!("cannot receive signals: {error}"));
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(fault)?,
            interrupt: signal(SignalKind::interrupt()).map_err(fault)?,
        })
    }

    async fn next(&mut self) -> u8 {
        let kind = tokio::select! {
            biased;
            _ = self.terminate.recv() => SignalKind::terminate(),
            _ = self.interrupt.recv() => SignalKind::interrupt(),
        };
        u8::try_from(kind.as_raw_value()).unwrap_or(0)
    }

    /// Opens the latch `stop` at the first signal, for an orderly stop. Then ignores signals for
    /// `ONE_SIGNAL`, waits for another one, and returns its signal number.
    pub(super) async fn twice(&mut self, stop: &Latch) -> u8 {
        let number = self.next().await;
        info!(
            signal = number,
            "signal received, stopping; another signal, a second or more from now, forces an exit"
        );
        stop.open();
        // When a whole process group is terminated, its leader may get the signal twice. That
        // duplicate must not cut the orderly stop short.
        let _only_the_first_counts = timeout(ONE_SIGNAL, async {
            loop {
                self.next().await;
            }
        })
        .await;
        let number = self.next().await;
        warn!(signal = number, "second signal received, ending at once");
        number
    }
}

/// Waits for SIGTERM or SIGINT, and returns its number.
pub(super) async fn one_signal() -> Result<u8, Failure> {
    Ok(Signals::new()?.next().await)
}

/// Waits until the parent of a throwaway node (one that `dev` started) has exited, which closes
/// stdin. Never returns if the node is not a throwaway one, or if stdin is not a pipe.
async fn orphaned(throwaway: Option<&Path>) -> &Path {
    let Some(folder) = throwaway else {
        return std::future::pending().await;
    };
    let stdin = std::io::stdin().as_fd().try_clone_to_owned();
    let Ok(mut pipe) = stdin.and_then(Receiver::from_owned_fd) else {
        return std::future::pending().await;
    };
    let mut bytes = [0; 64];
    while let Ok(1..) = pipe.read(&mut bytes).await {}
    folder
}

/// The marker file in a folder that `dev` created. Only folders with this file are removed.
pub(super) const THROWAWAY_MARK: &str = ".chickadee-dev";

/// Removes `folder` if it has the marker file of a throwaway cluster. Other nodes may be removing
/// it too.
pub(super) fn remove_throwaway(folder: &Path) {
    if folder.join(THROWAWAY_MARK).exists() {
        let _another_node_was_faster = fs::remove_dir_all(folder);
    }
}
