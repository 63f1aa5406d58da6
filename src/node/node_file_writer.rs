//! The one writer of the node file while the node runs.
//!
//! The membership task waits until a renewed generation is on disk, before its first packet.
//! Everything else is noted in rounds. Both change the same file, which is written only when
//! something is new: an idle node does not write.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use crate::hlc;
use crate::membership::service::MemberTable;
use crate::persist::{Files, NodeFile, NodeFileError, Seed};
use crate::runtime::tasks::lock;
use crate::types::{Generation, NodeId};

/// How far ahead of the stamps that a node gives its hybrid clock is reserved in the node file, in
/// milliseconds. It is reserved anew when half of that is used up, which leaves a slow disk
/// seconds. After a crash the stamps begin there.
const CLOCK_RESERVE_MILLIS: u64 = 10_000;

/// Keeps what must survive a restart.
#[derive(Clone)]
pub(super) struct FileKeeper {
    state: Arc<Mutex<State>>,
    files: Files,
    /// The clock's high-water mark at the start, above which this start's stamps are.
    floor: u64,
}

struct State {
    /// The file as it is on disk.
    kept: NodeFile,
    /// As it is to be.
    wanted: NodeFile,
    /// Members that stay in the file even if the member table lacks them.
    remembered: BTreeSet<NodeId>,
    /// Writes that failed since the file was last as wanted.
    failures: u64,
}

/// The high-water mark of the clock, once a node has given the stamp `newest`.
fn reserved(mark: u64, newest: u64) -> u64 {
    let at = |ahead| hlc::reading_at(hlc::wall_of(newest).saturating_add(ahead));
    if mark < at(CLOCK_RESERVE_MILLIS / 2) { at(CLOCK_RESERVE_MILLIS) } else { mark }
}

impl FileKeeper {
    /// A keeper of `file`, which is on disk as it is.
    pub(super) fn new(file: NodeFile, files: Files) -> Self {
        let floor = file.clock_high;
        let state =
            State { kept: file.clone(), wanted: file, remembered: BTreeSet::new(), failures: 0 };
        Self { state: Arc::new(Mutex::new(state)), files, floor }
    }

    /// Notes a renewed generation; it is on disk when this is done.
    pub(super) async fn note_generation(self, generation: Generation) {
        self.update(|file| file.generation = file.generation.max(generation)).await;
    }

    /// Keeps these members in the file, in place of those of the last call.
    pub(super) fn remember(&self, members: BTreeSet<NodeId>) {
        lock(&self.state).remembered = members;
    }

    /// Notes what the members agree on, who they are, and a high-water mark that the clock of this
    /// node will not pass before the next round. `newest` is its last stamp.
    pub(super) async fn note(&self, table: &MemberTable, newest: u64) {
        let mut absent = lock(&self.state).remembered.clone();
        absent.retain(|node| table.last_known().all(|(known, _)| known != *node));
        self.update(|file| {
            if newest > self.floor {
                file.clock_high = reserved(file.clock_high, newest);
            }
            if table.formed {
                file.facts = Some(table.facts.clone());
                file.members.retain(|seed| absent.contains(&seed.node));
                file.members.extend(table.last_known().map(|(node, peer)| Seed { node, peer }));
                file.level = table.level.current;
            }
        })
        .await;
    }

    /// Returns how many writes have failed since the file was last as wanted.
    pub(super) fn failures(&self) -> u64 {
        lock(&self.state).failures
    }

    /// A write that fails is logged and tried again in the next round.
    async fn update(&self, change: impl FnOnce(&mut NodeFile)) {
        {
            let mut state = lock(&self.state);
            change(&mut state.wanted);
            if state.wanted == state.kept {
                state.failures = 0;
                return;
            }
        }
        let state = Arc::clone(&self.state);
        let written = self.files.run(move |storage| {
            let wanted = lock(&state).wanted.clone();
            // Who asked before may have written this as well.
            if wanted != lock(&state).kept {
                wanted.write(storage)?;
                lock(&state).kept = wanted;
            }
            Ok::<(), NodeFileError>(())
        });
        match written.await {
            Ok(()) => lock(&self.state).failures = 0,
            Err(error) => {
                lock(&self.state).failures += 1;
                tracing::error!(%error, "node file could not be written");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::metrics::Metrics;
    use crate::persist::{MemoryStorage, Storage};
    use crate::runtime::tasks::Executor;
    use crate::types::{ClusterFacts, LevelReport, NodeId, WallMillis};

    fn keeper(storage: &MemoryStorage) -> (NodeFile, FileKeeper) {
        let waiting = Metrics::unregistered().cluster.files_waiting;
        let files = Files::new(Arc::new(storage.clone()), Executor::Caller, waiting);
        let file = NodeFile::begin(storage, WallMillis(1), || NodeId(7)).unwrap();
        (file.clone(), FileKeeper::new(file, files))
    }

    fn table() -> MemberTable {
        let facts = ClusterFacts {
            name: "prod".parse().unwrap(),
            replicas: 2,
            virtual_nodes: 256,
            ring_grace: Duration::from_secs(30),
            tombstone_grace: Duration::from_hours(1),
            revision: 4,
            origin: 9,
        };
        MemberTable {
            me: NodeId(7),
            members: Vec::new(),
            facts,
            level: LevelReport { current: 1, ..LevelReport::default() },
            refutations: 0,
            formed: true,
            waiting_for: String::new(),
        }
    }

    /// The phase of a node changes when it pauses; the file went back to what it was at the start
    /// then, and the node that came back formed a cluster of its own beside the old one.
    #[tokio::test]
    async fn a_new_generation_keeps_what_was_noted_before() {
        let storage = MemoryStorage::default();
        let (first, keeper) = keeper(&storage);
        let stamp = hlc::reading_at(WallMillis(1_795_000_000_000));
        keeper.note(&table(), stamp).await;
        keeper.clone().note_generation(Generation(first.generation.0 + 5)).await;
        let kept = NodeFile::read(&storage).unwrap().unwrap();
        assert_eq!(kept.generation, Generation(first.generation.0 + 5));
        assert_eq!(kept.clock_high, reserved(0, stamp));
        assert_eq!(kept.facts, Some(table().facts));
    }

    /// The file was written and synced twice a second, whatever the node did.
    #[tokio::test(start_paused = true)]
    async fn a_file_is_written_when_something_is_new() {
        let storage = MemoryStorage::default();
        let (_, keeper) = keeper(&storage);
        let second = |second: u64| hlc::reading_at(WallMillis(1_795_000_000_000 + second * 1_000));
        keeper.note(&table(), 0).await;
        let mut writes = Vec::new();
        // It stamps for twenty seconds, and not any more.
        for now in 0..60 {
            storage.remove("node").unwrap();
            keeper.note(&table(), second(now.min(20))).await;
            if storage.read("node").unwrap().is_some() {
                writes.push(now);
            }
        }
        assert_eq!(writes, [0, 6, 12, 18]);
    }
}
