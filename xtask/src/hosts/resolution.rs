//! Checks that Coordinator resolves next to an application's dependencies, and doesn't change how
//! they behave. Nothing is compiled.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::{Outside, minimum, output, read};
use crate::error::Error;
use crate::packages::{blocks, write};

/// Each entry is the `[dependencies]` table of an application.
const APPLICATIONS: [&str; 15] = [
    r#"sqlx = { version = "0.7", features = ["postgres", "runtime-tokio", "tls-rustls"] }"#,
    r#"sqlx = { version = "0.8", features = ["postgres", "runtime-tokio", "tls-rustls-aws-lc-rs"] }"#,
    r#"sqlx = { version = "0.9", features = ["mysql", "sqlite", "runtime-tokio", "tls-rustls"] }"#,
    r#"sea-orm = { version = "1", features = ["runtime-tokio-rustls", "sqlx-postgres"] }"#,
    r#"sea-orm = { version = "2", features = ["runtime-tokio", "sqlx-postgres"] }"#,
    r#"diesel = { version = "2", features = ["postgres", "sqlite"] }"#,
    r#"diesel = { version = "~2.1", features = ["sqlite"] }"#,
    r#"rusqlite = "0.28""#,
    r#"rusqlite = "0.38""#,
    r#"tokio = "~1.51""#,
    r#"tokio = "~1.53""#,
    r#"rustls = "0.23""#,
    r#"fred = { version = "10", features = ["enable-rustls"] }"#,
    r#"kube = { version = "5", default-features = false, features = ["aws-lc-rs", "rustls-tls"] }"#,
    r#"kube = { version = "5", default-features = false, features = ["openssl-tls"] }"#,
];

/// Every store and integration, on top of the default features.
const EVERYTHING: &str = r#"features = ["kubernetes", "memory", "metrics", "mysql", "redis-fred", "schedule", "signal", "sqlite", "sqlx"]"#;

/// Features that change what a crate does for everyone who uses it. We must not enable a feature
/// whose name contains one of these words.
const INTRUSIVE: [(&str, &[&str]); 12] = [
    ("fred", &["enable-", "default-nil-types", "dns"]),
    ("kube-client", &["tls", "ring", "aws", "roots", "proxy"]),
    ("libsqlite3-sys", &["sqlcipher", "loadable_extension"]),
    ("log", &["max_level"]),
    ("redis", &["tls", "smol"]),
    ("rustls", &["ring", "aws", "fips", "provider", "quantum"]),
    ("serde_json", &["preserve_order", "precision", "roundtrip"]),
    ("sqlx-core", &["tls", "roots", "certs"]),
    ("tokio", &["parking_lot", "test-util"]),
    ("tracing", &["max_level", "log-always"]),
    ("tracing-subscriber", &["tracing-log"]),
    ("uuid", &["fast-rng", "rng-rand"]),
];

/// The project in which each manifest is resolved.
const SCRATCH: &str = "scratch";
const PACKAGE: &str =
    "[workspace]\n[package]\nname = \"app\"\nedition = \"2024\"\n[dependencies]\n";

/// The enabled features of each crate in a build.
type Features = BTreeMap<String, BTreeSet<String>>;

pub(super) fn check(outside: &Outside) -> Result<(), Error> {
    let readme = read(&outside.checkout.join("README.md"))?;
    let node = outside.checkout.join("coordinator-node");
    let source = format!("path = \"{}\"", node.display());
    let mut lines = blocks(&readme, "toml").flat_map(str::lines);
    let quick_start = lines.find(|line| line.starts_with("coordinator-node"));
    let quick_start = quick_start.unwrap_or_default();
    let quick_start = quick_start.replace("git = \"…\"", &source);
    let everything = format!("coordinator-node = {{ {source}, {EVERYTHING} }}");

    let mut failures = 0;
    let mut report = |name: &str, result: Result<(), Error>| match result {
        Ok(()) => println!("ok      {name}"),
        Err(error) => {
            println!("FAILED  {name}: {error}");
            failures += 1;
        }
    };
    for application in APPLICATIONS {
        let manifests = [&quick_start, &everything];
        let manifests = manifests.map(|ours| format!("{PACKAGE}{application}\n{ours}\n"));
        report(application, is_harmless(outside, &manifests));
    }
    for host in &outside.hosts {
        let result = if host == minimum::HOST {
            output(&mut outside.cargo(host, &["generate-lockfile"])).map(drop)
        } else {
            is_harmless(outside, &[read(&outside.path(host).join("Cargo.toml"))?])
        };
        report(host, result);
    }
    report("the newest metrics exporter", reaches_the_exporter(outside));
    report("README", is_quoted(outside, &readme, &quick_start));
    match failures {
        0 => Ok(()),
        _ => Err(Error::Unexpected(format!("{failures} host checks failed"))),
    }
}

