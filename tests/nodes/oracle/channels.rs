//! Pub/sub, compared with Redis.

use super::Pair;

#[test]
fn pubsub_replies_match_redis() {
    let Some(pair) = Pair::start() else { return };
    let listening = "subscribe a b a\r\npsubscribe a* b?\r\nping\r\nping x\r\nget k\r\npublish a x\r\n\
                     unsubscribe b c\r\nssubscribe s\r\nsunsubscribe\r\nsunsubscribe\r\nunsubscribe\r\n\
                     punsubscribe nope\r\npunsubscribe\r\nunsubscribe\r\npunsubscribe a\r\nget k\r\n\
                     ping\r\nsubscribe\r\npublish a\r\npubsub\r\npubsub nope\r\npubsub numsub\r\n\
                     pubsub numpat\r\npubsub numpat x\r\npubsub channels a b\r\npubsub channels\r\n\
                     subscribe a\r\nreset\r\nget k\r\npubsub numsub a b\r\n";
    pair.same_stream(listening.as_bytes());
    pair.same_stream(b"multi\r\nsubscribe a\r\npublish b x\r\nexec\r\n");
}
