//! Keeps the default build small because the demo is the first thing new users build.

use std::process::Command;

/// Database clients, TLS, the C compiler and test support.
const HEAVY: [&str; 9] = [
    "cc",
    "coordinator-harness",
    "kube",
    "redis",
    "rusqlite",
    "rustls",
    "sqlx",
    "sqlx-mysql",
    "tokio-postgres",
];

/// Returns the heavy crates that a build with these flags compiles.
fn heavy_dependencies(flags: &[&str]) -> Vec<&'static str> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--package", env!("CARGO_PKG_NAME")])
        .args(["--edges", "normal,build", "--prefix", "none"])
        .args(flags)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let tree = String::from_utf8(output.stdout).unwrap();
    let is_built = |name: &&str| tree.lines().any(|line| line.split(' ').next() == Some(name));
    HEAVY.into_iter().filter(is_built).collect()
}

#[test]
fn only_the_servers_feature_builds_database_clients() {
    assert_eq!(heavy_dependencies(&[]), [""; 0]);
    let servers = heavy_dependencies(&["--features", "servers"]);
    assert!(servers.contains(&"sqlx"));
    assert!(!servers.contains(&"kube") && !servers.contains(&"sqlx-mysql"));
}
