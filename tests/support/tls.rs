//! A certificate authority that writes test certificates to files, and a TLS client.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::client::WantsClientCert;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, ConfigBuilder, RootCertStore, StreamOwned,
    SupportedProtocolVersion,
};

/// A certificate and its key, in files.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// A certificate authority for tests.
pub(crate) struct Authority {
    folder: PathBuf,
    /// The path of its certificate.
    pub(crate) file: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority and writes its certificate to `folder`.
    pub(crate) fn new(folder: &Path, name: &str) -> Self {
        let key = KeyPair::generate().expect("a key can be made");
        let mut params = CertificateParams::new(Vec::new()).expect("an empty list is valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let file = folder.join(format!("{name}.pem"));
        let certificate = params.self_signed(&key).expect("a certificate can be made");
        fs::write(&file, certificate.pem()).expect("a file can be written");
        Self { folder: folder.to_owned(), file, issuer: Issuer::new(params, key) }
    }

    /// Issues a certificate called `name` for 127.0.0.1, valid until the first day of `year`.
    pub(crate) fn issue(&self, name: &str, year: i32) -> Files {
        self.issue_for(name, &["127.0.0.1", "localhost"], 2020..year)
    }

    /// Issues a certificate called `name` for these hosts and years.
    pub(crate) fn issue_for(&self, name: &str, hosts: &[&str], years: Range<i32>) -> Files {
        let key = KeyPair::generate().expect("a key can be made");
        let names: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("good names");
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer).expect("it can be signed");
        let file = |end: &str| self.folder.join(format!("{name}.{end}"));
        let files = Files { certificate: file("crt"), key: file("key") };
        fs::write(&files.certificate, certificate.pem()).expect("a file can be written");
        fs::write(&files.key, key.serialize_pem()).expect("a file can be written");
        fs::set_permissions(&files.key, fs::Permissions::from_mode(0o600)).expect("chmod works");
        files
    }
}

/// Returns a client configuration that trusts the authority in `trusted`.
fn client_config(
    trusted: &Path,
    versions: &[&'static SupportedProtocolVersion],
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(trusted).expect("PEM")).expect("an authority");
    ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(versions)
        .expect("the provider supports these TLS versions")
        .with_root_certificates(roots)
}

/// Returns the bytes of a `ClientHello`.
pub(crate) fn client_hello(trusted: &Path) -> Vec<u8> {
    let config = client_config(trusted, &[&TLS13]).with_no_client_auth();
    let name = ServerName::try_from("localhost").expect("a name");
    let mut client = ClientConnection::new(Arc::new(config), name).expect("good settings");
    let mut hello = Vec::new();
    client.write_tls(&mut hello).expect("memory takes it");
    hello
}

/// A connection over TLS.
pub(crate) struct TlsClient(BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl TlsClient {
    /// Connects and completes the handshake. `trusted` is the certificate file of the authority
    /// that signed the node's certificate. `own` is the client's certificate, if it presents one.
    pub(crate) fn connect(
        address: SocketAddr,
        trusted: &Path,
        own: Option<&Files>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> std::io::Result<Self> {
        let builder = client_config(trusted, versions);
        let config = match own {
            None => builder.with_no_client_auth(),
            Some(files) => {
                let chain = CertificateDer::pem_file_iter(&files.certificate).expect("PEM");
                let chain = chain.collect::<Result<Vec<_>, _>>().expect("certificates");
                let key = PrivateKeyDer::from_pem_file(&files.key).expect("a key");
                builder.with_client_auth_cert(chain, key).expect("the key fits the certificate")
            }
        };
        let name = ServerName::from(address.ip());
        let connection = ClientConnection::new(Arc::new(config), name).expect("good settings");
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        let mut client = Self(BufReader::new(StreamOwned::new(connection, stream)));
        // With TLS 1.3, a client learns of its rejection only at its first read.
        client.ask("PING")?;
        Ok(client)
    }

    /// Sends an inline command and returns the first line of the reply.
    pub(crate) fn ask(&mut self, line: &str) -> std::io::Result<String> {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes())?;
        self.line()
    }

    /// Reads the next line.
    pub(crate) fn line(&mut self) -> std::io::Result<String> {
        let mut reply = String::new();
        if self.0.read_line(&mut reply)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        Ok(reply.trim_end().to_owned())
    }

    /// Returns the certificate that the node presented.
    pub(crate) fn shown(&self) -> CertificateDer<'static> {
        let shown = self.0.get_ref().conn.peer_certificates().expect("a node shows one");
        shown[0].clone().into_owned()
    }
}
