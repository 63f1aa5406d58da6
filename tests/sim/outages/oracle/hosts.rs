//! The history of the hosts, and what each of them can know.
//!
//! A node is *live* from the moment at which it has a key's current value in sync, until it ends.
//! An *era* is a time during which some node is always live. So each resumption begins a new one.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use chickadee_base::types::{SLOTS, SlotSet};

use super::Event;
use super::keys::KeyRecord;
use crate::outages::observation::{HostView, Observation};
use crate::outages::story::{RESTART_WAIT, Settings};
use crate::outages::workload::WriteId;
use crate::stage::Exit;

/// The time that a booted node needs to contact the others. Deadlines have the same tolerance.
pub(super) const CONTACT_TIME: Duration = Duration::from_secs(1);
/// The time within which a node has learned the state of the cluster that it meets.
pub(super) const MERGE_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::outages) enum Power {
    #[default]
    Off,
    Running,
    Stopping,
    /// The host has left, or never boots again.
    Gone,
}

impl Power {
    pub(in crate::outages) const fn is_on(self) -> bool {
        matches!(self, Self::Running | Self::Stopping)
    }
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) power: Power,
    /// The time of the boot, or the end of the last stall before the node was live.
    usable_since: Duration,
    pub(super) is_live: bool,
    pub(super) is_leaving: bool,
    /// Whether a node on this disk has ever been active.
    pub(super) was_active: bool,
    /// The eras that a node on this disk has taken part in.
    pub(super) eras: BTreeSet<u32>,
    /// The writes in the snapshot at the last boot, and the last era before that boot.
    pub(super) boot_writes: Rc<BTreeSet<WriteId>>,
    pub(super) boot_era: u32,
    /// The last era in which the node had a copy in sync, if only of a slot without keys.
    live_era: u32,
    /// The slots that it has last had in sync.
    slots: SlotSet,
    /// The size of its ring when it was last live.
    ring_size: usize,
    /// Whether its last live process has ended without a snapshot, or its disk was replaced.
    pub(super) has_crashed: bool,
    had_crashed_at_boot: bool,
    /// The hosts that may have served after its last live process.
    outlived_by: BTreeSet<usize>,
    /// Whether the disk of such a host is lost, so that nobody can tell for how long it served.
    is_successor_lost: bool,
    /// Whether two days have passed since it was live.
    pub(super) is_outdated: bool,
}

pub(super) struct Hosts {
    pub(super) settings: Settings,
    pub(super) all: Vec<Host>,
    pub(super) seen: Observation,
    /// The time between the last two observations.
    pub(super) step: Duration,
    pub(super) era: u32,
    era_began: Duration,
    /// The last time at which no node ran, or all hosts ran as a settled cluster.
    waiting_since: Duration,
    /// The last time at which the cluster was not whole and settled.
    troubled_at: Duration,
    /// Whether nodes serve without the data of an absent host, so that two histories may meet.
    pub(super) is_forked: bool,
    /// Whether those nodes have all begun with empty disks, and so are another cluster.
    pub(super) is_rebuilt: bool,
    /// Whether the operator has asked for snapshots, and so accepts that a crash rolls keys back.
    pub(super) keeps_snapshots: bool,
    /// The last time at which a host that has been active was not running, or was leaving.
    pub(super) member_missed_at: Duration,
}

