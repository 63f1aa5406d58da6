//! Checks the files and copies that nodes give up between two observations.

use std::time::Duration;

use super::hosts::{Hosts, Power};
use super::keys::KeyRecord;
use super::{Check, Findings};
use crate::outages::observation::{HostView, Observation, SNAPSHOT, SUPERSEDED, UNUSED_PREFIX};
use crate::outages::workload::WriteId;

/// The number of unused files at which a further one replaces the last, as the manual says.
const UNUSED_MAX: usize = 3;
/// The time after a member's return within which others may still drop their temporary copies.
const CUSTODY_TIME: Duration = Duration::from_secs(5);

pub(super) fn check(last: &Observation, hosts: &Hosts, keys: &[KeyRecord], found: &mut Findings) {
    for (host, before) in last.hosts.iter().enumerate() {
        check_files(host, before, hosts, keys, found);
        check_memory(host, before, hosts, keys, found);
    }
    for key in keys.iter().filter(|key| key.certain_value().is_some()) {
        check_set_aside(key, last, hosts, found);
    }
}

fn check_files(
    host: usize,
    before: &HostView,
    hosts: &Hosts,
    keys: &[KeyRecord],
    findings: &mut Findings,
) {
    let view = hosts.view(host);
    for (name, file) in &before.files {
        let is_valued = name == SNAPSHOT
            || name.starts_with(UNUSED_PREFIX) && before.unused_files().count() < UNUSED_MAX;
        // A live node's next snapshot replaces the one that it has written or loaded.
        let is_renewed = name == SNAPSHOT && hosts.all[host].is_live && view.snapshot().is_some();
        if !is_valued || is_renewed || view.files.get(name).is_some_and(|it| it.is_same(file)) {
            continue;
        }
        let is_superseded = view.files.get(SUPERSEDED).is_some_and(|it| it.is_same(file));
        let fate = if is_superseded { "calls superseded" } else { "removes or replaces" };
        for key in keys {
            let is_last = |id| file.writes.contains(&id) && !has_copy(hosts, key.index, id);
            if key.certain_value().is_some_and(is_last) {
                let detail = format!("n{host} {fate} its {name}, which has the last copy");
                findings.violate_for(key.index, Check::FileDropped, &detail);
            }
        }
    }
}

fn check_set_aside(key: &KeyRecord, last: &Observation, hosts: &Hosts, findings: &mut Findings) {
    for (host, before) in last.hosts.iter().enumerate() {
        let is_unused = |view: &HostView| view.unused_files().any(|it| key.is_in_file(&it.writes));
        if is_unused(hosts.view(host)) && !is_unused(before) && key.is_discarded_by(host, hosts) {
            let detail = format!("n{host} sets the last usable copy aside");
            findings.violate_for(key.index, Check::SetAside, &detail);
        }
    }
}

fn has_copy(hosts: &Hosts, key: usize, id: WriteId) -> bool {
    hosts.seen.hosts.iter().any(|host| {
        host.copy(key).value == Some(id)
            || host.files.iter().any(|(name, file)| name != SUPERSEDED && file.writes.contains(&id))
    })
}

fn check_memory(
    host: usize,
    before: &HostView,
    hosts: &Hosts,
    keys: &[KeyRecord],
    findings: &mut Findings,
) {
    let is_member = hosts.all[host].was_active && hosts.all[host].power == Power::Running;
    if !is_member || hosts.is_forked || hosts.since(hosts.member_missed_at) < CUSTODY_TIME {
        return;
    }
    let wanted = usize::from(hosts.settings.copies).min(hosts.those(|it| it.was_active).count());
    for key in keys.iter().filter(|key| key.certain_value().is_some()) {
        let has_copy = |host: &usize| key.is_in_memory(hosts.view(*host).copy(key.index));
        if key.is_in_sync_at(before)
            && !has_copy(&host)
            && hosts.those(|it| it.power == Power::Running).filter(has_copy).count() < wanted
        {
            let detail = format!("n{host} drops its copy, and fewer than {wanted} are left");
            findings.violate_for(key.index, Check::CopyDropped, &detail);
        }
    }
}
