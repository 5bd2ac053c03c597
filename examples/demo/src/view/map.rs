//! The map of shard owners.

use crossterm::style::{Color, Stylize};

use super::text::{Line, Size, Span, panel, span};
use crate::state::{NodeState, Phase, ShardState, State, thousands};

/// The width of the labels to the left (name, state, count) and right (events) of the map.
const LEFT_WIDTH: usize = 24;
const RIGHT_WIDTH: usize = 8;

/// The maximum width of a shard's column.
const MAX_COLUMN_WIDTH: usize = 4;

/// The number of non-node rows: two borders, the shard numbers, "unowned" and "saved".
const FIXED_ROWS: usize = 5;

/// Returns the map's preferred height, given `room` rows.
pub(super) fn height(state: &State, room: usize) -> usize {
    (state.nodes.len() + FIXED_ROWS).min(room).max(FIXED_ROWS + 1)
}

pub(super) fn color(node: usize) -> Color {
    const COLORS: [Color; 10] = [
        Color::DarkCyan,
        Color::DarkGreen,
        Color::DarkYellow,
        Color::DarkBlue,
        Color::DarkMagenta,
        Color::Red,
        Color::Cyan,
        Color::Green,
        Color::Blue,
        Color::Magenta,
    ];
    COLORS[node % COLORS.len()]
}

pub(super) fn phase_color(phase: Phase) -> Color {
    match phase {
        Phase::Joining | Phase::Leaving => Color::DarkBlue,
        Phase::Live => Color::DarkGreen,
        Phase::Left => Color::DarkGrey,
        Phase::Crashed => Color::DarkRed,
        Phase::Paused => Color::DarkYellow,
        Phase::Cut => Color::DarkMagenta,
    }
}

/// How shards map to columns.
#[derive(Debug, Clone, Copy)]
struct Scale {
    /// Shards per column. Greater than one if the terminal is too narrow.
    shards: usize,
    /// The width of a column in characters.
    width: usize,
}

impl Scale {
    fn of(shards: usize, room: usize) -> Self {
        let room = room.max(1);
        Self {
            shards: shards.div_ceil(room).max(1),
            width: (room / shards.max(1)).clamp(1, MAX_COLUMN_WIDTH),
        }
    }
}

pub(super) fn draw(size: Size, state: &State) -> Vec<Line> {
    let room = size.inner().width.saturating_sub(LEFT_WIDTH + RIGHT_WIDTH);
    let scale = Scale::of(state.shards.len(), room);
    let mut lines = vec![ruler(state, scale)];
    let nodes_room = size.height.saturating_sub(FIXED_ROWS);
    lines.extend(node_lines(state, scale, nodes_room));
    lines.push(unowned(state, scale));
    lines.push(saved(state, scale));
    let legend = " █ working  ▒ draining  ░ stopped  × unowned ";
    panel(size, " shard ownership ", legend, lines)
}

/// Draws as many shard numbers as fit.
fn ruler(state: &State, scale: Scale) -> Line {
    let columns = state.shards.len().div_ceil(scale.shards);
    let mut text = String::new();
    for column in 0..columns {
        let number = (column * scale.shards).to_string();
        let offset = column * scale.width;
        let step = if scale.width < 3 { 5 } else { 1 };
        // Leave a space after the previous number.
        let has_room = column == 0 || offset > text.len();
        if column.is_multiple_of(step) && has_room {
            text = format!("{text:<offset$}{number}");
        }
    }
    let width = columns * scale.width;
    let text = format!("{:<LEFT_WIDTH$}{text:<width$}{:>RIGHT_WIDTH$}", "", "saved");
    Line(vec![span(text).dim()])
}

/// Draws one row per node, omitting nodes that have left if space is tight.
fn node_lines(state: &State, scale: Scale, room: usize) -> Vec<Line> {
    let has_left = |node: &NodeState| match node.phase {
        Phase::Left => true,
        Phase::Joining
        | Phase::Live
        | Phase::Leaving
        | Phase::Crashed
        | Phase::Paused
        | Phase::Cut => false,
    };
    let all_fit = state.nodes.len() <= room;
    let shown: Vec<usize> =
        (0..state.nodes.len()).filter(|index| all_fit || !has_left(&state.nodes[*index])).collect();
    let row_count = if shown.len() <= room { shown.len() } else { room.saturating_sub(1) };
    let mut lines: Vec<Line> =
        shown[..row_count].iter().map(|index| node_line(state, scale, *index)).collect();
    if row_count < shown.len() {
        let more = format!("  … and {} more", shown.len() - row_count);
        lines.push(Line(vec![span(more).dim()]));
    }
    lines
}

