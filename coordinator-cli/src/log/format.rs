//! The `--log-format` setting, which helper processes receive in their environment.

use std::env;
use std::sync::OnceLock;

use clap::ValueEnum;

const VARIABLE: &str = "COORDINATOR_LOG_FORMAT";

static SELECTED: OnceLock<Format> = OnceLock::new();

#[derive(clap::Args)]
#[command(next_help_heading = "Logging")]
pub(crate) struct LogOptions {
    /// Write messages to stderr as text, or as one JSON object per line
    #[arg(long, global = true, value_name = "FORMAT", env = VARIABLE)]
    #[arg(default_value = "text", ignore_case = true, hide_short_help = true)]
    log_format: Format,
}

impl LogOptions {
    pub(crate) fn apply(&self) {
        SELECTED.get_or_init(|| self.log_format);
    }
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(super) enum Format {
    // An empty variable counts as unset.
    #[value(alias = "")]
    Text,
    Json,
}

impl Format {
    pub(super) fn current() -> Self {
        SELECTED.get().copied().unwrap_or_else(Self::inherited)
    }

    fn inherited() -> Self {
        let ignore_case = true;
        Self::from_str(&env::var(VARIABLE).unwrap_or_default(), ignore_case).unwrap_or(Self::Text)
    }
}

/// Returns the variable that a child needs in order to log in our format, unless it inherits it.
#[cfg(unix)]
pub(crate) fn format_variable() -> Option<(&'static str, &'static str)> {
    match Format::current() {
        format if format == Format::inherited() => None,
        Format::Text => Some((VARIABLE, "text")),
        Format::Json => Some((VARIABLE, "json")),
    }
}
