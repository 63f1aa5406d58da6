//! Reading of an operator's certificates and keys from PEM files. Errors name the setting and the
//! file.
//!
//! Any of these files may hold a private key. The errors of the PEM parser quote their input, so
//! their text never appears in the errors of this module.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use chickadee_base::limits::{CERTIFICATE_FILE_MAX, CERTIFICATES_MAX};
use chickadee_base::log;
use chickadee_base::types::WallMillis;
use chickadee_base::types::text_file;
use rustls::pki_types::pem::{Error as FormError, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use thiserror::Error;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{ASN1Time, X509Certificate, X509Version};
use zeroize::Zeroizing;

use super::secret::FORBIDDEN_MODE;
use crate::runtime::input_file::{InputFile, ReadError};

/// The reason why a file cannot be used. Such a file keeps a node from starting; a running node
/// keeps its current configuration.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PemError {
    /// The file could not be read.
    #[error("{setting} {}: cannot be read: {source}", path.display())]
    Read {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The key file is accessible to other users, or writable by its group.
    #[error(
        "{setting} {}: is open to other users (mode {mode:03o}): run `chmod 600 {}`",
        path.display(), path.display()
    )]
    Exposed {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file does not contain the expected item.
    #[error("{setting} {}: holds no {content} in PEM form", path.display())]
    Nothing {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The kind of item that was expected.
        content: &'static str,
    },
    /// The file exceeds the size or certificate limit.
    #[error(
        "{setting} {}: too large: at most {CERTIFICATE_FILE_MAX} bytes and {CERTIFICATES_MAX} \
         certificates are read",
        path.display()
    )]
    TooLarge {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
    },
    /// The contents are corrupt or unsupported.
    #[error("{setting} {}: {why}", path.display())]
    Unusable {
        /// The setting that names it.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The description of the problem.
        why: String,
    },
    /// The key does not match the certificate.
    #[error(
        "{setting} {}: is not the key of the certificate in {}; of a chain, the node's own \
         certificate must come first",
        key.display(), certificate.display()
    )]
    Mismatch {
        /// The setting that names the key.
        setting: &'static str,
        /// The file of the key.
        key: PathBuf,
        /// The file of the certificate.
        certificate: PathBuf,
    },
}

const MALFORMED: &str = "is not valid PEM: BEGIN and END each need a line of their own, without \
                         blanks around them, and only base64 may be between them";
const SKIPPED: &str = "has a certificate that cannot be read: each needs the lines BEGIN CERTIFICATE \
                       and END CERTIFICATE, without blanks around them, and all must be in UTF-8";
const VERSION_1: &str = "is an X.509 version 1 certificate, and version 3 is needed: issue it with \
                         an extension such as subjectAltName (`openssl x509 -extfile`)";

/// A file and the setting that names it.
#[derive(Clone, Copy, Debug)]
pub struct PemFile<'a> {
    /// The setting.
    pub setting: &'static str,
    /// The file.
    pub path: &'a Path,
}

