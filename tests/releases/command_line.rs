//! The command line of one release works against a node of another.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::release::{
    add_key, ask, ask_at, cluster_of, doctor, fixture, previous_release, released_program,
};
use crate::replay::{self, with_answers};
use crate::support::{PROGRAM, program, wait_for};

/// Verbs that use only admin HTTP, and change nothing.
const READING_VERBS: &[&str] = &[
    "status",
    "status --wait ready",
    "status --wait converged",
    "members",
    "ring",
    "ring locate string",
    "slots",
    "slots --all",
    "peers",
    "stats",
    "stats --all",
    "explain string",
    "cluster show",
    "keys list",
];

fn current(socket: &Path, line: &str) -> String {
    ask_at(Path::new(PROGRAM), socket, line)
}

/// A program on a pseudo-terminal. Dropping it closes the terminal, which ends the program.
struct Terminal(Child);

impl Drop for Terminal {
    fn drop(&mut self) {
        if self.0.try_wait().unwrap().is_none() {
            self.0.kill().unwrap();
            self.0.wait().unwrap();
        }
    }
}

/// Runs `top` on a pseudo-terminal until it shows each of these words, and ends it with `q`.
fn assert_top_shows(program: &Path, socket: &Path, words: &[&str]) {
    let screen = tempfile::NamedTempFile::new().unwrap();
    let top = Command::new("script")
        .args(["--quiet", "--return", "--command"])
        .arg(r#"stty rows 40 cols 160 && exec "$PROGRAM" top --socket "$SOCKET""#)
        .arg("/dev/null")
        .envs([("SHELL", Path::new("/bin/sh")), ("PROGRAM", program), ("SOCKET", socket)])
        .stdin(Stdio::piped())
        .stdout(screen.reopen().unwrap())
        .spawn()
        .map(Terminal);
    let Terminal(top) = &mut top.expect("`script` of util-linux is installed");
    wait_for(&format!("top shows {words:?}"), || {
        let shown = String::from_utf8_lossy(&fs::read(screen.path()).unwrap()).into_owned();
        assert_eq!(top.try_wait().unwrap(), None, "top ended: {shown}");
        words.iter().all(|word| shown.contains(word)).then_some(())
    });
    let mut keyboard = top.stdin.take().unwrap();
    keyboard.write_all(b"q").unwrap();
    assert!(wait_for("top ends", || top.try_wait().unwrap()).success());
}

/// Returns the finding of one check of `doctor`, or null.
fn finding(report: &Value, check: &str) -> Value {
    let mut findings = report["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["check"] == check).cloned().unwrap_or_default()
}

fn assert_verbs_read(program: &Path, socket: &Path) {
    for verb in READING_VERBS {
        ask_at(program, socket, verb);
        let json = ask_at(program, socket, &format!("{verb} --json"));
        assert!(serde_json::from_str::<Value>(&json).is_ok(), "{verb}: {json}");
    }
    assert_eq!(finding(&doctor(program, socket), "node")["level"], "ok");
    assert_top_shows(program, socket, &["n0", "alive"]);
}

#[test]
fn the_recorded_answers_of_the_previous_release_are_shown_with_their_values() {
    let answers = fixture(previous_release(), replay::FILE);
    with_answers(&answers, |socket| {
        for verb in ["usage", "hotkeys"] {
            current(socket, verb);
            let shown = current(socket, &format!("{verb} --json"));
            let shown: Value = serde_json::from_str(&shown).unwrap();
            let answer = answers[format!("/v1/{verb}")].as_object().unwrap();
            assert!(shown.as_object().unwrap().keys().eq(answer.keys()));
        }
        assert_verbs_read(Path::new(PROGRAM), socket);
        let plain = |verb: &str| current(socket, &format!("{verb} --format plain"));
        let slots = "preferred primary of 16384, replica of 0; primary of 16384 now, 0 out of";
        assert!(plain("status").contains(slots), "{}", plain("status"));
        assert_eq!(plain("ring"), "n0\t-\t1\t16384\t0\n");
        assert!(plain("ring locate string").ends_with("\tn0\tprimary\talive\tyes\tyes\n"));
        assert!(plain("slots").starts_with("0\tprimary\tyes\tyes\t0\t"));
        assert!(plain("stats").contains("slots_primary\t16384\n"));
    });
}

/// Gives each object an unknown field and each enum an unknown value, and removes the counts of
/// keys.
fn make_foreign(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(make_foreign),
        Value::Object(fields) => {
            fields.values_mut().for_each(make_foreign);
            for name in ["phase", "role", "level", "kind"] {
                fields.entry(name).and_modify(|value| *value = json!("molting"));
            }
            fields.remove("keys");
            fields.insert("feathers".to_owned(), json!([7]));
        }
        _ => {}
    }
}

#[test]
fn unknown_fields_and_values_are_passed_on_and_missing_ones_are_not_made_up() {
    let mut answers = fixture(previous_release(), replay::FILE);
    for (path, answer) in answers.as_object_mut().unwrap() {
        if path != "/v1/stats" {
            make_foreign(answer);
        }
    }
    answers["/v1/members"][0]["state"] = json!("roosting");
    with_answers(&answers, |socket| {
        let status = current(socket, "status --format plain");
        assert!(
            status.contains("ready, molting, up") && status.contains("keys\t- and"),
            "{status}"
        );
        let json: Value = serde_json::from_str(&current(socket, "status --json")).unwrap();
        assert_eq!(json, answers["/v1/status"]);
        assert!(current(socket, "members --format plain").contains("\troosting\tmolting\t"));
        let slots = current(socket, "slots");
        assert!(
            slots.split_whitespace().collect::<Vec<_>>().ends_with(&["molting", "yes", "3", "-"])
        );
        let doctor = program().args(["doctor", "--socket"]).arg(socket).output().unwrap();
        let errors = String::from_utf8_lossy(&doctor.stderr);
        assert!(errors.contains("cannot be decoded: unknown variant"), "{errors}");
    });
}

#[test]
fn a_route_that_the_node_lacks_is_named() {
    with_answers(&json!({}), |socket| {
        let output = program().args(["peers", "--socket"]).arg(socket).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert!(errors.contains("does not offer /v1/peers: it runs another release"), "{errors}");
    });
}

/// Runs the verbs of `program` against two nodes of `node_program`.
fn assert_verbs_work(program: &Path, node_program: &Path) {
    let mut cluster = cluster_of(node_program, 2);
    let node = &cluster.nodes[0];
    let ask = |line: &str| ask(program, node, line);
    ask("status --wait replicated");
    ask("set string tit --ttl 1h");
    assert_verbs_read(program, &node.socket());
    assert_eq!(ask("get string"), "tit\n");
    assert_eq!(ask("scan --format plain"), "string\n");
    ask("ttl string");
    for line in ["usage", "hotkeys", "del --pattern none:* --dry-run"] {
        ask(line);
    }
    assert_eq!(ask("del string --format plain"), "1\n");
    assert!(ask("cluster set ring_grace 42s").contains("42s"));
    let first_key = node.json("/v1/keys").unwrap()[0]["id"].take();
    ask(&format!("keys use {}", add_key(program, node)["id"]));
    ask(&format!("keys remove {first_key}"));
    assert_eq!(ask("keys list --format plain").lines().count(), 1);
    ask_at(program, &cluster.nodes[1].socket(), "leave");
    assert_eq!(cluster.nodes[1].wait_exit(), Some(0));
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn this_command_line_works_against_the_previous_release() {
    assert_verbs_work(Path::new(PROGRAM), &released_program());
}

#[test]
#[ignore = "needs the previous release: tests/releases/run"]
fn the_previous_command_line_works_against_this_release() {
    assert_verbs_work(&released_program(), Path::new(PROGRAM));
}
