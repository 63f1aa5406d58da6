//! Loads the settings of an embedded node. Unlike the program, it needs no client port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use chickadee_base::types::ClusterName;
use chickadee_base::types::node::NAME_MAX;

use crate::config::load::{ConfigError, FileText, Loaded, Machine, Origin, Sources, assemble};
use crate::config::{Config, keys, relations};

/// The defaults of a service that differ from those of the program.
const SERVICE_DEFAULTS: &str = r#"
cluster.minority = "serve"
cluster.on_stop = "leave"
cluster.ring_grace = "5s"
snapshot.enabled = false
memory.limit = "64MiB"
client.listen = []
admin.listen = []
peer.listen = "127.0.0.1:0"
gossip.listen = "127.0.0.1:0"
"#;
/// The source of those defaults in messages.
const SERVICE_SOURCE: &str = "Config::for_service";

/// One instance of a service.
pub(crate) struct Instance<'a> {
    pub(crate) service: &'a str,
    /// The random part of the node's name.
    pub(crate) number: u64,
    /// A temporary folder that does not exist yet.
    pub(crate) folder: PathBuf,
}

impl Instance<'_> {
    /// Returns the defaults of a service, overridden by `environment`.
    pub(crate) fn load(
        self,
        environment: &BTreeMap<String, String>,
        machine: Machine,
    ) -> Result<Config, ConfigError> {
        let Self { service, number, folder } = self;
        let name = service.parse::<ClusterName>().map_err(|error| ConfigError::Invalid {
            key: keys::CLUSTER_NAME,
            message: error.to_string(),
        })?;
        let suffix = format!("-{number:08x}");
        let host_name = format!("{service:.*}{suffix}", NAME_MAX - suffix.len());
        let machine = Machine { host_name, data_dir: folder.clone(), runtime_dir: None, ..machine };
        let text = format!("cluster.name = \"{name}\"{SERVICE_DEFAULTS}");
        let file = Some(FileText { path: SERVICE_SOURCE, text: &text });
        let mut loaded =
            assemble(&Sources { file, environment, flags: &[], form: false, machine: &machine })?;
        loaded.origins.retain(|_, origin| matches!(origin, Origin::Variable(_)));
        relations::check(&loaded)?;
        let Loaded { config: Config { gossip, peer, .. }, origins } = &mut loaded;
        let beside = |peer: SocketAddr| SocketAddr::new(peer.ip(), 0);
        if !origins.contains_key(keys::GOSSIP_LISTEN) {
            gossip.listen = beside(peer.listen);
        }
        if gossip.listen.ip() == peer.listen.ip() {
            gossip.advertise = gossip.advertise.or_else(|| peer.advertise.map(beside));
        }
        Ok(Config { temporary_dir: Some(folder), is_service: true, ..loaded.config })
    }
}

/// Returns the settings of a file, overridden by `environment`.
pub(crate) fn load_file(
    file: FileText<'_>,
    environment: &BTreeMap<String, String>,
    machine: &Machine,
) -> Result<Loaded, ConfigError> {
    let loaded =
        assemble(&Sources { file: Some(file), environment, flags: &[], form: false, machine })?;
    relations::check(&loaded)?;
    Ok(loaded)
}
