//! Decides how a program runs: a command, a script, or the commands of a `MULTI`.
//!
//! The decision depends only on the program's keys and the client's port.
//! `dispatch::start` carries it out.
//!
//! # Decision: one function plans how a program runs
//!
//! Commands, scripts and `MULTI` then agree on when they need key locks. The price: a `MULTI` under
//! key locks copies its arguments once more.
//!
//! *Rejected:* running everything on a write buffer, which would slow down commands on one slot.

use chickadee_base::ring::slot_of;
use chickadee_base::types::Slot;
use chickadee_command::CommandSpec;
use chickadee_command::table::parse::{keys, reads_other_keys};

/// The port on which a command arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Commands on the whole keyspace, such as `DBSIZE` and `SCAN`, cover the whole cluster.
    Client,
    /// Commands on the whole keyspace cover this node only: cluster clients ask every node.
    Cluster,
}

/// The slots of a program's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeySpan {
    /// No key ties the program to a slot.
    Unbound,
    OneSlot(Slot),
    /// The named keys are in this slot, but patterns may select others, as in `SORT`.
    Patterns(Slot),
    ManySlots,
}

impl KeySpan {
    /// Returns the span of a single command.
    pub(crate) fn of_command(spec: &CommandSpec, args: &[&[u8]]) -> Self {
        match Self::Unbound.with_keys(keys(spec, args)) {
            // Without keys any slot will do: the command's handler reports the bad arguments.
            Self::Unbound => Self::OneSlot(slot_of(b"")),
            span if reads_other_keys(spec, args) => span.with_patterns(),
            span => span,
        }
    }

    /// Returns the span with these keys added.
    pub(crate) fn with_keys<'k>(mut self, names: impl IntoIterator<Item = &'k [u8]>) -> Self {
        for name in names {
            match self {
                Self::Unbound => self = Self::OneSlot(slot_of(name)),
                Self::OneSlot(slot) | Self::Patterns(slot) if slot == slot_of(name) => {}
                Self::OneSlot(_) | Self::Patterns(_) | Self::ManySlots => return Self::ManySlots,
            }
        }
        self
    }

    /// Returns the span of a program that also reads keys which it does not name.
    pub(crate) const fn with_patterns(self) -> Self {
        if let Self::OneSlot(slot) = self { Self::Patterns(slot) } else { self }
    }
}

/// The way in which a program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// As one operation at the primary of this slot.
    OneSlot(Slot),
    /// As a transaction under key locks.
    Locked,
    /// Not at all: the cluster port allows only one slot.
    CrossSlot,
}

/// Returns how a program runs.
pub(crate) const fn plan(keys: KeySpan, port: Port) -> Plan {
    match (keys, port) {
        (KeySpan::ManySlots, Port::Cluster) => Plan::CrossSlot,
        (KeySpan::Patterns(_), Port::Client) | (KeySpan::ManySlots | KeySpan::Unbound, _) => {
            Plan::Locked
        }
        (KeySpan::OneSlot(slot) | KeySpan::Patterns(slot), _) => Plan::OneSlot(slot),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_follows_from_the_keys_and_the_port() {
        let span =
            |names: &[&str]| KeySpan::Unbound.with_keys(names.iter().map(|it| it.as_bytes()));
        let one = span(&["a", "{a}b"]);
        let many = span(&["a", "b", "a"]);
        let at_slot = Plan::OneSlot(slot_of(b"a"));
        for (keys, port, expected) in [
            (one, Port::Client, at_slot),
            (one, Port::Cluster, at_slot),
            (one.with_patterns(), Port::Client, Plan::Locked),
            (one.with_patterns(), Port::Cluster, at_slot),
            (many, Port::Client, Plan::Locked),
            (many, Port::Cluster, Plan::CrossSlot),
            (many.with_patterns(), Port::Cluster, Plan::CrossSlot),
            (span(&[]), Port::Client, Plan::Locked),
            (span(&[]), Port::Cluster, Plan::Locked),
        ] {
            assert_eq!(plan(keys, port), expected, "{keys:?} {port:?}");
        }
    }
}