fn node_line(state: &State, scale: Scale, index: usize) -> Line {
    let node = &state.nodes[index];
    let is_planner = state.planner.as_ref().is_some_and(|planner| planner.name == node.name);
    let name: String = node.name.chars().take(9).collect();
    let mut spans = vec![
        span(if is_planner { "★" } else { " " }).dark_yellow(),
        span(format!("{name:<10}")).with(color(index)).bold(),
        span(format!("{:<8}", node.phase.word())).with(phase_color(node.phase)),
        span(format!("{:>4} ", state.shards_of(index))),
    ];
    for shards in state.shards.chunks(scale.shards) {
        let is_owned = |shard: &&ShardState| shard.owner == Some(index);
        let owned = shards.iter().filter(is_owned).count();
        let draining = shards.iter().filter(is_owned).any(|shard| shard.draining);
        spans.push(cell(scale, owned, owned_style(node.phase, index, draining)));
    }
    spans.push(span(format!("{:>RIGHT_WIDTH$}", thousands(node.saved))));
    Line(spans)
}

/// Returns the symbol for an owned shard. A light shade means that the owner is stopped, and a
/// medium shade means that the shard is draining.
fn owned_style(phase: Phase, node: usize, draining: bool) -> (&'static str, Color) {
    match phase {
        Phase::Crashed | Phase::Paused | Phase::Cut | Phase::Left => ("░", phase_color(phase)),
        Phase::Joining | Phase::Live | Phase::Leaving => {
            let block = if draining { "▒" } else { "█" };
            (block, color(node))
        }
    }
}

fn cell(scale: Scale, owned: usize, (block, color): (&'static str, Color)) -> Span {
    let filled = scale.width.saturating_sub(1).max(1);
    let blank = " ".repeat(scale.width - filled);
    if owned == 0 {
        return span(format!("{:<1$}", "·", scale.width)).dark_grey();
    }
    // If a column represents several shards, the block's height shows how many of them the node
    // owns.
    let block = if owned < scale.shards {
        ["▁", "▂", "▃", "▄", "▅", "▆", "▇", "▇"][8 * owned / scale.shards]
    } else {
        block
    };
    span(block.repeat(filled) + &blank).with(color)
}

/// Draws the row of unowned shards.
fn unowned(state: &State, scale: Scale) -> Line {
    let is_free = |shard: &&ShardState| shard.owner.is_none();
    let count = state.shards.iter().filter(is_free).count();
    let mut spans = vec![span(format!(" {:<18}", "unowned")).dim(), span(format!("{count:>4} "))];
    for shards in state.shards.chunks(scale.shards) {
        let free = shards.iter().filter(is_free).count();
        spans.push(match free {
            0 => span(" ".repeat(scale.width)),
            _ => span(format!("{:<1$}", "×", scale.width)).dark_red().bold(),
        });
    }
    Line(spans)
}

/// Draws each shard's progress.
fn saved(state: &State, scale: Scale) -> Line {
    let mut spans = vec![span(format!("{:<LEFT_WIDTH$}", " saved")).dim()];
    for shards in state.shards.chunks(scale.shards) {
        let saved: usize = shards.iter().map(|shard| shard.saved).sum();
        let total: usize = shards.iter().map(|shard| shard.total).sum();
        let level = super::cells(crate::state::fraction(saved, total), 8);
        let block = [" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"][level];
        let filled = scale.width.saturating_sub(1).max(1);
        let blank = " ".repeat(scale.width - filled);
        spans.push(span(block.repeat(filled) + &blank).dark_green());
    }
    spans.push(span(format!("{:>RIGHT_WIDTH$}", thousands(state.saved))));
    Line(spans)
}
