//! A snapshot of the run: the plain data from which the view is drawn.

use std::time::Duration;

/// Everything that is shown.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) seed: u64,
    /// A label for the speed or the store.
    pub(crate) pace: String,
    /// Virtual time since the beginning.
    pub(crate) now: Duration,
    /// How long events keep coming.
    pub(crate) span: Duration,
    /// The numbers of events that are available so far, that are saved, and in total.
    pub(crate) released: usize,
    pub(crate) saved: usize,
    pub(crate) total: usize,
    /// The recent rate of saved events, per virtual second.
    pub(crate) rate: f64,
    /// The current planner and its token.
    pub(crate) planner: Option<(String, u64)>,
    /// The number of planner terms so far.
    pub(crate) terms: usize,
    pub(crate) hand_offs: usize,
    pub(crate) refused: usize,
    pub(crate) overlaps: usize,
    pub(crate) nodes: Vec<NodeState>,
    pub(crate) shards: Vec<ShardState>,
    /// The log of the run, oldest first.
    pub(crate) log: Vec<LogLine>,
}

impl State {
    /// How many shards a node works on.
    pub(crate) fn shards_of(&self, node: usize) -> usize {
        let owned = |shard: &&ShardState| shard.owner == Some(node);
        self.shards.iter().filter(owned).count()
    }
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeState {
    pub(crate) name: String,
    pub(crate) phase: Phase,
    /// Events that it has folded and saved.
    pub(crate) saved: usize,
}

/// A node's activity, or the fault that affects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Joining,
    Live,
    Leaving,
    Left,
    Crashed,
    Paused,
    Cut,
}

impl Phase {
    /// A one-word label for display.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Live => "live",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Crashed => "crashed",
            Self::Paused => "paused",
            Self::Cut => "cut off",
        }
    }
}

/// One shard.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ShardState {
    /// The node that works on it, or is stopped in mid-work and not yet replaced.
    pub(crate) owner: Option<usize>,
    /// Whether its owner has been asked to finish.
    pub(crate) draining: bool,
    pub(crate) saved: usize,
    pub(crate) total: usize,
}

impl ShardState {
    /// The saved fraction, from 0 to 1. A shard without events counts as done.
    pub(crate) fn fraction(&self) -> f64 {
        fraction(self.saved, self.total)
    }
}

/// Returns `part / whole`, from 0 to 1, or 1 if `whole` is 0.
#[expect(clippy::cast_precision_loss, reason = "drawn with a few digits")]
pub(crate) fn fraction(part: usize, whole: usize) -> f64 {
    match whole {
        0 => 1.0,
        whole => (part as f64 / whole as f64).min(1.0),
    }
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogLine {
    pub(crate) at: Duration,
    pub(crate) tone: Tone,
    pub(crate) text: String,
}

/// The category of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// A node joins or recovers.
    Good,
    /// A fault was injected.
    Bad,
    /// The fleet reacts.
    Plain,
    /// A guarantee was violated.
    Wrong,
}

/// Minutes and seconds: `2:07`.
pub(crate) fn minutes(span: Duration) -> String {
    let seconds = span.as_secs();
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

/// Formats a count with its noun: `1 shard`, `1,000 shards`.
pub(crate) fn counted(number: usize, thing: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {thing}{plural}", thousands(number))
}

/// Formats a number with thousands separators: `9,208`.
pub(crate) fn thousands(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_for_people() {
        assert_eq!(thousands(0), "0");
        assert_eq!(thousands(999), "999");
        assert_eq!(thousands(9_208), "9,208");
        assert_eq!(thousands(1_234_567), "1,234,567");
        assert_eq!(counted(1, "shard"), "1 shard");
        assert_eq!(counted(0, "shard"), "0 shards");
        assert_eq!(minutes(Duration::from_millis(127_900)), "2:07");
    }
}