/// Resolves an application without Coordinator, and compares each of its `manifests` with that. The
/// first is resolved from scratch, and the second starts from the application's lock file.
fn is_harmless(outside: &Outside, manifests: &[String]) -> Result<(), Error> {
    let own = manifests[0].lines();
    let own: Vec<_> = own.filter(|it| !it.starts_with("coordinator-")).collect();
    let before = features(outside, &own.join("\n"), "")?;
    let locked = read(&outside.path(SCRATCH).join("Cargo.lock"))?;
    for (manifest, locked) in manifests.iter().zip(["", &locked]) {
        let after = features(outside, manifest, locked)?;
        let mut changes = intrusions(&before, &after);
        if manifest.contains("rustls-no-provider") && after.contains_key("ring") {
            changes.push("ring".to_owned());
        }
        if !changes.is_empty() {
            let changes = changes.join(", ");
            return Err(Error::Unexpected(format!("Coordinator enables {changes}")));
        }
    }
    Ok(())
}

/// Resolves a manifest, starting from the text of a lock file unless that is empty.
fn features(outside: &Outside, manifest: &str, locked: &str) -> Result<Features, Error> {
    let project = outside.path(SCRATCH);
    drop(fs::remove_dir_all(&project));
    write(&project.join("Cargo.toml"), manifest)?;
    write(&project.join("src/main.rs"), "")?;
    if !locked.is_empty() {
        write(&project.join("Cargo.lock"), locked)?;
    }
    let tree = ["tree", "--quiet", "--prefix=none", "--format={p}|{f}|"];
    Ok(parse_tree(&output(&mut outside.cargo(SCRATCH, &tree))?))
}

fn parse_tree(tree: &str) -> Features {
    let mut crates = Features::new();
    for line in tree.lines() {
        if let Some(((name, _), features)) = line.split_once(' ').zip(line.split('|').nth(1)) {
            let features = features.split_terminator(',').map(str::to_owned);
            crates.entry(name.to_owned()).or_default().extend(features);
        }
    }
    crates
}

/// Returns the intrusive features that are only enabled in `after`.
fn intrusions(before: &Features, after: &Features) -> Vec<String> {
    let of = |build: &Features, name| build.get(name).cloned().unwrap_or_default();
    let added = INTRUSIVE.into_iter().flat_map(|(name, words)| {
        let added = (&of(after, name) - &of(before, name)).into_iter();
        let added = added.filter(move |feature| words.iter().any(|word| feature.contains(word)));
        added.map(move |feature| format!("{name}/{feature}"))
    });
    added.collect()
}

/// Checks that we record to the version of `metrics` that the newest exporter reads. Otherwise, a new
/// application gets no metrics and no error.
fn reaches_the_exporter(outside: &Outside) -> Result<(), Error> {
    let facades = |package: &str| -> Result<BTreeSet<String>, Error> {
        let tree = ["tree", "--quiet", "--prefix=none", "--depth=1", "--package", package];
        let tree = output(&mut outside.cargo("metrics-newest", &tree))?;
        Ok(tree.lines().filter(|it| it.starts_with("metrics v")).map(str::to_owned).collect())
    };
    let (ours, theirs) = (facades("coordinator-node")?, facades("metrics-exporter-prometheus")?);
    if ours.is_disjoint(&theirs) {
        let problem = format!("it uses {theirs:?}, but coordinator-node only records to {ours:?}");
        return Err(Error::Unexpected(problem));
    }
    Ok(())
}

/// Checks that the host which runs the README's fenced write still matches the README.
fn is_quoted(outside: &Outside, readme: &str, dependency: &str) -> Result<(), Error> {
    let host = outside.path("sqlx-08");
    let program = read(&host.join("src/bin/readme.rs"))?;
    let example = blocks(readme, "rust,no_run").find(|code| code.contains("sqlx::"));
    if example.is_some_and(|code| program.contains(code))
        && read(&host.join("Cargo.toml"))?.contains(dependency)
    {
        return Ok(());
    }
    let advice = "copy the dependency line and the fenced write to tests/hosts/sqlx-08";
    Err(Error::Unexpected(advice.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intrusive_feature_that_the_application_lacked_is_reported() {
        let before = parse_tree("rustls v0.23.1|aws_lc_rs|\n");
        let after = "rustls v0.23.1|aws_lc_rs,ring,std|\nsqlx-core v0.9.0|_tls-rustls| (*)\n";
        let found = intrusions(&before, &parse_tree(after));
        assert_eq!(found, ["rustls/ring", "sqlx-core/_tls-rustls"]);
    }
}
