//! The program's subcommands (*verbs*) and their flags. The flags for settings are generated from
//! the table of settings.

use std::path::PathBuf;
use std::time::Duration;

use chickadee_base::types::units::parse_span;
use chickadee_base::types::{ClusterId, ClusterName, Db, NodeName};
use chickadee_node::admin::usage::{COUNT_DEFAULT, COUNT_MAX, DEPTH_MAX};
use chickadee_system::config::load::Flag;
use chickadee_system::config::setting::Setting;
use chickadee_system::config::settings::SETTINGS;
use chickadee_system::config::value::Kind;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::cli::export::ExportArgs;
use crate::cli::output::Format;

/// Builds the examples below a verb's help, each with a description.
macro_rules! examples {
    ($($line:literal => $description:literal,)*) => {
        concat!("Examples:" $(, "\n  ", $line, "\n      ", $description)*)
    };
}

/// The verbs by topic, as the help lists them.
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    ("Run a cluster", &["dev", "serve", "leave", "form", "reload", "forget"]),
    (
        "Inspect it",
        &["status", "top", "members", "ring", "slots", "peers", "stats", "slowlog", "doctor"],
    ),
    ("See what fills it", &["usage", "hotkeys"]),
    ("Use its keys", &["get", "set", "del", "ttl", "scan", "explain"]),
    ("Move data", &["import", "export"]),
    ("Secrets and settings", &["keygen", "keys", "cert", "config", "cluster"]),
    ("This program", &["completions", "man", "version", "help"]),
];

/// Returns the clap command, with the verbs grouped in its help.
pub(super) fn command() -> Command {
    let mut command = Args::command();
    let about = |name: &str| {
        let verb = command.find_subcommand(name).and_then(Command::get_about);
        verb.map_or_else(|| "Show the help of a verb".to_owned(), ToString::to_string)
    };
    let group = |(group, names): &(&str, &[&str])| {
        let lines = names.iter().map(|name| format!("  {name:<12} {}\n", about(name)));
        format!("{group}:\n{}\n", lines.collect::<String>())
    };
    let verbs: String = GROUPS.iter().map(group).collect();
    command = command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{verbs}Options:\n{{options}}{{after-help}}"
    ));
    command
}

/// A distributed in-memory cache: any Redis client, any node.
#[derive(Debug, Parser)]
#[command(name = "chickadee", version, arg_required_else_help = true)]
pub(super) struct Args {
    #[command(flatten)]
    pub(super) common: Common,
    #[command(subcommand)]
    pub(super) verb: Verb,
}

/// Flags that every verb takes.
#[derive(Debug, clap::Args)]
pub(super) struct Common {
    /// The admin address of the node, or the URL of its status page
    #[arg(long, global = true, value_name = "HOST:PORT", conflicts_with = "socket")]
    pub(super) addr: Option<String>,
    /// The admin socket of the node
    #[arg(long, global = true, value_name = "PATH")]
    pub(super) socket: Option<PathBuf>,
    /// The output format
    #[arg(long, global = true, value_enum, default_value_t = Format::Table)]
    format: Format,
    /// The same as --format json
    #[arg(long, global = true)]
    json: bool,
}

impl Common {
    /// Returns whether a flag selects a node.
    pub(super) const fn names_a_node(&self) -> bool {
        self.addr.is_some() || self.socket.is_some()
    }

    /// Returns the selected output format.
    pub(super) const fn format(&self) -> Format {
        if self.json { Format::Json } else { self.format }
    }
}

