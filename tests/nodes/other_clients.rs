//! Commands that act on other clients: on the client port they cover all nodes, and on the cluster
//! port one.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::resp::{Client, NIL, Reply, ok};
use crate::support::{Cluster, wait_for};

fn run(client: &mut Client, line: &str) -> Reply {
    client.run(&line.split(' ').collect::<Vec<_>>())
}

/// Waits until a pause holds the commands of this many clients of a node.
fn wait_held(cluster: &Cluster, node: usize, clients: usize) {
    wait_for("the commands are held", || {
        let info = run(&mut cluster.client(node), "INFO clients").text()?;
        info.contains(&format!("blocked_clients:{clients}\r\n")).then_some(())
    });
}

#[test]
fn a_pause_holds_at_every_node_from_its_reply_on() {
    let mut cluster = Cluster::started(2, &[]);
    let mut operator = cluster.client(0);
    let is_over = AtomicBool::new(false);
    let counts = std::thread::scope(|scope| {
        for node in 0..2 {
            let (mut writer, is_over) = (cluster.client(node), &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    writer.pipeline(&vec![vec!["INCR", "count"]; 50]);
                }
            });
        }
        wait_for("they write", || run(&mut operator, "GET count").text());
        assert_eq!(run(&mut operator, "CLIENT PAUSE 600000 WRITE"), ok());
        let first = run(&mut operator, "GET count");
        (0..2).for_each(|node| wait_held(&cluster, node, 1));
        let second = run(&mut operator, "GET count");
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(run(&mut cluster.client(1), "CLIENT UNPAUSE"), ok());
        [first, second]
    });
    assert_eq!(counts[0], counts[1]);

    let queued = [vec!["MULTI"], vec!["GET", "none"], vec!["CLIENT", "PAUSE", "600000", "WRITE"]];
    operator.pipeline(&queued);
    assert_eq!(run(&mut operator, "EXEC"), Reply::Array(Some(vec![NIL, ok()])));
    cluster.add(&[]);
    cluster.wait_settled(3);
    let mut writers = [1, 2].map(|node| {
        let mut writer = cluster.client(node);
        writer.send(&["SET", "key", "v"]).unwrap();
        wait_held(&cluster, node, 1);
        writer
    });
    assert_eq!(run(&mut operator, "CLIENT UNPAUSE"), ok());
    assert_eq!(writers.each_mut().map(|writer| writer.receive().unwrap()), [ok(), ok()]);

    let mut at_one_node = Client::connect(cluster.nodes[0].address("cluster"));
    assert_eq!(run(&mut at_one_node, "CLIENT PAUSE 600000 WRITE"), ok());
    assert_eq!(run(&mut writers[0], "SET key w"), ok());

    assert_eq!(cluster.nodes[2].terminate(), Some(0));
    assert_eq!(run(&mut operator, "CLIENT PAUSE 1 WRITE"), ok(), "a stopped node has no clients");
    cluster.nodes[1].kill();
    let error = run(&mut operator, "CLIENT PAUSE 1 WRITE").text().unwrap();
    let expected = format!("ERR the clients are paused, except on {} (", cluster.nodes[1].name);
    assert!(error.starts_with(&expected), "{error}");
}

#[test]
fn every_form_of_kill_and_monitor_reach_the_other_nodes() {
    let cluster = Cluster::started(2, &[]);
    let mut operator = cluster.client(0);
    let mut at_one_node = Client::connect(cluster.nodes[0].address("cluster"));
    let local = cluster.nodes[1].address("client");
    for (filter, expected) in [
        ("_".to_owned(), ok()),
        ("ADDR _".to_owned(), Reply::Int(1)),
        (format!("LADDR {local}"), Reply::Int(1)),
        ("TYPE pubsub".to_owned(), Reply::Int(1)),
    ] {
        let mut victim = cluster.client(1);
        let info = run(&mut victim, "CLIENT INFO").text().unwrap();
        let address = info.split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
        run(&mut victim, "SUBSCRIBE news");
        let kill = format!("CLIENT KILL {}", filter.replace('_', address));
        assert_ne!(run(&mut at_one_node, &kill), expected, "{kill}");
        assert_eq!(run(&mut operator, &kill), expected, "{kill}");
        assert_eq!(victim.rest(), "");
    }
    assert_eq!(run(&mut operator, "CLIENT KILL 1.2.3.4:5").text().unwrap(), "ERR No such client");

    let mut other = cluster.client(1);
    run(&mut other, "CLIENT SETNAME far");
    operator.pipeline(&[vec!["MULTI"], vec!["CLIENT", "LIST"], vec!["ECHO", "end"]]);
    let Reply::Array(Some(replies)) = run(&mut operator, "EXEC") else { panic!("it is aborted") };
    assert!(replies[0].text().unwrap().contains(" name=far "), "{replies:?}");
    assert_eq!(replies[1].text().unwrap(), "end");

    assert_eq!([&mut operator, &mut at_one_node].map(|it| run(it, "MONITOR")), [ok(), ok()]);
    run(&mut other, "SET far 1");
    assert!(operator.receive().unwrap().text().unwrap().ends_with(r#""SET" "far" "1""#));
    run(&mut cluster.client(0), "SET near 1");
    assert!(at_one_node.receive().unwrap().text().unwrap().ends_with(r#""SET" "near" "1""#));
}
