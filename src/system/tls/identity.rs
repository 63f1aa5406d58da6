//! Derived certificates: the cluster's authority, and the leaf certificate for this start of a
//! node.
//!
//! The authority's key is derived from the secret and the cluster name, and Ed25519 signatures are
//! deterministic. So every node generates an identical certificate for the authority, which is
//! never stored or sent. Its common name contains a key id, so a peer with another secret fails
//! with *unknown issuer* rather than with a bad signature.
//!
//! A leaf identifies a node by three names:
//!
//! - `<node id>.<cluster>.chickadee`, to connect to a known node;
//! - `peer.<cluster>.chickadee`, to connect to a seed;
//! - the URI `chickadee://<cluster>/node/<node id>`, from which a listener reads the id.
//!
//! A leaf's validity does not depend on the clock, which may be wrong at the start. Its private key
//! is never written to disk, and disappears with the process.

use std::fmt;
use std::ops::Range;

use chickadee_base::types::{ClusterName, NodeId};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ED25519, SanType, SerialNumber, date_time_ymd,
};
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use thiserror::Error;
use zeroize::Zeroizing;

use super::secret::Secret;

/// The years in which the authority and all leaves are valid.
const VALID_YEARS: Range<i32> = 2020..2120;

/// The bytes that precede the 32-byte private key (Ed25519's *seed*) in its PKCS#8 encoding.
const PKCS8_ED25519: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The reason why no certificate was created. The node must not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// A certificate could not be generated.
    #[error("cannot make a certificate: {0}")]
    Make(#[from] rcgen::Error),
}

/// Converts the cluster name to a single DNS label.
///
/// A name that is a valid label is used in lower case. Any other name is replaced by a hash. If two
/// names yield the same label, the clusters are still distinguished by the hello message at the
/// start of a connection, and by their different authorities.
pub(crate) fn cluster_label(cluster: &ClusterName) -> String {
    let name = cluster.as_str();
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        && !name.starts_with('-')
        && !name.ends_with('-');
    if plain {
        return name.to_ascii_lowercase();
    }
    format!("x{}", hex(digest(&SHA256, name.as_bytes()).as_ref(), 16))
}

/// Returns the TLS server name used to connect to a known node.
pub(crate) fn node_server_name(cluster: &ClusterName, node: NodeId) -> String {
    format!("{node}.{}.chickadee", cluster_label(cluster))
}

/// Returns the TLS server name used to connect to a seed, whose node id is unknown.
pub fn seed_server_name(cluster: &ClusterName) -> String {
    format!("peer.{}.chickadee", cluster_label(cluster))
}

fn node_uri_prefix(cluster: &ClusterName) -> String {
    format!("chickadee://{}/node/", cluster_label(cluster))
}

/// Returns the first `digits` hex digits of `bytes`.
fn hex(bytes: &[u8], digits: usize) -> String {
    let mut text = hex::encode(bytes);
    text.truncate(digits);
    text
}

/// The cluster's certificate authority.
pub(crate) struct ClusterTrust {
    cluster: ClusterName,
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for ClusterTrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterTrust").field(&self.cluster).finish_non_exhaustive()
    }
}

