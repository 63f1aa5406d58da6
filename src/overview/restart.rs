//! The verdicts on a restart: the waits for absent members and for loads, the reasons why a node is
//! not ready, and files that were set aside.

use std::time::Duration;

use chickadee_base::types::StatId;

use super::Level;
use super::health_input::{HealthInput, Member};
use super::strain::reporting;
use super::verdict::{NOT_NOW, Verdict};
use super::words::{about, named, names};

/// The reason why a node that withholds its stored users is not ready.
pub const USERS_UNCONFIRMED: &str = "other members have not confirmed the stored users";

pub(super) fn awaits_members(input: &HealthInput) -> Option<Verdict> {
    // The wait of a node that refuses has no end.
    if input.awaited.is_empty() || input.minority.as_ref().is_some_and(|it| it.is_refusing) {
        return None;
    }
    let missing = names(input.awaited.iter().map(String::as_str));
    let said = format!(
        "The cluster has restarted, and waits for {missing}: {} left.",
        about(input.wait_left)
    );
    let mut advice = format!("Start {missing}, or end the wait with `chickadee form`.");
    let is_id =
        |name: &String| name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    if input.awaited.iter().any(is_id) {
        advice.push_str(
            " The other hosts know the names of members that have joined since this one stopped.",
        );
    }
    Some(if input.slots.unserved == 0 {
        let cost = "All data is served. The missing copies are made after the wait.".to_owned();
        Verdict { level: Level::Care, said, cost, advice: format!("{advice} {NOT_NOW}") }
    } else {
        let cost = "Keys are not served until every slot has a current copy. After the wait, the \
                    slots without one begin empty, or from a kept snapshot. `form` starts them from the \
                    best copy that is present.";
        Verdict { level: Level::Bad, said, cost: cost.to_owned(), advice }
    })
}

/// Returns the advice of a node that misses no member itself, if a peer waits for one.
pub(super) fn wait_of_peer(input: &HealthInput) -> Option<String> {
    let millis_left = |member: &Member| member.stat(StatId::RESTART_WAIT_MILLIS);
    let mut peers = input.members.iter().filter(|member| member.is_well() && !member.is_self);
    let peer = peers.find(|peer| millis_left(peer) > 0)?;
    Some(format!(
        "Start the members that {name} waits for: {left} left. The other hosts know the names: \
         run `chickadee status` on {name}.",
        name = peer.name,
        left = about(Duration::from_millis(millis_left(peer))),
    ))
}

/// Returns the verdict while slots wait for members that load their snapshots.
pub(super) fn awaits_load(input: &HealthInput) -> Option<Verdict> {
    let loading = |state| -> Vec<&Member> {
        input
            .members
            .iter()
            .filter(|it| it.is_well() && it.stat(StatId::LOAD_STATE) >= state)
            .collect()
    };
    let (loading, stalled) = (loading(1), loading(2));
    if loading.is_empty() || input.slots.unserved == 0 || input.slots.gone == 0 {
        return None;
    }
    let cost = "Keys are not served until then, because a snapshot can have their newest copies."
        .to_owned();
    Some(if stalled.is_empty() {
        let said = format!("The cluster waits for the snapshot of {} to load.", named(&loading));
        let advice =
            "Let it finish. `chickadee status` on that host shows the progress.".to_owned();
        Verdict { level: Level::Busy, said, cost, advice }
    } else {
        let stalled = named(&stalled);
        let said =
            format!("The cluster waits for the snapshot of {stalled}, whose load has stalled.");
        let advice = format!(
            "Check the disk of {stalled}. To continue without it before `cluster.restart_wait` has \
             passed, stop {stalled} and run `chickadee form`."
        );
        Verdict { level: Level::Bad, said, cost, advice }
    })
}

/// Adds the reasons why the observing node is not ready to a verdict.
pub(super) fn with_readiness(input: &HealthInput, mut verdict: Verdict) -> Verdict {
    let own = input.members.iter().find(|member| member.is_self);
    // The verdict on a node without a cluster or a quorum consists of that reason.
    let mut reasons = input.not_ready.clone();
    reasons.retain(|reason| input.minority.is_none() || reason == USERS_UNCONFIRMED);
    let Some(own) = own.filter(|_| !reasons.is_empty() && input.waiting_for.is_none()) else {
        return verdict;
    };
    let reasons = format!("{} is not ready: {}.", own.name, reasons.join("; "));
    if verdict.level == Level::Well {
        verdict = Verdict {
            level: Level::Busy,
            said: reasons,
            cost: String::new(),
            advice: NOT_NOW.to_owned(),
        };
    } else {
        verdict.cost.push_str(if verdict.cost.is_empty() { "" } else { " " });
        verdict.cost.push_str(&reasons);
    }
    if input.not_ready.iter().any(|reason| reason == USERS_UNCONFIRMED) {
        verdict.advice.push_str(
            " Stored users cannot log in here until more members answer. If those are lost, run \
             `chickadee form`.",
        );
    }
    verdict
}

pub(super) fn has_unused_snapshots(input: &HealthInput) -> Option<Verdict> {
    let files = |it: &Member| {
        if it.is_self {
            input.snapshots.unused as u64
        } else if it.is_well() {
            it.stat(StatId::UNUSED_SNAPSHOTS)
        } else {
            0
        }
    };
    let holders: Vec<_> = input.members.iter().filter(|it| files(it) > 0).collect();
    let files = match holders.iter().map(|it| files(it)).reduce(u64::saturating_add)? {
        1 => "a snapshot file".to_owned(),
        many => format!("{many} snapshot files"),
    };
    let has = if holders.len() == 1 { "has" } else { "have" };
    let said = format!("{} {has} set aside {files}.", named(&holders));
    let mut cost = "Keys that no other node had may be missing or outdated.".to_owned();
    if input.snapshots.is_blocked {
        cost.push_str(" This node could not rename its file, and writes no snapshot.");
    }
    let advice = "The log has the reason, and `chickadee doctor` names the files. Remove them, \
                  after `chickadee import FILE` if you want their keys.";
    Some(Verdict { level: Level::Care, said, cost, advice: advice.to_owned() })
}

pub(super) fn has_unused_writes(input: &HealthInput) -> Option<Verdict> {
    let holders: Vec<_> = reporting(input, StatId::UNUSED_WRITES).collect();
    (!holders.is_empty()).then(|| Verdict {
        level: Level::Care,
        said: format!("Provisional writes are set aside on {}.", named(&holders)),
        cost: "An earlier release acknowledged them without a majority, and they may be missing."
            .to_owned(),
        advice:
            "`chickadee doctor` names the file. Remove it, after `chickadee import FILE` if you \
                 want its writes."
                .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{health_input, set_stat};
    use crate::verdict::{Observations, verdict_on};

    #[test]
    fn slots_without_a_primary_name_the_peer_that_waits() {
        let mut input = health_input(3);
        input.slots.unserved = 16_384;
        set_stat(&mut input, 2, StatId::RESTART_WAIT_MILLIS, 30_000);
        let observations = Observations { unserved: true, ..Observations::default() };
        let advice = verdict_on(&input, observations).advice;
        let start = "Start the members that node3 waits for: about 30 s left.";
        assert!(advice.starts_with(start), "{advice}");
    }
}
