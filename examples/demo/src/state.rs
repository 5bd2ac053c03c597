//! Snapshot data for the view.

use std::time::Duration;

/// The data needed to draw one frame.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) seed: u64,
    /// A label for the speed or the store.
    pub(crate) pace: String,
    /// The time since the run started.
    pub(crate) now: Duration,
    /// How long the input keeps producing events.
    pub(crate) duration: Duration,
    /// The number of events released so far.
    pub(crate) released: usize,
    pub(crate) saved: usize,
    pub(crate) total: usize,
    /// The recent rate of saved events, per virtual second.
    pub(crate) rate: f64,
    pub(crate) planner: Option<Planner>,
    /// The number of planner terms so far.
    pub(crate) terms: usize,
    pub(crate) handoffs: usize,
    pub(crate) rejected: usize,
    pub(crate) overlaps: usize,
    pub(crate) nodes: Vec<NodeState>,
    pub(crate) shards: Vec<ShardState>,
    /// The log of the run, oldest first.
    pub(crate) log: Vec<LogLine>,
}

impl State {
    /// Returns the number of shards a node owns.
    pub(crate) fn shards_of(&self, node: usize) -> usize {
        self.shards.iter().filter(|shard| shard.owner == Some(node)).count()
    }
}

/// The node that holds the planner's lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Planner {
    pub(crate) name: String,
    pub(crate) token: u64,
}

/// The displayed state of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeState {
    pub(crate) name: String,
    pub(crate) phase: Phase,
    /// The number of events this node has saved.
    pub(crate) saved: usize,
}

/// A node's lifecycle stage, or the fault that currently affects it.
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
    /// Returns a short label for display.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Live => "live",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Crashed => "crashed",
            Self::Paused => "paused",
            Self::Cut => "offline",
        }
    }
}

/// The displayed state of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ShardState {
    /// The owning node, which may be stopped but not yet replaced.
    pub(crate) owner: Option<usize>,
    /// Whether the shard is being revoked.
    pub(crate) draining: bool,
    pub(crate) saved: usize,
    pub(crate) total: usize,
}

impl ShardState {
    /// Returns the fraction of events saved. An empty shard counts as complete.
    pub(crate) fn fraction(&self) -> f64 {
        fraction(self.saved, self.total)
    }
}

/// Returns `part / whole`, from 0 to 1, or 1 if `whole` is 0.
#[expect(clippy::cast_precision_loss, reason = "only used for display")]
pub(crate) fn fraction(part: usize, whole: usize) -> f64 {
    match whole {
        0 => 1.0,
        whole => (part as f64 / whole as f64).min(1.0),
    }
}

/// A log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogLine {
    pub(crate) at: Duration,
    pub(crate) tone: Tone,
    pub(crate) text: String,
}

/// The category of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// A node joined or recovered.
    Good,
    /// A fault was injected.
    Bad,
    /// Informational.
    Plain,
    /// A guarantee was violated.
    Violation,
}

/// Formats a duration as minutes and seconds, such as `2:07`.
pub(crate) fn minutes(duration: Duration) -> String {
    let seconds = duration.as_secs();
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

/// Formats a count with its noun: `1 shard`, `1,000 shards`.
pub(crate) fn counted(number: usize, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", thousands(number))
}

/// Formats a number with thousands separators: `9,208`.
pub(crate) fn thousands(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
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
    fn formats_numbers_and_durations() {
        assert_eq!(thousands(0), "0");
        assert_eq!(thousands(999), "999");
        assert_eq!(thousands(9_208), "9,208");
        assert_eq!(thousands(1_234_567), "1,234,567");
        assert_eq!(counted(1, "shard"), "1 shard");
        assert_eq!(counted(0, "shard"), "0 shards");
        assert_eq!(minutes(Duration::from_millis(127_900)), "2:07");
    }
}
