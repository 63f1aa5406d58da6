//! A server's place in Redis's replication, as its reply to `INFO replication` states it.

use std::time::Duration;

use chickadee_base::resp::Reply;

use crate::cli::import::replies::{info_field, info_part, info_text};
use crate::cli::output::printable;

/// The maximum number of replicas that are read from one reply.
const REPLICAS_MAX: usize = 64;

/// A host and a port.
pub(super) type Address = (String, u16);

pub(super) struct Position {
    /// The id of the server's history of writes. A promotion begins a new one.
    pub(super) id: String,
    pub(super) offset: u64,
    /// The previous history, and the offset at which the server left it.
    former: Option<(String, u64)>,
    /// The server's master, if it is a replica.
    pub(super) master: Option<Address>,
    /// The time since a replica heard from its master; zero for a master, and `None` for a replica
    /// that has lost its master.
    pub(super) silence: Option<Duration>,
    pub(super) replicas: Vec<Address>,
}

impl Position {
    pub(super) fn of(info: &Reply) -> Option<Self> {
        let text = |name: &str| info_text(info, name);
        let address = |host: &str, port: &str| {
            // The import itself is listed as a replica with port 0.
            Some((printable(host.as_bytes()), port.parse().ok().filter(|port| *port != 0)?))
        };
        let replicas = (0..REPLICAS_MAX).map_while(|number| text(&format!("slave{number}")));
        let replicas =
            replicas.filter_map(|it| address(info_part(&it, "ip")?, info_part(&it, "port")?));
        let silence = match text("master_link_status").as_deref() {
            None => Some(0),
            Some("up") => info_field(info, "master_last_io_seconds_ago"),
            Some(_) => None,
        };
        let left_at = info_field(info, "second_repl_offset").and_then(|next| next.checked_sub(1));
        Some(Self {
            id: text("master_replid").unwrap_or_default(),
            offset: info_field(info, "master_repl_offset")?,
            former: text("master_replid2").zip(left_at),
            master: text("master_host").and_then(|host| address(&host, &text("master_port")?)),
            silence: silence.map(Duration::from_secs),
            replicas: replicas.collect(),
        })
    }

    /// Returns the offset at which the server left the history `id`, if it did.
    pub(super) fn fork_from(&self, id: &str) -> Option<u64> {
        self.former.as_ref().filter(|(former, _)| former == id).map(|(_, offset)| *offset)
    }

    /// Returns whether the server is in the history `id`. Redis 3 names none, and counts as in it.
    pub(super) fn is_in(&self, id: &str) -> bool {
        self.id == id || self.id.is_empty()
    }

    /// Returns whether the server's data comes from the history `id`.
    pub(super) fn continues(&self, id: &str) -> bool {
        self.is_in(id) || self.fork_from(id).is_some()
    }
}
