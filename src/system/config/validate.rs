//! Checks settings that a program has set in code, and that no loader has seen.
//!
//! Only what is unsafe or cannot work is refused. Other values that a settings file must not have
//! cause a warning, because programs rely on them, such as short intervals in tests.

use std::time::Duration;

use chickadee_base::types::ByteSize;

use crate::config::load::ConfigError;
use crate::config::setting::{Change, Setting};
use crate::config::settings::SETTINGS;
use crate::config::value::{Kind, Raw, Value};
use crate::config::{Config, keys, relations};

/// The longest duration in effect: ten years. A deadline after `Duration::MAX` would overflow.
const SPAN_MAX: Duration = Duration::from_hours(10 * 365 * 24);

impl Config {
    /// Checks these settings as `Node::start` does, without reading a file or binding a port.
    ///
    /// # Errors
    ///
    /// Fails if a port beyond loopback lacks its secret or password, or a value cannot work, such
    /// as `cluster.replicas = 0`. Other values outside their documented range pass, and the node
    /// logs a warning for each.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let unusable = || self.range_faults().find(|(key, _)| self.cannot_work(key));
        match relations::fatal_conflict(self).or_else(unusable) {
            Some((key, message)) => Err(ConfigError::Invalid { key, message }),
            None => Ok(()),
        }
    }

    /// Returns the key and the problem of each value that only a settings file must not have.
    #[doc(hidden)]
    pub fn warnings(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.range_faults().chain(relations::minor_conflicts(self))
    }

    /// Returns the settings with which a node runs: no duration is endless, and the admin socket
    /// follows a data folder that has replaced the temporary one.
    #[doc(hidden)]
    #[must_use]
    pub fn normalized(mut self) -> Self {
        for row in SETTINGS {
            if matches!((row.get)(&self), Value::Span(span) if span > SPAN_MAX) {
                (row.put)(&mut self, Value::Span(SPAN_MAX));
            }
        }
        if let Some(unused) = self.temporary_dir.take_if(|it| *it != self.node.data_dir)
            && let Ok(name) = self.admin.socket.strip_prefix(unused)
        {
            self.admin.socket = self.node.data_dir.join(name);
        }
        self
    }

    /// Returns how long an absent member keeps its place if the others lack room for its copies.
    #[doc(hidden)]
    pub const fn room_wait(&self) -> Duration {
        if self.is_service { Duration::ZERO } else { self.cluster.restart_wait }
    }

    /// Returns these settings with the reloadable ones taken from `new`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_reloadable(&self, new: &Self) -> Self {
        let mut merged = self.clone();
        let is_changed = |row: &&Setting| (row.get)(self) != (row.get)(new);
        for row in SETTINGS.iter().filter(|row| row.change == Change::Reload).filter(is_changed) {
            (row.put)(&mut merged, (row.get)(new));
        }
        merged
    }

    fn range_faults(&self) -> impl Iterator<Item = (&'static str, String)> {
        SETTINGS.iter().filter_map(|row| {
            let texts = row.spell(self)?;
            let checked = row.parse(&Raw(texts), ByteSize(0)).and_then(|value| (row.check)(&value));
            Some((row.key, checked.err()?))
        })
    }

    /// Returns whether a setting that is out of range keeps the node from working.
    fn cannot_work(&self, key: &str) -> bool {
        let is_seed = |it: &String| Kind::Seeds.parse(&Raw(vec![it.clone()]), ByteSize(0)).is_ok();
        match key {
            keys::REPLICAS => self.cluster.replicas == 0,
            keys::JOIN => !self.cluster.form && !self.cluster.join.iter().any(is_seed),
            keys::MEMORY_LIMIT => self.memory.limit.0 == 0,
            "client.op_timeout" => self.client.op_timeout.is_zero(),
            "peer.call_timeout" => self.peer.call_timeout.is_zero(),
            "peer.max_mtu" | "memory.protect" => true,
            _ => false,
        }
    }
}