impl PemFile<'_> {
    /// Returns the error that the file is unusable for the reason `why`.
    pub fn unusable(self, why: &dyn std::fmt::Display) -> PemError {
        let path = self.path.to_owned();
        PemError::Unusable { setting: self.setting, path, why: why.to_string() }
    }

    /// Reads the certificates in the file, in order. There is at least one.
    pub(crate) fn certificates(self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        let file = self.read(false)?;
        let text = text_of(&file);
        let found: Result<Vec<_>, FormError> =
            CertificateDer::pem_slice_iter(text.as_bytes()).take(CERTIFICATES_MAX + 1).collect();
        let found = found.map_err(|_| self.unusable(&MALFORMED))?;
        // The parser skips what it does not recognize, which would drop an authority in silence.
        // Without its zero bytes, a part in UTF-16 has the same markers as one in UTF-8.
        let mut narrow = Zeroizing::new(String::from_utf8_lossy(file.bytes()).into_owned());
        narrow.retain(|it| it != '\0');
        let markers = text_file::entries(&narrow).filter(|(_, it)| it.contains("CERTIFICATE-----"));
        match found.len() {
            count if count > CERTIFICATES_MAX => Err(self.too_large()),
            count if markers.count() != 2 * count => Err(self.unusable(&SKIPPED)),
            0 => Err(self.nothing("certificate")),
            _ => Ok(found),
        }
    }

    /// Reads a node's certificate, followed by those of its intermediate authorities.
    pub(crate) fn chain(self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        let chain = self.certificates()?;
        for (position, certificate) in (1_usize..).zip(&chain) {
            match parsed(certificate) {
                Ok(own) if position == 1 && own.version() == X509Version::V1 => {
                    return Err(self.unusable(&VERSION_1));
                }
                Ok(_) => {}
                Err(why) if position == 1 => {
                    return Err(self.unusable(&format_args!("the certificate is damaged: {why}")));
                }
                Err(_) => {
                    let file = self.path.display();
                    log::warn!(%file, position, "a certificate of the chain is damaged");
                }
            }
        }
        Ok(chain)
    }

    /// Reads the private key. The file is refused if its group can write to it, or if other users
    /// have any access.
    pub(crate) fn private_key(self) -> Result<PrivateKeyDer<'static>, PemError> {
        let text = text_of(&self.read(true)?);
        let without_passphrase = || self.nothing("private key without a passphrase");
        if text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(without_passphrase());
        }
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
            FormError::NoItemsFound => without_passphrase(),
            _ => self.unusable(&MALFORMED),
        })
    }

    /// Returns the error for a private key that the TLS library refuses.
    pub(crate) fn unusable_key(self, error: &rustls::Error) -> PemError {
        self.unusable(&format_args!(
            "{error}; supported are RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, and \
             Ed25519"
        ))
    }

    fn nothing(self, content: &'static str) -> PemError {
        PemError::Nothing { setting: self.setting, path: self.path.to_owned(), content }
    }

    fn too_large(self) -> PemError {
        PemError::TooLarge { setting: self.setting, path: self.path.to_owned() }
    }

    fn read(self, secret: bool) -> Result<InputFile, PemError> {
        let Self { setting, path } = self;
        let file = InputFile::read(path, CERTIFICATE_FILE_MAX).map_err(|error| match error {
            ReadError::Io(source) => PemError::Read { setting, path: path.to_owned(), source },
            ReadError::TooLarge(_) => self.too_large(),
        })?;
        let mode = file.mode();
        if secret && mode & FORBIDDEN_MODE != 0 {
            return Err(PemError::Exposed { setting, path: path.to_owned(), mode });
        }
        Ok(file)
    }
}

/// Returns the text of a PEM file. That between the sections may have any encoding, and a joined
/// file may have many byte-order marks.
fn text_of(file: &InputFile) -> Zeroizing<String> {
    let text = Zeroizing::new(text_file::decode_lossy(file.bytes()));
    Zeroizing::new(text.replace('\u{feff}', ""))
}

pub(super) fn parsed<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, String> {
    let parsed = x509_parser::parse_x509_certificate(certificate.as_ref());
    parsed.map(|(_, certificate)| certificate).map_err(|error| error.to_string())
}

pub(super) fn wall(time: ASN1Time) -> WallMillis {
    WallMillis(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000))
}

/// Returns the period in which a chain's first certificate and its intermediate issuer are valid.
/// Roots and higher authorities do not count, because a client may trust other editions of them.
pub(crate) fn validity_of(chain: &[CertificateDer<'_>]) -> Range<WallMillis> {
    let period =
        |it: &X509Certificate<'_>| wall(it.validity().not_before)..wall(it.validity().not_after);
    let mut chain = chain.iter().filter_map(|certificate| parsed(certificate).ok());
    let Some(own) = chain.next() else { return WallMillis(0)..WallMillis(0) };
    let issuer = chain
        .filter(|it| it.subject() == own.issuer() && it.subject() != it.issuer())
        .map(|it| period(&it))
        .reduce(|one, other| one.start.min(other.start)..one.end.max(other.end));
    let Range { start, end } = period(&own);
    issuer.map_or(start..end, |issuer| start.max(issuer.start)..end.min(issuer.end))
}

/// A human-readable summary of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSummary {
    /// The subject's distinguished name.
    pub subject: String,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// The subject alternative names.
    pub names: Vec<String>,
    /// The start of the validity period.
    pub not_before: WallMillis,
    /// The end of the validity period.
    pub not_after: WallMillis,
}

