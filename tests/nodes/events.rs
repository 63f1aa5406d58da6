//! Messages pushed to clients: invalidations and key events from any node, and `MOVING` when a node
//! stops.

use std::collections::BTreeSet;

use crate::support::resp::{Client, NIL, Reply, bulk, ok};
use crate::support::{Cluster, pause, wait_for};

const REDIS_PY: &str = "CLIENT SETINFO LIB-NAME redis-py(django-redis_v6)";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns a tracking client and the connection that receives its invalidations. Waits until their
/// node receives the key events of all nodes.
fn tracking_clients(cluster: &Cluster, node: usize, options: &str) -> (Client, Client) {
    let (mut reader, mut listener) = new_tracker(cluster, [node; 2], options);
    let mut unheard: Vec<String> = (0..64).map(|number| format!("first{number}")).collect();
    wait_for("invalidations arrive from all nodes", || {
        for name in &unheard {
            reader.run(&["GET", name]);
            reader.run(&["SET", name, "v"]);
        }
        for message in received_messages(&mut listener) {
            unheard.retain(|name| !invalidates(&message, name));
        }
        unheard.is_empty().then_some(())
    });
    (reader, listener)
}

/// Returns whether a message invalidates the key `name`.
fn invalidates(message: &Reply, name: &str) -> bool {
    let Reply::Array(Some(parts)) = message else { return false };
    matches!(parts.last(), Some(keys @ Reply::Array(Some(names)))
        if names.contains(&bulk(name)) && *message == invalidation(keys.clone()))
}

fn invalidation(what: Reply) -> Reply {
    Reply::Array(Some(vec![bulk("message"), bulk("__redis__:invalidate"), what]))
}

/// Returns the messages that a subscriber has received so far.
fn received_messages(listener: &mut Client) -> Vec<Reply> {
    listener.send(&["PING"]).expect("the node reads");
    let pong = Reply::Array(Some(vec![bulk("pong"), bulk("")]));
    let messages = std::iter::repeat_with(|| listener.receive().expect("it answers"));
    messages.take_while(|message| *message != pong).collect()
}

/// Reads invalidations until one names `name`, or, for `None`, until one covers all keys.
fn expect_invalidation(listener: &mut Client, name: Option<&str>) {
    let is_wanted = |message: &Reply| match name {
        Some(name) => invalidates(message, name),
        None => *message == invalidation(NIL),
    };
    while !is_wanted(&listener.receive().expect("an invalidation arrives")) {}
}

/// Writes a key with `SET name rest` and makes the reader track it. An invalidation ends the
/// tracking of its key, so the reader's final `GET` waits until the invalidation for that write has
/// arrived.
fn track_key(
    writer: &mut Client,
    reader: &mut Client,
    listener: &mut Client,
    name: &str,
    rest: &str,
) {
    reader.run(&["GET", name]);
    assert_eq!(writer.run(&words(&format!("SET {name} {rest}"))), ok());
    expect_invalidation(listener, Some(name));
    assert_eq!(reader.run(&["GET", name]), bulk(words(rest)[0]));
}

