//! The live view: a pure function of a [`State`].
//!
//! Its main part is a map with a row for each node and a column for each shard. A shard has one
//! owner, so each column shows one block.

mod map;
#[cfg(test)]
mod tests;
mod text;

use crossterm::style::{Color, Stylize};

use crate::state::{LogLine, Planner, State, Tone, fraction, minutes, thousands};

pub(crate) use text::{Line, Size};
use text::{Span, fill, panel, span};

const HEADER_HEIGHT: usize = 3;

/// Terminals smaller than this show a text-only summary.
const SMALL: Size = Size { width: 60, height: 14 };

/// Terminals at least this large show the log next to the map, and a progress bar per shard.
const LARGE: Size = Size { width: 130, height: 30 };

/// Renders the state as lines of text that exactly fill `size`.
pub(crate) fn draw(size: Size, state: &State) -> Vec<Line> {
    let fits = |min: Size| size.width >= min.width && size.height >= min.height;
    let [_, body] = size.split_rows(HEADER_HEIGHT);
    let lines = if fits(LARGE) {
        [header(size.width, state), large(body, state)].concat()
    } else if fits(SMALL) {
        [header(size.width, state), medium(body, state)].concat()
    } else {
        small(size.height, state)
    };
    fill(size, lines)
}

fn large(size: Size, state: &State) -> Vec<Line> {
    let [left, right] = size.split_columns(size.width * 64 / 100);
    let [top, bottom] = left.split_rows(map::height(state, left.height.saturating_sub(10)));
    let left = [map::draw(top, state), shard_bars(bottom, state)].concat();
    left.into_iter().zip(log(right, state)).map(|(left, right)| left.append(right)).collect()
}

fn medium(size: Size, state: &State) -> Vec<Line> {
    let [top, bottom] = size.split_rows(map::height(state, size.height.saturating_sub(5)));
    [map::draw(top, state), log(bottom, state)].concat()
}

/// Draws a text-only summary, with the most important lines first.
fn small(height: usize, state: &State) -> Vec<Line> {
    let planner = state.planner.as_ref().map_or("none", |planner| &planner.name);
    let percent = 100.0 * fraction(state.saved, state.total);
    let now = minutes(state.now);
    let total = thousands(state.total);
    let progress = format!("{now} {percent:.0}% of {total}");
    let facts = format!("planner {planner}, overlaps {}", state.overlaps);
    let mut lines = vec![Line(vec![span(progress).bold()]), Line(vec![span(facts)])];
    for (index, node) in state.nodes.iter().enumerate() {
        let shards = state.shards_of(index);
        lines.push(Line(vec![
            span(format!("{} ", node.name)).with(map::color(index)),
            span(node.phase.word()).with(map::phase_color(node.phase)),
            span(format!(" {shards} shards")),
        ]));
    }
    let room = height.saturating_sub(lines.len());
    lines.extend(state.log.iter().rev().take(room).rev().map(log_line));
    lines
}

fn header(width: usize, state: &State) -> Vec<Line> {
    let left = Line(vec![
        span(" coordinator ").bold().black().on_dark_cyan(),
        span(format!("  seed {}  {}  q to quit", state.seed, state.pace)).dim(),
    ]);
    let time = format!("{} / {} ", minutes(state.now), minutes(state.duration));
    let title = left.fit(width.saturating_sub(time.len())).append(Line(vec![span(time).bold()]));
    vec![title, progress_line(state, width), facts_line(state)]
}

/// Draws a progress bar of saved (solid) and available (shaded) events.
fn progress_line(state: &State, width: usize) -> Line {
    let label = " commits ";
    let stats =
        format!(" {} / {}  {:>3.0}/s ", thousands(state.saved), thousands(state.total), state.rate);
    let room = width.saturating_sub(label.len() + stats.len());
    let saved = cells(fraction(state.saved, state.total), room);
    let released = cells(fraction(state.released, state.total), room).max(saved);
    Line(vec![
        span(label),
        span("█".repeat(saved)).dark_green(),
        span("▒".repeat(released - saved)).dark_yellow(),
        span("░".repeat(room - released)).dark_grey(),
        span(stats),
    ])
}

fn facts_line(state: &State) -> Line {
    let planner = match &state.planner {
        Some(Planner { name, .. }) => span(format!("★ {name}")).bold().dark_yellow(),
        None => span("none").bold().dark_red(),
    };
    let overlaps = span(format!("overlaps {}", state.overlaps));
    Line(vec![
        span(" planner "),
        planner,
        span(format!(
            " term {}  handoffs {}  late writes rejected {}  ",
            state.terms, state.handoffs, state.rejected
        )),
        match state.overlaps {
            0 => overlaps.dark_green(),
            _ => overlaps.bold().dark_red(),
        },
    ])
}

/// Draws a progress bar per shard, using as few columns as possible.
fn shard_bars(size: Size, state: &State) -> Vec<Line> {
    /// The width of a bar's labels, and the minimum width of the bar itself.
    const LABEL_WIDTH: usize = 20;
    const MIN_BAR_WIDTH: usize = 10;
    let Size { width, height } = size.inner();
    let max_columns = (width / (LABEL_WIDTH + MIN_BAR_WIDTH)).max(1);
    let columns = state.shards.len().div_ceil(height.max(1)).clamp(1, max_columns);
    let room = (width / columns).saturating_sub(LABEL_WIDTH);
    let rows = state.shards.len().div_ceil(columns);
    let line = |row: usize| {
        let spans = (0..columns)
            .map(|column| column * rows + row)
            .filter(|shard| *shard < state.shards.len())
            .flat_map(|shard| bar(state, shard, room))
            .collect();
        Line(spans)
    };
    let lines = (0..rows.min(height)).map(line).collect();
    panel(size, " shards ", "", lines)
}

fn bar(state: &State, index: usize, room: usize) -> [Span; 4] {
    let shard = &state.shards[index];
    let full = cells(shard.fraction(), room);
    let color = shard.owner.map_or(Color::DarkGrey, map::color);
    let owner: String =
        shard.owner.map_or("-", |owner| &state.nodes[owner].name).chars().take(8).collect();
    let percent = 100.0 * shard.fraction();
    [
        span(format!("{index:>4} ")).dim(),
        span("█".repeat(full)).with(color),
        span("░".repeat(room - full)).dark_grey(),
        span(format!("{percent:>4.0}% {owner:<9}")),
    ]
}

fn log(size: Size, state: &State) -> Vec<Line> {
    let newest = state.log.iter().rev().take(size.inner().height).rev().map(log_line).collect();
    panel(size, " events ", "", newest)
}

fn log_line(line: &LogLine) -> Line {
    let text = span(&line.text);
    let text = match line.tone {
        Tone::Good => text.dark_green(),
        Tone::Bad => text.dark_yellow(),
        Tone::Plain => text,
        Tone::Violation => text.dark_red().bold(),
    };
    Line(vec![span(format!("{:>5} ", minutes(line.at))).dim(), text])
}

/// Converts a fraction to a number of cells out of `room`. Only a fraction of 1 fills all cells.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "a fraction of a screen's width is small and not negative"
)]
fn cells(fraction: f64, room: usize) -> usize {
    ((fraction * room as f64) as usize).min(room)
}
