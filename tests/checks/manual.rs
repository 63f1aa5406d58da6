//! Pages and examples that are generated from the code, or that must agree with it.
//!
//! `UPDATE=1 cargo test --test checks manual` writes the pages; without it they are compared.

#![expect(clippy::unwrap_used, reason = "a test that cannot read its files has failed")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use chickadee::types::ByteSize;
use chickadee_system::config::load::{FileText, Machine, Sources, load};
use chickadee_system::metrics::{Kind, Metrics, Row, rendered};

use crate::skip::skip;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

const METRICS_HEAD: &str = "# Metrics

This page is generated from the catalog in `src/system/metrics`. Values are in base units, and counters end
in `_total`. Labels have fixed sets of values, except those that name members, builds or key prefixes. A node also
exports the usual `process_*` metrics.

| metric | type | labels | meaning |
|---|---|---|---|
";

/// Returns the rows of the catalog, grouped by the metric's name.
fn rows_by_name() -> BTreeMap<&'static str, Vec<&'static Row>> {
    let mut metrics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for row in Metrics::rows().chain(rendered::ROWS) {
        metrics.entry(row.name).or_default().push(row);
    }
    metrics
}

/// Returns the page of metrics: a line for each metric, followed by one for each label value.
fn metrics_page() -> String {
    let mut page = METRICS_HEAD.to_owned();
    for (name, rows) in rows_by_name() {
        let Row { kind, labels, help, .. } = rows[0];
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let labels: Vec<_> = labels.iter().map(|(label, _)| format!("`{label}`")).collect();
        writeln!(page, "| `{name}` | {kind} | {} | {help} |", labels.join(", ")).unwrap();
        for row in rows {
            let Some(description) = row.description() else { continue };
            let values: Vec<_> =
                row.labels.iter().map(|(label, value)| format!("`{label}=\"{value}\"`")).collect();
            writeln!(page, "| | | {} | {description} |", values.join(", ")).unwrap();
        }
    }
    page
}

/// Prometheus shows a single help text for all series of a metric.
#[test]
fn each_metric_has_one_help_text() {
    for (name, rows) in rows_by_name() {
        let texts: BTreeSet<_> = rows.iter().map(|row| row.help).collect();
        assert_eq!(texts.len(), 1, "{name}: {texts:?}");
    }
}

#[test]
fn each_label_value_has_its_own_description() {
    for (name, rows) in rows_by_name().into_iter().filter(|(_, rows)| rows.len() > 1) {
        let descriptions: BTreeSet<_> = rows.iter().filter_map(|row| row.description()).collect();
        assert_eq!(descriptions.len(), rows.len(), "{name}: {descriptions:?}");
    }
}

#[test]
fn the_page_of_metrics_is_up_to_date() {
    let path = root().join("docs/operating/metrics.md");
    let page = metrics_page();
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap();
    assert!(committed == page, "run the tests with UPDATE=1 to write {}", path.display());
}

#[test]
fn metrics_are_named_by_the_rules() {
    for row in Metrics::rows().chain(rendered::ROWS) {
        let name = row.name;
        assert!(name.starts_with("chickadee_"), "{name}");
        assert_eq!(name.ends_with("_total"), row.kind == Kind::Counter, "{name}");
        assert!(row.help.ends_with('.'), "{name}: {}", row.help);
        for (label, value) in row.labels {
            let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
            assert!(label.chars().all(plain) && value.chars().all(plain), "{name}");
        }
    }
}

/// `deploy/chickadee.toml` must load unchanged on a host that has neither a secret nor a password.
/// With its commented-out settings enabled, it must configure a node of a cluster.
#[test]
fn the_deployed_settings_are_good_as_they_stand_and_for_a_cluster() {
    let text = fs::read_to_string(root().join("deploy/chickadee.toml")).unwrap();
    let load = |text: &str, credentials: &[(&'static str, &str)]| {
        let credentials = credentials.iter().map(|(name, file)| (*name, PathBuf::from(file)));
        let machine = Machine {
            host_name: "a".to_owned(),
            total_memory: ByteSize(1 << 30),
            data_dir: PathBuf::from("/data"),
            runtime_dir: None,
            credentials: credentials.collect(),
        };
        let sources = Sources {
            file: Some(FileText { path: "deploy/chickadee.toml", text }),
            environment: &BTreeMap::new(),
            flags: &[],
            form: false,
            machine: &machine,
        };
        load(&sources)
    };
    let alone = load(&text, &[]).unwrap().config;
    assert!(alone.cluster.join.is_empty());
    assert!(alone.client.listen.iter().all(|address| address.ip().is_loopback()));

    let open = |line: &str| match line.strip_prefix('#') {
        Some(setting) if setting.starts_with(char::is_alphabetic) => format!("{setting}\n"),
        _ => format!("{line}\n"),
    };
    let for_a_cluster: String = text.lines().map(open).collect();
    let missing = load(&for_a_cluster, &[]).unwrap_err().to_string();
    assert!(missing.contains("needs a secret"), "{missing}");
    let credentials = [("secret", "/run/secret"), ("password", "/run/password")];
    let several = load(&for_a_cluster, &credentials).unwrap().config;
    assert_eq!(several.cluster.join.len(), 3);
    let listen = [several.gossip.listen, several.peer.listen, several.client.listen[0]];
    assert!(listen.iter().all(|address| address.ip().is_unspecified()), "{listen:?}");
    // All remaining comments must be prose.
    let comments = for_a_cluster.lines().filter_map(|line| line.strip_prefix('#'));
    assert!(comments.into_iter().all(|rest| rest.is_empty() || rest.starts_with(' ')));
}

#[test]
fn the_deployed_scrape_config_is_good() {
    let path = root().join("deploy/prometheus/prometheus.yml");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(":9400/v1/sd"), "nodes are found through a node's admin address");
    match Command::new("promtool").args(["check", "config"]).arg(&path).output() {
        Ok(checked) => {
            assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
        }
        Err(error) => skip(&format!("promtool does not run ({error})")),
    }
}

#[test]
fn the_readme_has_the_commands_to_run_and_to_test() {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    assert!(readme.contains("\ncargo run -- dev\n"));
    assert!(readme.contains("\ncargo test --profile dev\n"));
}
