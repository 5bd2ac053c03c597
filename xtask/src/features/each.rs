//! Checks each feature of the published crates alone, with and without the default features.
//!
//! When one package is selected and no test is built, cargo enables only that package's features.

use std::path::Path;

use super::{run_cargo, summarize};
use crate::dist::KUBERNETES_API;
use crate::error::Error;
use crate::{manifest, packages};

/// Checks the named crates, or all of them.
pub(super) fn check(checkout: &Path, names: &[String]) -> Result<(), Error> {
    let is_published = |name: &&String| packages::published().any(|it| it == *name);
    if let Some(unknown) = names.iter().find(|name| !is_published(name)) {
        return Err(Error::Usage(format!("`{unknown}` isn't a published crate")));
    }
    let is_selected = |name: &&str| names.is_empty() || names.iter().any(|it| it == name);
    let mut checks = Vec::new();
    for name in packages::published().filter(is_selected) {
        let sets = feature_sets(&manifest::read(&checkout.join(name))?).into_iter();
        checks.extend(sets.map(|flags| format!("check --locked -p {name} {flags}")));
    }
    summarize(checks.iter().map(|arguments| {
        let version = needs_api_version(arguments).then_some(KUBERNETES_API);
        run_cargo(checkout, arguments, version)
    }))
}

/// Returns cargo's flags for no feature, and for each public one.
fn feature_sets(manifest: &str) -> Vec<String> {
    let keys = manifest::table(manifest, "features").filter_map(|line| line.split_once(" = "));
    let features: Vec<_> = keys.map(|(name, _)| name).collect();
    let mut bases = vec![""];
    if features.contains(&"default") {
        bases.push("--no-default-features ");
    }
    let public = features.iter().filter(|it| **it != "default" && !it.starts_with('_'));
    let alone = [&""].into_iter().chain(public);
    let sets =
        alone.flat_map(|name| bases.iter().map(move |base| format!("{base}--features={name}")));
    sets.collect()
}

/// Returns whether these features leave it to the application to choose the Kubernetes API version.
fn needs_api_version(arguments: &str) -> bool {
    arguments.ends_with("=kubernetes-unversioned")
        || (arguments.contains("coordinator-kubernetes") && !arguments.ends_with("=latest"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_public_feature_is_checked_with_and_without_the_defaults() {
        let manifest = "[features]\ndefault = [\"a\"]\n## A = b.\na = []\n_b = []\n[lints]\nc = 1";
        let expected = [
            "--features=",
            "--no-default-features --features=",
            "--features=a",
            "--no-default-features --features=a",
        ];
        assert_eq!(feature_sets(manifest), expected);
        assert_eq!(feature_sets("[package]"), ["--features="]);
    }
}
