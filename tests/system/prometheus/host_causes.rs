//! Alerts that are caused by the host: by its network (the test's private network namespace), or by
//! its clock (through `libfaketime`, if installed).

use std::env::consts::ARCH;
use std::path::Path;

use super::causes::MonitoredCluster;
use crate::support::skip::skip;
use crate::support::{namespace, wait_for};

impl MonitoredCluster {
    /// Restarts a node with a clock that is three seconds ahead.
    pub(crate) fn a_clock_is_wrong(&mut self) {
        let library = format!("/usr/lib/{ARCH}-linux-gnu/faketime/libfaketime.so.1");
        if !Path::new(&library).exists() {
            skip("no libfaketime, which makes a clock wrong");
            return;
        }
        let node = &mut self.cluster.nodes[2];
        node.terminate();
        let variables =
            [("LD_PRELOAD", library.as_str()), ("FAKETIME", "+3s"), ("DONT_FAKE_MONOTONIC", "1")];
        node.variables = variables.map(|(name, value)| (name.into(), value.into())).to_vec();
        node.start();
        self.cluster.wait_settled(3);
        self.fire(&["ChickadeeClockSkew"], |_| {});
        let node = &mut self.cluster.nodes[2];
        node.terminate();
        node.variables.clear();
        node.start();
        self.wait_healthy();
    }

    /// Drops all datagrams of a node, until after it has been removed from the ring.
    pub(crate) fn a_node_is_cut_off(&self) {
        namespace::drop_datagrams(&namespace::ports_of(self.cluster.nodes[2].pid()));
        self.fire(&["ChickadeeMembershipSplit", "ChickadeeMinority"], |_| {});
        namespace::drop_nothing();
        self.wait_healthy();
    }

    /// Blocks a node's peer port, while its gossip keeps it alive. Its copies are struck.
    pub(crate) fn a_peer_answers_gossip_only(&self) {
        namespace::drop_datagrams(&[self.cluster.nodes[2].address("peer").port()]);
        wait_for("its outdated copies raise an alert", || {
            self.is_firing("ChickadeeUnderReplicated").then_some(())
        });
        namespace::drop_nothing();
        self.wait_healthy();
    }

    /// Waits until no alert fires. `ChickadeeAntiEntropyStalled` needs a wait of its own: a
    /// restarted node reports 0 as the time of its last repair round until it has completed one.
    fn wait_healthy(&self) {
        self.cluster.wait_settled(3);
        wait_for("a completed repair round clears the alert", || {
            self.is_clear("ChickadeeAntiEntropyStalled").then_some(())
        });
        self.clear(&[""]);
    }
}
