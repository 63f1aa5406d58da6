//! The index of a large hash that counts its expired fields without visiting them.
//!
//! It is a second sequence, with the expiry of each field that has one, in ascending order. Its
//! first item is the time 0, so that it is never empty.

use chickadee_base::types::{BlocksMut, BlocksRef, WallMillis};

use super::item::{Item, Layout};
use super::leaves::Leaves;
use super::sequence::{ItemOrder, Location, Sequence, SequenceShape};

const SHAPE: SequenceShape =
    SequenceShape { layout: Layout::Text, tables: 4, order: ItemOrder::Positional };

fn encoded(time: u64) -> Vec<u8> {
    Layout::Text.item(&time.to_be_bytes(), &[])
}

fn time_of(item: &Item<'_>) -> u64 {
    item.name.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Returns the location after all earlier times.
fn locate(index: Sequence<'_>, time: u64) -> Location {
    index.partition(|item| time_of(item) < time)
}

/// Returns the number of fields that have expired by `now`.
pub(super) fn count_expired(blocks: BlocksRef<'_>, now: WallMillis) -> usize {
    let index = Sequence::new(blocks, SHAPE);
    index.position_from_start(locate(index, now.0)).saturating_sub(1)
}

/// Returns the earliest expiry that has not passed by `now`.
pub(super) fn first_from(blocks: BlocksRef<'_>, now: WallMillis) -> Option<WallMillis> {
    let index = Sequence::new(blocks, SHAPE);
    let first = index.from(index.at_item(locate(index, now.0))).next()?;
    Some(WallMillis(time_of(&first)))
}

/// Creates the index from the expiries of all fields.
pub(super) fn build(blocks: &mut dyn BlocksMut, mut times: Vec<u64>) {
    times.push(0);
    times.sort_unstable();
    let items: Vec<u8> = times.into_iter().flat_map(encoded).collect();
    Leaves { blocks, shape: SHAPE }.fill_leaves(&items);
}

/// Replaces the expiry of a field. The time 0 stands for no expiry.
pub(super) fn replace(blocks: &mut dyn BlocksMut, old: u64, new: u64) {
    let mut index = Leaves { blocks, shape: SHAPE };
    if old == new {
        return;
    }
    if old > 0 {
        let view = index.view();
        let location = view.at_item(locate(view, old));
        let found = view.from(location).next().filter(|item| time_of(item) == old);
        if let Some(length) = found.map(|item| item.len) {
            index.remove(location, length, 1);
        }
    }
    if new > 0 {
        let location = index.view().partition(|item| time_of(item) <= new);
        index.insert(location, &encoded(new));
    }
}
