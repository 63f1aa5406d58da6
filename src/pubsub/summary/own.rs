//! The summary of this node's subscriptions, and the leases that peers hold on it.
//!
//! The summary has two parts: a filter that was built from all subscriptions, and the entries added
//! since that build. An *entry* here is the hash of a channel name or of a prefix. Additions are
//! announced to the lease holders, and removals take effect only at the next build, which comes at
//! most every two seconds. So a holder's copy may cover too much, but covers every subscription
//! that this node has confirmed to its client.
//!
//! Each addition costs a call to every holder, so each build sets a budget of 64 to 1,024
//! additions, depending on the number of subscriptions. Beyond the budget, a name's leading letters
//! are added as a prefix: for `reply:1f3a` that is `reply`, which also covers all later channels
//! that start with it. Beyond twice the budget, the summary covers every channel.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::types::channel::ChannelKind;
use chickadee_base::types::{Generation, Instant, NodeId};
use chickadee_peer::wire::summary::{SummaryEntry, SummaryFilter, SummaryUpdate, SummaryVersion};

use crate::limits::{SUMMARY_ADDITIONS_MAX, SUMMARY_ADDITIONS_MIN, SUMMARY_LEASE_GRANTED};

/// The minimum time between two builds.
const BUILD_INTERVAL: Duration = Duration::from_secs(2);

/// The time that each subscription adds to `BUILD_INTERVAL`, because a build reads them all.
const BUILD_INTERVAL_PER_NAME: Duration = Duration::from_micros(200);

/// The budget of additions grows by one for this many subscriptions, so that it keeps pace with the
/// interval between builds.
const NAMES_PER_ADDITION: usize = 128;

/// A peer's permission to trust this node's summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The peer.
    pub holder: NodeId,
    /// The end of the lease.
    pub until: Instant,
}

/// New entries, and the leases whose holders may lack them.
#[derive(Debug)]
pub struct Announcement {
    /// The new entries.
    pub entries: Vec<SummaryEntry>,
    /// The leases whose holders must get them.
    pub leases: Vec<Lease>,
    /// The total number of entries in this announcement and all earlier ones, which serves as its
    /// sequence number.
    pub(super) sequence: u64,
}

/// This node's summary. It is not maintained until a peer first requests it.
#[derive(Debug, Default)]
pub(super) struct OwnSummary {
    /// The number of builds.
    builds: u64,
    /// The filter of the last build.
    filter: Option<SummaryFilter>,
    /// The entries added since the last build.
    additions: Vec<SummaryEntry>,
    /// The number of additions per build that cover exactly their channel or pattern. After that
    /// many, names are added by their leading letters.
    budget: usize,
    /// Whether the subscriptions have changed since the last build.
    has_changed: bool,
    /// The earliest time of the next build.
    next_build: Instant,
    /// The end of each peer's lease.
    leases: BTreeMap<NodeId, Instant>,
    unannounced: Vec<SummaryEntry>,
    /// The number of entries that have ever needed an announcement.
    sequence: u64,
}

impl OwnSummary {
    /// Covers a new channel or pattern. Returns whether that needs an announcement.
    pub(super) fn add(&mut self, kind: ChannelKind, name: &[u8]) -> bool {
        if self.filter.is_none() {
            return false;
        }
        self.has_changed = true;
        let letters = name.split(|byte| !byte.is_ascii_alphabetic()).next().unwrap_or_default();
        let exact = entry_of(kind, name);
        let family = SummaryEntry::prefix(letters);
        let everything = SummaryEntry::prefix(b"");
        // Check only the additions. A match in the filter may be a false positive, which the older
        // filter of a lease holder need not share.
        if self.additions.iter().rev().any(|entry| [exact, family, everything].contains(entry)) {
            return false;
        }
        let entry = match self.additions.len() {
            count if count < self.budget => exact,
            count if count < 2 * self.budget => family,
            _ => everything,
        };
        self.additions.push(entry);
        if self.leases.is_empty() {
            return false;
        }
        self.unannounced.push(entry);
        self.sequence += 1;
        true
    }

    /// Records that the next build can omit a channel or pattern.
    pub(super) const fn note_removal(&mut self) {
        self.has_changed = true;
    }

    /// Returns whether [`Self::build`] must precede the next grant.
    pub(super) fn needs_build(&self, now: Instant) -> bool {
        self.filter.is_none() || self.has_changed && now >= self.next_build
    }

    /// Builds the filter from all `count` subscriptions.
    pub(super) fn build<'n>(
        &mut self,
        names: impl Iterator<Item = (ChannelKind, &'n [u8])>,
        count: usize,
        now: Instant,
    ) {
        self.budget = SUMMARY_ADDITIONS_MAX.min(SUMMARY_ADDITIONS_MIN + count / NAMES_PER_ADDITION);
        let mut filter = SummaryFilter::with_capacity(count + self.budget);
        names.for_each(|(kind, name)| filter.insert(entry_of(kind, name)));
        self.filter = Some(filter);
        self.builds += 1;
        self.additions.clear();
        self.has_changed = false;
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.next_build = now + BUILD_INTERVAL + BUILD_INTERVAL_PER_NAME * count;
    }

