//! The budget of file descriptors.
//!
//! Each client needs one. Without a free descriptor, a node cannot answer admin HTTP, write its
//! files, or even reject a client. So the process's soft limit of open files is raised to its hard
//! limit, some descriptors are reserved for other uses, and the rest determines the client limit.

use chickadee_base::log;
use chickadee_system::config::{ClientConfig, Config, keys};
use chickadee_system::runtime::platform::{HAS_LANE_SOCKETS, open_files_max};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::shards::shards_of;
use crate::limits::{ADMIN_CONNECTIONS_MAX, LANE_SOCKETS_MAX};
use chickadee_server::limits::CLOSING_CLIENTS_DIVISOR;

/// Descriptors reserved for files, ports, the control and admin threads, and descriptors inherited
/// from the parent process.
const RESERVED: u64 = 80;
/// Descriptors reserved for each shard thread: its wakers and its sockets to peers.
const RESERVED_PER_SHARD: u64 = 8;
/// The lowest limit of admin HTTP connections, for TCP and for the Unix socket each.
const ADMIN_MIN: u64 = 4;

/// The connection limits that the descriptor budget allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Descriptors {
    pub(crate) clients: usize,
    /// The limit of admin connections over TCP. The admin Unix socket has a separate limit of the
    /// same size.
    pub(crate) admin: usize,
}

impl Descriptors {
    /// No limit of clients, and the highest limit of admin connections. It applies if open files
    /// are unlimited, and in the simulation, which uses no descriptors.
    pub(crate) const UNLIMITED: Self = Self { clients: usize::MAX, admin: ADMIN_CONNECTIONS_MAX };

    /// Raises the process's limit to the maximum, and divides it for a node with `shards` shard
    /// threads.
    pub(crate) fn claim(shards: usize) -> Self {
        let limit = getrlimit(Resource::Nofile);
        let raised = Rlimit { current: open_files_max(), maximum: limit.maximum };
        if raised != limit
            && let Err(error) = setrlimit(Resource::Nofile, raised)
        {
            log::debug!(%error, "the limit of open files could not be raised");
        }
        Self::share(getrlimit(Resource::Nofile).current, shards)
    }

    fn share(limit: Option<u64>, shards: usize) -> Self {
        let Some(limit) = limit else { return Self::UNLIMITED };
        let left = limit.saturating_sub(RESERVED + RESERVED_PER_SHARD * shards as u64);
        let admin = (left / 8).clamp(ADMIN_MIN, ADMIN_CONNECTIONS_MAX as u64);
        // A connection that was displaced by a new one holds its descriptor until it has closed. So
        // reserve one more descriptor for every `CLOSING_CLIENTS_DIVISOR` clients.
        let part = CLOSING_CLIENTS_DIVISOR as u64;
        let clients = left.saturating_sub(2 * admin + 1) * part / (part + 1);
        let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        Self { clients: count(clients.max(1)), admin: count(admin) }
    }

    /// Sets aside up to half of the descriptors that no client needs, for the sockets of incoming
    /// lanes. Returns the number for each shard thread. A single one reads the peer port itself.
    pub(crate) fn take_lane_sockets(&mut self, config: &ClientConfig, shards: usize) -> usize {
        let spare = self.clients.saturating_sub(config.max_clients) / 2;
        let is_useful = HAS_LANE_SOCKETS && shards > 1;
        let each = if is_useful { (spare / shards).min(LANE_SOCKETS_MAX) } else { 0 };
        self.clients -= each * shards;
        each
    }

    /// Returns the client settings with `max_clients` capped to the budget.
    pub(crate) fn fit(self, config: &ClientConfig) -> ClientConfig {
        let wanted = config.max_clients;
        let possible = self.clients;
        if wanted > possible {
            log::warn!(
                setting = keys::MAX_CLIENTS,
                wanted,
                possible,
                "fewer clients than set: raise the limit of open files (LimitNOFILE, ulimit -n)"
            );
        }
        let mut config = config.clone();
        config.max_clients = wanted.min(possible);
        config
    }
}

/// Returns the limit of open files that a node with these settings needs.
pub fn files_for(config: &Config) -> u64 {
    needed(config.client.max_clients as u64, shards_of(&config.node))
}

const fn needed(clients: u64, shards: usize) -> u64 {
    let leaving = clients / CLOSING_CLIENTS_DIVISOR as u64 + 2;
    RESERVED
        + RESERVED_PER_SHARD * shards as u64
        + 2 * ADMIN_CONNECTIONS_MAX as u64
        + clients
        + leaving
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_kept_for_more_than_clients() {
        for (limit, shards) in [(128, 1), (256, 1), (1024, 1), (20_000, 4), (1 << 20, 128)] {
            let shared = Descriptors::share(Some(limit), shards);
            let leaving = shared.clients / CLOSING_CLIENTS_DIVISOR + 1;
            let taken = (shared.clients + leaving + 2 * shared.admin) as u64;
            let own = RESERVED + RESERVED_PER_SHARD * shards as u64;
            assert!(taken + own <= limit, "{limit}: {shared:?}");
            assert!(taken + own + 3 >= limit, "{limit}: {shared:?} leaves some unused");
        }
        assert_eq!(Descriptors::share(None, 3), Descriptors::UNLIMITED);
        assert_eq!(Descriptors::share(Some(10), 3).clients, 1);
    }

    #[test]
    fn the_limit_that_is_advised_is_enough() {
        for (clients, shards) in [(1_000, 1), (10_000, 1), (100_000, 32)] {
            let limit = needed(clients, shards);
            let shared = Descriptors::share(Some(limit), shards);
            assert!(shared.clients as u64 >= clients, "{clients}: {shared:?}");
            let fewer = Descriptors::share(Some(limit - 9), shards);
            assert!((fewer.clients as u64) < clients, "{clients}: {fewer:?}");
        }
    }
}