/// The top-level verbs.
#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Run a node
    #[command(after_help = examples![
        "chickadee serve" => "a cluster of one node, on loopback",
        "chickadee serve --join 10.0.0.1 --secret-file secret" => "one more node of a cluster",
    ])]
    Serve(ServeArgs),
    /// Run a throwaway cluster on loopback, one process per node
    #[command(after_help = examples![
        "chickadee dev" => "three nodes",
        "chickadee dev --nodes 5 --set memory.limit=1GiB" => "five larger ones",
        "kill -USR1 PID" => "makes the dev with this process id start its dead nodes again",
    ])]
    Dev(DevArgs),
    /// Show the health of the cluster and the state of a node; exit 1 if the node is not ready
    #[command(after_help = examples![
        "chickadee status" => "the node on this machine",
        "chickadee status --addr 10.0.0.2:9400" => "another one",
        "chickadee status --wait replicated" => "until every key has its copies",
    ])]
    Status {
        /// Wait until the node is ready, members agree on the placement, or no slot lacks a copy
        #[arg(long, value_enum)]
        wait: Option<Goal>,
        /// How long to wait; by default until the cluster has made no progress for 60s
        #[arg(long, value_parser = span)]
        timeout: Option<Duration>,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show a live view of the whole cluster
    #[command(after_help = "Keys: q, Escape or Ctrl-C end it.")]
    Top,
    /// Show keys, memory, reads and evictions by key prefix, for the whole cluster
    #[command(after_help = examples![
        "chickadee usage" => "prefixes such as user:",
        "chickadee usage --depth 2" => "one level deeper, such as user:*:cart:",
    ])]
    Usage {
        /// The number of parts in a prefix, without those that look like ids
        #[arg(long, default_value_t = 1, value_parser = up_to(DEPTH_MAX))]
        depth: u8,
    },
    /// Show the hottest keys of the last seconds and the largest values; needs the admin socket
    Hotkeys {
        /// The length of each list
        #[arg(long, default_value_t = COUNT_DEFAULT, value_parser = up_to(COUNT_MAX))]
        count: u8,
    },
    /// Show the latest slow commands of all nodes; needs the admin socket
    Slowlog {
        /// The number of commands
        #[arg(long, default_value_t = COUNT_DEFAULT, value_parser = up_to(COUNT_MAX))]
        count: u8,
    },
    #[command(flatten)]
    Inspect(InspectVerb),
    #[command(flatten)]
    Data(Data),
    /// Write the keys of the whole cluster to a file that Redis loads
    #[command(after_help = examples![
        "chickadee export backup.rdb" => "all databases and function libraries",
        "chickadee export backup.rdb --keep 7" => "and keep the six backups before it",
        "chickadee export dump.rdb --field-expiry drop" => "for Redis 7.0, which has no field expiry",
    ])]
    Export(ExportArgs),
    /// Copy a Redis, its files or a snapshot into the cluster; exit 1 if anything is left out
    #[command(after_help = examples![
        "chickadee import dump.rdb" => "a file of Redis or Valkey",
        "chickadee import appendonlydir" => "the append-only files of a server",
        "chickadee import snapshot-unused-1" => "the snapshot of a node; existing keys stay",
        "chickadee import redis://old:6379 --follow" => "a server, and its writes until Ctrl-C",
        "chickadee import rediss://mover@old:6380" => "over TLS; the password is in CHICKADEE_SOURCE_PASSWORD",
    ])]
    Import(ImportArgs),
    /// Leave the cluster permanently and stop the node
    #[command(after_help = examples![
        "chickadee leave" => "the node on this machine",
        "chickadee leave --dry-run" => "what it would cost the other nodes",
        "chickadee leave --addr 127.0.0.1:9401" => "another one on this machine",
    ])]
    Leave {
        /// How long the handover may take; by default as long as it makes progress
        #[arg(long, value_parser = span)]
        timeout: Option<Duration>,
        /// Leave even if some slots were not handed over; their keys are lost
        #[arg(long)]
        force: bool,
        /// Cancel the leave that is in progress, so that the node stays; Ctrl-C does not
        #[arg(long, conflicts_with_all = ["timeout", "force"])]
        cancel: bool,
        /// Only say what the other nodes would evict, and which failure would then stop them
        #[arg(long, conflicts_with_all = ["timeout", "force", "cancel"])]
        dry_run: bool,
    },
    /// Go on without the absent nodes, at the price of their writes; or form a new cluster
    Form,
    /// Make a node read its settings, users and certificates again, as SIGHUP does
    Reload,
    /// Remove a dead member from the cluster now, so that its slots are reassigned
    Forget {
        /// Its name or id
        #[arg(value_name = "NODE")]
        member: String,
    },
    /// Show or change the cluster-wide settings
    Cluster {
        #[command(subcommand)]
        verb: ClusterVerb,
    },
    /// Manage the keys that encrypt gossip
    #[command(after_help = examples![
        "chickadee keygen --out new" => "first a new secret, then",
        "chickadee keys add new" => "every node can decrypt packets with it, and",
        "chickadee keys use 2" => "every node encrypts with it; then remove the old key:",
        "chickadee keys remove 1" => "",
    ])]
    Keys {
        #[command(subcommand)]
        verb: KeysVerb,
    },
    /// Create a certificate authority and issue certificates
    Cert {
        #[command(subcommand)]
        verb: CertVerb,
    },
    /// Generate a secret for a cluster
    Keygen {
        /// The file to write, readable by its owner only; stdout if none is given
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Change the secret of a running cluster from the one in this file: write the files of the
        /// three steps to the new folder `--out`
        #[arg(long, value_name = "FILE", requires = "out")]
        rotate: Option<PathBuf>,
        /// Each cluster that uses that secret; by default the one in this host's settings
        #[arg(long, value_name = "NAME", requires = "rotate")]
        cluster: Vec<ClusterName>,
    },
    /// Check or show settings
    Config {
        #[command(subcommand)]
        verb: ConfigVerb,
    },
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Write manual pages, one for each verb and one for the settings
    Man {
        /// The folder; created if it does not exist
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Check this machine, the settings and the node for problems; exit 1 if a check fails
    Doctor(DoctorArgs),
    /// Show the version
    Version,
}

