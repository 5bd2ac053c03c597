//! The section of the live view that explains failing shards, items, crontabs and rows.

use ratatui::style::Stylize as _;
use ratatui::text::{Line, Span};

use super::{Lines, Screen, short};
use crate::inspect::failures::Kind;
use crate::inspect::output::{fit, readable, width};

impl Screen<'_> {
    pub(super) fn failures(&self, rows: usize) -> (Line<'static>, Lines) {
        let failures = &self.overview.failures;
        let mut title = Line::from("recent failures".bold());
        if failures.len() > rows {
            title.push_span(format!(", {rows} of {} shown", failures.len()).dim());
        }
        let mut lines = Lines::new();
        for failure in failures {
            let (label, style) = match failure.kind {
                Kind::Failing => (" ✗ failing ", self.error_style()),
                Kind::Crontab => (" ✗ crontab ", self.error_style()),
                Kind::Invalid => (" ✗ invalid ", self.error_style()),
                Kind::List => (" ! list    ", self.warning_style()),
                Kind::Moved => (" > moved   ", self.warning_style()),
            };
            let mut line = Line::from(vec![" ".into(), Span::styled(label, style)]);
            line.push_span(format!(" {}", readable(&failure.subject())).bold());
            let verb = if failure.kind == Kind::Moved { "from" } else { "on" };
            line.push_span(format!(" {verb} {}: ", short(&failure.member)));
            let error = readable(&failure.error);
            let room = self.columns.saturating_sub(line.width());
            // A long error gets a line of its own, if there is one to spare.
            if width(&error) > room && failures.len() * 2 <= rows {
                lines.push(line);
                lines.push(fit(&format!("   {error}"), self.columns).into());
            } else {
                lines.push(line + Span::raw(fit(&error, room)));
            }
        }
        lines.truncate(rows);
        (title, lines)
    }
}
