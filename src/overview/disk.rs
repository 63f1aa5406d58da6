//! The verdict on nodes that cannot write to their disks, and so must not be restarted.

use chickadee_base::types::{ByteSize, StatId};

use super::Level;
use super::health_input::{HealthInput, Member};
use super::verdict::Verdict;
use super::words::names;

/// Returns a warning if a member's disk refuses writes, or lacks the space for a restart. Only
/// members that are alive and answer are considered.
pub(super) fn has_disk_faults(input: &HealthInput) -> Option<Verdict> {
    let members = input.members.iter().filter(|member| member.is_well());
    let faulty: Vec<_> = members.filter_map(|it| Some((it.name.as_str(), fault(it)?))).collect();
    let (first, fault) = faulty.first()?;
    let subjects = names(faulty.iter().map(|(name, _)| *name));
    let said = match faulty.len() {
        1 => format!("The disk of {subjects} is full or failing."),
        _ => format!("The disks of {subjects} are full or failing."),
    };
    let cost = format!("{first} {fault}. A stop may lose its keys, and its next start may fail.");
    let advice = format!(
        "Do not restart {subjects}. First free space in `node.data_dir`, or repair the disk; the \
         log has the error."
    );
    Some(Verdict { level: Level::Care, said, cost, advice })
}

/// Describes the problem of a member's disk, as a phrase that follows the member's name.
fn fault(member: &Member) -> Option<String> {
    let shortfall = member.stat(StatId::DISK_SHORTFALL);
    match member.stat(StatId::FAILED_SNAPSHOTS) {
        _ if member.stat(StatId::ROSTER_FILE_FAILING) > 0 => {
            Some("cannot store its votes".to_owned())
        }
        1 => Some("could not write its last snapshot".to_owned()),
        many @ 2.. => Some(format!("could not write its last {many} snapshots")),
        0 if member.stat(StatId::FAILED_NODE_FILES) > 0 => {
            Some("cannot write its node file".to_owned())
        }
        0 => (shortfall > 0).then(|| format!("lacks {} for a restart", ByteSize(shortfall))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::health_input;
    use crate::verdict::{Observations, verdict_on};

    #[test]
    fn a_fault_of_any_disk_warns_against_a_restart() {
        for (id, value, cost) in [
            (StatId::FAILED_SNAPSHOTS, 5, "node2 could not write its last 5 snapshots."),
            (StatId::FAILED_NODE_FILES, 1, "node2 cannot write its node file."),
            (StatId::DISK_SHORTFALL, 3 << 20, "node2 lacks 3MiB for a restart."),
        ] {
            let mut input = health_input(3);
            input.members[1].figures.as_mut().unwrap().set(id, value);
            let verdict = verdict_on(&input, Observations::default());
            assert_eq!(verdict.level, Level::Care);
            assert_eq!(verdict.said, "The disk of node2 is full or failing.");
            assert!(verdict.cost.starts_with(cost), "{}", verdict.cost);
            assert!(verdict.advice.starts_with("Do not restart node2."), "{}", verdict.advice);
        }
    }
}
