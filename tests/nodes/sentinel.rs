//! The node as a Redis Sentinel, and as a standalone Redis for clients that detect a cluster.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;

use rustls::version::TLS13;
use socket2::{Domain, Socket, Type};

use crate::support::resp::{Client, Reply, ok};
use crate::support::{Cluster, Node, WAIT_TIMEOUT, free_port, program, wait_for};
use crate::tls::{Authority, TlsClient};

const OWN_PORT: &str = "sentinel.listen=127.0.0.1:0";

/// Returns the strings and numbers of a reply, separated by spaces.
fn words(reply: &Reply) -> String {
    match reply {
        Reply::Array(Some(items)) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Reply::Int(number) => number.to_string(),
        other => other.text().unwrap_or_else(|| "nil".to_owned()),
    }
}

fn ask(client: &mut Client, line: &str) -> String {
    words(&client.run(&line.split(' ').collect::<Vec<_>>()))
}

/// Formats an address as Sentinel does.
fn host_and_port(address: SocketAddr) -> String {
    format!("{} {}", address.ip(), address.port())
}

/// Returns the values that follow `field` in a list of words.
fn values_of<'a>(field: &str, mut words: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    std::iter::from_fn(|| words.find(|word| *word == field).and_then(|_| words.next()))
        .map(str::to_owned)
        .collect()
}

/// Returns the port of the listener named `which` at each node except `own`.
fn other_ports(cluster: &Cluster, own: usize, which: &str) -> BTreeSet<String> {
    let others = cluster.nodes.iter().enumerate().filter(|(number, _)| *number != own);
    others.map(|(_, node)| node.address(which).port().to_string()).collect()
}

/// Returns the master that a node names to the client at `127.0.2.host`.
#[expect(clippy::unwrap_used, reason = "a test that cannot connect has failed")]
fn master_for(host: u8, sentinel: SocketAddr) -> u16 {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 2, host], 0)).into()).unwrap();
    socket.connect(&sentinel.into()).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    socket.send(b"SENTINEL get-master-addr-by-name chickadee\r\n").unwrap();
    BufReader::new(socket).lines().nth(4).unwrap().unwrap().parse().unwrap()
}

/// Returns the ports of the masters of 40 clients, and checks that all of `nodes` name the same.
fn agreed_masters(cluster: &Cluster, nodes: &[usize]) -> Vec<u16> {
    let sentinels = nodes.iter().map(|node| cluster.nodes[*node].address("client"));
    let mut answers: Vec<Vec<u16>> =
        sentinels.map(|it| (1..=40).map(|host| master_for(host, it)).collect()).collect();
    answers.dedup();
    assert_eq!(answers.len(), 1, "{answers:?}");
    answers.remove(0)
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn all_nodes_name_the_same_master_to_a_client_until_it_fails() {
    let mut cluster = Cluster::started(3, &[]);
    let first = agreed_masters(&cluster, &[0, 1, 2]);
    assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), 3, "{first:?}");
    let dead = cluster.nodes[2].address("client").port();
    cluster.nodes[2].kill();
    let second = agreed_masters(&cluster, &[0, 1]);
    for (old, new) in first.iter().zip(&second) {
        assert_eq!(old == new, *old != dead, "{first:?} became {second:?}");
    }
    cluster.nodes[2].start();
    cluster.add(&[]);
    cluster.wait_settled(4);
    assert_eq!(agreed_masters(&cluster, &[2, 3, 0, 1]), second);
}

