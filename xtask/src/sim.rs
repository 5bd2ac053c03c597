//! `cargo xtask sim`: runs the simulation in release mode.

use std::ffi::OsStr;

use crate::error::Error;
use crate::process;

/// The flag that selects the simulation of stores without a clock.
pub(crate) const CLOCKLESS: &str = "--clockless";

pub(crate) fn run(arguments: &[impl AsRef<OsStr>]) -> Result<(), Error> {
    let (flags, arguments): (Vec<_>, Vec<_>) =
        arguments.iter().partition(|it| it.as_ref() == CLOCKLESS);
    let program = if flags.is_empty() { "sim" } else { "clockless-sim" };
    process::run_release(program, &process::CHECKERS, &arguments)
}
