//! The columns of a row that tell the cluster how to treat a command: its keyspace events and its
//! properties.
//!
//! They are looked up by [`Id`], because a command may write under the id of another one
//! (`Keyspace::begins`), and the writes of a transaction carry only that id.

use chickadee_base::types::Event;

use crate::table::{BEHAVIORS, Id};

/// A way in which a command differs from the usual. Most commands have none. Unlike flags,
/// properties are never reported to clients.
#[derive(Clone, Copy, Debug)]
pub enum Property {
    // The work of a command. Without `FAST`, it is assumed to visit all items of its values.
    /// Is so frequent and simple that the quarantine neither hashes nor times it.
    Plain,
    /// Lacks `FAST`, but its work depends only on its arguments.
    NeverSlow,
    /// Has `FAST`, but its work can grow with the stored values.
    MayBeSlow,
    /// Lacks `FAST`, but usually accesses only one place in each value.
    PointAccess,
    /// At most copies a value's bytes, and does not visit its items.
    CopiesValue,
    /// Has work that grows with the product of its values' sizes.
    Quadratic,

    // The effect on values.
    /// Replaces the whole value of its only key, so the old value counts as free memory.
    ReplacesValue,
    /// Stores plain strings, which may be evicted before older keys, unless it has a condition or
    /// is part of a script or a transaction.
    StoresPlain,
    /// Removes its keys whatever their values, so a transaction does not fetch those.
    RemovesKeys,
    /// Removes as much as it adds, so it may briefly exceed the memory limit.
    FreesSource,
    /// Moves one item from its first key to its second.
    MovesItem,
    /// Does not block, but takes items that blocked clients may be waiting for.
    Pops,

    // Notifications, `WATCH` and blocked clients.
    /// Sends `expire` too if it stores a string with a new expiry.
    ReportsExpiry,
    /// May remove a whole collection as a shortcut for removing all its items. Its own event then
    /// precedes that of the removal.
    EmptiesByRemoval,
    /// Edits an existing collection without changing it for `WATCH`.
    Silent,
    /// Makes an earlier silent edit count for `WATCH`, when its event is announced.
    EndsSilence,
    /// Wakes the next blocked client although it has no event.
    WakesNext,
    /// Wakes blocked clients as if its key had been removed.
    WakesAll,

    // The trace, from which a transaction learns the blocks of a large value that it needs.
    /// Chooses items with `Keyspace::random`. Its optional count follows the key.
    Random,
    /// Is left out of a trace, because the commands after it would not find the value.
    Untraced,
    /// Is traced with the traced key in place of each of its keys. It would otherwise miss the
    /// other keys, or take the value away from the commands after it.
    TracedOnOneKey,

    // Reads.
    /// Fans out, but must see all writes of a transaction or none.
    SnapshotRead,
    /// Only reads, but cannot be answered by a replica.
    PrimaryOnly,
    /// Examines a key's metadata at its primary, and is not sampled as usage. Tools send such
    /// commands for every key, so their samples would displace those of real traffic.
    Introspection,
    /// May write, but is sampled as a read.
    SampledAsRead,
}

impl Property {
    const fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// The events and properties of one row.
#[derive(Clone, Copy)]
pub(super) struct Behavior {
    properties: u32,
    write_event: Option<Event>,
    removal_event: Event,
    /// Whether the row has the event column, even if that names no event.
    pub(super) declares_event: bool,
}

impl Behavior {
    /// The behavior of a row without these columns.
    pub(super) const USUAL: Self =
        Self { properties: 0, write_event: None, removal_event: Event::Del, declares_event: false };

    pub(super) const fn on_write(self, write_event: Option<Event>) -> Self {
        Self { write_event, declares_event: true, ..self }
    }

    pub(super) const fn on_removal(self, removal_event: Event) -> Self {
        Self { removal_event, ..self }
    }

    pub(super) const fn with(self, property: Property) -> Self {
        Self { properties: self.properties | property.bit(), ..self }
    }
}

impl Id {
    /// Returns whether the command's row lists this property.
    #[inline]
    pub const fn has(self, property: Property) -> bool {
        BEHAVIORS[self as usize].properties & property.bit() != 0
    }

    /// Returns the event for a value that the command writes.
    #[inline]
    pub const fn write_event(self) -> Option<Event> {
        BEHAVIORS[self as usize].write_event
    }

    /// Returns the event for a key that the command removes.
    #[inline]
    pub const fn removal_event(self) -> Event {
        BEHAVIORS[self as usize].removal_event
    }
}
