//! Tests of the checks: each fails on a small input that breaks its rule.

use std::collections::BTreeSet;

use super::*;

fn file(path: &str, text: &str) -> Source {
    Source::read(path, text)
}

#[test]
fn code_is_separated_from_comments_literals_and_tests() {
    let text = "//! a\nlet x = \"tokio\"; // tokio\nlet c = '\"'; /* tokio */\nlet r = r#\"to\"kio\"#;\n\
                fn f<'a>() {}\n#[cfg(test)]\nmod tests {\n    use tokio;\n}\nfn g() {}\n";
    let read = file("src/store/x.rs", text);
    assert!(!read.code.contains("tokio"));
    assert!(read.code.contains("fn g()"));
    assert_eq!(read.strings, [(2, "tokio".to_owned()), (4, "to\"kio".to_owned())]);
    let parent = file("src/store/mod.rs", "#[cfg(test)]\nmod tests;\nmod x;\n");
    assert_eq!(parent.test_children, ["tests"]);
}

#[test]
fn an_upward_import_is_found() {
    for (path, text, count) in [
        ("store/x.rs", "use chickadee_base::types::Key;", 0),
        ("overview/x.rs", "use chickadee_system::runtime::clock::Clock;", 1),
        ("peer/membership/socket.rs", "use chickadee_system::runtime::clock::Clock;", 0),
        ("peer/membership/swim/x.rs", "use crate::membership::service::A;", 1),
        ("peer/wire/mod.rs", "use super::Peers;", 1),
        ("cluster/x.rs", "use chickadee_peer::{Peers, quic};", 1),
        ("server/x.rs", "use chickadee_node::Node;", 1),
        ("base/hlc.rs", "fn f(_: crate::ring::Placement) {}", 1),
        ("base/ring/x.rs", "use crate::{types, tls};", 1),
        ("base/ring/mod.rs", "use super::tls;", 1),
        ("a/b/c.rs", "use super::super::store;", 1),
        ("base/novel.rs", "use crate::types::Key;", 1),
    ] {
        assert_eq!(
            layer_faults(&file(&format!("src/{path}"), text)).len(),
            count,
            "{path}: {text}"
        );
    }
}

#[test]
fn a_rule_without_a_file_is_found() {
    let files = [file("src/cluster/failover/roles/fence.rs", "")];
    assert_eq!(
        unmatched_paths(["cluster/failover/roles", "cluster/failover/roles/fence"], &files).len(),
        0
    );
    assert_eq!(unmatched_paths(["cluster/role", "roles"], &files).len(), 2);
}

#[test]
fn io_in_a_core_is_found() {
    let nested = file("src/cluster/failover/roster/x.rs", "use tokio::time;\n");
    assert_eq!(purity_faults(&nested).len(), 1);
    assert_eq!(purity_faults(&file("src/base/ring/x.rs", "use tokio::time;\n")).len(), 1);
    assert_eq!(purity_faults(&file("src/system/config/load.rs", "std::fs::read(p)\n")).len(), 1);
    assert_eq!(purity_faults(&file("src/server/x.rs", "use tokio::time;\n")).len(), 0);
}

#[test]
fn a_restricted_name_in_another_file_is_found() {
    for line in [
        "tokio::task::spawn_blocking(f);",
        "std::thread::spawn(f);",
        "let r = rand::rng();",
        "metrics::describe_counter!(n);",
        "tracing::info!(x);",
        "#[expect(unsafe_code)]",
    ] {
        assert_eq!(restriction_faults(&file("src/server/x.rs", line)).len(), 1, "{line}");
    }
    assert_eq!(restriction_faults(&file("src/system/runtime/tasks.rs", "JoinSet::new()")).len(), 0);
}

#[test]
fn a_metric_or_setting_named_elsewhere_is_found() {
    let settings = BTreeSet::from(["node.name"]);
    for text in ["\"chickadee_keys\"", "\"node.name\"", "\"CHICKADEE_NODE_NAME\""] {
        assert_eq!(name_faults(&file("src/store/x.rs", text), &settings).len(), 1, "{text}");
    }
    let fine = file("src/server/x.rs", "\"chickadee_version\" \"node.other\"");
    assert_eq!(name_faults(&fine, &settings).len(), 0);
}

#[test]
fn an_unbiased_select_is_found() {
    let good = "tokio::select! {\n    biased;\n    _ = a => {}\n}";
    assert_eq!(select_faults(&file("src/server/x.rs", good)).len(), 0);
    let bad = "fn f() {}\ntokio::select! {\n    _ = a => {}\n}";
    let faults = select_faults(&file("src/server/x.rs", bad));
    assert!(faults.len() == 1 && faults[0].contains(":2:"), "{faults:?}");
}

#[test]
fn a_shapeless_file_is_found() {
    assert_eq!(shape_faults(&file("src/store/x.rs", "//! For x.\n")).len(), 0);
    assert_eq!(shape_faults(&file("src/store/x.rs", "use y;\n")).len(), 1);
    assert_eq!(shape_faults(&file("src/store/utils.rs", "//! For x.\n")).len(), 1);
    assert_eq!(shape_faults(&file("src/store/x.rs", "//! For x.\n// TODO: y\n")).len(), 1);
    assert_eq!(shape_faults(&file("src/x.rs", "//! For x.\n// TODO(#3): y\n")).len(), 0);
    let wide = format!("//! For x.\n// {}\n", "y ".repeat(COMMENT_WIDTH / 2));
    assert_eq!(shape_faults(&file("src/x.rs", &wide)).len(), 1);
}

#[test]
fn a_second_tls_provider_is_found() {
    let good = "name = \"ring\"\nname = \"rustls\"\n";
    assert_eq!(lock_faults(good).len(), 0);
    assert_eq!(lock_faults(&format!("{good}name = \"aws-lc-rs\"\n")).len(), 1);
    assert_eq!(lock_faults("name = \"ring\"\n").len(), 1);
}
