//! Keeps lists of commands on keys out of `cluster`, where the author of a new command would miss
//! them. A property of a command belongs in its row of the command table.

use std::collections::BTreeSet;

use chickadee_command::Runs;
use chickadee_command::table::ROWS;

use super::source::{Source, is_word, word_positions};
use super::{assert_tidy, product};

/// The commands on keys that `cluster` itself issues, by the end of the file's path.
const ISSUED: &[(&str, &[&str])] = &[
    ("coordinator/delete_match.rs", &["Unlink"]),
    ("dispatch/blocking.rs", &["XRevRange", "Type"]),
    ("dispatch/shared_wait.rs", &["Exists"]),
];

/// Returns each mention of a command on keys, and each import that could hide one.
fn named_commands(file: &Source) -> Vec<&str> {
    let specs = ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let on_keys = specs.filter(|spec| matches!(spec.runs, Runs::Slot | Runs::FanOut(_)));
    let on_keys: BTreeSet<String> = on_keys.map(|spec| format!("{:?}", spec.id)).collect();
    let mentions = word_positions(&file.code, "Id::").filter_map(|at| {
        let rest = &file.code[at + "Id::".len()..];
        if rest.starts_with(['*', '{']) {
            return rest.lines().next();
        }
        rest.split(|c| !is_word(c)).next().filter(|name| on_keys.contains(*name))
    });
    mentions.collect()
}

fn fault(file: &Source) -> Option<String> {
    let issued = ISSUED.iter().find(|(path, _)| file.path.ends_with(path));
    let issued = issued.map(|(_, commands)| *commands).unwrap_or_default();
    let named = named_commands(file);
    (named != issued)
        .then(|| format!("{}: names {named:?}, but issues {issued:?}: use a `Property`", file.path))
}

#[test]
fn cluster_names_only_the_commands_on_keys_that_it_issues() {
    let mut files: Vec<&Source> = product().iter().collect();
    files.retain(|file| file.path.starts_with("src/cluster/"));
    for (path, _) in ISSUED {
        assert!(files.iter().any(|file| file.path.ends_with(path)), "{path} is missing");
    }
    assert_tidy(&files.into_iter().filter_map(fault).collect::<Vec<_>>());
}

#[test]
fn a_list_of_commands_on_keys_is_found() {
    let is_found = |path, code| fault(&Source::read(path, code)).is_some();
    assert!(is_found("a.rs", "matches!(row.id, Id::SPop | Id::XGroupCreate)"));
    assert!(is_found("a.rs", "use crate::command::Id::*;"));
    assert!(is_found("dispatch/shared_wait.rs", "run(Id::Exists); row.id == Id::Exists"));
    assert!(!is_found("dispatch/shared_wait.rs", "run(Id::Exists)"));
    assert!(!is_found("a.rs", "row.id == Id::Exec || figure == FigureId::Set"));
}
