//! The cluster level as one node sees it.
//!
//! The level is the version of the peer protocol and of the files that all members use. A release
//! supports a range of levels. The level of a cluster only rises.

use super::WallMillis;

/// The level of the first release.
pub const FIRST_LEVEL: u16 = 1;

/// The oldest level at which this release runs.
pub const OLDEST_LEVEL: u16 = 8;

/// The newest level at which this release runs.
pub const NEWEST_LEVEL: u16 = 8;

/// The advice to an operator whose nodes run releases that cannot work together.
pub const MISMATCH_REMEDY: &str = "Upgrade the node that runs the older release, or stop it. \
    If its cluster is below level 8, stop all nodes once and start them with this release.";

/// The level of a cluster, and the progress of an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LevelReport {
    /// The cluster's level; 0 at a node that has never been in a cluster at a supported level.
    pub current: u16,
    /// The newest level that this node supports.
    pub supported: u16,
    /// Names of the members that are not known to support the next level. Empty unless
    /// [`Self::is_pending`].
    pub waiting_for: Vec<String>,
    /// The time at which this node will raise the level; `None` until all members support a higher
    /// one.
    pub raise_at: Option<WallMillis>,
    /// Names of the members that are not gone, and are known not to support the current level.
    pub unsupported_by: Vec<String>,
    /// The peer and the reason, if this node and that peer recently could not work together because
    /// their releases are incompatible.
    pub mismatch: Option<String>,
}

impl LevelReport {
    /// Returns whether this node supports a higher level than its cluster has.
    pub const fn is_pending(&self) -> bool {
        self.current != 0 && self.current < self.supported
    }
}
