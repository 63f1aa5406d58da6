//! Alerts whose causes can be provoked on one machine. Each test provokes the cause, waits for the
//! alert to fire, removes the cause, and waits for the alert to clear.
//!
//! `server` shortens the rules' windows and delays to seconds. Causes that need a network namespace
//! or a fake clock are in `host_causes`.

use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use super::server::Prometheus;
use super::{Certificates, SHORT_REPAIR_INTERVAL};
use crate::support::resp::{Client, bulk, ok};
use crate::support::{Cluster, WAIT_TIMEOUT, free_port, now, pause, wait_for};

/// The connection limit of a node.
const CLIENTS: usize = 40;
/// The reads of a hot key between two checks of the alert.
const HOT_READS: usize = 2_000;
/// The number of flushes that fail together. The alert needs more than one in its window.
const FLUSHES: u32 = 3;
/// How long a node stays stalled once it is suspected. The stall is too short for the node to be
/// declared dead.
const STALL: Duration = Duration::from_millis(2_500);
/// The length of each stall of a node that is merely slow.
const BRIEF_STALL: Duration = Duration::from_millis(60);
/// The timeout for all alerts that a stalled node causes.
const STALL_ALERTS_TIMEOUT: Duration = Duration::from_mins(4);

/// A cluster of three nodes and the Prometheus that monitors it.
pub(crate) struct MonitoredCluster {
    pub(super) cluster: Cluster,
    prometheus: Prometheus,
    certificates: Certificates,
    /// The admin port of the third node. It is fixed so that Prometheus scrapes the same address
    /// after the node is restarted or replaced.
    admin: u16,
}

impl MonitoredCluster {
    /// Starts the nodes with the `extra` settings. Returns `None` if Prometheus is not installed.
    pub(crate) fn start(extra: &[&str]) -> Option<Self> {
        let certificates = Certificates::new();
        let mut settings = certificates.settings();
        settings.extend(
            ["memory.limit=16MiB", "node.threads=2", SHORT_REPAIR_INTERVAL].map(str::to_owned),
        );
        settings.push(format!("client.max_clients={CLIENTS}"));
        let settings: Vec<&str> =
            settings.iter().map(String::as_str).chain(extra.iter().copied()).collect();
        let mut cluster = Cluster::new(&settings);
        let admin = free_port();
        cluster.add(&[]);
        cluster.add(&[]);
        cluster.add(&[&format!("admin.listen=127.0.0.1:{admin}")]);
        cluster.wait_settled(3);
        let prometheus = Prometheus::start(cluster.nodes[0].address("admin"))?;
        prometheus.wait_series("up{job=\"chickadee\"} == 1", 3);
        let monitored = Self { cluster, prometheus, certificates, admin };
        monitored.clear(&[""]);
        Some(monitored)
    }

    /// Returns the firing alerts whose names start with `alert`, or `None` if Prometheus does not
    /// respond.
    fn firing(&self, alert: &str) -> Option<Vec<String>> {
        let query = format!("ALERTS{{alertname=~\"{alert}.*\",alertstate=\"firing\"}}");
        self.prometheus.values_of("alertname", &query)
    }

    pub(super) fn is_firing(&self, alert: &str) -> bool {
        self.firing(alert).is_some_and(|firing| !firing.is_empty())
    }

    /// Returns whether Prometheus responds, and reports no firing alert with this prefix.
    pub(super) fn is_clear(&self, alert: &str) -> bool {
        self.firing(alert).is_some_and(|firing| firing.is_empty())
    }

    /// Repeats `cause` until each of the alerts has been seen firing.
    pub(super) fn fire(&self, alerts: &[&str], mut cause: impl FnMut(&Cluster)) {
        let mut left = alerts.to_vec();
        let deadline = now() + WAIT_TIMEOUT;
        while !left.is_empty() {
            assert!(now() < deadline, "{left:?} did not fire within {WAIT_TIMEOUT:?}");
            cause(&self.cluster);
            left.retain(|alert| !self.is_firing(alert));
            pause();
        }
    }

    /// Waits until none of the alerts fires. The empty name matches all alerts.
    pub(super) fn clear(&self, alerts: &[&str]) {
        for alert in alerts {
            let deadline = now() + WAIT_TIMEOUT;
            loop {
                let firing = self.firing(alert);
                if firing.as_ref().is_some_and(Vec::is_empty) {
                    break;
                }
                assert!(now() < deadline, "not clear within {WAIT_TIMEOUT:?}: {firing:?}");
                pause();
            }
        }
    }

    pub(crate) fn a_certificate_expires_or_is_invalid(&self) {
        let node = &self.cluster.nodes[0];
        self.certificates.issue("1d");
        node.signal("HUP");
        self.fire(&["ChickadeeCertificateEnds"], |_| {});
        self.certificates.corrupt();
        node.signal("HUP");
        self.fire(&["ChickadeeConfigReloadFailed", "ChickadeeCertificateNotLoaded"], |_| {});
        self.certificates.issue("30d");
        node.signal("HUP");
        self.clear(&["ChickadeeCertificate", "ChickadeeConfigReloadFailed"]);
    }

