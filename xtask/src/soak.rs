//! `cargo xtask soak`: builds the soak and the nodes that it starts, optimised, and runs it.

use std::ffi::OsStr;

use crate::error::Error;
use crate::process;

pub(crate) fn run(arguments: &[impl AsRef<OsStr>]) -> Result<(), Error> {
    process::run_optimised(
        "soak",
        &["coordinator-soak", "coordinator-integration"],
        arguments,
    )
}
