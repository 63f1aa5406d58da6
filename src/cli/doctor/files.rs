//! Checks of the files that a node reads at its start, other than the checks in the modules `trust`
//! and `certificates`.

use chickadee_node::FileGroup;

use super::Finding;
use super::facts::{Facts, Validity};
use crate::cli::file_report::{FileReport, FileVerdict};

const CHECK: &str = "files";

/// The advice for a file that this user may not read.
pub(super) const RUN_AS_ROOT: &str = "run the doctor as root, or as the node's user";

/// Reports the errors and warnings that no other check reports.
pub(super) fn files(facts: &Facts) -> Vec<Finding> {
    let is_read = |validity: &Validity| matches!(validity, Validity::Between(..));
    let are_certificates_read = facts.certificates.iter().all(|file| is_read(&file.validity));
    let mut findings = Vec::new();
    for FileReport { group, verdict, warnings } in &facts.files {
        let is_reported = match group {
            FileGroup::Secret | FileGroup::Users => true,
            FileGroup::ClientTls | FileGroup::PeerTls => !are_certificates_read,
            FileGroup::NodeFile | FileGroup::SharedState => false,
        };
        match verdict {
            _ if is_reported => {}
            FileVerdict::Good => {}
            FileVerdict::Denied(why) | FileVerdict::Unchecked(why) => {
                findings.push(Finding::warn(CHECK, why, RUN_AS_ROOT));
            }
            FileVerdict::Bad(why) => {
                findings.push(Finding::fail(
                    CHECK,
                    why,
                    "correct it: a node does not start with it",
                ));
            }
        }
        let warn = |warning: &String| Finding::warn(CHECK, warning, "correct it, if unintended");
        // Skip warnings about certificates, because the check `certificates` reports their expiry
        // in more detail.
        findings.extend(warnings.iter().filter(|text| !text.starts_with("certificate ")).map(warn));
    }
    findings
}

/// Returns whether a node would refuse to start because of a file.
pub(super) fn prevent_start(facts: &Facts) -> bool {
    facts.files.iter().any(|report| matches!(report.verdict, FileVerdict::Bad(_)))
}
