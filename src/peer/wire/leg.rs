//! Legs: one node's share of a pipeline, or of a command on many keys, in one request.
//!
//! The receiver first reserves keys, then runs operations, and then releases slots. Any of the
//! three may be empty. It answers as for a bundle. A part with run times and a [`LegSummary`]
//! follow the operations' parts.

use bytes::BufMut;
use chickadee_base::types::{NodeId, Slot};
use serde::{Deserialize, Serialize};

use super::bundle::{parts, put};
use super::message::{BundleReceipts, PrimaryHint};
use super::raw::Raw;

/// Identifies the reservations of one wave of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReservationId(pub u64);

/// A request to reserve keys, run operations and release slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leg<'a> {
    /// The way in which the operations run.
    pub kind: LegKind,
    /// The owner of the reservations, under which the operations run.
    pub reservation: Option<ReservationId>,
    /// The keys to reserve, each encoded by [`WantedKey::put`]. The first refusal ends them.
    #[serde(borrow)]
    pub reserve: Raw<'a>,
    /// The memory that must be available, or else no key is reserved.
    pub bytes: u64,
    /// The operations: a `wire::bundle`.
    #[serde(borrow)]
    pub operations: Raw<'a>,
    /// The request for the operations' receipts.
    pub receipts: Option<BundleReceipts>,
    /// The slots to release. One in which an operation was refused stays reserved.
    pub release: Vec<Slot>,
}

impl Leg<'_> {
    /// Creates a leg that does nothing.
    pub const fn empty(kind: LegKind, reservation: Option<ReservationId>) -> Self {
        Self {
            kind,
            reservation,
            reserve: Raw(&[]),
            bytes: 0,
            operations: Raw(&[]),
            receipts: None,
            release: Vec::new(),
        }
    }
}

/// The way in which the operations of a leg run. None of them waits for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LegKind {
    /// In order, up to the first that is refused.
    Ordered,
    /// Like `Ordered`. They only read, and the answer has the ages of their keys.
    Timed,
    /// Their keys are reserved, so a refusal stops only the later ones on its slot.
    Reserved,
}

/// The commands that a reservation keeps from a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveMode {
    /// Writes.
    Shared,
    /// Reads and writes.
    Exclusive,
    /// Like `Shared`, and refused if the key exists.
    IfMissing,
}

/// A key to reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WantedKey<'a> {
    /// Its slot.
    pub slot: Slot,
    /// The kind of reservation.
    pub mode: ReserveMode,
    /// The command's `blocking::tolerance`.
    pub tolerance: u8,
    /// The stored key: the number of the database, then the name.
    pub key: &'a [u8],
}

impl<'a> WantedKey<'a> {
    /// Appends a part with `slot u16 | mode u8 | tolerance u8 | key | name`. The key may be just
    /// the number of the database, if `name` follows.
    #[inline]
    pub fn put(self, name: &[u8], out: &mut Vec<u8>) {
        put(out, |out| {
            out.put_u16_le(self.slot.get());
            out.extend_from_slice(&[self.mode as u8, self.tolerance]);
            out.extend_from_slice(self.key);
            out.extend_from_slice(name);
        });
    }

    /// Iterates over encoded keys, up to the first that is malformed.
    #[inline]
    pub fn all(encoded: &'a [u8]) -> impl Iterator<Item = Self> {
        parts(encoded).map_while(|part| {
            let (&[low, high, mode, tolerance], key) = part.split_first_chunk()?;
            let modes = [ReserveMode::Shared, ReserveMode::Exclusive, ReserveMode::IfMissing];
            let slot = Slot::new(u16::from_le_bytes([low, high])).filter(|_| !key.is_empty())?;
            Some(Self { slot, mode: *modes.get(usize::from(mode))?, tolerance, key })
        })
    }

    /// Returns the key without its database.
    pub fn name(&self) -> &'a [u8] {
        self.key.get(1..).unwrap_or_default()
    }
}

/// The reason why a key was not reserved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The receiver is not the slot's primary.
    NotPrimary(Option<PrimaryHint>),
    /// The key is reserved or locked, or other requests wait in its slot.
    Taken,
    /// A blocked client is about to take the key's item.
    Turn,
    /// The key exists, and was to be reserved only if it is missing.
    Exists,
    /// The command would fail with this error.
    Error(String),
}

/// The last part of the answer to a leg.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegSummary<'a> {
    /// The position of the first key that was not reserved, and the reason.
    pub refusal: Option<(u32, Refusal)>,
    /// For each timed operation, the microseconds since its keys changed, as a `u32`.
    #[serde(borrow)]
    pub ages: Raw<'a>,
}

impl<'a> LegSummary<'a> {
    /// Appends the summary as a part.
    pub fn put(&self, out: &mut Vec<u8>) {
        put(out, |out| super::encoding::append(out, self).expect("a summary is plain data"));
    }

    /// Decodes the content of that part.
    pub fn decode(part: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(part).ok()
    }

    /// Iterates over the ages.
    pub fn ages(&self) -> impl Iterator<Item = u32> + use<'a> {
        self.ages.0.as_chunks().0.iter().map(|age| u32::from_le_bytes(*age))
    }
}

/// A reserved key that passes to the next primary of its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservedKey {
    /// The node that runs the commands.
    pub coordinator: NodeId,
    /// The reservation.
    pub id: ReservationId,
    /// The key's slot.
    pub slot: Slot,
    /// The hash by which the key is locked.
    pub hash: u64,
    /// Whether reads wait too.
    pub is_exclusive: bool,
}
