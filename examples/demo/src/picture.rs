//! Draws a failover as an SVG timeline, with one lane per node. To update the README's picture, run:
//!
//! ```sh
//! cargo run -p coordinator-demo -- --nodes 3 --shards 12 --seed 4 --svg docs/demo.svg
//! ```
//!
//! With this seed, no other fault happens near the crash.

#[cfg(test)]
mod tests;

use std::fmt::{self, Formatter};
use std::time::Duration;

use crate::failover::{Failover, Leader, leader};
use crate::memory::TTL;
use crate::state::{Phase, State, counted};

// The layout, in pixels.
const LEFT: usize = 84;
const PLOT_WIDTH: usize = 692;
const TOP: usize = 68;
const LANE_PITCH: usize = 64;
const SHARD_PITCH: usize = 22;
/// The room that a short label needs, such as `12 shards`.
const LABEL_WIDTH: usize = 78;

// The picture has its own background, so these work on light and dark pages.
const WHITE: &str = "#f0f6fc";
const GRAY: &str = "#a5b1c2";
const GREEN: &str = "#56d98a";
const RED: &str = "#ff8a80";
const AMBER: &str = "#ffc857";
const BLUE: &str = "#a9c7ec";
const BACKGROUND: &str = "#151b26";

/// Displays a failover as an SVG document.
pub(crate) struct Picture<'a>(pub(crate) Failover<'a>);

/// A stretch of the timeline in which a value doesn't change.
struct Span<T> {
    x: usize,
    width: usize,
    value: T,
}

impl fmt::Display for Picture<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let nodes = &self.last_state().nodes;
        let bottom = lane_top(nodes.len());
        let height = bottom + 44;
        writeln!(
            f,
            "<svg xmlns='http://www.w3.org/2000/svg' width='800' height='{height}' \
             viewBox='0 0 800 {height}' font-family='Helvetica, Arial, sans-serif' font-size='13'>\n\
             <rect width='800' height='{height}' rx='12' fill='{BACKGROUND}'/>"
        )?;
        for (index, node) in nodes.iter().enumerate() {
            text(f, 22, lane_top(index) + 33, WHITE, &bold(15, &node.name))?;
            self.roles(f, index)?;
            self.shards(f, index)?;
        }
        self.events(f, bottom)?;
        self.arrow(f)?;
        self.axis(f, bottom)?;
        writeln!(f, "</svg>")
    }
}

