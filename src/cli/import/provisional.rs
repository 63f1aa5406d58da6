//! Imports the file `provisional-writes` of a release up to 0.7.0.
//!
//! A client cannot see when a key was written. So the file's sets, deletions and flushes replace
//! whatever the cluster has, also later writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chickadee_base::ring::slot_of;
use chickadee_base::types::{Db, Slot, WallMillis};
use chickadee_command::rdb::ValueKind;
use chickadee_node::persist::provisional_file::{
    ProvisionalWrite, ProvisionalWrites, WritePurpose,
};

use crate::cli::failure::Failure;
use crate::cli::import::batch::{Batch, Purpose, SourceKey, database};
use crate::cli::import::input::Input;
use crate::cli::import::job::Job;
use crate::cli::import::report::Report;
use crate::cli::import::source::scan_page;
use crate::cli::import::target::Target;

/// A string and its expiry.
type StoredString = (Bytes, Option<WallMillis>);

/// The effect of a file's writes. The flushes come first.
#[derive(Debug, Default)]
struct Effect {
    /// The flushed slots, each with its database, or `None` for all.
    flushes: BTreeSet<(Slot, Option<Db>)>,
    /// The last state of each key, by slot.
    keys: BTreeMap<Slot, BTreeMap<(Db, Bytes), Option<StoredString>>>,
}

impl Effect {
    /// Combines the writes, and reports those that the file lacks.
    fn of(file: ProvisionalWrites, report: &Report) -> Self {
        let mut effect = Self::default();
        for (slot, write, purpose) in file.writes {
            let keys = effect.keys.entry(slot).or_default();
            let is_substitute = purpose == WritePurpose::Invalidate;
            match write {
                ProvisionalWrite::Key { db, name, value, expires_at, .. } => {
                    if is_substitute {
                        let key = SourceKey { db: db.get().into(), name: name.to_vec() };
                        report.fail(&key, "the file lacks its value, so it is deleted");
                    }
                    keys.insert((db, name), value.map(|value| (value, expires_at)));
                }
                // In a file of 0.4.0, such a flush stands for unlisted writes.
                ProvisionalWrite::Flush { .. } if is_substitute => {}
                ProvisionalWrite::Flush { db, .. } => {
                    keys.retain(|(of, _), _| db.is_some_and(|db| db != *of));
                    effect.flushes.insert((slot, db));
                }
            }
        }
        let unlisted = file.unlisted.into_values().fold(0, u64::saturating_add);
        if unlisted > 0 {
            report.fail(&format_args!("{unlisted} other writes"), "the file has only their number");
        }
        effect
    }

    fn describe(&self) -> String {
        let keys = || self.keys.values().flat_map(BTreeMap::values);
        let sets = keys().flatten().count();
        let slots: BTreeSet<_> = self.flushes.iter().map(|(slot, _)| slot).collect();
        format!(
            "sets: {sets}, deletions: {}, flushed slots: {}",
            keys().count() - sets,
            slots.len()
        )
    }

    /// Deletes the keys of the flushed slots in one database.
    async fn flush(&self, target: &mut Target<'_>, db: Db) -> Result<(), Failure> {
        let flushes = self.flushes.iter().filter(|(_, of)| of.is_none_or(|of| of == db));
        let slots: BTreeSet<Slot> = flushes.map(|(slot, _)| *slot).collect();
        let mut cursor = (!slots.is_empty()).then(|| b"0".to_vec());
        while let Some(position) = cursor {
            let reply = target.run(db, &[b"SCAN", &position, b"COUNT", b"1000"]).await?;
            let unscanned = |why| Failure::Failed(format!("the flushes were not applied: {why}"));
            let (next, names) = reply.and_then(scan_page).map_err(unscanned)?;
            let mut batch = Batch::default();
            for name in names.iter().filter(|name| slots.contains(&slot_of(name))) {
                batch.push_one(db, name, Purpose::Deletion, &[b"DEL", name]);
            }
            target.store(&batch).await?;
            cursor = (next != b"0").then_some(next);
        }
        Ok(())
    }

    async fn apply(&self, job: Job<'_>) -> Result<(), Failure> {
        let mut target = job.target();
        for db in (0..job.nodes.databases().into()).filter_map(database) {
            self.flush(&mut target, db).await?;
        }
        let mut batch = Batch::default();
        for ((db, name), state) in self.keys.values().flatten() {
            let set = Purpose::Value(ValueKind::String);
            match state {
                _ if db.get() >= job.nodes.databases() => {
                    let key = SourceKey { db: db.get().into(), name: name.to_vec() };
                    job.report.fail(&key, "the cluster lacks its database");
                }
                None => batch.push_one(*db, name, Purpose::Deletion, &[b"DEL", name]),
                Some((value, None)) => batch.push_one(*db, name, set, &[b"SET", name, value]),
                Some((value, Some(expiry))) => {
                    let at = expiry.0.to_string();
                    batch.push_one(*db, name, set, &[b"SET", name, value, b"PXAT", at.as_bytes()]);
                }
            }
            if batch.is_full() {
                target.store(&std::mem::take(&mut batch)).await?;
            }
        }
        target.store(&batch).await
    }
}

/// Imports a file whose first pass has begun. A dry run only describes it.
pub(super) async fn import(
    job: Job<'_>,
    input: &mut Input,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let file = ProvisionalWrites::decode(input.peek(usize::MAX).await?);
    let name = input.name();
    let file = file.ok_or_else(|| format!("{name}: damaged; nothing was imported"));
    let effect = Effect::of(file.map_err(Failure::Failed)?, job.report);
    let contents = effect.describe();
    job.report.note(&format!("{name}: {contents}. They replace later writes too."));
    if is_dry_run { Ok(()) } else { job.unless_stopped(effect.apply(job)).await? }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_covers_the_earlier_writes_of_its_database_and_missing_writes_are_failures() {
        let slot = Slot::new(7).unwrap();
        let set = |db, name: &'static str| {
            let (db, value) = (database(db).unwrap(), Some("v".into()));
            ProvisionalWrite::Key { db, name: name.into(), since: 0, value, expires_at: None }
        };
        let flush = |db| ProvisionalWrite::Flush { slot, db, since: 0 };
        let writes = [set(0, "flushed"), set(1, "elsewhere"), flush(database(0)), set(0, "later")];
        let mut writes: Vec<_> = writes.map(|write| (slot, write, WritePurpose::Repeat)).into();
        writes.push((slot, flush(None), WritePurpose::Invalidate));
        let report = Report::new();
        let effect =
            Effect::of(ProvisionalWrites { writes, unlisted: [(slot, 3)].into() }, &report);
        let names: Vec<_> = effect.keys[&slot].keys().map(|(_, name)| name.clone()).collect();
        assert_eq!(names, ["later", "elsewhere"]);
        assert_eq!(effect.flushes, [(slot, database(0))].into());
        assert_eq!(effect.describe(), "sets: 2, deletions: 0, flushed slots: 1");
        assert_eq!(report.failed(), 1);
    }
}
