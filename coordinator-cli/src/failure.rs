//! Exit codes and the final error message.

use std::fmt;
use std::process::ExitCode;

use coordinator_core::with_causes;
use coordinator_node::StartError;

/// Selects an exit code. Attach it as an error's outermost context; [`message`] omits it. The codes
/// follow `sysexits.h` and shell conventions.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(unix), allow(dead_code, reason = "most variants are only used by `exec`"))]
pub(crate) enum Failure {
    Usage = 2,
    NoStore = 69,
    NotAcquired = 75,
    Lost = 76,
    NotExecutable = 126,
    NotFound = 127,
}

impl Failure {
    pub(crate) fn code_of(error: &anyhow::Error) -> ExitCode {
        error.downcast_ref::<Self>().map_or(1, |failure| *failure as u8).into()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "exit code {}", *self as u8)
    }
}

/// Formats an error on one line, referring to flags instead of library settings.
pub(crate) fn message(error: &anyhow::Error) -> String {
    if let Some(StartError::Rejected { what, source, .. }) = error.downcast_ref()
        && matches!(*what, "group" | "member" | "metadata")
    {
        return format!("invalid --{what}: {}", with_causes(&**source));
    }
    match error.source() {
        Some(cause) if error.is::<Failure>() => with_causes(cause),
        _ => with_causes(error.as_ref()),
    }
}
