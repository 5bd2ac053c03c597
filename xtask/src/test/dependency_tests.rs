//! Keeps the quick tier's build small, and reusable by the slow tier.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use super::build::small_build;
use crate::{process, shared_build};

/// Returns the crates that the quick tier's build and the full build depend on.
fn quick_and_slow() -> [BTreeMap<String, BTreeSet<String>>; 2] {
    [small_build("tree").unwrap(), shared_build::cargo("tree")].map(crates)
}

/// Returns the crates that a `cargo tree` command lists, with their features.
fn crates(mut tree: Command) -> BTreeMap<String, BTreeSet<String>> {
    tree.args(["--prefix=none", "--format={p}|{f}|"]);
    let mut crates = BTreeMap::<_, BTreeSet<_>>::new();
    let status = process::read_lines(&mut tree, |line| {
        if let (Some((name, _)), Some(features)) = (line.split_once(' '), line.split('|').nth(1)) {
            let features = features.split_terminator(',').map(str::to_owned);
            crates.entry(name.to_owned()).or_default().extend(features);
        }
    });
    assert!(status.unwrap().success());
    crates
}

#[test]
fn only_the_slow_tier_compiles_mysql_kubernetes_and_the_bindings() {
    let [quick, slow] = quick_and_slow();
    for name in [
        "coordinator-bridge",
        "coordinator-clockless-sim",
        "coordinator-controller-example",
        "coordinator-kubernetes",
        "coordinator-mysql",
        "k8s-openapi",
        "kube",
        "napi",
        "pyo3",
        "sqlx-mysql",
    ] {
        assert!(slow.contains_key(name) && !quick.contains_key(name), "{name}");
    }
}

#[test]
fn both_tiers_enable_the_same_features_otherwise() {
    // Nearly everything depends on these crates, so a difference would rebuild the workspace.
    let foundations =
        ["bytes", "futures-util", "serde", "serde_json", "slab", "tokio", "tokio-util", "tracing"];
    let [quick, slow] = quick_and_slow();
    for (name, quick) in quick {
        if name.starts_with("coordinator-") || foundations.contains(&name.as_str()) {
            let mut missing = &slow[&name] - &quick;
            missing.retain(|it| it != "bridge" && it != "mysql" && !it.starts_with("kubernetes"));
            assert!(missing.is_empty(), "enable {missing:?} of {name} in tests/docs/Cargo.toml");
        }
    }
}

#[test]
fn the_python_and_node_packages_share_one_build_of_the_backends() {
    let [python, node] = ["coordinator-python", "coordinator-napi"].map(|package| {
        crates(process::cargo(["tree", "--edges=normal,no-proc-macro", "-p", package]))
    });
    for (name, features) in python {
        let other = node.get(&name).unwrap_or(&features);
        assert_eq!(&features, other, "unify {name} in bindings/bridge/Cargo.toml");
    }
}
