//! Pub/sub in clusters of real processes: from any node to any node.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::messages::Burst;
use crate::support::resp::{Client, Reply, bulk, ok};
use crate::support::{Cluster, wait_for};

fn array(parts: &[&str]) -> Reply {
    Reply::Array(Some(parts.iter().map(|part| bulk(part)).collect()))
}

/// Returns the reply of `SUBSCRIBE` and related commands for one name.
fn confirmation(word: &str, name: &str, count: i64) -> Reply {
    Reply::Array(Some(vec![bulk(word), bulk(name), Reply::Int(count)]))
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn messages_reach_every_node_in_their_order() {
    let cluster = Cluster::started(3, &[]);
    let mut listeners: Vec<Client> = (0..3).map(|number| cluster.client(number)).collect();
    for listener in &mut listeners {
        assert_eq!(listener.run(&["SUBSCRIBE", "news"]), confirmation("subscribe", "news", 1));
    }
    let long = "x".repeat(100_000);
    for number in 0..3 {
        let mut publisher = cluster.client(number);
        // A long message travels between nodes on a stream of its own. Pipeline the messages, to
        // check that the short ones after it do not overtake it.
        let texts: Vec<String> =
            (0..50).map(|n| if n == 20 { format!("{n}{long}") } else { n.to_string() }).collect();
        for text in &texts {
            publisher.send(&["PUBLISH", "news", text]).unwrap();
        }
        for _ in &texts {
            assert_eq!(publisher.receive().unwrap(), Reply::Int(3));
        }
        for listener in &mut listeners {
            for text in &texts {
                assert_eq!(listener.receive().unwrap(), array(&["message", "news", text]));
            }
        }
    }
    // A message larger than one socket write does not block the ones after it.
    let larger = "y".repeat(1_000_000);
    let mut publisher = cluster.client(2);
    for text in [&larger, "behind"] {
        assert_eq!(publisher.run(&["PUBLISH", "news", text]), Reply::Int(3));
        for listener in &mut listeners {
            assert_eq!(listener.receive().unwrap(), array(&["message", "news", text]));
        }
    }
    // A subscriber that receives a message sees the writes that preceded it.
    let mut publisher = cluster.client(1);
    for number in 0..50 {
        let value = number.to_string();
        publisher.send(&["SET", &format!("k{number}"), &value]).unwrap();
        publisher.send(&["PUBLISH", "news", &value]).unwrap();
        assert_eq!(listeners[0].receive().unwrap(), array(&["message", "news", &value]));
        assert_eq!(cluster.client(2).run(&["GET", &format!("k{number}")]), bulk(&value));
    }
}

#[test]
fn a_publisher_that_skips_a_node_reaches_its_new_subscribers() {
    let cluster = Cluster::started(2, &[]);
    let mut publisher = cluster.client(0);
    let skipped = || cluster.nodes[0].metric("chickadee_messages_skipped_total", "");
    let mut listener = cluster.client(1);
    for (subscribe, name, publish, channel) in [
        ("SUBSCRIBE", "plain", "PUBLISH", "plain"),
        ("PSUBSCRIBE", "user:*", "PUBLISH", "user:7"),
        ("SSUBSCRIBE", "shard", "SPUBLISH", "shard"),
    ] {
        let before = skipped();
        wait_for("the publisher skips the other node", || {
            for _ in 0..10 {
                assert_eq!(publisher.run(&[publish, channel, "unheard"]), Reply::Int(0));
            }
            (skipped() > before).then_some(())
        });
        listener.run(&[subscribe, name]);
        assert_eq!(publisher.run(&[publish, channel, "heard"]), Reply::Int(1), "{subscribe}");
        listener.receive().unwrap();
    }
    let mut queuing = cluster.client(1);
    queuing.run(&["MULTI"]);
    queuing.run(&words("SUBSCRIBE queued"));
    queuing.run(&["EXEC"]);
    assert_eq!(publisher.run(&words("PUBLISH queued heard")), Reply::Int(1));
    // A node announces only a limited number of new channels to publishers by their exact names,
    // and further ones by prefix. Subscribe to enough channels to exceed that number.
    for number in 0..200 {
        let channel = format!("reply:{number}");
        assert_eq!(listener.run(&["SUBSCRIBE", &channel]), confirmation("subscribe", &channel, 3));
        assert_eq!(publisher.run(&["PUBLISH", &channel, "done"]), Reply::Int(1));
        assert_eq!(listener.receive().unwrap(), array(&["message", &channel, "done"]));
        listener.run(&["UNSUBSCRIBE", &channel]);
    }
}

#[test]
fn a_burst_of_large_messages_arrives_completely() {
    let cluster = Cluster::started(2, &[]);
    let mut listener = cluster.client(1);
    listener.run(&["SUBSCRIBE", "news"]);
    let text = "x".repeat(40_000);
    let publish = ["PUBLISH", "news", &text];
    let script = ["EVAL", "redis.call('PUBLISH', 'news', ARGV[1])", "0", &text];
    let forms: [&[&[&str]]; 3] = [&[&publish], &[&["MULTI"], &publish, &["EXEC"]], &[&script]];
    let mut publishers: Vec<Client> = (0..100).map(|_| cluster.client(0)).collect();
    for commands in forms {
        for command in commands {
            for publisher in &mut publishers {
                publisher.send(command).unwrap();
            }
            for publisher in &mut publishers {
                assert!(!publisher.receive().unwrap().is_error());
            }
        }
        for _ in &publishers {
            assert_eq!(listener.receive().unwrap(), array(&["message", "news", &text]));
        }
    }
}

#[test]
fn many_publishers_keep_their_order_among_writers() {
    let cluster = Cluster::started(2, &["node.threads=2"]);
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.address("client")).collect();
    for burst in [Burst { bytes: 10, each: 50 }, Burst { bytes: 40_000, each: 3 }] {
        assert_eq!(burst.run(&nodes), [burst.total(); 2]);
    }
}

