//! Checks of the machine's resources.

use chickadee_base::types::ByteSize;
use chickadee_node::files_for;
use chickadee_node::limits::{DISK_RESERVE, UNUSED_SNAPSHOTS_MAX};
use chickadee_peer::limits::UDP_BUFFER;
use chickadee_system::config::keys;

use super::Finding;
use super::facts::{Facts, Folder};

/// A node's process is estimated to need, beyond `memory.limit`, a quarter of that limit but at
/// least this many bytes.
const MEMORY_OVERHEAD_MIN: u64 = 64 << 20;

/// Checks the UDP receive buffer. QUIC loses packets if it is small.
pub(super) fn receive_buffer(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "udp buffer";
    let of_node = facts.node.as_ref().and_then(|node| {
        let bytes = node.stats.get("udp_receive_buffer_bytes")?;
        Some((format!("{} has", node.status.node.name), whole(*bytes)))
    });
    let of_machine = facts.machine.receive_buffer.map(|bytes| {
        ("a node here would get".to_owned(), u64::try_from(bytes).unwrap_or(u64::MAX))
    });
    let Some((whose, bytes)) = of_node.or(of_machine) else { return Vec::new() };
    let wanted = UDP_BUFFER as u64;
    let found = format!("{whose} {} of receive buffer", ByteSize(bytes));
    if bytes >= wanted {
        return vec![Finding::ok(CHECK, found)];
    }
    let found =
        format!("{found}, {} are asked for: packets between nodes get lost", ByteSize(wanted));
    vec![Finding::warn(
        CHECK,
        found,
        "sysctl -w net.core.rmem_max=7500000 (deploy/systemd/40-chickadee.conf sets it at boot), \
         then restart the node",
    )]
}

/// Checks the limit of open files. Each client needs a file descriptor.
pub(super) fn open_files(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "open files";
    let clients = facts.config().client.max_clients as u64;
    let of_node = facts.node_here().and_then(|node| node.stats.get("max_fds"));
    let (whose, limit) = match of_node {
        Some(limit) => ("the node", Some(whole(*limit))),
        None => ("a process that is started here", facts.machine.open_files),
    };
    let Some(limit) = limit else {
        return vec![Finding::ok(CHECK, format!("{whose} may open any number of files"))];
    };
    let found = format!("{whose} may open {limit} files");
    let enough = files_for(facts.config());
    if limit >= enough {
        return vec![Finding::ok(CHECK, found)];
    }
    vec![Finding::warn(
        CHECK,
        format!("{found}, too few for {} = {clients}", keys::MAX_CLIENTS),
        format!(
            "LimitNOFILE={enough} in the unit, or `ulimit -n {enough}`; else lower {}",
            keys::MAX_CLIENTS
        ),
    )]
}

/// Checks that the machine has enough memory. `memory.limit` covers only the store, and the process
/// needs more.
pub(super) fn memory(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "memory";
    let of_node = facts.node_here().map(|node| node.status.store.limit_bytes);
    let limit = of_node.unwrap_or_else(|| facts.config().memory.limit.0);
    let machine = facts.machine.memory;
    let needed = limit.saturating_add((limit / 4).max(MEMORY_OVERHEAD_MIN));
    let found = format!("limit {}, machine or control group {machine}", ByteSize(limit));
    let less = ByteSize(machine.0 / 5 * 4);
    let fix = format!("set {} to {less} or less, such as 60%", keys::MEMORY_LIMIT);
    vec![if limit >= machine.0 {
        Finding::fail(CHECK, format!("{found}: the system will kill the node"), fix)
    } else if needed > machine.0 {
        let needed = ByteSize(needed);
        Finding::warn(CHECK, format!("{found}: a full node takes about {needed}"), fix)
    } else {
        Finding::ok(CHECK, found)
    }]
}

/// Checks transparent huge pages. In the mode `always`, the kernel allocates memory in pages of 2
/// MiB, so a process's resident memory can exceed what it uses.
pub(super) fn huge_pages(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "huge pages";
    let Some(mode) = &facts.machine.huge_pages else { return Vec::new() };
    let found = format!("transparent huge pages: {mode}");
    vec![if mode == "always" {
        Finding::warn(
            CHECK,
            format!(
                "{found}: memory is allocated in pages of 2 MiB, so a node can use more than its \
                 limit suggests"
            ),
            "echo madvise > /sys/kernel/mm/transparent_hugepage/enabled, and at boot transparent_hugepage=madvise",
        )
    } else {
        Finding::ok(CHECK, found)
    }]
}

