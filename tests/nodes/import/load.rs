//! The load that `--follow` puts on its source.

use super::real_server::{RealServer, run};
use super::workload::Writer;
use super::{Import, assert_copied};
use crate::support::resp::Reply;
use crate::support::servers::Server;
use crate::support::{Cluster, wait_for};

#[test]
fn writes_to_existing_keys_are_followed_without_a_dump() {
    for server in [Server::Redis8, Server::Valkey] {
        let Some(source) = RealServer::start(server, &[], None) else { return };
        let cluster = Cluster::started(1, &[]);
        let mut client = source.client();
        run(&mut client, "HSET h a 1; XADD s * f v; RPUSH from a; RPUSH to a; SADD set a");
        let writes = "HSET h f# 1; HEXPIRE h 900 FIELDS 2 f# none; HINCRBY h n# 1;
            HEXPIRE h 900 NX FIELDS 2 n# a; HINCRBY h n# 1; HEXPIRE h 800 LT FIELDS 1 f#;
            HINCRBY h a 1; HPERSIST h FIELDS 2 a none; XADD s MAXLEN ~ 5 LIMIT 100 * f #;
            XTRIM s MINID ~ 5 LIMIT 100; RPUSH from #; LMOVE from to LEFT RIGHT";
        let writer = Writer::repeat(source.address, writes.to_owned());
        let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
        import.wait_following(1);
        writer.wait_rounds(10);
        writer.stop();
        import.signal("STOP");
        run(
            &mut client,
            "SADD set b; EXPIRE set 900; MULTI; HSETEX h PX 50 FIELDS 2 x 5 y 5; HINCRBY h x 1;
             HEXPIRE h 900 FIELDS 2 x y; HINCRBY h x 1; SET gone a PX 60; EXEC",
        );
        wait_for("the first expiries have passed", || {
            (client.run(&["EXISTS", "gone"]) == Reply::Int(0)).then_some(())
        });
        import.signal("CONT");
        assert_eq!(import.interrupt().counts["refetched"], 0, "{server:?}");
        assert_copied(&source, &cluster);
    }
}

#[test]
fn a_source_that_is_out_of_memory_is_followed() {
    let Some(source) = RealServer::start(Server::Redis7, &[], None) else { return };
    let cluster = Cluster::started(1, &[]);
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    import.signal("STOP");
    let writes = "INCR a; EXPIRE a 900; SELECT 3; INCR b; EXPIRE b 900; CONFIG SET maxmemory 1";
    run(&mut source.client(), writes);
    import.signal("CONT");
    assert_eq!(import.interrupt().counts["refetched"], 2);
    assert_copied(&source, &cluster);
}
