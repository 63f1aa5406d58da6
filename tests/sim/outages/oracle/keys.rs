//! The hosts that owe each key, which are its *holders*.
//!
//! A host becomes a holder when it has the current value in sync. It stays one while it is down,
//! until the key changes, or others resume the slot or serve it for `cluster.ring_grace`. A node
//! that discards its copy stays a holder, because that excuses nothing, unless the copy was surplus
//! and its dismissal was in flight at a crash. A key may be wrong only after one of these:
//!
//! - crashes and empty disks have destroyed the copies of all holders;
//! - the holders were absent from a running cluster for `cluster.ring_grace`, or at the end of
//!   `cluster.restart_wait`;
//! - in their absence, a crashed majority has gone back to kept snapshots, empty nodes have
//!   accepted a write or a `SAVE`, or nodes that cannot know of the value have served their own
//!   data;
//! - the holders' snapshots are two days old, and a host that may have served later cannot tell;
//! - a minority has written the value, while another history of the cluster was absent;
//! - a cluster that was rebuilt on new disks is down to one host, while a host of the old cluster
//!   is absent. The manual lets a single node join the other cluster with its name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::hosts::{CONTACT_TIME, Hosts, MERGE_TIME, Power};
use super::{Check, Event, Findings, WriteResult};
use crate::outages::observation::{HostView, KeyCopy};
use crate::outages::story::host_names;
use crate::outages::workload::{Write, WriteId};
use crate::stage::Exit;

/// The time within which a message of a crashed node has arrived, and its effect is observed.
const IN_FLIGHT_TIME: Duration = Duration::from_millis(250);

/// A wrong value in a primary's memory. It is a violation once a client reads it.
#[derive(Clone)]
struct Suspicion {
    primary: usize,
    value: Option<WriteId>,
    check: Check,
}

#[derive(Default)]
pub(super) struct KeyRecord {
    pub(super) index: usize,
    /// The last acknowledged write, and the later ones whose outcome is unknown.
    writes: Vec<Write>,
    /// The values that acknowledged writes have replaced.
    old_values: BTreeSet<WriteId>,
    /// The era of the last acknowledged write.
    write_era: u32,
    /// The holders, with the time for which the key was served without each.
    holders: BTreeMap<usize, Duration>,
    /// The replicas that may have begun their last snapshots before that write arrived.
    stopping_replicas: Vec<usize>,
    /// The time of a crash at which more nodes than configured had the value in sync.
    surplus_at: Option<Duration>,
    /// The last hosts that had the current value in sync, and the era of that.
    pub(super) last_in_sync: Vec<usize>,
    synced_era: u32,
    /// Whether a running node has the current value in sync.
    pub(super) is_in_sync: bool,
    /// The last time at which a holder was present.
    held_at: Duration,
    /// The time at which the cluster was entitled to continue without the holders.
    given_up_at: Option<Duration>,
    /// Whether the value belongs to one of two histories, and may lose when they meet.
    pub(super) is_contested: bool,
    suspicion: Option<Suspicion>,
    /// The suspicion that a read is to confirm, and the time of that read.
    probe: Option<(Suspicion, Duration)>,
    is_confirmed: bool,
}

impl KeyRecord {
    pub(super) fn new(index: usize) -> Self {
        Self { index, ..Self::default() }
    }

    /// Returns whether a read may return `value`.
    pub(super) fn accepts(&self, value: Option<WriteId>) -> bool {
        self.writes.is_empty() || self.writes.iter().any(|write| write.value() == value)
    }

    /// Returns the key's value, if it certainly has one.
    pub(super) fn certain_value(&self) -> Option<WriteId> {
        if let [write] = self.writes[..] { write.value() } else { None }
    }

    pub(super) fn is_owed(&self) -> bool {
        !self.holders.is_empty() && !self.is_contested
    }

    pub(super) fn describe_debt(&self) -> String {
        format!("owed by [{}]", host_names(self.holders.keys()))
    }

    /// Returns whether `host` owes the key, and no other host has it in memory or in its snapshot.
    pub(super) fn is_discarded_by(&self, host: usize, hosts: &Hosts) -> bool {
        let has_copy =
            |it: &HostView| self.is_in_memory(it.copy(self.index)) || self.is_in_snapshot(it);
        let mut others = (0..hosts.all.len()).filter(|other| *other != host);
        self.is_owed()
            && !self.is_in_sync
            && self.holders.contains_key(&host)
            && !others.any(|other| has_copy(hosts.view(other)))
    }

    /// Returns whether the cluster has just become entitled to continue without the holders.
    pub(super) fn is_left_behind(&self, hosts: &Hosts) -> bool {
        self.given_up_at == Some(hosts.seen.now)
    }

