//! Detects a resize that makes keys resume from an earlier position.

use coordinator_core::{Keyspace, Position};
use tracing::warn;

/// A position, as far as it can be compared with another.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Progress<'a> {
    Beginning,
    Number(i128),
    Opaque(&'a str),
    /// The earliest of several positions that can't be compared.
    Unknown,
}

impl<'a> Progress<'a> {
    fn of(position: Option<&'a Position>) -> Self {
        match position.map(Position::as_str) {
            None => Self::Beginning,
            Some(text) => text.parse().map_or(Self::Opaque(text), Self::Number),
        }
    }

    fn earliest(self, other: Self) -> Self {
        match (self, other) {
            (Self::Beginning, _) | (_, Self::Beginning) => Self::Beginning,
            (Self::Number(a), Self::Number(b)) => Self::Number(a.min(b)),
            _ if self == other => self,
            _ => Self::Unknown,
        }
    }
}

/// Warns if some keys may resume before their old position. Both lists are in shard order.
pub(super) fn warn_of_repeats(
    keyspace: &Keyspace,
    old: &[Option<Position>],
    new: &[Option<Position>],
) {
    let moved_back = count_moved_back(old, new);
    if moved_back > 0 {
        warn!(
            "the resize may have moved positions back for the keys of {moved_back} of the {} old \
             shards of `{keyspace}`, so their events can be processed again; when you multiply the \
             count, `--inherit-positions` (`StartPositions::Inherit` in Rust) avoids that",
            old.len()
        );
    }
}

/// Counts the old shards that have keys whose new position is, or may be, earlier.
fn count_moved_back(old: &[Option<Position>], new: &[Option<Position>]) -> usize {
    // Under `hash mod count`, two shards share keys if their numbers are equal modulo this.
    let classes = greatest_common_divisor(old.len(), new.len());
    let in_class = |class| {
        let starts = new.iter().skip(class).step_by(classes).map(|it| Progress::of(it.as_ref()));
        let start = starts.reduce(Progress::earliest).unwrap_or(Progress::Beginning);
        let before = old.iter().skip(class).step_by(classes).map(|it| Progress::of(it.as_ref()));
        before.filter(|before| before.earliest(start) != *before).count()
    };
    (0..classes).map(in_class).sum()
}

fn greatest_common_divisor(a: usize, b: usize) -> usize {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}
