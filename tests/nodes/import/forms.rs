//! The forms in which data is brought: compressed, piped, append-only, or by a short address.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::real_server::{RealServer, run};
use super::workload::{Writer, fill, library};
use super::{Import, Summary, assert_copied, import_file};
use crate::support::resp::{Client, Reply, bulk};
use crate::support::servers::Server;
use crate::support::{Cluster, program, wait_for};

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn import_piped(cluster: &Cluster, bytes: &[u8]) -> Summary {
    let mut import = Import::spawn(program().args(["import", "-"]).stdin(Stdio::piped()), cluster);
    import.process.stdin.take().unwrap().write_all(bytes).unwrap();
    import.finish()
}

#[test]
fn each_form_of_the_same_data_is_imported() {
    let options = ["--appendonly", "yes"];
    let Some(source) = RealServer::start(Server::Redis7, &options, None) else { return };
    run(&mut source.client(), "SET a 1; RPUSH b 2; ACL SETUSER a@b on >word ~* +@all");
    let cluster = Cluster::started(1, &[]);
    let check = |summary: Summary| {
        assert!(summary.code == Some(0) && summary.counts["keys"] == 2, "{summary:?}");
        assert_copied(&source, &cluster);
        run(&mut cluster.client(0), "FLUSHALL");
    };
    let file = source.save();
    let parts = ["base.rdb", "incr.aof"]
        .map(|name| file.with_file_name(format!("appendonlydir/appendonly.aof.1.{name}")));
    let [dump, base, log] = [&file, &parts[0], &parts[1]].map(|path| fs::read(path).unwrap());
    for plain in [[&dump[..], &[b'e'; 40]].concat(), [&base[..], &log].concat(), dump, log] {
        for bytes in [gzip(&plain), plain] {
            fs::write(&file, &bytes).unwrap();
            check(import_file(&cluster, &file));
            check(import_piped(&cluster, &bytes));
        }
    }
    check(Import::start(&cluster, &[&source.address.to_string()]).finish());
    let mut command = program();
    command.args(["import", &format!("redis://a%40b@{}", source.address)]);
    check(Import::spawn(command.env("CHICKADEE_SOURCE_PASSWORD", "word"), &cluster).finish());
    assert!(import_file(&cluster, &parts[0]).notes.contains("lacks all later writes"));
    assert!(import_piped(&cluster, &base).notes.contains("lacks all later writes"));
    assert!(import_file(&cluster, &parts[1]).notes.contains("lacks all earlier writes"));
}

#[test]
fn a_refusal_names_the_form_or_the_damage() {
    let cluster = Cluster::started(1, &[]);
    let incr = "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
    let packed = gzip(incr.as_bytes());
    for (bytes, note) in [
        (&b""[..], "it is empty"),
        (b"\x28\xb5\x2f\xfd", "zstd -dc"),
        (b"\xff\xfeR\0E\0", "UTF-16"),
        (&packed[..packed.len() - 3], "gzip:"),
        (format!("{incr}junk").as_bytes(), "at offset 21: the append-only file is damaged"),
    ] {
        import_piped(&cluster, bytes).assert_failed(1, note);
    }
    import_file(&cluster, &cluster.nodes[0].data()).assert_failed(1, "no manifest");
    assert_eq!(cluster.client(0).run(&["DBSIZE"]), Reply::Int(0));
    for end in [&incr[..9], &format!("*1\r\n$5\r\nMULTI\r\n{incr}")] {
        import_piped(&cluster, format!("{incr}{end}").as_bytes()).assert_failed(1, "cut off");
        assert_eq!(cluster.client(0).run(&["GET", "n"]), bulk("1"));
    }
}

