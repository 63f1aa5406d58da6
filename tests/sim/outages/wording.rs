//! All that the oracle knows about the texts of verdicts.

use chickadee_node::admin::status::Status;

const DEFINITE_LOSS: [&str; 4] = ["were lost", "went back", "was dropped", "were dropped"];
const POSSIBLE_LOSS: [&str; 2] = ["may be missing", "may have"];
const SET_ASIDE: &str = "set aside";
/// The impact of a file that was set aside. It reports only the keys of that file.
const SET_ASIDE_COST: &str = "Keys that no other node had may be missing or outdated.";
const WELL: &str = "All well";
/// The words by which a node refers to another one, which knows more of the cause.
const DEFERS: [&str; 3] = ["waiting for node", "not admitted by", "The other hosts know the names"];
/// Words of which an advice must have one to count as a remedy.
const REMEDIES: [&str; 9] = [
    "`chickadee ",
    "start ",
    "check ",
    "reconnect ",
    "stop it",
    "kill ",
    "replace ",
    "repair ",
    "let it finish",
];

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct VerdictText {
    /// The situation and its impact.
    finding: String,
    advice: String,
}

impl VerdictText {
    pub(super) fn of(status: &Status) -> Self {
        let verdict = &status.verdict;
        let finding = format!("{} {}", verdict.said, verdict.cost);
        Self { finding, advice: verdict.advice.clone() }
    }

    pub(super) fn reports_definite_loss(&self) -> bool {
        let is_possible = |sentence: &str| has_any(sentence, &POSSIBLE_LOSS);
        self.finding.split(". ").any(|it| has_any(it, &DEFINITE_LOSS) && !is_possible(it))
    }

    pub(super) fn reports_possible_loss(&self) -> bool {
        has_any(&self.finding.replace(SET_ASIDE_COST, ""), &POSSIBLE_LOSS)
    }

    pub(super) fn reports_set_aside(&self) -> bool {
        self.finding.contains(SET_ASIDE)
    }

    pub(super) fn is_well(&self) -> bool {
        self.finding.starts_with(WELL)
    }

    /// Returns whether the verdict names one of `hosts`, and a remedy.
    pub(super) fn explains_wait_for(&self, hosts: &[usize]) -> bool {
        let text = self.to_string();
        !self.is_well()
            && (has_any(&text, &DEFERS) || hosts.iter().any(|it| text.contains(&format!("n{it}"))))
            && has_any(&self.advice.replace("restart ", "").to_lowercase(), &REMEDIES)
    }
}

impl std::fmt::Display for VerdictText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} | {}", self.finding, self.advice)
    }
}

fn has_any(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| text.contains(part))
}
