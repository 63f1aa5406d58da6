//! One row of the table of settings.

use chickadee_base::types::{ByteSize, HostPort};

use crate::config::value::{Kind, Raw, Value};
use crate::config::{Config, keys, spelling};

/// When a changed setting takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// When the node reloads its settings (SIGHUP).
    Reload,
    /// When the node starts.
    Restart,
    /// When a cluster is formed. Afterwards the value in the cluster facts applies, whatever this
    /// setting says.
    Forming,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// `section.key`, as in the settings file.
    pub key: &'static str,
    /// The type and range of its value.
    pub kind: Kind,
    /// Its default, as it would be written in the settings file; empty for none.
    pub default: &'static str,
    /// For a row whose `default` is empty: a description of what applies if the setting is not
    /// given. The manual and the example file show it as the default.
    pub fallback: &'static str,
    /// When a change takes effect.
    pub change: Change,
    /// Marks a setting that should be equal on all nodes, with the number under which they compare
    /// it. A number is never changed or reused.
    pub(super) compared_as: Option<u8>,
    /// A shorter name for its flag of `serve`, such as `join` for `--join`. The flag that is
    /// derived from the key works too.
    pub flag: Option<&'static str>,
    /// The name of the service manager's credential file that is used if the setting is not given.
    pub credential: Option<&'static str>,
    /// A one-line summary.
    pub doc: &'static str,
    /// Further details, such as trade-offs and related settings. May be empty.
    pub more: &'static str,
    /// Refuses a value that `kind` admits, but this setting does not.
    pub(super) check: fn(&Value) -> Result<(), String>,
    /// Stores a value of this `kind` in a `Config`.
    pub(super) put: fn(&mut Config, Value),
    /// Reads the value from a `Config`.
    pub(super) get: fn(&Config) -> Value,
}

impl Setting {
    /// Describes the valid values. [`Kind`] is closed to new variants, so a file mode is a name.
    pub fn describe_values(&self) -> String {
        match self.key {
            "client.unix_socket_mode" => "octal 600 to 777".to_owned(),
            "node.network" => "interface or subnet".to_owned(),
            _ if self.takes_host_name() => "address:port or host:port".to_owned(),
            _ => self.kind.describe(),
        }
    }

    fn takes_host_name(&self) -> bool {
        matches!(self.key, keys::CLIENT_ADVERTISE | keys::CLUSTER_ADVERTISE)
    }

    /// Parses a value. A host name in place of an address becomes a text.
    pub(super) fn parse(&self, raw: &Raw, total_memory: ByteSize) -> Result<Value, String> {
        match (self.kind.parse(raw, total_memory), raw.0.as_slice()) {
            (Err(why), [text]) if self.takes_host_name() => {
                let name = text.trim().parse::<HostPort>();
                let name = name.map_err(|()| format!("{why} or cache-1.example.com:6379"))?;
                Ok(Value::Texts(vec![name.to_string()]))
            }
            (Err(_), [text]) if self.key == "node.network" => {
                Ok(Value::Texts(vec![text.trim().parse::<super::network::Network>()?.to_string()]))
            }
            (parsed, _) => parsed,
        }
    }

    /// Adds the probable cause to the reason `why` a value is invalid.
    pub(super) fn explain(&self, raw: &Raw, why: String) -> String {
        let mut items = raw.0.iter().flat_map(|text| spelling::items(text));
        match items.find_map(|item| spelling::remnant(&item.text)) {
            Some(cause) if !matches!(self.kind, Kind::Path | Kind::Prefixes) => {
                format!("{why}; {cause}")
            }
            _ => why,
        }
    }

    /// Returns the texts that set its value in `config`; `None` if it is not set.
    pub(super) fn spell(&self, config: &Config) -> Option<Vec<String>> {
        Some(match (self.get)(config) {
            Value::Nothing => return None,
            Value::Texts(paths) if matches!(self.kind, Kind::Path) => {
                paths.iter().map(|path| spelling::spell_path(path)).collect()
            }
            Value::Texts(texts) => texts,
            Value::Addresses(list) => list.iter().map(ToString::to_string).collect(),
            value => vec![value.to_string()],
        })
    }

    /// Returns the environment variable that sets it.
    pub fn variable(&self) -> String {
        format!("CHICKADEE_{}", self.key.replace('.', "_").to_uppercase())
    }

    /// Returns the long flag that sets it, without the leading dashes.
    pub fn long_flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    /// Returns its section and its name within the section.
    pub fn parts(&self) -> (&'static str, &'static str) {
        self.key.split_once('.').expect("every key has a section")
    }

    /// Returns its value in `config` as text, or an empty string if it is not set.
    pub fn show(&self, config: &Config) -> String {
        (self.get)(config).to_string()
    }
}

/// An empty row, from which each row of the table takes its unset fields.
pub(super) const BLANK: Setting = Setting {
    key: "",
    kind: Kind::Switch,
    default: "",
    fallback: "",
    change: Change::Restart,
    compared_as: None,
    flag: None,
    credential: None,
    doc: "",
    more: "",
    check: |_| Ok(()),
    put: |_, _| {},
    get: |_| Value::Nothing,
};
