//! The forms in which data is brought: compressed, piped, append-only, or by a short address.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::real_server::{RealServer, run};
use super::workload::{Writer, fill, library};
use super::{Import, Summary, assert_copied, import_file};
use crate::support::resp::{Reply, bulk};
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
