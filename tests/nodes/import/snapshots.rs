//! The import of the snapshot files of nodes.

use std::fs;
use std::path::Path;

use chickadee_base::hlc::reading_at;
use chickadee_base::types::{BodyRef, NodeId, RecordRef, Version, WallMillis};
use chickadee_node::persist::{MemoryStorage, SnapshotHead, SnapshotWriter, Storage};
use chickadee_peer::wire::snapshot::put_record;
use tempfile::NamedTempFile;

use super::contents::Contents;
use super::real_server::run;
use super::workload::fill;
use super::{Import, Summary, import_file};
use crate::support::resp::{Reply, bulk, ok};
use crate::support::{Cluster, program, wait_for};

/// 2026-06-01T00:00:00Z.
const JUNE: WallMillis = WallMillis(1_780_272_000_000);
const DAY_MILLIS: u64 = 86_400_000;

fn text(path: &impl AsRef<Path>) -> &str {
    path.as_ref().to_str().unwrap()
}

fn file_of(bytes: &[u8]) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, bytes).unwrap();
    file
}

fn version(clock: u64) -> Version {
    Version { term: 1, clock, origin: 1 }
}

/// Returns a record whose `key` begins with its database.
fn string<'a>(key: &'a str, value: &'a str, clock: u64) -> RecordRef<'a> {
    let body = BodyRef::String(value.as_bytes());
    RecordRef {
        key: key.as_bytes(),
        version: version(clock),
        expires_at: None,
        body,
        is_plain: false,
    }
}

