//! Sums keys, bytes, reads and evictions by prefix, for a bounded number of prefixes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chickadee_peer::wire::usage::{PrefixCounts, PrefixRow, PrefixTable};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::log::{Outcome, Window};
use super::prefix::fold;

/// The number of prefixes at which the less significant half (see `significance`) is dropped, and
/// its counts are added to `PrefixTally::other`.
const COUNTED_MAX: usize = 2_048;
/// The maximum number of prefixes that a node reports for merging with those of other nodes.
const REPORTED_MAX: usize = 256;
/// The maximum number of prefixes that are shown to an `Audience`.
const SHOWN_MAX: usize = 32;
/// The number of different keys that a prefix needs in order to be shown publicly. A prefix of
/// fewer keys could reveal the name of a key.
const DISTINCT_KEYS_MIN: u8 = 8;

/// The reader of a table of prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Anybody who reaches admin HTTP. Prefixes of very few keys are hidden.
    Public,
    /// An operator on the admin socket.
    Operator,
}

#[derive(Debug, Default)]
struct Sums {
    counts: PrefixCounts,
    /// Hashes of different key names with this prefix, up to [`DISTINCT_KEYS_MIN`].
    names: SmallVec<[u64; 2]>,
    /// The sum of the numbers of different keys that the merged tables report for this prefix.
    reported_names: u8,
}

impl Sums {
    fn distinct_keys(&self) -> u8 {
        self.reported_names.saturating_add(u8::try_from(self.names.len()).unwrap_or(u8::MAX))
    }
}

/// The sums of one node's samples, or of the tables of several nodes.
#[derive(Debug, Default)]
pub struct PrefixTally {
    depth: u8,
    prefixes: BTreeMap<String, Sums>,
    /// The sum for keys without a prefix, and for prefixes that were dropped.
    other: PrefixCounts,
    total: PrefixCounts,
    /// A reusable buffer for a prefix.
    buffer: String,
}

impl PrefixTally {
    /// Creates a tally of prefixes with up to `depth` named parts. A *part* is the text between two
    /// separators of a key, and it is *named* if it still contains a letter after `prefix::fold`
    /// has replaced its ids by `*`.
    pub fn new(depth: u8) -> Self {
        Self { depth, ..Self::default() }
    }

    /// Adds counts to the prefix of a key.
    pub fn add(&mut self, name: &[u8], counts: &PrefixCounts) {
        self.total.add(counts);
        fold(name, self.depth, &mut self.buffer);
        if self.buffer.is_empty() {
            return self.other.add(counts);
        }
        let sums = match self.prefixes.get_mut(&self.buffer) {
            Some(sums) => sums,
            None => self.prefixes.entry(self.buffer.clone()).or_default(),
        };
        sums.counts.add(counts);
        if sums.distinct_keys() < DISTINCT_KEYS_MIN {
            let hash = xxh3_64(name);
            if !sums.names.contains(&hash) {
                sums.names.push(hash);
            }
        }
        if self.prefixes.len() >= COUNTED_MAX {
            self.keep_most_significant(COUNTED_MAX / 2);
        }
    }

    /// Adds the rates of the reads and evictions that were sampled in a window of time.
    pub fn add_window(&mut self, window: &Window) {
        for (sample, name) in window.samples().filter(|(it, _)| it.outcome != Outcome::Written) {
            self.add(name, &sample.outcome.counts(window.rate(sample.weight.into())));
        }
    }

    /// Adds the table of a node.
    pub fn merge(&mut self, table: PrefixTable) {
        self.total.add(&table.other);
        self.other.add(&table.other);
        for PrefixRow { prefix, distinct_keys, counts } in table.rows {
            self.total.add(&counts);
            let sums = self.prefixes.entry(prefix).or_default();
            sums.counts.add(&counts);
            sums.reported_names = sums.reported_names.saturating_add(distinct_keys);
        }
    }

    /// Returns the table that a node reports.
    pub fn into_reported(self) -> PrefixTable {
        self.into_table(REPORTED_MAX)
    }

    /// Returns the table that `audience` may see. An operator also sees prefixes of fewer than
    /// `DISTINCT_KEYS_MIN` keys, if they account for at least 1% of the keys, bytes, hits, misses
    /// or evictions.
    pub fn into_shown(mut self, audience: Audience) -> PrefixTable {
        let Self { prefixes, other, total, .. } = &mut self;
        prefixes.retain(|_, sums| {
            let is_shown = sums.distinct_keys() >= DISTINCT_KEYS_MIN
                || audience == Audience::Operator
                    && significance(&sums.counts, total) >= WHOLE / 100;
            if !is_shown {
                other.add(&sums.counts);
            }
            is_shown
        });
        self.into_table(SHOWN_MAX)
    }

