//! What exports, imports and moves tell their caller.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;

pub(super) type Observer = Arc<dyn Fn(Progress) + Send + Sync>;

/// What an export contains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The name of the exported group.
    pub group: String,
    /// Whether the fleet was running, or may have been.
    #[serde(rename = "backup")]
    pub is_backup: bool,
    /// The number of keyspaces with numbered shards.
    pub keyspaces: u64,
    /// The number of item sets.
    pub item_sets: u64,
    /// The number of checkpoints of shards and items.
    pub checkpoints: u64,
    /// The number of schedules.
    pub schedules: u64,
    /// The number of cordons, pins and freezes.
    pub controls: u64,
    /// The keyspaces whose checkpoints are missing, because the store only has a hash of their names.
    pub omitted: Vec<String>,
}

/// The result of an import or a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The state was copied and verified.
    Copied(Summary),
    /// An earlier call had already copied it.
    AlreadyDone,
}

/// How far a step has advanced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The current step.
    pub step: Step,
    /// How much of `total` is done.
    pub done: u64,
    /// The size of the step. For a [wait](Step::is_wait), this is in seconds.
    pub total: u64,
}

/// A step of an export, an import or a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Waiting to see whether the processes that the store lists are still running.
    Confirming,
    /// Waiting for a store's quarantine to end.
    Quarantine,
    /// Reading the group.
    Reading,
    /// Writing to the target.
    Writing,
    /// Waiting for the target's clock to pass every token that the source may have issued.
    Clock,
    /// Reading the copy back.
    Verifying,
    /// Reading the source again, to check that it hasn't changed.
    Rereading,
}

impl Step {
    /// Returns whether the step only waits for time to pass.
    pub fn is_wait(self) -> bool {
        matches!(self, Self::Confirming | Self::Quarantine | Self::Clock)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Confirming => "waiting to see which processes are running",
            Self::Quarantine => "waiting for the store's quarantine to end",
            Self::Reading => "reading the group",
            Self::Writing => "writing the copy",
            Self::Clock => "waiting so that fencing tokens keep rising",
            Self::Verifying => "verifying the copy",
            Self::Rereading => "checking that the source hasn't changed",
        })
    }
}
