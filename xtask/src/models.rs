//! `cargo xtask models`: visits every state of the models of the protocols.

use crate::error::Error;
use crate::process;

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    process::run_optimised("models", &process::CHECKERS, arguments)
}