#[test]
fn each_node_describes_the_master_and_lists_the_other_sentinels() {
    let cluster = Cluster::started(3, &[OWN_PORT, "cluster.name=shop"]);
    let master = ask(&mut cluster.client(0), "SENTINEL get-master-addr-by-name shop");
    let port = master.strip_prefix("127.0.0.1 ").unwrap();
    for (number, node) in cluster.nodes.iter().enumerate() {
        for which in ["client", "sentinel"] {
            let mut client = Client::connect(node.address(which));
            assert_eq!(ask(&mut client, "SENTINEL get-master-addr-by-name shop"), master);
            assert_eq!(ask(&mut client, "SENTINEL GET-PRIMARY-ADDR-BY-NAME shop"), master);
            for question in ["SENTINEL primaries", "SENTINEL primary shop"] {
                assert!(ask(&mut client, question).contains("num-other-sentinels"));
            }
            let expected = other_ports(&cluster, number, which);
            wait_for("the node lists the other sentinels", || {
                let listed = ask(&mut client, "sentinel SENTINELS shop");
                (values_of("port", listed.split(' ')) == expected).then_some(())
            });
            for line in ["SENTINEL masters", "SENTINEL master shop"] {
                let record = ask(&mut client, line);
                let start = format!("name shop ip 127.0.0.1 port {port} runid ");
                assert!(
                    record.starts_with(&start) && record.contains(" flags master "),
                    "{record}"
                );
            }
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn listeners_hear_when_their_master_dies_or_stops() {
    let mut cluster = Cluster::started(3, &[OWN_PORT, "cluster.name=shop"]);
    let nodes: Vec<String> =
        cluster.nodes.iter().map(|node| host_and_port(node.address("client"))).collect();
    let master_at = |cluster: &Cluster, node| {
        let named = ask(&mut cluster.client(node), "SENTINEL get-master-addr-by-name shop");
        nodes.iter().position(|node| *node == named).unwrap()
    };
    let subscribe = |node: &Node, which, library, line| {
        let mut client = Client::connect(node.address(which));
        client.run(&["CLIENT", "SETINFO", "lib-name", library]);
        ask(&mut client, line);
        client
    };
    let next = |client: &mut Client| words(&client.receive().unwrap());
    let first = master_at(&cluster, 0);
    let other = (first + 1) % 3;
    assert_eq!(master_at(&cluster, other), first);
    let [mut application, everything, lettuce] =
        [("client", "jedis"), ("sentinel", "jedis"), ("client", "Lettuce")].map(
            |(which, library)| subscribe(&cluster.nodes[other], which, library, "PSUBSCRIBE *"),
        );
    cluster.nodes[first].kill();
    for mut client in [everything, lettuce] {
        assert_eq!(next(&mut client), format!("pmessage * +sdown master shop {}", nodes[first]));
        let change = format!("{} {}", nodes[first], nodes[master_at(&cluster, other)]);
        assert_eq!(next(&mut client), format!("pmessage * +switch-master shop {change}"));
    }
    ask(&mut cluster.client(other), "PUBLISH news today");
    assert_eq!(next(&mut application), "pmessage * news today");

    let second = master_at(&cluster, other);
    let third = 3 - first - second;
    let listeners = [second, third].map(|node| {
        assert_eq!(master_at(&cluster, node), second);
        subscribe(&cluster.nodes[node], "client", "jedis", "SUBSCRIBE +switch-master")
    });
    cluster.nodes[second].signal("TERM");
    for mut client in listeners {
        let switch = format!("message +switch-master shop {} {}", nodes[second], nodes[third]);
        assert_eq!(next(&mut client), switch);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_node_that_refuses_commands_names_no_master_and_sends_its_clients_away() {
    const QUESTION: &str = "SENTINEL get-master-addr-by-name chickadee";
    let cluster = Cluster::started(3, &["cluster.ring_grace=10m"]);
    let answer = |line: &str| {
        let reply = cluster.client(0).try_run(&line.split(' ').collect::<Vec<_>>());
        reply.ok().as_ref().map(words)
    };
    let mut application = cluster.client(0);
    assert_eq!(ask(&mut application, "PING"), "PONG");
    cluster.nodes[1..].iter().for_each(|node| node.signal("STOP"));
    wait_for("the node misses its majority", || {
        answer("SENTINEL ckquorum chickadee")?.starts_with("NOQUORUM").then_some(())
    });
    for line in [QUESTION, "SENTINEL masters", "SENTINEL master chickadee"] {
        assert_eq!(answer(line), None, "{line}");
    }
    assert!(ask(&mut application, "GET key").starts_with("CLUSTERDOWN"));
    wait_for("the master hangs up", || application.is_closed().unwrap().then_some(()));

    cluster.nodes[1..].iter().for_each(|node| node.signal("CONT"));
    wait_for("the node names a master again", || {
        answer(QUESTION).filter(|it| it.starts_with("127.0.0.1 "))
    });
}

#[test]
fn a_node_without_a_cluster_hangs_up_on_its_sentinel_port() {
    let [client, sentinel] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
    let mut cluster =
        Cluster::new(&[&format!("client.listen={client}"), &format!("sentinel.listen={sentinel}")]);
    let absent_seed = free_port();
    cluster.add_at(free_port(), &[absent_seed], &["client.cluster_listen=127.0.0.1:0"]);
    let refusal = wait_for("the node listens", || Client::try_connect(client).ok()).run(&["PING"]);
    assert!(words(&refusal).starts_with("LOADING"), "{refusal:?}");
    assert!(Client::connect(sentinel).try_run(&["SENTINEL", "masters"]).is_err());
}

#[test]
fn the_sentinel_port_needs_the_password_and_serves_no_keys() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("passwords");
    std::fs::write(&file, "secret").unwrap();
    let passwords = format!("client.password_file={}", file.display());
    let cluster = Cluster::started(1, &[OWN_PORT, "sentinel.name=mymaster", &passwords]);
    let mut client = Client::connect(cluster.nodes[0].address("sentinel"));
    for (line, start) in [
        ("SENTINEL masters", "NOAUTH"),
        ("AUTH secret", "OK"),
        ("ROLE", "sentinel mymaster"),
        ("SET a 1", "ERR unknown command 'set'"),
        ("PUBLISH +switch-master x", "ERR unknown command 'publish'"),
        ("RESET", "ERR unknown command 'reset'"),
        ("SENTINEL get-master-addr-by-name chickadee", "nil"),
        ("SENTINEL master chickadee", "ERR No such master with that name"),
        ("SENTINEL replicas chickadee", "ERR No such master with that name"),
        ("SENTINEL ckquorum mymaster", "OK 1 usable Sentinels"),
        ("SENTINEL failover mymaster", "ERR every node is a master"),
        ("SENTINEL master", "ERR wrong number of arguments"),
        ("SENTINEL", "ERR wrong number of arguments"),
        ("SENTINEL nonsense", "ERR unknown subcommand"),
        ("INFO sentinel", "# Sentinel\r\nsentinel_masters:1\r\n"),
    ] {
        let reply = ask(&mut client, line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
    assert_eq!(client.run(&["SENTINEL", "slaves", "mymaster"]), Reply::Array(Some(Vec::new())));
    let info = ask(&mut client, "INFO");
    assert!(info.contains("redis_mode:sentinel\r\n") && !info.contains("role:"), "{info}");
    assert!(ask(&mut client, "HELLO 2").contains(" mode sentinel modules "));

    for (which, library, start) in [
        ("cluster", "redis-py", "ERR unknown command"),
        ("client", "SE.Redis", "ERR unknown command"),
        ("sentinel", "SE.Redis", "name mymaster"),
    ] {
        let mut client = Client::connect(cluster.nodes[0].address(which));
        assert_eq!(client.run(&["AUTH", "secret"]), ok());
        assert_eq!(client.run(&["CLIENT", "SETINFO", "LIB-NAME", library]), ok());
        let reply = ask(&mut client, "SENTINEL masters");
        assert!(reply.starts_with(start), "{library} at the {which} port: {reply}");
    }
}

#[test]
fn over_tls_only_tls_ports_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "authority");
    let own = authority.issue("node", 2099);
    let certificate = format!("client.tls_cert_file={}", own.certificate.display());
    let key = format!("client.tls_key_file={}", own.key.display());
    let ports = ["client.tls_listen=127.0.0.1:0", "sentinel.tls_listen=127.0.0.1:0"];
    let cluster = Cluster::started(2, &[ports[0], ports[1], OWN_PORT, &certificate, &key]);
    let node = &cluster.nodes[0];
    for which in ["client_tls", "sentinel_tls"] {
        let mut client =
            TlsClient::connect(node.address(which), &authority.file, None, &[&TLS13]).unwrap();
        let mut ports_in = |line: &str| {
            // The reply to `PING` marks the end of the reply to `line`.
            client.ask(&format!("{line}\r\nPING")).unwrap();
            let lines = std::iter::repeat_with(|| client.line().unwrap());
            let lines: Vec<String> = lines.take_while(|line| line != "+PONG").collect();
            values_of("port", lines.iter().map(String::as_str).filter(|it| !it.starts_with('$')))
        };
        let masters = [0, 1].map(|node| other_ports(&cluster, node, "client_tls"));
        assert!(masters.contains(&ports_in("SENTINEL masters")));
        let expected = other_ports(&cluster, 0, which);
        wait_for("the node lists the other sentinel", || {
            (ports_in("SENTINEL sentinels chickadee") == expected).then_some(())
        });
    }
}

#[test]
fn a_sentinel_port_needs_a_client_port_to_send_its_clients_to() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("chickadee.toml");
    for (line, advice) in [
        ("listen = \"0.0.0.0:26379\"", "sends its clients to client.listen, which does not"),
        ("tls_listen = \"127.0.0.1:26380\"", "client.tls_listen, which is not set"),
        ("name = \"my master\"", "sentinel.name"),
    ] {
        std::fs::write(&file, format!("[sentinel]\n{line}\n")).unwrap();
        let output = program().args(["config", "check"]).arg(&file).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(advice), "{line}: {error}");
    }
}

#[test]
fn the_client_port_is_standalone_for_libraries_that_detect_a_cluster() {
    const DISABLED: &str = "ERR This instance has cluster support disabled";
    let mut cluster = Cluster::new(&[]);
    for mode in ["auto", "always", "never"] {
        cluster.add(&[&format!("client.cluster_commands={mode}")]);
    }
    cluster.wait_settled(3);
    for (introduction, detects) in [
        ("CLIENT SETINFO LIB-NAME rueidis", true),
        ("CLIENT SETINFO LIB-NAME valkey", true),
        ("CLIENT SETINFO lib-name SE.Redis-Aspire", true),
        ("CLIENT SETINFO LIB-NAME NRedisStack(.NET_v8.0.1)", true),
        ("CLIENT SETNAME web1(SE.Redis-v2.6.70)", true),
        ("CLIENT SETINFO LIB-NAME valkey-py", false),
        ("CLIENT SETINFO LIB-NAME go-redis(,go1.23)", false),
        ("SELECT 0", false),
    ] {
        for (node, is_refused) in cluster.nodes.iter().zip([detects, false, true]) {
            for (which, is_refused) in [("client", is_refused), ("cluster", false)] {
                let mut client = Client::connect(node.address(which));
                assert_eq!(ask(&mut client, introduction), "OK");
                for line in ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "CLUSTER HELP"] {
                    let reply = client.run(&line.split(' ').collect::<Vec<_>>());
                    let error = reply.text().filter(|_| reply.is_error());
                    let case = format!("{line} at the {which} port of {}", node.name);
                    let expected = is_refused.then_some(DISABLED);
                    assert_eq!(error.as_deref(), expected, "{case} after {introduction}");
                }
            }
        }
    }
    wait_for("each of the three nodes is in one shard", || {
        let shards = ask(&mut cluster.client(0), "CLUSTER SHARDS");
        let ids = values_of("id", shards.split(' '));
        (ids.len() == 3 && shards.matches(" role ").count() == 3).then_some(())
    });
}

/// This imitates the library, which is anonymous at a sentinel and names itself to its master.
#[test]
fn stack_exchange_is_refused_a_master_and_works_without_sentinel() {
    let cluster = Cluster::started(1, &[OWN_PORT]);
    let node = &cluster.nodes[0];
    for (handshake, is_refused) in [
        ("PING|SENTINEL MASTERS|INFO replication|INFO server|PING|INFO replication", true),
        ("CLIENT SETINFO lib-name SE.Redis", true),
        ("SENTINEL MASTERS|SUBSCRIBE +sentinel|UNSUBSCRIBE", false),
        ("INFO|SENTINEL MASTERS|INFO replication|INFO server", false),
    ] {
        let mut sentinel = Client::connect(node.address("sentinel"));
        for line in handshake.split('|') {
            ask(&mut sentinel, line);
        }
        let reply = ask(&mut sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME chickadee");
        let expected = if is_refused { "the list of client ports" } else { "127.0.0.1" };
        assert!(reply.contains(expected), "{handshake}: {reply}");
    }
    node.wait_logged("Sentinel client refused");

    let mut standalone = cluster.client(0);
    for line in ["CLIENT SETINFO lib-name SE.Redis", "INFO replication", "ROLE", "SET key v"] {
        assert!(!ask(&mut standalone, line).starts_with("ERR"), "{line}");
    }
}
