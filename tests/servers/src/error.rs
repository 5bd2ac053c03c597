//! The error type of this crate.

use std::fmt;
use std::io;
use std::path::Path;

/// Why there is no server, or why it did not do what was asked.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// The machine has no program to start a server. The text says where it was searched for.
    Missing(String),
    /// A file, a folder or a program could not be used.
    Io {
        /// The operation that failed.
        doing: String,
        /// Why it failed.
        source: io::Error,
    },
    /// A program ended with a failure, or a server did not become ready.
    Failed {
        /// The operation that failed.
        doing: String,
        /// The output of the program or server.
        output: String,
    },
}

impl Error {
    /// For `map_err`: wraps an I/O error with the operation that failed.
    pub fn io(doing: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let doing = doing.into();
        |source| Self::Io { doing, source }
    }

    pub(crate) fn at(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        Self::io(format!("{verb} {}", path.display()))
    }

    pub(crate) fn failed(doing: impl Into<String>, output: impl Into<String>) -> Self {
        let (doing, output) = (doing.into(), output.into());
        Self::Failed { doing, output }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(text) => f.write_str(text),
            Self::Io { doing, source } => write!(f, "cannot {doing}: {source}"),
            Self::Failed { doing, output } => write!(f, "cannot {doing}: {}", output.trim()),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            Self::Missing(_) | Self::Failed { .. } => None,
        }
    }
}
