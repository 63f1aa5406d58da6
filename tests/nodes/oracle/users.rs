//! ACL users and command categories, compared with Redis.

use std::collections::BTreeSet;

use chickadee_base::resp::Reply;
use chickadee_command::table;

use super::{Pair, words};

/// An ACL file in the syntax of Redis 7.0.15, which both servers read. Each user has at most one
/// rule that allows a single command, because Redis lists several in an order that varies between
/// starts.
const USERS: &str = "user default on nopass ~* &* +@all\n\
    user alice on >secret ~app:* %R~shared:* &chan* +@read +set\n\
    user bob on #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b ~* +@all -@dangerous\n\
    user carol off nopass\n\
    user dora on >one >two %R~own:* %W~log:* %W~own:* &a &a +@all -client +client|id\n";

/// The requests of the test, in order.
const REQUESTS: &str = "acl whoami
         acl users
         acl list
         acl getuser default
         acl getuser alice
         acl getuser carol
         acl getuser dora
         acl getuser nobody
         acl cat
         acl cat nope
         acl genpass 0
         acl genpass 4097
         acl foo
         acl
         acl getuser
         acl load
         acl whoami
         auth carol x
         auth alice wrong
         auth nobody x
         auth x
         auth alice secret
         acl whoami
         get app:1
         set app:1 x
         set app:1 x get
         get shared:1
         set shared:1 x
         exists shared:1
         exists other
         get other
         mget app:1 other
         append app:1 x
         flushall
         client id
         command count
         object
         object encoding other
         object encoding app:1
         nope
         get
         ping
         hello 2 auth alice nope
         auth dora two
         acl whoami
         client id x
         set log:1 a
         get log:1
         exists log:1
         incr own:n
         mset own:1 a log:2 b
         mset own:1 a other b
         del own:1 log:1 log:2
         memory usage other
         memory usage own:1
         auth default anything
         acl whoami
         reset
         client kill user nobody";

#[test]
fn users_and_permissions() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    std::fs::write(&file, USERS).unwrap();
    let Some(mut pair) = Pair::with_users(&file) else { return };
    pair.script(REQUESTS);
    pair.replies(&words("hello 3"));
    pair.script(
        "acl getuser alice
         acl getuser nobody",
    );
    let [chickadee, redis] = pair.replies(&[b"acl", b"genpass", b"5"]).map(|reply| match reply {
        Reply::Bulk(text) => text.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(chickadee, redis);
}

/// Each of these ACL categories contains every supported command that Redis lists in it.
#[test]
fn categories_hold_the_same_commands() {
    let Some(mut pair) = Pair::start() else { return };
    let names = |reply: &Reply| match reply {
        Reply::Array(names) => {
            names.iter().map(|name| format!("{name:?}")).collect::<BTreeSet<String>>()
        }
        other => panic!("{other:?}"),
    };
    let [all, _] = pair.replies(&[b"command", b"list"]);
    let known = names(&all);
    for category in ["string", "keyspace", "read", "write", "connection", "dangerous", "admin"] {
        let [chickadee, redis] = pair.replies(&[b"acl", b"cat", category.as_bytes()]);
        let ours = names(&chickadee);
        let theirs = names(&redis);
        let theirs: Vec<&String> = theirs.iter().filter(|name| known.contains(*name)).collect();
        assert!(theirs.iter().all(|name| ours.contains(*name)), "{category}: {theirs:?} {ours:?}");
        assert!(!theirs.is_empty(), "{category}");
    }
}

/// Requests whose keys, or the access to them, depend on options.
const WITH_OPTIONS: &str = "set a v
    set a v nx ex 5
    set a v get
    bitfield a
    bitfield a get u8 0 overflow sat
    bitfield a get u8 0 incrby u8 0 1
    bitfield a nope
    sort a limit 0 1 store b
    sort a store b store c
    sort a store b by store
    sort a get store store b
    sort a store store
    georadius a 0 0 1 m count 1 store b
    georadius a 0 0 1 m storedist b
    georadiusbymember a store 1 m store b
    xread count 1 streams a b 0 0
    xreadgroup group g c streams a b > >";

#[test]
fn every_key_of_every_command_has_the_flags_that_redis_gives_it() {
    let Some(mut pair) = Pair::start() else { return };
    let mut not_compared = Vec::new();
    let specs = table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    // The tests in the module `newer` compare the commands of Redis 8 and Valkey.
    for spec in specs.filter(|spec| !spec.keys.are_none() && spec.since < "8") {
        let name = spec.name.replace('|', " ");
        let requests = WITH_OPTIONS.lines().map(str::trim);
        let mut requests: Vec<String> =
            requests.filter(|line| line.starts_with(&format!("{name} "))).map(Into::into).collect();
        if requests.is_empty() {
            // The arguments alternate between 2 and 1. So each can serve as a `numkeys` argument,
            // and a key position that is off by one gives a different key.
            let least = usize::from(spec.arity.unsigned_abs()) - name.split(' ').count();
            let counts =
                [least, least + 2, least + 4].into_iter().take(if spec.arity < 0 { 3 } else { 1 });
            let arguments =
                |count| [" 2", " 1"].into_iter().cycle().take(count).collect::<String>();
            requests.extend(counts.map(|count| format!("{name}{}", arguments(count))));
        }
        let mut is_compared = false;
        for request in requests {
            let [ours, redis] = pair.replies(&words(&format!("command getkeysandflags {request}")));
            if matches!(&redis, Reply::Array(keys) if !keys.is_empty()) {
                assert_eq!(ours, redis, "{request}");
                is_compared = true;
            }
        }
        not_compared.extend((!is_compared).then_some(spec.name));
    }
    // Channels are not keys, and Redis 7.0 has no field expiry.
    let excused = "ssubscribe sunsubscribe spublish hexpire hpexpire hexpireat hpexpireat httl hpttl \
                   hexpiretime hpexpiretime hpersist";
    not_compared.retain(|name| !excused.split(' ').any(|other| other == *name));
    assert_eq!(not_compared, [""; 0]);
}

/// Cluster clients and proxies read the key specifications of `COMMAND INFO`.
#[test]
fn commands_with_a_source_and_a_target_have_two_key_specifications() {
    let Some(mut pair) = Pair::start() else { return };
    for name in ["copy", "rename", "lmove", "sunionstore", "zunionstore", "bitop", "lcs"] {
        let [ours, redis] = pair.replies(&words(&format!("command info {name}"))).map(|reply| {
            let Reply::Array(commands) = reply else { panic!("{reply:?}") };
            let Reply::Array(parts) = &commands[0] else { panic!("{commands:?}") };
            format!("{:?}", parts[8])
        });
        assert_eq!(ours, redis, "{name}");
    }
}
