//! The layers inside `cluster`.

use super::source::{Source, is_word, word_positions};
use super::{assert_tidy, product, root};

/// The modules of `cluster`, lowest layer first. Each may import only those before it.
const LAYERS: &[&str] = &[
    "fault_injection",
    "transient_memory",
    "link",
    "view",
    "context",
    "call",
    "links",
    "observers",
    "roles",
    "peer_calls",
    "remote_clients",
    "room",
    "locks",
    "replication",
    "usage",
    "publisher",
    "snapshot_requests",
    "key_events",
    "primary",
    "replica_reads",
    "recovery",
    "ownership",
    "registry",
    "program",
    "executor",
    "keyspace",
    "transaction",
    "coordinator",
    "script",
    "dispatch",
    "status",
    "maintenance",
    "state",
    "assemble",
    "facade",
    "serve",
];

const PREFIX: &str = "crate::cluster::";

fn height(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| *layer == module)
}

/// Returns the imports of a file that point upward, or that hide their layer behind a re-export, a
/// group or `super`.
fn faults(file: &Source) -> Vec<String> {
    let Some(path) = file.module_path().strip_prefix("cluster/") else { return Vec::new() };
    let module = path.split('/').next().unwrap();
    let Some(own) = height(module) else {
        return vec![format!("{}: {module} is not in the table of layers", file.path)];
    };
    let mut faults = Vec::new();
    for (line, text) in (1..).zip(file.code.lines()) {
        for at in word_positions(text, PREFIX) {
            let name = text[at + PREFIX.len()..].split(|c| !is_word(c)).next().unwrap();
            if height(name).is_none_or(|other| other > own) {
                faults.push(format!("{}:{line}: {module} must not import `{name}`", file.path));
            }
        }
    }
    if path == module {
        let fault = |line| format!("{}:{line}: write crate::…, not super::", file.path);
        faults.extend(file.lines_with("super::").into_iter().map(fault));
    }
    faults
}

#[test]
fn the_modules_of_cluster_import_only_from_below() {
    assert_tidy(&product().iter().flat_map(faults).collect::<Vec<_>>());
}

#[test]
fn an_upward_or_hidden_import_is_found() {
    let count = |path, text| faults(&Source::read(&format!("src/cluster/{path}"), text)).len();
    assert_eq!(count("coordinator/send.rs", "use crate::primary::Primary;"), 0);
    assert_eq!(count("primary/execute.rs", "use crate::coordinator::Coordinator;"), 1);
    assert_eq!(count("primary/execute.rs", "use crate::ClusterState;"), 1);
    assert_eq!(count("primary/execute.rs", "use crate::{state, view};"), 1);
    assert_eq!(count("primary/mod.rs", "use super::coordinator::Coordinator;"), 1);
    assert_eq!(count("unlisted.rs", ""), 1);
}

#[test]
fn the_crates_documentation_lists_the_layers_from_the_top() {
    let page = std::fs::read_to_string(root().join("src/cluster/lib.rs")).unwrap();
    let (_, table) = page.split_once("| in `src/cluster/` |").unwrap();
    let rows = table.lines().skip(2).take_while(|line| line.starts_with("//! |"));
    let cells = rows.map(|row| row.split('|').nth(1).unwrap());
    let mut listed: Vec<&str> =
        cells.flat_map(|cell| cell.split(|c| !is_word(c))).filter(|it| !it.is_empty()).collect();
    listed.reverse();
    assert_eq!(listed, LAYERS);
}
