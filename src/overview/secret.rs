//! The progress of a change of the secret, and the verdict on secret files with which a node would
//! not return from a restart.

use std::collections::BTreeSet;

use chickadee_base::types::{MemberState, Phase, SecretIds, StatId};
use serde::{Deserialize, Serialize};

use super::Level;
use super::health_input::{HealthInput, Member};
use super::verdict::Verdict;
use super::words::{named, names};

const LAST_STEP: u64 = 3;

/// The secrets of a node and its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretStatus {
    /// The fingerprints of this node's secrets.
    pub own: SecretIds,
    /// The distinct fingerprints of the other members that answer.
    pub peers: BTreeSet<SecretIds>,
    /// The furthest step that any member has made in a change; `None` without a change.
    pub step: Option<u64>,
    /// The members that are not known to serve with the file of that step or, without a change,
    /// with this node's secret. If there are none, the next step is safe.
    pub waiting_for: Vec<String>,
    /// The running members whose secret file has changed since their start.
    pub needs_restart: Vec<String>,
}

impl SecretStatus {
    /// Returns `None` if this node reports no secret.
    pub fn of(input: &HealthInput) -> Option<Self> {
        let me = input.members.iter().find(|it| it.is_self)?;
        let own = ids(me)?;
        let awaited = input.members.iter().filter(|it| match it.state {
            MemberState::Alive | MemberState::Suspect => true,
            MemberState::Dead => it.is_placed,
            MemberState::Left => false,
        });
        let steps = awaited.clone().filter_map(|it| Some((it.stat(StatId::SECRET_STEP), ids(it)?)));
        let furthest = steps.filter(|(step, _)| *step > 0).max().map(|(step, file)| {
            let last = SecretIds { second: None, ..file };
            let has_ended =
                step + 1 == LAST_STEP && awaited.clone().any(|it| ids(it) == Some(last));
            if has_ended { (LAST_STEP, last) } else { (step, file) }
        });
        let goal = furthest.map_or(own, |(_, file)| file);
        let is_done = |it: &Member| runs(it) && it.phase == Phase::Active && ids(it) == Some(goal);
        let changes = [StatId::SECRETS_IN_FILE, StatId::SECRET_FILE_UNVERIFIED];
        let has_new_file = |it: &&Member| runs(it) && changes.iter().any(|id| it.stat(*id) > 0);
        let changed = input.members.iter().filter(has_new_file);
        Some(Self {
            own,
            peers: peers_of(input, me).collect(),
            step: furthest.map(|(step, _)| step),
            waiting_for: awaited.filter(|it| !is_done(it)).map(|it| it.name.clone()).collect(),
            needs_restart: changed.map(|it| it.name.clone()).collect(),
        })
    }
}

fn ids(member: &Member) -> Option<SecretIds> {
    SecretIds::from_stat(member.stat(StatId::SECRETS))
}

fn runs(member: &Member) -> bool {
    member.is_self || member.is_well()
}

/// Returns the secrets of the other running members.
fn peers_of(input: &HealthInput, member: &Member) -> impl Iterator<Item = SecretIds> {
    let others = input.members.iter().filter(|it| runs(it) && it.node != member.node);
    others.filter_map(ids)
}

/// Returns whether a running member would refuse the secrets that are now in the file of `member`.
pub fn has_refused_file(input: &HealthInput, member: &Member) -> bool {
    SecretIds::from_stat(member.stat(StatId::SECRETS_IN_FILE))
        .is_some_and(|file| peers_of(input, member).any(|peer| !file.can_connect_to(peer)))
}

pub(super) fn has_replaced_secrets(input: &HealthInput) -> Option<Verdict> {
    let running = input.members.iter().filter(|it| runs(it));
    let replaced: Vec<_> = running.filter(|it| has_refused_file(input, it)).collect();
    (!replaced.is_empty()).then(|| Verdict {
        level: Level::Care,
        said: format!("The secret file was replaced on {}.", named(&replaced)),
        cost: "Other nodes would refuse such a node after a restart.".to_owned(),
        advice:
            "Do not restart it. Put the previous file back, and change the secret in the steps \
                 of `chickadee keygen --rotate`."
                .to_owned(),
    })
}

/// Adds the progress of a change of the secret to the advice.
pub(super) fn with_secret_step(input: &HealthInput, verdict: Verdict) -> Verdict {
    let status = SecretStatus::of(input).filter(|_| input.waiting_for.is_none());
    let Some(SecretStatus { step: Some(step), waiting_for, .. }) = status else { return verdict };
    let state = if waiting_for.is_empty() {
        "is complete: the next step is safe".to_owned()
    } else {
        format!("waits for {} to run with its file", names(waiting_for.iter().map(String::as_str)))
    };
    let advice = format!("{} Step {step} of the change of the secret {state}.", verdict.advice);
    Verdict { advice, ..verdict }
}
