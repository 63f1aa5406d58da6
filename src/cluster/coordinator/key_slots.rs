//! Finds the slot of a command's keys. Keys of several slots make the command a transaction.

use crate::cluster::{ClusterHandle, CommandCall, Port, StartResult};
use crate::command::Id;
use crate::command::table::parse::{keys, only_key, reads_other_keys};
use crate::resp::errors;
use crate::ring::slot_of;
use crate::store::KeyPlace;

use super::call::operation_of;

impl ClusterHandle {
    /// Starts a command that does not fan out. It is normally a single operation if its keys share
    /// a slot. It is a transaction if they do not, or if it reads keys that its arguments do not
    /// name (`SORT` with patterns), provided that it came from the client port and the cluster
    /// level has transactions.
    pub(in crate::cluster) fn resolve_slot(
        &self,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        if let Some(name) = only_key(call.row, call.args).filter(|_| call.row.id != Id::SortRo) {
            let place = call.place.filter(|place| place.is_of(call.db, name));
            let slot = place.map_or_else(|| slot_of(name), KeyPlace::slot);
            return self.route_operation(call, operation_of(call, slot), out);
        }
        let mut slots = keys(call.row, call.args).map(slot_of);
        // Without keys any slot will do: the command's handler reports the bad arguments.
        let slot = slots.next().unwrap_or_else(|| slot_of(b""));
        let is_spread = slots.any(|other| other != slot);
        let needs_locks = is_spread || reads_other_keys(call.row, call.args);
        if needs_locks && call.port == Port::Client && self.shared.has_transactions() {
            return self.start_transaction(call);
        }
        if is_spread {
            // Transactions over several slots do not exist at cluster level 1, and are not allowed
            // on the cluster port. A read on the client port can still run here on values fetched
            // from the primaries, unless it has too many keys. Anything else is refused.
            return self
                .start_gathered(call)
                .unwrap_or_else(|| call.refuse(errors::CROSSSLOT, out));
        }
        self.route_operation(call, operation_of(call, slot), out)
    }
}
