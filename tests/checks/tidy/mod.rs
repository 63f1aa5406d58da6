//! The architecture as a test: which modules may import which, which APIs a file may use, and how
//! it is laid out.
//!
//! The sources are read as text (`source`), without comments, string literals and test modules. The
//! checks therefore match names as they are written, and do not resolve them as a compiler does.
//! They leave out what rustc and `.clippy.toml` enforce. `cluster` has the layers inside that
//! crate. `proof` shows that each check fails on a small input that breaks its rule.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot read its sources has failed"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use chickadee_system::config::settings::SETTINGS;
use source::{Source, is_word, word_positions};

mod cluster;
mod commands;
mod crates;
mod databases;
mod proof;
mod source;

/// The modules that each module may import, lowest layer first. A row names only earlier rows, so
/// no cycle is possible. The rows are stricter than the manifests: `usage` may use `peer`, but not
/// its transport. Wiring has no row, because the compiler checks all its bounds.
const LAYERS: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("runtime", &[]),
    ("membership", &[]),
    ("limits", &[]),
    ("log", &[]),
    ("rng", &[]),
    ("runtime/stripe", &[]),
    ("runtime/buffer_pool", &["limits"]),
    ("runtime/wake", &[]),
    ("runtime/platform", &["types"]),
    ("runtime/unix_socket", &[]),
    ("audit", &["types"]),
    ("pending_connections", &["types"]),
    ("runtime/input_file", &["types"]),
    ("metrics", &["types", "limits", "runtime/stripe"]),
    ("runtime/clock", &["types", "limits", "runtime/platform", "runtime/wake"]),
    ("runtime/beat", &["runtime/clock"]),
    ("runtime/tasks", &["types", "limits", "runtime/clock", "runtime/beat"]),
    ("runtime/quic_socket", &["runtime/platform", "runtime/clock", "runtime/tasks"]),
    ("runtime/net", &["types", "limits", "runtime/platform", "runtime/quic_socket"]),
    ("runtime/running_clock", &["types", "runtime/clock", "runtime/tasks"]),
    ("config", &["types", "limits"]),
    ("sources", &["types", "config", "rng", "runtime/platform", "runtime/input_file"]),
    ("hlc", &["types", "limits"]),
    ("ring", &["types", "limits"]),
    ("resp", &["types", "limits"]),
    ("store", &["types", "limits", "hlc"]),
    ("collections", &["types"]),
    ("overview", &["types", "config"]),
    ("rdb", &["types", "limits"]),
    ("command", &["types", "limits", "resp", "collections", "rdb"]),
    ("script/lua", &[]),
    ("script", &["rng", "resp", "command", "script/lua"]),
    ("peer/wire", &["types", "limits", "resp", "command"]),
    ("usage", &["types", "ring", "peer/wire"]),
    ("membership/swim", &["types", "limits", "config", "metrics", "audit"]),
    ("peer", &["types", "limits", "peer/wire", "runtime/clock", "runtime/tasks"]),
    ("membership/service", &[VOCABULARY, "membership/swim", "peer/wire", "peer"]),
    ("pubsub", &["types", "limits", "runtime/tasks", "resp", "command", "peer/wire"]),
    (
        "cluster",
        &[
            VOCABULARY,
            "pubsub",
            "hlc",
            "ring",
            "store",
            "resp",
            "collections",
            "command",
            "rdb",
            "script",
            "peer/wire",
            "membership/swim",
            "membership/service",
            "peer",
            "overview",
            "usage",
        ],
    ),
    (
        "tls",
        &["types", "limits", "config", "runtime/clock", "metrics", "rng", "runtime/input_file"],
    ),
    ("membership/socket", &[VOCABULARY, "membership/service"]),
    (
        "peer/quic",
        &[VOCABULARY, "runtime/platform", "runtime/quic_socket", "peer/wire", "peer", "tls"],
    ),
    (
        "persist",
        &[
            "types",
            "limits",
            "metrics",
            "config",
            "runtime/clock",
            "runtime/tasks",
            "runtime/platform",
            "peer/wire",
            "store",
        ],
    ),
    (
        "server",
        &[
            VOCABULARY,
            "runtime/unix_socket",
            "runtime/input_file",
            "resp",
            "command",
            "pubsub",
            "cluster",
            "tls",
        ],
    ),
    (
        "admin",
        &[
            "types",
            "limits",
            "metrics",
            "config",
            "runtime/clock",
            "runtime/tasks",
            "runtime/net",
            "runtime/unix_socket",
            "pending_connections",
            "cluster",
            "overview",
            "usage",
        ],
    ),
    (
        "cli",
        &[
            "types",
            "limits",
            "config",
            "runtime/clock",
            "runtime/tasks",
            "runtime/net",
            "rng",
            "runtime/input_file",
            "runtime/platform",
            "metrics",
            "tls",
            "ring",
            "resp",
            "rdb",
            "command",
            "sources",
            "persist",
            "admin",
            "node",
            "overview",
            // The import decodes the records of a node's snapshot.
            "hlc",
            "collections",
            "peer/wire",
        ],
    ),
];

