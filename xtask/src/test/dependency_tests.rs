//! Keeps the quick tier's build small, and reusable by the slow tier.

use std::collections::{BTreeMap, BTreeSet};

use super::tiers::{self, Tier};
use crate::process;

/// Returns the crates that a tier depends on, with their features.
fn crates(tier: Tier) -> BTreeMap<String, BTreeSet<String>> {
    let mut tree = process::cargo(["tree", "--prefix=none", "--format={p}|{f}|"]);
    let mut crates = BTreeMap::<_, BTreeSet<_>>::new();
    let status = process::read_lines(tree.args(tiers::packages(tier)), |line| {
        if let (Some((name, _)), Some(features)) = (line.split_once(' '), line.split('|').nth(1)) {
            let features = features.split_terminator(',').map(str::to_owned);
            crates.entry(name.to_owned()).or_default().extend(features);
        }
    });
    assert!(status.unwrap().success());
    crates
}

#[test]
fn only_the_slow_tier_compiles_mysql_and_kubernetes() {
    let (quick, slow) = (crates(Tier::Quick), crates(Tier::Slow));
    for name in [
        "coordinator-clockless-sim",
        "coordinator-controller-example",
        "coordinator-kubernetes",
        "coordinator-mysql",
        "k8s-openapi",
        "kube",
        "sqlx-mysql",
    ] {
        assert!(
            slow.contains_key(name) && !quick.contains_key(name),
            "{name}"
        );
    }
}

#[test]
fn both_tiers_enable_the_same_features_otherwise() {
    // Nearly everything depends on these crates, so a difference would rebuild the workspace.
    let foundations = [
        "bytes",
        "futures-util",
        "serde",
        "serde_json",
        "slab",
        "tokio",
        "tokio-util",
        "tracing",
    ];
    let slow = crates(Tier::Slow);
    for (name, quick) in crates(Tier::Quick) {
        if name.starts_with("coordinator-") || foundations.contains(&name.as_str()) {
            let mut missing = &slow[&name] - &quick;
            missing.retain(|it| it != "mysql" && !it.starts_with("kubernetes"));
            assert!(
                missing.is_empty(),
                "enable {missing:?} of {name} in tests/docs/Cargo.toml"
            );
        }
    }
}
