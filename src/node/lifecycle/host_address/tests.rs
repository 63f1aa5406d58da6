//! The choice of an address on made-up hosts.

use std::net::IpAddr;

use chickadee_system::config::Config;
use chickadee_system::runtime::platform::AddressState;

use super::choice::{Choice, Evidence, LocalAddress, Route, Survey};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Parses a host from items such as `eth0 10.0.0.3/24`, `default SOURCE` and `seed SOURCE`. The
/// seed is 10.0.0.1.
fn host(items: &str) -> Survey {
    let mut survey = Survey::default();
    for item in items.split(", ") {
        let words: Vec<_> = item.split(' ').collect();
        match words[0] {
            "default" => survey.defaults.push(ip(words[1])),
            "seed" => survey.routes.push(Route { source: ip(words[1]), target: ip("10.0.0.1") }),
            interface => survey.addresses.push(LocalAddress {
                interface: interface.to_owned(),
                net: words[1].parse().unwrap(),
                state: match words.get(2) {
                    None | Some(&"down") => AddressState::Stable,
                    Some(&"temporary") => AddressState::Temporary,
                    Some(_) => AddressState::Tentative,
                },
                has_carrier: words.get(2) != Some(&"down"),
            }),
        }
    }
    survey
}

fn config(network: Option<&str>) -> Config {
    let mut config = Config::on_loopback("n1".parse().unwrap(), "/data");
    config.peer.listen = "[::]:7401".parse().unwrap();
    config.node.network = network.map(str::to_owned);
    config
}

fn choice(items: &str, network: Option<&str>) -> Option<Choice> {
    host(items).choose(&config(network), ip("::"))
}

const ONE_CARD: &str = "eth0 10.0.0.3/24, seed 10.0.0.3";
const TWO_CARDS: &str = "eth1 10.7.0.3/24, eth0 10.0.0.3/24, default 10.7.0.3, seed 10.0.0.3";
const SECOND_CARD: &str = "eth1 10.7.0.3/24, default 10.7.0.3, seed 10.7.0.3";
const TEMPORARY: &str = "eth0 fd00::9/64 temporary, seed fd00::9";
const STABLE: &str = "eth0 fd00::9/64 temporary, eth0 fd01::3/64, eth0 fd00::3/64, seed fd00::9";

#[test]
fn the_address_that_other_nodes_reach_is_chosen() {
    for (items, network, chosen) in [
        (TWO_CARDS, None, Some("10.0.0.3")),
        (TWO_CARDS, Some("eth1"), Some("10.7.0.3")),
        (TWO_CARDS, Some("10.7.0.0/16"), Some("10.7.0.3")),
        (TWO_CARDS, Some("eth2"), None),
        (STABLE, None, Some("fd00::3")),
        (STABLE, Some("fd00::/64"), Some("fd00::3")),
        (TEMPORARY, None, Some("fd00::9")),
        ("eth0 fd00::3/64 tentative, eth0 169.254.0.3/16", Some("eth0"), None),
        ("eth0 10.0.0.99/32, eth0 10.0.0.3/24", Some("eth0"), Some("10.0.0.3")),
        ("br0 10.8.0.1/16 down, eth0 10.0.0.3/32", Some("10.0.0.0/8"), Some("10.0.0.3")),
        ("br0 10.8.0.1/16 down", Some("10.0.0.0/8"), None),
        ("lo 127.0.0.1/8, eth0 169.254.0.3/16, eth1 10.7.0.3/24", None, Some("10.7.0.3")),
    ] {
        assert_eq!(choice(items, network).map(|it| it.ip), chosen.map(ip), "{items} {network:?}");
    }
    assert_eq!(host(STABLE).choose(&config(None), ip("0.0.0.0")), None);
}

#[test]
fn only_a_lost_or_inferior_address_is_given_up() {
    for (before, after, restarts) in [
        (ONE_CARD, "eth0 10.0.0.33/24, seed 10.0.0.33", true),
        (ONE_CARD, "eth0 10.5.0.3/24, default 10.5.0.3, seed 10.5.0.3", true),
        (SECOND_CARD, TWO_CARDS, true),
        (TEMPORARY, STABLE, true),
        (ONE_CARD, TWO_CARDS, false),
        (TWO_CARDS, SECOND_CARD, false),
        (ONE_CARD, "eth0 10.0.0.3/24, eth0 10.0.0.99/24, seed 10.0.0.99", false),
        ("eth0 10.0.0.3/24", "eth0 10.0.0.3/24, tun0 10.8.0.3/24, default 10.8.0.3", false),
    ] {
        let [old, new] = [before, after].map(|items| choice(items, None).unwrap());
        assert_eq!(host(after).supersedes(&new, &old), restarts, "{before} -> {after}");
    }
}

#[test]
fn an_address_that_has_served_outlasts_a_new_default_route_and_a_virtual_seed() {
    for after in [SECOND_CARD, "eth0 10.5.0.3/24, lo 10.0.0.1/32, seed 10.0.0.1"] {
        let mut old = choice("eth0 10.5.0.3/24, default 10.5.0.3, seed 10.5.0.3", None).unwrap();
        let new = choice(after, None).unwrap();
        assert!(host(after).supersedes(&new, &old), "{after}");
        old.evidence = Evidence::Served;
        assert!(!host(after).supersedes(&new, &old), "{after}");
    }
}

#[test]
fn only_a_node_that_expects_other_hosts_waits_for_a_route() {
    let waits = |survey: Survey| survey.missing(&config(None)).is_some();
    let offline = || host("lo 127.0.0.1/8");
    let unrouted = || host("docker0 172.17.0.1/16");
    assert!(!waits(offline()));
    assert!(waits(Survey { has_targets: true, ..offline() }));
    assert!(waits(Survey { has_unresolved_seeds: true, ..offline() }));
    assert!(waits(Survey { has_targets: true, ..unrouted() }));
    assert!(!waits(Survey { has_unresolved_seeds: true, ..unrouted() }));
    assert!(!waits(Survey { has_targets: true, ..host(ONE_CARD) }));
}

#[test]
fn an_address_in_the_named_network_outlasts_an_outage_of_its_link() {
    let after = "eth0 10.0.0.3/24 down, br0 10.8.0.1/16";
    let [old, new] = [ONE_CARD, after].map(|items| choice(items, Some("10.0.0.0/8")).unwrap());
    assert!(!host(after).supersedes(&new, &old));
}
