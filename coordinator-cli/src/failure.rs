//! The failures that have an exit code of their own.

use std::fmt;
use std::process::ExitCode;

/// Added to an error as its context. The numbers follow `sysexits.h` and the shell.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(unix), allow(dead_code, reason = "most belong to `exec`"))]
pub(crate) enum Failure {
    NoStore = 69,
    NotAcquired = 75,
    Lost = 76,
    NotExecutable = 126,
    NotFound = 127,
}

impl Failure {
    pub(crate) fn code_of(error: &anyhow::Error) -> ExitCode {
        error
            .downcast_ref::<Self>()
            .map_or(1, |failure| *failure as u8)
            .into()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoStore => "no store",
            Self::NotAcquired => "not acquired",
            Self::Lost => "lost",
            Self::NotExecutable => "cannot run",
            Self::NotFound => "not found",
        })
    }
}
