//! Rights apply when data is delivered, and to the names of keys.

#![expect(clippy::unwrap_used, reason = "a test that cannot set up has failed")]

use crate::support::resp::{Client, Reply, bulk, commands, ok};
use crate::support::{Cluster, wait_for};

/// Sends a pipeline, and returns the last reply.
fn last(client: &mut Client, pipeline: &str) -> Reply {
    client.pipeline(&commands(pipeline)).pop().unwrap()
}

/// Returns the strings of a reply, separated by spaces.
fn words(reply: &Reply) -> String {
    match reply {
        Reply::Array(Some(parts)) => parts.iter().map(words).collect::<Vec<_>>().join(" "),
        other => other.text().unwrap_or_default(),
    }
}

/// Gives `user` all commands and channels and these further rules, and logs it in at node 0.
fn log_in(cluster: &Cluster, user: &str, rules: &str) -> Client {
    let mut client = cluster.client(0);
    let pipeline = format!("ACL|SETUSER|{user}|reset|on|>pw|&*|+@all|{rules};AUTH|{user}|pw");
    assert_eq!(last(&mut client, &pipeline), ok());
    client
}

fn wait_blocked(admin: &mut Client) {
    wait_for("a client waits", || {
        words(&admin.run(&["INFO", "clients"])).contains("blocked_clients:1").then_some(())
    });
}

#[test]
fn a_waiter_that_loses_its_right_gets_nothing_and_the_job_stays() {
    let cluster = Cluster::started(2, &[]);
    let mut admin = cluster.client(0);
    assert_eq!(last(&mut admin, "XGROUP|CREATE|work|g|$|MKSTREAM"), ok());
    for (wait, rules, write, length) in [
        ("BLPOP|jobs|0", "resetkeys", "RPUSH|jobs|pay", "LLEN|jobs"),
        ("BRPOP|a|b|0", "resetkeys|~a", "RPUSH|b|pay", "LLEN|b"),
        ("BLMOVE|from|to|LEFT|LEFT|0", "resetkeys|~from", "RPUSH|from|pay", "LLEN|from"),
        ("BZPOPMIN|due|0", "-@sortedset", "ZADD|due|1|pay", "ZCARD|due"),
        ("XREAD|BLOCK|0|STREAMS|log|$", "db=1", "XADD|log|*|f|pay", "XLEN|log"),
        (
            "XREADGROUP|GROUP|g|c|BLOCK|0|STREAMS|work|>",
            "-xreadgroup",
            "XADD|work|*|f|pay",
            "XLEN|work",
        ),
    ] {
        let mut worker = log_in(&cluster, "worker", "~*");
        worker.send(&commands(wait)[0]).unwrap();
        wait_blocked(&mut admin);
        let revoke = format!("ACL|SETUSER|worker|{rules};{write}");
        assert!(!last(&mut cluster.client(1), &revoke).is_error());
        assert!(words(&worker.receive().unwrap()).starts_with("NOPERM"), "{wait}");
        assert_eq!(last(&mut admin, length), Reply::Int(1), "{wait}");

        // The connection can block again, and a change that leaves it the right does no harm.
        assert_eq!(last(&mut admin, "ACL|SETUSER|worker|allkeys|alldbs|+@all"), ok());
        worker.send(&["BLPOP", "next", "0"]).unwrap();
        wait_blocked(&mut admin);
        last(&mut admin, "ACL|SETUSER|worker|resetkeys|~next;RPUSH|next|job");
        assert_eq!(words(&worker.receive().unwrap()), "next job", "{wait}");
    }
    assert!(words(&last(&mut admin, "XREADGROUP|GROUP|g|d|STREAMS|work|>")).contains("pay"));
}