#[test]
fn messages_for_a_dead_node_are_counted() {
    let mut cluster = Cluster::started(2, &[]);
    let mut publisher = cluster.client(0);
    cluster.nodes[1].kill();
    assert_eq!(publisher.run(&words("PUBLISH news text")), Reply::Int(0));
    let node = &cluster.nodes[0];
    wait_for("the message is reported", || {
        let is_counted = node.metric("chickadee_messages_unanswered_total", "") > 0.0;
        (is_counted && node.log().contains("pub/sub messages dropped")).then_some(())
    });
}

#[test]
fn redissons_probe_for_shard_channels_is_refused() {
    let cluster = Cluster::started(1, &[]);
    let mut client = Client::connect(cluster.nodes[0].address("cluster"));
    assert!(client.run(&words("PUBSUB SHARDNUMSUB 0")).is_error());
    for query in ["PUBSUB SHARDNUMSUB 1", "PUBSUB SHARDNUMSUB 0 0", "PUBSUB NUMSUB 0"] {
        assert!(!client.run(&words(query)).is_error(), "{query}");
    }
}

#[test]
fn one_client_subscribes_to_twenty_thousand_patterns() {
    let cluster = Cluster::started(2, &[]);
    let mut listener = cluster.client(0);
    let pattern = |number: usize| format!("socket.io#/tenant-{number:032x}#*");
    let mut command = vec!["PSUBSCRIBE".to_owned()];
    command.extend((0..20_000).map(pattern));
    listener.send(&command).unwrap();
    for (count, name) in (1..).zip(&command[1..]) {
        assert_eq!(listener.receive().unwrap(), confirmation("psubscribe", name, count));
    }
    let mut publisher = cluster.client(1);
    for name in command[1..].iter().step_by(199) {
        let channel = name.replace('*', "lobby#");
        assert_eq!(publisher.run(&["PUBLISH", &channel, "hi"]), Reply::Int(1));
        assert_eq!(listener.receive().unwrap(), array(&["pmessage", name, &channel, "hi"]));
    }
    command.truncate(1);
    command.extend((0..20).map(|number| format!("*{number:01000}")));
    assert!(listener.run(&command).is_error(), "costly patterns have a lower limit");
}

