//! Notices that a running node should advertise another address.
//!
//! The network is polled. A change counts once two polls agree, because addresses and routes are
//! configured in several steps.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::config::Config;
use chickadee_base::log;
use chickadee_base::runtime::beat;
use chickadee_base::runtime::tasks::Executor;
use chickadee_base::types::{Instant, MemberState};
use tokio::sync::watch;

use super::HostAddresses;
use super::choice::Survey;
use super::survey::Targets;
use crate::limits::STALL_TIMEOUT;
use crate::{Node, NodeState, WorkTimeout};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The time without progress after which a node with an outdated address ends its handover.
const HANDOVER_STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The host's new address, while the node advertises an outdated one.
#[derive(Default)]
pub(crate) struct AddressWatch(watch::Sender<Option<IpAddr>>);

impl AddressWatch {
    pub(crate) fn is_outdated(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Returns the timeout of a handover. The other nodes request it at the advertised address, so
    /// an outdated one is not worth the operator's `total` time.
    pub(crate) fn handover_timeout(&self, total: Option<Duration>, now: Instant) -> WorkTimeout {
        if self.is_outdated() {
            WorkTimeout::new(None, HANDOVER_STALL_TIMEOUT, now)
        } else {
            WorkTimeout::new(total, STALL_TIMEOUT, now)
        }
    }
}

impl Node {
    /// Waits until the node advertises an outdated address for a port on `0.0.0.0` or `[::]`, and
    /// returns the host's new one. Shut the node down and start it again to advertise that.
    ///
    /// It keeps waiting in a single node that has keys and no snapshots, which a restart would
    /// empty.
    pub async fn address_changed(&self) -> IpAddr {
        let mut changes = self.inner.address_watch.0.subscribe();
        loop {
            let new = *changes.borrow_and_update();
            if let Some(new) = new {
                return new;
            }
            changes.changed().await.expect("the node owns the sender");
        }
    }
}

impl HostAddresses {
    /// Returns an address that supersedes a chosen one, and notes better evidence for the others.
    fn review(&mut self, config: &Config, survey: &Survey) -> Option<IpAddr> {
        if survey.missing(config).is_some() {
            return None;
        }
        self.choices.iter_mut().find_map(|(wildcard, old)| {
            let new = survey.choose(config, *wildcard)?;
            match old {
                Some(old) if old.ip == new.ip && old.evidence <= new.evidence => {
                    *old = new;
                    None
                }
                Some(old) => survey.supersedes(&new, old).then_some(new.ip),
                None => Some(new.ip),
            }
        })
    }

    /// Returns whether the seeds may have other addresses than at their last lookup.
    fn needs_lookup(&self, survey: &Survey) -> bool {
        let mut chosen = self.choices.iter().filter_map(|(_, choice)| choice.as_ref());
        (survey.has_unresolved_seeds && survey.routes.is_empty())
            || (survey.failure.is_none() && chosen.any(|it| survey.local(it.ip).is_none()))
    }
}

impl NodeState {
    /// Starts the task that polls the network, unless the settings name all addresses.
    pub(crate) fn watch_address(self: &Arc<Self>, host: HostAddresses, control: &Executor) {
        if host.choices.is_empty() {
            return;
        }
        let polls = Arc::clone(self).poll_address(host);
        let mut stop = self.tasks.stop_signal();
        self.tasks.spawn_on(control, "host address", async move { stop.until(polls).await });
    }

    async fn poll_address(self: Arc<Self>, mut host: HostAddresses) {
        let mut polled = None;
        let mut logged = None;
        loop {
            tokio::time::sleep(beat::pause(POLL_INTERVAL)).await;
            let Some(survey) = host.targets.survey().await else { return };
            let found = host.review(&self.config, &survey);
            if std::mem::replace(&mut polled, found) == found {
                if let Some(new) = found.filter(|_| logged != found) {
                    log::warn!(%new, "the host's address changed: advertising it takes a restart");
                }
                logged = found;
                self.address_watch.0.send_replace(found.filter(|_| !self.has_only_copy()));
            }
            if host.needs_lookup(&survey) {
                host.targets = Targets::resolve(&self.config, host.targets.members).await;
            }
        }
    }

    /// Returns whether a restart would lose all keys of the cluster.
    fn has_only_copy(&self) -> bool {
        let table = self.members.table();
        let mut others = table.members.iter().filter(|it| it.identity.node != self.me);
        !self.config.snapshot.enabled
            && others.all(|it| it.state == MemberState::Left)
            && self.shared.store().totals(self.clock.wall()).keys > 0
    }
}
