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
/// `is_kept` says that the old shards still have their positions, so a resize back can undo this one.
pub(super) fn warn_of_repeats(
    keyspace: &Keyspace,
    old: &[Option<Position>],
    new: &[Option<Position>],
    is_kept: bool,
) {
    let moved_back = count_moved_back(old, new);
    if moved_back == 0 {
        return;
    }
    let (from, to) = (old.len(), new.len());
    let advice = if !to.is_multiple_of(from) {
        String::new()
    } else if is_kept {
        format!(
            "; if you route keys by `hash mod count`, don't start any member yet: resize back with \
             `--count {from} --keep-positions`, and then resize with `--count {to} \
             --inherit-positions` (`StartPositions::Keep` and `Inherit` in Rust)"
        )
    } else {
        format!(
            "; if you route keys by `hash mod count`, you can avoid that before you start any member: \
             use `coordinator checkpoint reset` to set each shard j to the previous position of shard \
             j mod {from}"
        )
    };
    warn!(
        "the resize may have moved positions back for the keys of {moved_back} of the {from} old \
         shards of `{keyspace}`, so their events can be processed again{advice}"
    );
}

/// Warns that a resize to the same count had no new shards to pass positions to.
pub(super) fn warn_of_nothing_inherited(keyspace: &Keyspace, count: u16) {
    warn!(
        "no positions were inherited, because the shard count of `{keyspace}` was already {count}; if \
         you resized it with `--keep-positions` and no member has run since, resize back to the old \
         count with that flag, and then inherit"
    );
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
