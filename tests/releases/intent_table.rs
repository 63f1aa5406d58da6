//! A snapshot that a release took during transactions opens, and their intents are resolved as that
//! release resolves them.

use std::path::Path;
use std::{fs, thread};

use crate::release::{fixtures, recorded_releases};
use crate::stored::{Contents, assert_reads, contents, import_snapshots, opened, read};
use crate::support::{Cluster, PROGRAM};

/// The folder of these fixtures, within those of a release. It has the same layout.
pub(crate) const FOLDER: &str = "interrupted";

const WRITERS: usize = 4;
const KEYS_PER_WRITER: usize = 8;

/// Runs `SAVE` while clients commit transactions over several slots, and returns their keys. No two
/// writes have the same value, if each call has its own `round`.
pub(crate) fn save_during_transactions(cluster: &Cluster, round: usize) -> Vec<String> {
    let keys: Vec<_> = (0..WRITERS * KEYS_PER_WRITER).map(|it| format!("key:{it}")).collect();
    let mut saver = cluster.client(0);
    thread::scope(|scope| {
        let writers: Vec<_> = keys
            .chunks(KEYS_PER_WRITER)
            .map(|keys| {
                let mut client = cluster.client(0);
                scope.spawn(move || {
                    for step in 0..200 {
                        let pairs: Vec<_> = keys
                            .iter()
                            .map(|key| format!("{key} <{key}/{round}/{step}>"))
                            .collect();
                        let write = format!("MSET {}", pairs.join(" "));
                        // A single node commits without an intent table, unless the transaction
                        // publishes.
                        for line in ["MULTI", &write, "PUBLISH steps done", "EXEC"] {
                            read(&mut client, line);
                        }
                    }
                })
            })
            .collect();
        while !writers[0].is_finished() {
            read(&mut saver, "SAVE");
            if !intent_tables(&fs::read(cluster.nodes[0].data().join("snapshot")).unwrap())
                .is_empty()
            {
                break;
            }
        }
    });
    keys
}

/// Returns the values of the intent tables in a snapshot file. An intent table is a record of kind
/// 1 whose key has three bytes and begins with 0xff. The 12 bytes after the kind are the version.
fn intent_tables(snapshot: &[u8]) -> Vec<&[u8]> {
    let intent_table_at = |at: usize| {
        let key = snapshot[at..].strip_prefix(&[1])?.get(12..)?;
        let value = key.strip_prefix(&[3, 0, 0, 0, 0xff])?.get(2..)?;
        let (length, value) = value.split_first_chunk()?;
        value.get(..u32::from_le_bytes(*length) as usize)
    };
    (0..snapshot.len()).filter_map(intent_table_at).collect()
}

/// Returns whether the fixture's snapshot has one of the values of `contents` in an intent table
/// and nowhere else. A node can then read that value only if it applies the intent.
pub(crate) fn has_value_only_in_an_intent_table(fixture: &str, contents: &Contents) -> bool {
    let snapshot = fs::read(fixtures(fixture).join("data/snapshot")).unwrap();
    let intent_tables = intent_tables(&snapshot).concat();
    contents.reads.iter().any(|(_, value)| {
        let count =
            |bytes: &[u8]| bytes.windows(value.len()).filter(|it| *it == value.as_bytes()).count();
        count(&intent_tables) == 1 && count(&snapshot) == 1
    })
}

#[test]
fn the_committed_intents_in_a_snapshot_of_every_release_are_applied() {
    let all = recorded_releases().into_iter().map(|release| format!("{release}/{FOLDER}"));
    let recorded: Vec<_> = all.filter(|fixture| fixtures(fixture).exists()).collect();
    assert!(!recorded.is_empty(), "no snapshot with an intent table is recorded");
    for fixture in recorded {
        let contents = contents(&fixture);
        assert!(has_value_only_in_an_intent_table(&fixture, &contents), "{fixture}");
        let cluster = opened(Path::new(PROGRAM), &fixture);
        assert_reads(&mut cluster.client(0), &fixture, &contents);
    }
}

#[test]
fn an_import_skips_the_intent_tables_and_warns_of_their_intents() {
    let cluster = Cluster::started(1, &[]);
    let summary = import_snapshots(&cluster, &[format!("52cd4e5/{FOLDER}/data/snapshot")]);
    assert!(summary["warnings"].to_string().contains("a transaction was in progress"), "{summary}");
    let keys = read(&mut cluster.client(0), "KEYS *");
    assert!(keys.split(' ').all(|key| key.starts_with("key:")), "{keys}");
}