    pub(crate) fn too_many_clients_connect(&self) {
        let address = self.cluster.nodes[0].address("client");
        let crowd: Vec<Client> = (0..CLIENTS * 9 / 10).map(|_| Client::connect(address)).collect();
        self.fire(&["ChickadeeConnectionsNearLimit"], |_| {});
        self.fire(&["ChickadeeClientsRefused"], |_| {
            let connect = |_| TcpStream::connect(address).unwrap();
            drop((0..CLIENTS).map(connect).collect::<Vec<_>>());
        });
        drop(crowd);
        self.clear(&["ChickadeeConnectionsNearLimit", "ChickadeeClientsRefused"]);
    }

    pub(crate) fn a_key_is_hot(&self) {
        let mut client = self.cluster.client(0);
        self.fire(&["ChickadeeHotKey"], |_| {
            client.send_raw(&b"GET hot\r\n".repeat(HOT_READS)).unwrap();
            for _ in 0..HOT_READS {
                client.receive().unwrap();
            }
        });
        self.clear(&["ChickadeeHotKey"]);
    }

    pub(crate) fn strangers_gossip(&self) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        self.fire(&["ChickadeeGossipRejected"], |cluster| {
            let packet = [1; 200];
            socket.send_to(&packet, cluster.nodes[0].address("gossip")).unwrap();
        });
        self.clear(&["ChickadeeGossipRejected"]);
    }

    /// Replaces a node by one with a different secret.
    pub(crate) fn a_node_has_another_secret(&mut self) {
        self.cluster.nodes[2].terminate();
        self.fire(&["ChickadeeDown"], |_| {});
        let mut strangers = Cluster::new(&[]);
        let seed = self.cluster.nodes[0].address("peer").port();
        strangers.add_at(
            free_port(),
            &[seed],
            &[&format!("admin.listen=127.0.0.1:{}", self.admin)],
        );
        self.fire(&["ChickadeeNotReady"], |_| {});
        self.clear(&["ChickadeeDown"]);
        drop(strangers);
        self.cluster.nodes[2].start();
        self.cluster.wait_settled(3);
        self.clear(&["ChickadeeNotReady", "ChickadeeDown"]);
    }

    pub(crate) fn a_node_is_killed(&mut self) {
        self.cluster.nodes[2].kill();
        self.fire(&["ChickadeeDown", "ChickadeeUnderReplicated"], |_| {});
        self.cluster.nodes[2].start();
        self.cluster.wait_settled(3);
        self.clear(&["ChickadeeDown", "ChickadeeUnderReplicated"]);
    }

    /// Flushes while both copies of some slots are stalled. Other writes are no reliable cause:
    /// their outcome is known if they were not sent yet, or if a replica takes over.
    pub(crate) fn flushes_find_no_primary(&self) {
        let unknown = || self.cluster.nodes[0].metric("chickadee_outcome_unknown_total", "");
        let before = unknown();
        let mut clients: Vec<_> = (0..FLUSHES).map(|_| self.cluster.client(0)).collect();
        self.cluster.nodes[1..].iter().for_each(|node| node.signal("STOP"));
        for client in &mut clients {
            client.send(&["FLUSHALL"]).unwrap();
        }
        for client in &mut clients {
            let reply = client.receive().unwrap();
            assert!(reply.text().unwrap().starts_with("ERR outcome unknown"), "{reply:?}");
        }
        self.cluster.nodes[1..].iter().for_each(|node| node.signal("CONT"));
        assert!(unknown() >= before + f64::from(FLUSHES));
        self.fire(&["ChickadeeOutcomesUnknown"], |_| {});
        self.cluster.wait_settled(3);
        self.clear(&["ChickadeeOutcomesUnknown"]);
    }

    /// Repeatedly stalls a node under load, until it is suspected and for some seconds more.
    pub(crate) fn a_node_stalls(&self) {
        let mut load = Load::at(self.cluster.nodes[0].address("client"));
        let mut left =
            vec!["ChickadeePeerSuspect", "ChickadeeMemberFlapping", "ChickadeeReplicationMissing"];
        let deadline = now() + STALL_ALERTS_TIMEOUT;
        while !left.is_empty() {
            assert!(now() < deadline, "{left:?} did not fire");
            let mut poll = || {
                load.step();
                left.retain(|alert| !self.is_firing(alert));
                let is_alive = "peer=\"n2\",state=\"alive\"";
                self.cluster.nodes[0].metric("chickadee_peer_state", is_alive) > 0.5
            };
            self.cluster.nodes[2].signal("STOP");
            wait_for("the node is suspect, or dead", || (!poll()).then_some(()));
            let until = now() + STALL;
            wait_for("the stall is over", || (poll() || now() > until).then_some(()));
            self.cluster.nodes[2].signal("CONT");
            wait_for("the node is alive", || poll().then_some(()));
        }
        self.cluster.wait_settled(3);
        self.clear(&[""]);
    }

    /// Repeatedly stalls a node for a moment, while commands that need it are in flight.
    pub(crate) fn a_node_is_slow(&self) {
        let mut load = Load::at(self.cluster.nodes[0].address("client"));
        let node = &self.cluster.nodes[2];
        self.fire(&["ChickadeeSlow"], |_| {
            node.signal("STOP");
            load.send();
            let until = now() + BRIEF_STALL;
            wait_for("the stall is over", || (now() > until).then_some(()));
            node.signal("CONT");
            load.receive();
        });
        self.clear(&[""]);
    }

    /// Sends large writes for a replica whose stalls are too short to get it excluded.
    pub(crate) fn a_replica_falls_behind(&self) {
        let is_replicated_to_third = |key: &String| {
            let located =
                self.cluster.nodes[0].json(&format!("/v1/ring/locate?key={key}")).unwrap();
            located["replicas"][0]["name"] == "n0" && located["replicas"][1]["name"] == "n2"
        };
        let keys = (0..1_000).map(|number| format!("page{number}")).filter(is_replicated_to_third);
        let mut writers: Vec<_> = keys
            .take(10)
            .cycle()
            .take(CLIENTS / 2)
            .map(|key| (key, self.cluster.client(0)))
            .collect();
        // The alert begins at 8 MiB in the queues.
        let value = "v".repeat(700_000);
        self.fire(&["ChickadeeReplicationBacklog"], |cluster| {
            cluster.nodes[2].signal("STOP");
            let until = now() + 3 * BRIEF_STALL;
            for (key, client) in &mut writers {
                client.send(&["SET", key.as_str(), value.as_str()]).unwrap();
            }
            wait_for("the stall is over", || (now() > until).then_some(()));
            cluster.nodes[2].signal("CONT");
            for (_, client) in &mut writers {
                let _reply_or_error = client.receive().unwrap();
            }
        });
        self.clear(&[""]);
    }

    /// Writes more data than the nodes can hold.
    pub(crate) fn memory_is_full(&self) {
        let set_policy_of_one_node = |policy| {
            let mut client = Client::connect(self.cluster.nodes[1].address("cluster"));
            assert_eq!(client.run(&["CONFIG", "SET", "maxmemory-policy", policy]), ok());
        };
        set_policy_of_one_node("noeviction");
        self.fire(&["ChickadeeSettingsDiffer"], |_| {});
        let mut load = Load::at(self.cluster.nodes[0].address("client"));
        self.fire(&["ChickadeeWritesRefused"], |_| load.fill());
        set_policy_of_one_node("default");
        self.fire(&["ChickadeeEvictingHard"], |_| load.look_aside());
        self.clear(&["ChickadeeEvictingHard", "ChickadeeWritesRefused", "ChickadeeSettingsDiffer"]);
    }
}

