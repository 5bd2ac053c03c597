//! Requests to a store, and what a test can do with them.

use std::future::pending;
use std::time::Duration;

use coordinator_core::{
    BoxError, Checkpoint, Claim, Frame, Group, Heartbeat, Join, Key, Keyspace, Swap, Topic,
};

/// A request that is about to reach the store, with the argument that identifies its subject.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "variants are named after the traits' methods")]
pub enum Call<'a> {
    Acquire(&'a Claim),
    /// Either `renew` or `renew_with_identity`.
    Renew(&'a Claim),
    Release(&'a Claim),
    Holder(&'a Key),
    HoldersOf(&'a [Key]),
    Vacate(&'a [Key]),
    Holders(&'a Key),
    WaitTurn(&'a Claim),
    LockChanged(&'a Key),
    AnyLockChanged(&'a [Key]),
    Alarm(&'a Claim),
    StoreStatus,
    ChangeStore,

    Join(&'a Join),
    Heartbeat(&'a Heartbeat),
    Leave(&'a Group),
    Evict(&'a Group),
    Snapshot(&'a Group),
    MembersChanged(&'a Group),

    /// Either `load` or `reload`.
    LoadAssignment(&'a Keyspace),
    Lead(&'a Keyspace),
    Swap(&'a Swap),
    AssignmentChanged(&'a Keyspace),
    Keyspaces(&'a Group),

    LoadCheckpoint(&'a Keyspace),
    Save(&'a Checkpoint),
    List(&'a Keyspace),
    Peek(&'a Keyspace),
    Replace(&'a Keyspace),
    Delete(&'a Keyspace),
    CheckpointKeyspaces(&'a Group),
    StoreTime(&'a Group),

    Publish(&'a [Frame]),
    Subscribe(&'a [Topic]),
    StoredTopics,
}

/// What happens to a request.
#[derive(Debug)]
pub enum Action {
    /// The request reaches the store.
    Forward,
    /// The request reaches the store after a delay.
    Delay(Duration),
    /// The request never completes, and doesn't reach the store.
    Hang,
    /// The request fails without reaching the store.
    Fail(Failure),
}

/// An injected error, which becomes the variant of the same name in the trait's error type.
#[derive(Debug)]
#[allow(missing_docs, reason = "the error types document these variants")]
pub enum Failure {
    Unavailable(BoxError),
    Indeterminate(BoxError),
    Quarantined { ends_within: Duration },
    Rejected(BoxError),
}

impl Action {
    /// Fails the request with a retryable error.
    pub fn unavailable(cause: impl Into<BoxError>) -> Self {
        Self::Fail(Failure::Unavailable(cause.into()))
    }

    /// Fails the request with an unknown outcome.
    pub fn indeterminate(cause: impl Into<BoxError>) -> Self {
        Self::Fail(Failure::Indeterminate(cause.into()))
    }

    /// Fails the request as a quarantined store does.
    pub fn quarantined(ends_within: Duration) -> Self {
        Self::Fail(Failure::Quarantined { ends_within })
    }

    /// Fails the request with a non-retryable error.
    pub fn rejected(cause: impl Into<BoxError>) -> Self {
        Self::Fail(Failure::Rejected(cause.into()))
    }

    /// Returns `Ok` once the request may go to the store.
    pub(crate) async fn perform(self) -> Result<(), Failure> {
        match self {
            Self::Forward => {}
            Self::Delay(delay) => tokio::time::sleep(delay).await,
            Self::Hang => pending().await,
            Self::Fail(failure) => return Err(failure),
        }
        Ok(())
    }
}
