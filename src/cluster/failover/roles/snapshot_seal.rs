//! The life of a snapshot's copies, and the times at which this node answers no write.
//!
//! ```text
//!  LOADING ──► SEALED ──────────────► OPEN ──────────────► CLOSED
//!     │        the mark is revoked     ▲     the stop      writes a final snapshot
//!     └──── no final copies ───────────┘
//! ```
//!
//! A snapshot is *final* if its node had begun to refuse writes before the save, so a primary could
//! go on only by striking it. After the restart, the final copies that the node still holds are
//! therefore current, whatever their age. The node is *sealed* until it has revoked that mark on
//! disk. Until then it answers no write, and neither claims nor syncs a slot, so a crash loses
//! nothing.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chickadee_base::hlc;
use chickadee_base::types::SlotSet;
use chickadee_peer::wire::roster::{Load, Rank, RankedCopies};
use chickadee_system::runtime::tasks::lock;

use super::Roles;
use super::old_copies::{limit_to, slots_in};
use super::roster_store::{SnapshotId, SnapshotMark};
use crate::fault_injection::Rule;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stage {
    pub(crate) load: Load,
    pub(crate) is_sealed: bool,
    /// Whether a quorum has confirmed the roster since the start.
    is_confirmed: bool,
    is_closed: bool,
    /// Whether keys of the last run are missing, as far as a folder without a roster tells.
    pub(crate) has_crashed: bool,
}

#[derive(Debug)]
pub(crate) struct WriteGate {
    stage: Mutex<Stage>,
    /// Follows from `stage`.
    is_open: AtomicBool,
}

impl WriteGate {
    pub(super) fn new(is_sealed: bool) -> Self {
        Self { stage: Mutex::new(Stage { is_sealed, ..Stage::default() }), is_open: false.into() }
    }

    pub(crate) fn stage(&self) -> Stage {
        *lock(&self.stage)
    }

    /// Returns whether this node answers replicated writes. Call it under the slot's lock.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::SeqCst)
    }

    fn update(&self, change: impl FnOnce(&mut Stage)) {
        let stage = &mut *lock(&self.stage);
        change(stage);
        let is_ready = stage.load == Load::Done && !stage.is_sealed && stage.is_confirmed;
        let is_closed = stage.is_closed && !Rule::FinalRefusesWrites.is_broken();
        self.is_open.store(is_ready && !is_closed, Ordering::SeqCst);
    }

    pub(crate) fn set_load(&self, load: Load) {
        self.update(|stage| stage.load = load);
    }

    pub(crate) fn set_crashed(&self, has_crashed: bool) {
        self.update(|stage| stage.has_crashed = has_crashed);
    }

    pub(crate) fn confirm(&self) {
        self.update(|stage| stage.is_confirmed = true);
    }

    /// Refuses all further writes, so that the next snapshot is final.
    pub(crate) fn close(&self) {
        self.update(|stage| stage.is_closed = true);
    }
}

/// The copies of this node at the start of a snapshot.
#[derive(Debug)]
pub struct SnapshotContents {
    /// The hybrid clock up to which the snapshot has the writes.
    pub clock: u64,
    in_sync: SlotSet,
    copies: RankedCopies,
    is_final: bool,
}

impl Roles {
    /// Returns whether this node has copies from its snapshot that it does not serve with yet.
    pub(crate) fn is_recovering(&self) -> bool {
        let stage = self.gate.stage();
        let old = || self.reports.old_slots(&self.context.store);
        stage.load != Load::Done
            || stage.is_sealed
            || !self.old_copies.restored_among(&old()).is_empty()
    }

    /// Revokes the mark of the final snapshot. Returns `false` if the disk has not stored that
    /// within `timeout`, or the node is loading or stopping.
    pub(crate) async fn unseal(&self, timeout: Duration) -> bool {
        let is_due = self.roster_store.update(|stored| {
            let stage = self.gate.stage();
            let is_due = stage.is_sealed && stage.load == Load::Done && !stage.is_closed;
            if let Some(mark) = stored.snapshot.as_mut().filter(|_| is_due)
                && !Rule::MarkIsRevoked.is_broken()
            {
                mark.sealed = SlotSet::new();
            }
            is_due
        });
        if is_due && self.roster_store.stored(timeout).await {
            self.gate.update(|stage| stage.is_sealed = false);
            self.reports.changed();
            self.request_round();
        }
        !self.gate.stage().is_sealed
    }