impl Picture<'_> {
    fn roles(&self, f: &mut Formatter<'_>, node: usize) -> fmt::Result {
        let y = lane_top(node);
        let role = |state: &State| {
            let phase = state.nodes.get(node)?.phase;
            Some((phase, leader(state).filter(|leader| leader.node == node)))
        };
        for Span { x, width, value } in self.spans(role) {
            let (fill, color, label) = match value {
                (_, Some(Leader { token, .. })) => {
                    ("#1a7f45", WHITE, format!("{} · token {token}", bold(15, "Leader")))
                }
                (Phase::Live, None) => ("#283347", GRAY, "Follower".to_owned()),
                (Phase::Crashed, None) => ("#47222a", RED, bold(15, "Crashed")),
                (phase, None) => ("#1d2533", GRAY, phase.word().to_owned()),
            };
            writeln!(
                f,
                "<rect x='{x}' y='{y}' width='{width}' height='56' rx='6' fill='{fill}'/>"
            )?;
            if width >= LABEL_WIDTH {
                text(f, x + 10, y + 20, color, &label)?;
            }
        }
        Ok(())
    }

    /// Lists a node's shards wherever they change, and highlights those that the old leader had.
    fn shards(&self, f: &mut Formatter<'_>, node: usize) -> fmt::Result {
        let y = lane_top(node) + 29;
        let is_reassigned =
            |shard: usize| self.0.before.shards[shard].owner == Some(self.0.old_leader);
        let owned = |state: &State| {
            let mut shards: Vec<usize> = (0..state.shards.len())
                .filter(|shard| state.shards[*shard].owner == Some(node))
                .collect();
            shards.sort_by_key(|shard| is_reassigned(*shard));
            (state.nodes.get(node)?.phase == Phase::Live).then_some(shards)
        };
        for span in self.spans(owned) {
            let Some(room) = span.width.checked_sub(LABEL_WIDTH) else {
                continue;
            };
            text(f, span.x + 10, y + 14, WHITE, &counted(span.value.len(), "shard"))?;
            if span.value.len() * SHARD_PITCH > room {
                continue;
            }
            for (index, shard) in span.value.into_iter().enumerate() {
                let x = span.x + LABEL_WIDTH + index * SHARD_PITCH;
                let fill = if is_reassigned(shard) { AMBER } else { BLUE };
                writeln!(
                    f,
                    "<g transform='translate({x} {y})' font-size='11' text-anchor='middle'>\
                     <rect width='19' height='19' rx='4' fill='{fill}'/>\
                     <text x='9.5' y='13.5'>{shard}</text></g>"
                )?;
            }
        }
        Ok(())
    }

    /// Marks the three stages with headings and vertical lines.
    fn events(&self, f: &mut Formatter<'_>, bottom: usize) -> fmt::Result {
        let Failover { before, crash, takeover, old_leader, new_leader, .. } = self.0;
        let old = &crash.nodes[old_leader].name;
        let new = &takeover.nodes[new_leader].name;
        let delay = takeover.now.saturating_sub(crash.now).as_secs_f64();
        let sharing = format!("The fleet shares {}", counted(before.shards.len(), "shard"));
        let expiry = format!("Its lease expires within {} s", TTL.as_secs());
        let recovery = format!("{delay:.1} s after the crash");
        for (state, color, heading, detail) in [
            (&self.0.states[0], WHITE, format!("{old} leads"), sharing),
            (crash, RED, format!("{old} crashes"), expiry),
            (takeover, GREEN, format!("{new} takes over"), recovery),
        ] {
            let x = self.x(state.now);
            text(f, x + 10, 35, color, &bold(19, &heading))?;
            text(f, x + 10, 54, GRAY, &detail)?;
            if x > LEFT {
                writeln!(f, "<path d='M{x} 18V{bottom}' stroke='{color}' stroke-width='2'/>")?;
            }
        }
        Ok(())
    }

    /// Points from the old leader's lane to the new leader's.
    fn arrow(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let x0 = self.x(self.0.crash.now) + 10;
        let x1 = self.x(self.0.takeover.now) - 6;
        let y0 = lane_top(self.0.old_leader) + 38;
        let y1 = lane_top(self.0.new_leader) + 28;
        let bend = x0.midpoint(x1);
        writeln!(
            f,
            "<path d='M{x0} {y0}H{} C{} {y0} {bend} {y1} {} {y1}H{x1}m-9 -7l9 7l-9 7' fill='none' \
             stroke='{WHITE}' stroke-width='2.5' stroke-linecap='round' stroke-linejoin='round'/>",
            x0 + 50,
            bend + 30,
            x1 - 16
        )
    }

    fn axis(&self, f: &mut Formatter<'_>, y: usize) -> fmt::Result {
        writeln!(f, "<path d='M{LEFT} {y}h{PLOT_WIDTH}' stroke='{GRAY}'/>")?;
        text(f, 22, y + 22, GRAY, "Time")?;
        let seconds = self.0.states[0].now.as_secs() + 1..=self.last_state().now.as_secs();
        for second in seconds.filter(|second| second.is_multiple_of(2)) {
            let x = self.x(Duration::from_secs(second));
            writeln!(f, "<path d='M{x} {y}v5' stroke='{GRAY}'/>")?;
            text(f, x - 12, y + 22, GRAY, &format!("{second} s"))?;
        }
        Ok(())
    }

    /// Splits the timeline wherever `value` changes, and omits the stretches where it is `None`.
    fn spans<T: PartialEq>(&self, value: impl Fn(&State) -> Option<T>) -> Vec<Span<T>> {
        let starts: Vec<&State> = self
            .0
            .states
            .chunk_by(|a, b| value(a) == value(b))
            .map(|chunk| &chunk[0])
            .chain([self.last_state()])
            .collect();
        starts
            .windows(2)
            .filter_map(|pair| {
                let x = self.x(pair[0].now);
                let width = self.x(pair[1].now) - x;
                value(pair[0]).map(|value| Span { x, width, value })
            })
            .collect()
    }

    fn x(&self, time: Duration) -> usize {
        let elapsed = |time: Duration| time.saturating_sub(self.0.states[0].now).as_millis();
        let offset = PLOT_WIDTH as u128 * elapsed(time) / elapsed(self.last_state().now);
        LEFT + usize::try_from(offset).unwrap_or(PLOT_WIDTH)
    }

    fn last_state(&self) -> &State {
        &self.0.states[self.0.states.len() - 1]
    }
}

fn lane_top(node: usize) -> usize {
    TOP + node * LANE_PITCH
}

fn text(f: &mut Formatter<'_>, x: usize, y: usize, color: &str, markup: &str) -> fmt::Result {
    writeln!(f, "<text x='{x}' y='{y}' fill='{color}'>{markup}</text>")
}

fn bold(size: usize, words: &str) -> String {
    format!("<tspan font-size='{size}' font-weight='bold'>{words}</tspan>")
}