    /// Grants or extends a lease, and returns the parts of the summary that `known` lacks.
    pub(super) fn grant(
        &mut self,
        holder: NodeId,
        known: Option<SummaryVersion>,
        generation: Generation,
        now: Instant,
    ) -> SummaryUpdate {
        if self.leases.insert(holder, now + SUMMARY_LEASE_GRANTED).is_none() {
            self.leases.retain(|_, until| *until > now);
        }
        let version =
            SummaryVersion { generation, build: self.builds, additions: self.additions.len() };
        let missing = known
            .filter(|known| known.generation == generation && known.build == self.builds)
            .and_then(|known| self.additions.get(known.additions..));
        let filter = if missing.is_some() { None } else { self.filter.clone() };
        SummaryUpdate { version, filter, additions: missing.unwrap_or(&self.additions).to_vec() }
    }

    /// Takes the entries that await an announcement. A peer that gets its lease later receives them
    /// with the grant.
    pub(super) fn take_announcement(&mut self, now: Instant) -> Announcement {
        self.leases.retain(|_, until| *until > now);
        let leases = self.leases.iter().map(|(&holder, &until)| Lease { holder, until }).collect();
        let entries = std::mem::take(&mut self.unannounced);
        Announcement { entries, leases, sequence: self.sequence }
    }

    /// Returns the sequence number of the announcement that covers all current subscriptions.
    pub(super) const fn sequence(&self) -> u64 {
        self.sequence
    }
}

/// Returns the entry for a subscription. A pattern is represented by its literal prefix. Plain and
/// shard channels of the same name share an entry.
fn entry_of(kind: ChannelKind, name: &[u8]) -> SummaryEntry {
    if kind == ChannelKind::Pattern {
        SummaryEntry::prefix(literal_prefix(name))
    } else {
        SummaryEntry::name(name)
    }
}

/// Returns the text of a pattern before its first special character.
pub(crate) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\')).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use chickadee_command::glob;
    use proptest::prelude::*;

    use super::*;

    const START: Instant = Instant::from_origin(Duration::ZERO);

    /// Returns an empty summary with one lease, and the holder's copy of it.
    fn leased() -> (OwnSummary, SummaryUpdate) {
        let mut own = OwnSummary::default();
        own.build(std::iter::empty(), 0, START);
        let update = own.grant(NodeId(1), None, Generation(1), START);
        (own, update)
    }

    /// Subscribes to all names. Returns the number of announced entries, and the holder's filter.
    fn announce(names: &[String]) -> (usize, SummaryFilter) {
        let (mut own, update) = leased();
        let announced = names.iter().filter(|it| own.add(ChannelKind::Plain, it.as_bytes()));
        let announced = announced.count();
        let mut filter = update.filter.unwrap();
        own.take_announcement(START).entries.into_iter().for_each(|entry| filter.insert(entry));
        assert!(names.iter().all(|name| filter.covers(name.as_bytes())));
        (announced, filter)
    }

    #[test]
    fn fresh_channels_are_announced_as_one_family() {
        let names: Vec<String> = (0..5000).map(|number| format!("reply:{number}")).collect();
        let (announced, filter) = announce(&names);
        assert_eq!(announced, SUMMARY_ADDITIONS_MIN + 1);
        assert!(!filter.covers(b"news"));
    }

    #[test]
    fn fresh_channels_without_a_family_end_in_a_summary_of_everything() {
        let letters =
            |number: u32| number.to_string().bytes().map(|it| char::from(it + 49)).collect();
        let names: Vec<String> = (0..5000).map(letters).collect();
        let (announced, filter) = announce(&names);
        assert_eq!(announced, 2 * SUMMARY_ADDITIONS_MIN + 1);
        assert!(filter.covers(b"news"));
    }

    #[test]
    fn a_renewal_carries_only_what_the_holder_lacks() {
        let (mut own, first) = leased();
        assert!(own.add(ChannelKind::Plain, b"a") && !own.add(ChannelKind::Plain, b"a"));
        let second = own.grant(NodeId(1), Some(first.version), Generation(1), START);
        assert_eq!((second.filter, second.additions), (None, vec![SummaryEntry::name(b"a")]));
        let third = own.grant(NodeId(1), Some(second.version), Generation(1), START);
        assert_eq!((third.filter, third.additions), (None, Vec::new()));
        let restarted = own.grant(NodeId(1), Some(third.version), Generation(2), START);
        assert!(restarted.filter.is_some() && restarted.additions.len() == 1);
        assert!(!own.needs_build(START) && own.needs_build(START + BUILD_INTERVAL));
    }

    #[test]
    fn nothing_is_announced_once_all_leases_have_ended() {
        let (mut own, _) = leased();
        assert!(own.add(ChannelKind::Plain, b"a"));
        assert_eq!(own.take_announcement(START + SUMMARY_LEASE_GRANTED).leases, []);
        assert!(!own.add(ChannelKind::Plain, b"b"));
    }

    proptest! {
        #[test]
        fn a_pattern_covers_every_channel_that_it_matches(
            pattern in r"[ab*?\[\]^\\-]{0,5}",
            channels in proptest::collection::vec(r"[ab*\[\\]{0,4}", 50),
        ) {
            let mut filter = SummaryFilter::with_capacity(1);
            filter.insert(entry_of(ChannelKind::Pattern, pattern.as_bytes()));
            for channel in channels.iter().map(String::as_bytes) {
                prop_assert!(filter.covers(channel) || !glob::matches(pattern.as_bytes(), channel));
            }
        }
    }
}
