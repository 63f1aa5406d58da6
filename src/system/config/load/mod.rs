//! Loads a [`Config`]. Each source overrides the ones before it: defaults, credential files from a
//! service manager such as systemd, the settings file, environment variables, flags. An error names
//! the source of the wrong value.
//!
//! This module does no I/O: file contents, variables and facts about the machine are arguments.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use chickadee_base::types::{ByteSize, HostNames, Notices, Weight, text_file};
use thiserror::Error;
use toml::de::{DeTable, DeValue};

use crate::config::setting::Setting;
use crate::config::settings::{BUFFERS_MAX, SETTINGS, find};
use crate::config::value::{Kind, Raw, Value};
use crate::config::{
    Acks, AcksShortfall, AdminConfig, ClientConfig, ClusterCommands, ClusterConfig, ClusterEvents,
    Compression, Config, GossipConfig, GossipProfile, LogConfig, LogFormat, MemoryConfig,
    MemoryPolicy, MinorityPolicy, NodeConfig, PeerConfig, ReadPolicy, ScriptConfig, SecurityConfig,
    SentinelConfig, SnapshotConfig, StopPolicy, relations, spelling,
};

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// The default from the table of settings.
    Default,
    /// The settings file.
    File {
        /// The path as it was given.
        path: String,
        /// Line, from 1.
        line: usize,
        /// Column in characters, from 1.
        column: usize,
    },
    /// An environment variable.
    Variable(String),
    /// A flag, as it was written.
    Flag(String),
    /// The name of a credential: a file that a service manager such as systemd provides.
    Credential(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line, column } => write!(f, "{path}:{line}:{column}"),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Flag(flag) => write!(f, "flag {flag}"),
            Self::Credential(name) => write!(f, "credential {name}"),
        }
    }
}

/// The reason why settings were rejected. Loading has no side effects: it binds no port and writes
/// no file. Correct the settings and try again.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file is not TOML.
    #[error("{origin}: {message}")]
    Syntax {
        /// The position of the error.
        origin: Origin,
        /// The parser's message.
        message: String,
    },
    /// No setting has this name.
    #[error("{origin}: unknown setting {name:?}{}", suggestion(.nearest.as_deref()))]
    Unknown {
        /// The source of the name.
        origin: Origin,
        /// The name as written.
        name: String,
        /// The most similar known name.
        nearest: Option<String>,
    },
    /// The value does not fit the setting.
    #[error("{origin}: {key}: {message}")]
    Value {
        /// The source of the value.
        origin: Origin,
        /// The setting.
        key: &'static str,
        /// The problem with the value.
        message: String,
    },
    /// Two settings conflict.
    #[error("{origin}: {key} = {value}: {message}")]
    Relation {
        /// The source of the first setting.
        origin: Origin,
        /// The first setting.
        key: &'static str,
        /// Its value.
        value: String,
        /// The violated rule, and how to fix it.
        message: String,
    },
    /// The file is missing, too large or not text, or this user may not read it.
    #[error("cannot read the settings file {path}: {message}")]
    Unreadable {
        /// The path as it was given.
        path: String,
        /// The cause.
        message: String,
    },
    /// A value that a program has set is unsafe, or cannot work.
    #[error("{key}: {message}")]
    Invalid {
        /// The setting.
        key: &'static str,
        /// The problem with the value.
        message: String,
    },
}

fn suggestion(nearest: Option<&str>) -> String {
    nearest.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default()
}

/// The contents of a settings file.
#[derive(Clone, Copy, Debug)]
pub struct FileText<'a> {
    /// Its name, for messages.
    pub path: &'a str,
    /// Its text.
    pub text: &'a str,
}

/// A setting given by a flag.
#[derive(Clone, Debug)]
pub struct Flag {
    /// The setting's key; it may be unknown.
    pub key: String,
    /// Its value; several where the flag was repeated.
    pub values: Vec<String>,
    /// The flag as written, for messages.
    pub written: String,
}