/// A shorthand in [`LAYERS`] for all of [`VOCABULARY_MODULES`].
const VOCABULARY: &str = "(vocabulary)";
const VOCABULARY_MODULES: &[&str] = &[
    "types",
    "limits",
    "runtime/clock",
    "runtime/running_clock",
    "runtime/beat",
    "rng",
    "runtime/stripe",
    "runtime/buffer_pool",
    "runtime/wake",
    "runtime/net",
    "metrics",
    "runtime/tasks",
    "config",
    "audit",
    "pending_connections",
];

/// Modules that are functions of (state, input, now): no runtime, socket, file, clock or global.
const PURE: &[&str] = &[
    "types",
    "limits",
    "config",
    "audit",
    "pending_connections",
    "hlc",
    "ring",
    "resp",
    "store",
    "collections",
    "overview",
    "usage",
    "rdb",
    "command",
    "peer/wire",
    "membership/swim",
    "cluster/failover/roster",
];

/// The names that a pure module must not use.
const IMPURE: &[&str] = &[
    "tokio",
    "std::fs",
    "std::env",
    "std::thread",
    "std::process",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "std::time::Instant",
    "SystemTime",
    "OnceLock",
    "LazyLock",
    "thread_local",
];

/// Names that only some files may use. `files` holds prefixes of paths in the flat tree.
struct Restriction {
    message: &'static str,
    names: &'static [&'static str],
    files: &'static [&'static str],
}

const RESTRICTIONS: &[Restriction] = &[
    Restriction {
        message: "only main.rs may lift the ban on unsafe code",
        names: &["unsafe_code"],
        files: &["main.rs"],
    },
    Restriction {
        message: "tasks are spawned only by tasks.rs",
        names: &["spawn_local", "spawn_blocking", "JoinSet"],
        files: &["runtime/tasks.rs"],
    },
    Restriction {
        message: "threads are started only by tasks.rs and the node",
        names: &["thread::spawn", "thread::Builder", "thread::scope"],
        files: &["runtime/tasks.rs", "node/"],
    },
    Restriction {
        message: "randomness comes only from rng.rs",
        names: &[
            "SysRng",
            "OsRng",
            "SystemRandom",
            "thread_rng",
            "rand::rng",
            "rand::random",
            "getrandom",
            "RandomState",
            "from_os_rng",
        ],
        files: &["rng.rs"],
    },
    Restriction {
        message: "metrics are declared only in metrics/",
        names: &["describe_counter!", "describe_gauge!"],
        files: &["metrics/"],
    },
    Restriction {
        message: "only platform/ depends on the operating system",
        names: &["target_os"],
        files: &["runtime/platform/", "limits.rs"],
    },
    Restriction {
        message: "an internal crate logs through log.rs, which sets the target",
        names: &["tracing"],
        files: &["log.rs", "metrics/process.rs", "cli/"],
    },
    Restriction {
        message: "a static program can crash when glibc looks up a user or a group",
        names: &["home_dir", "getpwuid_r", "getpwnam_r", "getgrgid_r", "getgrnam_r"],
        files: &[],
    },
];

