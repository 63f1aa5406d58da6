//! Repairs single hash fields that may have expired in the cluster too early, so that the source
//! need not dump their hash.
//!
//! The fields are fetched together with the source's replication offset. Their values become
//! commands, which are applied when the import reaches that offset. No command moves data between
//! fields, so the commands on the hash are replayed meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chickadee_base::resp::Reply;

use crate::cli::failure::Failure;
use crate::cli::import::batch::SourceKey;
use crate::cli::import::fetch::{Fetcher, Group, Read};
use crate::cli::import::job::FETCH_KEYS;
use crate::cli::import::link::Command;
use crate::cli::import::source::Source;

/// The number of fields that one command fetches.
const FETCH_FIELDS: usize = 64;

/// The memory of the scheduled repairs. Beyond it, whole hashes are fetched.
const SCHEDULED_BYTES: usize = 64 << 20;

/// A command that gives a field the state that it had at `offset`.
pub(super) struct Repair {
    offset: u64,
    pub(super) key: SourceKey,
    pub(super) command: Command,
}

#[derive(Default)]
pub(super) struct StaleFields {
    due: BTreeMap<SourceKey, BTreeSet<Vec<u8>>>,
    /// The repairs by ascending offset, their number for each key, and their memory.
    scheduled: VecDeque<Repair>,
    counts: BTreeMap<SourceKey, usize>,
    bytes: usize,
}

impl Repair {
    fn size(&self) -> usize {
        self.key.name.len()
            + self.command.iter().map(|it| it.len() + size_of_val(it)).sum::<usize>()
    }
}

impl StaleFields {
    pub(super) fn mark(&mut self, key: &SourceKey, field: Vec<u8>) {
        self.due.entry(key.clone()).or_default().insert(field);
    }

    /// Returns whether one of the keys has a field that waits for its repair.
    pub(super) fn concern(&self, keys: &[SourceKey]) -> bool {
        keys.iter().any(|key| self.due.contains_key(key) || self.counts.contains_key(key))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.due.is_empty() && self.scheduled.is_empty()
    }

    /// Drops all repairs, and returns their keys.
    pub(super) fn abandon(&mut self) -> Vec<SourceKey> {
        let Self { due, counts, .. } = std::mem::take(self);
        due.into_keys().chain(counts.into_keys()).collect()
    }

    /// Takes the next repair, if the commands up to `offset` include all that precede it.
    pub(super) fn poll(&mut self, offset: u64) -> Option<Repair> {
        let repair = self.scheduled.pop_front_if(|repair| repair.offset <= offset)?;
        self.bytes -= repair.size();
        if let Some((key, count @ 2..)) = self.counts.remove_entry(&repair.key) {
            self.counts.insert(key, count - 1);
        }
        Some(repair)
    }

    /// Fetches the marked fields. Returns the keys that must be fetched whole instead.
    pub(super) async fn fetch(
        &mut self,
        fetcher: &mut Fetcher<'_>,
        source: &mut Source,
    ) -> Result<Vec<SourceKey>, Failure> {
        let mut parts = Vec::new();
        for (key, fields) in &self.due {
            for fields in fields.iter().cloned().collect::<Vec<_>>().chunks(FETCH_FIELDS) {
                parts.push((key.clone(), fields.len().to_string(), fields.to_vec()));
            }
        }
        let mut whole = Vec::new();
        for parts in parts.chunks(FETCH_KEYS) {
            let mut groups = Vec::new();
            for (key, count, fields) in parts {
                let values: Vec<&[u8]> = vec![b"HMGET", &key.name];
                let expiries: Vec<&[u8]> =
                    vec![b"HPEXPIRETIME", &key.name, b"FIELDS", count.as_bytes()];
                groups.push(Vec::from([values, expiries].map(|mut args| {
                    args.extend(fields.iter().map(Vec::as_slice));
                    Read { key, args }
                })));
            }
            for ((key, _, fields), group) in parts.iter().zip(fetcher.read(source, &groups).await?)
            {
                if self.bytes > SCHEDULED_BYTES || self.schedule(key, fields, &group).is_none() {
                    whole.push(key.clone());
                }
            }
        }
        self.due.clear();
        Ok(whole)
    }

    /// Schedules the repairs for fetched fields. Returns `None` if the source has refused them.
    fn schedule(
        &mut self,
        key: &SourceKey,
        fields: &[Vec<u8>],
        group: &Group<Reply>,
    ) -> Option<()> {
        let [Reply::Array(values), Reply::Array(expiries)] = group.values.as_slice() else {
            return None;
        };
        let owned = |args: &[&[u8]]| args.iter().map(|arg| arg.to_vec()).collect();
        let name = key.name.as_slice();
        for (index, field) in fields.iter().enumerate() {
            let command = match (values.get(index)?, expiries.get(index)?) {
                (Reply::Null, _) | (_, Reply::Integer(-2)) => owned(&[b"HDEL", name, field]),
                (Reply::Bulk(value), Reply::Integer(-1)) => owned(&[b"HSET", name, field, value]),
                (Reply::Bulk(value), Reply::Integer(at)) => {
                    let at = at.to_string();
                    owned(&[b"HSETEX", name, b"PXAT", at.as_bytes(), b"FIELDS", b"1", field, value])
                }
                _ => return None,
            };
            let repair = Repair { offset: group.offset, key: key.clone(), command };
            self.bytes += repair.size();
            *self.counts.entry(key.clone()).or_default() += 1;
            let place = self.scheduled.partition_point(|it| it.offset <= group.offset);
            self.scheduled.insert(place, repair);
        }
        Some(())
    }
}
