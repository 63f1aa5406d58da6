//! Trust between nodes: one secret makes the cluster's certificate authority, and every other key.
//! An operator's own certificates (`pem`, made by `authority` or elsewhere) may take the place of
//! those that are derived, and are what clients are shown (`clients`).
//!
//! ```text
//! secret file ─► Secret ─HKDF─┬─► CA key           (bound to the cluster's name)
//!                             │      └─► leaf of this start ─► Credentials ─► configs
//!                             ├─► gossip key       (sealed datagrams)
//!                             ├─► hello key        (shows that both ends have the secret)
//!                             ├─► digest seed      (equal on all nodes)
//!                             ├─► file keys        (what a node keeps sealed)
//!                             └─► reset and id keys of a node's QUIC port (stable over restarts)
//! ```
//!
//! A node with the secret can be a member; there is no way to shut out a single node. Nothing
//! derived is ever written to disk unsealed, and secret bytes are wiped when dropped.

pub(crate) mod authority;
pub mod clients;
pub mod configs;
pub(crate) mod credentials;
pub mod identity;
pub mod pem;
pub(crate) mod possession;
pub(crate) mod sealed;
pub mod secret;

pub(crate) use clients::lacks_certificate;
pub use clients::{ClientTls, ClientTlsFiles};
pub use configs::ConfigError;
pub(crate) use configs::{ALPN, describe_alert, quic_client, quic_server};
pub(crate) use credentials::{Credentials, PeerFiles, Proof};
pub use identity::IdentityError;
pub(crate) use identity::{ClusterTrust, NodeCertificate, node_of, seed_server_name};
pub use pem::PemError;
pub(crate) use possession::{Possession, Side};
pub(crate) use sealed::FileSeal;
pub use secret::SecretError;
pub(crate) use secret::{DerivedKey, Secret};

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

/// The permission bits of a file that holds something secret; an error if it is a folder.
pub(crate) fn mode_of(file: &File) -> io::Result<u32> {
    let about = file.metadata()?;
    if about.is_dir() { Err(io::ErrorKind::IsADirectory.into()) } else { Ok(about.mode() & 0o777) }
}
