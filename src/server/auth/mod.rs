//! Authentication and authorization of clients.
//!
//! - `password` stores and compares passwords.
//! - `acl` defines users and their rights.
//! - `user_files` reads them again for `ACL LOAD`, and `digest` lets nodes compare them.
//! - `permission` checks a request against those rights, and `admin_access` one at the admin port.
//! - `throttle` counts failed logins by source address.
//! - `refusals` logs refused clients and delays those that guess passwords.
//! - `denial_log` keeps the latest refusals for `ACL LOG`.

pub(super) mod acl;
mod admin_access;
pub(super) mod denial_log;
pub(super) mod digest;
pub(super) mod password;
pub(super) mod permission;
pub(super) mod refusals;
pub(super) mod throttle;
pub(super) mod user_files;