/// Returns the parser of a number from 1 to `max`.
fn up_to(max: u8) -> clap::builder::RangedI64ValueParser<u8> {
    clap::value_parser!(u8).range(1..=i64::from(max))
}

/// Verbs that inspect a node.
#[derive(Debug, Subcommand)]
pub(super) enum InspectVerb {
    /// Show the members and their states
    Members {
        #[command(flatten)]
        watch: Watch,
    },
    /// Show the placement, or the nodes that should hold a key
    Ring {
        #[command(subcommand)]
        verb: Option<RingVerb>,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show the slots that the node holds
    Slots {
        /// Show every slot instead of totals
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show the node's connections to its peers
    Peers {
        #[command(flatten)]
        watch: Watch,
    },
    /// Show the node's activity: totals, and rates over the last second
    Stats {
        /// Show every counter and gauge instead
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show each replica's copy of a key
    Explain {
        /// The key
        key: String,
        /// Its database
        #[arg(long, default_value = "0", value_parser = database)]
        db: Db,
    },
}

/// The flag that repeats a verb.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct Watch {
    /// Refresh every second; prints one line of JSON each time if stdout is not a terminal
    #[arg(long)]
    pub(super) watch: bool,
}

/// The verbs of `ring`.
#[derive(Debug, Subcommand)]
pub(super) enum RingVerb {
    /// Show the nodes that should hold a key
    Locate {
        /// The key
        key: String,
    },
}

/// Verbs that operate on keys. The password, if one is needed, comes from the environment.
#[derive(Debug, Subcommand)]
pub(super) enum Data {
    /// Print the value of a key; exit 1 if there is none
    Get {
        /// The key
        key: String,
        #[command(flatten)]
        db: InDatabase,
    },
    /// Set a key
    Set {
        /// The key
        key: String,
        /// The value; `-` reads it from stdin
        value: String,
        /// The time until it expires
        #[arg(long, value_parser = span)]
        ttl: Option<Duration>,
        #[command(flatten)]
        db: InDatabase,
    },
    /// Delete keys, and print how many existed
    #[command(after_help = examples![
        "chickadee del user:7 user:8" => "two keys",
        "chickadee del --pattern 'page:*' --dry-run" => "count the keys with a prefix",
        "chickadee del --pattern 'page:*'" => "delete them, on all nodes",
    ])]
    Del {
        /// The keys
        #[arg(required_unless_present_any = ["pattern", "dry_run"])]
        keys: Vec<String>,
        /// Delete all keys that match this glob pattern instead
        #[arg(long, conflicts_with = "keys")]
        pattern: Option<String>,
        /// Only count the keys that match the pattern
        #[arg(long, requires = "pattern", conflicts_with = "keys")]
        dry_run: bool,
        #[command(flatten)]
        db: InDatabase,
    },
    /// Print when a key expires; exit 1 if it does not exist
    Ttl {
        /// The key
        key: String,
        #[command(flatten)]
        db: InDatabase,
    },
    /// Print the keys of the whole cluster
    Scan {
        /// A glob pattern
        #[arg(default_value = "*")]
        pattern: String,
        #[command(flatten)]
        db: InDatabase,
    },
}

