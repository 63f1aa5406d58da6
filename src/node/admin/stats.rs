//! The values that `chickadee stats` shows, derived from a node's metrics.

use std::collections::BTreeMap;

use chickadee_system::metrics::Series;
use serde::{Deserialize, Serialize};

/// The value of every counter and gauge in the metric catalog, keyed by the metric's name without
/// the `chickadee_` prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Stats(pub BTreeMap<String, f64>);

impl Stats {
    /// Collects a node's series. One with labels is stored as `name_labelvalue`.
    pub(crate) fn of(series: impl IntoIterator<Item = Series>) -> Self {
        let entry = |Series { row, mut labels, value }| {
            let (_, name) = row.name.split_once('_').unwrap_or(("", row.name));
            labels.insert(0, name.to_owned());
            (labels.join("_"), value)
        };
        Self(series.into_iter().map(entry).collect())
    }
}

/// A line of the Prometheus text format.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample<'a> {
    /// The metric's name.
    pub name: &'a str,
    /// Its labels in order, with the values still escaped.
    pub labels: Vec<(&'a str, &'a str)>,
    /// Its value.
    pub value: f64,
}

/// Returns the samples of a Prometheus text, and skips all other lines. `doctor` reads those of
/// another process.
pub fn samples(text: &str) -> impl Iterator<Item = Sample<'_>> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(sample)
}

fn sample(line: &str) -> Option<Sample<'_>> {
    let end = line.find(['{', ' '])?;
    let (name, mut rest) = line.split_at(end);
    let mut labels = Vec::new();
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside;
        while !rest.starts_with('}') {
            let (label, quoted) = rest.trim_start_matches(',').split_once("=\"")?;
            let close = closing_quote(quoted)?;
            labels.push((label, &quoted[..close]));
            rest = &quoted[close + 1..];
        }
        rest = &rest[1..];
    }
    let value = rest.trim().parse().ok()?;
    let named = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    named.then_some(Sample { name, labels, value })
}

fn closing_quote(text: &str) -> Option<usize> {
    let mut escaped = false;
    text.char_indices().find_map(|(at, c)| {
        let closes = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        closes.then_some(at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_read_with_its_labels() {
        let text = "# HELP a b\na{x=\"1\\\"}\",y=\"\"} 2.5\nb 1\nc{x=\"1 3\nd{} x\n e\n";
        let read: Vec<_> = samples(text).collect();
        assert_eq!(read.len(), 2);
        assert_eq!((read[0].name, read[0].value.to_string().as_str()), ("a", "2.5"));
        assert_eq!(read[0].labels, [("x", "1\\\"}"), ("y", "")]);
        assert_eq!((read[1].name, read[1].value.to_string().as_str()), ("b", "1"));
    }

    #[test]
    fn stats_match_the_metrics() {
        let (metrics, readings) = chickadee_system::metrics::Metrics::new();
        metrics.store.hits.increment(3);
        metrics.store.keys.set(7.0);
        let stats = Stats::of(readings.series()).0;
        let shown = |name: &str| stats[name].to_string();
        assert_eq!(
            [shown("reads_total_hit"), shown("reads_total_miss"), shown("keys")],
            ["3", "0", "7"]
        );
    }
}