    pub(super) fn is_in_memory(&self, copy: KeyCopy) -> bool {
        self.writes.iter().any(|write| {
            copy.value == write.value() && (!write.is_deletion || copy.witness == Some(write.id))
        })
    }

    pub(super) fn is_in_file(&self, file: &BTreeSet<WriteId>) -> bool {
        // A replica can have the witness of a deletion before a repair brings the deletion.
        self.writes.iter().any(|write| file.contains(&write.id))
            && file.is_disjoint(&self.old_values)
    }

    pub(super) fn is_in_sync_at(&self, host: &HostView) -> bool {
        let copy = host.copy(self.index);
        copy.is_in_sync && self.is_in_memory(copy)
    }

    fn is_in_snapshot(&self, host: &HostView) -> bool {
        host.snapshot().is_some_and(|file| self.is_in_file(file))
    }

    /// Returns a primary that has a wrong value.
    pub(super) fn wrong_primary(&self, hosts: &Hosts) -> Option<usize> {
        let value_at = |host: usize| hosts.view(host).copy(self.index).value;
        hosts.seen.primaries(self.index).find(|host| !self.accepts(value_at(*host)))
    }

    /// Returns whether a present node has been in a cluster that had the current value.
    pub(super) fn is_known(&self, hosts: &Hosts) -> bool {
        self.informed(hosts).next().is_some()
    }

    /// Iterates over those nodes.
    pub(super) fn informed(&self, hosts: &Hosts) -> impl Iterator<Item = usize> {
        let eras = [self.write_era, self.synced_era];
        let informed = hosts.those(move |host| eras.iter().any(|era| host.eras.contains(era)));
        informed.filter(|host| hosts.is_present(*host))
    }

    pub(super) fn note(&mut self, event: Event<'_>, hosts: &Hosts, findings: &mut Findings) {
        let index = self.index;
        match event {
            Event::Crashed(crashed) => {
                self.note_surplus(hosts);
                for host in crashed {
                    self.lose_memory(*host, hosts, findings);
                }
            }
            // A slow save may happen to include a later write, but its clock does not promise that.
            Event::Ended(host, Exit::Stopped)
                if self.stopping_replicas.contains(&host) && !hosts.view(host).is_disk_instant =>
            {
                self.destroy_copy(host, findings);
            }
            Event::Ended(host, exit)
                if exit == Exit::Unsaved
                    || exit == Exit::Stopped
                        && (self.stopping_replicas.contains(&host) || self.holders.len() > 1) =>
            {
                self.lose_memory(host, hosts, findings);
            }
            // A node without a place on the ring leaves if it stops beside other holders.
            Event::StopBegins(stopping) if self.holders.len() > 1 => {
                let is_joining =
                    |host| hosts.view(host).node.as_ref().is_some_and(|it| it.is_joining);
                let has_no_place =
                    |host: &&usize| !hosts.all[**host].was_active || is_joining(**host);
                self.stopping_replicas.extend(stopping.iter().filter(has_no_place));
            }
            Event::Booted(host) => self.stopping_replicas.retain(|replica| *replica != host),
            Event::Wiped(host) | Event::Retired(host) => {
                self.destroy_copy(host, findings);
                let members = hosts.those(|it| it.eras.contains(&self.write_era));
                self.is_contested |=
                    hosts.is_rebuilt && members.filter(|member| *member != host).count() == 1;
            }
            Event::WritesSent(writes) => {
                if let Some(write) = writes.iter().find(|write| write.key == index) {
                    self.writes.push(*write);
                    self.probe = None;
                }
                self.end_empty_start(hosts, findings);
            }
            Event::Saved if hosts.seen.serves_all() => self.end_empty_start(hosts, findings),
            Event::WritesEnded(results) => {
                if let Some((write, result)) = results.iter().find(|it| it.0.key == index) {
                    self.end_write(*write, *result, hosts);
                }
            }
            Event::Read(values) => {
                if let Some((suspicion, _)) = &self.probe
                    && values.contains(&(index, suspicion.value))
                {
                    let detail =
                        format!("read at n{}, {}", suspicion.primary, self.describe_debt());
                    findings.violate_for(index, suspicion.check, &detail);
                    self.is_confirmed = true;
                }
            }
            _ => {}
        }
    }

