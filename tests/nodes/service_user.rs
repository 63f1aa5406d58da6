//! Faults of permissions, as the service and root's `config check` meet them.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::support::skip::skip;
use crate::support::{PROGRAM, program, program_at};

/// Sets up a host with the service's user, in namespaces of its own. `unit` plays systemd.
const HOST: &str = r#"
set -e; umask 022
for place in /run /var/lib /etc; do mount -n -t tmpfs -o mode=755 none $place; done
mkdir /run/bin /etc/chickadee /etc/default; PATH=/run/bin:$PATH
touch /run/bin/chickadee; mount -n --bind "$0" /run/bin/chickadee
echo chickadee:x:990:990::/:/bin/false >/etc/passwd
printf 'keys:x:991:chickadee\nmore:x:992:\n' >/etc/group
install -d -m 700 -o 990 /var/lib/chickadee
cd /etc/chickadee
echo 'client.acl_file = "/etc/chickadee/users"' >chickadee.toml
echo 'user app on >a' >users; chown 0:991 users; chmod 640 users
echo word >password; chmod 600 password
unit() {
  mkdir -p /run/systemd/system
  printf '%s\n' LoadState=loaded User=chickadee StateDirectory=chickadee "$@" >/run/unit
  printf '#!/bin/sh\ncat /run/unit\n' >/run/bin/systemctl; chmod +x /run/bin/systemctl
}
systemd() {
  unit FragmentPath=/run/unit "$2"
  sed -i "1a [ \$1 != --version ] || exec echo systemd $1" /run/bin/systemctl
}
"#;

/// Runs each change and then `command` on a new host, and checks the exit code and the message.
fn assert_outcomes(command: &str, cases: &[(&str, i32, &str)]) {
    let run = |script: &str| {
        program_at(Path::new("unshare"))
            .args(["--mount", "--net", "sh", "-c", script, PROGRAM])
            .output()
    };
    if !run("setpriv --reuid=990 true").is_ok_and(|done| done.status.success()) {
        return skip("a host of its own needs root, unshare and setpriv");
    }
    for (change, code, message) in cases {
        let done = run(&format!("{HOST}{change}\n{command}")).unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.code() == Some(*code) && said.contains(message), "{change}: {said}");
    }
}

#[test]
fn only_a_settings_file_that_does_not_exist_is_absent() {
    assert_outcomes(
        "setpriv --reuid=990 --regid=990 --clear-groups chickadee config show",
        &[
            ("rm chickadee.toml", 0, ""),
            ("cd /; rm -r /etc/chickadee", 0, ""),
            ("chmod 750 .", 2, "chickadee.toml: Permission denied"),
            ("ln -sf gone chickadee.toml", 2, "cannot read the settings file"),
            ("cd /etc; rm -r chickadee; ln -s gone chickadee", 2, "cannot read the settings file"),
        ],
    );
}

#[test]
fn the_check_of_root_uses_the_user_and_the_variables_of_the_service() {
    assert_outcomes(
        "chickadee config check",
        &[
            ("", 0, "settings are good"),
            ("rmdir /var/lib/chickadee", 0, "settings are good"),
            ("chmod 750 .", 2, "may not enter /etc/chickadee:"),
            ("chmod 600 chickadee.toml", 2, "may not read /etc/chickadee/chickadee.toml"),
            ("chmod 600 users", 2, "may not read /etc/chickadee/users"),
            ("touch /var/lib/chickadee/lock", 2, "may not write to /var/lib/chickadee/lock"),
            ("echo CHICKADEE_NODE_DATA_DIR=/run/a/b >../default/chickadee", 2, "write to /run:"),
            ("echo CHICKADEE_MEMORY_LIMT=1GiB >../default/chickadee", 2, "did you mean"),
            ("echo export A=1 >../default/chickadee", 0, "chickadee:1: systemd ignores"),
            ("export CHICKADEE_MEMORY_LIMIT=much", 0, "does not get this shell's"),
        ],
    );
}

#[test]
fn the_check_of_root_follows_drop_ins_instances_and_drafts() {
    let private = "cd /var/lib; mkdir -m 700 private; mv chickadee private; ln -s private/* .";
    let elsewhere = "unit ProtectSystem=strict Environment=CHICKADEE_NODE_DATA_DIR=/run/data";
    assert_outcomes(
        "chickadee config check \"$@\"",
        &[
            (private, 0, "settings are good"),
            (elsewhere, 2, "ReadWritePaths"),
            ("unit; chown 0 /var/lib/chickadee", 0, "settings are good"),
            ("unit; chgrp 992 users", 2, "may not read"),
            ("unit SupplementaryGroups=more; chgrp 992 users", 0, "settings are good"),
            (
                "touch ../default/chickadee-b; mv *.toml b.toml; set b.toml",
                2,
                "chickadee-b may not",
            ),
            ("install -m 600 *.toml /run/a; set /run/a --unit chickadee", 0, "chickadee.service"),
            ("set -- --unit nothing", 2, "there is no unit nothing"),
        ],
    );
}

#[test]
fn a_password_counts_although_systemd_passes_no_credentials() {
    assert_outcomes(
        "chickadee config check",
        &[
            ("systemd 247 LoadCredential=password", 0, "settings are good"),
            ("systemd 246 LoadCredential=password", 2, "needs version 247"),
            ("systemd 252", 2, "may not read /etc/chickadee/password"),
            ("systemd 239; chown 990 password", 0, "settings are good"),
        ],
    );
    assert_outcomes(
        "timeout 60 setpriv --reuid=990 --regid=991 --clear-groups chickadee serve",
        &[("export CONFIGURATION_DIRECTORY=/etc/chickadee", 2, "/etc/chickadee/password")],
    );
}

#[test]
fn the_error_that_ends_a_start_has_a_priority_in_the_journal() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("journal");
    // These end the start in the arguments, in the settings, and after the log has begun.
    for flag in ["--nothing", "--memory=much", "--secret-file=absent"] {
        let journal = File::create(&path).unwrap();
        let stream = journal.metadata().unwrap();
        let mut command = program();
        command.args(["serve", "--config=/dev/null", flag]).env("STATE_DIRECTORY", folder.path());
        command.env("JOURNAL_STREAM", format!("{}:{}", stream.dev(), stream.ino()));
        assert_eq!(command.stderr(journal).status().unwrap().code(), Some(2));
        let said = fs::read_to_string(&path).unwrap();
        assert!(said.lines().all(|line| line.starts_with('<')), "{said}");
        assert!(said.lines().last().unwrap().starts_with("<3>"), "{said}");
    }
}
