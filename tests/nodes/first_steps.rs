//! What a new user tries first: the suggestions of `dev`, and the examples of the manual.
//!
//! Most examples are in Python, so the scripts in `tests/manual` run them.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::skip::skip;
use crate::support::{PROGRAM, free_port, namespace, program, wait_for};

const PYTHON: &str = "/usr/bin/python3";

fn assert_script_passes(name: &str, args: &[String]) {
    let probe = "import redis, shutil, tomllib; assert shutil.which('redis-cli')";
    if !Command::new(PYTHON).args(["-c", probe]).output().is_ok_and(|it| it.status.success()) {
        skip("Python 3.11, its package redis or redis-cli is not installed");
        return;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/manual").join(name);
    let done = Command::new(PYTHON).arg("-B").arg(script).arg(PROGRAM).args(args).output().unwrap();
    let printed = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&printed));
}

#[test]
fn the_commands_of_the_tutorial_print_what_it_shows() {
    let ports: Vec<String> = (0..5).map(|_| free_port().to_string()).collect();
    assert_script_passes("tutorial.py", &ports);
}

#[test]
fn the_recipes_work_in_a_full_cache_that_loses_a_node() {
    assert_script_passes("recipes.py", &[]);
}

#[test]
fn the_users_of_the_example_can_run_a_client_library() {
    assert_script_passes("users.py", &[]);
}

#[test]
fn dev_spares_the_node_of_the_status_page_if_it_has_no_other() {
    let mut command = program();
    command.args(["dev", "--nodes", "1", "--base-port", "0"]);
    let mut dev = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(dev.stderr.take().unwrap()).lines().map_while(Result::ok);
    let advice: String = lines.take_while(|line| !line.starts_with("Ctrl-C")).collect();
    dev.kill().unwrap();
    dev.wait().unwrap();
    assert!(advice.contains("status page") && !advice.contains("kill -9"), "{advice}");
}

#[test]
fn dev_exits_with_2_for_a_wrong_setting() {
    for setting in ["memory.limt=1GiB", "memory.limit=lots"] {
        let done = program().args(["dev", "--base-port", "0", "--set", setting]).output().unwrap();
        assert_eq!(done.status.code(), Some(2), "{done:?}");
    }
}

#[test]
fn beside_dev_the_inspecting_verbs_need_no_flags() {
    if !namespace::is_inside() {
        return namespace::run_inside();
    }
    namespace::make_ready();
    // Hide the socket of a node that is installed on this machine.
    for folder in
        ["/run/chickadee", "/var/lib/chickadee"].iter().filter(|it| Path::new(it).exists())
    {
        assert!(
            Command::new("mount").args(["-t", "tmpfs", "none", folder]).status().unwrap().success()
        );
    }
    let folder = tempfile::tempdir().unwrap();
    let mut dev =
        program().args(["dev", "--nodes", "1"]).env("TMPDIR", folder.path()).spawn().unwrap();
    let run = |verb: &str| program().args(verb.split(' ')).output().unwrap().status.code();
    wait_for("the node is ready", || (run("status") == Some(0)).then_some(()));
    for verb in ["members", "usage", "hotkeys", "slowlog", "keys list", "cluster show"] {
        assert_eq!(run(verb), Some(0), "{verb}");
    }
    assert_eq!(run("leave"), Some(3), "an action does not guess its node");
    dev.kill().unwrap();
    dev.wait().unwrap();
}
