//! Stored users and the databases above 15, which data folders have from release 0.6.0 on.

use std::path::Path;

use crate::release::{fixtures, recorded_releases};
use crate::stored::{assert_reads, contents, identity, opened_with, read};
use crate::support::PROGRAM;
use crate::support::resp::Client;

/// The folder of these fixtures, within those of a release. It has the same layout.
pub(crate) const FOLDER: &str = "users";

/// The setting that allows the database of [`fill`].
pub(crate) const DATABASES: &str = "client.databases=201";

/// Stores a user, deletes another, and writes to a high database. Returns the commands that read
/// the result.
pub(crate) fn fill(client: &mut Client) -> [&'static str; 7] {
    for line in [
        "ACL SETUSER app on >seeds ~app:* +get +select",
        "ACL SETUSER revoked on >husks ~* +@all",
        "ACL DELUSER revoked",
        "SET app:bird zero",
        "SELECT 200",
        "SET app:bird high",
        "SELECT 0",
    ] {
        read(client, line);
    }
    [
        "ACL USERS",
        "ACL GETUSER app",
        "GET app:bird",
        "SELECT 200",
        "KEYS *",
        "AUTH app seeds",
        "GET app:bird",
    ]
}

#[test]
fn the_stored_users_and_high_databases_of_every_release_are_kept() {
    let all = recorded_releases().into_iter().map(|release| format!("{release}/{FOLDER}"));
    let recorded: Vec<String> = all.filter(|name| fixtures(name).exists()).collect();
    assert!(!recorded.is_empty(), "no stored users are recorded");
    for name in recorded {
        let cluster = opened_with(Path::new(PROGRAM), &name, &["--set", DATABASES]);
        let contents = contents(&name);
        assert_eq!(identity(&cluster.nodes[0]), contents.identity, "{name}");
        let client = &mut cluster.client(0);
        assert_reads(client, &name, &contents);
        assert!(client.run(&["SET", "app:bird", "denied"]).is_error(), "{name}");
        assert!(client.run(&["AUTH", "revoked", "husks"]).is_error(), "{name}");
    }
}
