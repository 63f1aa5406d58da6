//! Diagnostic commands: `SLOWLOG`, `LATENCY` and `MEMORY`, and also `MODULE LIST` and `LASTSAVE`,
//! which monitoring tools send.

use chickadee_base::resp::Encoder;
use chickadee_command::number::parse_integer;
use chickadee_command::{CommandError, CommandSpec, Id};

use crate::ServerFacts;
use crate::auth::permission::HIDDEN;
use crate::commands::context::{CommandContext, ErrorReply, SYNTAX};
use crate::commands::info;
use crate::stats::BUCKETS;

/// The number of entries that `SLOWLOG GET` returns by default.
const SLOW_LOG_DEFAULT_COUNT: usize = 10;

pub(crate) fn run(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    match (spec.id, args) {
        (Id::SlowLogGet, [_, _, rest @ ..]) => slow_log(rest, context, reply)?,
        (Id::SlowLogLen, _) => reply.count(context.server.slow.len()),
        (Id::SlowLogReset, _) => {
            context.server.slow.clear();
            reply.ok();
        }
        (Id::LatencyHistogram, [_, _, names @ ..]) => histogram(names, context, reply),
        // Redis records latency events only if `latency-monitor-threshold` is set, and here it
        // never is. There are no modules either.
        (Id::LatencyLatest | Id::LatencyHistory | Id::ModuleList, _) => reply.array(0),
        (Id::LatencyReset, _) => reply.integer(0),
        (Id::LatencyDoctor, _) => reply.verbatim(*b"txt", LATENCY_ADVICE),
        (Id::MemoryStats, _) => memory_stats(&context.backend.facts(), context, reply),
        (Id::MemoryDoctor, _) => {
            reply.verbatim(*b"txt", memory_advice(&context.backend.facts()));
        }
        // Unused memory is released automatically.
        (Id::MemoryPurge, _) => reply.ok(),
        (Id::LastSave, _) => {
            let seconds = info::last_save(context, &context.backend.facts());
            reply.integer(i64::try_from(seconds).unwrap_or(i64::MAX));
        }
        _ => return Err(CommandError::WrongArity(spec.name).into()),
    }
    Ok(())
}

const COUNT_TOO_SMALL: &str = "ERR count should be greater than or equal to -1";

const LATENCY_ADVICE: &str = "No events are recorded one by one. LATENCY HISTOGRAM shows how long \
                              commands took. SLOWLOG GET shows the slow commands of this node, \
                              and `chickadee slowlog` those of all nodes. `chickadee \
                              doctor` looks for what is wrong with the machine.\n";

fn slow_log(
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    let count = match args {
        [] => SLOW_LOG_DEFAULT_COUNT,
        [count] => match parse_integer(count)? {
            -1 => usize::MAX,
            count => usize::try_from(count).map_err(|_| ErrorReply::Fixed(COUNT_TOO_SMALL))?,
        },
        _ => return Err(SYNTAX),
    };
    let entries = context.server.slow.newest(count);
    reply.array(entries.len());
    let integer = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    // An entry has no database, and only a part of its arguments.
    let shows_arguments = context.session.user.visibility().shows_all_keys();
    for mut entry in entries {
        if !shows_arguments && entry.args.len() > 1 {
            entry.args.truncate(1);
            entry.args.push(HIDDEN.into());
        }
        reply.array(6);
        reply.integer(integer(entry.id));
        reply.integer(integer(entry.at.0 / 1_000));
        reply.integer(i64::try_from(entry.took.as_micros()).unwrap_or(i64::MAX));
        reply.array(entry.args.len());
        entry.args.iter().for_each(|arg| reply.bulk(arg));
        reply.bulk(entry.client);
        reply.bulk(entry.client_name);
    }
    Ok(())
}

/// Writes the cumulative latency histogram of each command in `names`, or of all commands if
/// `names` is empty. Commands that were never called are left out.
fn histogram(names: &[&[u8]], context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let is_asked = |name: &str| {
        names.is_empty() || names.iter().any(|asked| asked.eq_ignore_ascii_case(name.as_bytes()))
    };
    let stats = context.server.stats();
    let called: Vec<_> =
        stats.commands().filter(|command| command.calls > 0 && is_asked(command.name)).collect();
    reply.map(called.len());
    for command in called {
        reply.bulk(command.name);
        reply.map(2);
        reply.bulk("calls");
        reply.integer(i64::try_from(command.calls).unwrap_or(i64::MAX));
        reply.bulk("histogram_usec");
        let mut sum = 0;
        let mut spans = Vec::new();
        for (bound, count) in BUCKETS.iter().zip(command.buckets) {
            sum += count;
            if count > 0 {
                spans.push((*bound, sum));
            }
        }
        reply.map(spans.len());
        for (bound, sum) in spans {
            reply.integer(i64::try_from(bound).unwrap_or(i64::MAX));
            reply.integer(i64::try_from(sum).unwrap_or(i64::MAX));
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "the ratios are only displayed")]
fn memory_stats(facts: &ServerFacts, context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let used = facts.memory_used.0;
    let peak = facts.memory_peak.0.max(used);
    let entries = facts.memory_entries.0;
    let resident = facts.memory_resident.map_or(used, |resident| resident.0);
    let keys: u64 = facts.databases.iter().map(|database| database.keys).sum();
    let integers = [
        ("peak.allocated", peak),
        ("total.allocated", used),
        ("startup.allocated", 0),
        ("clients.normal", context.server.buffered() as u64),
        ("overhead.total", used.saturating_sub(entries)),
        ("keys.count", keys),
        ("keys.bytes-per-key", entries / keys.max(1)),
        ("dataset.bytes", entries),
        ("allocator.resident", resident),
    ];
    let parts = [
        ("dataset.percentage", entries as f64 / used.max(1) as f64 * 100.0),
        ("peak.percentage", used as f64 / peak.max(1) as f64 * 100.0),
        ("fragmentation", resident as f64 / used.max(1) as f64),
    ];
    reply.map(integers.len() + parts.len());
    for (name, value) in integers {
        reply.bulk(name);
        reply.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }
    for (name, value) in parts {
        reply.bulk(name);
        reply.double(value);
    }
}

fn memory_advice(facts: &ServerFacts) -> &'static str {
    if facts.memory_used.0 >= facts.memory_limit.0 / 100 * 99 {
        "The memory of this node is full: keys are evicted, or writes refused. Raise memory.limit, or \
         add a node.\n"
    } else {
        "This node has memory left.\n"
    }
}
