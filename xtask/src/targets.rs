//! `cargo xtask check-targets`: runs `cargo check` for other platforms.

use std::process::Command;
use std::time::Duration;

use crate::error::Error;
use crate::process;

/// Supported platforms other than Linux.
const TARGETS: &[&str] = &[
    "aarch64-apple-darwin",
    "x86_64-apple-darwin",
    "x86_64-pc-windows-gnu",
    "x86_64-pc-windows-msvc",
];

/// The features to check. TLS, Kubernetes (which requires TLS) and SQLite are excluded.
const FEATURES: &str = "coordinator-node/json,coordinator-node/memory,coordinator-node/postgres,\
                        coordinator-node/redis,coordinator-node/signal,coordinator-node/metrics,\
                        coordinator-node/mysql";

/// The flag that opts in to installing missing targets.
const INSTALL: &str = "--install";

/// The timeout for downloading one standard library.
const INSTALL_LIMIT: Duration = Duration::from_mins(2);

/// Checks every platform, failing instead of skipping if a standard library is missing.
pub(crate) fn run_for_release() -> Result<(), Error> {
    run(&[])?;
    for target in TARGETS {
        if !has_std(target)? {
            return Err(Error::Unexpected(format!(
                "`{target}` was not checked: run `cargo xtask check-targets {INSTALL}`"
            )));
        }
    }
    Ok(())
}

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    let requested = arguments.iter().map(String::as_str);
    let requested: Vec<&str> = requested.filter(|argument| *argument != INSTALL).collect();
    let install = requested.len() < arguments.len();
    let targets = if requested.is_empty() {
        TARGETS
    } else {
        &requested
    };
    let mut checked = Vec::new();
    let mut skipped = Vec::new();
    let mut failed = Vec::new();
    for &target in targets {
        if install && !has_std(target)? {
            install_std(target);
        }
        if !has_std(target)? {
            skipped.push(target);
            continue;
        }
        // Check the examples as a proxy for user code, but skip the tests, which we can't run. TLS
        // and SQLite are excluded because they need a C cross-compiler.
        let arguments = [
            "check",
            "--workspace",
            "--exclude=coordinator-bench",
            "--exclude=coordinator-integration",
            "--exclude=coordinator-soak",
            "--exclude=coordinator-sqlite",
            "--exclude=coordinator-cli",
            "--exclude=coordinator-kubernetes",
            "--exclude=coordinator-controller-example",
            "--exclude=coordinator-nats-example",
            "--no-default-features",
            "--features",
            FEATURES,
            "--lib",
            "--bins",
            "--examples",
        ];
        match process::run(process::cargo(arguments).args(["--target", target])) {
            Ok(()) => checked.push(target),
            Err(error) => failed.push(error.to_string()),
        }
    }
    println!("checked: {}", names(&checked));
    println!(
        "failed: {}",
        names(&failed.iter().map(String::as_str).collect::<Vec<_>>())
    );
    println!("skipped: {}", names(&skipped));
    if !skipped.is_empty() {
        println!(
            "  the skipped targets are not installed; pass `--install` to add them with rustup"
        );
    }
    if !failed.is_empty() {
        return Err(Error::Unexpected(failed.join("; ")));
    }
    if checked.is_empty() {
        return Err(Error::Unexpected("no target was checked".to_owned()));
    }
    Ok(())
}

fn names(names: &[&str]) -> String {
    if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    }
}

/// Tries to install a target's standard library. If that fails, the target is skipped.
fn install_std(target: &str) {
    let mut rustup = Command::new("rustup");
    rustup.args(["target", "add", target]);
    if let Err(error) = process::run_for(&mut rustup, INSTALL_LIMIT) {
        println!("{error}");
    }
}

/// Returns whether the toolchain has a standard library for `target`.
fn has_std(target: &str) -> Result<bool, Error> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(rustc)
        .args(["--print", "target-libdir", "--target", target])
        .output()
        .map_err(Error::io("start `rustc`"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(Error::Usage(format!(
            "unknown target `{target}`: {}",
            reason.trim()
        )));
    }
    let directory = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    Ok(std::fs::read_dir(directory).is_ok_and(|mut files| files.next().is_some()))
}