/// The module whose strings may look like metric names: the fields of `INFO`, `HELLO` and `CLUSTER
/// INFO`.
const FIELDS_LIKE_METRICS: &str = "server";

const FORBIDDEN_STEMS: &[&str] =
    &["util", "utils", "helper", "helpers", "common", "misc", "manager", "managers"];

/// The maximum width of a comment, the same as for code.
const COMMENT_WIDTH: usize = 100;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn files_below(folder: &Path, found: &mut Vec<PathBuf>) {
    let mut entries: Vec<PathBuf> = fs::read_dir(folder)
        .unwrap_or_else(|e| panic!("{}: {e}", folder.display()))
        .map(|entry| entry.unwrap().path())
        .collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            files_below(&path, found);
        } else {
            found.push(path);
        }
    }
}

fn paths_below(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    files_below(&root().join(folder), &mut found);
    let below = |path: PathBuf| path.strip_prefix(root()).unwrap().to_string_lossy().into_owned();
    found.into_iter().map(below).collect()
}

fn rust_files(folder: &str) -> Vec<Source> {
    let rust = paths_below(folder)
        .into_iter()
        .filter(|path| Path::new(path).extension().is_some_and(|e| e == "rs"));
    rust.map(|path| Source::read(&path, &fs::read_to_string(root().join(&path)).unwrap())).collect()
}

/// Returns the files of `src/`, except test modules and their children.
fn product() -> &'static [Source] {
    static FILES: LazyLock<Vec<Source>> = LazyLock::new(read_product);
    &FILES
}

fn read_product() -> Vec<Source> {
    let all = rust_files("src");
    let mut tests = Vec::new();
    for file in &all {
        let folder = Path::new(&file.path).with_file_name("");
        for child in &file.test_children {
            tests.push(folder.join(format!("{child}.rs")));
            tests.push(folder.join(child));
        }
    }
    let tested = |file: &Source| tests.iter().any(|test| Path::new(&file.path).starts_with(test));
    all.into_iter().filter(|file| !tested(file)).collect()
}

#[track_caller]
fn assert_tidy(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

// --- checks --------------------------------------------------------------------------------

/// Returns the layer of a module path: its longest prefix in [`LAYERS`], or else its first part.
fn layer_of(path: &str) -> &str {
    let layers = LAYERS.iter().map(|(layer, _)| *layer);
    let layer = layers.filter(|layer| Path::new(path).starts_with(layer)).max_by_key(|it| it.len());
    layer.unwrap_or_else(|| path.split('/').next().unwrap_or_default())
}

/// Returns the layers that a file names by `crate::`, with their lines.
///
/// If a layer's name may be inside the braces of a grouped import, as in `crate::{a, b}`, the
/// result has `{` in place of a layer. No module may import `{`, so the check fails.
fn imports(file: &Source) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (number, line) in file.code.lines().enumerate() {
        for at in word_positions(line, "crate::") {
            let rest = &line[at + "crate::".len()..];
            let path: String = rest.chars().take_while(|c| is_word(*c) || *c == ':').collect();
            let folder = path.replace("::", "/");
            let group = rest[path.len()..].strip_prefix('{').unwrap_or_default();
            let is_layer = |name: &str| {
                !name.is_empty() && LAYERS.iter().any(|it| it.0 == format!("{folder}{name}"))
            };
            let is_hidden = path.is_empty() || group.split(|c| !is_word(c)).any(is_layer);
            found.push((number + 1, if is_hidden { "{" } else { layer_of(&folder) }.to_owned()));
        }
    }
    found
}