/// Returns a reader at `node` that has read a key which expires soon, and its connection for
/// invalidations. If the key expires before it is read, the next attempt doubles the TTL.
fn track_expiring_key(
    cluster: &Cluster,
    node: usize,
    writer: &mut Client,
    name: &str,
) -> (Client, Client) {
    let mut ttl_millis = 300;
    wait_for("the key is read before it expires", || {
        ttl_millis *= 2;
        let (mut reader, mut listener) = tracking_clients(cluster, node, "");
        reader.run(&["GET", name]);
        assert_eq!(writer.run(&["SET", name, "v", "PX", &ttl_millis.to_string()]), ok());
        expect_invalidation(&mut listener, Some(name));
        (reader.run(&["GET", name]) == bulk("v")).then_some((reader, listener))
    })
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_tracked_key_is_invalidated_by_a_change_at_any_node() {
    let cluster = Cluster::started(3, &[]);
    let mut writer = cluster.client(1);
    for node in 0..3 {
        let (mut reader, mut listener) = tracking_clients(&cluster, node, "");
        for number in 0..30 {
            let name = format!("of{node}:{number}");
            track_key(&mut writer, &mut reader, &mut listener, &name, "old");
            match number % 4 {
                0 => writer.run(&["SET", &name, "new"]),
                1 => writer.run(&["DEL", &name]),
                2 => writer.run(&["APPEND", &name, "er"]),
                // Only this change gives the key an expiry. The keys of the other cases have none.
                _ => writer.run(&["PEXPIRE", &name, "100"]),
            };
            expect_invalidation(&mut listener, Some(&name));
        }
        let name = format!("of{node}:short");
        let (mut reader, mut listener) = track_expiring_key(&cluster, node, &mut writer, &name);
        expect_invalidation(&mut listener, Some(&name));
        assert_eq!(reader.run(&["GET", &name]), NIL, "it has expired");
        track_key(&mut writer, &mut reader, &mut listener, &name, "v");
        assert_eq!(writer.run(&["FLUSHALL"]), ok());
        expect_invalidation(&mut listener, None);
    }
    let (mut reader, mut listener) =
        tracking_clients(&cluster, 0, " BCAST PREFIX user: PREFIX first");
    writer.run(&["SET", "users", "none"]);
    writer.run(&["SET", "user:7", "Ada"]);
    expect_invalidation(&mut listener, Some("user:7"));
    assert!(reader.run(&words("CLIENT TRACKING ON")).is_error());
    assert_eq!(reader.run(&words("CLIENT TRACKING OFF")), ok());
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_death_of_a_node_names_the_tracked_keys_and_closes_subscribers() {
    let mut cluster = Cluster::started(3, &[]);
    let (mut reader, mut listener) = tracking_clients(&cluster, 0, "");
    let mut writer = cluster.client(1);
    for number in 0..50 {
        let name = number.to_string();
        writer.run(&["SET", &name, "v"]);
        reader.run(&["GET", &name]);
    }
    writer.run(&["SET", "0", "new"]);
    expect_invalidation(&mut listener, Some("0"));
    reader.run(&["GET", "unchanged"]);
    let (mut broadcast, _) = tracking_clients(&cluster, 0, " BCAST");
    let subscribers = ["SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a"].map(|line| {
        let mut subscriber = cluster.client(0);
        subscriber.run(&words(line));
        subscriber
    });
    let (_far_reader, redirect_target) = new_tracker(&cluster, [2, 1], "");
    cluster.nodes[2].kill();
    expect_invalidation(&mut listener, Some("unchanged"));
    assert_eq!(broadcast.rest(), "");
    for client in subscribers.iter().chain([&redirect_target]) {
        wait_closed(client);
    }
}

fn wait_closed(client: &Client) {
    wait_for("the node closes the connection", || {
        client.is_closed().expect("the socket works").then_some(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_node_without_its_majority_also_closes_later_subscribers() {
    let cluster = Cluster::started(3, &[]);
    cluster.nodes[1..].iter().for_each(|node| node.signal("STOP"));
    let subscriber = wait_for("the node serves alone", || {
        let is_alone = cluster.nodes[0].status()?["members"]["dead"] == 2;
        let mut subscriber = cluster.client(0);
        (is_alone && !subscriber.try_run(&["SUBSCRIBE", "news"]).ok()?.is_error())
            .then_some(subscriber)
    });
    wait_closed(&subscriber);
}

#[test]
fn the_first_event_after_config_set_reaches_an_earlier_subscriber() {
    let cluster = Cluster::started(2, &[]);
    let (mut writer, mut listener) = (cluster.client(0), cluster.client(1));
    listener.run(&words("SUBSCRIBE __keyevent@0__:set"));
    assert_eq!(writer.run(&words("CONFIG SET notify-keyspace-events EA")), ok());
    writer.run(&words("MSET a 1 b 1 c 1 d 1"));
    for _ in 0..4 {
        listener.receive().expect("each key has its event");
    }
}

/// Returns a tracking client and the recipient of its invalidations, at these two nodes.
fn new_tracker(cluster: &Cluster, nodes: [usize; 2], options: &str) -> (Client, Client) {
    let [mut reader, mut listener] = nodes.map(|node| cluster.client(node));
    let id = listener.run(&words("CLIENT ID")).int().expect("`CLIENT ID` returns an integer");
    listener.run(&words("SUBSCRIBE __redis__:invalidate"));
    assert_eq!(reader.run(&words(&format!("CLIENT TRACKING ON REDIRECT {id}{options}"))), ok());
    (reader, listener)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn planned_changes_invalidate_nothing_and_lose_no_expiry() {
    let mut cluster = Cluster::started(3, &["client.notify_keyspace_events=Ex"]);
    let (mut reader, mut invalidations) = new_tracker(&cluster, [0, 0], "");
    reader.run(&["GET", "unchanged"]);
    let (mut writer, mut listener) = (cluster.client(0), cluster.client(0));
    listener.run(&words("SUBSCRIBE __keyevent@0__:expired"));
    let mut subscriber = cluster.client(1);
    subscriber.run(&words("SUBSCRIBE news"));
    let mut unheard = BTreeSet::new();
    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            cluster.add(&[]);
            cluster.wait_settled(4);
            assert_eq!(cluster.nodes[2].terminate(), Some(0));
            cluster.nodes[2].start();
            cluster.wait_settled(4);
            assert!(cluster.nodes[3].cli(&["leave"]).status.success());
            cluster.wait_agreed(&[0, 1, 2], 3);
        });
        while !changes.is_finished() {
            for _ in 0..10 {
                let name = unheard.len().to_string();
                assert_eq!(writer.run(&["SET", &name, "v", "PX", "200"]), ok());
                unheard.insert(name);
            }
            pause();
        }
    });
    assert_eq!(received_messages(&mut invalidations), []);
    assert_eq!(received_messages(&mut subscriber), []);
    while !unheard.is_empty() {
        let Ok(Reply::Array(Some(parts))) = listener.receive() else { panic!("lost {unheard:?}") };
        unheard.remove(&parts[2].text().unwrap());
    }
}

#[test]
fn a_flush_tells_a_client_that_has_read_nothing() {
    let cluster = Cluster::started(2, &[]);
    let (_reader, mut listener) = new_tracker(&cluster, [0, 0], "");
    for _ in 0..2 {
        assert_eq!(cluster.client(1).run(&["FLUSHALL"]), ok());
        assert_eq!(listener.receive().unwrap(), invalidation(NIL));
    }
}

#[test]
fn noloop_covers_scripts_and_writes_to_several_slots() {
    let cluster = Cluster::started(1, &[]);
    let (mut reader, mut listener) = new_tracker(&cluster, [0, 0], " BCAST NOLOOP");
    let script = "for _, key in ipairs(KEYS) do redis.call('incr', key) end return 1";
    assert_eq!(reader.run(&["EVAL", script, "1", "a"]), Reply::Int(1));
    assert_eq!(reader.run(&["EVAL", script, "2", "a", "b"]), Reply::Int(1));
    assert_eq!(reader.run(&words("RENAME a b")), ok());
    cluster.client(0).run(&["EVAL", script, "1", "other"]);
    let only_other = invalidation(Reply::Array(Some(vec![bulk("other")])));
    assert_eq!(listener.receive().unwrap(), only_other);
}

#[test]
fn invalidations_reach_a_client_of_another_node() {
    let cluster = Cluster::started(2, &[]);
    let (mut reader, mut listener) = new_tracker(&cluster, [0, 1], "");
    track_key(&mut cluster.client(1), &mut reader, &mut listener, "key", "v");
    reader.run(&["FLUSHALL"]);
    expect_invalidation(&mut listener, None);
    assert!(reader.run(&words("CLIENT TRACKING ON REDIRECT 1")).is_error());
}

#[test]
fn an_expired_field_is_reported_whatever_removes_it() {
    let cluster = Cluster::started(1, &["client.notify_keyspace_events=Kgh"]);
    let (mut writer, _reads_the_log) = new_tracker(&cluster, [0, 0], "");
    let mut listener = cluster.client(0);
    listener.run(&words("SUBSCRIBE __keyspace@0__:h"));
    writer.run(&words("HSET h a 1 b 1 c 1 d 1"));
    listener.receive().unwrap();
    for (field, command, events) in [
        ("a", "PING", "hexpire hexpired"),
        ("b", "HSET h d 2", "hexpire hexpired hset"),
        ("c", "EVAL redis.call('hset','h','d',3) 1 h", "hexpire hexpired hset"),
        ("d", "PING", "hexpire hexpired del"),
    ] {
        writer.run(&["HPEXPIRE", "h", "1", "FIELDS", "1", field]);
        wait_for("it expires", || (writer.run(&["HGET", "h", field]) == NIL).then_some(()));
        writer.run(&words(command));
        for event in words(events) {
            let Ok(Reply::Array(Some(parts))) = listener.receive() else { panic!("no {event}") };
            assert_eq!(parts[2], bulk(event), "{field}");
        }
    }
}

#[test]
fn events_of_keys_are_published_at_the_nodes_that_ask_for_them() {
    let cluster = Cluster::started(3, &["client.notify_keyspace_events=KEx"]);
    let mut listener = cluster.client(0);
    let asked = listener.run(&words("CONFIG GET notify-keyspace-events"));
    assert_eq!(asked, Reply::Array(Some(vec![bulk("notify-keyspace-events"), bulk("xKE")])));
    assert_eq!(listener.run(&words("CONFIG SET notify-keyspace-events EA")), ok());
    listener.run(&words("PSUBSCRIBE __keyevent@0__:*"));
    let mut writer = cluster.client(1);
    let mut first = (0..64).map(|n| format!("first{n}")).collect::<Vec<_>>();
    let mut known = 0;
    wait_for("events arrive from all nodes", || {
        for name in &first {
            writer.run(&["SET", name, "v"]);
        }
        for message in received_messages(&mut listener) {
            let Reply::Array(Some(parts)) = message else { panic!("{message:?}") };
            first.retain(|name| parts[3] != bulk(name));
            known += 1;
        }
        (known > 0 && first.is_empty()).then_some(())
    });
    let mut hear = |name: &str| {
        let mut heard = Vec::new();
        while heard.last().is_none_or(|last| last != "del" && last != "expired") {
            let Reply::Array(Some(parts)) = listener.receive().unwrap() else {
                panic!("no message")
            };
            let text: Vec<String> = parts.iter().filter_map(Reply::text).collect();
            if text[3] == name {
                heard.push(text[2].rsplit(':').next().unwrap().to_owned());
            }
        }
        heard.join(" ")
    };
    for node in 0..3 {
        let name = format!("counter{node}");
        let mut writer = cluster.client(node);
        for command in
            ["SET _ 1 EX 100", "INCR _", "PERSIST _", "INCRBYFLOAT _ 1.5", "APPEND _ 0", "DEL _"]
        {
            writer.run(&words(&command.replace('_', &name)));
        }
        assert_eq!(hear(&name), "set expire incrby persist incrbyfloat append del");
        writer.run(&["SET", &name, "v", "PX", "100"]);
        assert_eq!(hear(&name), "set expire expired");
        // The command usually runs before the background sweep has removed the expired key, so the
        // sweep finds nothing. The event `expired` must still be published.
        for command in ["DEL _", "SET _ w"] {
            writer.run(&["SET", &name, "v", "PX", "1"]);
            wait_for("it has expired", || (writer.run(&["GET", &name]) == NIL).then_some(()));
            writer.run(&words(&command.replace('_', &name)));
            assert_eq!(hear(&name), "set expire expired", "{command}");
        }
        writer.run(&["DEL", &name]);
        assert_eq!(hear(&name), "set del");
    }
}

/// The events total several times the capacity of the log in which a primary buffers key events.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn every_key_of_a_mass_expiry_is_reported_once() {
    const KEYS: usize = 12_000;
    let cluster = Cluster::started(2, &["client.notify_keyspace_events=Ex"]);
    let mut listener = cluster.client(0);
    let mut writer = cluster.client(0);
    // Once this returns, the node reads the event logs of both nodes.
    let _tracking = tracking_clients(&cluster, 0, "");
    listener.run(&words("SUBSCRIBE __keyevent@0__:expired"));
    let names: Vec<String> = (0..KEYS).map(|number| format!("{number:02000}")).collect();
    let markers: Vec<String> = (0..16).map(|number| format!("marker:{number}")).collect();
    let mut unheard: BTreeSet<String> = names.iter().cloned().collect();
    let mut listen = |unheard: &mut BTreeSet<String>| {
        for message in received_messages(&mut listener) {
            let Reply::Array(Some(parts)) = message else { panic!("{message:?}") };
            assert!(unheard.remove(&parts[2].text().unwrap()), "a key was reported twice");
        }
    };
    // All keys get the same expiry time. On a slow machine they get several different times, which
    // is harmless.
    for names in names.chunks(500) {
        let Reply::Array(Some(time)) = writer.run(&["TIME"]) else { panic!("TIME has two parts") };
        let seconds: u64 = time[0].text().unwrap().parse().unwrap();
        let end = (seconds + 3).next_multiple_of(5).to_string();
        for name in names {
            writer.send(&["SET", name, "v", "EXAT", &end]).unwrap();
        }
        for _ in names {
            assert_eq!(writer.receive().unwrap(), ok());
        }
        // Writes wait for no reader, so their events could overflow a log, which is a gap.
        for marker in &markers {
            unheard.insert(marker.clone());
            assert_eq!(writer.run(&["SET", marker, "v", "PX", "1"]), ok());
        }
        wait_for("the events of the writes are read", || {
            listen(&mut unheard);
            markers.iter().all(|marker| !unheard.contains(marker)).then_some(())
        });
    }
    wait_for("every expiry is reported", || {
        listen(&mut unheard);
        unheard.is_empty().then_some(())
    });
}

/// A client behind a load balancer or NAT cannot reach the address of another node.
#[test]
fn by_default_a_node_that_stops_names_no_address() {
    let mut cluster = Cluster::started(2, &[]);
    let [mut without, mut with] = ["none", "internal-ip"].map(|kind| {
        let mut client = cluster.client(0);
        let ask = format!("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type {kind}");
        for line in ["HELLO 3", REDIS_PY, &ask, &format!("CLIENT SETNAME {kind}")] {
            client.send(&words(line)).unwrap();
        }
        wait_for("the node has read the request", || {
            let clients = cluster.client(0).run(&words("CLIENT LIST")).text()?;
            clients.contains(&format!("name={kind}")).then_some(())
        });
        client
    });
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    let heard = without.rest();
    assert!(heard.ends_with(">4\r\n$6\r\nMOVING\r\n:1\r\n:5\r\n_\r\n"), "{heard}");
    assert!(!with.rest().contains("MOVING"), "a client that requires an address gets no `MOVING`");
}

#[test]
fn only_libraries_that_survive_it_get_a_new_address_before_their_node_stops() {
    let mut cluster = Cluster::started(2, &["client.moving_address=true"]);
    let mut client = cluster.client(0);
    let mut other = cluster.client(0);
    let ask = "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type external-ip";
    for line in ["HELLO 3", REDIS_PY, ask] {
        client.send(&words(line)).unwrap();
    }
    let unfit = ["node-redis", "ioredis", ""].map(|library| {
        let mut client = cluster.client(0);
        for line in ["HELLO 3", &format!("CLIENT SETINFO LIB-NAME {library}"), ask] {
            client.send(&words(line)).unwrap();
        }
        client
    });
    other.send(&words("HELLO 3")).unwrap();
    assert!(cluster.client(0).run(&words("CLIENT MAINT_NOTIFICATIONS ON here please")).is_error());
    let next = cluster.nodes[1].address("client").to_string();
    assert_eq!(cluster.nodes[0].terminate(), Some(0));
    let expected =
        format!("+OK\r\n>4\r\n$6\r\nMOVING\r\n:1\r\n:5\r\n${}\r\n{next}\r\n", next.len());
    let heard = client.rest();
    assert!(heard.ends_with(&expected), "{heard}");
    assert!(!other.rest().contains("MOVING"), "it did not ask");
    for mut client in unfit {
        let heard = client.rest();
        assert!(heard.ends_with("+OK\r\n+OK\r\n"), "{heard}");
    }
}
