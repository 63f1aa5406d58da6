//! Tests of the checker: it reports each kind of violation in a history that has it, and not in a
//! history without it.

use super::findings::{Findings, Violation};
use super::history::{Claims, CommandOutcome, Histories, History, Operation};

/// Returns the violations if one client runs `operations`, and `key` finally holds `found`.
fn found(
    operations: &[(Operation, CommandOutcome)],
    key: &str,
    found: Option<&str>,
) -> Vec<Violation> {
    let mut history = History::new(0);
    let claims = Claims::default();
    let findings = Findings::default();
    for (operation, outcome) in operations {
        history.record(operation, *outcome, &claims, &findings);
    }
    Histories { histories: &[history], claims: &claims }.check(key, found, &findings);
    findings.kinds()
}

fn set(value: &str) -> Operation {
    Operation::Set("often:0:1".to_owned(), value.to_owned())
}

fn delete() -> Operation {
    Operation::Delete("often:0:1".to_owned())
}

fn increment() -> Operation {
    Operation::Increment(2, "counter:0:2".to_owned())
}

fn claim(value: &str) -> Operation {
    Operation::Claim(7, "claim:7".to_owned(), value.to_owned())
}

#[test]
fn a_value_that_is_missing_or_wrong_is_found() {
    let operations = [(set("a"), CommandOutcome::Done(0)), (set("b"), CommandOutcome::NotExecuted)];
    let end = |value| found(&operations, "often:0:1", value);
    assert_eq!(end(Some("a")), []);
    assert_eq!(end(None), [Violation::Missing]);
    assert_eq!(end(Some("b")), [Violation::Missing]);
    let operations = [
        (set("a"), CommandOutcome::Done(0)),
        (set("b"), CommandOutcome::Unknown),
        (delete(), CommandOutcome::Unknown),
    ];
    for value in [Some("a"), Some("b"), None] {
        assert_eq!(found(&operations, "often:0:1", value), []);
    }
    let operations = [(set("a"), CommandOutcome::Unknown), (set("b"), CommandOutcome::Done(0))];
    assert_eq!(found(&operations, "often:0:1", Some("a")), [Violation::Missing]);
}

#[test]
fn a_deleted_key_that_is_back_is_found() {
    let operations = [(set("a"), CommandOutcome::Done(0)), (delete(), CommandOutcome::Done(1))];
    assert_eq!(found(&operations, "often:0:1", None), []);
    assert_eq!(found(&operations, "often:0:1", Some("a")), [Violation::Resurrected]);
}

#[test]
fn a_counter_that_is_wrong_or_went_back_is_found() {
    let operations = [
        (increment(), CommandOutcome::Done(1)),
        (increment(), CommandOutcome::Unknown),
        (increment(), CommandOutcome::Done(3)),
    ];
    let end = |value| found(&operations, "counter:0:2", value);
    for (value, wrong) in
        [(None, 1), (Some("1"), 1), (Some("2"), 0), (Some("3"), 0), (Some("4"), 1)]
    {
        assert_eq!(end(value), vec![Violation::Counter; wrong], "{value:?}");
    }
    let operations =
        [(increment(), CommandOutcome::Done(1)), (increment(), CommandOutcome::Done(1))];
    assert_eq!(
        found(&operations, "counter:0:2", Some("2")),
        [Violation::Counter],
        "two increments both returned 1"
    );
}

#[test]
fn a_claim_that_was_granted_twice_or_passed_on_is_found() {
    let operations = [(claim("a"), CommandOutcome::Done(0)), (claim("b"), CommandOutcome::Refused)];
    let end = |value| found(&operations, "claim:7", value);
    assert_eq!(end(Some("a")), []);
    assert_eq!(end(Some("b")), [Violation::Claim]);
    assert_eq!(end(None), [Violation::Missing]);
    let operations = [(claim("a"), CommandOutcome::Done(0)), (claim("b"), CommandOutcome::Done(0))];
    assert_eq!(found(&operations, "claim:7", Some("a")), [Violation::Claim]);
    let operations = [(claim("a"), CommandOutcome::Unknown), (claim("b"), CommandOutcome::Refused)];
    for (value, wrong) in [(None, 0), (Some("a"), 0), (Some("b"), 1)] {
        assert_eq!(
            found(&operations, "claim:7", value),
            vec![Violation::Claim; wrong],
            "{value:?}"
        );
    }
}
