//! Checks that the verdicts report every loss, and claim no more than the nodes can know.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::hosts::{Host, Hosts, MERGE_TIME, Power};
use super::keys::KeyRecord;
use super::{Check, Event, Findings};
use crate::outages::observation::HostView;
use crate::outages::wording::VerdictText;
use crate::stage::Exit;

#[derive(Default)]
pub(super) struct ReportChecker {
    /// The keys that have not been in sync since a verdict reported a loss.
    reported: BTreeSet<usize>,
    /// The time for which each key has been wrong while a node could know that.
    wrong_for: BTreeMap<usize, Duration>,
    /// Whether anything but orderly restarts within the wait has happened.
    has_mishap: bool,
    /// The hosts that have crashed or lost their disk since the cluster was whole.
    casualties: BTreeSet<usize>,
    /// Whether writes were lost, or every copy of a slot was destroyed or has missed the wait.
    may_be_certain: bool,
}

impl ReportChecker {
    pub(super) fn note(&mut self, event: Event<'_>, hosts: &Hosts) {
        match event {
            Event::Crashed(crashed) => self.casualties.extend(crashed),
            Event::Wiped(host) | Event::Ended(host, Exit::Unsaved) => {
                self.casualties.extend([host]);
            }
            Event::Retired(_) => self.has_mishap = true,
            _ => {}
        }
        self.has_mishap |= !self.casualties.is_empty();
        self.may_be_certain |= self.casualties.len() >= usize::from(hosts.settings.copies);
    }

    pub(super) fn observe(&mut self, keys: &[KeyRecord], hosts: &Hosts, findings: &mut Findings) {
        if hosts.is_whole_for(MERGE_TIME) {
            self.casualties.clear();
        }
        self.has_mishap |= hosts.is_forked
            || hosts.is_wait_over()
            || hosts.seen.hosts.iter().any(|host| host.is_disk_stalled);
        self.may_be_certain |= hosts.is_wait_over() && hosts.lacks_a_slot();
        let verdicts = || hosts.seen.nodes().map(|(_, node)| &node.verdict);
        let reports_loss =
            verdicts().any(|it| it.reports_definite_loss() || it.reports_possible_loss());
        let reports_files = verdicts().any(VerdictText::reports_set_aside);
        for key in keys {
            let mut unused = hosts.seen.hosts.iter().flat_map(HostView::unused_files);
            // Hosts that have joined a rebuilt cluster can report no more than their own files.
            let is_rebuilt =
                key.informed(hosts).all(|host| hosts.view(host).unused_files().next().is_some());
            let is_reported = reports_loss
                || reports_files && (is_rebuilt || unused.any(|file| key.is_in_file(&file.writes)));
            self.track(key, is_reported, hosts);
        }
        for (host, node) in hosts.seen.nodes() {
            let verdict = &node.verdict;
            let is_definite = verdict.reports_definite_loss();
            let is_report =
                is_definite || verdict.reports_possible_loss() || verdict.reports_set_aside();
            if is_report && !self.has_mishap && self.wrong_for.is_empty() {
                findings.violate(Check::FalseReport, &format!("n{host} says: {verdict}"));
            } else if is_definite && !self.may_be_certain {
                findings.violate(Check::FalseCertainty, &format!("n{host} says: {verdict}"));
            }
        }
    }

    fn track(&mut self, key: &KeyRecord, is_reported: bool, hosts: &Hosts) {
        let is_wrong = key.wrong_primary(hosts).is_some();
        if key.is_in_sync && !is_wrong {
            self.reported.remove(&key.index);
            self.wrong_for.remove(&key.index);
            return;
        }
        if is_wrong && key.is_known(hosts) {
            *self.wrong_for.entry(key.index).or_default() += hosts.step;
        }
        self.may_be_certain |= is_wrong
            || key.is_contested
            || key.last_in_sync.iter().all(|host| hosts.all[*host].has_crashed);
        // Nodes that end right after a loss have had no time to show it.
        let is_cut_short = !hosts.any(|it| it.power == Power::Running)
            && self.wrong_for.get(&key.index).is_some_and(|span| *span < MERGE_TIME);
        // A rebuilt cluster that has writes owes no report to hosts that join it without the key.
        let is_new_history = |host: &Host| host.eras.len() == 1 && !host.has_snapshot();
        let is_in_file = |host| hosts.view(host).snapshot().is_some_and(|it| key.is_in_file(it));
        let is_rebuilt = is_wrong
            && !key.is_known(hosts)
            && hosts.any(|host| host.is_live)
            && !hosts.any(|host| host.is_live && !is_new_history(host))
            && !hosts.those(|host| host.power != Power::Gone).any(is_in_file);
        if is_reported || is_cut_short || is_rebuilt {
            self.reported.insert(key.index);
        }
    }

    /// Returns the wrong keys that no verdict has reported, although a node can know of them.
    pub(super) fn unreported(
        &self,
        keys: &[KeyRecord],
        hosts: &Hosts,
    ) -> impl Iterator<Item = usize> {
        let wrong =
            keys.iter().filter(|it| it.wrong_primary(hosts).is_some() && it.is_known(hosts));
        wrong.map(|key| key.index).filter(|key| !self.reported.contains(key))
    }
}