/// Checks that the data folder is writable, and has space for the node file and the snapshot.
pub(super) fn data_folder(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "data folder";
    let path = facts.config().node.data_dir.display();
    let (found, free) = match &facts.folder {
        Folder::Writable(free) => (format!("{path} can be written to"), *free),
        Folder::Creatable(free) => (format!("{path} will be made by the node"), *free),
        Folder::Refused(why) if facts.node_here().is_some() && !facts.machine.is_root => {
            let found = format!("this user cannot access {path} ({why})");
            return vec![Finding::warn(CHECK, found, "run the doctor as root")];
        }
        Folder::Refused(why) => {
            let fix = format!(
                "run the node as the folder's owner, make it writable, or set {}",
                keys::DATA_DIR
            );
            return vec![Finding::fail(CHECK, format!("{path} cannot be written to: {why}"), fix)];
        }
    };
    let limit = facts.config().memory.limit;
    let Some(free) = free else { return vec![Finding::ok(CHECK, found)] };
    let found = format!("{found}, {free} free");
    if free.0 < DISK_RESERVE {
        let fix = "free space; do not restart a node here before that";
        return vec![Finding::fail(CHECK, format!("{found}: a node cannot start"), fix)];
    }
    let fits = !facts.config().snapshot.enabled || free >= limit;
    vec![if fits {
        Finding::ok(CHECK, found)
    } else {
        Finding::warn(
            CHECK,
            format!("{found}: the snapshot of a full node ({limit}) does not fit"),
            "free disk space; otherwise a full node must fetch all its data from the others after \
             a restart",
        )
    }]
}

/// Reports disk errors of the node. With such errors, the node might be unable to save its snapshot
/// when it stops, and might not start again.
pub(super) fn disk(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "disk";
    const FIX: &str = "free space or repair the data folder; do not restart the node before that";
    let Some(node) = &facts.node else { return Vec::new() };
    let stat = |name| node.stats.get(name).map(|value| whole(*value)).filter(|it| *it > 0);
    let faults = [
        stat("snapshot_consecutive_failures")
            .map(|count| format!("snapshots that failed in a row: {count}")),
        stat("node_file_consecutive_failures")
            .map(|_| "the node file cannot be written".to_owned()),
        stat("disk_shortfall_bytes")
            .map(|bytes| format!("a restart needs {} more disk space", ByteSize(bytes))),
    ];
    faults.into_iter().flatten().map(|found| Finding::fail(CHECK, found, FIX)).collect()
}

