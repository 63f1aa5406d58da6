//! The layers inside `cluster`.

use std::path::Path;

use super::source::{Source, is_word, word_positions};
use super::{assert_tidy, product, root};

/// The modules of `cluster`, lowest layer first. Each may import only those before it.
const LAYERS: &[&str] = &[
    "fault_injection",
    "routing/transient_memory",
    "peers/link",
    "view",
    "context",
    "routing/call",
    "peers/links",
    "events/observers",
    "failover/roster",
    "failover/roles",
    "peers/peer_calls",
    "peers/remote_clients",
    "copies/room",
    "execution/locks",
    "copies/replication",
    "usage",
    "events/publisher",
    "copies/snapshot_requests",
    "events/key_events",
    "execution/primary",
    "routing/replica_reads",
    "copies/recovery",
    "failover/ownership",
    "registry",
    "execution/program",
    "execution/executor",
    "routing/keyspace",
    "execution/transaction",
    "routing/coordinator",
    "execution/script",
    "routing/dispatch",
    "status",
    "execution/maintenance",
    "state",
    "assemble",
    "lifecycle",
    "facade",
    "peers/serve",
];

const PREFIX: &str = "crate::cluster::";

/// Returns the position and the name of the layer that contains a path.
fn layer_of(path: &str) -> Option<(usize, &'static str)> {
    LAYERS.iter().copied().enumerate().find(|(_, layer)| Path::new(path).starts_with(layer))
}

/// Returns the imports of a file that point upward, or that hide their layer behind a re-export, a
/// group or `super`.
fn faults(file: &Source) -> Vec<String> {
    let Some(path) = file.module_path().strip_prefix("cluster/") else { return Vec::new() };
    let Some((own, module)) = layer_of(path) else {
        let is_folder = LAYERS.iter().any(|layer| Path::new(layer).starts_with(path));
        let is_list = |line: &str| line.trim().is_empty() || line.starts_with("pub(crate) mod ");
        if is_folder && file.code.lines().all(is_list) {
            return Vec::new();
        }
        return vec![format!("{}: {path} is not in the table of layers", file.path)];
    };
    let mut faults = Vec::new();
    for (line, text) in (1..).zip(file.code.lines()) {
        for at in word_positions(text, PREFIX) {
            let name = text[at + PREFIX.len()..].split(|c| !is_word(c) && c != ':').next().unwrap();
            if layer_of(&name.replace("::", "/")).is_none_or(|(other, _)| other > own) {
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
    assert_eq!(count("routing/coordinator/send.rs", "use crate::execution::primary::Primary;"), 0);
    assert_eq!(
        count("execution/primary/execute.rs", "use crate::routing::coordinator::Coordinator;"),
        1
    );
    assert_eq!(count("execution/primary/execute.rs", "use crate::ClusterState;"), 1);
    assert_eq!(count("execution/primary/execute.rs", "use crate::{state, view};"), 1);
    assert_eq!(count("execution/primary/mod.rs", "use super::coordinator::Coordinator;"), 1);
    assert_eq!(count("routing/call/mod.rs", "use crate::routing::{dispatch, keyspace};"), 1);
    assert_eq!(count("routing/mod.rs", "pub(crate) use call::CommandCall;"), 1);
    assert_eq!(count("unlisted.rs", ""), 1);
}

#[test]
fn the_crates_documentation_lists_the_layers_from_the_top() {
    let page = std::fs::read_to_string(root().join("src/cluster/lib.rs")).unwrap();
    let (_, table) = page.split_once("| in `src/cluster/` |").unwrap();
    let rows = table.lines().skip(2).take_while(|line| line.starts_with("//! |"));
    let cells = rows.map(|row| row.split('|').nth(1).unwrap());
    let mut listed: Vec<&str> = cells
        .flat_map(|cell| cell.split(|c| !is_word(c) && c != '/'))
        .filter(|it| !it.is_empty())
        .collect();
    listed.reverse();
    assert_eq!(listed, LAYERS);
}
