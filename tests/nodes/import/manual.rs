//! Runs the commands of `migrating.md`, with the test's own addresses.

use std::process::Command;

use super::real_server::{RealServer, run};
use super::workload::fill;
use super::{Import, assert_copied};
use crate::support::servers::Server;
use crate::support::{Cluster, manual_page, program};

/// Returns the lines of the page's shell blocks.
fn commands() -> impl Iterator<Item = &'static str> {
    let page = manual_page("operating/migrating.md");
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty())
}

#[test]
fn the_commands_of_the_manual_move_the_data_in_and_out() {
    let Some(old) = RealServer::start(Server::Redis7, &[], None) else { return };
    fill(&mut old.client());
    let cluster = Cluster::started(3, &[]);
    let folder = tempfile::tempdir().unwrap();
    let mut comparisons = 0;
    for line in commands() {
        let line = line.replace("old-cache:6379", &old.address.to_string());
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["chickadee", "import", ..] => {
                run(&mut cluster.client(0), "FLUSHALL; FUNCTION FLUSH");
                let mut import =
                    Import::spawn(program().args(&words[1..]).current_dir(&folder), &cluster);
                if words.contains(&"--follow") {
                    import.wait_following(1);
                    run(&mut old.client(), "INCR written:meanwhile");
                    import.interrupt();
                } else {
                    let summary = import.finish();
                    assert_eq!(summary.code, Some(0), "{summary:?}");
                }
                assert_copied(&old, &cluster);
                comparisons += 1;
            }
            ["chickadee", "export", ..] => {
                let mut export = program();
                export.args(&words[1..]).arg("--socket").arg(cluster.nodes[1].socket());
                let output = export.current_dir(&folder).output().unwrap();
                assert!(output.status.success(), "{output:?}");
            }
            ["redis-cli", ..] => {
                let output = Command::new(words[0]).args(&words[1..]).current_dir(&folder).output();
                assert!(output.as_ref().unwrap().status.success(), "{output:?}");
            }
            ["redis-server", ..] => {
                let options = [&words[1..], &["--dir", folder.path().to_str().unwrap()]].concat();
                let new = RealServer::start(Server::Redis7, &options, None).unwrap();
                assert_copied(&new, &cluster);
                comparisons += 1;
            }
            _ => panic!("the test cannot run `{line}`"),
        }
    }
    assert_eq!(comparisons, 3);
}