/// The properties of the machine that defaults depend on.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The host name. It is the default of `node.name` if it is a valid node name.
    pub host_name: String,
    /// The memory that percentages refer to.
    pub total_memory: ByteSize,
    /// The default of `node.data_dir`.
    pub data_dir: PathBuf,
    /// The folder for sockets, if it differs from the data folder.
    pub runtime_dir: Option<PathBuf>,
    /// The credential files from the service manager, by name.
    pub credentials: BTreeMap<&'static str, PathBuf>,
}

/// All sources of settings.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    /// The settings file, if there is one.
    pub file: Option<FileText<'a>>,
    /// The environment. Only `HOME` and the variables that start with `CHICKADEE_` are read.
    pub environment: &'a BTreeMap<String, String>,
    /// The flags.
    pub flags: &'a [Flag],
    /// `serve --form`.
    pub form: bool,
    /// The machine.
    pub machine: &'a Machine,
}

/// Loaded settings, with the source of each.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The settings.
    pub config: Config,
    /// The source of each setting, by key. A setting has no entry if only its default was applied.
    pub origins: BTreeMap<&'static str, Origin>,
}

impl Loaded {
    /// Returns the source of the setting `key`.
    pub fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }
}

/// The variable with the folder that `~` stands for in a path.
pub const HOME_VARIABLE: &str = "HOME";

/// The prefix of Chickadee's environment variables.
pub const VARIABLE_PREFIX: &str = "CHICKADEE_";

/// Variables with that prefix that are not settings.
pub(crate) const OTHER_VARIABLES: &[&str] =
    &[PASSWORD_VARIABLE, USER_VARIABLE, SOURCE_PASSWORD_VARIABLE];

/// The variable with the password for `get`, `set` and the other subcommands that read or write
/// keys.
pub const PASSWORD_VARIABLE: &str = "CHICKADEE_PASSWORD";

/// The variable with the user name for the subcommands that read or write keys. Without it they log
/// in as `default`.
pub const USER_VARIABLE: &str = "CHICKADEE_USER";

/// The variable with the password of the server that `import` copies.
pub const SOURCE_PASSWORD_VARIABLE: &str = "CHICKADEE_SOURCE_PASSWORD";

/// Loads the settings. Returns the first error found.
pub fn load(sources: &Sources<'_>) -> Result<Loaded, ConfigError> {
    let loaded = assemble(sources)?;
    relations::check(&loaded)?;
    relations::require_client_port(&loaded)?;
    Ok(loaded)
}

/// Like [`load`], without the rules between settings.
pub(super) fn assemble(sources: &Sources<'_>) -> Result<Loaded, ConfigError> {
    let machine = sources.machine;
    let mut loaded = Loaded { config: blank(machine, sources.form), origins: BTreeMap::new() };
    for row in SETTINGS.iter().filter(|row| !row.default.is_empty()) {
        let raw = Raw(vec![row.default.to_owned()]);
        put(&mut loaded, row, &raw, sources, Origin::Default)?;
    }
    for row in SETTINGS {
        let found = row.credential.and_then(|name| machine.credentials.get_key_value(name));
        if let Some((name, path)) = found {
            let raw = Raw(vec![spelling::spell_path(&path.display().to_string())]);
            put(&mut loaded, row, &raw, sources, Origin::Credential((*name).to_owned()))?;
        }
    }
    if let Some(file) = sources.file {
        for (row, raw, origin) in read_file(file)? {
            put(&mut loaded, row, &raw, sources, origin)?;
        }
    }
    for (row, raw, origin) in read_environment(sources.environment)? {
        put(&mut loaded, row, &raw, sources, origin)?;
    }
    for flag in sources.flags {
        let origin = Origin::Flag(flag.written.clone());
        let row = find(&flag.key).ok_or_else(|| unknown(&flag.key, &origin))?;
        let mut values = flag.values.clone();
        // A second flag adds to such a list. One for a port replaces the first.
        if matches!(row.kind, Kind::Prefixes | Kind::Hosts)
            && matches!(loaded.origin(row.key), Origin::Flag(_))
        {
            values.splice(..0, row.spell(&loaded.config).unwrap_or_default());
        }
        put(&mut loaded, row, &Raw(values), sources, origin)?;
    }
    if loaded.config.admin.socket.as_os_str().is_empty() {
        let folder = sources.machine.runtime_dir.as_ref();
        let folder = folder.unwrap_or(&loaded.config.node.data_dir);
        loaded.config.admin.socket = folder.join("admin.sock");
    }
    let Config { client, memory, .. } = &mut loaded.config;
    if client.buffers_limit.0 == 0 {
        let least = client.max_value_size.0.saturating_mul(2);
        client.buffers_limit = ByteSize((memory.limit.0 / 4).max(least).min(BUFFERS_MAX));
    }
    Ok(loaded)
}

