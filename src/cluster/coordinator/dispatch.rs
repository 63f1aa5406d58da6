//! Dispatches a client's command by the kind of execution that the command table specifies.

use crate::cluster::primary::eviction::args_len;
use crate::cluster::transient_memory::MEMORY_BUSY;
use crate::cluster::{ClusterHandle, CommandCall, StartResult};
use crate::command::table::spec::Group;
use crate::command::{Id, Runs, blocking};
use crate::limits::READ_AHEAD_MAX;
use crate::peer::Directory;
use crate::resp::errors;
use crate::store::{Access, KeyPlace};
use crate::types::{Db, Slot};

impl ClusterHandle {
    /// Starts a command on keys. Its reply is appended to `out` or delivered later, as the returned
    /// `StartResult` says.
    pub fn start(&self, call: &CommandCall<'_>, out: &mut Vec<u8>) -> StartResult {
        if let Err(error) = call.row.check_level(|| self.shared.level()) {
            return call.refuse(&error, out);
        }
        if !self.shared.transient_memory.has_capacity(args_len(call.args)) {
            return call.refuse(&errors::try_again(MEMORY_BUSY), out);
        }
        let may_join_bundle = matches!(call.row.runs, Runs::Slot | Runs::FanOut(_));
        if let Some(bundles) = call.bundles.filter(|_| !may_join_bundle) {
            // This command cannot join a bundle. Send the open bundles first, so that its requests
            // do not overtake the earlier commands in them.
            self.send_open(bundles);
        }
        if let Some(kind) = blocking::awaited_kind(call.row) {
            return self.start_blocking(call, kind, out);
        }
        match call.row.runs {
            Runs::Slot => self.resolve_slot(call, out),
            Runs::FanOut(merge) => self.start_fan_out(call, merge, out),
            Runs::Keyspace if call.row.id == Id::DelMatch => self.start_delete_match(call, out),
            Runs::Keyspace => self.start_keyspace_command(call, out),
            Runs::Nodes
                if call.row.name.starts_with("function") && call.row.id != Id::FunctionKill =>
            {
                self.start_function_subcommand(call)
            }
            Runs::Nodes if call.row.group == Group::Scripting => {
                self.start_script_subcommand(call, out)
            }
            Runs::Nodes => self.start_on_all_nodes(call, out),
            Runs::Script => self.start_script(call, Self::start, out),
            Runs::Connection | Runs::Node | Runs::Transaction => {
                call.refuse("ERR BUG: command does not run on keys", out)
            }
        }
    }

    /// Prefetches into the CPU cache the entries of commands that are about to start. `names` has
    /// each command's first key, if any; the store locations of these keys are appended to
    /// `places`. See [`Store::warm`].
    ///
    /// [`Store::warm`]: crate::store::Store::warm
    pub fn warm<'k>(
        &self,
        (db, access): (Db, Access),
        names: impl Iterator<Item = Option<&'k [u8]>>,
        places: &mut Vec<Option<KeyPlace>>,
    ) {
        let store = &self.shared.store;
        places.extend(names.map(|name| name.map(|name| store.place(db, name))));
        // A key is prefetched only if its slot's last known primary is this node.
        let mut own = [(Slot::from_hash(0), 0); READ_AHEAD_MAX];
        let mut count = 0;
        for place in places.iter().flatten().take(READ_AHEAD_MAX) {
            // Branchless: the processor cannot predict which node is a slot's primary.
            own[count] = place.spot();
            count += usize::from(self.shared.ownership.hints().is_own(place.slot()));
        }
        if count > 0 {
            store.warm(own[..count].iter().copied(), access);
        }
    }
}
