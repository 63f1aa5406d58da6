//! Field-by-field access to a node's JSON response.
//!
//! The node may run another release than this program. So tables are made from the JSON and not
//! from structs: a field that is missing shows as a dash, a value that this release does
//! not know shows as the node sent it, and `--json` passes on every field.

use std::fmt;
use std::time::Duration;

use chickadee_base::types::text::escaped;
use chickadee_base::types::{ByteSize, WallMillis};
use chickadee_node::admin::status::Stamp;
use serde_json::Value;

use crate::cli::output::span;

/// The table cell for a value that the node did not send.
pub(super) const ABSENT: &str = "-";

/// A part of a response, which may be absent. It displays as a table cell.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field<'a>(pub(super) &'a Value);

impl<'a> Field<'a> {
    /// Returns the field at a path of names, such as `ring.nodes`.
    pub(super) fn at(self, path: &str) -> Self {
        Self(path.split('.').fold(self.0, |value, name| &value[name]))
    }

    /// Returns the field at `path` as a cell of a table.
    pub(super) fn cell(self, path: &str) -> String {
        self.at(path).to_string()
    }

    /// Returns the elements of a list, or none if the field is not a list.
    pub(super) fn items(self) -> impl Iterator<Item = Self> {
        self.0.as_array().into_iter().flatten().map(Self)
    }

    /// Returns the string, if the field is one.
    pub(super) fn text(self) -> Option<&'a str> {
        self.0.as_str()
    }

    /// Returns whether the field is there and true.
    pub(super) fn is_true(self) -> bool {
        self.0.as_bool() == Some(true)
    }

    /// Converts a number of seconds to a duration.
    pub(super) fn duration(self) -> Option<Duration> {
        Duration::try_from_secs_f64(self.0.as_f64()?).ok()
    }

    /// Returns how long before `now` the time in this field is.
    pub(super) fn age(self, now: WallMillis) -> Option<Duration> {
        let stamp = Stamp::try_from(self.text()?.to_owned()).ok()?;
        Some(Duration::from_millis(now.saturating_since(stamp.0)))
    }

    /// Formats a number of bytes.
    pub(super) fn size(self) -> String {
        self.0.as_u64().map_or_else(|| self.to_string(), |bytes| ByteSize(bytes).to_string())
    }

    /// Formats a number of seconds.
    pub(super) fn span(self) -> String {
        self.0.as_f64().map_or_else(|| self.to_string(), span)
    }
}

impl fmt::Display for Field<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Value::Null => f.write_str(ABSENT),
            Value::Bool(true) => f.write_str("yes"),
            Value::Bool(false) => f.write_str("no"),
            Value::String(text) => f.write_str(&escaped(text)),
            other => f.write_str(&escaped(&other.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_missing_field_is_a_dash_and_an_unknown_value_is_shown() {
        let json = json!({ "phase": "drain\ning", "store": { "used_bytes": 2048 }, "ready": true });
        let answer = Field(&json);
        assert_eq!(answer.cell("phase"), "drain\\ning");
        assert_eq!(answer.cell("ready"), "yes");
        assert_eq!(answer.at("store.used_bytes").size(), ByteSize(2048).to_string());
        assert_eq!(answer.at("store.limit_bytes").size(), ABSENT);
        assert_eq!(answer.at("ring.nodes.count").span(), ABSENT);
        assert_eq!(answer.at("phase").items().count(), 0);
    }
}