/// Returns a piece as a node saves it at the time `at`. A floor is a database and a clock.
fn piece(at: WallMillis, floors: &[(u8, u64)], records: &[RecordRef<'_>]) -> Vec<u8> {
    let mut piece = vec![0, 0];
    piece.extend(reading_at(WallMillis(at.0 - 10_000)).to_le_bytes());
    piece.push(floors.len().try_into().unwrap());
    for (db, clock) in floors {
        piece.push(*db);
        piece.extend(version(*clock).to_bytes());
    }
    for record in records {
        put_record(&mut piece, *record);
    }
    piece
}

fn snapshot(taken_at: WallMillis, pieces: &[Vec<u8>]) -> Vec<u8> {
    let storage = MemoryStorage::default();
    let head = SnapshotHead { node: NodeId(1), taken_at, clock: 0 };
    let mut writer = SnapshotWriter::begin(&storage, head).unwrap();
    for piece in pieces {
        writer.put(piece).unwrap();
    }
    writer.commit().unwrap();
    storage.read("snapshot").unwrap().unwrap()
}

fn keys(cluster: &Cluster) -> Vec<String> {
    Contents::of(&mut cluster.client(0)).0.into_keys().collect()
}

/// Returns the keys that a successful import has added, found, and skipped as expired.
#[track_caller]
fn counts(summary: &Summary) -> [usize; 3] {
    assert_eq!(summary.code, Some(0), "{summary:?}");
    ["keys", "existing", "expired"].map(|it| summary.counts[it].to_string().parse().unwrap())
}

#[test]
fn the_files_of_three_running_nodes_add_all_types_and_replace_nothing() {
    let [source, cluster] = [3, 2].map(|count| Cluster::started(count, &[]));
    let client = &mut source.client(0);
    run(client, "SET flushed 1; FLUSHALL; SET deleted 1; DEL deleted");
    fill(client);
    run(client, "FUNCTION FLUSH; HEXPIRE hash 600 FIELDS 1 a; COPY large:set taken");
    run(client, "COPY large:set {tag}set DB 2; COPY large:set {}odd}");
    for number in 0..3 {
        run(&mut source.client(number), "SAVE");
    }
    for side in [&source, &cluster] {
        run(&mut side.client(0), "MSET string:1 new list new taken new");
    }
    let expected = Contents::of(client);
    let total = expected.0.len();
    let files: Vec<_> = source.nodes.iter().map(|node| node.data().join("snapshot")).collect();
    let summary = Import::start(&cluster, &files.iter().map(text).collect::<Vec<_>>()).finish();
    assert_eq!(counts(&summary), [total - 3, total + 3, 0]);
    Contents::of(&mut cluster.client(1)).assert_equals(&expected);
}

#[test]
fn flushed_deleted_and_expired_records_stay_away() {
    let records = [
        string("\0flushed", "v", 3),
        string("\0kept", "v", 4),
        string("\x01flushed-during-the-save", "v", 5),
        string("\x01kept", "v", 6),
        RecordRef { body: BodyRef::Tombstone, ..string("\0deleted", "", 7) },
        RecordRef { expires_at: Some(JUNE), ..string("\0expired", "v", 8) },
    ];
    let pieces = [piece(JUNE, &[(255, 3)], &records), piece(JUNE, &[(255, 3), (1, 5)], &[])];
    let file = file_of(&snapshot(JUNE, &pieces));
    let cluster = Cluster::started(1, &[]);
    assert_eq!(counts(&import_file(&cluster, file.path())), [2, 0, 1]);
    assert_eq!(keys(&cluster), ["0/kept", "1/kept"]);

    run(&mut cluster.client(0), "MSET deleted new expired new flushed new");
    let mut command = program();
    command.args(["import", "-"]).stdin(file.reopen().unwrap());
    assert_eq!(counts(&Import::spawn(&mut command, &cluster).finish()), [0, 2, 1]);
    assert_eq!(keys(&cluster).len(), 5);
}

#[test]
fn the_file_with_the_newest_data_wins_and_a_dry_run_shows_the_ages() {
    let day = |number: u64| JUNE.saturating_add(number * DAY_MILLIS);
    let saved_again = file_of(&snapshot(day(9), &[piece(JUNE, &[], &[string("\0k", "old", 1)])]));
    let newer = file_of(&snapshot(day(1), &[piece(day(1), &[], &[string("\0k", "new", 2)])]));
    let files = [text(&saved_again), text(&newer)];
    let cluster = Cluster::started(1, &[]);
    let table = cluster.nodes[0].cli(&["import", "--dry-run", files[0]]).stdout;
    let table = String::from_utf8(table).unwrap();
    assert!(table.contains("d old, as of 2026-06-01"), "{table}");
    assert_eq!(keys(&cluster), [""; 0]);

    let summary = Import::start(&cluster, &files).finish();
    assert_eq!(counts(&summary), [1, 1, 0]);
    assert_eq!(cluster.client(0).run(&["GET", "k"]), bulk("new"));
    let oldest = &summary.counts["snapshots"][1];
    assert_eq!(oldest["as_of"], "2026-06-01T00:00:00.000Z");
    assert!(oldest["age_seconds"].as_f64() > Some(86_400.0), "{oldest}");

    let other = file_of(b"REDIS0011");
    for extra in [files[0], "--dry-run"] {
        Import::start(&cluster, &[extra, text(&other)]).finish().assert_failed(2, "snapshots");
    }
}

#[test]
fn the_intact_parts_of_a_damaged_file_are_imported() {
    let large = "x".repeat(2 << 20);
    let records = [string("\0a", "v", 1), string("\0b", &large, 1), string("\0c", "v", 1)];
    let whole = snapshot(JUNE, &records.map(|record| piece(JUNE, &[], &[record])));
    let with = |at: usize, bytes: &[u8]| [&whole[..at], bytes, &whole[at + bytes.len()..]].concat();
    let first_piece = 52;
    let cluster = Cluster::started(1, &[]);
    for (bytes, note, expected) in [
        (with(13, b"?"), "52 bytes at offset 0", "0/a 0/b 0/c"),
        (with(first_piece, &[0; 20]), "at offset 52", "0/b 0/c"),
        (with(first_piece, &[0xff; 4]), "at offset 52", "0/b 0/c"),
        (with(whole.len() - 5, b"?"), "is damaged", "0/a 0/b"),
        (whole[..whole.len() - 4].to_vec(), "is truncated", "0/a 0/b 0/c"),
        (whole[..1000].to_vec(), "is truncated", "0/a"),
        (whole[..21].to_vec(), "is truncated", ""),
    ] {
        let summary = import_file(&cluster, file_of(&bytes).path());
        summary.assert_failed(1, note);
        summary.assert_failed(1, "only the intact parts were imported");
        assert_eq!(summary.counts["snapshots"][0]["damaged"], true);
        assert_eq!(keys(&cluster).join(" "), expected, "{note}");
        run(&mut cluster.client(0), "FLUSHALL");
    }
    let mut later = with(19, b"2");
    let checksum = xxhash_rust::xxh3::xxh3_64(&later[12..first_piece]);
    later[4..12].copy_from_slice(&checksum.to_le_bytes());
    import_file(&cluster, file_of(&later).path()).assert_failed(1, "later release");
    assert_eq!(keys(&cluster), [""; 0]);
}

#[test]
fn a_value_that_is_too_large_leaves_the_existing_key() {
    let large = "x".repeat(2 << 20);
    let file = file_of(&snapshot(JUNE, &[piece(JUNE, &[], &[string("\0k", &large, 1)])]));
    let cluster = Cluster::started(1, &["client.max_value_size=1MiB"]);
    run(&mut cluster.client(0), "SET k new");
    import_file(&cluster, file.path()).assert_failed(1, "client.max_value_size");
    assert_eq!(cluster.client(0).run(&["GET", "k"]), bulk("new"));
}

#[test]
fn a_large_collection_appears_whole_and_yields_to_a_concurrent_write() {
    let cluster = Cluster::started(1, &[]);
    let client = &mut cluster.client(0);
    for number in 0..400 {
        run(client, &format!("HSET large {number} {}", "x".repeat(50_000)));
    }
    run(client, "SAVE");
    let file = file_of(&fs::read(cluster.nodes[0].data().join("snapshot")).unwrap());
    // Returns the summary of an import that was suspended for `command`, with a part staged.
    let mut import_around = |command: &[&str]| {
        wait_for("the import is caught between two steps", || {
            run(client, "FLUSHALL");
            let import = Import::start(&cluster, &[text(&file)]);
            let staged = wait_for("a key appears", || client.run(&["RANDOMKEY"]).text());
            import.signal("STOP");
            let is_caught = (20..300).contains(&client.run(&["HLEN", &staged]).int().unwrap());
            if is_caught {
                assert_eq!(client.run(&["EXISTS", "large"]), Reply::Int(0));
                assert!(client.run(&["TTL", &staged]).int() > Some(0));
                assert_eq!(client.run(command), ok());
            }
            import.signal("CONT");
            Some(import.finish()).filter(|_| is_caught)
        })
    };
    import_around(&["FLUSHALL"]).assert_failed(1, "evicted or deleted");
    assert_eq!(keys(&cluster), [""; 0]);
    assert_eq!(counts(&import_around(&["SET", "large", "new"])), [0, 1, 0]);
    assert_eq!(keys(&cluster), ["0/large"]);
    assert_eq!(client.run(&["GET", "large"]), bulk("new"));
}
