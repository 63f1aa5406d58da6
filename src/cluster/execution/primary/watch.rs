//! Determines since when a key has not changed for `WATCH`, from its span (`store::watches`).
//!
//! `WATCH` records the version of a key. `EXEC` compares that with the key's last change, which the
//! primary reports with the lock. The watch of a missing key records the time in place of a
//! version. The key has changed if it may have had a value after that time. The watch of a hash
//! also records when its next field expires.
//!
//! As in Redis, *silent writes* do not count: deleting a missing key, `XSETID`, and the commands of
//! consumer groups. A primary tracks them for at least the last 224 watches of missing keys and
//! streams in each store shard. For an older watch, or after a change of the primary, it assumes a
//! change if:
//!
//! - the key has had a silent write; or
//! - the key is missing, and its slot was flushed or synced since, or has lost an entry that is
//!   newer than the watch.
//!
//! While a slot has traces of a clock that is over 500 ms ahead, the watch of a missing key can
//! miss a value that has expired, was evicted or flushed, or whose tombstone is gone.
//!
//! # Decision: a primary may forget a watch
//!
//! `UNWATCH` and a disconnect then need no message, and watches take bounded memory. The price: a
//! primary that lacks a key's history may abort a transaction needlessly.
//!
//! *Rejected:* replicating watches, which makes each `WATCH` a write. Caching the count of
//! `PFCOUNT` in the value, as Redis does, because a replica could then not answer it.

use chickadee_base::hlc::DRAG_MAX_MILLIS;
use chickadee_base::types::{BodyRef, Kind, Version, WallMillis};
use chickadee_command::{WatchedState, collections};
use chickadee_store::{EntryRef, KeyPlace, Shard};

use crate::events::observers::field_expiry::is_visible;

/// Returns the state of a key that has this entry.
pub(crate) fn state_of(entry: Option<EntryRef<'_>>, now: WallMillis) -> WatchedState {
    let version = entry.map_or(Version::ZERO, EntryRef::version);
    WatchedState::new(version, entry.is_some_and(|entry| is_visible(entry, now)))
}

/// Returns the version after which a key in this state is known to have had only silent writes.
pub(crate) fn last_change(shard: &Shard, place: &KeyPlace, state: WatchedState) -> Version {
    match shard.span_start(place, state) {
        Some(first) => first,
        None if state.is_live => state.version,
        None => state.version.upper_bound(shard.removal_bound(place)),
    }
}

/// Returns whether a key has had no write that counts since a watch began.
pub(crate) fn is_unchanged(
    shard: &Shard,
    place: &KeyPlace,
    watched: WatchedState,
    now: WallMillis,
) -> bool {
    let state = state_of(shard.look(place), now);
    state.continues(watched, last_change(shard, place, state), now)
}

/// Returns the earliest expiry among the live fields of a hash.
fn next_field_expiry(entry: EntryRef<'_>, now: WallMillis) -> Option<WallMillis> {
    let BodyRef::Collection(Kind::Hash, blocks) = entry.body() else { return None };
    collections::next_expiry(blocks, now)
}

/// Starts the watch of a key, and returns the state that `EXEC` will present.
pub(super) fn begin(shard: &mut Shard, place: &KeyPlace, now: WallMillis) -> WatchedState {
    let entry = shard.look(place);
    let state = state_of(entry, now);
    if state.is_live && entry.and_then(EntryRef::kind) != Some(Kind::Stream) {
        let valid_until = entry.and_then(|entry| next_field_expiry(entry, now));
        return WatchedState { valid_until, ..state };
    }
    let first = last_change(shard, place, state);
    shard.begin_span(place, state, first);
    if state.is_live {
        return state;
    }
    let past = first.upper_bound(state.version).upper_bound(shard.removal_bound(place));
    // Later writes must have higher clocks than the watch. But a read must not move this node's
    // clock far ahead, to that of a former primary whose time was wrong.
    let is_reachable = past.clock <= shard.clock_mut().last(now.saturating_add(DRAG_MAX_MILLIS));
    if !is_reachable {
        shard.pin_tombstone(place);
        return state;
    }
    let header = shard.header(place.slot());
    let term = header.copy.term().counter;
    // A replica's own clock may be ahead of the primary's, which stamps the next write.
    let clock = if header.copy.is_primary() {
        shard.clock_mut().tick(now, past.clock)
    } else {
        header.newest_clock()
    };
    WatchedState { version: past.upper_bound(Version { term, clock, origin: u32::MAX }), ..state }
}