#[test]
fn an_appendonlydir_is_replayed_as_its_server_would() {
    let cluster = Cluster::started(1, &[]);
    for (server, preamble) in [(Server::Redis7, "no"), (Server::Valkey, "yes")] {
        let options = ["--aof-use-rdb-preamble", preamble, "--aof-timestamp-enabled", "yes"];
        let Some(source) = RealServer::start(server, &options, None) else { return };
        let mut client = source.client();
        fill(&mut client);
        // The commands of a rewrite cannot restore a pending entry that has left its stream.
        run(&mut client, "XAUTOCLAIM stream g c 0 0");
        run(&mut client, "CONFIG SET appendfsync no; CONFIG SET appendonly yes");
        wait_for("the base is written", || {
            client.run(&["INFO"]).text()?.contains("aof_rewrite_in_progress:0").then_some(())
        });
        let writer = Writer::start(server, source.address);
        writer.wait_rounds(3);
        writer.stop();
        assert_eq!(client.run(&["FUNCTION", "LOAD", &library("late")]), bulk("late"));
        run(&mut client, "FUNCTION DELETE early; SWAPDB 2 4");
        run(&mut client, "MULTI; SET slid 1 PX 5; INCR slid; EXPIRE slid 3600; EXEC");
        run(&mut cluster.client(0), "FLUSHALL; SET counter 70; SELECT 5; SET other 1");
        let summary = import_file(&cluster, &source.save().with_file_name("appendonlydir"));
        assert!(summary.code == Some(0) && !summary.notes.contains("warning"), "{summary:?}");
        run(&mut client, "SELECT 5; SET other 1");
        assert_copied(&source, &cluster);
    }
}

#[test]
fn stream_options_have_the_effect_that_they_had_at_the_source() {
    let options = ["--appendonly", "yes", "--stream-node-max-entries", "2"];
    let Some(source) = RealServer::start(Server::Redis8, &options, None) else { return };
    let mut client = source.client();
    let cluster = Cluster::started(1, &[]);
    let entries = |mut client: Client, key| client.run(&["XRANGE", key, "-", "+"]);
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    run(&mut client, "XADD s IDMP p 1 * a 1; XADD s IDMPAUTO p * a 2");
    run(&mut client, "XADD s IDMPAUTO p * a 2; XADD s MAXLEN 1 IDMP p 1 * a 1");
    (1..=7).for_each(|id| run(&mut client, &format!("XADD t {id} a 1")));
    run(&mut client, "XGROUP CREATE t g 0; XREADGROUP GROUP g c STREAMS t >; XACK t g 2 3 4");
    run(&mut client, "XTRIM t MINID ~ 7 ACKED");
    import.interrupt();
    for key in ["s", "t"] {
        assert_eq!(entries(cluster.client(0), key), entries(source.client(), key));
    }
    let summary = import_file(&cluster, &source.save().with_file_name("appendonlydir"));
    assert_eq!(summary.code, Some(0), "{summary:?}");
    assert_eq!(entries(cluster.client(0), "s"), entries(source.client(), "s"));
}

#[test]
fn a_key_that_is_not_copied_is_absent() {
    let options = ["--appendonly", "yes"];
    let Some(source) = RealServer::start(Server::Redis8, &options, None) else { return };
    let cluster = Cluster::started(1, &["client.max_value_size=64KiB"]);
    run(&mut cluster.client(0), "MSET long old array old");
    run(&mut source.client(), "SETRANGE long 70000 x; ARSET array 0 x; SET grown 1");
    let mut import = Import::start(&cluster, &[&source.url(), "--follow"]);
    import.wait_following(1);
    run(&mut source.client(), "APPEND long x; SETRANGE grown 70000 x");
    import.signal("INT");
    import.finish().assert_failed(1, "3 not copied");
    assert_eq!(cluster.client(0).run(&["EXISTS", "long", "array", "grown"]), Reply::Int(0));

    run(&mut cluster.client(0), "MSET bits old array old");
    run(&mut source.client(), "MSET bits 1 a 2; BITOP DIFF bits a a");
    let summary = import_file(&cluster, &source.save().with_file_name("appendonlydir"));
    summary.assert_failed(1, "not copied: key \"bits\"");
    assert_eq!(cluster.client(0).run(&["KEYS", "*"]), Reply::Array(Some(vec![bulk("a")])));
}