/// The arguments of `import`.
#[derive(Debug, clap::Args)]
pub(super) struct ImportArgs {
    /// An RDB or append-only file (also with gzip), an appendonlydir, `-` for stdin, a server as
    /// URL or HOST:PORT, or one or more snapshots of nodes
    #[arg(value_name = "FILE|URL", required = true)]
    pub(super) sources: Vec<PathBuf>,
    /// Only check the snapshots of nodes, and show their age and their number of keys
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Keep applying the server's writes until Ctrl-C
    #[arg(long)]
    pub(super) follow: bool,
    /// The authorities that sign the server's certificate; those of the system by default
    #[arg(long, value_name = "FILE")]
    pub(super) tls_ca_file: Option<PathBuf>,
    /// The certificate to present to the server
    #[arg(long, value_name = "FILE", requires = "tls_key_file")]
    pub(super) tls_cert_file: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    pub(super) tls_key_file: Option<PathBuf>,
    /// No effect: a backup job restores its file when only its verb is changed
    #[arg(id = "keep", long = "keep", value_name = "COUNT")]
    _keep: Option<u16>,
}

/// The database of a key.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct InDatabase {
    /// The database
    #[arg(long, default_value = "0", value_parser = database)]
    pub(super) db: Db,
}

/// The conditions that `status --wait` can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Goal {
    /// The node is ready.
    Ready,
    /// Every alive member is ready and has the same placement.
    Converged,
    /// Converged, and no slot lacks a copy.
    Replicated,
    /// Converged, and all members run with the same secret file, so the next step of a change is
    /// safe.
    Secret,
}

/// The verbs of `cluster`.
#[derive(Debug, Subcommand)]
pub(super) enum ClusterVerb {
    /// Show the cluster facts
    Show,
    /// Change one fact on every node
    Set {
        /// The name of the fact, as in the settings section `cluster`
        key: String,
        /// Its value
        value: String,
    },
    /// Raise the cluster level now; afterwards no node can be rolled back
    Upgrade,
    /// Join another cluster of the same name that this node has met; one sets its keys aside
    Merge {
        /// The other cluster's id, as `status` shows it
        id: ClusterId,
    },
}

/// The gossip key ring. To rotate a key: add, use, remove. Each step applies to the whole cluster.
#[derive(Debug, Subcommand)]
pub(super) enum KeysVerb {
    /// Show the keys
    List,
    /// Add a key from a secret file (`keygen`); all members then accept packets encrypted with it
    Add {
        /// The file; `-` reads it from stdin
        file: PathBuf,
    },
    /// Make every member encrypt gossip with a key that all members have
    Use {
        /// Its id
        id: u8,
    },
    /// Remove a key that is no longer used for encryption
    Remove {
        /// Its id
        id: u8,
    },
}

/// The operator's certificates: for peers instead of derived ones, and for clients over TLS.
#[derive(Debug, Subcommand)]
pub(super) enum CertVerb {
    /// Create an authority: its certificate ca.pem and its signing key ca.key
    Ca {
        /// The name of the cluster
        #[arg(long, value_name = "NAME", default_value = DEFAULT_CLUSTER)]
        cluster: ClusterName,
        /// The folder to write to
        #[arg(long, value_name = "FOLDER", default_value = ".")]
        out: PathBuf,
        /// How long it is valid
        #[arg(long, default_value = "3650d", value_parser = span)]
        valid: Duration,
    },
    /// Issue a node's certificate NAME.pem and its key NAME.key
    Issue(IssueArgs),
    /// Show the certificates of a file; exit 1 if one is not valid now
    Show {
        /// The file (PEM)
        file: PathBuf,
    },
}

