//! The crates of the workspace as one flat tree of modules.
//!
//! The compiler keeps the crates in order. The other checks are about smaller parts, and name them
//! without their crate: `types` for `src/base/types`, and `admin` for `src/node/admin`.

use std::fs;

use super::root;
use super::source::is_word;

/// The internal crates, each with the modules that stand beside it in the flat tree. All modules of
/// `base` and `system` do, and so do the `limits` of each crate.
const CRATES: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("store", &[]),
    ("command", &["collections", "rdb"]),
    ("script", &[]),
    ("system", &[]),
    ("peer", &["membership"]),
    ("pubsub", &[]),
    ("usage", &[]),
    ("overview", &[]),
    ("cluster", &[]),
    ("server", &[]),
    ("node", &["admin", "persist"]),
];

/// Removes the crate from the start of a path, if its next part stands beside that crate.
pub(super) fn flatten<'a>(path: &'a str, separator: &str) -> &'a str {
    // The writers are wiring, like the rest of `node`.
    if path.starts_with(&["node", "persist", "writers"].join(separator)) {
        return path;
    }
    let inside = |(name, modules): &(&str, &[&str])| {
        let rest = path.strip_prefix(name)?.strip_prefix(separator)?;
        let module = rest.split(|c| !is_word(c)).next()?;
        (matches!(*name, "base" | "system") || module == "limits" || modules.contains(&module))
            .then_some(rest)
    };
    CRATES.iter().find_map(inside).unwrap_or(path)
}

/// Rewrites each path into the workspace as `crate::` and a path of the flat tree.
pub(super) fn with_flat_paths(file: &str, code: &str) -> String {
    let mut code = code.to_owned();
    if let Some((own, _)) = CRATES.iter().find(|it| file.starts_with(&format!("src/{}/", it.0))) {
        code = code.replace("crate::", &format!("crate::{own}::"));
    }
    for (name, _) in CRATES {
        code = code.replace(&format!("chickadee_{name}"), &format!("crate::{name}"));
    }
    code.split("crate::").map(|path| flatten(path, "::")).collect::<Vec<_>>().join("crate::")
}

#[test]
fn every_crate_is_tested_by_default_and_pinned_to_this_version() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let (_, defaults) = manifest.split_once("default-members").unwrap();
    let (defaults, _) = defaults.split_once(']').unwrap();
    let folders = fs::read_dir(root().join("src")).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(folders.filter(|it| it.join("Cargo.toml").exists()).count(), CRATES.len());
    for (name, _) in CRATES {
        assert!(defaults.contains(&format!("\"src/{name}\"")), "{name} is no default member");
        let pin = format!("chickadee-{name} = {{ version = \"={}\"", env!("CARGO_PKG_VERSION"));
        assert!(manifest.contains(&pin), "Cargo.toml lacks {pin}");
    }
}
