//! The sentences of the overview that describe the cluster level: a pending upgrade, and nodes of
//! incompatible releases.

use chickadee_base::types::LevelReport;
use chickadee_base::types::level::MISMATCH_REMEDY;

use super::words::{names, time};
use super::{Level, Verdict};

/// Describes a pending upgrade in one sentence; `None` if there is none.
pub(crate) fn pending_upgrade(report: &LevelReport) -> Option<String> {
    if !report.is_pending() {
        return None;
    }
    let upgrade = format!("An upgrade from level {} is pending", report.current);
    Some(if !report.waiting_for.is_empty() {
        let members = names(report.waiting_for.iter().map(String::as_str));
        format!("{upgrade}: it waits for {members} to run a newer release.")
    } else if let Some(at) = report.raise_at {
        let at = time(at);
        format!(
            "{upgrade}: rollback works until {at}, or until you run `chickadee cluster upgrade`."
        )
    } else {
        format!("{upgrade}: all members support it.")
    })
}

/// Returns the verdict on nodes whose releases cannot work together, if there are any.
pub(super) fn incompatible_releases(report: &LevelReport) -> Option<Verdict> {
    let (said, cost) = if report.unsupported_by.is_empty() {
        let mismatch = report.mismatch.as_ref()?;
        let said = "This node and another one run releases that cannot work together.";
        (said.to_owned(), format!("They are not in one cluster. The other node is at {mismatch}."))
    } else {
        let members = names(report.unsupported_by.iter().map(String::as_str));
        let said = format!("The release on {members} is too old for level {}.", report.current);
        (said, "No data is exchanged with such a member, so its copies are missing.".to_owned())
    };
    Some(Verdict { level: Level::Care, said, cost, advice: MISMATCH_REMEDY.to_owned() })
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::WallMillis;

    use super::*;

    #[test]
    fn a_pending_upgrade_names_its_condition() {
        let mut report = LevelReport { current: 2, supported: 2, ..LevelReport::default() };
        assert_eq!(pending_upgrade(&report), None);
        report.current = 1;
        report.waiting_for = vec!["n1".to_owned(), "n2".to_owned()];
        assert_eq!(
            pending_upgrade(&report).unwrap(),
            "An upgrade from level 1 is pending: it waits for n1 and n2 to run a newer release."
        );
        report.waiting_for.clear();
        report.raise_at = Some(WallMillis(1_795_000_000_000));
        assert!(pending_upgrade(&report).unwrap().contains("until 2026-11-18T11:06:40Z, or"));
        assert_eq!(incompatible_releases(&report), None);
    }

    #[test]
    fn a_member_that_is_too_old_is_named() {
        let unsupported_by = vec!["n1".to_owned()];
        let report = LevelReport { current: 2, unsupported_by, ..LevelReport::default() };
        let verdict = incompatible_releases(&report).unwrap();
        assert_eq!(verdict.level, Level::Care);
        assert_eq!(verdict.said, "The release on n1 is too old for level 2.");
    }
}
