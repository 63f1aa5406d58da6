//! Commands and categories of Redis, Valkey and their modules that do not exist here.
//!
//! An ACL rule may name them, and then has no effect. Any other unknown name is refused, because a
//! misspelt denial would leave the command allowed.

use chickadee_command::table;

/// Commands, with all their subcommands.
const COMMANDS: &str = "\
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget \
    armset arnext arop arring arscan arseek arset bgrewriteaof clusterscan commandlog debug \
    failover hotkeys increx migrate pfdebug pfselftest psync replconf replicaof sflush shutdown \
    slaveof stralgo sync trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks \
    vrandmember vrange vrem vsetattr vsim xcfgset xidmprecord xnack";

/// Subcommands of commands that exist here.
const SUBCOMMANDS: &str = "\
    client|capa client|import-source cluster|bumpepoch cluster|cancelslotmigrations \
    cluster|count-failure-reports cluster|flushslot cluster|getslotmigrations cluster|links \
    cluster|migrateslots cluster|migration cluster|myshardid cluster|replicas cluster|saveconfig \
    cluster|set-config-epoch cluster|slaves cluster|slot-stats cluster|syncslots config|rewrite \
    latency|graph memory|malloc-stats module|load module|loadex module|unload script|debug \
    script|show sentinel|config sentinel|debug sentinel|flushconfig \
    sentinel|get-primary-addr-by-name sentinel|info-cache sentinel|is-master-down-by-addr \
    sentinel|is-primary-down-by-addr sentinel|pending-scripts sentinel|primaries sentinel|primary \
    sentinel|simulate-failure";

/// Categories that have no command here.
const CATEGORIES: &str = "array bloom cms cuckoo json search tdigest timeseries topk";

/// Returns whether `name` exists only in Redis, Valkey or a module. It has the form `command` or
/// `command|subcommand`, in lower case.
pub(super) fn is_command(name: &str) -> bool {
    let command = name.split('|').next().unwrap_or(name);
    let exists = |command: &str| table::lookup(command.as_bytes()).is_some();
    if exists(command) {
        return has(SUBCOMMANDS, name);
    }
    // Modules name their commands `module.command`. But if the part before the dot is a command
    // here, as in `config.set`, the name is a mistyped subcommand.
    has(COMMANDS, command) || command.split_once('.').is_some_and(|(module, _)| !exists(module))
}

/// Returns whether the category, given in lower case, exists only in Redis, Valkey or a module.
pub(super) fn is_category(name: &str) -> bool {
    has(CATEGORIES, name)
}

fn has(list: &str, name: &str) -> bool {
    list.split(' ').any(|known| known == name)
}
