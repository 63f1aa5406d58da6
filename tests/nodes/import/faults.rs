//! Imports while the source or the cluster is in trouble. Exit code 0 means that all has arrived.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use super::real_server::{RealServer, run};
use super::workload::Writer;
use super::{Import, assert_copied};
use crate::support::resp::Reply;
use crate::support::servers::Server;
use crate::support::{Cluster, free_port, program, wait_for};

fn redis(options: &[&str]) -> Option<RealServer> {
    RealServer::start(Server::Redis7, options, None)
}

fn wait_says(server: &RealServer, command: &str, text: &str) {
    let command: Vec<_> = command.split(' ').collect();
    wait_for(text, || server.client().run(&command).text()?.contains(text).then_some(()));
}

fn wait_copied(cluster: &Cluster, key: &str) {
    wait_for(key, || (cluster.client(0).run(&["EXISTS", key]) == Reply::Int(1)).then_some(()));
}

fn follow(cluster: &Cluster, source: &RealServer) -> Import {
    let mut import = Import::start(cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    import
}

fn master_and_replica() -> Option<[RealServer; 2]> {
    let master = redis(&["--repl-diskless-sync", "no"])?;
    let replica = redis(&["--replicaof", "127.0.0.1", &master.address.port().to_string()])?;
    run(&mut master.client(), "SET early 1");
    wait_says(&replica, "GET early", "1");
    Some([master, replica])
}

/// Starts a Redis Cluster in which the first master has all slots.
fn redis_cluster() -> Option<[RealServer; 2]> {
    let buses = [(); 2].map(|()| free_port().to_string());
    let start = |bus: &String| redis(&["--cluster-enabled", "yes", "--cluster-port", bus]);
    let [Some(old), Some(new)] = buses.each_ref().map(start) else { return None };
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", new.address.port(), buses[1]);
    run(&mut old.client(), &format!("CLUSTER ADDSLOTSRANGE 0 16383; {meet}"));
    for server in [&old, &new] {
        wait_says(server, "CLUSTER INFO", "state:ok");
    }
    wait_says(&old, "CLUSTER NODES", &id_of(&new));
    Some([old, new])
}

fn id_of(server: &RealServer) -> String {
    server.client().run(&["CLUSTER", "MYID"]).text().unwrap()
}

#[test]
fn a_half_moved_slot_is_copied_but_not_followed() {
    let Some([old, new]) = redis_cluster() else { return };
    let cluster = Cluster::started(1, &[]);
    run(&mut old.client(), "MSET {b}1 1 {b}2 2");
    let import = follow(&cluster, &old);
    run(&mut new.client(), &format!("CLUSTER SETSLOT 3300 IMPORTING {}", id_of(&old)));
    run(&mut old.client(), &format!("CLUSTER SETSLOT 3300 MIGRATING {}", id_of(&new)));
    run(&mut old.client(), &format!("MIGRATE 127.0.0.1 {} {{b}}1 0 60000", new.address.port()));
    import.finish().assert_failed(1, "half moved");
    for rule in ["+psync", "-psync"] {
        run(&mut new.client(), &format!("ACL SETUSER default {rule}"));
        run(&mut cluster.client(0), "FLUSHALL");
        let summary = Import::start(&cluster, &[&old.url()]).finish();
        assert_eq!(summary.code, Some(0), "{summary:?}");
        assert_eq!(cluster.client(0).run(&["DBSIZE"]), Reply::Int(2));
    }
}

#[test]
fn a_replica_is_followed_unless_it_has_lost_its_master() {
    let Some([master, replica]) = master_and_replica() else { return };
    let cluster = Cluster::started(1, &[]);
    let import = follow(&cluster, &replica);
    run(&mut master.client(), "INCR early");
    import.interrupt();
    assert_copied(&master, &cluster);
    let import = follow(&cluster, &replica);
    run(&mut master.client(), "ACL SETUSER default -psync -sync; CLIENT KILL TYPE replica");
    wait_says(&replica, "INFO", "link_status:down");
    import.signal("INT");
    import.finish().assert_failed(1, "has lost its master");
}

#[test]
fn a_write_without_a_notification_fails_the_import() {
    let Some(source) = redis(&[]) else { return };
    let cluster = Cluster::started(1, &[]);
    let mut client = source.client();
    for (events, rule, write, note) in [
        ("EA", "+config", "FLUSHALL", "not copied: FLUSHALL"),
        ("EA", "+config", "CONFIG SET notify-keyspace-events Ex", "notify-keyspace-events"),
        ("Ex", "-config|get", "SET late 1", "a write caused no notification"),
        ("Egx", "-config|get", "MULTI; DEL late; SET other 1; EXEC", "caused no notification"),
        ("Ex", "-info", "SET late 1", "no notification has arrived"),
    ] {
        run(&mut client, &format!("CONFIG SET notify-keyspace-events {events}"));
        run(&mut client, &format!("ACL SETUSER default -psync {rule}"));
        let import = follow(&cluster, &source);
        assert_eq!(import.notes().contains("lag unknown"), events != "EA");
        run(&mut client, write);
        import.signal("INT");
        import.finish().assert_failed(1, note);
    }
}

#[test]
fn a_promoted_replica_is_followed_although_it_lacks_the_last_writes() {
    // The keys of a flush are unknown, so the import copies everything again.
    for (lost, is_copied_again) in [("INCR early; SET lost 1", false), ("FLUSHALL", true)] {
        let Some([master, replica]) = master_and_replica() else { return };
        let cluster = Cluster::started(1, &[]);
        let import = follow(&cluster, &master);
        run(&mut master.client(), "INCR early; WAIT 2 0");
        run(&mut replica.client(), "REPLICAOF NO ONE; INCRBY early 10; SET last new");
        run(&mut master.client(), &format!("{lost}; SET last old"));
        wait_copied(&cluster, "last");
        drop(master);
        wait_for("the import follows", || {
            (import.notes().matches("following").count() > is_copied_again.into()).then_some(())
        });
        run(&mut replica.client(), "INCR early");
        let summary = import.interrupt();
        assert_eq!(summary.notes.contains("copied again"), is_copied_again, "{summary:?}");
        assert_copied(&replica, &cluster);
    }
}

#[test]
fn a_redis_cluster_is_followed_through_a_failover_and_the_death_of_the_old_master() {
    let Some([old, new]) = redis_cluster() else { return };
    run(&mut new.client(), &format!("CLUSTER REPLICATE {}", id_of(&old)));
    wait_says(&old, "CLUSTER NODES", "slave");
    run(&mut old.client(), "SET early 1; WAIT 1 0");
    let cluster = Cluster::started(1, &[]);
    let import = follow(&cluster, &old);
    run(&mut old.client(), "INCR early; WAIT 2 0");
    run(&mut new.client(), "CLUSTER FAILOVER TAKEOVER; INCR a; EXPIRE a 900; SET b 1");
    wait_copied(&cluster, "b");
    drop(old);
    run(&mut new.client(), "INCR c; EXPIRE c 900");
    import.interrupt();
    assert_copied(&new, &cluster);
}

#[test]
fn a_crash_fails_the_import_if_one_copy_acknowledges_writes() {
    let Some(source) = redis(&[]) else { return };
    let mut cluster = Cluster::started(2, &["cluster.acks=one"]);
    let import = follow(&cluster, &source);
    cluster.nodes[1].kill();
    import.signal("INT");
    import.finish().assert_failed(1, "`cluster.acks`");
}

#[test]
fn a_rolling_restart_does_not_fail_the_import() {
    let Some(source) = redis(&[]) else { return };
    let mut cluster = Cluster::started(2, &["cluster.acks=one"]);
    let writer = Writer::repeat(source.address, "INCR a; RPUSH b #; SET k# 1".to_owned());
    let import = follow(&cluster, &source);
    for node in 0..2 {
        assert_eq!(cluster.nodes[node].terminate(), Some(0));
        cluster.nodes[node].start();
        cluster.wait_settled(2);
    }
    writer.stop();
    import.interrupt();
    assert_copied(&source, &cluster);
}

#[test]
fn large_lists_and_streams_survive_closed_connections() {
    let Some(source) = redis(&["--rdbcompression", "no"]) else { return };
    let script = "for n = 1, 70 do
        local item = n .. string.rep('x', 100000)
        redis.call('RPUSH', 'list', item) redis.call('XADD', 'stream', '*', 'f', item) end";
    assert!(!source.client().run(&["EVAL", script, "0"]).is_error());
    let cluster = Cluster::started(1, &[]);
    let mut client = cluster.client(0);
    let mut import = Import::spawn(program().args(["import", "-"]).stdin(Stdio::piped()), &cluster);
    let mut pipe = import.process.stdin.take().unwrap();
    let bytes = fs::read(source.save()).unwrap();
    let (body, end) = bytes.split_at(bytes.len() - 1);
    for part in body.chunks(1 << 20) {
        pipe.write_all(part).unwrap();
        run(&mut client, "CLIENT KILL TYPE normal");
    }
    pipe.write_all(end).unwrap();
    drop(pipe);
    let summary = import.finish();
    assert_eq!(summary.code, Some(0), "{summary:?}");
    assert_copied(&source, &cluster);
}