#[test]
fn a_paused_command_has_the_rights_of_the_end_of_the_pause() {
    let cluster = Cluster::started(1, &[]);
    let mut admin = cluster.client(0);
    let mut app = log_in(&cluster, "app", "~*");
    assert_eq!(last(&mut admin, "SET|key|private;CLIENT|PAUSE|60000|WRITE"), ok());
    app.send(&["GETDEL", "key"]).unwrap();
    wait_blocked(&mut admin);
    assert_eq!(last(&mut admin, "ACL|SETUSER|app|resetkeys;CLIENT|UNPAUSE"), ok());
    assert!(words(&app.receive().unwrap()).starts_with("NOPERM"));
    assert_eq!(admin.run(&["GET", "key"]), bulk("private"));
}

#[test]
fn a_listener_that_loses_its_right_is_closed_without_another_message() {
    let cluster = Cluster::started(1, &[]);
    let mut admin = cluster.client(0);
    for (listen, rules) in [
        ("MONITOR", "-monitor"),
        ("SUBSCRIBE|news", "-subscribe"),
        ("PSUBSCRIBE|n*", "-@pubsub"),
        ("SSUBSCRIBE|news", "resetchannels"),
        ("CLIENT|TRACKING|ON|BCAST", "-client"),
        ("CLIENT|TRACKING|ON;GET|private", "resetkeys|~other"),
    ] {
        let mut listener = log_in(&cluster, "app", "~*");
        assert!(!last(&mut listener, listen).is_error(), "{listen}");
        let messages = "PUBLISH|news|private;SPUBLISH|news|private";
        last(&mut admin, &format!("ACL|SETUSER|app|{rules};{messages}"));
        wait_for(listen, || listener.is_closed().unwrap().then_some(()));
        assert_eq!(listener.rest(), "", "{listen}");
    }
    let mut monitor = log_in(&cluster, "ops", "~*");
    last(&mut admin, "ACL|SETUSER|app|-monitor");
    assert_eq!(last(&mut monitor, "MONITOR;AUTH|app|pw"), ok());
    last(&mut admin, "SET|private|1");
    assert_eq!(monitor.rest(), "");
}

#[test]
fn messages_name_only_the_keys_that_their_recipient_may_read() {
    let cluster = Cluster::started(2, &["client.notify_keyspace_events=KEA"]);
    let mut admin = cluster.client(0);
    let rules = "~{t}app:*|%W~*|db=0";
    let [mut events, mut monitor, mut target, mut tracker] =
        [(); 4].map(|()| log_in(&cluster, "app", rules));
    let id = target.run(&["CLIENT", "ID"]).int().unwrap();
    last(&mut target, "SUBSCRIBE|__redis__:invalidate");
    assert_eq!(last(&mut tracker, &format!("CLIENT|TRACKING|ON|BCAST|REDIRECT|{id}")), ok());
    last(&mut events, "PSUBSCRIBE|__key*");
    assert_eq!(monitor.run(&["MONITOR"]), ok());
    // One hash tag keeps the events in order.
    let mut write_until = |writes: &str, end: &str| {
        last(&mut admin, &format!("{writes};SET|{end}|v"));
        [&mut events, &mut monitor, &mut target].map(|client| {
            let mut heard = String::new();
            while !heard.contains(end) {
                heard += &words(&client.receive().unwrap());
            }
            heard
        })
    };
    let hidden = "SET|{t}hidden|v;SELECT|1;SET|{t}app:hidden|v;SELECT|0";
    for heard in write_until(hidden, "{t}app:end") {
        assert!(!heard.contains("hidden"), "{heard}");
    }
    for heard in write_until("ACL|SETUSER|app|~{t}new;SET|{t}new|v", "{t}app:last") {
        assert!(heard.contains("{t}new"), "{heard}");
    }
    last(&mut admin, "ACL|SETUSER|app|resetkeys|~{t}new;SET|{t}app:hidden|v;SET|{t}new|v");
    assert!(!target.rest().contains("hidden"));
    let heard = (0..2).map(|_| words(&events.receive().unwrap())).collect::<String>();
    assert!(heard.contains("{t}new") && !heard.contains("hidden"), "{heard}");
}

