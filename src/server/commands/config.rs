//! `CONFIG GET` and `CONFIG SET`.

use std::collections::{BTreeMap, BTreeSet};

use chickadee_base::resp::{Encoder, errors};
use chickadee_command::number::parse_integer;
use chickadee_command::{ENCODING_LIMITS, glob};
use chickadee_system::config::tunables;
use chickadee_system::runtime::tasks::BoxFuture;

use crate::commands::context::{CommandContext, ErrorReply, SYNTAX};
use crate::commands::info;
use crate::{Port, slow_log};

/// The parameters of the slow log. They are changed for this node only.
const SLOWER_THAN: &str = "slowlog-log-slower-than";
const SLOW_ENTRIES: &str = "slowlog-max-len";
/// The newer name of [`tunables::SCRIPT_TIME`].
const SCRIPT_TIME_ALIAS: &str = "busy-reply-threshold";
/// Maximum bytes of a value in `CONFIG SET`, because values may be sent to the other nodes. It does
/// not apply to the parameters of the slow log.
const VALUE_MAX: usize = 256;

/// Runs `CONFIG SET`. Setting a read-only parameter to its current value succeeds.
///
/// The values are in effect at this node on return. If they are also sent to the other nodes, the
/// returned future waits for those nodes.
pub(super) fn set(
    pairs: &[&[u8]],
    context: &CommandContext<'_>,
) -> Result<BoxFuture<'static, ()>, ErrorReply> {
    let known = parameters(context);
    let mut values = BTreeMap::new();
    let mut named = BTreeSet::new();
    let (mut above, mut entries) = context.server.slow.parameters();
    for pair in pairs.chunks(2) {
        let [name, value] = pair else { return Err(SYNTAX) };
        let found = known.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
        let Some((known_name, present)) = found else {
            let text = "ERR Unknown option or number of arguments for CONFIG SET - '";
            return Err(ErrorReply::Text([text.as_bytes(), name, b"'"].concat()));
        };
        let refused = |reason: &str| {
            let text = errors::config_set_failed(&String::from_utf8_lossy(name), reason);
            ErrorReply::Text(text.into_bytes())
        };
        let name =
            if *known_name == SCRIPT_TIME_ALIAS { tunables::SCRIPT_TIME } else { *known_name };
        if !named.insert(name) {
            return Err(refused("duplicate parameter"));
        }
        match name {
            SLOWER_THAN => {
                let micros = parse_integer(value).ok().filter(|micros| *micros >= -1);
                above = micros.ok_or_else(|| refused("argument must be -1 or more"))?;
            }
            SLOW_ENTRIES => {
                let count = parse_integer(value).ok().and_then(|it| usize::try_from(it).ok());
                let count = count.filter(|count| *count <= slow_log::ENTRIES_MAX);
                entries = count.ok_or_else(|| refused("argument must be 0 to 10000"))?;
            }
            _ if value.len() > VALUE_MAX => return Err(refused("argument is too long")),
            _ if tunables::NAMES.contains(&name) => {
                values.insert(name, String::from_utf8_lossy(value).into_owned());
            }
            _ if present.as_bytes() == *value => {}
            _ => return Err(refused("it is changed in the settings of the node")),
        }
    }
    let mut confirmed: BoxFuture<'static, ()> = Box::pin(async {});
    if !values.is_empty() {
        let started = context.backend.set_parameters(context.port, &values);
        confirmed = started.map_err(|text| ErrorReply::Text(text.into_bytes()))?;
    }
    context.server.slow.set_threshold(above);
    context.server.slow.set_max_len(entries);
    Ok(confirmed)
}

/// Returns every supported parameter with its value.
fn parameters(context: &CommandContext<'_>) -> Vec<(&'static str, String)> {
    let facts = context.backend.facts();
    let live = context.server.live();
    let config = &live.config;
    let (slower_than, slow_entries) = context.server.slow.parameters();
    let script_time = context.backend.script_time_limit().as_millis();
    let socket = config.unix_socket.as_ref().map(|path| path.display().to_string());
    let mut all = vec![
        ("appendonly", "no".to_owned()),
        ("bind", context.client.to().ip().to_string()),
        (SCRIPT_TIME_ALIAS, script_time.to_string()),
        ("cluster-enabled", if context.port == Port::Cluster { "yes" } else { "no" }.to_owned()),
        ("databases", config.databases.to_string()),
        ("latency-monitor-threshold", "0".to_owned()),
        (tunables::SCRIPT_TIME, script_time.to_string()),
        ("maxclients", config.max_clients.to_string()),
        (tunables::MEMORY_LIMIT, facts.memory_limit.0.to_string()),
        (tunables::MEMORY_POLICY, info::policy(facts.memory_policy).to_owned()),
        (tunables::NOTICES, context.backend.channels().notices().to_string()),
        ("port", context.client.to().port().to_string()),
        ("proto-max-bulk-len", config.max_value_size.0.to_string()),
        ("replica-read-only", "yes".to_owned()),
        ("replicaof", String::new()),
        ("save", String::new()),
        ("slave-read-only", "yes".to_owned()),
        ("slaveof", String::new()),
        (SLOWER_THAN, slower_than.to_string()),
        (SLOW_ENTRIES, slow_entries.to_string()),
        ("tcp-keepalive", config.tcp_keepalive.as_secs().to_string()),
        (tunables::IDLE_TIMEOUT, context.server.idle_timeout().as_secs().to_string()),
        ("unixsocket", socket.unwrap_or_default()),
        ("unixsocketperm", format!("{:o}", config.unix_socket_mode)),
    ];
    all.extend(ENCODING_LIMITS.map(|(name, limit)| (name, limit.to_string())));
    all
}

/// Runs `CONFIG GET`.
pub(super) fn get(patterns: &[&[u8]], context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let patterns: Vec<Vec<u8>> = patterns.iter().map(|text| text.to_ascii_lowercase()).collect();
    let asked = |name: &str| patterns.iter().any(|text| glob::matches(text, name.as_bytes()));
    let found: Vec<(&str, String)> =
        parameters(context).into_iter().filter(|(name, _)| asked(name)).collect();
    reply.map(found.len());
    for (name, value) in found {
        reply.bulk(name);
        reply.bulk(value);
    }
}
