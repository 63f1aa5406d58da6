//! The certificates for clients and peers. They are read before any port is bound, and again on
//! reload and by `renewal`. The log warns before they expire.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::WallMillis;
use chickadee_system::config::{Config, keys};
use chickadee_system::runtime::clock::SharedClock;
use chickadee_system::runtime::tasks::Executor;
use chickadee_system::tls::pem::{PemFile, describe};
use chickadee_system::tls::{ClientTls, ClientTlsFiles, Credentials, PeerFiles};

use crate::admin::status::Stamp;
use crate::limits::{CERTIFICATE_WARNING_INTERVAL, CERTIFICATE_WARNING_PERIOD};
use crate::{Error, NodeState};

/// How often the certificates are checked for expiry.
const CHECK_INTERVAL: Duration = Duration::from_hours(1);

/// Reads the TLS settings for clients. Returns `None` if no TLS port is configured.
///
/// A certificate that is not valid now does not replace the one `in_use`. It prevents neither a
/// start nor, if it is the one in use, a reload of the other settings.
pub(crate) fn client_tls(
    config: &Config,
    clock: &SharedClock,
    in_use: Option<&ClientTls>,
) -> Result<Option<ClientTls>, Error> {
    let client = &config.client;
    if client.tls_listen.is_empty() && client.cluster_tls_listen.is_empty() {
        return Ok(None);
    }
    let (Some(certificate), Some(key)) = (&client.tls_cert_file, &client.tls_key_file) else {
        return Err(Error::Settings("TLS needs a certificate and its key".to_owned()));
    };
    let authority = client.tls_client_ca_file.as_deref();
    let tls = ClientTls::read(ClientTlsFiles { certificate, key, authority }, clock)?;
    let valid = tls.validity();
    if in_use.is_some_and(|old| !tls.has_chain_of(old)) && !valid.contains(&clock.wall()) {
        let why = format!("is valid only from {} to {}", Stamp(valid.start), Stamp(valid.end));
        let file = PemFile { setting: keys::TLS_CERT_FILE, path: certificate };
        return Err(file.unusable(&why).into());
    }
    warn_of_expiry("client", tls.not_after(), clock.wall());
    if let Some(end) = tls.authority_end() {
        warn_of_expiry("authority", end, clock.wall());
    }
    Ok(Some(tls))
}

/// Reads the operator's peer certificates. Returns `None` if they are derived from the secret.
pub(crate) fn peer_credentials(
    config: &Config,
    now: WallMillis,
) -> Result<Option<Credentials>, Error> {
    let security = &config.security;
    let (Some(certificate), Some(key), Some(authority)) =
        (&security.cert_file, &security.key_file, &security.ca_file)
    else {
        return Ok(None);
    };
    let files = PeerFiles { certificate, key, authority };
    let credentials = Credentials::read(files, &config.cluster.name, now)?;
    if let Some(end) = credentials.end() {
        warn_of_expiry("peer", end, now);
    }
    if let Some(end) = credentials.authority_end() {
        warn_of_expiry("authority", end, now);
    }
    Ok(Some(credentials))
}

/// Like [`peer_credentials`], but accepts a certificate that is not valid yet. The host may have
/// booted with an old date, and its node then joins when the clock is corrected.
pub(crate) fn peer_credentials_at_start(
    config: &Config,
    now: WallMillis,
) -> Result<Option<Credentials>, Error> {
    // `peer_credentials` reports an unreadable file, with the name of its setting.
    let chain = config.security.cert_file.iter().flat_map(|path| describe(path)).flatten();
    let from = chain.map(|it| it.not_before).fold(now, WallMillis::max);
    if from > now {
        log::warn!(from = %Stamp(from), "peer certificate is not valid yet, check the clock");
    }
    peer_credentials(config, from)
}

/// Logs a warning if a certificate has expired or soon will. Returns whether it warned.
fn warn_of_expiry(used_for: &'static str, end: WallMillis, now: WallMillis) -> bool {
    let left = Duration::from_millis(end.0.saturating_sub(now.0));
    if left > CERTIFICATE_WARNING_PERIOD {
        return false;
    }
    let ends = Stamp(end);
    if left.is_zero() {
        log::warn!(%ends, used_for, "certificate has expired: it will be refused");
    } else {
        log::warn!(
            %ends,
            used_for,
            "certificate expires soon: replace its files"
        );
    }
    true
}

impl NodeState {
    /// Returns the expiry of the operator's certificates and their authorities, by use.
    pub(crate) fn certificate_ends(&self) -> impl Iterator<Item = (&'static str, WallMillis)> {
        let for_clients = self.server.tls().and_then(|tls| tls.authority_end());
        let ends = [
            ("client", self.server.certificate_end()),
            ("peer", self.transport.certificate_end()),
            ("authority", for_clients.into_iter().chain(self.transport.authority_end()).min()),
        ];
        ends.into_iter().filter_map(|(used_for, end)| Some((used_for, end?)))
    }

    /// Reloads the peer certificates, if the operator provided them.
    pub(crate) fn renew_peer_credentials(&self) -> Result<(), Error> {
        if let Some(credentials) = peer_credentials(&self.config, self.clock.wall())? {
            self.transport.renew(&credentials)?;
        }
        Ok(())
    }

    /// Starts the task that warns of expiring certificates, if the node has any.
    pub(crate) fn watch_certificate(self: &Arc<Self>, control: &Executor) {
        if self.certificate_ends().next().is_none() {
            return;
        }
        let inner = Arc::clone(self);
        let mut stop = self.tasks.stop_signal();
        self.tasks.spawn_on(control, "certificate", async move {
            // The first check happened when the certificates were read.
            let mut next = inner.clock.now() + CERTIFICATE_WARNING_INTERVAL;
            while stop.sleep(CHECK_INTERVAL).await {
                let now = inner.clock.now();
                let wall = inner.clock.wall();
                if now < next {
                    continue;
                }
                for (used_for, end) in inner.certificate_ends() {
                    if warn_of_expiry(used_for, end, wall) {
                        next = now + CERTIFICATE_WARNING_INTERVAL;
                    }
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_starts_a_week_before_expiry() {
        let day = 86_400_000;
        assert!(!warn_of_expiry("peer", WallMillis(30 * day), WallMillis(22 * day)));
        assert!(warn_of_expiry("peer", WallMillis(30 * day), WallMillis(23 * day)));
        assert!(warn_of_expiry("peer", WallMillis(30 * day), WallMillis(31 * day)));
    }
}
