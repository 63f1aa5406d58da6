//! TLS on the client ports: the node's certificate, and the verification of client certificates.
//!
//! Clients may be old programs, so TLS 1.2 is supported as well as 1.3. Both use the cipher suites
//! of the `ring` crate, which all provide forward secrecy. Sessions are not resumed, so every new
//! connection makes a full handshake with the files that were last loaded. A reload does not affect
//! open connections.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use chickadee_base::types::WallMillis;
use rustls::crypto::{CryptoProvider, ring as provider};
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig};

use super::configs::NodeTime;
use super::expiry::{authorities_end, issuers_end};
use super::pem::{PemError, PemFile, validity_of};
use crate::config::keys;
use crate::runtime::clock::SharedClock;

/// The configured TLS files for the client ports.
#[derive(Clone, Copy, Debug)]
pub struct ClientTlsFiles<'a> {
    /// The node's certificate chain.
    pub certificate: &'a Path,
    /// The private key.
    pub key: &'a Path,
    /// The authorities for client certificates; `None` if clients need no certificate.
    pub authority: Option<&'a Path>,
}

/// The TLS configuration of the client ports.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ServerConfig>,
    chain: Vec<CertificateDer<'static>>,
    not_after: WallMillis,
    authority_end: Option<WallMillis>,
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("not_after", &self.not_after).finish_non_exhaustive()
    }
}

impl ClientTls {
    /// Reads and checks the files.
    pub fn read(files: ClientTlsFiles<'_>, clock: &SharedClock) -> Result<Self, PemError> {
        let certificate = PemFile { setting: keys::TLS_CERT_FILE, path: files.certificate };
        let key = PemFile { setting: keys::TLS_KEY_FILE, path: files.key };
        let chain = certificate.chain()?;
        let not_after = validity_of(&chain).end;
        let private = key.private_key()?;
        let provider = Arc::new(provider::default_provider());
        let time = Arc::new(NodeTime::new(clock));
        let unusable = |error: rustls::Error| match error {
            rustls::Error::InconsistentKeys(_) => PemError::Mismatch {
                setting: key.setting,
                key: files.key.to_owned(),
                certificate: files.certificate.to_owned(),
            },
            other @ rustls::Error::InvalidCertificate(_) => certificate.unusable(&other),
            other => key.unusable_key(&other),
        };
        let builder = ServerConfig::builder_with_details(Arc::clone(&provider), time)
            .with_protocol_versions(&[&TLS13, &TLS12])
            .map_err(unusable)?;
        let mut trusted = Vec::new();
        let builder = match files.authority {
            Some(path) => {
                let authority = PemFile { setting: keys::TLS_CLIENT_CA_FILE, path };
                trusted = authority.certificates()?;
                builder.with_client_cert_verifier(verifier(authority, &trusted, provider)?)
            }
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_single_cert(chain.clone(), private).map_err(unusable)?;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let ends = [issuers_end(&chain, &trusted), authorities_end(&trusted, clock.wall())];
        let authority_end = ends.into_iter().flatten().min();
        Ok(Self { config: Arc::new(config), chain, not_after, authority_end })
    }

    /// Returns the rustls configuration.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Returns the period in which clients accept the certificate.
    pub fn validity(&self) -> Range<WallMillis> {
        validity_of(&self.chain)
    }

    /// Returns whether both present the same certificates.
    pub fn has_chain_of(&self, other: &Self) -> bool {
        self.chain == other.chain
    }

    /// Returns the first expiry among the authorities of the node's and the clients' certificates.
    pub const fn authority_end(&self) -> Option<WallMillis> {
        self.authority_end
    }

    /// Returns the expiry of the node's certificate or its intermediate issuer.
    pub const fn not_after(&self) -> WallMillis {
        self.not_after
    }
}

/// Returns whether a handshake failed because the client has no trusted certificate.
pub fn lacks_certificate(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(
        cause,
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented)
    )
}

fn verifier(
    file: PemFile<'_>,
    trusted: &[CertificateDer<'static>],
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, PemError> {
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone()).map_err(|error| file.unusable(&error))?;
    }
    let built = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
    built.map_err(|error| file.unusable(&error))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;

    use chickadee_base::limits::CERTIFICATE_FILE_MAX;

    use super::*;
    use crate::runtime::clock::SystemClock;

    /// Writes a certificate and its key as an operator's tools would.
    fn write_identity(folder: &Path, name: &str) -> [PathBuf; 2] {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let files = ["crt", "key"].map(|end| folder.join(format!("{name}.{end}")));
        fs::write(&files[0], made.cert.pem()).unwrap();
        fs::write(&files[1], made.signing_key.serialize_pem()).unwrap();
        fs::set_permissions(&files[1], fs::Permissions::from_mode(0o600)).unwrap();
        files
    }

    fn load(certificate: &Path, key: &Path, authority: Option<&Path>) -> Result<ClientTls, String> {
        let clock: SharedClock = Arc::new(SystemClock::new());
        let files = ClientTlsFiles { certificate, key, authority };
        ClientTls::read(files, &clock).map_err(|error| error.to_string())
    }

    #[test]
    fn a_certificate_with_its_key_is_accepted_and_reports_its_expiry() {
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key] = write_identity(folder.path(), "a");
        let tls = load(&certificate, &key, Some(&certificate)).unwrap();
        // rcgen's certificates end in the year 4096.
        assert_eq!(
            tls.not_after(),
            WallMillis(67_090_118_400_000 - 86_400_000 * 366 + 86_400_000 * 366)
        );
    }

    #[test]
    fn errors_name_the_file_and_the_setting() {
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key] = write_identity(folder.path(), "a");
        let [_, other_key] = write_identity(folder.path(), "b");
        let file = |name: &str, bytes: &[u8]| {
            let path = folder.path().join(name);
            fs::write(&path, bytes).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            path
        };
        let empty = file("empty", b"no PEM here\n");
        let broken =
            file("broken", b"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n");
        let large = file("large", &vec![b'x'; CERTIFICATE_FILE_MAX + 1]);
        let absent = folder.path().join("absent");
        let refused = |certificate: &Path, key: &Path, authority: Option<&Path>, part: &str| {
            let error = load(certificate, key, authority).unwrap_err();
            assert!(error.contains(part), "{error}");
            assert!(error.contains(&folder.path().display().to_string()), "{error}");
        };
        refused(&absent, &key, None, "client.tls_cert_file");
        refused(&empty, &key, None, "holds no certificate in PEM form");
        refused(&large, &key, None, "too large");
        refused(&broken, &key, None, "client.tls_cert_file");
        refused(&certificate, &empty, None, "holds no private key without a passphrase");
        refused(&certificate, &other_key, None, "is not the key of the certificate in");
        refused(&certificate, &key, Some(&empty), "client.tls_client_ca_file");
        refused(&certificate, &key, Some(&broken), "client.tls_client_ca_file");
        fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
        refused(&certificate, &key, None, "is open to other users (mode 644): run `chmod 600");
    }
}
