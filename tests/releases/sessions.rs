//! Features of a connection that depend on what its node and a key's primary tell each other:
//! the writer of a key event, and the commands of a script.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::stored::{flatten, read};
use crate::support::resp::Client;
use crate::support::{Node, wait_for};

/// Checks the features for clients of `node`, with keys of every primary.
pub(crate) fn check(node: &Node) {
    for tag in tag_of_each_primary(node) {
        check_noloop(node, &tag);
        check_monitor(node, &tag);
    }
}

fn tag_of_each_primary(node: &Node) -> Vec<String> {
    let members = node.json("/v1/members").unwrap().as_array().unwrap().len();
    let mut tags = BTreeMap::new();
    let mut number = 0;
    wait_for("every member is the primary of a tag", || {
        number += 1;
        let located = node.json(&format!("/v1/ring/locate?key={number}"))?;
        let primary = located["replicas"].as_array()?.iter().find(|it| it["role"] == "primary")?;
        tags.insert(primary["name"].to_string(), format!("{{{number}}}"));
        (tags.len() == members).then_some(())
    });
    tags.into_values().collect()
}

/// Checks that a client with `NOLOOP` hears of another client's write, but not of its own.
fn check_noloop(node: &Node, tag: &str) {
    /// Keeps late events of an earlier attempt from matching the prefix.
    static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);
    // A node invalidates all keys when it begins to read the events of a primary. The connections
    // stay open, so that it goes on reading them during the next attempt.
    let mut connections = Vec::new();
    wait_for("a single key is invalidated", || {
        let prefix = format!("{tag}{}:", ATTEMPTS.fetch_add(1, Ordering::Relaxed));
        let [mut listener, mut tracker, mut other] =
            [node.address("client"); 3].map(Client::connect);
        let id = read(&mut listener, "CLIENT ID");
        read(&mut listener, "SUBSCRIBE __redis__:invalidate");
        read(
            &mut tracker,
            &format!("CLIENT TRACKING ON REDIRECT {id} BCAST PREFIX {prefix} NOLOOP"),
        );
        read(&mut tracker, &format!("SET {prefix}own 1"));
        read(&mut other, &format!("SET {prefix}other 1"));
        // The events of one slot arrive in order.
        let keys = flatten(&listener.receive().unwrap()).split_off(2);
        connections.extend([listener, tracker]);
        (keys != ["(nil)"]).then(|| assert_eq!(keys, [format!("{prefix}other")], "{}", node.name))
    });
}

/// Checks that `MONITOR` shows the command of a script, whether or not it stays in its slot.
fn check_monitor(node: &Node, tag: &str) {
    let [mut monitor, mut client] = [node.address("client"); 2].map(Client::connect);
    read(&mut monitor, "MONITOR");
    for key in [tag, "undeclared"] {
        let script = format!("EVAL return(redis.call('STRLEN',ARGV[1])) 1 {tag} {key}");
        assert_eq!(read(&mut client, &script), "0");
        read(&mut client, "ECHO end");
        let lines = std::iter::repeat_with(|| monitor.receive().unwrap().text().unwrap());
        let lines: Vec<_> = lines.take_while(|line| !line.ends_with("\"end\"")).collect();
        let command = format!("lua] \"STRLEN\" \"{key}\"");
        let shown = lines.iter().filter(|line| line.ends_with(&command)).count();
        assert_eq!(shown, 1, "{}: {lines:?}", node.name);
    }
}