/// Reports snapshot files that a node *set aside* (renamed) instead of using them.
/// They may hold the only copy of some keys.
pub(super) fn snapshot_files(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "snapshot files";
    const FIX: &str = "the node's log has the reason; remove the files, after `chickadee import FILE` \
                       if you want their keys";
    let is_elsewhere = facts.node.is_some() && facts.node_here().is_none();
    let files = Some(&facts.set_aside).filter(|_| !is_elsewhere).cloned().unwrap_or_default();
    let of_node = facts.node.as_ref().and_then(|node| node.stats.get("snapshot_files_unused"));
    let unused = of_node.map_or(0, |count| whole(*count)).max(files.unused.len() as u64);
    let names: Vec<String> = files.unused.iter().map(|path| path.display().to_string()).collect();
    let names =
        if names.is_empty() { "see the node's data folder".to_owned() } else { names.join(", ") };
    let found = format!("{unused} set aside, so keys may be missing: {names}");
    let mut findings = Vec::new();
    if unused >= UNUSED_SNAPSHOTS_MAX as u64 {
        findings.push(Finding::fail(
            CHECK,
            format!("{found}; a further one replaces the last"),
            FIX,
        ));
    } else if unused > 0 {
        findings.push(Finding::warn(CHECK, found, FIX));
    }
    findings.extend(files.superseded.map(|path| {
        let found = format!("the cluster went on without {}: it may be removed", path.display());
        Finding::ok(CHECK, found)
    }));
    findings
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "stats are sizes and counts; what is too large is cut"
)]
pub(super) const fn whole(stat: f64) -> u64 {
    stat as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::doctor::Level;
    use crate::cli::doctor::Level::{Fail, Ok, Warn};
    use crate::cli::doctor::facts::{good, good_node};

    fn level(findings: &[Finding]) -> Level {
        findings[0].level
    }

    #[test]
    fn a_small_receive_buffer_is_warned_of_for_the_node_before_the_machine() {
        let mut facts = good();
        assert_eq!(level(&receive_buffer(&facts)), Ok);
        facts.machine.receive_buffer = Some(212_992);
        let found = receive_buffer(&facts);
        assert_eq!(level(&found), Warn);
        assert!(found[0].fix.as_ref().unwrap().contains("net.core.rmem_max"));
        facts.node = Some(good_node());
        assert_eq!(level(&receive_buffer(&facts)), Ok, "the node has enough");
        facts.node.as_mut().unwrap().stats.insert("udp_receive_buffer_bytes".into(), 212_992.0);
        assert!(receive_buffer(&facts)[0].found.contains("n1 has 208KiB"));
        (facts.node, facts.machine.receive_buffer) = (None, None);
        assert!(receive_buffer(&facts).is_empty(), "no finding if the size is unknown");
    }

    #[test]
    fn every_client_needs_a_file() {
        let mut facts = good();
        facts.loaded.config.client.max_clients = 10_000;
        let enough = files_for(facts.config());
        for (limit, expected) in
            [(Some(1024), Warn), (Some(enough - 1), Warn), (Some(enough), Ok), (None, Ok)]
        {
            facts.machine.open_files = limit;
            assert_eq!(level(&open_files(&facts)), expected, "{limit:?}");
        }
        facts.machine.open_files = Some(1024);
        facts.node = Some(good_node());
        assert_eq!(level(&open_files(&facts)), Ok, "the running node's own limit counts");
    }

    #[test]
    fn the_memory_limit_must_allow_for_overhead() {
        let mut facts = good();
        for (gib, expected) in [(4, Ok), (6, Ok), (7, Warn), (8, Fail), (9, Fail)] {
            facts.loaded.config.memory.limit = ByteSize(gib << 30);
            assert_eq!(level(&memory(&facts)), expected, "{gib} GiB of 8");
        }
        facts.node = Some(good_node());
        assert_eq!(level(&memory(&facts)), Ok, "the node's own limit counts");
        facts.node.as_mut().unwrap().is_here = false;
        assert_eq!(level(&memory(&facts)), Fail, "a remote node's limit is ignored");
    }

    #[test]
    fn huge_pages_set_to_always_cause_a_warning() {
        let mut facts = good();
        assert_eq!(level(&huge_pages(&facts)), Ok);
        facts.machine.huge_pages = Some("always".to_owned());
        assert_eq!(level(&huge_pages(&facts)), Warn);
        facts.machine.huge_pages = None;
        assert!(huge_pages(&facts).is_empty());
    }

    #[test]
    fn snapshots_that_were_set_aside_are_named() {
        let mut facts = good();
        assert!(snapshot_files(&facts).is_empty());
        facts.set_aside.superseded = Some("/data/snapshot-superseded".into());
        assert_eq!(level(&snapshot_files(&facts)), Ok);
        facts.set_aside.superseded = None;
        facts.set_aside.unused.push("/data/snapshot-unused-1".into());
        assert_eq!(level(&snapshot_files(&facts)), Warn);
        assert!(snapshot_files(&facts)[0].found.ends_with("/data/snapshot-unused-1"));
        let mut node = good_node();
        node.is_here = false;
        facts.node = Some(node.clone());
        assert!(snapshot_files(&facts).is_empty(), "local files are ignored for a remote node");
        node.stats.insert("snapshot_files_unused".to_owned(), 3.0);
        facts.node = Some(node);
        assert_eq!(level(&snapshot_files(&facts)), Fail);
    }

    #[test]
    fn faults_of_the_nodes_disk_fail() {
        let mut facts = good();
        facts.node = Some(good_node());
        assert!(disk(&facts).is_empty());
        for name in [
            "snapshot_consecutive_failures",
            "node_file_consecutive_failures",
            "disk_shortfall_bytes",
        ] {
            let mut node = good_node();
            node.stats.insert(name.to_owned(), 5.0);
            facts.node = Some(node);
            assert_eq!(level(&disk(&facts)), Fail, "{name}");
        }
    }

    #[test]
    fn the_folder_must_be_writable_and_have_free_space() {
        let mut facts = good();
        facts.loaded.config.memory.limit = ByteSize(1 << 30);
        facts.loaded.config.snapshot.enabled = true;
        let small = Some(ByteSize(1 << 20));
        for (folder, expected) in [
            (Folder::Creatable(None), Ok),
            (Folder::Writable(small), Warn),
            (Folder::Creatable(small), Warn),
            (Folder::Writable(Some(ByteSize(0))), Fail),
            (Folder::Refused("read-only".to_owned()), Fail),
        ] {
            facts.folder = folder;
            assert_eq!(level(&data_folder(&facts)), expected, "{:?}", facts.folder);
        }
        (facts.node, facts.machine.is_root) = (Some(good_node()), false);
        assert_eq!(level(&data_folder(&facts)), Warn, "the node may run as another user");
        facts.loaded.config.snapshot.enabled = false;
        facts.folder = Folder::Writable(small);
        assert_eq!(level(&data_folder(&facts)), Ok);
    }
}
