//! Builds the documentation, checks the public API and lists rule citations.

use std::env;
use std::path::Path;
use std::process::Command;

use crate::error::Error;
use crate::process::{self, cargo};
use crate::shared_build;

/// An environment variable that is set when cargo invokes xtask as a rustdoc wrapper.
pub(crate) const AS_RUSTDOC: &str = "XTASK_AS_RUSTDOC";

/// Tells the wrapper to document only the published libraries, in this directory.
const OUTPUT: &str = "XTASK_RUSTDOC_OUTPUT";

/// `cargo xtask docs`: builds the documentation as docs.rs does, with feature labels.
pub(crate) fn build() -> Result<(), Error> {
    process::run(&mut document("-D warnings --cfg docsrs"))
}

/// Like [`build`], but only for the published libraries, and in another directory.
pub(crate) fn build_libraries(directory: &Path) -> Result<(), Error> {
    // The flags differ from those of `build`, so cargo never mistakes one's output for the other's.
    process::run(document("--cfg docsrs -D warnings").env(OUTPUT, directory))
}

/// `cargo xtask api`: compares the public API against the baseline.
pub(crate) fn api(arguments: &[String]) -> Result<(), Error> {
    let flags = "-Z unstable-options --output-format json";
    let output = process::target_dir().join("doc");
    let mut compare = if shared_build::is_selected() {
        // `cargo doc` would type-check every dependency again. For doctests, cargo points rustdoc at
        // the compiled libraries, and the wrapper has it write the documentation instead.
        let mut doctests = shared_build::cargo("test");
        process::run(with_wrapper(doctests.arg("--doc"), flags).env(OUTPUT, &output))?;
        process::built("debug", "coordinator-api")
    } else {
        process::run(&mut document(flags))?;
        cargo(["run", "--quiet", "--package", "coordinator-api", "--"])
    };
    process::run(compare.arg(output).args(arguments))
}

/// `cargo xtask citations`: lists the files that implement and test each rule and scenario.
pub(crate) fn citations(arguments: &[String]) -> Result<(), Error> {
    let mut command = cargo(["run", "--quiet", "-p", "coordinator-docs"]);
    process::run_silently(command.args(["--bin", "citations", "--"]).args(arguments))
}

fn document(flags: &str) -> Command {
    let mut command = cargo(["doc", "--workspace", "--all-features", "--no-deps"]);
    // Including an example makes cargo select the same features as `cargo clippy --all-targets`, so
    // the dependencies don't have to be checked again.
    command.args(["--lib", "--bins", "--example", "leader"]);
    with_wrapper(&mut command, flags);
    command
}

fn with_wrapper<'a>(command: &'a mut Command, flags: &str) -> &'a mut Command {
    command.env("RUSTDOC", process::xtask());
    command.env(AS_RUSTDOC, "1").env("RUSTDOCFLAGS", flags)
}

/// Runs rustdoc with unstable options enabled. Setting `RUSTC_BOOTSTRAP` on cargo itself would
/// recompile every dependency.
pub(crate) fn rustdoc(arguments: &[String]) -> Result<(), Error> {
    // Cargo can only select the whole workspace without changing the dependencies' features, but
    // neither the API check nor the site has the test crates or the examples.
    let has = |text: &str| arguments.iter().any(|it| it == text);
    let output = env::var_os(OUTPUT);
    if (has("json") || output.is_some()) && !arguments.iter().any(|it| is_published_library(it)) {
        return Ok(());
    }
    let mut rustdoc = Command::new("rustdoc");
    match output {
        Some(output) => rustdoc.args(without_mode(arguments)).arg("-o").arg(output),
        None => rustdoc.args(arguments),
    };
    process::run_silently(rustdoc.env("RUSTC_BOOTSTRAP", "1"))
}

/// Removes the arguments that choose an output directory, or make rustdoc run the doctests.
fn without_mode(arguments: &[String]) -> Vec<&str> {
    let (mut kept, mut arguments) = (Vec::new(), arguments.iter());
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--test" => {}
            "-o" | "--test-args" | "--test-run-directory" => drop(arguments.next()),
            other => kept.push(other),
        }
    }
    kept
}

fn is_published_library(source: &str) -> bool {
    source.starts_with("coordinator-") && source.ends_with("lib.rs")
}