    /// Ends the load of `file`, if any.
    ///
    /// Unless it `is_whole`, its copies rank below all others, and only those without another
    /// holder are current. They are reported, because they may lack keys.
    pub(crate) fn finish_load(&self, file: Option<SnapshotId>, is_whole: bool) {
        let _roster_stays = self.lock_view();
        let view = self.context.view();
        let store = &self.context.store;
        let loaded = store.slots_where(|header| header.copy.is_old());
        let mark = self.roster_store.read(|stored| stored.snapshot.clone());
        let (mut copies, mut current) = match (file, mark) {
            (None, _) => (Vec::new(), SlotSet::new()),
            (Some(file), Some(mark)) if mark.file == file => (mark.copies, mark.sealed),
            // The file predates the roster, or a crash has preceded its mark.
            (Some(file), mark) => {
                let earlier = mark.iter().flat_map(|it| &it.copies).map(|(rank, _)| *rank).min();
                let number = earlier.map_or(0, |rank| rank.number);
                let rank = Rank { number, clock: file.clock.max(1) };
                (
                    vec![(earlier.filter(|it| *it == Rank::VOID).unwrap_or(rank), loaded)],
                    SlotSet::new(),
                )
            }
        };
        if !Rule::StruckIsOld.is_broken() {
            current.intersect_with(&view.roster.slots_of(view.me));
        }
        if !is_whole {
            let others = view.roster.holders.iter().filter(|(node, _)| **node != view.me);
            others.for_each(|(_, slots)| current.subtract(slots));
            self.count_rolled_back(current.len());
            for (rank, _) in &mut copies {
                rank.clock = rank.clock.min(1);
            }
        }
        for (rank, slots) in &copies {
            for slot in slots.iter() {
                let mut shard = store.lock(slot);
                // The file has no piece for an empty slot.
                if !shard.header(slot).copy.is_old() {
                    shard.header_mut(slot).copy.keep_from_before(rank.clock.max(1));
                }
                if current.contains(slot) {
                    shard.receipts.note_discontinuity(None, self.context.clock.now());
                    shard.header_mut(slot).copy.restore();
                }
            }
            self.old_copies.add(*rank, slots, true);
        }
        self.gate.set_load(Load::Done);
        self.reports.changed();
        self.request_round();
    }

    /// Describes the snapshot that begins now; `None` if this node has no copy.
    pub(crate) fn snapshot_contents(&self) -> Option<SnapshotContents> {
        let is_final = self.gate.stage().is_closed;
        self.context.store.pass_locks();
        let number = self.context.view().roster.id.number;
        let clock = hlc::reading_at(self.context.wall());
        let in_sync = self.own_report().in_sync;
        let mut copies = self.ranked_copies();
        if !in_sync.is_empty() {
            copies.push((Rank { number, clock }, in_sync.clone()));
        }
        (!copies.is_empty()).then_some(SnapshotContents { clock, in_sync, copies, is_final })
    }

    /// Stores the mark of a snapshot that has been written. Returns whether that has succeeded.
    pub(crate) async fn mark_snapshot(
        &self,
        file: SnapshotId,
        contents: SnapshotContents,
        timeout: Duration,
    ) -> bool {
        let SnapshotContents { in_sync, mut copies, is_final, .. } = contents;
        {
            let _roster_stays = self.lock_view();
            // The file may have only a part of a copy that was dropped or replaced meanwhile.
            let old = self.ranked_copies();
            let mut sealed = self.own_report().in_sync.intersection(&in_sync);
            let mut whole = slots_in(&old);
            whole.union_with(&sealed);
            limit_to(&mut copies, &whole);
            if old.iter().any(|(rank, _)| *rank == Rank::VOID) {
                let is_void = |slots: &SlotSet| slots.intersection(&sealed).is_empty();
                copies.iter_mut().filter(|it| is_void(&it.1)).for_each(|it| it.0 = Rank::VOID);
            }
            self.roster_store.update(|stored| {
                if !is_final && !stored.is_sealed() {
                    sealed = SlotSet::new();
                }
                stored.snapshot = Some(SnapshotMark { file, copies, sealed });
            });
        }
        self.roster_store.stored(timeout).await
    }
}
