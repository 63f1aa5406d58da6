//! ACL files that real servers have saved: a node allows what the server allows, and logs the same
//! denials.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test ends where something is amiss")]

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};

use chickadee_command::{CommandSpec, table};
use tempfile::TempDir;

use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::servers::Server;
use crate::support::{Cluster, free_port, wait_for};

/// Users that every server accepts. `Migration::start` adds two for each ACL category: one with
/// only that category, and one with all but that category.
const USERS: &str = "split on >pw ~a* +get +mget +multi +exec (~b* +set +mget) (%R~c* &ch +@read +publish -keys)
    shop on >pw ~* &* +@all -@dangerous +info +migrate +config|get -cluster|links -function -script|debug
    first on >pw +select|0 +select|3 +debug|sleep (+echo|hi) ()
    copier on >pw %R~a* %W~b* +@all (~c* +copy)";

/// Users that only Valkey accepts.
const DATABASE_USERS: &str = "low on >pw ~* &* +@all db=0,1
    mixed on >pw ~* +select +multi +exec db=0,3 (db=0 ~a* +get) (db=3 ~* +set)
    nowhere on >pw ~* &* +@all resetdbs";

/// Requests for which the result of the ACL check depends on the arguments.
const REQUESTS: &str = "get a1,get b1,get c1,set a1 x,set b1 x,mget a1 a2,mget a1 b1,mget b1 b2 z,\
    mget c1 z,publish ch x,publish other x,subscribe ch other,select 0,select 3,select 9,echo HI,\
    copy a1 b1,copy b1 a1,copy c1 c2,copy a1 c1,swap,get,config,config nope,auth x";

/// A real server that has saved its users, and a node that has read that file.
struct Migration {
    process: Child,
    addresses: [SocketAddr; 2],
    cluster: Option<Cluster>,
    folder: TempDir,
}

impl Migration {
    fn start(server: Server) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("users.acl"), "").unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let process = Command::new(server.program()?)
            .current_dir(folder.path())
            .args(["--port", &address.port().to_string(), "--bind", "127.0.0.1", "--save", ""])
            .args(["--aclfile", "users.acl"])
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let mut migration = Self { process, addresses: [address; 2], cluster: None, folder };
        let mut client = wait_for("the server listens", || Client::try_connect(address).ok());
        let mut users: Vec<String> = USERS.lines().map(str::to_owned).collect();
        if server == Server::Valkey {
            users.extend(DATABASE_USERS.lines().map(str::to_owned));
        }
        for category in texts(client.run(&["ACL", "CAT"])) {
            users.push(format!("only-{category} ~* &* +@{category}"));
            users.push(format!("without-{category} ~* &* +@all -@{category}"));
        }
        for user in users {
            assert_eq!(client.run(&words(&format!("acl setuser {user}"))), ok(), "{user}");
        }
        assert_eq!(client.run(&["ACL", "SAVE"]), ok());
        let file = migration.folder.path().join("users.acl");
        let cluster = Cluster::started(1, &[&format!("client.acl_file={}", file.display())]);
        migration.addresses[0] = cluster.nodes[0].address("client");
        migration.cluster = Some(cluster);
        Some(migration)
    }

    /// Connects to the node and to the server.
    fn clients(&self) -> [Client; 2] {
        self.addresses.map(Client::connect)
    }
}

