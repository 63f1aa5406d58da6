//! The node as a Redis Sentinel, through which a standalone client finds a node that works.
//!
//! Any node serves any key, so there is no master to agree on. A node that is ready reports itself
//! as the master, and a client that loses its node asks the next node in its own list of sentinels.
//! Such a client does not depend on the cluster's failure detection.
//!
//! - `view` decides which addresses a client is given.
//! - `events` tells subscribed clients when a node dies or stops. Some clients ask for the master
//!   only once, and then rely on these events.
//!
//! `commands::sentinel` writes the replies to `SENTINEL`.

pub(super) mod events;
pub(super) mod view;

use crate::command::{CommandSpec, Id};

/// Returns whether a command may run on the sentinel port, which serves no keys.
pub(super) fn is_sentinel_port_command(row: &CommandSpec) -> bool {
    let family = row.name.split('|').next().unwrap_or_default();
    matches!(family, "sentinel" | "client" | "command")
        || matches!(
            row.id,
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