/// Flags of `cert issue`.
#[derive(Debug, clap::Args)]
pub(super) struct IssueArgs {
    /// The node's name
    pub(super) name: NodeName,
    /// A name or address by which clients reach the node; may be repeated
    #[arg(long = "host", value_name = "HOST")]
    pub(super) hosts: Vec<String>,
    /// The cluster that it belongs to
    #[arg(long, value_name = "NAME", default_value = DEFAULT_CLUSTER)]
    pub(super) cluster: ClusterName,
    /// The folder with ca.pem and ca.key
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    pub(super) ca: PathBuf,
    /// The folder to write to
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    pub(super) out: PathBuf,
    /// How long it is valid
    #[arg(long, default_value = "90d", value_parser = span)]
    pub(super) valid: Duration,
}

/// The default cluster name.
const DEFAULT_CLUSTER: &str = "chickadee";

/// The verbs of `config`.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigVerb {
    /// Load the settings and the files that they name as `serve` would; exit 2 if one is invalid
    Check {
        /// The settings file; by default the one that `serve` would use
        file: Option<PathBuf>,
        /// Do not read the files that the settings name; useful on a host that has no secrets
        #[arg(long)]
        settings_only: bool,
        /// Judge as this systemd unit would; the default for root and a file in /etc/chickadee
        #[arg(long, value_name = "NAME")]
        unit: Option<String>,
    },
    /// Print every setting
    Show {
        /// The settings file; by default the one that `serve` would use
        #[arg(long)]
        config: Option<PathBuf>,
        /// Also print the source of each setting
        #[arg(long)]
        origin: bool,
        #[command(flatten)]
        settings: SettingFlags,
    },
    /// Print a settings file with every default
    Example,
}

/// Flags of `serve`.
#[derive(Debug, clap::Args)]
pub(super) struct ServeArgs {
    /// The settings file
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Form a cluster now if no member answers, and give up absent nodes. For one start only
    #[arg(long)]
    pub(super) form: bool,
    #[command(flatten)]
    pub(super) settings: SettingFlags,
    /// Exit when stdin closes, and remove this folder; used by `dev`
    #[arg(long, hide = true, value_name = "FOLDER")]
    pub(super) throwaway: Option<PathBuf>,
}

/// Flags of `doctor`.
#[derive(Debug, clap::Args)]
pub(super) struct DoctorArgs {
    /// The settings file; by default the one that `serve` would use
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    #[command(flatten)]
    pub(super) settings: SettingFlags,
}

/// Flags of `dev`.
#[derive(Debug, clap::Args)]
pub(super) struct DevArgs {
    /// The number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(super) nodes: u16,
    /// The first node's client port; 0 uses free ports for everything [default: 6379, or a free
    /// port if that is in use]
    #[arg(long)]
    pub(super) base_port: Option<u16>,
    /// Print the logs of the nodes
    #[arg(long)]
    pub(super) logs: bool,
    /// A setting for every node; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = pair)]
    pub(super) set: Vec<(String, String)>,
}

pub(super) fn span(text: &str) -> Result<Duration, String> {
    parse_span(text).map_err(|error| error.to_string())
}