fn blank_client() -> ClientConfig {
    let zero = std::time::Duration::ZERO;
    ClientConfig {
        listen: Vec::new(),
        unix_socket: None,
        unix_socket_mode: 0o600,
        cluster_listen: Vec::new(),
        advertise: None,
        cluster_advertise: None,
        tls_listen: Vec::new(),
        cluster_tls_listen: Vec::new(),
        tls_cert_file: None,
        tls_key_file: None,
        tls_client_ca_file: None,
        op_timeout: zero,
        reads: ReadPolicy::Primary,
        library_reads: ReadPolicy::Nearest,
        password_file: None,
        acl_file: None,
        max_clients: 1,
        idle_timeout: zero,
        tcp_keepalive: zero,
        notices: Notices::default(),
        output_buffer_limit: ByteSize(0),
        buffers_limit: ByteSize(0),
        max_value_size: ByteSize(0),
        databases: 0,
        ordered_writes: true,
        cluster_commands: ClusterCommands::Auto,
        cluster_events: ClusterEvents::All,
        moving_address: false,
        danger_allow_anonymous: false,
    }
}

/// Returns a `Config` that has the machine's defaults, and placeholders for the settings whose
/// defaults come from the table `SETTINGS`.
fn blank(machine: &Machine, form: bool) -> Config {
    let none = || std::net::SocketAddr::from(([127, 0, 0, 1], 0));
    let zero = std::time::Duration::ZERO;
    let fallback_name = || "node".parse().expect("a plain word is a name");
    Config {
        node: NodeConfig {
            name: machine.host_name.parse().unwrap_or_else(|_| fallback_name()),
            zone: None,
            network: None,
            weight: Weight::DEFAULT,
            threads: 0,
            data_dir: machine.data_dir.clone(),
        },
        temporary_dir: None,
        is_service: false,
        cluster: ClusterConfig {
            name: fallback_name().as_str().parse().expect("a plain word is a name"),
            join: Vec::new(),
            form,
            replicas: 1,
            acks: Acks::Quorum,
            acks_shortfall: AcksShortfall::Accept,
            minority: MinorityPolicy::Refuse,
            virtual_nodes: 1,
            ring_grace: zero,
            tombstone_grace: zero,
            repair_interval: zero,
            leave_timeout: zero,
            on_stop: StopPolicy::Pause,
            upgrade_grace: zero,
            restart_wait: zero,
        },
        security: SecurityConfig::default(),
        gossip: GossipConfig {
            listen: none(),
            advertise: None,
            profile: GossipProfile::Lan,
            probe_interval: None,
        },
        peer: blank_peer(),
        client: blank_client(),
        host_names: HostNames::NONE,
        sentinel: SentinelConfig::default(),
        admin: AdminConfig {
            listen: Vec::new(),
            socket: PathBuf::new(),
            hosts: Vec::new(),
            metric_prefixes: Vec::new(),
        },
        memory: MemoryConfig {
            limit: ByteSize(0),
            policy: MemoryPolicy::Evict,
            protect: Vec::new(),
        },
        script: ScriptConfig { time_limit: zero },
        snapshot: SnapshotConfig { enabled: true, interval: zero },
        log: LogConfig { level: String::new(), format: LogFormat::Auto },
    }
}

fn blank_peer() -> PeerConfig {
    PeerConfig {
        listen: std::net::SocketAddr::from(([127, 0, 0, 1], 0)),
        advertise: None,
        call_timeout: std::time::Duration::ZERO,
        lanes: 0,
        max_mtu: 0,
        disable_gso: false,
        sync_rate: ByteSize(0),
        compression: Compression::Auto,
    }
}