impl Drop for Migration {
    fn drop(&mut self) {
        let _it_may_be_gone = self.process.kill();
        let _it_was_killed = self.process.wait();
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_ascii_whitespace().collect()
}

fn items(reply: Reply) -> Vec<Reply> {
    let Reply::Array(Some(items)) = reply else { panic!("{reply:?}") };
    items
}

fn texts(reply: Reply) -> Vec<String> {
    items(reply).iter().map(|item| item.text().unwrap()).collect()
}

/// Returns the replies of the node and of the server.
fn ask(clients: &mut [Client; 2], request: &str) -> [Reply; 2] {
    clients.each_mut().map(|client| client.run(&words(request)))
}

/// Returns the shortest request of a command. Every argument is `1`, which is valid both as a count
/// and as a database number.
fn shortest_request(spec: &CommandSpec) -> String {
    let name = spec.name.replace('|', " ");
    let missing = usize::from(spec.arity.unsigned_abs()).saturating_sub(words(&name).len());
    name + &" 1".repeat(missing)
}

/// Returns whether it is acceptable that a node refuses this request although the server allows it.
fn may_be_stricter(user: &str, request: &str) -> bool {
    match words(request)[0] {
        // These commands are in `@blocking` on Redis 8 and Valkey, but not on Redis 7.0.
        "wait" | "waitaof" => user.ends_with("-blocking"),
        // Redis 7.0 and Valkey do not check the target if there is no source.
        "pfmerge" => user == "copier",
        // Valkey does not check the selected database.
        "copy" => user == "nowhere",
        // The servers name keys that the user may not read.
        "randomkey" => ["copier", "split"].contains(&user),
        "cluster" if user == "copier" => request.contains("getkeysinslot"),
        "cluster" => user == "nowhere" && request.contains("keysinslot"),
        _ => false,
    }
}

fn assert_same_rights(server: Server) {
    let Some(migration) = Migration::start(server) else { return };
    let mut clients = migration.clients();
    let [users, saved] = ask(&mut clients, "acl users").map(texts);
    assert_eq!(users, saved);
    let known = texts(clients[1].run(&["COMMAND", "LIST"]));
    let specs = table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let specs =
        specs.filter(|spec| spec.subcommands.is_empty() && known.iter().any(|it| it == spec.name));
    let mut requests: Vec<String> = specs.map(shortest_request).collect();
    requests.extend(REQUESTS.split(',').map(str::to_owned));
    let mut differences = Vec::new();
    for user in &users {
        let [ours, theirs] = clients.each_mut().map(|client| {
            for request in &requests {
                client.send(&words(&format!("acl dryrun {user} {request}"))).unwrap();
            }
            requests.iter().map(|_| client.receive().unwrap()).collect::<Vec<_>>()
        });
        for (request, (ours, theirs)) in requests.iter().zip(ours.into_iter().zip(theirs)) {
            // Redis 7.0 says "This user" where later servers name the user.
            let subject = format!("User {user}");
            let renewed = theirs.text().unwrap().replace("This user", &subject);
            let text = ours.text().unwrap();
            let is_equal = text == renewed && ours.is_error() == theirs.is_error();
            let is_excused = text.starts_with(&subject) && may_be_stricter(user, request);
            if !is_equal && !is_excused {
                differences.push(format!("{user}: {request}: {text:?}, not {renewed:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn users_of_redis_7_have_the_same_rights() {
    assert_same_rights(Server::Redis7);
}

#[test]
fn users_of_redis_8_have_the_same_rights() {
    assert_same_rights(Server::Redis8);
}

#[test]
fn users_of_valkey_have_the_same_rights() {
    assert_same_rights(Server::Valkey);
}

#[test]
fn a_queued_select_decides_the_database_of_later_commands() {
    let Some(migration) = Migration::start(Server::Valkey) else { return };
    let mut user = migration.clients();
    assert_eq!(ask(&mut user, "auth mixed pw"), [ok(), ok()]);
    for (request, is_allowed) in [
        ("multi", true),
        ("select 3", true),
        ("set k v", true),
        ("exec", true),
        ("multi", true),
        ("select 0", true),
        ("set k v", false),
        ("exec", false),
    ] {
        let refusals = ask(&mut user, request).map(|reply| reply.is_error());
        assert_eq!(refusals, [!is_allowed; 2], "{request}");
    }
}

/// Replaces the values of an entry of `ACL LOG` that depend on the time or the connection.
fn comparable(entry: Reply) -> Vec<Reply> {
    let mut fields = items(entry);
    for pair in fields.chunks_mut(2) {
        let name = pair[0].text().unwrap();
        match (name.as_str(), &pair[1]) {
            ("age-seconds", age) => assert!(age.text().unwrap().parse::<f64>().unwrap() >= 0.0),
            ("client-info", line) => assert!(line.text().unwrap().starts_with("id="), "{line:?}"),
            ("timestamp-created" | "timestamp-last-updated", Reply::Int(1..)) => {}
            _ => continue,
        }
        pair[1] = bulk("varies");
    }
    fields
}

#[test]
fn denials_are_logged_as_redis_logs_them() {
    let Some(migration) = Migration::start(Server::Redis8) else { return };
    let mut user = migration.clients();
    for request in "AUTH split wrong,auth split pw,get z,del a1,get z,config get x,publish other x,\
                    mget a1 b1,get a1,get,multi,get q,exec,HELLO 2 AUTH shop wrong"
        .split(',')
    {
        let [ours, theirs] = ask(&mut user, request);
        assert_eq!(ours.is_error(), theirs.is_error(), "{request}: {ours:?} {theirs:?}");
    }
    let mut admin = migration.clients();
    for (request, count) in [("acl log", 8), ("acl log 2", 2), ("acl log -1", 0)] {
        let [ours, theirs] = ask(&mut admin, request)
            .map(|log| items(log).into_iter().map(comparable).collect::<Vec<_>>());
        assert_eq!((ours.len(), &ours), (count, &theirs), "{request}");
    }
    for request in
        ["acl log x", "acl log 1 2", "acl log RESET", "acl log", "acl dryrun nobody get a"]
    {
        let [ours, theirs] = ask(&mut admin, request);
        assert_eq!(ours, theirs, "{request}");
    }
    let [ours, theirs] = ask(&mut admin, "info stats").map(|info| info.text().unwrap());
    for reason in ["auth", "cmd", "key", "channel"] {
        let field = format!("acl_access_denied_{reason}:");
        let line = |info: &str| info.lines().find(|it| it.starts_with(&field)).unwrap().to_owned();
        assert_eq!(line(&ours), line(&theirs));
    }
    let [ours, theirs] = ask(&mut admin, "acl getuser split").map(|user| items(user).split_off(2));
    assert_eq!(ours, theirs, "all fields but the flags");

    // An unknown user name must not be logged, because it may be a password.
    assert!(user[0].run(&["AUTH", "a-password", "split"]).is_error());
    let entry = items(items(admin[0].run(&["ACL", "LOG"])).remove(0));
    assert_eq!(entry[8..10], [bulk("username"), bulk("(unknown)")]);
}
