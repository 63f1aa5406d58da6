//! `INFO`: the statistics of the node, under their Redis names.

use std::fmt::Write as _;

use chickadee_base::types::channel::ChannelKind;
use chickadee_command::REDIS_VERSION;
use chickadee_command::lookups::Lookups;
use chickadee_system::config::MemoryPolicy;
use chickadee_system::runtime::tasks::lock;

use crate::commands::context::{CommandContext, mode};
use crate::commands::sentinel;
use crate::stats::{CommandCounts, quantile_micros};
use crate::{CHICKADEE_VERSION, Port, ServerFacts};

pub(crate) const fn policy(policy: MemoryPolicy) -> &'static str {
    match policy {
        // Redis has no name for S3-FIFO. Of the names that clients know, LFU is the closest,
        // because both count accesses.
        MemoryPolicy::Evict => "allkeys-lfu",
        // Some libraries check that the policy never evicts keys without an expiry. Redis has
        // several names for such policies, and all those libraries accept this one.
        MemoryPolicy::EvictVolatile => "volatile-lru",
        MemoryPolicy::Refuse => "noeviction",
    }
}

/// A section of `INFO`: its name and the function that writes it.
type Section = (&'static str, fn(&CommandContext<'_>, &ServerFacts, &mut String));

const SECTIONS: [Section; 12] = [
    ("Server", server_section),
    ("Clients", clients_section),
    ("Memory", memory_section),
    ("Persistence", persistence_section),
    ("Stats", stats_section),
    ("Replication", replication_section),
    ("CPU", cpu_section),
    ("Errorstats", errors_section),
    ("Cluster", cluster_section),
    ("Keyspace", keyspace_section),
    ("Commandstats", commands_section),
    ("Latencystats", latencies_section),
];

/// The sections on the sentinel port.
const SENTINEL_SECTIONS: [Section; 4] = [
    ("Server", server_section),
    ("Clients", clients_section),
    ("CPU", cpu_section),
    ("Sentinel", |context, _, text| sentinel::write_info(context, text)),
];

/// Sections that are shown only if they are requested by name, or with `all` or `everything`.
const LONG_SECTIONS: [&str; 2] = ["Commandstats", "Latencystats"];

