//! Styled text and bordered panels.
//!
//! These few helpers are all the view needs. A TUI library would add about 30% to the demo's build
//! time.

use std::fmt;

use crossterm::style::{StyledContent, Stylize};

/// Text in one style. Each character is assumed to be one column wide.
pub(super) type Span = StyledContent<String>;

pub(super) fn span(text: impl Into<String>) -> Span {
    text.into().stylize()
}

/// A size in columns and rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) width: usize,
    pub(crate) height: usize,
}

impl Size {
    /// Splits off up to `height` rows at the top.
    pub(super) fn split_rows(self, height: usize) -> [Self; 2] {
        let top = height.min(self.height);
        [top, self.height - top].map(|height| Self { height, ..self })
    }

    /// Splits off up to `width` columns on the left.
    pub(super) fn split_columns(self, width: usize) -> [Self; 2] {
        let left = width.min(self.width);
        [left, self.width - left].map(|width| Self { width, ..self })
    }

    /// Returns the content area of a [`panel`] with this size.
    pub(super) fn inner(self) -> Self {
        Self { width: self.width.saturating_sub(2), height: self.height.saturating_sub(2) }
    }
}

/// One row of the screen. `Display` includes the escape sequences for its styles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Line(pub(super) Vec<Span>);

impl Line {
    /// Truncates or pads the line to exactly `width` columns. Control characters become spaces.
    pub(super) fn fit(self, width: usize) -> Self {
        let mut spans = Vec::new();
        let mut room = width;
        for whole in self.0 {
            let text: String = whole
                .content()
                .chars()
                .take(room)
                .map(|c| if c.is_control() { ' ' } else { c })
                .collect();
            room -= text.chars().count();
            spans.push(whole.style().apply(text));
        }
        spans.push(span(" ".repeat(room)));
        Self(spans)
    }

    pub(super) fn append(mut self, right: Self) -> Self {
        self.0.extend(right.0);
        self
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for span in &self.0 {
            span.fmt(f)?;
        }
        Ok(())
    }
}

/// Truncates or pads the lines to exactly this size.
pub(super) fn fill(size: Size, mut lines: Vec<Line>) -> Vec<Line> {
    lines.resize_with(size.height, Line::default);
    lines.into_iter().map(|line| line.fit(size.width)).collect()
}

/// Draws a border around `content`, with a title at the top left and a legend at the bottom right.
pub(super) fn panel(size: Size, title: &str, legend: &str, content: Vec<Line>) -> Vec<Line> {
    let inner = size.inner();
    let border = |text: &str| span(text).dark_grey();
    let rule = |label: &str| border(&"─".repeat(inner.width.saturating_sub(label.chars().count())));
    let top = Line(vec![span(title).bold().white(), rule(title)]);
    let bottom = Line(vec![rule(legend), span(legend).dim()]);
    let between = |left, line: Line, right| {
        Line(vec![border(left)]).append(line.fit(inner.width)).append(Line(vec![border(right)]))
    };
    let mut lines = vec![between("╭", top, "╮")];
    lines.extend(fill(inner, content).into_iter().map(|line| between("│", line, "│")));
    lines.push(between("╰", bottom, "╯"));
    fill(size, lines)
}
