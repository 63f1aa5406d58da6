//! The verdict on another cluster with the same name and secret.

use chickadee_base::types::{ClusterId, StatId};

use super::Level;
use super::health_input::HealthInput;
use super::verdict::Verdict;

/// Adds a foreign cluster to `other`, the verdict of all other rules. A reused address often comes
/// with a dead member, so neither finding may hide the other.
pub(super) fn with_foreign_cluster(input: &HealthInput, other: Verdict) -> Verdict {
    let mut members = input.members.iter().filter(|member| member.is_self || member.is_well());
    let Some(member) = members.find(|it| it.stat(StatId::FOREIGN_CLUSTER) > 0) else {
        return other;
    };
    let name = &member.name;
    let id = ClusterId(member.stat(StatId::FOREIGN_CLUSTER));
    let said = format!("{name} has met another cluster with the same name and secret.");
    let advice = format!(
        "The log of {name} has that cluster's address. If it was reused, correct `cluster.join`. \
         To give one cluster up, restart its nodes with empty data folders. \
         To join the clusters, run `chickadee cluster merge {id}` on {name}: one of them then sets \
         all its keys aside."
    );
    if other.level == Level::Well {
        let cost = "The clusters stay apart, and share no data.".to_owned();
        return Verdict { level: Level::Care, said, cost, advice };
    }
    Verdict {
        level: if other.level == Level::Bad { Level::Bad } else { Level::Care },
        said: format!("{} {said}", other.said),
        cost: other.cost,
        advice: format!("{} {advice}", other.advice),
    }
}