fn database(text: &str) -> Result<Db, String> {
    let db = text.parse().ok().and_then(Db::from_number);
    db.ok_or_else(|| format!("a database is 0 to {}", Db::MAX_COUNT - 1))
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write section.key=value")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// The flags of settings: one for each row of the table, and `--set`.
#[derive(Clone, Debug, Default)]
pub(super) struct SettingFlags(pub(super) Vec<Flag>);

const SET: &str = "set";

fn flag_of(row: &Setting) -> String {
    row.flag.map_or_else(|| row.long_flag(), str::to_owned)
}

/// Adds a suggestion to the error for an unknown flag, if the flag of a setting ends with that
/// name: `--client-listen` for `--listen`. Among several matches, a `client` setting wins.
pub(super) fn suggest_setting(error: &mut clap::Error) {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg) else { return };
    let ending = format!("-{}", unknown.trim_start_matches('-'));
    let meant = SETTINGS
        .iter()
        .filter(|row| row.long_flag().ends_with(&ending))
        .min_by_key(|row| !row.key.starts_with("client."));
    if let Some(row) = meant {
        let flag = ContextValue::String(format!("--{}", flag_of(row)));
        error.insert(ContextKind::SuggestedArg, flag);
    }
}

fn argument(row: &'static Setting) -> Arg {
    let default = if row.default.is_empty() { row.fallback } else { row.default };
    let long =
        format!("{} {}\nTakes {}; default: {default}", row.doc, row.more, row.describe_values());
    let mut argument = Arg::new(row.key)
        .long(flag_of(row))
        .value_name("VALUE")
        .help(row.doc.trim_end_matches('.'))
        .long_help(long)
        .action(if row.kind.is_list() { ArgAction::Append } else { ArgAction::Set });
    if row.flag.is_some() {
        argument = argument.alias(row.long_flag());
    } else {
        argument = argument.hide_short_help(true);
    }
    if matches!(row.kind, Kind::Switch) {
        argument = argument.num_args(0..=1).default_missing_value("true");
    }
    argument
}

impl clap::Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        let set = Arg::new(SET)
            .long(SET)
            .value_name("KEY=VALUE")
            .value_parser(pair)
            .action(ArgAction::Append)
            .help("Any setting, such as --set log.level=debug");
        SETTINGS.iter().fold(command.arg(set), |command, row| command.arg(argument(row)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Vec::new();
        for row in SETTINGS {
            if let Some(values) = matches.get_many::<String>(row.key) {
                let values = values.cloned().collect();
                let written = format!("--{}", flag_of(row));
                flags.push(Flag { key: row.key.to_owned(), values, written });
            }
        }
        for (key, value) in matches.get_many::<(String, String)>(SET).unwrap_or_default() {
            let key = key.clone();
            let values = vec![value.clone()];
            flags.push(Flag { written: format!("--set {key}"), key, values });
        }
        Ok(Self(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_is_sound() {
        Args::command().debug_assert();
    }

    #[test]
    fn every_verb_is_in_one_group_of_the_help() {
        let command = command();
        let mut verbs: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
        verbs.push("help");
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        verbs.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(verbs, grouped);
    }

    #[test]
    fn settings_are_flags_under_both_names() {
        let parse = |line: &str| match Args::try_parse_from(line.split(' ')).unwrap().verb {
            Verb::Serve(serve) => serve.settings.0,
            verb => unreachable!("{verb:?}"),
        };
        let flags = parse("chickadee serve --join a --join b,c --replicas 3 --set log.level=debug");
        let shown: Vec<String> =
            flags.iter().map(|f| format!("{} {} {:?}", f.written, f.key, f.values)).collect();
        assert_eq!(
            shown,
            [
                "--join cluster.join [\"a\", \"b,c\"]",
                "--replicas cluster.replicas [\"3\"]",
                "--set log.level log.level [\"debug\"]",
            ]
        );
        assert_eq!(parse("chickadee serve --cluster-replicas 3")[0].key, "cluster.replicas");
        assert_eq!(parse("chickadee serve --peer-disable-gso")[0].values, ["true"]);
    }

    #[test]
    fn an_unknown_flag_suggests_the_setting_with_that_suffix() {
        for (given, meant) in [("--listen", "--client-listen"), ("--data-dir", "--node-data-dir")] {
            let mut error = Args::try_parse_from(["chickadee", "serve", given, "1"]).unwrap_err();
            suggest_setting(&mut error);
            let text = error.to_string();
            assert!(text.contains(&format!("'{meant}'")), "{text}");
        }
    }
}
