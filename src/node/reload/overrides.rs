//! Applies the values of `CONFIG SET` to the parts of the node.
//!
//! A value for the whole cluster comes from the registry, the state that all nodes share, and
//! overrides the node's settings. A value for this node alone overrides both, until the settings
//! are reloaded or the cluster's value changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::resp::errors;
use chickadee_cluster::{ClientRequest, ClusterHandle, Port, await_notifications};
use chickadee_peer::wire::registry::{EntryVersion, RegistryEntry, Subject};
use chickadee_store::Policy;
use chickadee_system::config::spelling::exact_prefixes;
use chickadee_system::config::tunables::{self, Tunables};
use chickadee_system::config::{Config, MemoryPolicy};
use chickadee_system::runtime::tasks::{BoxFuture, lock};

use crate::NodeState;

/// The sources of a node's tunable settings.
pub(crate) struct Overrides(Mutex<Sources>);

struct Sources {
    /// The values in the node's settings.
    configured: Tunables,
    /// `memory.protect`, which is applied together with the policy.
    protected: Arc<[Vec<u8>]>,
    local: BTreeMap<&'static str, LocalValue>,
    /// The values in effect.
    effective: Tunables,
}

/// A value for this node alone.
struct LocalValue {
    text: String,
    /// The version of the cluster's value that it overrides.
    overrides: Option<EntryVersion>,
}

impl Overrides {
    pub(crate) fn new(config: &Config) -> Self {
        let configured = Tunables::of(config);
        Self(Mutex::new(Sources {
            configured,
            protected: protected_prefixes(config),
            local: BTreeMap::new(),
            effective: configured,
        }))
    }

    /// Returns the values in effect.
    pub(crate) fn effective(&self) -> Tunables {
        lock(&self.0).effective
    }
}

impl Sources {
    /// Returns the values that result from all sources.
    fn resolve(&mut self, cluster: &BTreeMap<String, RegistryEntry>) -> Tunables {
        self.local.retain(|name, local| local.overrides == cluster.get(*name).map(|it| it.version));
        let mut resolved = self.configured;
        for name in tunables::NAMES {
            let local = self.local.get(name).map(|local| local.text.as_bytes());
            let Some(value) = local.or_else(|| cluster.get(name)?.value.as_deref()) else {
                continue;
            };
            let value = String::from_utf8_lossy(value);
            match resolved.set(name, &value) {
                Ok(()) => log::info!(name, %value, "CONFIG SET overrides a setting"),
                Err(reason) => log::warn!(name, %value, reason, "CONFIG SET value is ignored"),
            }
        }
        resolved
    }
}

fn protected_prefixes(config: &Config) -> Arc<[Vec<u8>]> {
    exact_prefixes(&config.memory.protect).into_iter().map(String::into_bytes).collect()
}

pub(crate) const fn store_policy(policy: MemoryPolicy) -> Policy {
    match policy {
        MemoryPolicy::Evict => Policy::Evict,
        MemoryPolicy::EvictVolatile => Policy::EvictVolatile,
        MemoryPolicy::Refuse => Policy::Refuse,
    }
}

impl NodeState {
    /// Applies the values of `CONFIG SET` on this node, and starts to send those for the whole
    /// cluster to all live members. The returned future waits until they are in effect at each
    /// member that answers. If a value is invalid, changes nothing and returns the error reply.
    ///
    /// On the cluster port, only the keyspace notifications are set for the whole cluster:
    /// applications set them once, and not again at a node that restarts or joins.
    pub(crate) fn set_parameters(
        &self,
        cluster: &ClusterHandle,
        port: Port,
        values: &BTreeMap<&'static str, String>,
    ) -> Result<BoxFuture<'static, ()>, String> {
        let is_default = |text: &str| text.eq_ignore_ascii_case(tunables::DEFAULT);
        let mut sources = lock(&self.reloader.overrides.0);
        let mut trial = sources.configured;
        for (name, text) in values.iter().filter(|(_, text)| !is_default(text)) {
            trial.set(name, text).map_err(|reason| errors::config_set_failed(name, &reason))?;
        }
        let settings = self.cluster_state.registry().settings();
        let mut changes = BTreeMap::new();
        for (name, text) in values {
            if port == Port::Client || *name == tunables::NOTICES {
                let value = (!is_default(text)).then(|| Bytes::from(text.clone()));
                changes.insert(Subject::Setting((*name).to_owned()), value);
            } else if is_default(text) {
                sources.local.remove(name);
            } else {
                let overrides = settings.get(*name).map(|entry| entry.version);
                sources.local.insert(name, LocalValue { text: text.clone(), overrides });
            }
        }
        let confirmed = (!changes.is_empty()).then(|| cluster.change_registry(changes));
        self.apply_overrides(&mut sources);
        let remote = values.contains_key(tunables::NOTICES).then(|| cluster.remote_clients());
        let own_reading =
            remote.as_ref().and_then(|_| await_notifications(self.cluster_state.channels()));
        Ok(Box::pin(async move {
            if let Some(confirmed) = confirmed {
                confirmed.await;
            }
            // A client that has subscribed already must get the event of the next command.
            if let Some(reading) = own_reading {
                reading.await;
            }
            if let Some(remote) = remote {
                remote.ask_all(&ClientRequest::AwaitNotifications).await;
            }
        }))
    }

    /// Returns the settings with the values of `CONFIG SET`.
    pub(crate) fn effective_config(&self) -> Config {
        self.reloader.overrides.effective().applied_to(&self.reloader.config())
    }

    /// Adopts reloaded settings, and forgets the values for this node alone.
    pub(crate) fn reload_overrides(&self, config: &Config) {
        let mut sources = lock(&self.reloader.overrides.0);
        let script_time = sources.configured.script_time;
        sources.configured = Tunables { script_time, ..Tunables::of(config) };
        sources.protected = protected_prefixes(config);
        sources.local.clear();
        self.apply_overrides(&mut sources);
    }

    /// Applies the cluster's values whenever they change.
    pub(crate) async fn follow_overrides(self: Arc<Self>) {
        let registry = self.cluster_state.registry();
        let mut revisions = registry.revisions();
        let following = async {
            let mut applied = 0;
            loop {
                let changed = revisions.wait_for(|it| it.settings > applied).await;
                let Ok(revision) = changed.map(|it| it.settings) else { return };
                self.apply_overrides(&mut lock(&self.reloader.overrides.0));
                applied = revision;
                registry.note_applied(revision);
            }
        };
        self.tasks.stop_signal().until(following).await;
    }

    fn apply_overrides(&self, sources: &mut Sources) {
        let values = sources.resolve(&self.cluster_state.registry().settings());
        self.cluster_state.channels().set_notices(values.notices);
        self.cluster_state.set_script_time_limit(values.script_time);
        self.server.set_idle_timeout(values.idle_timeout);
        // Set the policy before the limit: a lower limit must not evict what the new policy keeps.
        self.cluster_state
            .store()
            .set_exemptions(store_policy(values.memory_policy), &sources.protected);
        self.cluster_state.set_memory_limit(values.memory_limit);
        sources.effective = values;
    }
}