    fn end_write(&mut self, write: Write, result: WriteResult, hosts: &Hosts) {
        match result {
            WriteResult::Acknowledged => {
                let replaced = std::mem::replace(&mut self.writes, vec![write]);
                self.old_values.extend(
                    replaced.into_iter().filter_map(Write::value).filter(|id| *id != write.id),
                );
                self.write_era = hosts.era;
                let stopping = hosts.those(|host| host.power == Power::Stopping);
                self.stopping_replicas = stopping
                    .filter(|host| !hosts.view(*host).copy(self.index).is_primary)
                    .collect();
                self.holders.clear();
                self.is_contested = hosts.is_forked && hosts.is_minority();
                self.is_confirmed = false;
            }
            WriteResult::Refused => self.writes.retain(|it| it.id != write.id),
            WriteResult::Unknown => {}
        }
    }

    fn lose_memory(&mut self, host: usize, hosts: &Hosts, findings: &mut Findings) {
        let view = hosts.view(host);
        if self.is_in_memory(view.copy(self.index)) && !self.is_in_snapshot(view) {
            self.destroy_copy(host, findings);
        }
    }

    fn destroy_copy(&mut self, host: usize, findings: &mut Findings) {
        if self.holders.remove(&host).is_some() && self.holders.is_empty() {
            findings.remark_on(self.index, "excused, because all copies are destroyed".to_owned());
        }
    }

    fn give_up(&mut self, reason: &str, hosts: &Hosts, findings: &mut Findings) {
        if !self.holders.is_empty() {
            findings.remark_on(self.index, format!("excused, because {reason}"));
            self.holders.clear();
            self.given_up_at = Some(hosts.seen.now);
        }
    }

    /// Excuses the key if empty nodes accept a write or a `SAVE` before they have met a holder.
    fn end_empty_start(&mut self, hosts: &Hosts, findings: &mut Findings) {
        let has_met = |host: &usize| hosts.is_present_for(*host, MERGE_TIME);
        if !hosts.any(|it| it.is_live) && !self.holders.keys().any(has_met) {
            self.give_up("empty nodes accept writes", hosts, findings);
        }
    }

    fn note_surplus(&mut self, hosts: &Hosts) {
        let copies = hosts.seen.hosts.iter().filter(|view| self.is_in_sync_at(view));
        if copies.count() > usize::from(hosts.settings.copies) {
            self.surplus_at = Some(hosts.seen.now);
        }
    }

    /// Releases the running holders that a primary has dismissed just before its crash.
    fn release_dismissed(&mut self, hosts: &Hosts, findings: &mut Findings) {
        if self.surplus_at.is_some_and(|crash| hosts.since(crash) <= IN_FLIGHT_TIME) {
            for host in hosts.those(|host| host.is_live) {
                if !self.is_in_memory(hosts.view(host).copy(self.index)) {
                    self.destroy_copy(host, findings);
                }
            }
        }
    }

    pub(super) fn observe(&mut self, hosts: &Hosts, findings: &mut Findings) {
        self.release_dismissed(hosts, findings);
        let in_sync: Vec<_> =
            (0..hosts.all.len()).filter(|host| self.is_in_sync_at(hosts.view(*host))).collect();
        // A replica may keep an excused value until the repair that follows its sync.
        let is_remnant =
            !self.is_in_sync && self.holders.is_empty() && self.wrong_primary(hosts).is_some();
        if in_sync.is_empty() || is_remnant {
            self.is_in_sync = false;
            if let Some(reason) = self.review_absence(hosts) {
                self.give_up(reason, hosts, findings);
            }
        } else {
            self.renew_holders(in_sync, hosts);
        }
        // The histories have met, and that of the value has lost.
        if self.is_contested && !hosts.is_forked && !self.is_in_sync {
            self.holders.clear();
        }
        self.is_contested &= hosts.is_forked;
        self.suspicion = self.wrong_primary(hosts).and_then(|host| self.judge(host, hosts));
    }

    fn renew_holders(&mut self, mut in_sync: Vec<usize>, hosts: &Hosts) {
        let is_running = |host: &usize| hosts.all[*host].power == Power::Running;
        let is_served = in_sync.iter().any(is_running);
        if !self.is_in_sync {
            self.is_contested |= self.holders.is_empty() && hosts.is_forked && hosts.is_minority();
            self.holders.clear();
        }
        let has_primary = hosts.seen.primaries(self.index).next().is_some();
        let mut holders = std::mem::take(&mut self.holders);
        holders.retain(|host, missed| {
            let view = hosts.view(*host);
            *missed += if is_served && has_primary { hosts.step } else { Duration::ZERO };
            // A live node reads its file no more, and its next snapshot replaces it.
            let may_load = !hosts.all[*host].is_live && self.is_in_snapshot(view);
            *missed + CONTACT_TIME < hosts.settings.ring_grace
                && (self.is_in_memory(view.copy(self.index)) || may_load)
        });
        // A sync continues during a stop, and can end after the snapshot has begun.
        for host in hosts.those(|it| it.power == Power::Stopping) {
            let is_new = !hosts.all[host].was_active || !holders.contains_key(&host);
            let has_spare_copy = in_sync.contains(&host) && in_sync.len() > 1;
            if is_new && has_spare_copy && !self.stopping_replicas.contains(&host) {
                self.stopping_replicas.push(host);
            }
        }
        holders.extend(in_sync.iter().map(|host| (*host, Duration::ZERO)));
        self.holders = holders;
        if is_served {
            in_sync.retain(is_running);
        }
        if is_served || !self.is_in_sync {
            self.last_in_sync = in_sync;
        }
        self.is_in_sync = true;
        self.synced_era = hosts.era;
        self.held_at = hosts.seen.now;
    }