fn may_import(from: &str, to: &str) -> bool {
    let Some((_, allowed)) = LAYERS.iter().find(|(module, _)| *module == from) else {
        return false;
    };
    from == to
        || to == "log"
        || allowed.contains(&to)
        || (allowed.contains(&VOCABULARY) && VOCABULARY_MODULES.contains(&to))
}

fn layer_faults(file: &Source) -> Vec<String> {
    let mut faults = Vec::new();
    if file.is_wiring() {
        return faults;
    }
    let module = file.module();
    for (line, name) in imports(file) {
        let exported_macro = module == "log";
        if !may_import(module, &name) && !exported_macro {
            faults.push(format!("{}:{line}: {module} must not import {name}", file.path));
        }
    }
    if file.module_path() == module {
        for line in file.lines_with("super::") {
            faults.push(format!("{}:{line}: write crate::…, not super::", file.path));
        }
    }
    for line in file.lines_with("super::super::") {
        faults.push(format!("{}:{line}: write crate::…, not super::super::", file.path));
    }
    faults
}

fn purity_faults(file: &Source) -> Vec<String> {
    if !PURE.iter().any(|path| file.is_in(path)) {
        return Vec::new();
    }
    let fault =
        |name: &&str, line| format!("{}:{line}: a pure module must not use {name}", file.path);
    let lines = |name| file.lines_with(name).into_iter().map(move |line| fault(&name, line));
    IMPURE.iter().copied().flat_map(lines).collect()
}

fn unmatched_paths<'a>(paths: impl IntoIterator<Item = &'a str>, files: &[Source]) -> Vec<String> {
    let unmatched = paths.into_iter().filter(|path| !files.iter().any(|file| file.is_in(path)));
    unmatched.map(|path| format!("the rule for {path} matches no file")).collect()
}

fn restriction_faults(file: &Source) -> Vec<String> {
    let mut faults = Vec::new();
    for rule in RESTRICTIONS {
        if rule.files.iter().any(|prefix| file.is_in(prefix)) {
            continue;
        }
        for name in rule.names {
            for line in file.lines_with(name) {
                faults.push(format!("{}:{line}: {name}: {}", file.path, rule.message));
            }
        }
    }
    faults
}

fn name_faults(file: &Source, settings: &BTreeSet<&str>) -> Vec<String> {
    let mut faults = Vec::new();
    for (line, text) in &file.strings {
        let metric = text.starts_with("chickadee_") && file.module() != FIELDS_LIKE_METRICS;
        if metric && file.module() != "log" && !text.contains("::") && file.module() != "metrics" {
            faults.push(format!("{}:{line}: only metrics/ names metrics", file.path));
        }
        let setting = settings.contains(text.as_str()) || text.starts_with("CHICKADEE_");
        if setting && file.module() != "config" {
            faults.push(format!("{}:{line}: only config/ names settings", file.path));
        }
    }
    faults
}

fn select_faults(file: &Source) -> Vec<String> {
    let mut faults = Vec::new();
    for at in word_positions(&file.code, "select!") {
        let body = file.code[at + "select!".len()..].trim_start().trim_start_matches(['{', '(']);
        if !body.trim_start().starts_with("biased;") {
            let line = file.code[..at].matches('\n').count() + 1;
            faults.push(format!("{}:{line}: select! must begin with biased;", file.path));
        }
    }
    faults
}

