//! The current program still offers the *surface* of each earlier release: every setting,
//! subcommand, flag, route, JSON field, metric and command.

use std::fs;
use std::path::Path;

use crate::probe::Surface;
use crate::release::{cluster_of, fixtures, recorded_releases, released_program};
use crate::support::{PROGRAM, wait_for};

/// Names that may be missing. The changelog lists them.
const SUPERSEDED: &[&str] = &[
    // If both the old and the new label value existed, a sum over the label would count each
    // handover twice.
    "series chickadee_handovers_total{result=released}",
    "series chickadee_slots{role=owner}",
    // The status page is served under a foreign host name only if `admin.hosts` lists that name.
    // This protects the page from DNS rebinding.
    "route GET cache1.example.com/",
    // StackExchange.Redis is refused in Sentinel mode, so there is nothing left to count.
    "metric chickadee_sentinel_unordered_queries_total counter",
    "json /v1/stats $.sentinel_unordered_queries_total",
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
    lost.map(|(name, _)| name.as_str()).filter(|name| !SUPERSEDED.contains(name)).collect()
}

#[test]
fn the_recorded_surface_of_every_release_is_still_offered() {
    let current = Surface::of(Path::new(PROGRAM));
    for release in recorded_releases() {
        let old = recorded(&release);
        for kind in ["setting", "word", "route", "json", "output", "metric", "series", "command"] {
            let count = old.0.keys().filter(|name| name.starts_with(kind)).count();
            assert!(count >= 10, "{release} has only {count} names of the kind {kind}");
        }
        assert_eq!(lost(&old, &current), [""; 0], "{release} offered these");
    }
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn the_surface_of_the_previous_program_is_still_offered() {
    let previous = Surface::of(&released_program());
    assert_eq!(lost(&previous, &Surface::of(Path::new(PROGRAM))), [""; 0]);
}

#[test]
fn a_field_that_is_removed_or_changes_its_type_is_reported() {
    let old = recorded("83c2581");
    let field = "json /v1/status $.ring.slots_primary";
    let mut new = old.clone();
    new.0.insert(field.to_owned(), "string".to_owned());
    assert_eq!(lost(&old, &new), [field]);
    new.0.remove(field);
    assert_eq!(lost(&old, &new), [field]);
}

/// Tests the comparison itself: 83c2581 renamed fields of cc93d0a, so comparing the recorded
/// surfaces of these two builds must report the old names.
#[test]
fn the_names_that_83c2581_dropped_are_reported() {
    let old = recorded("cc93d0a");
    let lost = lost(&old, &recorded("83c2581"));
    for name in [
        "json /v1/status $.ring.slots_owned",
        "json /v1/stats $.slots_owner",
        "metric chickadee_slots_acting gauge",
        "route GET cache1.example.com/metrics",
    ] {
        assert!(lost.contains(&name), "{name} is not among {lost:#?}");
    }
}

#[test]
fn a_deprecated_name_has_the_value_of_the_current_one() {
    let mut cluster = cluster_of(Path::new(PROGRAM), 2);
    // With the other node paused, this one is the primary of slots for which it is not the
    // preferred primary.
    assert_eq!(cluster.nodes[1].terminate(), Some(0));
    let node = &cluster.nodes[0];
    let ring = wait_for("one node has every slot", || {
        Some(node.status()?["ring"].take()).filter(|ring| ring["slots_primary"] == 16_384)
    });
    let preferred = ring["slots_preferred"].as_u64().unwrap();
    assert!((1..16_384).contains(&preferred), "{ring}");
    assert_eq!(ring["slots_owned"], preferred);
    assert_eq!(ring["slots_acting"], 16_384);
    assert_eq!(ring["slots_incomplete"], ring["slots_out_of_sync"]);
    for member in node.json("/v1/ring").unwrap()["nodes"].as_array().unwrap() {
        assert_eq!(member["slots_owned"], member["slots_preferred"]);
    }

    let owned = node.json("/v1/slots?role=owner").unwrap()["slots"].take();
    let owned = owned.as_array().unwrap();
    assert_eq!(owned.len() as u64, preferred);
    assert!(owned.iter().all(|slot| slot["acting"] == true && slot["complete"] == true));
    for replica in node.json("/v1/ring/locate?key=a").unwrap()["replicas"].as_array().unwrap() {
        assert_eq!(replica["acting"], replica["role"] == "primary");
        assert_eq!(replica["complete"], replica["in_sync"]);
    }

    let stats = node.json("/v1/stats").unwrap();
    assert_eq!(stats["slots_owner"], stats["slots_preferred"]);
    assert_eq!(stats["handovers_total_released"], stats["handovers_total_given"]);
    assert_eq!(node.metric("chickadee_slots_acting", "").to_string(), "16384");
}
