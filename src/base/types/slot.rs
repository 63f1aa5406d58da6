//! Slots: the 16,384 parts of the key space, and sets of them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of slots, as in Redis Cluster.
pub const SLOTS: u16 = 16_384;

/// One of the 16,384 slots: CRC16 of a key, or of its hash tag, modulo 16,384.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Slot(u16);

impl Slot {
    /// Slot 0.
    pub const FIRST: Self = Self(0);
    /// The highest slot.
    pub const LAST: Self = Self(SLOTS - 1);

    /// Returns the slot with this number; `None` at 16,384 and above.
    pub const fn new(number: u16) -> Option<Self> {
        if number < SLOTS { Some(Self(number)) } else { None }
    }

    /// Returns the slot of a hash: its value modulo 16,384.
    pub const fn from_hash(hash: u16) -> Self {
        Self(hash % SLOTS)
    }

    /// Returns the slot's number.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// Returns the slot's number as an index into a table of all slots.
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns all slots in ascending order.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator {
        (0..SLOTS).map(Self)
    }

    /// Returns this slot and all later ones, in ascending order.
    pub fn onward(self) -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator {
        (self.0..SLOTS).map(Self)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Slot({})", self.0)
    }
}

impl<'de> Deserialize<'de> for Slot {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = u16::deserialize(deserializer)?;
        Self::new(number).ok_or_else(|| serde::de::Error::custom("slot out of range"))
    }
}

const WORDS: usize = SLOTS as usize / 64;

/// A set of slots: a bitmap of 2 KiB.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SlotSet(Box<[u64; WORDS]>);

impl SlotSet {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self(Box::new([0; WORDS]))
    }

    /// Creates the set of all slots.
    pub fn full() -> Self {
        Self(Box::new([u64::MAX; WORDS]))
    }

    /// Creates the set of `first` and all later slots.
    pub fn onward(first: Slot) -> Self {
        let mut set = Self::full();
        let (word, bit) = Self::word_and_bit(first);
        set.0[..word].fill(0);
        set.0[word] = !(bit - 1);
        set
    }

    /// Creates a set from a bitmap in which slot 0 is the lowest bit of the first word.
    pub fn from_words(words: impl Iterator<Item = u64>) -> Self {
        let mut set = Self::new();
        set.0.iter_mut().zip(words).for_each(|(own, word)| *own = word);
        set
    }

    /// Adds a slot. Returns `true` if it was not in the set.
    pub fn insert(&mut self, slot: Slot) -> bool {
        let (word, bit) = Self::word_and_bit(slot);
        let was = self.0[word] & bit;
        self.0[word] |= bit;
        was == 0
    }

    /// Removes a slot. Returns `true` if it was in the set.
    pub fn remove(&mut self, slot: Slot) -> bool {
        let (word, bit) = Self::word_and_bit(slot);
        let was = self.0[word] & bit;
        self.0[word] &= !bit;
        was != 0
    }

    /// Returns whether the slot is in the set.
    pub fn contains(&self, slot: Slot) -> bool {
        let (word, bit) = Self::word_and_bit(slot);
        self.0[word] & bit != 0
    }

    /// Returns the number of slots in the set.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Returns the slots of the set in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        self.0.iter().enumerate().flat_map(|(index, word)| {
            let base = u16::try_from(index * 64).unwrap_or(0);
            let mut left = *word;
            std::iter::from_fn(move || {
                let bit = u16::try_from(left.trailing_zeros()).unwrap_or(0);
                // Clears the lowest set bit, if there is one.
                let rest = left & left.checked_sub(1)?;
                left = rest;
                Some(Slot(base + bit))
            })
        })
    }

    /// Adds every slot of `other`.
    pub fn union_with(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0.iter()) {
            *mine |= theirs;
        }
    }

    /// Removes every slot that is not in `other`.
    pub fn intersect_with(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0.iter()) {
            *mine &= theirs;
        }
    }

    /// Returns the slots that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let mut both = self.clone();
        both.intersect_with(other);
        both
    }

    /// Removes every slot of `other`.
    pub fn subtract(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0.iter()) {
            *mine &= !theirs;
        }
    }

    /// Returns the number of slots that are in this set and not in `other`.
    pub fn count_outside(&self, other: &Self) -> usize {
        let words = self.0.iter().zip(other.0.iter());
        words.map(|(mine, theirs)| (mine & !theirs).count_ones() as usize).sum()
    }

    /// Adds the slots from `first` to `last`, inclusive.
    fn insert_range(&mut self, first: Slot, last: Slot) {
        let (first_word, first_bit) = Self::word_and_bit(first);
        let (last_word, last_bit) = Self::word_and_bit(last);
        for word in first_word..=last_word {
            let from = if word == first_word { !(first_bit - 1) } else { u64::MAX };
            let to = if word == last_word { last_bit | (last_bit - 1) } else { u64::MAX };
            self.0[word] |= from & to;
        }
    }

    const fn word_and_bit(slot: Slot) -> (usize, u64) {
        (slot.index() / 64, 1 << (slot.0 % 64))
    }

    /// Returns a hash of the set that is the same on all nodes.
    pub fn fingerprint(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.0.map(u64::to_le_bytes).as_flattened())
    }
}

