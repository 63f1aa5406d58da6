//! The files that settings name, as `serve`, `config check` and `doctor` read them.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine};
use tempfile::TempDir;

use crate::support::resp::ok;
use crate::support::{Cluster, program};

const SETTINGS: &str = r#"
node.data_dir = "data"
memory.limit = "64Mi"
gossip.listen = "127.0.0.1:0"
peer.listen = "127.0.0.1:0"
admin.listen = "127.0.0.1:0"

[cluster]
name = "c"

[security]
secret_file = "secret"
cert_file = "peer.pem"
key_file = "peer.key"
ca_file = "ca.pem"

[client]
listen = "127.0.0.1:0"
tls_listen = "127.0.0.1:0"
password_file = "password"
acl_file = "users"
tls_cert_file = "client.pem"
tls_key_file = "client.key"
tls_client_ca_file = "clients.pem"
"#;

/// The exit code of a `chickadee` subcommand, and all that it printed.
struct Exit {
    code: i32,
    output: String,
}

/// A folder with settings, and a valid file for each setting that names one.
struct Setup(TempDir);

impl Setup {
    fn new() -> Self {
        let setup = Self(tempfile::tempdir().unwrap());
        for verb in [
            "keygen --out secret",
            "cert ca --cluster c --out .",
            "cert issue peer --cluster c --ca . --out .",
            "cert issue client --cluster c --ca . --out .",
        ] {
            let Exit { code, output } = setup.run(verb);
            assert_eq!(code, 0, "{output}");
        }
        fs::create_dir(setup.path("data")).unwrap();
        setup.write("settings", SETTINGS);
        setup.write("password", "secret\n");
        setup.write("users", "user app on >a ~* +@all\n");
        setup.write("clients.pem", setup.read("ca.pem"));
        setup
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn run(&self, verb: &str) -> Exit {
        let mut command = program();
        command.current_dir(self.0.path()).env("HOME", "/home/ada").args(verb.split(' '));
        let done = command.output().unwrap();
        let output = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        Exit { code: done.status.code().unwrap(), output }
    }

    /// Asserts that `config check`, `doctor` and `serve` all exit with 2 and print `cause`.
    fn assert_refused(&self, cause: &str) {
        for verb in
            ["config check settings", "doctor --json --config settings", "serve --config settings"]
        {
            let Exit { code, output } = self.run(verb);
            assert!(
                code == 2 && output.contains(cause),
                "{verb}: {code}, no {cause:?} in {output}"
            );
        }
    }

    /// Asserts that `config check` and `doctor` both succeed and print `warning`.
    fn assert_warned(&self, warning: &str) {
        for verb in ["config check settings", "doctor --json --config settings"] {
            let Exit { code, output } = self.run(verb);
            assert!(code == 0 && output.contains(warning), "{verb}: no {warning:?} in {output}");
        }
    }
}

/// Encodes a text as `>` of Windows PowerShell does.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn every_verb_names_a_bad_file_and_exits_with_2() {
    let setup = Setup::new();
    for name in "secret password users peer.pem peer.key ca.pem client.pem client.key clients.pem"
        .split(' ')
    {
        let good = setup.read(name);
        setup.write(name, b"Gr\xf6\xdfe\n");
        setup.assert_refused(&format!(" {name}: "));
        assert_eq!(setup.run("config check settings --settings-only").code, 0);
        setup.write(name, good);
    }
    assert_eq!(setup.run("config check settings").output, "settings are good\n");
    setup.write("data/node", "this is not a node file");
    setup.assert_refused("data/node is damaged");
}

#[test]
fn the_checks_name_a_file_of_the_data_folder_that_cannot_be_read() {
    for name in ["data/node", "data/keys", "data/functions"] {
        let setup = Setup::new();
        fs::create_dir(setup.path(name)).unwrap();
        for verb in ["config check settings", "doctor --json --config settings"] {
            let Exit { code, output } = setup.run(verb);
            assert!(code == 2 && output.contains(name), "{verb}: {code}, no {name} in {output}");
        }
    }
}

#[test]
fn files_in_utf16_are_read() {
    let setup = Setup::new();
    for name in "settings password users peer.pem peer.key ca.pem ca.key clients.pem".split(' ') {
        setup.write(name, utf16(&setup.read(name)));
    }
    assert_eq!(setup.run("config check settings").output, "settings are good\n");
    assert_eq!(setup.run("cert issue other --cluster c --ca . --out .").code, 0);

    let setting = format!("client.password_file={}", setup.path("password").display());
    assert_eq!(Cluster::started(1, &[&setting]).client(0).run(&["AUTH", "secret"]), ok());
}

#[test]
fn a_certificate_that_would_be_skipped_is_refused() {
    let setup = Setup::new();
    let one = setup.read("ca.pem");
    setup.write("clients.pem", one.replace("CERTIFICATE", "TRUSTED CERTIFICATE") + &one);
    setup.assert_refused("clients.pem: has a certificate that cannot be read");
}

#[test]
fn an_empty_acl_file_and_a_no_break_space_are_named() {
    let setup = Setup::new();
    setup.write("users", "");
    setup.assert_warned("users: the ACL file defines no user");
    setup.write("settings", SETTINGS.replace("name = ", "name =\u{a0}"));
    setup.assert_refused("no-break space");
}

#[test]
fn a_version_1_certificate_is_named_as_the_cause() {
    let setup = Setup::new();
    let body: String = setup.read("client.pem").lines().filter(|it| !it.starts_with('-')).collect();
    let mut certificate = BASE64_STANDARD.decode(body).unwrap();
    // The version is the first field: [0] INTEGER, with 2 for version 3.
    let version = certificate.windows(5).position(|it| it == [0xa0, 3, 2, 1, 2]).unwrap();
    certificate[version + 4] = 0;
    let body = BASE64_STANDARD.encode(certificate);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    setup.write("client.pem", pem);
    setup.assert_refused("client.tls_cert_file client.pem: is an X.509 version 1 certificate");
}

#[test]
fn doctor_finds_the_password_of_default_in_the_acl_file() {
    let setup = Setup::new();
    let doctor = "doctor --format plain --config settings --set client.password_file= \
                  --set client.listen=0.0.0.0:0";
    let Exit { code, output } = setup.run(doctor);
    assert!(code == 2 && output.contains("the user `default` needs no password"), "{output}");
    setup.write("users", "user default on >d ~* +@all\n");
    let Exit { code, output } = setup.run(doctor);
    assert!(code == 0 && output.contains("ok\tpassword\tusers is good"), "{output}");
}

#[test]
fn a_folder_named_tilde_keeps_its_files() {
    let setup = Setup::new();
    let shown = || setup.run("config show --set node.data_dir=~/cache").output;
    assert!(shown().contains("data_dir = \"/home/ada/cache\""), "{}", shown());
    fs::create_dir(setup.path("~")).unwrap();
    assert!(shown().contains("data_dir = \"./~/cache\""), "{}", shown());
}

#[test]
fn users_and_passwords_with_bare_carriage_returns_are_read() {
    let setup = Setup::new();
    setup.write("password", "# ours\rold\rnew\r");
    setup.write("users", "# ours\ruser app on >a ~* +@all\ruser job on >b ~* +@all\r");
    let passwords = format!("client.password_file={}", setup.path("password").display());
    let users = format!("client.acl_file={}", setup.path("users").display());
    let cluster = Cluster::started(1, &[&passwords, &users]);
    for [user, password] in [["default", "old"], ["default", "new"], ["app", "a"], ["job", "b"]] {
        assert_eq!(cluster.client(0).run(&["AUTH", user, password]), ok(), "{user}");
    }
}