pub(crate) fn info(requested: &[&[u8]], context: &CommandContext<'_>) -> String {
    let facts = context.backend.facts();
    let is = |name: &str| requested.iter().any(|text| text.eq_ignore_ascii_case(name.as_bytes()));
    let is_default = requested.is_empty() || is("default");
    let all = is("all") || is("everything");
    let mut text = String::new();
    let sections = if context.session.is_sentinel { &SENTINEL_SECTIONS[..] } else { &SECTIONS };
    for &(name, write) in sections {
        let is_shown = all || is(name) || is_default && !LONG_SECTIONS.contains(&name);
        if !is_shown {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let _writing_to_a_string_works = write!(text, "# {name}\r\n");
        write(context, &facts, &mut text);
    }
    text
}

/// Appends `name:value` lines.
macro_rules! lines {
    ($text:expr, $($name:literal: $value:expr),+ $(,)?) => {
        $(let _writing_to_a_string_works = write!($text, concat!($name, ":{}\r\n"), $value);)+
    };
}

fn server_section(context: &CommandContext<'_>, facts: &ServerFacts, text: &mut String) {
    let seconds = facts.uptime.as_secs();
    lines!(text,
        "redis_version": REDIS_VERSION,
        "chickadee_version": CHICKADEE_VERSION,
        "redis_mode": mode(context),
        "os": std::env::consts::OS,
        "arch_bits": usize::BITS,
        "multiplexing_api": "epoll",
        "process_id": std::process::id(),
        "run_id": facts.run_id,
        "tcp_port": context.client.to().port(),
        "server_time_usec": context.server.clock.wall().0.saturating_mul(1000),
        "uptime_in_seconds": seconds,
        "uptime_in_days": seconds / 86_400,
        "config_file": "",
        "availability_zone": context.backend.zone().unwrap_or_default(),
    );
}

fn clients_section(context: &CommandContext<'_>, _: &ServerFacts, text: &mut String) {
    let clients = context.server.clients();
    let largest = context.server.largest_recent_buffers();
    lines!(text,
        "connected_clients": clients.count(),
        "cluster_connections": clients.count_on(Port::Cluster),
        "maxclients": context.server.live().config.max_clients,
        "client_recent_max_input_buffer": largest.input,
        "client_recent_max_output_buffer": largest.output,
        "blocked_clients": clients.count_blocked(),
        "tracking_clients": context.backend.channels().tracked().0,
    );
}

/// Writes the memory section. `used_memory` is the amount charged to the store's budget, not the
/// allocator's total.
#[expect(clippy::cast_precision_loss, reason = "two places are shown")]
fn memory_section(context: &CommandContext<'_>, facts: &ServerFacts, text: &mut String) {
    let used = facts.memory_used.0;
    lines!(text,
        "used_memory": used,
        "used_memory_human": human(used),
        "used_memory_peak": facts.memory_peak.0,
        "used_memory_peak_human": human(facts.memory_peak.0),
        "used_memory_overhead": used.saturating_sub(facts.memory_entries.0),
        "used_memory_dataset": facts.memory_entries.0,
        "mem_clients_normal": context.server.buffered(),
        "lazyfree_pending_objects": 0,
    );
    if let Some(resident) = facts.memory_resident {
        lines!(text,
            "used_memory_rss": resident.0,
            "used_memory_rss_human": human(resident.0),
            "used_memory_startup": facts.memory_startup.0,
            "allocator_allocated": used,
            "allocator_active": resident.0,
            "allocator_resident": resident.0,
            "mem_fragmentation_bytes":
                resident.0.saturating_sub(used.saturating_add(facts.memory_startup.0)),
            // The memory of the program itself does not count as fragmentation.
            "mem_fragmentation_ratio": format!(
                "{:.2}",
                resident.0 as f64 / used.saturating_add(facts.memory_startup.0).max(1) as f64
            ),
        );
    }
    lines!(text,
        "number_of_cached_scripts": facts.scripts.0,
        "used_memory_scripts": facts.scripts.1,
        "used_memory_scripts_human": human(facts.scripts.1 as u64),
        "maxmemory": facts.memory_limit.0,
        "maxmemory_human": human(facts.memory_limit.0),
        "maxmemory_policy": policy(facts.memory_policy),
    );
    write_constants(MEMORY_CONSTANTS, text);
}

/// Formats a size like the `_human` fields of `INFO`.
#[expect(clippy::cast_precision_loss, reason = "two places are shown")]
fn human(bytes: u64) -> String {
    const UNITS: [(u64, &str); 4] =
        [(1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match UNITS.iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{:.2}{unit}", bytes as f64 / *size as f64),
        None => format!("{bytes}B"),
    }
}

/// Fields about Redis features that do not exist here. Monitoring tools expect them, so they are
/// reported with the constant values of an idle Redis.
type ConstantFields = &'static [(&'static str, &'static str)];

fn write_constants(fields: ConstantFields, text: &mut String) {
    for (name, value) in fields {
        let _writing_to_a_string_works = write!(text, "{name}:{value}\r\n");
    }
}

const PERSISTENCE_CONSTANTS: ConstantFields = &[
    ("rdb_changes_since_last_save", "0"),
    ("rdb_last_bgsave_time_sec", "-1"),
    ("rdb_current_bgsave_time_sec", "-1"),
    ("rdb_last_cow_size", "0"),
    ("aof_rewrite_in_progress", "0"),
    ("aof_rewrite_scheduled", "0"),
    ("aof_last_rewrite_time_sec", "-1"),
    ("aof_current_rewrite_time_sec", "-1"),
    ("aof_last_bgrewrite_status", "ok"),
    ("aof_last_write_status", "ok"),
    ("aof_last_cow_size", "0"),
    ("module_fork_in_progress", "0"),
    ("module_fork_last_cow_size", "0"),
];

const MEMORY_CONSTANTS: ConstantFields = &[
    ("used_memory_lua", "0"),
    ("used_memory_vm_eval", "0"),
    ("mem_not_counted_for_evict", "0"),
    ("mem_clients_slaves", "0"),
    ("mem_cluster_links", "0"),
    ("mem_aof_buffer", "0"),
];

const STATS_CONSTANTS: ConstantFields = &[
    ("sync_full", "0"),
    ("sync_partial_ok", "0"),
    ("sync_partial_err", "0"),
    ("expired_time_cap_reached_count", "0"),
    ("migrate_cached_sockets", "0"),
    ("slave_expires_tracked_keys", "0"),
    ("active_defrag_misses", "0"),
    ("active_defrag_key_hits", "0"),
    ("active_defrag_key_misses", "0"),
    ("dump_payload_sanitizations", "0"),
    ("unexpected_error_replies", "0"),
    ("io_threaded_reads_processed", "0"),
    ("io_threaded_writes_processed", "0"),
];

/// Returns the Unix time of the node's last snapshot, or else of its start.
pub(super) fn last_save(context: &CommandContext<'_>, facts: &ServerFacts) -> u64 {
    let started = (context.server.clock.wall().0 / 1_000).saturating_sub(facts.uptime.as_secs());
    context.backend.snapshots().written_at.map_or(started, |at| at.0 / 1_000)
}

fn persistence_section(context: &CommandContext<'_>, facts: &ServerFacts, text: &mut String) {
    let snapshots = context.backend.snapshots();
    lines!(text,
        "loading": 0,
        "async_loading": 0,
        "aof_enabled": 0,
        "rdb_last_save_time": last_save(context, facts),
        "rdb_bgsave_in_progress": u8::from(snapshots.is_pending),
        "rdb_last_bgsave_status": if snapshots.has_failed { "err" } else { "ok" },
    );
    write_constants(PERSISTENCE_CONSTANTS, text);
}

fn stats_section(context: &CommandContext<'_>, facts: &ServerFacts, text: &mut String) {
    let server = context.server;
    let errors: u64 = server.stats().errors().map(|(_, count)| count).sum();
    let before = server.stats().baseline();
    // A read counts at its client's node, whichever node serves it.
    let Lookups { hits, misses } = server.stats().lookups();
    lines!(text,
        "total_connections_received": server.clients().accepted().saturating_sub(before.accepted),
        "total_commands_processed": server.stats().total_calls(),
        "instantaneous_ops_per_sec": facts.commands_per_second,
        "total_net_input_bytes": server.stats().bytes().0,
        "total_net_output_bytes": server.stats().bytes().1,
        "rejected_connections": server.stats().rejected(),
        "expired_keys": facts.expired.saturating_sub(before.expired),
        "evicted_keys": facts.evicted.saturating_sub(before.evicted),
        "keyspace_hits": hits,
        "keyspace_misses": misses,
        "pubsub_channels": context.backend.channels().count(ChannelKind::Plain),
        "pubsub_patterns": context.backend.channels().count(ChannelKind::Pattern),
        "latest_fork_usec": 0,
        "tracking_total_items": context.backend.channels().tracked().1,
        "expired_stale_perc": "0.00",
        "active_defrag_hits": 0,
        "active_defrag_running": 0,
        "tracking_total_keys": context.backend.channels().tracked().1,
        "tracking_total_prefixes": context.backend.channels().tracked_prefixes(),
        "pubsubshard_channels": context.backend.channels().count(ChannelKind::Shard),
        "total_error_replies": errors,
    );
    let denials = lock(&server.denials).counts();
    lines!(text,
        "acl_access_denied_auth": denials.logins,
        "acl_access_denied_cmd": denials.commands,
        "acl_access_denied_key": denials.keys,
        "acl_access_denied_channel": denials.channels,
        "acl_access_denied_db": denials.databases,
    );
    write_constants(STATS_CONSTANTS, text);
}

/// Writes the CPU time of the whole process, including background work.
fn cpu_section(_: &CommandContext<'_>, facts: &ServerFacts, text: &mut String) {
    let Some((user, system)) = facts.cpu else { return };
    lines!(text,
        "used_cpu_sys": format!("{:.6}", system.as_secs_f64()),
        "used_cpu_user": format!("{:.6}", user.as_secs_f64()),
        "used_cpu_sys_children": "0.000000",
        "used_cpu_user_children": "0.000000",
    );
}

fn errors_section(context: &CommandContext<'_>, _: &ServerFacts, text: &mut String) {
    for (reason, count) in context.server.stats().errors_by_code() {
        let _writing_to_a_string_works = write!(text, "errorstat_{reason}:count={count}\r\n");
    }
}

fn called(context: &CommandContext<'_>) -> impl Iterator<Item = CommandCounts> {
    context.server.stats().commands().filter(|it| it.calls + it.in_scripts + it.rejected > 0)
}

#[expect(clippy::cast_precision_loss, reason = "a mean is shown")]
fn commands_section(context: &CommandContext<'_>, _: &ServerFacts, text: &mut String) {
    for command in called(context) {
        let CommandCounts { name, failed, rejected, .. } = command;
        let calls = command.calls + command.in_scripts;
        let micros = command.total.as_micros();
        let mean = micros as f64 / calls.max(1) as f64;
        let _writing_to_a_string_works = write!(
            text,
            "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={mean:.2},\
             rejected_calls={rejected},failed_calls={failed}\r\n"
        );
    }
}

fn latencies_section(context: &CommandContext<'_>, _: &ServerFacts, text: &mut String) {
    for command in called(context).filter(|command| command.calls > 0) {
        let [half, most, nearly_all] =
            [500, 990, 999].map(|part| quantile_micros(&command.buckets, part));
        let _writing_to_a_string_works = write!(
            text,
            "latency_percentiles_usec_{}:p50={half}.000,p99={most}.000,p99.9={nearly_all}.000\r\n",
            command.name
        );
    }
}

fn replication_section(_: &CommandContext<'_>, facts: &ServerFacts, text: &mut String) {
    lines!(text,
        "role": "master",
        "connected_slaves": 0,
        "master_replid": facts.run_id,
        "master_repl_offset": 0,
        "second_repl_offset": -1,
        "repl_backlog_active": 0,
        "repl_backlog_size": 0,
        "repl_backlog_first_byte_offset": 0,
        "repl_backlog_histlen": 0,
    );
}

fn cluster_section(context: &CommandContext<'_>, _: &ServerFacts, text: &mut String) {
    lines!(text, "cluster_enabled": u8::from(context.port == Port::Cluster));
}

/// Writes the key counts. On the client port they cover the whole cluster. On the cluster port they
/// cover the slots whose primary is this node.
fn keyspace_section(context: &CommandContext<'_>, facts: &ServerFacts, text: &mut String) {
    let databases = match context.port {
        Port::Client => &facts.cluster_databases,
        Port::Cluster => &facts.databases,
    };
    for database in databases.iter().filter(|database| database.keys > 0) {
        let _writing_to_a_string_works = write!(
            text,
            "db{}:keys={},expires={},avg_ttl=0\r\n",
            database.db.get(),
            database.keys,
            database.expires
        );
    }
}
