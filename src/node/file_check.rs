//! Reads the files that a node needs for its start, without starting it or writing anything.
//!
//! Each check calls the function that the start calls, so it finds the same errors and logs the
//! same warnings.

use std::sync::Arc;

use crate::config::Config;
use crate::peer::wire::hello::Protocols;
use crate::persist::NodeFile;
use crate::runtime::clock::{SharedClock, SystemClock};
use crate::server::Users;

use super::Error;
use super::bootstrap::secret;
use super::certificates::{client_tls, peer_credentials};

/// Files that a node reads and checks together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileGroup {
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
}

impl FileGroup {
    /// All groups.
    pub(crate) const ALL: [Self; 5] =
        [Self::Secret, Self::Users, Self::ClientTls, Self::PeerTls, Self::NodeFile];

    /// Returns the error with which these files would end the start of a node.
    pub(crate) fn check(self, config: &Config) -> Result<(), Error> {
        let clock: SharedClock = Arc::new(SystemClock::new());
        match self {
            Self::Secret => secret(config).map(drop),
            Self::Users => Ok(Users::read(&config.client).map(drop)?),
            Self::ClientTls => client_tls(config, &clock).map(drop),
            Self::PeerTls => peer_credentials(config, clock.wall()).map(drop),
            Self::NodeFile => Ok(NodeFile::check_in(&config.node.data_dir, Protocols::OWN)?),
        }
    }
}

/// Returns whether a client can run commands without a login; `None` if the users cannot be read.
pub(crate) fn allows_anonymous(config: &Config) -> Option<bool> {
    Users::read(&config.client).ok().map(|users| users.allows_anonymous())
}
