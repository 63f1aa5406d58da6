//! The node as a Redis Sentinel, through which a standalone client finds a node that works.
//!
//! Any node serves any key, so each client can have a master of its own. But some clients compare
//! the answers of the sentinels, and take each difference for a failover. So all nodes name the
//! same master to one client address, until that master fails or stops.
//!
//! - `view` has the nodes and their addresses.
//! - `masters` chooses the master of a client.
//! - `events` tells subscribed clients when their master changes. Some clients ask for the master
//!   only once, and then rely on these events.
//! - `stack_exchange` recognizes the one library that is refused.
//!
//! `commands::sentinel` writes the replies to `SENTINEL`.
//!
//! # Nodes that cannot serve
//!
//! A node that has not joined accepts logins, and closes a connection after any refused command
//! except `PING`. A node that refuses commands as a minority names no master. It disconnects
//! clients that ask for one or, if Sentinel is in use, get `CLUSTERDOWN`, so that they try the next
//! node.

pub(super) mod events;
pub(super) mod masters;
pub(super) mod stack_exchange;
pub(super) mod view;

use chickadee_command::{CommandSpec, Id};

/// Returns whether a command may run on the sentinel port, which serves no keys.
pub(super) fn is_sentinel_port_command(spec: &CommandSpec) -> bool {
    let family = spec.name.split('|').next().unwrap_or_default();
    matches!(family, "sentinel" | "client" | "command")
        || matches!(
            spec.id,
            Id::Auth
                | Id::Hello
                | Id::Quit
                | Id::Ping
                | Id::Echo
                | Id::Info
                | Id::Role
                | Id::Subscribe
                | Id::Unsubscribe
                | Id::PSubscribe
                | Id::PUnsubscribe
        )
}
