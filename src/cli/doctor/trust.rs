//! Checks of the secret and the clients' passwords.

use std::net::SocketAddr;

use chickadee_node::FileGroup;
use chickadee_system::config::{ClientConfig, keys};

use super::Finding;
use super::facts::{Facts, SecretFileState};
use super::files::RUN_AS_ROOT;
use super::settings::not_known;
use crate::cli::file_report::FileVerdict;

/// The permission bits for users other than the owner and the group.
const OTHERS: u32 = 0o007;

/// Checks the secret file, which keeps unauthorized nodes out of the cluster.
pub(super) fn secret(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "secret";
    let config = facts.config();
    let path = config.security.secret_file.as_ref().map(|path| path.display().to_string());
    let (Some(state), Some(path)) = (&facts.secret, path) else {
        // Without a secret, the settings load only if the gossip and peer addresses are loopback
        // addresses.
        let found = if facts.allows_anonymous == Some(false) {
            "none: a node with a login admits no other until all have one of `chickadee keygen`"
        } else {
            "none: nodes listen to each other on loopback only"
        };
        let none = || Finding::ok(CHECK, found);
        return vec![not_known(facts, CHECK).unwrap_or_else(none)];
    };
    if *state == SecretFileState::Good
        && let Some(running) = facts.node_here().and_then(|node| node.status.secret.as_ref())
        && let Some(file) = facts.secret_ids
    {
        return vec![if !running.peers.iter().all(|peer| file.can_connect_to(*peer)) {
            Finding::fail(
                CHECK,
                format!("other nodes refuse the secret in {path}: a restart locks this node out"),
                "put the previous file back: even a comment or a byte-order mark changes the secret. \
                 To change it, follow the steps of `chickadee keygen --rotate`",
            )
        } else if running.peers.is_empty()
            && !running.waiting_for.is_empty()
            && !file.can_connect_to(running.own)
        {
            Finding::warn(
                CHECK,
                format!("{path} has another secret, and no node answers to confirm it"),
                "compare it with the file of the other nodes before a restart",
            )
        } else if file == running.own {
            Finding::ok(CHECK, format!("{path} has the secret in use: a restart is safe"))
        } else {
            Finding::ok(
                CHECK,
                format!("{path} has changed, and no node refuses it: a restart is safe"),
            )
        }];
    }
    vec![finding_of(
        CHECK,
        state,
        &path,
        "chickadee keygen --out FILE, the same file on every node",
    )]
}

/// Checks the password file and the ACL file. Warns if clients on other hosts need no login.
pub(super) fn password(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "password";
    let client = &facts.config().client;
    let report = facts.files.iter().find(|report| report.group == FileGroup::Users);
    let files = [&client.password_file, &client.acl_file].into_iter().flatten();
    let files: Vec<String> = files.map(|path| path.display().to_string()).collect();
    let exposed = facts.password_mode.filter(|mode| mode & OTHERS != 0).zip(files.first());
    let is_open = facts.allows_anonymous == Some(true);
    vec![match report.map(|report| &report.verdict) {
        Some(FileVerdict::Bad(why)) => {
            Finding::fail(CHECK, why, "correct the file, and give every node the same")
        }
        Some(FileVerdict::Denied(why) | FileVerdict::Unchecked(why)) => {
            Finding::warn(CHECK, why, RUN_AS_ROOT)
        }
        _ if let Some((mode, path)) = exposed => Finding::fail(
            CHECK,
            format!("{path} is open to other users (mode {mode:03o})"),
            format!("chmod 600 {path}"),
        ),
        _ if is_open && let Some(address) = open_address(client) => Finding::warn(
            CHECK,
            format!("anybody who reaches {address} is logged in as the user `default`"),
            if client.acl_file.is_some() {
                format!("give `default` a password in {}, or turn it off", keys::ACL_FILE)
            } else {
                format!("set {} to a file with a password", keys::PASSWORD_FILE)
            },
        ),
        _ if files.is_empty()
            && let Some(finding) = not_known(facts, CHECK) =>
        {
            finding
        }
        _ => Finding::ok(
            CHECK,
            match files.as_slice() {
                [] if client.tls_client_ca_file.is_some() => {
                    "none: clients on other hosts need a certificate".to_owned()
                }
                [] => "none: clients are served on loopback only".to_owned(),
                [file] => format!("{file} is good"),
                both => format!("{} are good", both.join(" and ")),
            },
        ),
    }]
}

/// Returns an address at which a client on another host needs no certificate.
fn open_address(client: &ClientConfig) -> Option<SocketAddr> {
    let tls = client.tls_listen.iter().chain(&client.cluster_tls_listen);
    let tls = tls.filter(|_| client.tls_client_ca_file.is_none());
    let all = client.listen.iter().chain(&client.cluster_listen).chain(tls);
    all.copied().find(|address| !address.ip().to_canonical().is_loopback())
}

fn finding_of(check: &'static str, state: &SecretFileState, path: &str, make: &str) -> Finding {
    match state {
        SecretFileState::Good => Finding::ok(check, format!("{path} is good")),
        SecretFileState::Denied => Finding::warn(
            check,
            format!("this user may not read {path}"),
            "run the doctor as root, or as the node's user",
        ),
        SecretFileState::Exposed(why) => Finding::fail(check, why, format!("chmod 600 {path}")),
        SecretFileState::Bad(why) => Finding::fail(check, why, make),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::doctor::Level::{Fail, Ok, Warn};
    use crate::cli::doctor::facts::good;

    #[test]
    fn a_secret_is_good_hidden_exposed_or_bad() {
        let mut facts = good();
        assert_eq!(secret(&facts)[0].level, Ok);
        facts.loaded.config.security.secret_file = Some("/etc/chickadee/secret".into());
        for (state, expected) in [
            (SecretFileState::Good, Ok),
            (SecretFileState::Denied, Warn),
            (SecretFileState::Exposed("open to other users".to_owned()), Fail),
            (SecretFileState::Bad("too short".to_owned()), Fail),
        ] {
            facts.secret = Some(state.clone());
            for finding in secret(&facts) {
                assert_eq!(finding.level, expected, "{state:?} {finding:?}");
                assert_eq!(finding.fix.is_some(), expected != Ok, "{finding:?}");
            }
        }
    }

    #[test]
    fn an_open_client_port_without_a_password_is_warned_of() {
        let mut facts = good();
        assert_eq!(password(&facts)[0].level, Ok);
        facts.loaded.config.client.danger_allow_anonymous = true;
        facts.loaded.config.client.listen = vec!["0.0.0.0:6379".parse().unwrap()];
        let found = password(&facts);
        assert_eq!(found[0].level, Warn);
        assert!(found[0].found.contains("0.0.0.0:6379"), "{found:?}");
        facts.loaded.config.client.acl_file = Some("/etc/chickadee/users.acl".into());
        assert!(password(&facts)[0].fix.as_ref().unwrap().contains("client.acl_file"));
        facts.allows_anonymous = Some(false);
        assert_eq!(password(&facts)[0].found, "/etc/chickadee/users.acl is good");
    }

    #[test]
    fn a_password_file_that_others_may_read_fails() {
        let mut facts = good();
        facts.loaded.config.client.password_file = Some("/etc/chickadee/password".into());
        for (mode, expected) in [(0o640, Ok), (0o644, Fail)] {
            facts.password_mode = Some(mode);
            assert_eq!(password(&facts)[0].level, expected);
        }
    }
}