impl Hosts {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            all: Vec::new(),
            seen: Observation::default(),
            step: Duration::ZERO,
            era: 0,
            era_began: Duration::ZERO,
            waiting_since: Duration::ZERO,
            troubled_at: Duration::ZERO,
            is_forked: false,
            is_rebuilt: false,
            keeps_snapshots: false,
            member_missed_at: Duration::ZERO,
        }
    }

    pub(super) fn since(&self, time: Duration) -> Duration {
        self.seen.now.saturating_sub(time)
    }

    pub(super) fn view(&self, host: usize) -> &HostView {
        &self.seen.hosts[host]
    }

    pub(super) fn those(&self, wanted: impl Fn(&Host) -> bool) -> impl Iterator<Item = usize> {
        (0..self.all.len()).filter(move |host| wanted(&self.all[*host]))
    }

    pub(super) fn any(&self, wanted: impl Fn(&Host) -> bool) -> bool {
        self.all.iter().any(wanted)
    }

    /// Returns whether a host has been able to offer its data for `span`.
    pub(super) fn is_present_for(&self, host: usize, span: Duration) -> bool {
        let Host { power, is_live, usable_since, .. } = self.all[host];
        let is_serving = is_live && power == Power::Running;
        power.is_on()
            && (is_serving || !self.view(host).is_disk_stalled)
            && (is_live || self.since(usable_since) >= span)
    }

    pub(super) fn is_present(&self, host: usize) -> bool {
        self.is_present_for(host, CONTACT_TIME)
    }

    /// Returns whether all slots are served, by ready nodes that have the same ring.
    pub(super) fn is_settled(&self) -> bool {
        let ring = self.seen.nodes().next().map(|(_, node)| node.ring_id);
        let is_ready = |host: usize| {
            let node = self.view(host).node.as_ref();
            self.all[host].power == Power::Running
                && node.is_some_and(|it| it.is_ready && it.is_active && Some(it.ring_id) == ring)
        };
        self.seen.serves_all() && self.those(|it| it.power.is_on()).all(is_ready)
    }

    /// Returns whether all remaining hosts have been a settled cluster for `span`.
    pub(super) fn is_whole_for(&self, span: Duration) -> bool {
        self.since(self.troubled_at) >= span
    }

    /// Returns whether the running nodes may have used up `cluster.restart_wait`.
    pub(super) fn is_wait_over(&self) -> bool {
        self.since(self.waiting_since) + CONTACT_TIME >= RESTART_WAIT
    }

    /// Returns whether only hosts that are switched off have had some slot.
    pub(super) fn lacks_a_slot(&self) -> bool {
        let mut slots = SlotSet::new();
        self.all.iter().filter(|it| it.power.is_on()).for_each(|it| slots.union_with(&it.slots));
        slots.len() < usize::from(SLOTS)
    }

    pub(super) fn is_minority(&self) -> bool {
        self.those(|it| it.is_live).count() * 2 <= self.all.len()
    }

    /// Returns whether the nodes may roll back to kept snapshots: a majority has been back for
    /// `cluster.ring_grace`, and none of those with a snapshot had stopped in order.
    pub(super) fn may_roll_back(&self) -> bool {
        let running = self.those(|it| it.power.is_on()).count();
        let with_data = || self.all.iter().filter(|it| it.power.is_on() && it.has_snapshot());
        self.since(self.waiting_since) + CONTACT_TIME >= self.settings.ring_grace
            && with_data().all(|it| it.had_crashed_at_boot)
            && with_data().any(|it| running * 2 > it.ring_size)
    }

    /// Returns whether nobody can show that a host's old snapshot has no key that was deleted.
    pub(super) fn is_unprovable(&self, host: usize) -> bool {
        let is_someone_absent = || (0..self.all.len()).any(|other| !self.is_present(other));
        let host = &self.all[host];
        host.is_outdated && (host.is_successor_lost || self.is_wait_over() && is_someone_absent())
    }

    pub(super) fn note(&mut self, event: Event<'_>) {
        match event {
            Event::Booted(host) => self.boot(host),
            Event::StopBegins(hosts) => {
                for host in hosts {
                    self.all[*host].power = Power::Stopping;
                }
                self.record_successors(hosts);
            }
            Event::LeaveBegins(host) => self.all[host].is_leaving = true,
            Event::LeaveCancelled(host) => self.all[host].is_leaving = false,
            Event::Ended(host, Exit::Stopped) => self.switch_off(host, false),
            Event::Ended(host, Exit::Unsaved) => self.switch_off(host, true),
            Event::WritesSent(_) if !self.any(|host| host.is_live) => {
                // A host that has only just booted has met nobody.
                let is_away = |it: &Host| {
                    it.power == Power::Off
                        || it.live_era > 0 && self.since(it.usable_since) < CONTACT_TIME
                };
                let is_here = |it: &Host| it.power.is_on() && !is_away(it);
                let is_new = !self.any(|it| is_here(it) && it.live_era > 0);
                // A single new node gives way to the old cluster, even if that has lost its data.
                let is_single = is_new && self.those(is_here).count() == 1;
                let has_other_history = |host: usize| {
                    self.view(host).snapshot().is_some() || is_single && self.all[host].live_era > 0
                };
                let is_fork = self.those(is_away).any(has_other_history);
                self.is_forked |= is_fork;
                self.is_rebuilt |= is_fork && is_new;
            }
            Event::Ended(host, Exit::Left) => {
                assert!(self.all[host].is_leaving, "n{host} has left after a cancellation");
                self.switch_off(host, false);
                self.all[host].power = Power::Gone;
            }
            Event::Crashed(hosts) => {
                self.record_successors(hosts);
                for host in hosts {
                    // The node file follows an empty node's first write within a second.
                    if self.since(self.era_began) < CONTACT_TIME && !self.all[*host].has_snapshot()
                    {
                        self.all[*host].eras.remove(&self.era);
                    }
                    self.switch_off(*host, true);
                }
            }
            Event::Wiped(host) => {
                let power = self.all[host].power;
                self.all[host] = Host { power, has_crashed: true, ..Host::default() };
                self.seen.hosts[host] = HostView::default();
                self.lose_successor(host);
            }
            Event::Retired(host) => {
                self.all[host].power = Power::Gone;
                self.lose_successor(host);
            }
            Event::TwoDays => self.all.iter_mut().for_each(|host| host.is_outdated = true),
            Event::SaveBegins => self.keeps_snapshots = true,
            Event::StoryBegins => self.member_missed_at = Duration::ZERO,
            _ => {}
        }
    }

    /// Records an observation, and returns the previous one.
    pub(super) fn observe(&mut self, seen: Observation, keys: &[KeyRecord]) -> Observation {
        let now = seen.now;
        self.step = now.saturating_sub(self.seen.now);
        let last = std::mem::replace(&mut self.seen, seen);
        for host in 0..self.all.len() {
            let view = self.view(host);
            let has_current_copy = || keys.iter().any(|key| key.is_in_sync_at(view));
            if !self.all[host].is_live && view.node.is_some() && has_current_copy() {
                self.make_live(host);
            }
        }
        let has_era = self.any(|it| it.is_live) && self.since(self.era_began) >= CONTACT_TIME * 2;
        let has_live_node = self.any(|it| it.is_live);
        for (host, view) in self.all.iter_mut().zip(&self.seen.hosts) {
            if view.is_disk_stalled {
                host.usable_since = now;
            }
            let Some(node) = &view.node else { continue };
            host.was_active |= node.is_active;
            if has_live_node && !node.synced_slots.is_empty() {
                host.live_era = self.era;
                host.slots.clone_from(&node.synced_slots);
            }
            if host.is_live {
                host.ring_size = node.ring_size;
            }
            if host.is_live || has_era && now >= host.usable_since + MERGE_TIME {
                host.eras.insert(self.era);
            }
        }
        self.review_cluster();
        last
    }

    fn review_cluster(&mut self) {
        let now = self.seen.now;
        let is_whole = self.is_settled() && !self.any(|it| it.power == Power::Off);
        if !is_whole {
            self.troubled_at = now;
        }
        if is_whole || !self.any(|it| it.power == Power::Running) {
            self.waiting_since = now;
        }
        self.is_forked &= !self.is_whole_for(MERGE_TIME);
        self.is_rebuilt &= self.is_forked;
        let is_missed = |it: &Host| it.is_leaving || it.power != Power::Running || !it.is_live;
        if self.any(|it| it.was_active && is_missed(it)) {
            self.member_missed_at = now;
        }
    }

    fn boot(&mut self, index: usize) {
        if index == self.all.len() {
            self.all.push(Host::default());
            self.seen.hosts.push(HostView::default());
        }
        let host = &mut self.all[index];
        host.power = Power::Running;
        host.usable_since = self.seen.now;
        host.boot_writes = self.seen.hosts[index].snapshot().cloned().unwrap_or_default();
        host.boot_era = host.live_era;
        host.had_crashed_at_boot = host.has_crashed;
    }

    fn make_live(&mut self, index: usize) {
        if !self.any(|it| it.is_live) {
            self.era += 1;
            self.era_began = self.seen.now;
        }
        for other in self.all.iter_mut().filter(|it| !it.is_live) {
            other.outlived_by.insert(index);
        }
        let host = &mut self.all[index];
        host.is_live = true;
        host.live_era = self.era;
        host.has_crashed = false;
        host.is_outdated = false;
        host.is_successor_lost = false;
        host.outlived_by.clear();
    }

    fn switch_off(&mut self, host: usize, is_crash: bool) {
        let host = &mut self.all[host];
        host.has_crashed |= host.is_live && is_crash;
        host.power = Power::Off;
        host.is_live = false;
        host.is_leaving = false;
    }

    fn record_successors(&mut self, hosts: &[usize]) {
        let running: Vec<_> = self.those(|it| it.power == Power::Running && it.is_live).collect();
        for host in hosts {
            self.all[*host].outlived_by.extend(&running);
        }
    }

    fn lose_successor(&mut self, lost: usize) {
        for host in &mut self.all {
            host.is_successor_lost |= host.outlived_by.contains(&lost);
        }
    }
}

impl Host {
    pub(super) fn has_snapshot(&self) -> bool {
        !self.boot_writes.is_empty()
    }
}
