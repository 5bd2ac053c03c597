//! `cargo xtask sim`: builds the simulation, optimised, and runs it.

use std::ffi::OsStr;

use crate::error::Error;
use crate::process;

pub(crate) fn run(arguments: &[impl AsRef<OsStr>]) -> Result<(), Error> {
    process::run_optimised("sim", &process::CHECKERS, arguments)
}
