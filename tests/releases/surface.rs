//! The current program still offers the *surface* of the previous release: every setting,
//! subcommand, flag, route, JSON field, metric and command.

use std::fs;
use std::path::Path;

use crate::probe::Surface;
use crate::release::{fixtures, previous_release, released_program};
use crate::support::PROGRAM;

/// The words of the names that may be missing. The changelog lists them.
const REMOVED: &[&str] = &[
    "sentinel_unordered_queries_total",
    "provisional_writes_carried_total",
    "provisional_writes_dropped_total",
    "transaction_splits_total",
    "deputy_takeovers_total",
    "handovers_total_released",
    "slots_acting",
    "slots_incomplete",
    "slots_owned",
    "slots_owner",
    "role=owner",
    "[].acting",
    "[].complete",
];

/// The fixture file with a release's surface. Each line has one name, followed by a tab and its
/// type if it has one.
pub(crate) const FILE: &str = "surface.txt";

fn recorded(release: &str) -> Surface {
    let text = fs::read_to_string(fixtures(release).join(FILE)).unwrap();
    let entry = |line: &str| {
        let (name, kind) = line.split_once('\t').unwrap_or((line, ""));
        (name.to_owned(), kind.to_owned())
    };
    Surface(text.lines().map(entry).collect())
}

/// Returns the names of `old` that `new` lacks, or has with another type.
fn lost<'a>(old: &'a Surface, new: &Surface) -> Vec<&'a str> {
    let is_kept = |name: &str, kind: &str| {
        new.0.get(name).is_some_and(|now| now == kind || now.is_empty() || kind.is_empty())
    };
    let lost = old.0.iter().filter(|(name, kind)| !is_kept(name, kind));
    lost.map(|(name, _)| name.as_str())
        .filter(|name| !REMOVED.iter().any(|word| name.contains(word)))
        .collect()
}

#[test]
fn the_recorded_surface_of_the_previous_release_is_still_offered() {
    let old = recorded(previous_release());
    for kind in ["setting", "word", "route", "json", "output", "metric", "series", "command"] {
        let count = old.0.keys().filter(|name| name.starts_with(kind)).count();
        assert!(count >= 10, "only {count} names are of the kind {kind}");
    }
    assert_eq!(lost(&old, &Surface::of(Path::new(PROGRAM))), [""; 0]);
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn the_surface_of_the_previous_program_is_still_offered() {
    let previous = Surface::of(&released_program());
    assert_eq!(lost(&previous, &Surface::of(Path::new(PROGRAM))), [""; 0]);
}

#[test]
fn a_field_that_is_removed_or_changes_its_type_is_reported() {
    let old = recorded(previous_release());
    let field = "json /v1/status $.ring.slots_primary";
    let mut new = old.clone();
    new.0.insert(field.to_owned(), "string".to_owned());
    assert_eq!(lost(&old, &new), [field]);
    new.0.remove(field);
    assert_eq!(lost(&old, &new), [field]);
}
