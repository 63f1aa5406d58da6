//! `chickadee doctor`: finds problems in this machine, the settings, and the local node.
//!
//! ```text
//!   probe, query ──► facts ──► checks ──► findings ──► a page
//!                              (settings, host, stop, trust, certificates, files, reach, cluster)
//! ```
//!
//! `probe` gathers the `Facts` from this machine, and `query` from a node's admin API. Probes have
//! no side effects: they write nothing, keep no port bound, and change no node. A check is a pure
//! function of the gathered `Facts`, and skips anything that is unknown. For a node on another
//! machine, the checks examine only what that node reports about itself and its cluster.

mod certificates;
mod cluster;
mod facts;
mod files;
mod host;
mod probe;
mod query;
mod reach;
mod settings;
mod stop;
mod trust;

use facts::Facts;
use serde::Serialize;

use crate::cli::args::{Common, DoctorArgs};
use crate::cli::failure::Failure;
use crate::cli::output::{Output, Page};
use crate::cli::sources;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Level {
    /// No problem.
    Ok,
    /// It works, but not as well or as safely as it could.
    Warn,
    /// It does not work, or will not.
    Fail,
}

impl Level {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "FAIL",
        }
    }
}

/// One result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Finding {
    check: &'static str,
    level: Level,
    found: String,
    /// The recommended action, if any.
    fix: Option<String>,
}

impl Finding {
    fn ok(check: &'static str, found: impl Into<String>) -> Self {
        Self { check, level: Level::Ok, found: found.into(), fix: None }
    }

    fn warn(check: &'static str, found: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { check, level: Level::Warn, found: found.into(), fix: Some(fix.into()) }
    }

    fn fail(check: &'static str, found: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { check, level: Level::Fail, found: found.into(), fix: Some(fix.into()) }
    }
}

/// Every check, in the order in which they are shown.
const CHECKS: &[fn(&Facts) -> Vec<Finding>] = &[
    settings::source,
    host::receive_buffer,
    host::open_files,
    host::memory,
    host::huge_pages,
    host::data_folder,
    stop::duration,
    host::disk,
    host::snapshot_files,
    trust::secret,
    trust::password,
    certificates::certificates,
    certificates::in_use,
    certificates::announced,
    files::files,
    reach::ports,
    reach::seeds,
    reach::mtu,
    reach::offload,
    cluster::node,
    cluster::quorum,
    cluster::members,
    cluster::facts,
    cluster::equal_settings,
    cluster::clocks,
    cluster::zones,
    cluster::memory_per_weight,
    cluster::largest_value,
    cluster::transactions,
    cluster::versions,
    cluster::level,
];

/// Runs `doctor`. The exit code is 2 if a problem in one of the node's files would keep it from
/// starting. Otherwise it is 1 if a check fails.
pub(super) async fn doctor(
    args: &DoctorArgs,
    common: &Common,
    output: Output,
) -> Result<(), Failure> {
    let loaded = sources::service_settings(args.config.as_deref(), &args.settings.0)?;
    let mut node = query::node(common, &loaded.config).await?;
    let loaded = settings::completed(args, loaded, node.as_mut());
    let facts = probe::facts(loaded, node).await;
    let findings: Vec<Finding> = CHECKS.iter().flat_map(|check| check(&facts)).collect();
    output.page(&page(&findings))?;
    if files::prevent_start(&facts) {
        return Err(Failure::Usage("a node does not start with these files".to_owned()));
    }
    if is_healthy(&findings) { Ok(()) } else { Err(Failure::Unhealthy) }
}

fn is_healthy(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.level < Level::Fail)
}

fn page(findings: &[Finding]) -> Page {
    let row = |finding: &Finding| {
        vec![
            finding.level.as_str().to_owned(),
            finding.check.to_owned(),
            finding.found.clone(),
            finding.fix.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    };
    let json = serde_json::json!({ "healthy": is_healthy(findings), "findings": findings });
    Page { json, head: &["", "CHECK", "FOUND", "FIX"], rows: findings.iter().map(row).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_shows_findings_and_fixes() {
        let findings = [
            Finding::ok("ports", "free"),
            Finding::warn("clock", "n2 is 2 s ahead", "set it"),
            Finding::fail("secret", "open to others", "chmod 600"),
        ];
        assert!(is_healthy(&findings[..2]) && !is_healthy(&findings));
        let page = page(&findings);
        assert_eq!(page.json["healthy"], false);
        assert_eq!(page.json["findings"][1]["level"], "warn");
        assert_eq!(page.json["findings"][0]["fix"], serde_json::Value::Null);
        assert_eq!(page.rows[0], ["ok", "ports", "free", "-"]);
        assert_eq!(page.rows[2], ["FAIL", "secret", "open to others", "chmod 600"]);
    }

    /// A healthy machine passes, with and without a node.
    #[test]
    fn every_check_passes_on_a_healthy_machine() {
        let facts = facts::good();
        let findings: Vec<Finding> = CHECKS.iter().flat_map(|check| check(&facts)).collect();
        let bad: Vec<&Finding> =
            findings.iter().filter(|finding| finding.level > Level::Ok).collect();
        assert!(bad.is_empty(), "{bad:?}");
        let facts = Facts { node: Some(facts::good_node()), ..facts };
        let with_node: Vec<Finding> = CHECKS.iter().flat_map(|check| check(&facts)).collect();
        assert!(with_node.len() > findings.len());
        assert!(with_node.iter().all(|finding| finding.level == Level::Ok), "{with_node:?}");
    }
}
