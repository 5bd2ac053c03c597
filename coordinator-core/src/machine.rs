//! Sans-I/O state machines that turn events into actions. `coordinator-node` drives them.

// The model checker compares states by their `Debug` output. Before you rename or reshape a
// machine's field, check the `RELATIVE` prefixes in `tests/models`.

pub mod failure_detector;
pub mod lease;
pub mod membership;
#[cfg(test)]
mod outage_tests;
pub mod planner;
pub mod shard_runner;
pub mod stream;
pub mod vote;

/// Deprecated aliases for [`failure_detector`].
#[deprecated(note = "renamed to `failure_detector`")]
#[doc(hidden)]
pub mod hearing {
    use crate::renamed::renamed;

    renamed!(
        super::failure_detector::FailureDetectorAction as HearingAction,
        "renamed to `FailureDetectorAction`"
    );
    renamed!(
        super::failure_detector::FailureDetectorEvent as HearingEvent,
        "renamed to `FailureDetectorEvent`"
    );
    renamed!(super::failure_detector::MessageKind as Word, "renamed to `MessageKind`");
    renamed!(super::failure_detector::PeerStatus as Regard, "renamed to `PeerStatus`");

    #[deprecated(note = "renamed to `FailureDetector`")]
    pub type Hearing = super::failure_detector::FailureDetector;
    #[deprecated(note = "renamed to `FailureDetectorConfig`")]
    pub type HearingConfig = super::failure_detector::FailureDetectorConfig;
    #[deprecated(note = "renamed to `HeartbeatBody`")]
    pub type Beat = super::failure_detector::HeartbeatBody;
    #[deprecated(note = "renamed to `HeartbeatMessage`")]
    pub type Sign = super::failure_detector::HeartbeatMessage;
    #[deprecated(note = "renamed to `MAX_HEARTBEATS_PER_TTL`")]
    pub const MOST_BEATS: u32 = super::failure_detector::MAX_HEARTBEATS_PER_TTL;
}

/// Deprecated aliases for [`shard_runner`].
#[deprecated(note = "renamed to `shard_runner`")]
#[doc(hidden)]
pub mod keeper {
    use crate::renamed::renamed;

    renamed!(
        super::shard_runner::ShardRunnerAction as KeeperAction,
        "renamed to `ShardRunnerAction`"
    );
    renamed!(super::shard_runner::ShardRunnerEvent as KeeperEvent, "renamed to `ShardRunnerEvent`");

    #[deprecated(note = "renamed to `ShardRunner`")]
    pub type Keeper = super::shard_runner::ShardRunner;
    #[deprecated(note = "renamed to `ShardRunnerConfig`")]
    pub type Terms = super::shard_runner::ShardRunnerConfig;
}