impl Default for SlotSet {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SlotSet({} slots)", self.len())
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        let mut set = Self::new();
        for slot in slots {
            set.insert(slot);
        }
        set
    }
}

impl Serialize for SlotSet {
    /// Writes the set as a list of inclusive (first, last) ranges. This is compact if many of the
    /// slots are adjacent.
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut ranges: Vec<(Slot, Slot)> = Vec::new();
        for (base, word) in (0..SLOTS).step_by(64).zip(self.0.iter()) {
            let mut left = *word;
            while left != 0 {
                let start = left.trailing_zeros();
                let end = start + (left >> start).trailing_ones();
                left &= u64::MAX.checked_shl(end).unwrap_or(0);
                let slot = |bit| Slot(base + u16::try_from(bit).unwrap_or(0));
                match ranges.last_mut() {
                    Some((_, last)) if last.0 + 1 == slot(start).0 => *last = slot(end - 1),
                    _ => ranges.push((slot(start), slot(end - 1))),
                }
            }
        }
        ranges.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SlotSet {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ranges = Vec::<(Slot, Slot)>::deserialize(deserializer)?;
        // Overlapping ranges are refused to bound the work: otherwise each of thousands of ranges
        // could cover all slots.
        let in_order = ranges.iter().all(|(first, last)| first <= last)
            && ranges.windows(2).all(|pair| matches!(pair, [(_, last), (next, _)] if last < next));
        if !in_order {
            return Err(serde::de::Error::custom("slot ranges out of order"));
        }
        let mut set = Self::new();
        for (first, last) in ranges {
            set.insert_range(first, last);
        }
        Ok(set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_round_trips_as_ranges() {
        let mut set: SlotSet = (10..20).chain(16_380..16_384).filter_map(Slot::new).collect();
        let bytes = postcard::to_stdvec(&set).unwrap();
        assert!(bytes.len() < 16);
        assert_eq!(postcard::from_bytes::<SlotSet>(&bytes).unwrap(), set);
        set.remove(Slot::new(12).unwrap());
        assert_ne!(postcard::from_bytes::<SlotSet>(&bytes).unwrap(), set);
        assert_eq!(set.len(), 13);
    }

    #[test]
    fn ranges_are_joined_and_split_across_words() {
        let ranges = [(0, 0), (2, 63), (65, 127), (129, 320), (383, 384), (16_000, 16_383)];
        let set: SlotSet =
            ranges.iter().flat_map(|(first, last)| *first..=*last).map(Slot).collect();
        let bytes = postcard::to_stdvec(&set).unwrap();
        assert_eq!(postcard::from_bytes::<Vec<(u16, u16)>>(&bytes).unwrap(), ranges);
        assert_eq!(postcard::from_bytes::<SlotSet>(&bytes).unwrap(), set);
    }

    #[test]
    fn overlapping_or_unordered_ranges_are_rejected() {
        let slots = |numbers: &[(u16, u16)]| {
            let ranges: Vec<_> = numbers.iter().map(|(a, b)| (Slot(*a), Slot(*b))).collect();
            postcard::from_bytes::<SlotSet>(&postcard::to_stdvec(&ranges).unwrap())
        };
        assert_eq!(slots(&[(1, 2), (4, 4)]).unwrap().len(), 3);
        assert!(slots(&[(0, 9), (9, 10)]).is_err());
        assert!(slots(&[(5, 6), (0, 1)]).is_err());
        assert!(slots(&[(6, 5)]).is_err());
    }

    #[test]
    fn onward_includes_the_first_slot() {
        for first in [0, 1, 63, 64, 65, 16_383] {
            let first = Slot::new(first).unwrap();
            assert_eq!(SlotSet::onward(first), first.onward().collect());
        }
    }

    #[test]
    fn a_slot_out_of_range_is_refused() {
        let bytes = postcard::to_stdvec(&16_384u16).unwrap();
        assert!(postcard::from_bytes::<Slot>(&bytes).is_err());
    }
}
