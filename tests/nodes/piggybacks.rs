//! A replica that coordinates a write gets its records with the answer.

use crate::support::resp::{Reply, bulk};
use crate::support::{Cluster, wait_for};

const SCRIPT: &str = "return redis.call('INCR', KEYS[1])";
const LIBRARY: &str = "#!lua name=counters\n\
    redis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)";

#[test]
fn scripts_and_transactions_return_with_their_records() {
    let mut cluster = Cluster::with_senior_second(&[]);
    let primary = &cluster.nodes[0];
    let mut keys = (0..u32::MAX).map(|it| format!("key{it}"));
    let [key, other] = &[(); 2].map(|()| {
        wait_for("the first node is the primary of a key", || {
            let key = keys.next()?;
            let located = primary.json(&format!("/v1/ring/locate?key={key}"))?;
            (located["replicas"][0]["name"] == primary.name).then_some(key)
        })
    });
    let mut client = cluster.client(1);
    let sha = &client.run(&["SCRIPT", "LOAD", SCRIPT]).text().unwrap();
    assert!(!client.run(&["FUNCTION", "LOAD", LIBRARY]).is_error());
    let list = &format!("{{{key}}}list");
    let forms: [&[Vec<&str>]; 7] = [
        &[vec!["INCR", key]],
        &[vec!["MULTI"], vec!["INCR", key], vec!["INCR", other], vec!["EXEC"]],
        &[vec!["EVAL", SCRIPT, "1", key]],
        &[vec!["EVALSHA", sha, "1", key]],
        &[vec!["FCALL", "count", "1", key]],
        &[vec!["MULTI"], vec!["INCR", key], vec!["EXEC"]],
        &[
            vec!["WATCH", key],
            vec!["MULTI"],
            vec!["RPUSH", list, "item"],
            vec!["INCR", key],
            vec!["EXEC"],
        ],
    ];
    let confirmed = || primary.metric("chickadee_shipments_total", "confirmed");
    let mut count = 0;
    for form in forms {
        // The last confirmations of the previous form may not be counted yet.
        let goal = confirmed() + 10.0;
        wait_for(&format!("the records of {form:?} are shipped"), || {
            let replies = client.pipeline(form);
            assert!(!replies.iter().any(Reply::is_error), "{replies:?}");
            count += 1;
            (confirmed() >= goal).then_some(())
        });
    }
    assert!(!primary.log().contains("missed a write"), "{}", primary.log());
    cluster.nodes[0].kill();
    assert_eq!(client.run(&["GET", key]), bulk(&count.to_string()));
}
