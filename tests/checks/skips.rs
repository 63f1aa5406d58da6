//! A skipped check is visible, and fails where skips are forbidden.

use std::process::Command;

use crate::skip::FORBID_SKIPS;

/// Runs `command` with skips allowed and with skips forbidden.
fn assert_skips(mut command: Command, reason: &str) {
    let allowed = command.env_remove(FORBID_SKIPS).output().expect("the command runs");
    let errors = String::from_utf8_lossy(&allowed.stderr);
    assert!(allowed.status.success(), "{allowed:?}");
    assert!(errors.contains("SKIPPED ") && errors.contains(reason), "{errors}");

    let forbidden = command.env(FORBID_SKIPS, "1").output().expect("the command runs");
    assert!(!forbidden.status.success(), "{forbidden:?}");
    let output = [forbidden.stdout, forbidden.stderr].concat();
    let output = String::from_utf8_lossy(&output);
    assert!(output.contains("cannot skip") && output.contains(reason), "{output}");
}

#[test]
fn a_test_reports_a_missing_tool_or_fails() {
    let no_tools = tempfile::tempdir().expect("a temporary folder can be made");
    let mut command = Command::new(std::env::current_exe().expect("the test knows its file"));
    command.args(["--exact", "manual::the_deployed_scrape_config_is_good"]);
    command.env("PATH", no_tools.path());
    assert_skips(command, "promtool does not run");
}

#[test]
fn a_script_reports_a_missing_tool_or_fails() {
    let mut command = Command::new("bash");
    command.args(["-c", ". tests/support/skip.sh; skip no such tool; exit 3"]);
    command.current_dir(env!("CARGO_MANIFEST_DIR"));
    assert_skips(command, "no such tool");
}
