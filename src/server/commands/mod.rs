//! Commands that the front end answers itself, without a slot.

pub(super) mod command_docs;
pub(super) mod connection;
pub(super) mod diagnostics;
pub(super) mod info;
pub(super) mod maintenance;
pub(super) mod node;
pub(super) mod subscribe;
pub(super) mod topology;
pub(super) mod tracking;
pub(super) mod transaction;
