//! Commands over the whole keyspace.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_random_key_comes_from_a_few_slots() {
    let cluster = Cluster::at_level(4);
    cluster.prepare("set $only 1").await;
    assert!(cluster.run("randomkey", Way::Direct).await.0.ends_with(b"only\r\n"));
    for number in 0..1_000 {
        cluster.prepare(&format!("set {number} 1")).await;
    }
    let mut bytes = 0;
    for _ in 0..10 {
        let (reply, cost) = cluster.run("randomkey", Way::Direct).await;
        assert!(reply.starts_with(b"$") && reply != "$-1\r\n", "{reply:?}");
        bytes += cost.bytes;
    }
    let (_, all_slots) = cluster.run("dbsize", Way::Direct).await;
    assert!(bytes / 10 < all_slots.bytes / 4, "{bytes}, {all_slots:?}");
}