impl ClusterTrust {
    /// Derives the authority from a secret and a cluster name.
    pub(crate) fn derive(secret: &Secret, cluster: &ClusterName) -> Result<Self, IdentityError> {
        let seed = secret.ca_seed(cluster);
        let mut pkcs8 = Zeroizing::new(Vec::with_capacity(PKCS8_ED25519.len() + seed.len()));
        pkcs8.extend_from_slice(&PKCS8_ED25519);
        pkcs8.extend_from_slice(seed.as_slice());
        let der = PrivatePkcs8KeyDer::from(pkcs8.as_slice());
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519)?;
        let key_id = hex(digest(&SHA256, key.public_key_raw()).as_ref(), 16);
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("chickadee cluster {key_id}"));
        params.serial_number = Some(SerialNumber::from(1_u64));
        params.not_before = date_time_ymd(VALID_YEARS.start, 1, 1);
        params.not_after = date_time_ymd(VALID_YEARS.end, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(Self { cluster: cluster.clone(), certificate, issuer: Issuer::new(params, key) })
    }

    /// Returns the authority's certificate: the trust root for peers.
    pub(crate) const fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Generates the key and the certificate for this start of `node`.
    pub(crate) fn issue(&self, node: NodeId) -> Result<NodeCertificate, IdentityError> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = CertificateParams::new(vec![
            node_server_name(&self.cluster, node),
            seed_server_name(&self.cluster),
        ])?;
        let uri = format!("{}{node}", node_uri_prefix(&self.cluster));
        params.subject_alt_names.push(SanType::URI(uri.try_into()?));
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, node.to_string());
        // The key is random, and the DER length of a serial number depends on its leading bits.
        // Fixing those bits gives every certificate the same length, so that simulated handshakes
        // are reproducible.
        let mut serial = [0; 16];
        let hash = digest(&SHA256, key.public_key_raw());
        serial.iter_mut().zip(hash.as_ref()).for_each(|(to, from)| *to = *from);
        serial[0] = serial[0] & 0x3f | 0x40;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        params.not_before = date_time_ymd(VALID_YEARS.start, 1, 1);
        params.not_after = date_time_ymd(VALID_YEARS.end, 1, 1);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer)?.der().clone();
        Ok(NodeCertificate { certificate, key: Zeroizing::new(key.serialize_der()) })
    }
}

/// A certificate and its key.
pub(crate) struct NodeCertificate {
    certificate: CertificateDer<'static>,
    key: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for NodeCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCertificate(…)")
    }
}

impl NodeCertificate {
    /// Returns the chain to present.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        vec![self.certificate.clone()]
    }

    /// Returns the private key (PKCS#8).
    pub(super) fn into_key(self) -> Zeroizing<Vec<u8>> {
        self.key
    }
}

/// Returns the node id in a peer's certificate; `None` if it has none for this cluster.
///
/// The certificate must already be verified: this only reads it.
pub(crate) fn node_of(certificate: &CertificateDer<'_>, cluster: &ClusterName) -> Option<NodeId> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    let prefix = node_uri_prefix(cluster);
    parsed.valid_uri_names().find_map(|uri| uri.strip_prefix(&prefix)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trust(cluster: &str) -> ClusterTrust {
        ClusterTrust::derive(&Secret::from_random([1; 32]), &cluster.parse().unwrap()).unwrap()
    }

    #[test]
    fn every_node_makes_the_same_authority() {
        assert_eq!(trust("flock").certificate(), trust("flock").certificate());
        assert_ne!(trust("flock").certificate(), trust("other").certificate());
    }

    #[test]
    fn the_node_id_is_read_back_from_the_leaf_within_its_cluster_only() {
        let leaf = trust("flock").issue(NodeId(42)).unwrap();
        let certificate = &leaf.chain()[0];
        assert_eq!(node_of(certificate, &"flock".parse().unwrap()), Some(NodeId(42)));
        assert_eq!(node_of(certificate, &"other".parse().unwrap()), None);
        let authority = trust("flock");
        assert_eq!(node_of(authority.certificate(), &"flock".parse().unwrap()), None);
    }

    #[test]
    fn every_cluster_name_gives_a_label() {
        let label = |name: &str| cluster_label(&name.parse().unwrap());
        assert_eq!(label("Flock-7"), "flock-7");
        let odd = ["my.cluster", "my_cluster", "-x", "x-", "."];
        let labels: std::collections::BTreeSet<String> =
            odd.iter().map(|name| label(name)).collect();
        assert_eq!(labels.len(), odd.len());
        for name in odd.into_iter().chain(["a", &"n".repeat(63)]) {
            let server_name = node_server_name(&name.parse().unwrap(), NodeId(u128::MAX));
            assert!(rustls::pki_types::DnsName::try_from(server_name).is_ok(), "{name}");
            assert!(trust(name).issue(NodeId(1)).is_ok(), "{name}");
        }
    }
}