fn put(
    loaded: &mut Loaded,
    row: &'static Setting,
    raw: &Raw,
    sources: &Sources<'_>,
    origin: Origin,
) -> Result<(), ConfigError> {
    let wrong = |message| ConfigError::Value { origin: origin.clone(), key: row.key, message };
    let parsed = row.parse(raw, sources.machine.total_memory);
    let value = match parsed.map_err(|why| wrong(row.explain(raw, why)))? {
        Value::Texts(paths) if matches!(row.kind, Kind::Path) => {
            let paths = paths.into_iter().map(|path| expand_home(path, sources.environment));
            Value::Texts(paths.collect::<Result<_, _>>().map_err(wrong)?)
        }
        other => other,
    };
    if value == Value::Nothing && !row.default.is_empty() && !row.kind.is_list() {
        return Err(wrong("must not be empty".to_owned()));
    }
    (row.check)(&value).map_err(wrong)?;
    (row.put)(&mut loaded.config, value);
    if origin != Origin::Default {
        loaded.origins.insert(row.key, origin);
    }
    Ok(())
}

/// Replaces a leading `~` of a path with the home folder, as a shell does.
fn expand_home(path: String, environment: &BTreeMap<String, String>) -> Result<String, String> {
    let rest = path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let Some(rest) = rest else { return Ok(path) };
    match environment.get(HOME_VARIABLE).filter(|home| !home.is_empty()) {
        Some(home) if rest.is_empty() => Ok(home.clone()),
        Some(home) => Ok(format!("{}{rest}", home.trim_end_matches('/'))),
        None => Err(format!("{path:?} begins with ~, but HOME is not set: write the whole path")),
    }
}

type Assignment = (&'static Setting, Raw, Origin);

/// Returns whether a line is a common directive of Redis, Valkey or Sentinel, such as `port 6379`.
fn is_redis_directive(line: &str) -> bool {
    const NAMES: &str = "aclfile appendonly bind cluster-enabled daemonize dbfilename dir include \
        loadmodule logfile loglevel maxclients maxmemory maxmemory-policy notify-keyspace-events \
        port protected-mode replicaof requirepass save sentinel slaveof tcp-keepalive timeout \
        tls-port unixsocket user";
    line.trim().split_once([' ', '\t']).is_some_and(|(name, value)| {
        NAMES.split(' ').any(|known| known.eq_ignore_ascii_case(name))
            && !value.trim_start().starts_with('=')
    })
}

fn read_file(file: FileText<'_>) -> Result<Vec<Assignment>, ConfigError> {
    let at = |offset: usize| origin_at(file, offset);
    let document = DeTable::parse(file.text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let mut message = error.message().trim().replace('\n', ", ");
        let index = file.text.get(..offset).unwrap_or_default().matches('\n').count();
        if let Some(cause) = file.text.lines().nth(index).and_then(text_file::hidden_character) {
            message.push_str("; ");
            message.push_str(cause);
        }
        if file.text.lines().any(is_redis_directive) {
            message.push_str(
                "; this looks like a redis.conf, but the settings are TOML: see `chickadee config \
                 example`, and the manual's page Migrating (migrating.md)",
            );
        }
        ConfigError::Syntax { origin: at(offset), message }
    })?;
    let mut assignments = Vec::new();
    for (section, value) in document.get_ref() {
        let origin = at(section.span().start);
        let DeValue::Table(table) = value.get_ref() else {
            return Err(unknown(section.get_ref(), &origin));
        };
        if !SETTINGS.iter().any(|row| row.parts().0 == section.get_ref().as_ref()) {
            return Err(unknown(section.get_ref(), &origin));
        }
        for (name, value) in table {
            let origin = at(name.span().start);
            let key = format!("{}.{}", section.get_ref(), name.get_ref());
            let row = find(&key).ok_or_else(|| unknown(&key, &origin))?;
            let origin = at(value.span().start);
            let texts =
                spelling::strings_of(value.get_ref()).ok_or_else(|| ConfigError::Value {
                    origin: origin.clone(),
                    key: row.key,
                    message: "takes a text, a number, a boolean or a list of them".to_owned(),
                })?;
            // A list keeps its quotes, which tell where each item ends.
            let is_list = row.kind.is_list() && matches!(value.get_ref(), DeValue::Array(_));
            let list = file.text.get(value.span()).filter(|_| is_list);
            assignments.push((row, Raw(list.map_or(texts, |it| vec![it.to_owned()])), origin));
        }
    }
    assignments.sort_by(|(_, _, a), (_, _, b)| a.cmp(b));
    Ok(assignments)
}