    /// Returns the reason why the cluster may continue without the holders, if there is one.
    fn review_absence(&mut self, hosts: &Hosts) -> Option<&'static str> {
        if self.holders.keys().all(|host| hosts.is_unprovable(*host)) {
            return Some("nobody can vouch for the outdated snapshots");
        }
        self.holders.retain(|host, _| !hosts.is_unprovable(*host));
        if self.holders.keys().any(|host| hosts.is_present(*host)) {
            self.held_at = hosts.seen.now;
            return None;
        }
        let has_survivor = hosts.era == self.synced_era
            && hosts.any(|it| it.is_live && it.power == Power::Running);
        let has_own_data = |host: usize| hosts.all[host].has_snapshot() || hosts.all[host].is_live;
        let wrong_primary = self.wrong_primary(hosts);
        if has_survivor && hosts.since(self.held_at) >= hosts.settings.ring_grace {
            Some("the holders are absent from a running cluster")
        } else if hosts.is_wait_over() {
            Some("the holders are absent after the wait")
        } else if wrong_primary.is_some() && hosts.may_roll_back() {
            Some("a crashed majority goes back to its snapshots")
        } else if wrong_primary.is_some_and(has_own_data) && !self.is_known(hosts) {
            Some("no running node knows of the holders' writes")
        } else {
            None
        }
    }

    /// Returns the violation that a read of a primary's wrong value would be.
    fn judge(&self, primary: usize, hosts: &Hosts) -> Option<Suspicion> {
        let value = hosts.view(primary).copy(self.index).value;
        let check = match value {
            Some(_) if self.is_owed() => Check::Old,
            Some(old) if self.is_revived(old, hosts) => Check::Revived,
            None if self.is_owed() && !self.may_be_new_cluster(primary, hosts) => Check::EarlyMiss,
            _ => return None,
        };
        Some(Suspicion { primary, value, check })
    }

    /// Returns whether a primary may belong to a cluster of empty nodes that has yet to give way.
    fn may_be_new_cluster(&self, primary: usize, hosts: &Hosts) -> bool {
        let host = &hosts.all[primary];
        let has_met = |holder: &usize| {
            hosts.is_present_for(*holder, MERGE_TIME * 2) && !hosts.all[*holder].is_live
        };
        !host.has_snapshot() && !host.is_live && !self.holders.keys().any(has_met)
    }

    /// Returns whether an old value can only come from files that a known resumption has passed by.
    fn is_revived(&self, old: WriteId, hosts: &Hosts) -> bool {
        let mut sources = hosts.all.iter().filter(|it| it.boot_writes.contains(&old)).peekable();
        let mut witnesses = hosts.those(|it| it.eras.contains(&self.write_era));
        !hosts.keeps_snapshots
            && !hosts.is_forked
            && self.given_up_at.is_none()
            && sources.peek().is_some()
            && sources.all(|it| it.boot_era < self.write_era)
            && witnesses.any(|host| hosts.is_present_for(host, MERGE_TIME))
    }

    /// Returns the primary from which the key should be read now.
    pub(super) fn suspect(&self, hosts: &Hosts) -> Option<usize> {
        let is_due = self.probe.as_ref().is_none_or(|(_, at)| hosts.since(*at) >= MERGE_TIME);
        let primary = self.suspicion.as_ref()?.primary;
        let is_running = hosts.all[primary].power == Power::Running;
        (is_due && is_running && !self.is_confirmed).then_some(primary)
    }

    /// Records that the key is being read, and returns its index.
    pub(super) fn begin_probe(&mut self, hosts: &Hosts) -> usize {
        self.probe = self.suspicion.clone().map(|suspicion| (suspicion, hosts.seen.now));
        self.index
    }
}
