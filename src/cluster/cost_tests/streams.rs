//! The pending entries of one consumer among many others.

use super::*;

#[tokio::test(start_paused = true)]
async fn pending_entries_are_indexed_by_consumer_from_level_four() {
    let [scanned, indexed] = [3, 4].map(Cluster::at_level);
    for cluster in [&scanned, &indexed] {
        let add = "for i = 1, 8000 do redis.call('xadd', KEYS[1], i .. '-1', 'f', 'v') end";
        let words = ["eval", add, "1", &format!("{}stream", cluster.tags[0])].map(str::to_owned);
        assert_eq!(cluster.call(1, &words).await, "$-1\r\n");
        cluster.prepare("xgroup create $stream group 0").await;
        cluster.prepare("xreadgroup group group busy count 7999 streams $stream >").await;
        cluster.prepare("xreadgroup group group idle streams $stream >").await;
    }
    for line in [
        "xpending $stream group",
        "xpending $stream group - + 9 idle",
        "xinfo consumers $stream group",
        "xreadgroup group group idle streams $stream 0",
        "xgroup delconsumer $stream group idle",
    ] {
        let (expected, scan) = scanned.run(line, Way::Direct).await;
        let (reply, cost) = indexed.run(line, Way::Direct).await;
        assert!(reply == expected && !reply.starts_with(b"-"), "{reply:?}");
        assert!(2 * cost.blocks < scan.blocks, "{line}: {scan:?}, {cost:?}");
    }
}
