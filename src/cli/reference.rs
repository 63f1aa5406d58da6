//! Generates the manual's page of verbs and exit codes. `UPDATE=1 cargo test --lib cli::reference`
//! writes the page; without the variable it is compared.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use chickadee_system::config::settings::SETTINGS;
use clap::{Arg, Command};

use crate::cli::args::{GROUPS, command};
use crate::cli::failure::EXIT_CODES;

const HEAD: &str = "# Command line

This page is generated from `src/cli`. `chickadee help VERB` explains each flag. Data goes to stdout,
and messages to stderr. `serve`, `doctor` and `config show` also take a flag for each
[setting](settings.md). All verbs take these flags:

";

/// Returns an argument as a usage line shows it, without the value of a flag.
fn synopsis(argument: &Arg) -> String {
    let name = argument
        .get_long()
        .map_or_else(|| argument.get_id().as_str().to_uppercase(), |long| format!("--{long}"));
    if argument.is_required_set() { name } else { format!("[{name}]") }
}

/// Appends a line for a verb, and for each verb below it.
fn write_verb(page: &mut String, parents: &str, verb: &Command) {
    let name = format!("{parents}{}", verb.get_name());
    if !verb.is_subcommand_required_set() {
        let is_listed =
            |it: &&Arg| !it.is_hide_set() && SETTINGS.iter().all(|row| it.get_id() != row.key);
        let mut words = vec![name.clone()];
        words.extend(verb.get_arguments().filter(is_listed).map(synopsis));
        writeln!(page, "- `{}`: {}.", words.join(" "), verb.get_about().unwrap()).unwrap();
    }
    for child in verb.get_subcommands() {
        write_verb(page, &format!("{name} "), child);
    }
}

fn page() -> String {
    let program = command();
    let mut page = HEAD.to_owned();
    for flag in program.get_arguments() {
        writeln!(page, "- `--{}`: {}.", flag.get_long().unwrap(), flag.get_help().unwrap())
            .unwrap();
    }
    for (group, names) in GROUPS {
        writeln!(page, "\n## {group}\n").unwrap();
        for verb in names.iter().filter_map(|name| program.find_subcommand(name)) {
            write_verb(&mut page, "", verb);
        }
    }
    page.push_str("\n## Exit codes\n\n| code | meaning |\n|---|---|\n");
    for (code, meaning) in EXIT_CODES {
        writeln!(page, "| {code} | {meaning} |").unwrap();
    }
    page
}

#[test]
fn the_page_of_verbs_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/operating/verbs.md");
    let page = page();
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap();
    assert!(committed == page, "run the tests with UPDATE=1 to write {}", path.display());
}
