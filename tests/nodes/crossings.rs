//! A long value does not return to the replica that has coordinated its write.

use crate::support::resp::Reply;
use crate::support::{Cluster, wait_for};

/// The bytes that each form writes in values that fit a lane, and then again in larger ones.
const VOLUME: u32 = 400_000;

/// Pipelines, in which `A` and `B` are new keys of two slots, and each `V` is a new value.
const FORMS: [&str; 12] = [
    "SET A V",
    "SET A V NX EX 900",
    "SETEX A 900 V",
    "GETSET A V",
    "MSET A V B V",
    "SET A V; SET B V; SET A V; APPEND A V",
    "MULTI; SET A V; EXPIRE A 900; EXEC",
    "MULTI; SET A V; SET B V; EXEC",
    "MULTI; EXISTS A; HSET B page V; EXEC",
    "HSET A page V copy V",
    "LPUSH A V V",
    "EVAL return(redis.call('SET',KEYS[1],ARGV[1])) 1 A V",
];

/// Returns two hash tags whose primary is node 0.
fn tags_of_first_node(cluster: &Cluster) -> [String; 2] {
    let primary = &cluster.nodes[0];
    let mut tags = (0..u32::MAX).map(|it| format!("tag{it}"));
    [(); 2].map(|()| {
        wait_for("the first node is the primary of a tag", || {
            let tag = tags.next()?;
            let located = primary.json(&format!("/v1/ring/locate?key={tag}"))?;
            (located["replicas"][0]["name"] == primary.name).then_some(tag)
        })
    })
}

/// Writes at node 1, and checks the bytes that it receives. Returns the written keys.
fn write_at_replica(cluster: &Cluster, forms: &[&str]) -> Vec<String> {
    let tags = tags_of_first_node(cluster);
    let bytes = |direction| cluster.nodes[1].metric("chickadee_quic_bytes_total", direction);
    let mut client = cluster.client(1);
    let mut keys = Vec::new();
    let mut returned_share = |form: &str| {
        let [sent, received] = ["sent", "received"].map(bytes);
        let mut written = 0;
        while written < 2 * VOLUME {
            let size: u32 = if written < VOLUME { 5_000 } else { 100_000 };
            let pair = tags.each_ref().map(|tag| format!("{{{tag}}}{}", keys.len()));
            let mut fill = |word: &str| match word {
                "A" => pair[0].clone(),
                "B" => pair[1].clone(),
                "V" => {
                    written += size;
                    format!("<{written:8}>").repeat(size as usize / 10)
                }
                _ => word.to_owned(),
            };
            let commands: Vec<Vec<String>> =
                form.split("; ").map(|it| it.split(' ').map(&mut fill).collect()).collect();
            let replies = client.pipeline(&commands);
            assert!(!replies.iter().any(Reply::is_error), "{form}: {replies:?}");
            keys.extend(pair);
        }
        let written = f64::from(written);
        wait_for("the values are counted", || (bytes("sent") - sent >= written).then_some(()));
        (bytes("received") - received) / written
    };
    for form in forms {
        // The counters lag, and include the sync and the repairs after the join.
        let is_low = (0..3).any(|_| returned_share(form) < 0.3);
        assert!(is_low, "{form}: a share of {} returns", returned_share(form));
    }
    keys
}

#[test]
fn no_form_of_write_returns_its_values_and_the_replica_has_them() {
    let mut cluster = Cluster::with_senior_second(&["node.threads=2", "client.reads=primary"]);
    let keys = write_at_replica(&cluster, &FORMS);
    let dump = |cluster: &Cluster, node| -> Vec<Reply> {
        let mut client = cluster.client(node);
        keys.iter().map(|key| client.run(&["DUMP", key])).collect()
    };
    let originals = dump(&cluster, 0);
    cluster.nodes[0].kill();
    for ((key, original), copy) in keys.iter().zip(originals).zip(dump(&cluster, 1)) {
        assert!(!copy.is_error() && copy == original, "the copy of {key} differs");
    }
}

#[test]
fn a_third_copy_is_sent_the_values_at_the_first_attempt() {
    let cluster = Cluster::started(3, &["cluster.replicas=3"]);
    write_at_replica(&cluster, &FORMS[..6]);
    let abridged = cluster.nodes[2].metric("chickadee_abridged_batches_total", "");
    assert!(abridged < 1.0, "{abridged} batches referred to the requests of another node");
}

#[test]
fn values_do_not_return_when_the_reply_precedes_replication() {
    write_at_replica(&Cluster::started(2, &["cluster.acks=one"]), &FORMS[..6]);
}
