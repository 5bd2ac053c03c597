//! The xtask error type.

use std::fmt;
use std::io;
use std::time::Duration;

/// Why an xtask command failed.
#[derive(Debug)]
pub(crate) enum Error {
    /// The command line is invalid.
    Usage(String),
    /// An I/O operation failed, such as starting a program or reading its output.
    Io {
        /// The operation that failed.
        operation: String,
        /// Why it failed.
        source: io::Error,
    },
    /// A program failed and printed its own error.
    Failed {
        /// Its command line.
        program: String,
        /// Its exit code, or `None` if it was killed by a signal.
        code: Option<i32>,
    },
    /// A program timed out and was killed.
    TimedOut {
        /// Its command line.
        program: String,
        /// The time limit.
        limit: Duration,
    },
    /// A program produced an unexpected result.
    Unexpected(String),
    /// No test server is available. The message explains how to provide one.
    Server(String),
    /// One or more steps failed. The details are printed in the summary.
    Steps(Vec<&'static str>),
    /// A program already reported its error. xtask exits silently with the same code.
    Reported(u8),
}

impl Error {
    pub(crate) fn io(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let operation = operation.into();
        |source| Self::Io { operation, source }
    }

    /// Returns 2 for usage errors, the child's code for [`Self::Reported`], and 1 otherwise.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::Reported(code) => *code,
            Self::Io { .. }
            | Self::Failed { .. }
            | Self::TimedOut { .. }
            | Self::Unexpected(_)
            | Self::Server(_)
            | Self::Steps(_) => 1,
        }
    }
}

impl From<coordinator_servers::Error> for Error {
    fn from(error: coordinator_servers::Error) -> Self {
        Self::Server(error.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(text) | Self::Unexpected(text) | Self::Server(text) => f.write_str(text),
            Self::Io { operation, source } => write!(f, "cannot {operation}: {source}"),
            Self::Failed { program, code: Some(code) } => {
                write!(f, "`{program}` failed with exit code {code}")
            }
            Self::Failed { program, code: None } => write!(f, "`{program}` was killed by a signal"),
            Self::TimedOut { program, limit } => {
                write!(f, "`{program}` timed out after {limit:?} and was killed")
            }
            Self::Steps(names) => write!(f, "failed: {}", names.join(", ")),
            Self::Reported(code) => write!(f, "exit code {code}"),
        }
    }
}

// `Display` already includes the cause, so `source` returns `None`.
impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_appears_once() {
        let error = Error::io("write a file")(io::Error::other("disk full"));
        assert_eq!(error.to_string(), "cannot write a file: disk full");
        assert!(std::error::Error::source(&error).is_none());
    }
}
