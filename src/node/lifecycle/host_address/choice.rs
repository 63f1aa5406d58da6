//! The rules for choosing among a host's addresses, and for giving up the chosen one. No I/O.

use std::net::IpAddr;

use chickadee_system::config::Config;
use chickadee_system::config::network::Network;
use chickadee_system::runtime::platform::AddressState;
use ipnet::IpNet;

/// An address of one of the host's interfaces.
pub(super) struct LocalAddress {
    pub(super) interface: String,
    /// The address, with the length of its subnet's prefix.
    pub(super) net: IpNet,
    pub(super) state: AddressState,
    pub(super) has_carrier: bool,
}

/// The route to a seed or a member.
pub(super) struct Route {
    pub(super) source: IpAddr,
    pub(super) target: IpAddr,
}

/// The host's network at one moment.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) addresses: Vec<LocalAddress>,
    /// The reason why `addresses` could not be read.
    pub(super) failure: Option<String>,
    /// The routes to the seeds, and then to the last known members.
    pub(super) routes: Vec<Route>,
    /// The source addresses of the default routes.
    pub(super) defaults: Vec<IpAddr>,
    /// Whether a seed or a member is on another host. None is if all seeds are on loopback.
    pub(super) has_targets: bool,
    pub(super) has_unresolved_seeds: bool,
}

/// The reason to believe that the other nodes reach an address, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    /// No route to another node is known.
    Guess,
    /// Only the default route leads to them.
    DefaultRoute,
    /// The same, but the node has served in their cluster with it.
    Served,
    /// They are in its subnet, or have a route of their own.
    OwnRoute,
    /// `node.network` names it.
    Setting,
}

/// An address to advertise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) ip: IpAddr,
    pub(crate) evidence: Evidence,
    interface: Option<String>,
}

impl Survey {
    /// Returns the best replacement for a wildcard. A socket on the IPv6 wildcard also accepts
    /// IPv4, but not the reverse.
    pub(super) fn choose(&self, config: &Config, wildcard: IpAddr) -> Option<Choice> {
        let fits = |ip: IpAddr| wildcard.is_ipv6() || ip.is_ipv4();
        if let Some(network) = &config.node.network {
            let network: Network = network.parse().ok()?;
            let ip = self.best(|it| {
                let ip = it.net.addr();
                let is_named = matches!(network, Network::Subnet(_)) || !is_link_local(ip);
                it.has_carrier && fits(ip) && is_named && network.contains(&it.interface, ip)
            })?;
            return Some(self.choice(ip, Evidence::Setting));
        }
        let routes = self.routes.iter().filter(|it| fits(it.source));
        if let Some(route) = routes.min_by_key(|it| self.is_virtual(it.target)) {
            let is_own = !self.defaults.contains(&route.source)
                || self.local(route.source).is_some_and(|it| it.net.contains(&route.target));
            let is_own = is_own && !self.is_virtual(route.target);
            let evidence = if is_own { Evidence::OwnRoute } else { Evidence::DefaultRoute };
            return Some(self.choice(self.stable_beside(route.source), evidence));
        }
        let default = self.defaults.iter().copied().find(|it| fits(*it));
        let ip = default.map(|it| self.stable_beside(it)).or_else(|| {
            self.best(|it| {
                let ip = it.net.addr();
                it.has_carrier && fits(ip) && !ip.is_loopback() && !is_link_local(ip)
            })
        })?;
        Some(self.choice(ip, Evidence::Guess))
    }

    /// Describes the address without which the node must not start. A node that expects no other
    /// host needs none.
    pub(super) fn missing(&self, config: &Config) -> Option<String> {
        if let Some(network) = &config.node.network {
            let wildcard = config.wildcards().find(|it| self.choose(config, *it).is_none())?;
            let family = if wildcard.is_ipv4() { "IPv4 " } else { "" };
            return Some(match &self.failure {
                Some(error) => format!("the interfaces cannot be listed (node.network): {error}"),
                None => format!(
                    "this host has no {family}address in {network} (node.network), or its link is \
                     down"
                ),
            });
        }
        let peer = config.peer.advertise.unwrap_or(config.peer.listen).ip();
        let gossip = config.gossip.advertise.unwrap_or(config.gossip.listen).ip();
        let wildcard = [peer, gossip].into_iter().find(IpAddr::is_unspecified)?;
        let is_missing = match self.choose(config, wildcard) {
            None => self.has_targets || self.has_unresolved_seeds,
            Some(_) => self.has_targets && self.routes.is_empty(),
        };
        (is_missing && !config.cluster.form).then(|| {
            "this host has no route to a seed or a member, and node.network is not set".to_owned()
        })
    }

    /// Returns whether `new` is worth a restart of a node that advertises `old`.
    ///
    /// While a link is down, the routes fall back to another interface. Following them would
    /// restart all nodes twice for each reboot of their switch.
    pub(super) fn supersedes(&self, new: &Choice, old: &Choice) -> bool {
        if new.ip == old.ip {
            return false;
        }
        let is_same_interface = new.interface == old.interface;
        let Some(held) = self.local(old.ip) else {
            return is_same_interface || new.evidence >= old.evidence;
        };
        if new.evidence != old.evidence {
            new.evidence > old.evidence
        } else if is_same_interface {
            held.state == AddressState::Temporary
                && self.local(new.ip).is_some_and(|it| it.state == AddressState::Stable)
        } else {
            matches!(new.evidence, Evidence::DefaultRoute | Evidence::OwnRoute)
        }
    }

    pub(super) fn local(&self, ip: IpAddr) -> Option<&LocalAddress> {
        self.addresses.iter().find(|it| it.net.addr() == ip)
    }

    /// Returns whether the host has this address without a subnet. Such an address often moves
    /// between hosts.
    fn is_virtual(&self, ip: IpAddr) -> bool {
        self.local(ip).is_some_and(|it| it.net.prefix_len() == it.net.max_prefix_len())
    }

    fn choice(&self, ip: IpAddr, evidence: Evidence) -> Choice {
        Choice { ip, evidence, interface: self.local(ip).map(|it| it.interface.clone()) }
    }

    /// Returns the most durable address that `admits` accepts.
    fn best(&self, admits: impl Fn(&LocalAddress) -> bool) -> Option<IpAddr> {
        let usable = self.addresses.iter().filter(|it| it.state != AddressState::Tentative);
        let best = usable
            .filter(|it| admits(it))
            .min_by_key(|it| (it.state, it.net.addr().is_ipv6(), self.is_virtual(it.net.addr())));
        best.map(|it| it.net.addr())
    }

    /// Replaces a temporary IPv6 address, which routes prefer, by a stable one of its subnet.
    fn stable_beside(&self, source: IpAddr) -> IpAddr {
        let temporary = self.local(source).filter(|it| it.state == AddressState::Temporary);
        let stable = temporary.and_then(|own| {
            self.best(|it| it.interface == own.interface && own.net.contains(&it.net.addr()))
        });
        stable.unwrap_or(source)
    }
}

/// Returns whether this is an address that a host gives itself, as it does before DHCP answers.
pub(super) const fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}
