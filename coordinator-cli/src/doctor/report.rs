//! Collects findings and formats them as text.

use std::env;
use std::io::{IsTerminal as _, stdout};

use crossterm::style::{Color, Stylize as _};
use serde::Serialize;

/// The column where a finding's text starts.
const INDENT: usize = 27;
/// Text is wrapped to at least this width, even in a narrower terminal.
const MIN_COLUMNS: u16 = 60;

#[derive(Serialize)]
pub(super) struct Report {
    store: String,
    pub(super) reached: bool,
    /// The worst level of any finding.
    pub(super) level: Level,
    findings: Vec<Finding>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    /// A commonly accepted limitation, or a temporary state.
    Note,
    /// Processes work, but performance or safety is degraded.
    Warning,
    /// Processes can't start or make progress.
    Problem,
}

#[derive(Serialize)]
pub(super) struct Finding {
    check: String,
    level: Level,
    found: String,
    means: Option<String>,
    fix: Option<String>,
}

impl Finding {
    pub(super) fn means(&mut self, consequence: impl Into<String>) -> &mut Self {
        self.means = Some(consequence.into());
        self
    }

    pub(super) fn fix(&mut self, remedy: impl Into<String>) {
        self.fix = Some(remedy.into());
    }
}

impl Report {
    pub(super) fn new(store: &str) -> Self {
        Self { store: printable(store), reached: false, level: Level::Ok, findings: Vec::new() }
    }

    pub(super) fn set_store(&mut self, store: &str) {
        self.store = printable(store);
    }

    pub(super) fn add(
        &mut self,
        level: Level,
        check: &str,
        found: impl AsRef<str>,
    ) -> &mut Finding {
        self.level = self.level.max(level);
        let index = self.findings.len();
        self.findings.push(Finding {
            check: check.to_owned(),
            level,
            found: printable(found.as_ref()),
            means: None,
            fix: None,
        });
        &mut self.findings[index]
    }

    pub(super) fn ok(&mut self, check: &str, found: impl AsRef<str>) {
        self.add(Level::Ok, check, found);
    }

    pub(super) fn note(&mut self, check: &str, found: impl AsRef<str>) -> &mut Finding {
        self.add(Level::Note, check, found)
    }

    pub(super) fn warning(&mut self, check: &str, found: impl AsRef<str>) -> &mut Finding {
        self.add(Level::Warning, check, found)
    }

    pub(super) fn problem(&mut self, check: &str, found: impl AsRef<str>) -> &mut Finding {
        self.add(Level::Problem, check, found)
    }

    /// Formats the report, with wrapping and color if stdout is a terminal.
    pub(super) fn to_text(&self) -> String {
        let is_terminal = stdout().is_terminal();
        let has_colors =
            is_terminal && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let size = if is_terminal { crossterm::terminal::size().ok() } else { None };
        let width =
            size.map_or(usize::MAX, |(columns, _)| columns.max(MIN_COLUMNS).into()) - INDENT;

        let mut lines = vec![self.store.clone(), String::new()];
        for finding in &self.findings {
            let fix = finding.fix.as_ref().map(|fix| format!("Fix: {fix}"));
            let parts = [Some(&finding.found), finding.means.as_ref(), fix.as_ref()];
            let mut margin = format!("{} {:19}", finding.level.label(has_colors), finding.check);
            for line in parts.into_iter().flatten().flat_map(|part| wrap(&printable(part), width)) {
                lines.push(margin + &line);
                margin = " ".repeat(INDENT);
            }
        }

        let count = |level| self.findings.iter().filter(|finding| finding.level == level).count();
        let problems = count(Level::Problem);
        let warnings = count(Level::Warning);
        lines.push(format!("\nproblems: {problems}, warnings: {warnings}"));
        lines.join("\n")
    }
}

impl Level {
    fn label(self, has_colors: bool) -> String {
        let (word, color) = match self {
            Self::Ok => ("ok     ", Color::DarkGreen),
            Self::Note => ("note   ", Color::DarkCyan),
            Self::Warning => ("warning", Color::DarkYellow),
            Self::Problem => ("problem", Color::Red),
        };
        if has_colors { word.with(color).to_string() } else { word.to_owned() }
    }
}

fn printable(text: &str) -> String {
    let line = text.replace('\n', " ");
    crate::log::abridged(line.replace(char::is_control, "\u{fffd}"))
}

/// Wraps text without breaking inside backticks, so commands can be copied.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    let mut is_quoted = false;
    let words = text.split(|letter| {
        is_quoted ^= letter == '`';
        letter == ' ' && !is_quoted
    });
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < width => {
                line.extend([" ", word]);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    #[test]
    fn lines_are_filled_and_commands_stay_whole() {
        assert_eq!(
            super::wrap("now run `a b c d` on it too", 7),
            ["now run", "`a b c d`", "on it", "too"]
        );
    }
}