fn shape_faults(file: &Source) -> Vec<String> {
    let mut faults = Vec::new();
    if !file.text.starts_with("//! ") {
        faults.push(format!("{}:1: a file must open with a //! comment on its purpose", file.path));
    }
    let path = Path::new(&file.path);
    let mut parts = path.iter().map(|part| part.to_string_lossy());
    if parts.any(|part| FORBIDDEN_STEMS.contains(&part.trim_end_matches(".rs"))) {
        faults.push(format!("{}: the name is too generic", file.path));
    }
    for (number, line) in file.text.lines().enumerate() {
        let open = ["TODO", "FIXME", "XXX"].iter().any(|word| {
            word_positions(line, word).any(|at| !line[at + word.len()..].starts_with("(#"))
        });
        // A table row cannot be wrapped.
        let is_prose = line.trim_start().starts_with("//") && !line.contains("//! |");
        if is_prose && line.chars().count() > COMMENT_WIDTH {
            faults.push(format!("{}:{}: wider than code may be", file.path, number + 1));
        }
        if open && line.trim_start().starts_with("//") {
            faults.push(format!("{}:{}: name the issue, as in (#12)", file.path, number + 1));
        }
    }
    faults
}

fn lock_faults(lock: &str) -> Vec<String> {
    let packages: BTreeMap<&str, usize> = lock
        .lines()
        .filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'))
        .fold(BTreeMap::new(), |mut seen, name| {
            *seen.entry(name).or_default() += 1;
            seen
        });
    let banned = ["aws-lc-rs", "aws-lc-sys", "openssl", "openssl-sys", "native-tls"];
    let mut faults: Vec<String> = banned
        .iter()
        .filter(|name| packages.contains_key(*name))
        .map(|name| format!("Cargo.lock: {name}: ring is the one TLS provider"))
        .collect();
    for name in ["ring", "rustls"] {
        if packages.get(name) != Some(&1) {
            faults.push(format!("Cargo.lock: exactly one {name} is wanted"));
        }
    }
    faults
}

// --- the project ---------------------------------------------------------------------------

#[test]
fn the_layer_table_has_no_upward_arrow() {
    let mut seen = BTreeSet::from([VOCABULARY, "node"]);
    for (module, allowed) in LAYERS {
        for name in *allowed {
            assert!(seen.contains(name), "{module} → {name} points upward");
        }
        assert!(seen.insert(module), "{module} is listed twice");
    }
    let modules: BTreeSet<String> =
        product().iter().filter(|f| !f.is_wiring()).map(|f| f.module().to_owned()).collect();
    let listed: BTreeSet<String> = LAYERS.iter().map(|(module, _)| (*module).to_owned()).collect();
    assert!(modules.is_subset(&listed), "not in the table: {:?}", modules.difference(&listed));
}

#[test]
fn every_rule_matches_a_file() {
    let layers = LAYERS.iter().map(|(module, _)| module);
    let exceptions = RESTRICTIONS.iter().flat_map(|rule| rule.files);
    assert_tidy(&unmatched_paths(layers.chain(PURE).chain(exceptions).copied(), product()));
}

#[test]
fn modules_import_only_from_below() {
    assert_tidy(&product().iter().flat_map(layer_faults).collect::<Vec<_>>());
}

#[test]
fn pure_modules_do_no_io_and_read_no_clock() {
    assert_tidy(&product().iter().flat_map(purity_faults).collect::<Vec<_>>());
}

#[test]
fn restricted_names_appear_only_in_their_files() {
    assert_tidy(&product().iter().flat_map(restriction_faults).collect::<Vec<_>>());
}

#[test]
fn metrics_and_settings_are_named_in_one_place() {
    let keys: BTreeSet<&str> = SETTINGS.iter().map(|row| row.key).collect();
    let files = product();
    assert_tidy(&files.iter().flat_map(|file| name_faults(file, &keys)).collect::<Vec<_>>());
}

#[test]
fn every_select_is_biased() {
    assert_tidy(&product().iter().flat_map(select_faults).collect::<Vec<_>>());
}

#[test]
fn every_file_opens_with_its_purpose() {
    let all = rust_files("src").into_iter().chain(rust_files("tests"));
    assert_tidy(&all.flat_map(|file| shape_faults(&file)).collect::<Vec<_>>());
}

#[test]
fn there_is_one_tls_provider() {
    assert_tidy(&lock_faults(&fs::read_to_string(root().join("Cargo.lock")).unwrap()));
}
