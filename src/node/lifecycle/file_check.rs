//! Reads the files that a node needs for its start, without starting it or writing anything.
//!
//! The checks share their code with the start, so they find the same errors. For the files that the
//! settings name, they also log the same warnings.

use std::sync::Arc;

use chickadee_peer::wire::hello::Protocols;
use chickadee_system::config::Config;
use chickadee_system::runtime::clock::{SharedClock, SystemClock};

use super::bootstrap::secret;
use crate::Error;
use crate::persist::writers::{key_file, library_file, user_file};
use crate::persist::{NodeFile, node_file, read_in, snapshot_file};
use crate::reload::certificates::{client_tls, peer_credentials};
use chickadee_server::Users;

/// Files that a node reads and checks together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileGroup {
    /// The cluster secret.
    Secret,
    /// The password file and the ACL file.
    Users,
    /// The certificate, the key and the authorities for clients.
    ClientTls,
    /// The certificate, the key and the authorities for peers.
    PeerTls,
    /// The file in the data folder that keeps the node's identity across restarts.
    NodeFile,
    /// The gossip key ring and the function libraries in the data folder. A node starts without
    /// them if they are damaged, but not if reading them fails.
    SharedState,
}

impl FileGroup {
    /// All groups.
    pub const ALL: [Self; 6] = [
        Self::Secret,
        Self::Users,
        Self::ClientTls,
        Self::PeerTls,
        Self::NodeFile,
        Self::SharedState,
    ];

    /// The files that a starting node reads in its data folder.
    pub const DATA_FILES: &[&str] = &[
        node_file::NAME,
        snapshot_file::NAME,
        key_file::NAME,
        library_file::NAME,
        user_file::NAME,
    ];

    /// Returns the error with which these files would end the start of a node.
    pub fn check(self, config: &Config) -> Result<(), Error> {
        let clock: SharedClock = Arc::new(SystemClock::new());
        match self {
            Self::Secret => secret(config).map(drop),
            Self::Users => Ok(Users::read(&config.client).map(drop)?),
            Self::ClientTls => client_tls(config, &clock, None).map(drop),
            Self::PeerTls => peer_credentials(config, clock.wall()).map(drop),
            Self::NodeFile => Ok(NodeFile::check_in(&config.node.data_dir, Protocols::OWN)?),
            Self::SharedState => {
                for name in [key_file::NAME, library_file::NAME, user_file::NAME] {
                    read_in(&config.node.data_dir, name)?;
                }
                Ok(())
            }
        }
    }
}

/// Returns whether a client can run commands without a login; `None` if the users cannot be read.
pub fn allows_anonymous(config: &Config) -> Option<bool> {
    Users::read(&config.client).ok().map(|users| users.allows_anonymous())
}
