//! `INFO` in a script: only the few fields that scripts check to choose their behaviour, such as
//! the Redis version. They describe the node that runs the script.

use chickadee_command::REDIS_VERSION;
use chickadee_store::Store;

/// Returns the requested sections, or all if none is named.
pub(crate) fn info(store: &Store, requested: &[&[u8]]) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let sections = [
        (
            "Server",
            format!(
                "redis_version:{REDIS_VERSION}\r\nchickadee_version:{version}\r\n\
                 redis_mode:standalone\r\narch_bits:{}",
                usize::BITS
            ),
        ),
        ("Memory", format!("used_memory:{}\r\nmaxmemory:{}", store.used(), store.target_limit())),
        ("Persistence", "loading:0\r\naof_enabled:0".to_owned()),
        ("Replication", "role:master\r\nconnected_slaves:0".to_owned()),
        ("Cluster", "cluster_enabled:0".to_owned()),
    ];
    let is = |name: &str| requested.iter().any(|text| text.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = requested.is_empty() || ["default", "all", "everything"].into_iter().any(is);
    let shown = sections.iter().filter(|(name, _)| wants_all || is(name));
    shown.map(|(name, fields)| format!("# {name}\r\n{fields}\r\n")).collect::<Vec<_>>().join("\r\n")
}