    /// Returns the most significant prefixes, ordered by bytes.
    fn into_table(mut self, count: usize) -> PrefixTable {
        self.keep_most_significant(count);
        let row = |(prefix, sums): (String, Sums)| PrefixRow {
            prefix,
            distinct_keys: sums.distinct_keys(),
            counts: sums.counts,
        };
        let mut rows: Vec<_> = self.prefixes.into_iter().map(row).collect();
        rows.sort_by_key(|row| Reverse(row.counts.bytes));
        PrefixTable { rows, other: self.other }
    }

    fn keep_most_significant(&mut self, count: usize) {
        let mut all: Vec<_> = std::mem::take(&mut self.prefixes).into_iter().collect();
        all.sort_by_cached_key(|(_, sums)| Reverse(significance(&sums.counts, &self.total)));
        for (_, dropped) in all.drain(count.min(all.len())..) {
            self.other.add(&dropped.counts);
        }
        self.prefixes = all.into_iter().collect();
    }
}

/// The significance that stands for a share of 100%.
const WHOLE: u128 = 1_000_000;

/// Returns the highest share that a prefix has of the keys, bytes, hits, misses or evictions.
fn significance(counts: &PrefixCounts, total: &PrefixCounts) -> u128 {
    let measures = |it: &PrefixCounts| [it.keys, it.bytes, it.hits, it.misses, it.evictions];
    let pairs = measures(counts).into_iter().zip(measures(total));
    pairs.map(|(part, all)| u128::from(part) * WHOLE / u128::from(all.max(1))).max().unwrap_or(0)
}

impl Outcome {
    /// Returns the counts for an `amount` of events with this outcome.
    pub fn counts(self, amount: u64) -> PrefixCounts {
        let none = PrefixCounts::default();
        match self {
            Self::Hit => PrefixCounts { hits: amount, ..none },
            Self::Miss => PrefixCounts { misses: amount, ..none },
            Self::Evicted => PrefixCounts { evictions: amount, ..none },
            Self::Written => none,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bytes: u64) -> PrefixCounts {
        PrefixCounts { keys: 1, bytes, ..PrefixCounts::default() }
    }

    fn shown(nodes: Vec<PrefixTally>, audience: Audience) -> PrefixTable {
        let mut all = PrefixTally::new(1);
        for node in nodes {
            all.merge(node.into_reported());
        }
        all.into_shown(audience)
    }

    fn prefixes(table: &PrefixTable) -> Vec<&str> {
        table.rows.iter().map(|row| row.prefix.as_str()).collect()
    }

    #[test]
    fn a_prefix_of_few_keys_is_shown_only_to_an_operator() {
        let node = |first: u32| {
            let mut tally = PrefixTally::new(1);
            for number in first..first + 4 {
                tally.add(format!("page:{number}").as_bytes(), &key(10));
            }
            (0..100).for_each(|_| tally.add(b"secret:one", &key(1)));
            tally
        };
        let public = shown(vec![node(0), node(4)], Audience::Public);
        assert_eq!((prefixes(&public), public.other.bytes), (vec!["page:"], 200));
        let private = shown(vec![node(0), node(4)], Audience::Operator);
        assert_eq!((prefixes(&private), private.other.bytes), (vec!["secret:", "page:"], 0));
    }

    #[test]
    fn a_flood_of_prefixes_hides_no_large_one_and_loses_no_count() {
        let mut tally = PrefixTally::new(1);
        for number in 0..20_000_u32 {
            let letter =
                |place: u32| char::from(b"aeiouy"[(number / 6_u32.pow(place) % 6) as usize]);
            let word: String = (0..6).map(letter).collect();
            tally.add(format!("{word}:1").as_bytes(), &key(10));
            assert!(tally.prefixes.len() < COUNTED_MAX);
            if number > 10_000 && number % 10 == 0 {
                tally.add(format!("late:{number}").as_bytes(), &key(10));
            }
        }
        let table = shown(vec![tally], Audience::Public);
        assert_eq!(prefixes(&table), ["late:"]);
        assert_eq!((table.rows[0].counts.keys, table.other.keys), (999, 20_000));
    }
}