fn origin_at(file: FileText<'_>, offset: usize) -> Origin {
    let before = file.text.get(..offset).unwrap_or(file.text);
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    Origin::File {
        path: file.path.to_owned(),
        line: before.matches('\n').count() + 1,
        column: before.get(line_start..).unwrap_or_default().chars().count() + 1,
    }
}

/// Returns the variables that look like settings but were set by Kubernetes.
///
/// Kubernetes describes every service in the environment of each pod. For a service named
/// `chickadee` or `chickadee-admin`, these variables have the prefix of settings. Loading ignores
/// them.
pub fn service_variables(environment: &BTreeMap<String, String>) -> Vec<&str> {
    let ours = environment.iter().filter(|(name, _)| name.starts_with(VARIABLE_PREFIX));
    ours.filter(|(name, text)| is_service_variable(name, text)).map(|(name, _)| &**name).collect()
}

/// Returns whether a variable has the name and value that Kubernetes uses for a service.
fn is_service_variable(name: &str, text: &str) -> bool {
    let is_number = |word: &str| word.parse::<u16>().is_ok();
    let words: Vec<&str> = name.split('_').collect();
    match words.as_slice() {
        [.., "SERVICE", "HOST" | "PORT"]
        | [.., "PORT", _, "TCP" | "UDP" | "SCTP", "PROTO" | "PORT" | "ADDR"] => true,
        [.., "PORT", number, "TCP" | "UDP" | "SCTP"] => is_number(number),
        [.., "PORT"] => text.contains("://"),
        // A variable for a named port: `…_SERVICE_PORT_<name>`.
        words => words.windows(2).any(|pair| pair == ["SERVICE", "PORT"]) && is_number(text),
    }
}

fn read_environment(
    environment: &BTreeMap<String, String>,
) -> Result<Vec<Assignment>, ConfigError> {
    let mut assignments = Vec::new();
    let ours = environment.iter().filter(|(name, _)| name.starts_with(VARIABLE_PREFIX));
    for (name, text) in ours.filter(|(name, _)| !OTHER_VARIABLES.contains(&name.as_str())) {
        let origin = Origin::Variable(name.clone());
        let Some(row) = SETTINGS.iter().find(|row| row.variable() == *name) else {
            if is_service_variable(name, text) {
                continue;
            }
            let known = SETTINGS.iter().map(Setting::variable);
            let nearest = nearest(name, known);
            return Err(ConfigError::Unknown { origin, name: name.clone(), nearest });
        };
        assignments.push((row, Raw(vec![text.clone()]), origin));
    }
    Ok(assignments)
}

fn unknown(name: &str, origin: &Origin) -> ConfigError {
    let keys = SETTINGS.iter().map(|row| row.key.to_owned());
    let sections = SETTINGS.iter().map(|row| row.parts().0.to_owned());
    let nearest = if name.contains('.') {
        nearest(name, keys)
    } else {
        let alone = SETTINGS.iter().find(|row| row.parts().1 == name);
        alone.map(|row| row.key.to_owned()).or_else(|| nearest(name, sections))
    };
    ConfigError::Unknown { origin: origin.clone(), name: name.to_owned(), nearest }
}

/// Returns the candidate closest to `name`, unless it differs in more than about a third of the
/// characters.
fn nearest(name: &str, candidates: impl Iterator<Item = String>) -> Option<String> {
    let worst = name.chars().count() / 3 + 1;
    candidates
        .map(|candidate| (strsim::levenshtein(name, &candidate), candidate))
        .filter(|(edit_distance, _)| (1..=worst).contains(edit_distance))
        .min()
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests;