#[test]
fn subscriptions_are_visible_at_every_node() {
    let cluster = Cluster::started(2, &[]);
    let mut one = cluster.client(0);
    let mut other = cluster.client(1);
    let mut asked = cluster.client(1);
    one.send(&words("SUBSCRIBE a b")).unwrap();
    assert_eq!(one.receive().unwrap(), confirmation("subscribe", "a", 1));
    assert_eq!(one.receive().unwrap(), confirmation("subscribe", "b", 2));
    assert_eq!(one.run(&words("PSUBSCRIBE a*")), confirmation("psubscribe", "a*", 3));
    assert_eq!(other.run(&words("SUBSCRIBE a")), confirmation("subscribe", "a", 1));
    assert_eq!(other.run(&words("PSUBSCRIBE a*")), confirmation("psubscribe", "a*", 2));
    assert_eq!(other.run(&words("SSUBSCRIBE a")), confirmation("ssubscribe", "a", 1));
    assert_eq!(asked.run(&words("PUBSUB CHANNELS")), array(&["a", "b"]));
    assert_eq!(asked.run(&words("PUBSUB CHANNELS b*")), array(&["b"]));
    let counts = Reply::Array(Some(vec![bulk("a"), Reply::Int(2), bulk("c"), Reply::Int(0)]));
    assert_eq!(asked.run(&words("PUBSUB NUMSUB a c")), counts);
    assert_eq!(asked.run(&words("PUBSUB NUMPAT")), Reply::Int(1));
    assert_eq!(asked.run(&words("PUBSUB SHARDCHANNELS")), array(&["a"]));
    assert_eq!(asked.run(&words("PUBLISH a 1")), Reply::Int(4));
    assert_eq!(asked.run(&words("SPUBLISH a 2")), Reply::Int(1));
    assert_eq!(one.receive().unwrap(), array(&["message", "a", "1"]));
    assert_eq!(one.receive().unwrap(), array(&["pmessage", "a*", "a", "1"]));
    for expected in
        [&["message", "a", "1"][..], &["pmessage", "a*", "a", "1"], &["smessage", "a", "2"]]
    {
        assert_eq!(other.receive().unwrap(), array(expected));
    }
    // A transaction's message is delivered after its earlier writes are applied.
    asked.run(&["MULTI"]);
    asked.run(&words("SET k v"));
    asked.run(&words("PUBLISH b done"));
    assert_eq!(asked.run(&["EXEC"]), Reply::Array(Some(vec![ok(), Reply::Int(1)])));
    assert_eq!(one.receive().unwrap(), array(&["message", "b", "done"]));
    // Closed connections lose their subscriptions.
    drop((one, other));
    wait_for("nobody listens", || {
        (asked.run(&words("PUBLISH a 3")) == Reply::Int(0)).then_some(())
    });
    assert_eq!(asked.run(&words("PUBSUB NUMPAT")), Reply::Int(0));
}

#[test]
fn no_message_follows_the_unsubscribe_reply() {
    let cluster = Cluster::started(1, &[]);
    let mut listener = cluster.client(0);
    let mut publisher = cluster.client(0);
    let is_over = AtomicBool::new(false);
    let heard = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                publisher.run(&["PUBLISH", "news", "x"]);
            }
        });
        let mut heard = 0;
        for _ in 0..500 {
            assert_eq!(listener.run(&["SUBSCRIBE", "news"]), confirmation("subscribe", "news", 1));
            listener.send(&["UNSUBSCRIBE", "news"]).unwrap();
            while listener.receive().unwrap() != confirmation("unsubscribe", "news", 0) {
                heard += 1;
            }
            assert_eq!(listener.run(&["PING"]), Reply::Simple("PONG".into()));
        }
        is_over.store(true, Ordering::Relaxed);
        heard
    });
    assert!(heard > 0, "no message arrived during any subscription, so the test proves nothing");
}

