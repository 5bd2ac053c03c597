//! `cargo xtask soak`: runs the soak test and its nodes in release mode.

use std::ffi::OsStr;

use crate::error::Error;
use crate::process;

pub(crate) fn run(arguments: &[impl AsRef<OsStr>]) -> Result<(), Error> {
    process::run_release("soak", &["coordinator-soak", "coordinator-integration"], arguments)
}