/// The number of commands of each kind that are sent before the first reply is read.
const BATCH: usize = 32;

/// A workload on one connection: reads, increments, and values so large that a few hundred fill a
/// node.
struct Load {
    client: Client,
    number: usize,
}

impl Load {
    fn at(address: SocketAddr) -> Self {
        Self { client: Client::connect(address), number: 0 }
    }

    /// Sends one batch and reads its replies.
    fn step(&mut self) {
        self.send();
        self.receive();
    }

    fn send(&mut self) {
        for number in 0..BATCH {
            let count = format!("count:{number}");
            self.send_large();
            self.client.send(&["INCR", &count]).unwrap();
            self.client.send(&["GET", &count]).unwrap();
        }
    }

    fn receive(&mut self) {
        self.receive_replies(3 * BATCH);
    }

    /// Writes only new large values. Once a node is full, each one evicts another.
    fn fill(&mut self) {
        for _ in 0..BATCH {
            self.send_large();
        }
        self.receive_replies(BATCH);
    }

    /// Reads in a loop over more values than the nodes can hold, and writes those that are missing.
    fn look_aside(&mut self) {
        let value = "v".repeat(64 * 1024);
        for _ in 0..BATCH {
            self.number += 1;
            let key = format!("page:{}", self.number % 500);
            if self.client.run(&["GETRANGE", &key, "0", "0"]) != bulk("v") {
                self.client.run(&["SET", &key, &value]);
            }
        }
    }

    fn send_large(&mut self) {
        self.number += 1;
        let key = format!("large:{}", self.number);
        let value = vec![b'v'; 64 * 1024];
        self.client.send(&[b"SET".as_slice(), key.as_bytes(), &value]).unwrap();
    }

    fn receive_replies(&mut self, count: usize) {
        for _ in 0..count {
            let _reply_or_error = self.client.receive().unwrap();
        }
    }
}
