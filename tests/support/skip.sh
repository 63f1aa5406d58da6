# shellcheck shell=bash
# The one way for a script to skip a check that this machine cannot run. See skip.rs.

# report_skip REASON: reports a skipped check. Ends the script with a failure if FORBID_SKIPS is set.
report_skip() {
  if [[ -n ${FORBID_SKIPS:-} ]]; then
    echo "$0: cannot skip while FORBID_SKIPS is set: $*" >&2
    exit 1
  fi
  echo "SKIPPED $0: $*" >&2
}

# skip REASON: skips the rest of the script.
skip() {
  report_skip "$@"
  exit 0
}
