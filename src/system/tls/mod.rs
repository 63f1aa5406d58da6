//! Trust between nodes, and TLS for clients.
//!
//! The cluster's certificate authority and all other keys are derived from one secret. An
//! operator's own certificates may replace the derived ones. Derived certificates are used only
//! between nodes, never on the client ports.
//!
//! ```text
//! secret file ─► Secret ─HKDF─┬─► CA key           (bound to the cluster's name)
//!                             │      └─► leaf of this start ─► Credentials ─► configs
//!                             ├─► gossip key       (sealed datagrams)
//!                             ├─► hello key        (proves that both ends have the secret)
//!                             ├─► digest seed      (equal on all nodes)
//!                             ├─► file keys        (sealed files)
//!                             └─► reset and id keys of a node's QUIC port (stable over restarts)
//! ```
//!
//! The *leaf* is the certificate that a node issues to itself at each start. *Sealed* means
//! encrypted and authenticated. The *hello* is the first message on a connection between nodes. Any
//! node with the secret can be a member; only a new secret excludes a node. A node never writes
//! derived keys to disk unsealed, and secret bytes are wiped when dropped.
//!
//! - `secret`, `secret_file`: the cluster secret and key derivation, and reading its file.
//! - `rotation`: the files that change the secret of a running cluster.
//! - `identity`: the derived authority and node certificates.
//! - `pem`, `pem_layout`, `authority`: reading and issuing an operator's certificates.
//! - `expiry`: the end of the authorities that those certificates depend on.
//! - `credentials`, `configs`: the TLS setup between nodes.
//! - `possession`: the proof that a peer has the secret.
//! - `clients`: TLS on the client ports.
//! - `outgoing`: TLS to other servers.
//! - `sealed`: encrypted files.

pub mod authority;
pub mod clients;
pub mod configs;
pub(crate) mod credentials;
mod expiry;
pub mod identity;
pub mod outgoing;
pub mod pem;
pub(crate) mod possession;
mod rotation;
pub(crate) mod sealed;
pub mod secret;
mod secret_file;

pub use clients::{ClientTls, ClientTlsFiles, lacks_certificate};
pub use configs::{ConfigError, describe_alert, quic_client, quic_server};
pub use credentials::{Credentials, PeerFiles, Proof};
pub use identity::{IdentityError, seed_server_name};
pub use pem::PemError;
pub use possession::{Possession, Side};
pub use sealed::FileSeal;
pub use secret::{Secret, SecretError};
