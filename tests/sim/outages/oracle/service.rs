//! Checks that waits and stops end in time, and that the verdicts explain them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::hosts::{CONTACT_TIME, Hosts, Power};
use super::{Check, Event, Findings};
use crate::outages::observation::HostView;
use crate::outages::story::RESTART_WAIT;

/// The time to form a cluster, to detect dead members and to promote copies.
const RECOVERY_TIME: Duration = Duration::from_secs(14);
/// The longest time without service for which a verdict need not explain it.
const EXPLANATION_DELAY: Duration = Duration::from_secs(10);
const STOP_LIMIT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct ServiceChecker {
    /// The time for which a node ran while some slot had no primary.
    pub(super) unserved: Duration,
    /// The time for which slots have been unserved since the hosts last changed.
    delay: Duration,
    /// The time for which each node has not served without a good explanation.
    unexplained: BTreeMap<usize, Duration>,
    /// The start of each stop whose disk has been healthy.
    stops: BTreeMap<usize, Duration>,
    /// Whether the whole cluster has saved, and its hosts have not changed since.
    is_saved: bool,
    /// The members that have gone down together with current snapshots, until the next event. If
    /// most of them return with a copy of each slot, they must not wait for the others.
    joint_outage: BTreeSet<usize>,
}

impl ServiceChecker {
    pub(super) fn note(&mut self, event: Event<'_>, hosts: &Hosts) {
        let is_whole = hosts.is_whole_for(CONTACT_TIME)
            && !hosts.any(|it| it.is_leaving || it.power == Power::Gone);
        let jointly = |ended: &[usize], has_snapshots: bool| {
            let is_joint = has_snapshots && is_whole && ended.len() == hosts.all.len();
            ended.iter().copied().filter(|_| is_joint).collect()
        };
        match event {
            Event::Saved => {
                self.is_saved = is_whole;
                return;
            }
            Event::StopBegins(stopped) => {
                self.joint_outage = jointly(stopped, true);
                self.stops.extend(stopped.iter().map(|host| (*host, hosts.seen.now)));
            }
            Event::Crashed(crashed) => {
                self.joint_outage = jointly(crashed, self.is_saved);
                // A handover to a crashed node ends with its death, or after 30 seconds.
                self.stops.values_mut().for_each(|began| *began = hosts.seen.now + STOP_LIMIT);
            }
            // Only a snapshot of an orderly stop shows that no absent host has served after it.
            Event::TwoDays if hosts.any(|it| it.has_crashed) => self.joint_outage.clear(),
            Event::Wiped(_) | Event::LeaveBegins(_) => self.joint_outage.clear(),
            Event::Booted(_) | Event::Ended(..) | Event::Retired(_) => {}
            _ => return,
        }
        self.is_saved = false;
        self.delay = Duration::ZERO;
    }

    pub(super) fn observe(&mut self, hosts: &Hosts, findings: &mut Findings) {
        let has_disk_fault = hosts.seen.hosts.iter().any(HostView::has_disk_fault);
        let is_unserved = !hosts.seen.serves_all() && hosts.any(|it| it.power == Power::Running);
        if is_unserved {
            self.unserved += hosts.step;
        }
        if has_disk_fault {
            self.joint_outage.clear();
        }
        let is_steady = !has_disk_fault && !hosts.any(|it| it.power == Power::Stopping);
        self.delay =
            if is_unserved && is_steady { self.delay + hosts.step } else { Duration::ZERO };
        if let Some(limit) = self.longest_delay(hosts).filter(|limit| self.delay > *limit) {
            findings.violate(Check::SlowService, &format!("slots are unserved after {limit:?}"));
        }
        self.check_verdicts(hosts, findings);
        self.stops.retain(|host, _| {
            hosts.all[*host].power == Power::Stopping && !hosts.view(*host).has_disk_fault()
        });
        // A stopping node continues to serve while the disk of its successor is stalled.
        if hosts.seen.hosts.iter().any(|host| host.is_disk_stalled) {
            self.stops.values_mut().for_each(|began| *began += hosts.step);
        }
        for (host, began) in &self.stops {
            if hosts.since(*began) > STOP_LIMIT + hosts.settings.sync_time() {
                findings.violate(Check::SlowStop, &format!("n{host} is still stopping"));
            }
        }
    }

    /// Returns the time after which the running hosts must serve; `None` if they may wait for ever.
    fn longest_delay(&self, hosts: &Hosts) -> Option<Duration> {
        let settings = hosts.settings;
        let prompt = settings.ring_grace + RECOVERY_TIME + settings.sync_time();
        let members = self.joint_outage.len();
        let absent = self.joint_outage.iter().filter(|it| !hosts.all[**it].power.is_on()).count();
        let has_all_slots = absent * 2 < members && absent < usize::from(settings.copies);
        if has_all_slots || !hosts.any(|it| !it.power.is_on()) {
            Some(prompt)
        } else {
            // Nodes without data may need their seeds.
            let can_form = !hosts.any(|it| it.power == Power::Off)
                || hosts.any(|it| it.power.is_on() && (it.is_live || it.has_snapshot()));
            can_form.then_some(RESTART_WAIT + prompt)
        }
    }

    fn check_verdicts(&mut self, hosts: &Hosts, findings: &mut Findings) {
        let all = || 0..hosts.all.len();
        let is_cause = |host: &usize| {
            hosts.all[*host].power != Power::Running || hosts.view(*host).has_disk_fault()
        };
        let has_culprit = all().any(|it| is_cause(&it) && hosts.all[it].power != Power::Gone);
        let causes: Vec<_> = all().filter(|host| !has_culprit || is_cause(host)).collect();
        for host in all() {
            let node = hosts.view(host).node.as_ref();
            let node = node.filter(|_| hosts.all[host].power == Power::Running).filter(|node| {
                if hosts.seen.serves_all() {
                    !node.is_ready && node.verdict.is_well()
                } else {
                    !node.verdict.explains_wait_for(&causes)
                }
            });
            let Some(node) = node else {
                self.unexplained.remove(&host);
                continue;
            };
            let span = self.unexplained.entry(host).or_default();
            *span += hosts.step;
            if *span > EXPLANATION_DELAY {
                findings.violate(Check::Unexplained, &format!("n{host} says: {}", node.verdict));
            }
        }
    }
}
