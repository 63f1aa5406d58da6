//! The one way to skip a check that this machine cannot run. Shell scripts use `skip.sh`.

use std::io::Write;

/// The variable that turns every skip into a failure. `.ci/run` sets it.
pub(crate) const FORBID_SKIPS: &str = "FORBID_SKIPS";

/// Reports that the calling test skips a check, and why.
///
/// Panics if [`FORBID_SKIPS`] is set.
#[track_caller]
pub(crate) fn skip(reason: &str) {
    let is_forbidden = std::env::var_os(FORBID_SKIPS).is_some_and(|value| !value.is_empty());
    assert!(!is_forbidden, "cannot skip while {FORBID_SKIPS} is set: {reason}");
    let thread = std::thread::current();
    let line = format!("SKIPPED {}: {reason}\n", thread.name().unwrap_or("a test"));
    // The test runner captures `eprintln!` and discards it when the test passes.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}