#[test]
fn the_target_of_a_redirect_gets_only_the_names_that_its_own_user_may_read() {
    let cluster = Cluster::started(2, &[]);
    for node in [0, 1] {
        let mut target = log_in(&cluster, "app", "~app:*");
        let id = target.run(&["CLIENT", "ID"]).int().unwrap();
        last(&mut target, "SUBSCRIBE|__redis__:invalidate");
        let mut tracker = cluster.client(node);
        last(&mut tracker, &format!("CLIENT|TRACKING|ON|REDIRECT|{id};MGET|hidden|app:1"));
        let mut invalidation = |key: &str| {
            assert_eq!(cluster.client(0).run(&["SET", key, "v"]), ok());
            words(&target.receive().unwrap())
        };
        let heard = invalidation("hidden");
        assert!(heard.contains("invalidate") && !heard.contains("hidden"), "{heard}");
        assert!(invalidation("app:1").contains("app:1"));
    }
}

#[test]
fn listings_and_logs_name_only_the_keys_that_their_reader_may_read() {
    let cluster = Cluster::started(2, &[]);
    let mut admin = cluster.client(0);
    let writes = "CONFIG|SET|slowlog-log-slower-than|0;MSET|app:1|v|hidden|v|hidden:2|v";
    assert_eq!(last(&mut admin, writes), ok());
    let mut other = log_in(&cluster, "other", "~hidden");
    assert!(other.run(&["GET", "hidden:2"]).is_error());
    last(&mut other, "SUBSCRIBE|__keyspace@0__:hidden");
    let mut app = log_in(&cluster, "app", "~app:*|%W~*");
    for request in [
        "KEYS|*",
        "MULTI;KEYS|*;EXEC",
        "EVAL|return redis.call('keys', '*')|0",
        "EVAL|for i = 1, 3 do redis.call('keys', 'h*') end return redis.call('keys', '*')|0",
    ] {
        assert_eq!(words(&last(&mut app, request)), "app:1", "{request}");
    }
    for scan in
        ["SCAN|CURSOR", "MULTI;SCAN|CURSOR;EXEC", "EVAL|return redis.call('scan', 'CURSOR')|0"]
    {
        let mut cursor = "0".to_owned();
        let mut names = Vec::new();
        loop {
            let page = words(&last(&mut app, &scan.replace("CURSOR", &cursor)));
            let mut page = page.split_whitespace().map(str::to_owned);
            cursor = page.next().unwrap();
            names.extend(page);
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(names, ["app:1"], "{scan}");
    }
    for request in ["RANDOMKEY", "CLUSTER|GETKEYSINSLOT|1|1"] {
        assert!(words(&last(&mut app, request)).starts_with("NOPERM"), "{request}");
    }
    for request in ["SLOWLOG|GET|-1", "ACL|LOG", "PUBSUB|CHANNELS"] {
        let reply = last(&mut app, request);
        assert!(!reply.is_error() && !words(&reply).contains("hidden"), "{reply:?}");
        assert!(words(&last(&mut admin, request)).contains("hidden"), "{request}");
    }
}

#[test]
fn a_monitor_sees_only_its_keys_at_other_nodes_too() {
    let cluster = Cluster::started(2, &[]);
    let mut far = cluster.client(1);
    let mut monitor = log_in(&cluster, "watcher", "~app:*|~old:*");
    assert_eq!(monitor.run(&["MONITOR"]), ok());
    assert_eq!(last(&mut far, "SET|secret|1;SET|old:1|1"), ok());
    assert!(words(&monitor.receive().unwrap()).contains("old:1"));

    assert_eq!(last(&mut far, "ACL|SETUSER|watcher|resetkeys|~app:*;SET|old:2|1"), ok());
    // Commands around the change of the rights may be omitted.
    let line = wait_for("a command is shown", || {
        assert_eq!(last(&mut far, "SET|app:1|1"), ok());
        monitor.send(&["PING"]).unwrap();
        let replies = std::iter::repeat_with(|| words(&monitor.receive().unwrap()));
        replies.take_while(|reply| reply != "PONG").next()
    });
    assert!(line.contains("app:1"), "{line}");
}
