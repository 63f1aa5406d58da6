//! Decides whether an episode is *mild*. With at least two copies and without `serve`, it is if it
//! has just one of these:
//!
//! - orderly steps, if one node runs throughout, or all stopped nodes return within the waits;
//! - a crash, stall or cut of one of three or more nodes;
//! - cuts and stalls of any nodes, which end within `cluster.ring_grace`;
//! - a failure of the whole network.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Event, Extent};
use crate::outages::hosts::{Host, Hosts, Power};
use crate::outages::story::Settings;

#[derive(Default)]
pub(super) struct Severity {
    first_hosts: Vec<usize>,
    /// The hosts that have run throughout.
    running: BTreeSet<usize>,
    has_orderly_steps: bool,
    /// The stopped hosts, with the time by which each must return once its wait has begun.
    stopped: BTreeMap<usize, Option<Duration>>,
    is_cluster_off: bool,
    has_late_host: bool,
    crashed: Vec<usize>,
    separations: Vec<Extent>,
    /// The start of the first cut or stall, and the time from then to the end of the last.
    separated_at: Option<Duration>,
    separated_for: Duration,
    has_other_faults: bool,
}

impl Severity {
    pub(super) fn new(hosts: &[usize]) -> Self {
        let running = hosts.iter().copied().collect();
        Self { first_hosts: hosts.to_vec(), running, ..Self::default() }
    }

    pub(super) fn began_with(&self, host: usize) -> bool {
        self.first_hosts.contains(&host)
    }

    pub(super) fn note(&mut self, event: Event, now: Duration) {
        match event {
            Event::Booted(host) => {
                self.stopped.remove(&host);
                self.has_orderly_steps |= !self.crashed.contains(&host);
            }
            Event::Stopping(host) | Event::Leaving(host) => {
                self.has_orderly_steps = true;
                self.running.remove(&host);
                if matches!(event, Event::Stopping(_)) {
                    self.stopped.insert(host, None);
                }
            }
            Event::Crashed(host) => self.crashed.push(host),
            Event::Wiped(_) => self.has_late_host = true,
            Event::Separated(extent) => {
                self.separations.push(extent);
                self.separated_at.get_or_insert(now);
            }
            Event::Healed => {
                self.separated_for = now.saturating_sub(self.separated_at.unwrap_or(now));
            }
            Event::DiskFault | Event::Formed => self.has_other_faults = true,
            Event::Saved | Event::FormNeeded => {}
        }
    }

    /// Runs the waits for the stopped hosts. They begin again when a stopped cluster boots.
    pub(super) fn observe(&mut self, hosts: &Hosts, settings: Settings, now: Duration) {
        self.stopped.retain(|host, _| hosts.0[*host].power != Power::Gone);
        let wait = if self.is_cluster_off { settings.restart_wait } else { settings.ring_grace };
        self.is_cluster_off = !hosts.0.iter().any(Host::is_on);
        for (host, deadline) in &mut self.stopped {
            if self.is_cluster_off {
                *deadline = None;
            } else if !hosts.0[*host].is_on() {
                self.has_late_host |= now > *deadline.get_or_insert(now + wait);
            }
        }
    }

    pub(super) fn is_mild(&self, settings: Settings) -> bool {
        let has_three = self.first_hosts.len() >= 3;
        let have_returned = !self.has_late_host && self.stopped.is_empty();
        let is_mild = match (self.has_orderly_steps, &self.crashed[..], &self.separations[..]) {
            (_, [], []) => !self.running.is_empty() || have_returned,
            (false, [_], []) => has_three,
            (false, [], [Extent::WholeNetwork]) => true,
            (false, [], [Extent::OneHost]) if has_three => true,
            (false, [], _) => self.separated_for < settings.ring_grace,
            _ => false,
        };
        is_mild && !self.has_other_faults && settings.copies >= 2 && !settings.serves_minority
    }
}
