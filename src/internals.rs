//! Items of private modules that the integration tests and fuzz targets use.
//!
//! They are not part of the library's interface, and change with any release. An item of these
//! modules is `pub` only if a test needs it or it is reachable through the crate's public API. All
//! others are `pub(crate)`, so that the compiler reports dead code.

pub mod limits {
    pub use crate::limits::*;
}

pub mod membership {
    pub use crate::membership::*;
}

pub mod peer {
    pub use crate::peer::*;
}

pub mod pubsub {
    pub use crate::pubsub::*;
}

pub mod runtime {
    pub use crate::runtime::*;
}

pub mod script {
    pub use crate::script::*;
}