#[test]
fn messages_follow_the_protocol_that_a_transaction_chose() {
    let cluster = Cluster::started(1, &[]);
    let mut listener = cluster.client(0);
    let mut other = cluster.client(0);
    listener.send_raw(b"HELLO 3\r\nSUBSCRIBE news\r\nMULTI\r\nHELLO 2\r\nEXEC\r\n").unwrap();
    wait_for("it speaks RESP2 again", || {
        let clients = other.run(&["CLIENT", "LIST", "TYPE", "pubsub"]).text()?;
        clients.contains("resp=2").then_some(())
    });
    assert_eq!(other.run(&["PUBLISH", "news", "x"]), Reply::Int(1));
    listener.send(&["QUIT"]).unwrap();
    let said = listener.rest();
    assert!(said.contains("*3\r\n$7\r\nmessage"), "{said}");
}

#[test]
fn a_slow_subscriber_is_closed_and_others_miss_nothing() {
    let cluster =
        Cluster::started(2, &["client.max_value_size=1MiB", "client.output_buffer_limit=1MiB"]);
    let mut slow = cluster.client(0);
    let mut quick = cluster.client(0);
    for client in [&mut slow, &mut quick] {
        client.run(&["SUBSCRIBE", "news"]);
    }
    let mut publisher = cluster.client(1);
    let text = "x".repeat(50_000);
    // The socket buffers of both sides absorb a few megabytes.
    let both = (0..4000).take_while(|_| {
        let heard = publisher.run(&["PUBLISH", "news", &text]);
        assert_eq!(quick.receive().unwrap(), array(&["message", "news", &text]));
        heard == Reply::Int(2)
    });
    let both = both.count();
    assert!((20..4000).contains(&both), "{both} messages went to both");
    let node = &cluster.nodes[0];
    node.wait_logged("does not read the messages");
    assert!(slow.rest().ends_with('x') || slow.is_closed().unwrap());
}

#[test]
fn users_are_limited_to_their_channels() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    let write = |channels: &str| {
        let app = format!("user app on >a ~* +@all resetchannels {channels}");
        fs::write(&file, format!("user default on nopass ~* &* +@all\n{app}\n")).unwrap();
    };
    write("&app:* &all");
    let cluster = Cluster::started(1, &[&format!("client.acl_file={}", file.display())]);
    let log_in = || {
        let mut client = cluster.client(0);
        assert_eq!(client.run(&["AUTH", "app", "a"]), ok());
        client
    };
    let mut app = log_in();
    let mut other = log_in();
    let denied = |reply: Reply| {
        let text = reply.text().unwrap();
        assert!(text.starts_with("NOPERM") && text.contains("channels"), "{text}");
    };
    denied(app.run(&["SUBSCRIBE", "app:1", "secret"]));
    denied(app.run(&["PUBLISH", "secret", "x"]));
    denied(app.run(&["PSUBSCRIBE", "app:1*"]));
    assert_eq!(app.run(&["PSUBSCRIBE", "app:*"]), confirmation("psubscribe", "app:*", 1));
    assert_eq!(other.run(&["SUBSCRIBE", "all"]), confirmation("subscribe", "all", 1));
    // A client is disconnected if it loses the permission for one of its subscriptions.
    write("&all");
    assert_eq!(cluster.client(0).run(&["ACL", "LOAD"]), ok());
    wait_for("it is closed", || app.is_closed().unwrap().then_some(()));
    assert_eq!(cluster.client(0).run(&["PUBLISH", "all", "x"]), Reply::Int(1));
    assert_eq!(other.receive().unwrap(), array(&["message", "all", "x"]));
}
