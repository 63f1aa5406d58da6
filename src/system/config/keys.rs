//! The names (`section.key`) of the settings that other modules mention, for example in error
//! messages.

/// The admin HTTP addresses. The command line uses this setting's default as the address to connect
/// to.
pub const ADMIN_LISTEN: &str = "admin.listen";
/// The Unix socket for admin actions.
pub const ADMIN_SOCKET: &str = "admin.socket";
/// The addresses for clients.
pub const CLIENT_LISTEN: &str = "client.listen";
/// The addresses for Redis Cluster clients.
pub const CLUSTER_LISTEN: &str = "client.cluster_listen";
/// The advertised client address.
pub const CLIENT_ADVERTISE: &str = "client.advertise";
/// The advertised address for Redis Cluster clients.
pub const CLUSTER_ADVERTISE: &str = "client.cluster_advertise";
/// The TLS addresses on which the node listens for clients.
pub const TLS_LISTEN: &str = "client.tls_listen";
/// The TLS addresses on which the node listens for Redis Cluster clients.
pub const CLUSTER_TLS_LISTEN: &str = "client.cluster_tls_listen";
/// The addresses on which the node listens for Sentinel clients.
pub const SENTINEL_LISTEN: &str = "sentinel.listen";
/// The TLS addresses on which the node listens for Sentinel clients.
pub const SENTINEL_TLS_LISTEN: &str = "sentinel.tls_listen";
/// The certificate that the node presents to clients.
pub const TLS_CERT_FILE: &str = "client.tls_cert_file";
/// Its key.
pub(crate) const TLS_KEY_FILE: &str = "client.tls_key_file";
/// The authorities that sign client certificates.
pub const TLS_CLIENT_CA_FILE: &str = "client.tls_client_ca_file";
/// The node's certificate for its peers.
pub const CERT_FILE: &str = "security.cert_file";
/// Its key.
pub(crate) const KEY_FILE: &str = "security.key_file";
/// The authorities that sign peer certificates.
pub const CA_FILE: &str = "security.ca_file";
/// The ACL file.
pub const ACL_FILE: &str = "client.acl_file";
/// The file of client passwords.
pub const PASSWORD_FILE: &str = "client.password_file";
/// The gossip port.
pub const GOSSIP_LISTEN: &str = "gossip.listen";
/// The advertised gossip address.
pub const GOSSIP_ADVERTISE: &str = "gossip.advertise";
/// The QUIC port.
pub const PEER_LISTEN: &str = "peer.listen";
/// The advertised peer address.
pub const PEER_ADVERTISE: &str = "peer.advertise";
/// The cluster's name.
pub const CLUSTER_NAME: &str = "cluster.name";
/// The number of copies of each slot, including the primary's.
pub const REPLICAS: &str = "cluster.replicas";
/// Seeds.
pub const JOIN: &str = "cluster.join";
/// The timeout for handing slots over when the node leaves or pauses.
pub const LEAVE_TIMEOUT: &str = "cluster.leave_timeout";
/// The memory budget.
pub const MEMORY_LIMIT: &str = "memory.limit";
/// The folder for data.
pub const DATA_DIR: &str = "node.data_dir";
/// The node's name.
pub const NAME: &str = "node.name";
/// The file with the cluster's shared secret.
pub const SECRET_FILE: &str = "security.secret_file";
/// The limit of client connections.
pub const MAX_CLIENTS: &str = "client.max_clients";
/// The node's zone.
pub const ZONE: &str = "node.zone";
/// The node's weight.
pub const WEIGHT: &str = "node.weight";
/// The log format.
pub const LOG_FORMAT: &str = "log.format";
/// Additional host names that admin HTTP accepts.
pub const ADMIN_HOSTS: &str = "admin.hosts";
