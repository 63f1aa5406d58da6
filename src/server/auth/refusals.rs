//! Clients that were not let in: counted, named in the log once in a while, and slowed down where
//! they repeat themselves.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::audit;
use crate::limits::{CLIENT_LOGIN_TIMEOUT, GUESS_PAUSE};
use crate::pending_connections::Source;
use crate::runtime::clock::sleep_until;
use crate::runtime::tasks::{BoxFuture, Stop, lock};
use crate::server::Server;
use crate::server::clients::Client;

/// How often the node looks for clients that have not logged in, and for refusals that no line has
/// told.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

impl Server {
    /// A client named a user and a password that do not belong together. A name that no user has is
    /// not logged: it may be a password in the wrong place. Whether such clients come from there
    /// again and again.
    pub(in crate::server) fn refuse_login(&self, client: &Client, user: &[u8]) -> bool {
        self.metrics.rejected_auth.increment(1);
        let (from, now) = (client.from(), self.clock.now());
        let is_told = lock(&self.refused_logins).may(now).is_some();
        if is_told {
            let live = self.live();
            let known = str::from_utf8(user).ok().and_then(|name| live.users.get(name));
            let user = known.map_or("(unknown)", |user| user.name());
            tracing::warn!(target: audit::TARGET, %from, user, "login refused");
        }
        lock(&self.guesses).note(Source::from(from), now, is_told)
    }

    /// The answer to a client that guesses passwords, after a while; at once if the connection must
    /// close.
    pub(in crate::server) fn answer_slowly(
        &self,
        client: &Arc<Client>,
        answer: Vec<u8>,
    ) -> BoxFuture<'static, Bytes> {
        let (clock, client) = (Arc::clone(&self.clock), Arc::clone(client));
        let until = clock.now() + GUESS_PAUSE;
        Box::pin(async move {
            tokio::select! {
                biased;
                () = client.closed() => {}
                () = sleep_until(&*clock, until) => {}
            }
            answer.into()
        })
    }

    /// An HTTP request came to a client port.
    pub(in crate::server) fn refuse_browser(&self, client: &Client) {
        let may = lock(&self.refused_browsers).may(self.clock.now());
        if let Some(others) = may {
            let from = client.from();
            tracing::warn!(target: audit::TARGET, %from, others, "an HTTP request came to a client port");
        }
    }

    /// A client has no certificate of the authority that they must have one of.
    pub(in crate::server) fn refuse_certificate(&self, client: &Client, error: &io::Error) {
        self.metrics.rejected_certificate.increment(1);
        let may = lock(&self.refused_certificates).may(self.clock.now());
        if let Some(others) = may {
            let from = client.from();
            tracing::warn!(target: audit::TARGET, %from, %error, others, "client without a trusted certificate refused");
        }
    }

    /// Closes connections that ought to have logged in, and tells what was left out of the log,
    /// until it is told to stop.
    pub async fn watch_strangers(self: Arc<Self>, mut stop: Stop) {
        let mut tell_at = self.clock.now();
        loop {
            let now = self.clock.now();
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                () = sleep_until(&*self.clock, now + LOOK_INTERVAL) => {}
            }
            let now = self.clock.now();
            self.clients.close_strangers(now, CLIENT_LOGIN_TIMEOUT);
            if now >= tell_at {
                tell_at = now + audit::PAUSE;
                self.tell_refused();
            }
        }
    }

    /// Logs the refusals that no line told when they came.
    fn tell_refused(&self) {
        let now = self.clock.now();
        let untold = lock(&self.guesses).tell(now);
        for (from, count) in untold.most {
            tracing::warn!(target: audit::TARGET, %from, count, "more logins refused");
        }
        if untold.others > 0 {
            let count = untold.others;
            tracing::warn!(target: audit::TARGET, count, "more logins refused from elsewhere");
        }
        let browsers = lock(&self.refused_browsers).left_out(now);
        if let Some(count) = browsers {
            tracing::warn!(target: audit::TARGET, count, "more HTTP requests at a client port");
        }
        let certificates = lock(&self.refused_certificates).left_out(now);
        if let Some(count) = certificates {
            tracing::warn!(target: audit::TARGET, count, "more clients without a certificate");
        }
    }
}