/// Summarizes the certificates in a file.
pub fn describe(path: &Path) -> Result<Vec<CertificateSummary>, PemError> {
    let file = PemFile { setting: "file", path };
    let describe = |certificate: &CertificateDer<'_>| {
        let certificate = parsed(certificate).map_err(|why| file.unusable(&why))?;
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names.map(|names| names.value.general_names.iter().map(name_text).collect());
        Ok(CertificateSummary {
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            names: names.unwrap_or_default(),
            not_before: wall(certificate.validity().not_before),
            not_after: wall(certificate.validity().not_after),
        })
    };
    file.certificates()?.iter().map(describe).collect()
}

/// Returns whether a client accepts the first certificate of a file for a name or an IP address.
pub fn is_valid_for(path: &Path, host: &str) -> Result<bool, PemError> {
    let file = PemFile { setting: "file", path };
    let chain = file.certificates()?;
    let own = chain.first().ok_or_else(|| file.unusable(&"no certificate"))?;
    let own = ParsedCertificate::try_from(own).map_err(|why| file.unusable(&why))?;
    let host = ServerName::try_from(host);
    Ok(host.is_ok_and(|host| rustls::client::verify_server_name(&own, &host).is_ok()))
}

fn name_text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(name) | GeneralName::URI(name) => (*name).to_owned(),
        GeneralName::IPAddress(bytes) => match **bytes {
            [a, b, c, d] => std::net::Ipv4Addr::new(a, b, c, d).to_string(),
            _ => <[u8; 16]>::try_from(*bytes)
                .map_or_else(|_| "?".to_owned(), |ip| std::net::Ipv6Addr::from(ip).to_string()),
        },
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Reads a file with this content, for its certificates and for its key.
    fn read(bytes: impl AsRef<[u8]>) -> (Result<usize, PemError>, Result<(), PemError>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let file = PemFile { setting: "setting", path: &path };
        (file.certificates().map(|found| found.len()), file.private_key().map(drop))
    }

    /// Returns a certificate and its key.
    fn identity() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn the_error_for_a_damaged_key_names_the_cause_and_quotes_nothing() {
        let (_, key) = identity();
        let body = key.lines().nth(2).unwrap();
        for damaged in [
            key.replace('\n', " "),
            key.replace('\n', ""),
            key.replace('\n', "\\n"),
            key.replacen('\n', "", 1),
            key.replacen("-----\n", "", 1),
            format!("  {key}"),
            key.replace("-----END PRIVATE KEY-----", ""),
            key.replace(body, &format!("{body}!")),
        ] {
            let (as_certificate, as_key) = read(&damaged);
            for error in [as_certificate.unwrap_err(), as_key.unwrap_err()] {
                let text = error.to_string();
                assert!(text.ends_with(MALFORMED) || text.ends_with("in PEM form"), "{text}");
            }
        }
    }

    #[test]
    fn every_certificate_of_a_joined_file_is_read_or_the_file_is_refused() {
        let (one, key) = identity();
        let count = |text: &[u8]| read(text).0.map_err(|error| error.to_string());
        assert_eq!(count(format!("\u{feff}{one}\u{feff}{one}").as_bytes()), Ok(2));
        assert_eq!(count(format!("subject=a\n{one}").replace('\n', "\r\n").as_bytes()), Ok(1));
        assert_eq!(count(format!("# -----BEGIN CERTIFICATE-----\n{one}").as_bytes()), Ok(1));
        let wide = format!("\u{feff}{one}{one}");
        let wide: Vec<u8> = wide.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(count(&wide), Ok(2));
        assert_eq!(count(&[b"subject=Gr\xf6\xdfe\n", one.as_bytes()].concat()), Ok(1));
        for first in [
            one.trim_end().to_owned(),
            format!("  {one}"),
            one.replace("-----END CERTIFICATE-----\n", ""),
            one.replace("-----BEGIN CERTIFICATE-----\n", ""),
            one.replace("CERTIFICATE", "TRUSTED CERTIFICATE"),
        ] {
            let error = count(format!("{first}{one}").as_bytes()).unwrap_err();
            assert!(error.ends_with(SKIPPED) || error.ends_with(MALFORMED), "{error}");
        }
        let narrow = one.as_bytes();
        for mixed in [[narrow, &wide].concat(), [&wide, narrow].concat(), wide[2..].to_vec()] {
            assert!(count(&mixed).unwrap_err().ends_with(SKIPPED));
        }
        let binary = count(b"\x30\x82\x01\x0a");
        assert!(binary.unwrap_err().ends_with("holds no certificate in PEM form"));
        assert!(read(format!("\u{feff}{key}")).1.is_ok());
    }
}
