//! Authentication and authorization of clients.

pub(super) mod acl;
pub(super) mod password;
pub(super) mod permission;
pub(super) mod refusals;
pub(super) mod throttle;
