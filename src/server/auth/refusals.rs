//! Handling of refused clients: they are counted, logged at a limited rate, and delayed if they
//! keep failing.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chickadee_base::audit;
use chickadee_base::log;
use chickadee_base::pending_connections::RemoteHost;
use chickadee_system::runtime::beat;
use chickadee_system::runtime::clock::sleep_until;
use chickadee_system::runtime::tasks::{BoxFuture, Stop, lock};

use crate::Server;
use crate::auth::denial_log::{Denial, DenialReason, kept_part};
use crate::clients::Client;
use crate::limits::{AUTH_FAILURE_DELAY, CLIENT_LOGIN_TIMEOUT};

/// The interval at which `watch_logins` closes clients that have not logged in on time, and checks
/// whether the counts of suppressed log lines are due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The error for a login that comes before the node knows its stored users.
pub(crate) const USERS_UNCONFIRMED: &str =
    "LOADING other members have not confirmed the stored users";

/// The arguments of `AUTH`, or of the `AUTH` option of `HELLO`.
pub(crate) struct LoginAttempt<'a> {
    /// The command's name, as the client wrote it.
    pub(crate) command: &'a [u8],
    pub(crate) user: &'a [u8],
    pub(crate) password: &'a [u8],
}

impl Server {
    /// Records a failed login, and returns whether the client's host has failed so often that the
    /// reply should be delayed. An unknown user name is not logged, because it may be a misplaced
    /// password.
    pub(crate) fn refuse_login(&self, client: &Client, attempt: &LoginAttempt<'_>) -> bool {
        let line = client.line(self.clock.now());
        self.refuse_login_from(client.from(), &client.endpoints().remote(), &line, attempt)
    }

    /// Like [`Self::refuse_login`], for a caller at `address`. The audit log shows it as `from`,
    /// and `ACL LOG` as `line`.
    pub(super) fn refuse_login_from(
        &self,
        address: SocketAddr,
        from: &str,
        line: &str,
        attempt: &LoginAttempt<'_>,
    ) -> bool {
        self.metrics.rejected_auth.increment(1);
        let now = self.clock.now();
        let is_logged = lock(&self.refused_logins).try_log(now).is_some();
        let live = self.live();
        let known = str::from_utf8(attempt.user).ok().and_then(|name| live.users.get(name));
        let user = known.map_or("(unknown)", |user| user.name());
        let denial = Denial {
            reason: DenialReason::Login,
            is_in_transaction: false,
            object: kept_part(attempt.command),
            user: user.to_owned(),
        };
        lock(&self.denials).add(denial, line, self.clock.wall());
        if is_logged {
            log::warn!(target: audit::TARGET, %from, user, "login refused");
        }
        lock(&self.login_throttle).record(RemoteHost::from(address), now, is_logged)
    }

    /// Adds a denial to `ACL LOG`.
    pub(crate) fn log_denial(&self, denial: Denial, client: &Client) {
        let line = client.line(self.clock.now());
        lock(&self.denials).add(denial, &line, self.clock.wall());
    }

    /// Returns a future that yields `answer` after `AUTH_FAILURE_DELAY`, to slow down a client
    /// whose host has failed to log in too often. The delay ends early if the connection is told to
    /// close.
    pub(crate) fn delay_reply(
        &self,
        client: &Arc<Client>,
        answer: Vec<u8>,
    ) -> BoxFuture<'static, Bytes> {
        let clock = Arc::clone(&self.clock);
        let client = Arc::clone(client);
        let until = clock.now() + AUTH_FAILURE_DELAY;
        Box::pin(async move {
            tokio::select! {
                biased;
                () = client.closed() => {}
                () = sleep_until(&*clock, until) => {}
            }
            answer.into()
        })
    }

    /// Logs an HTTP request at a client port, at a limited rate. A web page can make a browser send
    /// such a request. The caller closes the connection.
    pub(crate) fn refuse_browser(&self, client: &Client) {
        let may = lock(&self.refused_browsers).try_log(self.clock.now());
        if let Some(others) = may {
            let from = client.endpoints().remote();
            log::warn!(target: audit::TARGET, %from, others, "HTTP request received at a client port");
        }
    }

    /// Counts and logs a client without a certificate from the required authority.
    pub(crate) fn refuse_certificate(&self, client: &Client, error: &io::Error) {
        self.metrics.rejected_certificate.increment(1);
        let may = lock(&self.refused_certificates).try_log(self.clock.now());
        if let Some(others) = may {
            let from = client.endpoints().remote();
            log::warn!(target: audit::TARGET, %from, %error, others, "client without a trusted certificate refused");
        }
    }

    /// Closes connections that have not logged in on time, and logs the counts of suppressed log
    /// lines, until `stop` is signalled.
    pub async fn watch_logins(self: Arc<Self>, mut stop: Stop) {
        let mut report_at = self.clock.now();
        loop {
            let now = self.clock.now();
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = sleep_until(&*self.clock, now + beat::pause(CHECK_INTERVAL)) => {}
            }
            let now = self.clock.now();
            self.clients.close_unauthenticated(now, CLIENT_LOGIN_TIMEOUT);
            if now >= report_at {
                report_at = now + audit::INTERVAL;
                self.log_suppressed();
            }
        }
    }

    /// Logs the counts of refusals that were not logged when they happened.
    fn log_suppressed(&self) {
        let now = self.clock.now();
        let unlogged = lock(&self.login_throttle).take_unlogged(now);
        for (from, count) in unlogged.most {
            log::warn!(target: audit::TARGET, %from, count, "more logins refused");
        }
        if unlogged.others > 0 {
            let count = unlogged.others;
            log::warn!(target: audit::TARGET, count, "more logins refused from other sources");
        }
        let browsers = lock(&self.refused_browsers).take_suppressed(now);
        if let Some(count) = browsers {
            log::warn!(target: audit::TARGET, count, "more HTTP requests at a client port");
        }
        let certificates = lock(&self.refused_certificates).take_suppressed(now);
        if let Some(count) = certificates {
            log::warn!(
                target: audit::TARGET,
                count,
                "more clients without a trusted certificate"
            );
        }
    }
}
