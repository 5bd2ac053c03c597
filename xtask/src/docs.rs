//! The documentation, and the list of public items that rustdoc gives with it.

use std::env;
use std::process::Command;

use crate::error::Error;
use crate::process::{self, cargo};

/// Set when cargo calls this program in place of rustdoc.
pub(crate) const AS_RUSTDOC: &str = "XTASK_AS_RUSTDOC";

/// `cargo xtask docs`: as the registry builds it, with a label on each item that needs a feature.
pub(crate) fn build() -> Result<(), Error> {
    document("-D warnings --cfg docsrs")
}

/// `cargo xtask api`: compares the public API with that of each release.
pub(crate) fn api(arguments: &[String]) -> Result<(), Error> {
    // Old names are hidden from readers, and still public.
    document("-Z unstable-options --output-format json --document-hidden-items")?;
    let mut compare = cargo(["run", "--quiet", "--package", "coordinator-api", "--"]);
    process::run(
        compare
            .arg(process::target_dir().join("doc"))
            .args(arguments),
    )
}

fn document(flags: &str) -> Result<(), Error> {
    let ours = env::current_exe().map_err(Error::io("find our own program"))?;
    let mut command = cargo(["doc", "--workspace", "--all-features", "--no-deps"]);
    // Including an example makes cargo select the same features as the lints, whose dependencies
    // are already checked.
    command.args(["--lib", "--bins", "--example", "leader"]);
    process::run(
        command
            .env("RUSTDOC", ours)
            .env(AS_RUSTDOC, "1")
            .env("RUSTDOCFLAGS", flags),
    )
}

/// Runs rustdoc with its unstable options. If cargo itself saw the variable, it would compile all
/// dependencies again.
pub(crate) fn rustdoc(arguments: &[String]) -> Result<(), Error> {
    process::run_told(
        Command::new("rustdoc")
            .args(arguments)
            .env("RUSTC_BOOTSTRAP", "1"),
    )
}
