//! Builds the documentation, checks the public API and lists rule citations.

use std::env;
use std::process::Command;

use crate::error::Error;
use crate::process::{self, cargo};

/// An environment variable that is set when cargo invokes xtask as a rustdoc wrapper.
pub(crate) const AS_RUSTDOC: &str = "XTASK_AS_RUSTDOC";

/// `cargo xtask docs`: builds the documentation as docs.rs does, with feature labels.
pub(crate) fn build() -> Result<(), Error> {
    document("-D warnings --cfg docsrs")
}

/// `cargo xtask api`: compares the public API against each release.
pub(crate) fn api(arguments: &[String]) -> Result<(), Error> {
    // Old names are hidden from the documentation but still public.
    document("-Z unstable-options --output-format json --document-hidden-items")?;
    let mut compare = cargo(["run", "--quiet", "--package", "coordinator-api", "--"]);
    process::run(
        compare
            .arg(process::target_dir().join("doc"))
            .args(arguments),
    )
}

/// `cargo xtask citations`: lists the files that implement and test each rule and scenario.
pub(crate) fn citations(arguments: &[String]) -> Result<(), Error> {
    let mut command = cargo(["run", "--quiet", "-p", "coordinator-docs"]);
    process::run_silently(command.args(["--bin", "citations", "--"]).args(arguments))
}

fn document(flags: &str) -> Result<(), Error> {
    let ours = env::current_exe().map_err(Error::io("find the xtask executable"))?;
    let mut command = cargo(["doc", "--workspace", "--all-features", "--no-deps"]);
    // Including an example makes cargo select the same features as the lint step, so the
    // dependencies don't have to be checked again.
    command.args(["--lib", "--bins", "--example", "leader"]);
    process::run(
        command
            .env("RUSTDOC", ours)
            .env(AS_RUSTDOC, "1")
            .env("RUSTDOCFLAGS", flags),
    )
}

/// Runs rustdoc with unstable options enabled. Setting `RUSTC_BOOTSTRAP` on cargo itself would
/// recompile every dependency.
pub(crate) fn rustdoc(arguments: &[String]) -> Result<(), Error> {
    // Cargo can only select the whole workspace without changing the dependencies' features, but
    // the API check doesn't read the test crates or the examples.
    let has = |text: &str| arguments.iter().any(|it| it == text);
    if has("json") && !arguments.iter().any(|it| is_published_library(it)) {
        return Ok(());
    }
    process::run_silently(
        Command::new("rustdoc")
            .args(arguments)
            .env("RUSTC_BOOTSTRAP", "1"),
    )
}

fn is_published_library(source: &str) -> bool {
    source.starts_with("coordinator-") && source.ends_with("lib.rs")
}
